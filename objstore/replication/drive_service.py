"""The drive service: serves the local drives to the `RemoteDrive`s of other nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias, TypeVar

from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.names import DriveId
from objstore.replication import drive_calls as calls
from objstore.replication.locations import Drives
from objstore.rpc.router import Router
from objstore.storage import Buffer, Drive, DriveUsage, NewShard, ShardHeader, TrashReport

__all__ = ["DriveService"]

T = TypeVar("T")
_WithPayload: TypeAlias = tuple[T, Sequence[Buffer]]


class DriveService:
    """The handlers of `drive_calls`."""

    def __init__(self, drives: Drives) -> None:
        """Serve these; the mapping may change, and must contain only local drives."""
        self._drives = drives

    def register(self, router: Router) -> None:
        router.register_bulk(calls.PING, self._ping)
        router.register_bulk(calls.USAGE, self._usage)
        router.register_bulk(calls.WRITE, self._write)
        router.register_bulk(calls.READ, self._read)
        router.register_bulk(calls.STAT, self._stat)
        router.register_bulk(calls.VERIFY, self._verify)
        router.register_bulk(calls.DELETE, self._delete)
        router.register_bulk(calls.PURGE_TRASH, self._purge_trash)
        router.register_bulk(calls.TRASH_BYTES, self._trash_bytes)
        router.register_bulk(calls.LIST_NAMES, self._list_names)

    def _drive(self, drive_id: DriveId) -> Drive:
        """Return the drive of that life: its slot may have another one by now."""
        for drive in self._drives.values():
            if drive.drive_id == drive_id:
                return drive
        raise DriveUnavailable("the drive is not in service on its node", drive=drive_id)

    async def _ping(self, request: calls.OfDrive, _payload: memoryview) -> _WithPayload[None]:
        await self._drive(request.drive).ping()
        return None, ()

    async def _usage(
        self, request: calls.OfDrive, _payload: memoryview
    ) -> _WithPayload[DriveUsage]:
        return await self._drive(request.drive).usage(), ()

    async def _write(self, request: calls.Shards, payload: memoryview) -> _WithPayload[None]:
        if sum(header.payload_bytes for header in request.headers) != len(payload):
            raise CorruptRecord("the payload length does not match the shard lengths")
        shards, end = [], 0
        for header in request.headers:
            start, end = end, end + header.payload_bytes
            shards.append(NewShard(header, payload[start:end]))
        await self._drive(request.drive).write(shards)
        return None, ()

    async def _read(self, request: calls.OfRange, _payload: memoryview) -> _WithPayload[None]:
        drive, shard_id = self._drive(request.drive), request.shard_id
        data = drive.read_cached(shard_id, start=request.start, length=request.length)
        if data is None:
            data = await drive.read(shard_id, start=request.start, length=request.length)
        return None, (data,)

    async def _stat(
        self, request: calls.OfShard, _payload: memoryview
    ) -> _WithPayload[ShardHeader]:
        return await self._drive(request.drive).stat(request.shard_id), ()

    async def _verify(
        self, request: calls.OfShard, _payload: memoryview
    ) -> _WithPayload[ShardHeader]:
        return await self._drive(request.drive).verify(request.shard_id), ()

    async def _delete(self, request: calls.Removal, _payload: memoryview) -> _WithPayload[int]:
        drive = self._drive(request.drive)
        return await drive.delete(request.shard_ids, at_once=request.at_once), ()

    async def _trash_bytes(self, request: calls.OfDrive, _payload: memoryview) -> _WithPayload[int]:
        return await self._drive(request.drive).trash_bytes(), ()

    async def _purge_trash(
        self, request: calls.OfTrash, _payload: memoryview
    ) -> _WithPayload[TrashReport]:
        return await self._drive(request.drive).purge_trash(request.deleted_before), ()

    async def _list_names(
        self, request: calls.OfDirectory, _payload: memoryview
    ) -> _WithPayload[tuple[str, ...]]:
        return await self._drive(request.drive).list_names(request.directory), ()
