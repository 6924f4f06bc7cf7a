"""Serves the drives of this node to others: the other half of `remote_drive`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final

import msgspec

from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.names import DriveId
from objstore.replication import drive_calls as calls
from objstore.replication.locations import Drives
from objstore.storage import Buffer, Drive, NewShard

__all__ = ["DriveService"]

_encode: Final = msgspec.msgpack.encode
_decode: Final = msgspec.msgpack.decode
_Answer = tuple[bytes, Sequence[Buffer]]


class DriveService:
    """Carries out on own drives what a `RemoteDrive` asks for; `methods` are for the bulk connections of other nodes."""

    def __init__(self, drives: Drives) -> None:
        """Serve these; the mapping may change, and must have own drives only."""
        self._drives = drives
        self.methods: Mapping[str, Callable[[bytes, memoryview], Awaitable[_Answer]]] = {
            calls.PING: self._ping,
            calls.USAGE: self._usage,
            calls.WRITE: self._write,
            calls.READ: self._read,
            calls.STAT: self._stat,
            calls.VERIFY: self._verify,
            calls.DELETE: self._delete,
            calls.PURGE_TRASH: self._purge_trash,
            calls.LIST_NAMES: self._list_names,
        }

    def _drive(self, drive_id: DriveId) -> Drive:
        """Return the drive of that life: its slot may have another one by now."""
        for drive in self._drives.values():
            if drive.drive_id == drive_id:
                return drive
        raise DriveUnavailable("its node has no such drive in service", drive=drive_id)

    async def _ping(self, body: bytes, _payload: memoryview) -> _Answer:
        await self._drive(_decode(body, type=calls.OfDrive).drive).ping()
        return b"", ()

    async def _usage(self, body: bytes, _payload: memoryview) -> _Answer:
        return _encode(await self._drive(_decode(body, type=calls.OfDrive).drive).usage()), ()

    async def _write(self, body: bytes, payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.Shards)
        if sum(header.payload_bytes for header in wanted.headers) != len(payload):
            raise CorruptRecord("shards came with another number of bytes than they have")
        shards, end = [], 0
        for header in wanted.headers:
            start, end = end, end + header.payload_bytes
            shards.append(NewShard(header, payload[start:end]))
        await self._drive(wanted.drive).write(shards)
        return b"", ()

    async def _read(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.OfRange)
        drive, shard_id = self._drive(wanted.drive), wanted.shard_id
        data = drive.read_cached(shard_id, start=wanted.start, length=wanted.length)
        if data is None:
            data = await drive.read(shard_id, start=wanted.start, length=wanted.length)
        return b"", (data,)

    async def _stat(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.OfShard)
        return _encode(await self._drive(wanted.drive).stat(wanted.shard_id)), ()

    async def _verify(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.OfShard)
        return _encode(await self._drive(wanted.drive).verify(wanted.shard_id)), ()

    async def _delete(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.Removal)
        drive = self._drive(wanted.drive)
        return _encode(await drive.delete(wanted.shard_ids, at_once=wanted.at_once)), ()

    async def _purge_trash(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.OfTrash)
        return _encode(await self._drive(wanted.drive).purge_trash(wanted.deleted_before)), ()

    async def _list_names(self, body: bytes, _payload: memoryview) -> _Answer:
        wanted = _decode(body, type=calls.OfDirectory)
        return _encode(await self._drive(wanted.drive).list_names(wanted.directory)), ()
