"""The drive service: serves the local drives to the `RemoteDrive`s of other nodes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias, TypeVar

from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.replication import drive_calls as calls
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.locations import Drives
from objstore.rpc.framed_bulk import register_framed_bulk
from objstore.rpc.method import BulkMethod
from objstore.rpc.router import Router
from objstore.runtime.tasks import gather
from objstore.storage import Buffer, Drive, NewShard
from objstore.storage.drive import Depth

__all__ = ["DriveService"]

Request = TypeVar("Request", bound=calls.OfDrive)
Response = TypeVar("Response")
_WithPayload: TypeAlias = tuple[Response, Sequence[Buffer]]

_WHOLE_LISTING_BYTES_MAX: Final = MIB
"""A larger response does not fit into an RPC frame."""


class DriveService:
    """The RPC handlers of `drive_calls`. `drives` may change at any time, and must contain only local drives."""

    def __init__(self, drives: Drives) -> None:
        self._drives = drives
        self._batches = DriveBatches()
        """Joins the batches that several nodes write to one drive."""

    def register(self, router: Router) -> None:
        def serve(
            method: BulkMethod[Request, Response],
            call: Callable[[Drive, Request], Awaitable[Response]],
        ) -> None:
            async def handle(request: Request, _payload: memoryview) -> _WithPayload[Response]:
                return await call(self._drive(request.drive), request), ()

            router.register_bulk(method, handle)

        register_framed_bulk(router)
        router.register_bulk(calls.WRITE, self._write, _written_bytes)
        router.register_bulk(calls.READ, self._read, lambda request: request.length)
        router.register_bulk(calls.WRITE_BATCH, self._write_batch, _written_bytes)
        router.register_bulk(calls.READ_BATCH, self._read_batch, _loaded_bytes)
        serve(calls.PING, lambda drive, _: drive.ping())
        serve(calls.USAGE, lambda drive, _: drive.usage())
        serve(calls.LINK, lambda drive, request: drive.link(request.links))
        serve(calls.STAT, lambda drive, request: drive.stat(request.shard_id))
        serve(calls.VERIFY, lambda drive, request: drive.verify(request.shard_id))
        serve(calls.DELETE, lambda drive, one: drive.delete(one.shard_ids, at_once=one.at_once))
        serve(calls.PURGE_TRASH, lambda drive, request: drive.purge_trash(request.deleted_before))
        serve(calls.TRASH_BYTES, lambda drive, _: drive.trash_bytes())
        serve(calls.LIST_PAGE, lambda drive, one: drive.list_page(one.directory, one.cursor))
        serve(calls.LIST_NAMES, _list_whole)

    def _drive(self, drive_id: DriveId) -> Drive:
        """Find a drive by its incarnation, because its slot may hold a replacement by now."""
        for drive in self._drives.values():
            if drive.drive_id == drive_id:
                return drive
        raise DriveUnavailable("the drive is not in service on its node", drive=drive_id)

    async def _write(self, request: calls.Shards, payload: memoryview) -> _WithPayload[None]:
        await self._drive(request.drive).write(_shards(request, payload))
        return None, ()

    async def _write_batch(self, request: calls.Shards, payload: memoryview) -> _WithPayload[None]:
        drive = self._drive(request.drive)
        await gather(self._batches.write(drive, shard) for shard in _shards(request, payload))
        return None, ()

    async def _read_batch(
        self, request: calls.OfBatch, _payload: memoryview
    ) -> _WithPayload[calls.BatchResults]:
        drive = self._drive(request.drive)
        found = await drive.read_batch(request.requests, request.depth) if request.requests else ()
        results = [(one.header, one.is_missing) for one in found]
        return results, [one.payload for one in found if one.payload]

    async def _read(self, request: calls.OfRange, _payload: memoryview) -> _WithPayload[None]:
        drive, shard_id = self._drive(request.drive), request.shard_id
        data = drive.read_cached(shard_id, start=request.start, length=request.length)
        if data is None:
            data = await drive.read(shard_id, start=request.start, length=request.length)
        return None, (data,)


def _shards(request: calls.Shards, payload: memoryview) -> list[NewShard]:
    if _written_bytes(request) != len(payload):
        raise CorruptRecord("the payload length does not match the shard lengths")
    shards, end = [], 0
    for header in request.headers:
        start, end = end, end + header.payload_bytes
        shards.append(NewShard(header, payload[start:end], request.are_fresh))
    return shards


def _loaded_bytes(request: calls.OfBatch) -> int:
    return sum(one.payload_bytes for one in request.requests) * (request.depth is Depth.PAYLOAD)


def _written_bytes(request: calls.Shards) -> int:
    return sum(header.payload_bytes for header in request.headers)


async def _list_whole(drive: Drive, request: calls.OfDirectory) -> tuple[str, ...]:
    page = await drive.list_page(request.directory)
    names, size_bytes = list(page.names), 0
    while page.cursor:
        size_bytes += sum(map(len, page.names))
        if size_bytes > _WHOLE_LISTING_BYTES_MAX:
            raise DriveUnavailable("a shard folder is too large to list", drive=drive.drive_id)
        page = await drive.list_page(request.directory, page.cursor)
        names += page.names
    return tuple(sorted(names))
