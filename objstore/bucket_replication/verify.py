"""Verification of a replication destination in short steps. The caller holds the position, so any node can continue.

The first phase looks up each version of the source at the destination. The second looks up each version of the destination at the
source. Neither depends on the order of the destination's listing, which differs between stores.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, Final, Literal, TypeVar

from msgspec import Meta, Struct

from objstore.bucket_replication.comparison import OTHER_CONTENT, Comparison, Differences, Kind
from objstore.bucket_replication.replicas import Markers, minio_version_id
from objstore.bucket_replication.writer import is_outage, probe_bucket
from objstore.model.buckets.replication import Replication
from objstore.model.buckets.warehouse import is_reserved
from objstore.model.errors import NotLeader, ObjstoreError, SlowDown
from objstore.model.instant import Clock, Instant
from objstore.model.names import ObjectKey, VersionId, is_version_id, shared_prefix
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.runtime.tasks import gather

__all__ = ["Position", "ReplicaDifference", "Selection", "Verification", "VerificationStep"]

T = TypeVar("T")

_ROWS_MAX: Final = 1000
_AT_ONCE: Final = 16
_STEP_S: Final = 3.0
"""After this time, a step starts no further comparison."""
_SPAN_BYTES: Final = 8 * 1024 * 1024
_RETRY_PAUSES_S: Final = (0.05, 0.2, 1.0)


class ReplicaDifference(Struct, frozen=True):
    """A version that differs between the two sides, or that cannot be verified."""

    key: str
    version_id: str
    """The ID at the source, except for an extra version."""
    differences: list[Kind]
    reason: str


class VerificationStep(Struct):
    """The results of one step. The counts do not include earlier steps."""

    phase: Literal["source", "destination"] = "source"
    """The side whose versions this step has listed."""
    listed: int = 0
    verified: int = 0
    verified_bytes: int = 0
    not_covered: int = 0
    """Versions that no rule replicates or has replicated to the destination."""
    failures: list[ReplicaDifference] = []
    next: str | None = None


class _Body(Struct, array_like=True):
    """A large version whose content is equal up to `offset`."""

    key: bytes
    version_id: str
    found: Differences
    offset: Annotated[int, Meta(ge=0, le=2**60)] = 0


class Position(Struct, array_like=True):
    """The work that is left."""

    source: tuple[bytes, str | None] | None = (b"", None)
    """The version after which the source's listing continues; None at its end."""
    bodies: Annotated[list[_Body], Meta(max_length=2 * _AT_ONCE)] = []
    destination: Markers = {}


class Selection(Struct, frozen=True):
    """The versions to compare."""

    replication: Replication
    destination: str
    prefix: bytes
    current_only: bool


class Verification:
    """One step. An outage of either side raises, and the caller can repeat the step."""

    def __init__(self, comparison: Comparison, selection: Selection, clock: Clock) -> None:
        self._comparison = comparison
        self._selection = selection
        self._replicas = comparison.replicas
        self._bucket = comparison.replicas.uploader.bucket
        self._catalog = comparison.replicas.uploader.source.catalog
        self._clock = clock
        self._deadline_s = clock.monotonic_s() + _STEP_S
        self.results = VerificationStep()

    async def advance(self, position: Position) -> bool:
        """Change `position`, and return whether any work is left."""
        if position.bodies:
            left = await gather(map(self._read_body, position.bodies))
            position.bodies = [body for body in left if body is not None]
        elif position.source is not None:
            await self._list_source(position, *position.source)
        else:
            self.results.phase = "destination"
            return bool(await self._attempt(b"", "", partial(self._list_destination, position)))
        return True

    # --- the source's versions

    async def _list_source(self, position: Position, key: bytes, version_id: str | None) -> None:
        page = await self._catalog.list_versions(
            self._bucket,
            prefix=self._selection.prefix,
            delimiter=b"",
            after=(key, VersionId(version_id) if version_id else None),
            limit=_ROWS_MAX,
        )
        rows = iter(page.rows)

        async def work() -> None:
            for row in rows:
                name, is_latest = (row[0], row[8]), row[9]
                position.source = name
                self.results.listed += 1
                if is_latest or not self._selection.current_only:
                    compare = partial(self._compare, *name, position, is_latest=is_latest)
                    await self._attempt(*name, compare)
                if self._is_late() or len(position.bodies) >= _AT_ONCE:
                    return

        await gather(work() for _ in range(_AT_ONCE))
        if self.results.listed == len(page.rows):
            position.source = page.next_marker

    async def _compare(
        self, key: bytes, version_id: str, position: Position, *, is_latest: bool
    ) -> None:
        version = await self._find(key, version_id)
        if version is None:
            return
        if is_reserved(self._bucket, key):
            if is_latest and not version.is_delete_marker:
                self._record(key, version_id, await self._comparison.compare_catalog(version))
            return
        if not self._is_expected(version):
            self.results.not_covered += 1
            return
        found, is_unread = await self._comparison.compare(version, is_latest=is_latest)
        if is_unread:
            position.bodies.append(_Body(key, version_id, found))
        else:
            self.results.verified_bytes += 0 if found else version.size
            self._record(key, version_id, found)

    def _is_expected(self, version: ObjectVersion) -> bool:
        """A version keeps its destination and its status after its tags or the rule's filter change."""
        replication, destination = self._selection.replication, self._selection.destination
        if version.origin is not None and destination in version.origin.destinations:
            return True
        return replication.rule_for(destination, version) is not None

    async def _read_body(self, body: _Body) -> _Body | None:
        """Return the body if the step ends before all of it is compared."""

        async def read() -> _Body | None:
            while version := await self._find(body.key, body.version_id):
                span = range(version.size)[body.offset : body.offset + _SPAN_BYTES]
                query = self._comparison.selector(version)
                headers, is_same = await self._replicas.read(version, query, span)
                end = span.stop if "content-range" in headers else version.size
                self.results.verified_bytes += (end - body.offset) * is_same
                body.offset = end
                if not is_same or end == version.size:
                    found = body.found if is_same else OTHER_CONTENT | body.found
                    self._record(body.key, body.version_id, found)
                    return None
                if self._is_late():
                    return body
            return None

        return await self._attempt(body.key, body.version_id, read, body.found)

    # --- the destination's versions

    async def _list_destination(self, position: Position) -> bool:
        """Find extra versions. Only a rule that replicates version deletions promises that there are none."""
        selection = self._selection
        rules = selection.replication.by_destination[selection.destination]
        prefixes = [rule.filter.prefix or "" for rule in rules if rule.deletes]
        common = shared_prefix(prefixes).encode()
        shorter, prefix = sorted((common, selection.prefix), key=len)
        if not prefixes or not prefix.startswith(shorter):
            return False
        versions = self._comparison.store != "s3" and not selection.current_only
        after = {str(name): value for name, value in position.destination.items()}
        listed, position.destination = await self._replicas.page(prefix, after, versions=versions)
        self.results.listed = len(listed)
        rows = iter(listed)

        async def work() -> None:
            for row in rows:
                await self._attempt(*row, partial(self._check_extra, *row))

        await gather(work() for _ in range(_AT_ONCE))
        return bool(position.destination)

    async def _check_extra(self, key: bytes, version_id: str) -> None:
        deleted = ObjectVersion(
            ObjectKey(key), VersionId(version_id), Instant(0), self._bucket.owner
        )
        rule = self._selection.replication.matching_rule(self._selection.destination, deleted)
        if rule is not None and rule.deletes and not await self._has_source(key, version_id):
            self._record(key, version_id, {"extra": "only the destination has it"})

    async def _has_source(self, key: bytes, version_id: str) -> bool:
        if self._comparison.store != "minio" or not version_id:
            return await self._find(key, version_id) is not None
        if "-" in version_id and (
            await self._find(key, version_id.replace("-", "")) or await self._find(key, version_id)
        ):
            return True
        # Other IDs were hashed for MinIO.
        after: tuple[bytes, VersionId | None] | None = b"", None
        while after is not None and after[0] <= key:
            page = await self._catalog.list_versions(
                self._bucket, prefix=key, delimiter=b"", after=after, limit=100
            )
            if any(r[0] == key and minio_version_id(key, r[8]) == version_id for r in page.rows):
                return True
            after = page.next_marker
        return False

    # --- both

    async def _find(self, key: bytes, version_id: str) -> ObjectVersion | None:
        """An empty ID stands for the latest version."""
        if version_id and not is_version_id(version_id):
            return None
        named = VersionId(version_id) if version_id else None
        return (await self._catalog.find(self._bucket, ObjectKey(key), named)).version

    async def _attempt(
        self,
        key: bytes,
        version_id: str,
        work: Callable[[], Awaitable[T]],
        found: Differences | None = None,
    ) -> T | None:
        """Run `work` with retries. If it fails while the destination is up, record the version as unverified."""
        try:
            return await _with_retries(work)
        except OutboundError as error:
            if is_outage(error):
                raise
            if error.retryable:
                client, remote = self._replicas.uploader.client, self._replicas.uploader.remote
                await probe_bucket(client, remote)
            reason = f"the destination cannot be {'read' if key else 'listed'}: {error}"
        except (NotLeader, SlowDown):
            raise
        except ObjstoreError as error:
            reason = f"the source cannot be read: {error}"
        self._record(key, version_id, {**(found or {}), "unverified": reason})
        return None

    def _record(self, key: bytes, version_id: str, found: Differences) -> None:
        if not found:
            self.results.verified += 1
            return
        text = key.decode(errors="backslashreplace")
        # A header name from the destination may have bytes that are not UTF-8.
        reason = "; ".join(found.values()).encode(errors="replace").decode()
        self.results.failures.append(ReplicaDifference(text, version_id, list(found), reason))

    def _is_late(self) -> bool:
        return self._clock.monotonic_s() > self._deadline_s


async def _with_retries(work: Callable[[], Awaitable[T]]) -> T:
    for pause_s in _RETRY_PAUSES_S:
        try:
            return await work()
        except OutboundError as error:
            if not error.retryable:
                raise
        await asyncio.sleep(pause_s)
    return await work()
