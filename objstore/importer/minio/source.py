"""MinIO's drives as the source of an import."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import Final, TypeVar
from urllib.parse import parse_qsl

from objstore.importer.bucket_settings import LOCK_ENABLED
from objstore.importer.iam_export import IamExport
from objstore.importer.listing import tags_of
from objstore.importer.minio.activity import activity_stamp, require_stopped
from objstore.importer.minio.configuration import bucket_documents
from objstore.importer.minio.identities import read_identities
from objstore.importer.minio.installation import KeyState, open_installation
from objstore.importer.minio.layout import Finding
from objstore.importer.minio.objects import StoredObject
from objstore.importer.minio.settings import feature_warnings, server_warnings
from objstore.importer.options import MinioDrives
from objstore.importer.records import Attributes, Content, ItemError, Piece, Setting, Version
from objstore.importer.report import Report
from objstore.model.instant import Clock
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.runtime.threads import ThreadCall, Threads

__all__ = ["DriveBucket", "DriveReader"]

_T = TypeVar("_T")
_THREADS: Final = 8
_STREAMS_MAX: Final = 8
"""Large bodies that are read at once. Each holds several MiB, and more would only make hard disks seek."""
_SMALL_BYTES: Final = 128 * 1024
_WAIT_MAX_S: Final = 0.001
_SSE_KMS: Final = Finding(
    b"", "its SSE-KMS objects are imported with SSE-S3, and report no key ID", is_failure=False
)
_PAGE_SIZE: Final = 1000
_CURRENT: Final = ContextVar[tuple["DriveBucket", bytes, KeyState] | None]("key", default=None)
"""The key on which a task works. Its metadata is parsed once, however many versions and parts it has."""


class DriveReader:
    """The drives during one run. Raises `StartupError` if MinIO uses them, at the start or later."""

    def __init__(
        self, drives: MinioDrives, report: Report, clock: Clock, *, doubts_etags: bool
    ) -> None:
        self._paths = () if drives.is_trial else drives.paths
        require_stopped(self._paths)
        self.drives, self._stamp = drives, activity_stamp(self._paths)
        self.installation = open_installation(drives)
        self.report, self.doubts_etags = report, doubts_etags
        self._clock, self._checked_s = clock, clock.monotonic_s()
        self._threads = Threads(_THREADS, "drives")
        self.streams = asyncio.Semaphore(_STREAMS_MAX)
        self._wait_s = self._sampled_s = 0.0
        """The moving average of the waits of small reads, and the time of its last sample."""

    def begin(self) -> None:
        for gap in self.installation.gaps:
            self.report.fail("", b"", gap)
        for warning in self.installation.warnings:
            self.report.warn("", b"", warning, lasts=False)

    async def identities(self) -> IamExport | None:
        files, is_in_place = self.installation, self.drives.is_in_place
        for find in (feature_warnings,) if is_in_place else (feature_warnings, server_warnings):
            for warning in await self.run(partial(find, files)):
                self.report.warn("", b"", warning)
        try:
            return await self.run(partial(read_identities, files, needs_settings=is_in_place))
        except ItemError as error:
            self.report.fail("", b"", f"no user or policy is imported: {error}")
            return None

    async def bucket(self, name: str) -> DriveBucket:
        try:
            documents = await self.run(partial(bucket_documents, self.installation, name))
        except ItemError as error:
            self.report.fail(name, b"", f"its configurations cannot be read: {error}")
            return DriveBucket(self, name, None)
        return DriveBucket(self, name, documents)

    def finish(self) -> None:
        for warning in self.installation.damage():
            self.report.warn("", b"", warning, lasts=False)
        self._require_unchanged()

    async def run(self, work: Callable[[], _T], *, is_small: bool = False) -> _T:
        """Run a blocking read in a thread.

        For a small read, the thread costs more than the read, because each system call hands over the GIL. So small reads run
        on the event loop, unless the drives make them wait.
        """
        await asyncio.sleep(0)  # A request that is ready goes out first.
        started_s = self._clock.monotonic_s()
        if started_s > self._checked_s + 1:
            self._require_unchanged()
        if is_small and (
            self._wait_s < _WAIT_MAX_S or started_s > self._sampled_s + 20 * self._wait_s
        ):
            cpu_s, result = time.thread_time(), work()
            self._sampled_s = self._clock.monotonic_s()
            waited_s = self._sampled_s - started_s - (time.thread_time() - cpu_s)
            self._wait_s += (waited_s - self._wait_s) / 32
            return result
        call = ThreadCall(work)
        self._threads.submit(call)
        return await call.future

    def _require_unchanged(self) -> None:
        if activity_stamp(self._paths) != self._stamp:
            raise StartupError(
                "the drives changed during the import: a MinIO server uses them, or one was unmounted",
                next_step="stop MinIO on all machines, and run the same command again",
            )
        self._checked_s = self._clock.monotonic_s()


class DriveBucket:
    """Implements `BucketSource`. `documents` are its configurations, or None if they are lost."""

    lists_attributes = lists_versions = True

    def __init__(self, reader: DriveReader, name: str, documents: dict[str, bytes] | None) -> None:
        self.name, self.has_configuration = name, documents is not None
        self.versioning: str | None = None
        self.is_locked = False
        self._reader, self._installation, self._run = reader, reader.installation, reader.run
        self._documents = documents or {}

    async def document(self, name: str) -> Setting:
        return Setting(self._documents.get(name, b""), server="MinIO")

    async def pages(self) -> AsyncIterator[list[Version]]:
        report, states = self._reader.report, self._installation.listing(self.name)
        while page := await self._run(partial(_page, states)):
            for one in page:
                if one is _SSE_KMS:
                    report.warn_once(self.name, _SSE_KMS.reason)
                # A directory can hold included keys, whatever its own name.
                elif isinstance(one, Finding) and (
                    one.key[-1:] in b"/" or report.includes(self.name, one.key)
                ):
                    tell = report.fail if one.is_failure else report.warn
                    tell(self.name, one.key, one.reason, one.version_id)
            found = (self._with_valid_lock(one) for one in page if isinstance(one, Version))
            versions = [*map(self._with_valid_tags, found)]
            yield [] if self._reader.drives.is_trial else versions

    def _with_valid_tags(self, version: Version) -> Version:
        if "aws" not in (version.tags or "").lower():
            return version
        pairs = parse_qsl(version.tags or "", keep_blank_values=True)
        kept = [pair for pair in pairs if not pair[0].lower().startswith("aws:")]
        if kept != pairs:
            reason = "the tags of its objects that start with the reserved prefix aws: are left out"
            self._reader.report.warn_once(self.name, reason)
        return version._replace(tags=tags_of(kept))

    def _with_valid_lock(self, version: Version) -> Version:
        """A copy keeps the lock headers of its original, even in a bucket without object lock."""
        if not version.lock or self.is_locked:
            return version
        if not self.has_configuration:
            self.is_locked, self._documents["object-lock"] = True, LOCK_ENABLED
            return version
        reason = "it has no object lock, so the lock headers of its objects are left out; to protect them, lock them again"
        self._reader.report.warn_once(self.name, reason)
        return version._replace(lock="")

    @asynccontextmanager
    async def open(self, version: Version, piece: Piece | None = None) -> AsyncIterator[Content]:
        def start(stored: StoredObject) -> Content:
            headers, (chunks, size) = stored.headers(has_lock=self.is_locked), _body(stored, piece)
            return Content(headers, size, self._stream(_take(chunks), chunks))

        async with self._reader.streams if version.size > MIB else nullcontext():
            yield await self._with_object(version, start)

    async def describe(self, version: Version) -> tuple[Mapping[str, str], int]:
        def describe(stored: StoredObject) -> tuple[Mapping[str, str], int]:
            count = len(stored.part_sizes) if stored.keeps_parts else 0
            return stored.headers(has_lock=self.is_locked), count

        return await self._with_object(version, describe)

    async def require_readable(self, version: Version) -> None:
        await self._with_object(version, StoredObject.verify)

    async def tags(self, version: Version) -> str:
        return version.tags or ""

    async def attributes(self, version: Version) -> Attributes:
        return Attributes(version.tags or "", version.lock or "")

    async def is_deleted(self, version: Version) -> bool:
        """A version of which any drive has a trace is not confirmed as deleted."""
        state = await self._run(partial(self._installation.find, self.name, version.key))
        traces = {*state.versions, *(one.version_id for one in state.findings)}
        return not (self._installation.gaps or traces & {"", version.version_id})

    async def _with_object(self, version: Version, use: Callable[[StoredObject], _T]) -> _T:
        current = _CURRENT.get()
        known = current[2] if current and current[:2] == (self, version.key) else None

        def work() -> tuple[KeyState, _T]:
            state = known or self._installation.find(self.name, version.key)
            stored = state.versions.get(version.version_id)
            if stored is None or stored.version.identity != version.identity:
                state.require_complete()
                raise ItemError("it changed after it was listed; is MinIO running?")
            stored.choose_proof(doubts_etag=self._reader.doubts_etags)
            return state, use(stored)

        state, result = await self._run(work, is_small=version.size <= _SMALL_BYTES)
        _CURRENT.set((self, version.key, state))
        return result

    async def _stream(self, chunk: bytes, rest: Iterator[bytes]) -> AsyncIterator[bytes]:
        while len(chunk) >= MIB:
            yield chunk
            chunk = await self._run(partial(_take, rest))
        if chunk:
            yield chunk


def _page(states: Iterator[KeyState]) -> list[Version | Finding]:
    page: list[Version | Finding] = []
    for versions, findings in states:
        page += findings
        if any(one.is_sse_kms for one in versions.values()):
            page.append(_SSE_KMS)
        for number, stored in enumerate(versions.values()):
            page.append(stored.version._replace(is_latest=False) if number else stored.version)
        if len(page) >= _PAGE_SIZE:
            break
    return page


def _body(stored: StoredObject, piece: Piece | None) -> tuple[Iterator[bytes], int]:
    sizes = stored.part_sizes
    if piece is None:
        return chain.from_iterable(map(stored.read_part, range(len(sizes)))), sum(sizes)
    if piece.size is None:
        return stored.read_part(piece.number - 1), sizes[piece.number - 1]
    return stored.read_range(piece.start, piece.size), piece.size


def _take(chunks: Iterator[bytes]) -> bytes:
    """Return at least 1 MiB, unless the iterator has ended."""
    taken, size = [], 0
    for chunk in chunks:
        taken.append(chunk)
        size += len(chunk)
        if size >= MIB:
            break
    return b"".join(taken)
