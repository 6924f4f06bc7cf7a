"""The scrub's RPC handlers: each node verifies the catalog files on its own drives."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

import apsw

from objstore.consensus import ReplicaId
from objstore.integrity.scrub import calls, files, rows
from objstore.integrity.scrub.parts import ScrubParts
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_verifier import READ_ERRORS, WRONG_INLINE_ID
from objstore.metadata.sqlite.superseded_damage import snapshots_of
from objstore.model.errors import CorruptRecord, DriveUnavailable, StorageFull
from objstore.model.names import BucketId, DriveId
from objstore.storage.layout import TMP_NAME

__all__ = ["LocalScrub"]

T = TypeVar("T")

_TIMEOUT_S: Final = 600.0
_WRITE_TIMEOUT_S: Final = 30.0
_KEPT_S: Final = 120.0
"""How long what was read ahead is kept without a request. This exceeds the longest pause of the throttle."""
_READERS: Final = 5
"""A server reads all its replicas of a partition at once, and can have this many."""


class _Kept(NamedTuple):
    """What a drive has read ahead, between two requests of a scan."""

    scan_id: int
    ahead: ReadAhead
    expiry: asyncio.TimerHandle


class LocalScrub:
    """The handlers of `calls`. A catalog has a `host` if it is replicated, and otherwise a `writer`."""

    def __init__(self, parts: ScrubParts) -> None:
        self._sites = parts.sites
        self._host = parts.host
        self._writer = parts.writer
        self._kept: dict[DriveId, _Kept] = {}
        self.handlers: dict[str, Callable[[Any], Awaitable[Any]]] = {
            calls.SURVEY.name: self._survey,
            calls.CHECK_FILE.name: self._check_file,
            calls.READ_SLICE.name: self._read_slice,
            calls.READ_ROW.name: self._read_row,
            calls.WRITE_ROW.name: self._write_row,
            calls.IS_SUPERSEDED.name: self._is_superseded,
            calls.SNAPSHOTS_OF.name: self._snapshots_of,
            calls.REPLACE_FILE.name: self._replace_file,
        }

    async def _survey(self, request: calls.SurveyRequest) -> dict[DriveId, calls.CatalogFile]:
        found = {}
        for site in self._sites if self._host is not None else self._sites[:1]:
            drive, path = site.drive_id, str(site.directory / CATALOG_FILE_NAME)
            try:
                partitions = await self._read(
                    drive, partial(files.summarize, bucket_id=request.bucket_id)
                )
                found[drive] = calls.CatalogFile(path=path, partitions=partitions)
            except CorruptRecord as error:
                found[drive] = calls.CatalogFile(path=path, damage=error.message)
            except DriveUnavailable:
                continue
        return found

    async def _check_file(self, request: calls.FileRange) -> calls.FileResult:
        try:
            return await self._read(
                request.drive, partial(files.check_range, offset=request.offset)
            )
        except CorruptRecord as error:
            return calls.FileResult(damage=error.message)

    async def _read_slice(self, request: calls.SliceRequest) -> calls.RowSlice:
        try:
            found = await self._read_rows(request)
        except CorruptRecord as error:
            cause = f"partition {request.partition} cannot be read: {error.message}"
            fault = calls.RowFault(cause=cause, subject=calls.Subject(), hides_rows=True)
            return calls.RowSlice(faults=[fault])
        for fault in found.faults:
            if (
                self._writer is not None
                and fault.position
                and fault.cause.startswith(WRONG_INLINE_ID)
            ):
                address = calls.RowAddress(request.drive, request.partition, fault.position)
                try:
                    async with asyncio.timeout(_WRITE_TIMEOUT_S):
                        await self._writer.between_batches(
                            partial(rows.detach_inline, address=address)
                        )
                except TimeoutError as error:
                    raise DriveUnavailable("the catalog does not respond") from error
        return found

    async def _read_rows(self, request: calls.SliceRequest) -> calls.RowSlice:
        ahead = self._take_ahead(request) if request.scan_id else None
        read = partial(rows.read_slice, request=request, ahead=ahead)
        found = await self._read(request.drive, read)
        if ahead is not None and (found.is_deferred or found.end):
            self._discard_ahead(request.drive)
            loop = asyncio.get_running_loop()
            expiry = loop.call_later(_KEPT_S, self._discard_ahead, request.drive)
            self._kept[request.drive] = _Kept(request.scan_id, ahead, expiry)
        return found

    def _take_ahead(self, request: calls.SliceRequest) -> ReadAhead:
        """Take what the scan has read ahead out of `_kept`, so that no two threads use it. A new scan replaces the last one."""
        kept = self._kept.get(request.drive)
        if kept is not None and kept.scan_id == request.scan_id:
            del self._kept[request.drive]
            kept.expiry.cancel()
            return kept.ahead
        self._discard_ahead(request.drive)
        folders = (s.directory / TMP_NAME for s in self._sites if s.drive_id == request.drive)
        return ReadAhead(_READERS, next(folders, None))

    def _discard_ahead(self, drive: DriveId) -> None:
        if (kept := self._kept.pop(drive, None)) is not None:
            kept.expiry.cancel()
            kept.ahead.close()

    async def _read_row(self, address: calls.RowAddress) -> calls.RowCopy:
        try:
            return await self._read(address.drive, partial(rows.read_row, address=address))
        except CorruptRecord:
            return calls.RowCopy(is_damaged=True)

    async def _is_superseded(self, request: calls.SupersededRequest) -> bool:
        return await self._read(request.drive, partial(rows.is_superseded, request=request))

    async def _snapshots_of(self, request: calls.SupersededRequest) -> list[str]:
        subject = request.subject
        owner = Owner(BucketId(subject.bucket_id), subject.key, subject.version_id)
        return await self._read(request.drive, partial(snapshots_of, owner=owner))

    async def _write_row(self, patch: calls.RowPatch) -> bool:
        def write(connection: apsw.Connection) -> bool:
            try:
                return rows.write_row(connection, patch)
            except apsw.IOError:
                raise  # The outcome is unknown, so the store must go out of service.
            except READ_ERRORS:
                return False

        try:
            async with asyncio.timeout(_WRITE_TIMEOUT_S):
                store = self._store(patch.address.drive)
                is_written = await store.between_rounds(write)
        except (TimeoutError, StorageFull) as error:
            raise DriveUnavailable("the catalog replica does not respond") from error
        if is_written and self._host is not None:
            self._host.note_repaired(store, patch.address.partition)
        return is_written

    def _store(self, drive: DriveId) -> ReplicaStore:
        for store in () if self._host is None else self._host.stores:
            if store.replica == ReplicaId(drive) and store.failure is None:
                return store
        raise DriveUnavailable("the catalog replica is not in service")

    async def _replace_file(self, drive: DriveId) -> None:
        if self._host is not None:
            self._host.condemn(ReplicaId(drive))

    async def _read(self, drive_id: DriveId, read: Callable[[apsw.Connection], T]) -> T:
        """Read a catalog file in a thread. Raises `CorruptRecord` for damage, and `DriveUnavailable` for any other failure."""
        site = next((site for site in self._sites if site.drive_id == drive_id), None)
        if site is None or (drive := site.drive) is None:
            raise DriveUnavailable("the drive is offline")
        if self._host is not None:
            self._store(drive_id)  # A reader's lock would make the creation of a new file fail.
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                await drive.ping()
                try:
                    return await drive.run(lambda: _with_file(site.directory, read))
                finally:
                    await drive.ping()  # What a failed or emptied drive returns is not damage.
        except TimeoutError as error:
            raise DriveUnavailable("the drive does not respond") from error


def _with_file(directory: Path, read: Callable[[apsw.Connection], T]) -> T:
    """Use a new connection, so that no page comes from SQLite's cache and no file of a removed drive stays open."""
    try:
        with closing(open_catalog_reader(directory / CATALOG_FILE_NAME)) as connection:
            connection.pragma("cell_size_check", "ON")
            return read(connection)
    except READ_ERRORS as error:
        raise CorruptRecord(files.damage_cause(error)) from error
    except OSError as error:
        raise DriveUnavailable(f"the catalog cannot be opened: {error.strerror}") from error
