"""The `Drive` interface for a drive on another node, over RPC.

Every transport failure is raised as `DriveUnavailable`: the node is down, hangs or is overloaded, or its response is lost.
A write may then have happened. Repeating it is safe, because shard names are never reused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TypeVar

from objstore.model.errors import DriveUnavailable, StorageFull, Unavailable, Unsupported
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.replication import drive_calls as calls
from objstore.rpc.client import BulkClient
from objstore.rpc.framed_bulk import FramedBulk
from objstore.rpc.method import BulkMethod
from objstore.rpc.router import is_unknown_method
from objstore.storage import Buffer, DriveUsage, NewShard, ShardHeader, ShardId, TrashReport
from objstore.storage.drive import Depth, NamePage, Reading, ShardLink, ShardRequest

__all__ = ["RemoteDrive"]

Request = TypeVar("Request")
Response = TypeVar("Response")


class RemoteDrive:
    """One incarnation of a drive on another node."""

    def __init__(
        self,
        drive_id: DriveId,
        peer: BulkClient,
        framed: FramedBulk | None = None,
        *,
        is_slow: bool = False,
    ) -> None:
        """With `framed`, which the drives of one node share, small reads and writes avoid the bulk connections."""
        self.drive_id = drive_id
        self._peer = peer
        self._framed = framed
        self.is_slow = is_slow
        self._turn = asyncio.Lock()
        """A slow drive gets one call at a time, because the drives of its node share the connections."""

    async def ping(self) -> None:
        await self._call(calls.PING, calls.OfDrive(self.drive_id), size_bytes=0)

    async def usage(self) -> DriveUsage:
        return (await self._call(calls.USAGE, calls.OfDrive(self.drive_id), size_bytes=0))[0]

    async def write(self, shards: Sequence[NewShard]) -> None:
        headers = tuple(shard.header for shard in shards)
        request = calls.Shards(self.drive_id, headers, all(shard.is_fresh for shard in shards))
        payload = [shard.payload for shard in shards]
        await self._call(calls.WRITE, request, payload, size_bytes=sum(map(len, payload)))

    async def write_batch(self, shards: Sequence[NewShard]) -> None:
        await self.read_batch(
            (), Depth.NAME
        )  # An older node refuses this, before any data is sent.
        request = calls.Shards(self.drive_id, tuple(shard.header for shard in shards))
        await self._call(calls.WRITE_BATCH, request, [shard.payload for shard in shards])

    async def read_batch(self, requests: Sequence[ShardRequest], depth: Depth) -> list[Reading]:
        request = calls.OfBatch(self.drive_id, tuple(requests), depth)
        results, payload = await self._call(calls.READ_BATCH, request)
        readings, end = [], 0
        for header, is_missing in results:
            start = end
            end += header.payload_bytes if header and depth is Depth.PAYLOAD else 0
            readings.append(Reading(header, payload[start:end], is_missing))
        if (len(readings), end) != (len(requests), len(payload)):
            raise DriveUnavailable("a batch read returned the wrong length", drive=self.drive_id)
        return readings

    async def link(self, links: Sequence[ShardLink]) -> None:
        await self._call(calls.LINK, calls.Links(self.drive_id, tuple(links)))

    async def read(self, shard_id: ShardId, *, start: int, length: int) -> Buffer:
        request = calls.OfRange(self.drive_id, shard_id, start, length)
        _, payload = await self._call(calls.READ, request, size_bytes=length)
        if len(payload) != length:
            raise DriveUnavailable("a range read returned the wrong length", drive=self.drive_id)
        return payload

    def read_cached(self, shard_id: ShardId, *, start: int, length: int) -> Buffer | None:  # noqa: ARG002 - the `Drive` interface
        return None

    async def stat(self, shard_id: ShardId) -> ShardHeader:
        return (await self._call(calls.STAT, calls.OfShard(self.drive_id, shard_id)))[0]

    async def verify(self, shard_id: ShardId) -> ShardHeader:
        return (await self._call(calls.VERIFY, calls.OfShard(self.drive_id, shard_id)))[0]

    async def delete(self, shard_ids: Sequence[ShardId], *, at_once: bool = False) -> int:
        request = calls.Removal(self.drive_id, tuple(shard_ids), at_once)
        return (await self._call(calls.DELETE, request))[0]

    async def purge_trash(self, deleted_before: Instant) -> TrashReport:
        request = calls.OfTrash(self.drive_id, deleted_before)
        return (await self._call(calls.PURGE_TRASH, request))[0]

    async def trash_bytes(self) -> int:
        return (await self._call(calls.TRASH_BYTES, calls.OfDrive(self.drive_id)))[0]

    async def list_page(self, directory: int, cursor: bytes = b"") -> NamePage:
        try:
            request = calls.OfPage(self.drive_id, directory, cursor)
            return (await self._call(calls.LIST_PAGE, request))[0]
        except DriveUnavailable as error:
            cause = error.__cause__
            if cursor or not (isinstance(cause, Unavailable) and is_unknown_method(cause)):
                raise
        whole = calls.OfDirectory(self.drive_id, directory)
        return NamePage((await self._call(calls.LIST_NAMES, whole))[0])

    async def _call(
        self,
        method: BulkMethod[Request, Response],
        request: Request,
        payload: Sequence[Buffer] = (),
        *,
        size_bytes: int | None = None,
    ) -> tuple[Response, memoryview]:
        """`size_bytes` is the size of the request's or the response's payload, if both bodies are known to be small."""
        client = self._peer
        if self._framed is not None and size_bytes is not None:
            client = self._framed.client(size_bytes)
        try:
            if self.is_slow and size_bytes != 0:
                async with asyncio.timeout(method.timeout_s), self._turn:
                    return await method.call(self._peer, request, payload)
            return await method.call(client, request, payload)
        except TimeoutError as error:
            raise DriveUnavailable("drive did not respond in time", drive=self.drive_id) from error
        except (DriveUnavailable, StorageFull):
            raise
        except (Unavailable, Unsupported) as error:
            raise DriveUnavailable(
                f"the drive's node cannot serve it: {error}", drive=self.drive_id
            ) from error
