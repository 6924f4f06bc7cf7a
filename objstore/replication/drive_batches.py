"""Gathers the concurrent calls of healing into batches, so that a drive reads them in its order and shares their syncs.

A drive has one batch of each kind in flight. Calls that arrive meanwhile form the next one, so a batch waits for no timer, and
healing occupies few of the drive's threads. A call returns when its batch has, so a written shard is durable.

A batch is only a shortcut. Whatever it cannot do is repeated with single calls, which raise the exact error. That also
serves nodes of release 0.5.0, which would take a long write for a hung drive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Generic, TypeVar

from objstore.model.errors import ObjstoreError, ShardMissing
from objstore.model.limits import MIB
from objstore.storage import Buffer, Drive, NewShard, ShardHeader
from objstore.storage.drive import Depth, Reading, ShardLink, ShardRequest

__all__ = ["BATCH_BYTES_MAX", "BATCH_SHARDS_MAX", "DriveBatches"]

Item = TypeVar("Item")
Result = TypeVar("Result")

BATCH_SHARDS_MAX: Final = 256
BATCH_BYTES_MAX: Final = 16 * MIB
"""A hard disk transfers this in 0.1 seconds, for which an upload may have to wait."""
_SINGLE_CALLS_MAX: Final = 4
"""Half of a drive's threads, so that a client's call need not wait for one."""


@dataclass(eq=False)
class _Call(Generic[Item, Result]):
    item: Item
    size_bytes: int
    is_done: bool = False
    result: Result | None = None


class _Lane(Generic[Item, Result]):
    """The calls of one kind to one drive. One of the callers runs each batch. If it is cancelled, another repeats the batch."""

    def __init__(self) -> None:
        self._waiting: dict[_Call[Item, Result], None] = {}
        self._ended: asyncio.Event | None = None
        self.single_calls = asyncio.Semaphore(_SINGLE_CALLS_MAX)

    async def call(
        self, run: Callable[[list[Item]], Awaitable[Sequence[Result]]], item: Item, size_bytes: int
    ) -> Result | None:
        """Return the result for one item, or None if its batch has failed."""
        call = _Call[Item, Result](item, size_bytes)
        self._waiting[call] = None
        try:
            while not call.is_done:
                await (self._run_next(run) if self._ended is None else self._ended.wait())
        finally:
            self._waiting.pop(call, None)
        return call.result

    async def _run_next(self, run: Callable[[list[Item]], Awaitable[Sequence[Result]]]) -> None:
        ended = self._ended = asyncio.Event()
        try:
            batch = await self._take()
            results: Sequence[Result | None]
            try:
                results = await run([call.item for call in batch])
            except ObjstoreError:
                results = [None] * len(batch)
            for call, result in zip(batch, results, strict=True):
                call.is_done, call.result = True, result
                self._waiting.pop(call, None)
        finally:
            self._ended = None
            ended.set()

    async def _take(self) -> list[_Call[Item, Result]]:
        """Let the tasks that are ready to run add their calls, and return the oldest calls that fit into a batch."""
        count = 0
        while count < len(self._waiting) < BATCH_SHARDS_MAX:
            count = len(self._waiting)
            await asyncio.sleep(0)
        batch: list[_Call[Item, Result]] = []
        size_bytes = 0
        for call in self._waiting:
            size_bytes += call.size_bytes
            if batch and (size_bytes > BATCH_BYTES_MAX or len(batch) == BATCH_SHARDS_MAX):
                break
            batch.append(call)
        return batch


class DriveBatches:
    """The calls of `Drive` for one shard, in batches. They raise the same errors."""

    def __init__(self) -> None:
        self._lanes: dict[tuple[str, object], _Lane[Any, Any]] = {}

    async def stat(self, drive: Drive, request: ShardRequest) -> ShardHeader:
        """Unlike `Drive.stat`, it also makes the name durable, because a process may have died while it wrote a batch."""
        lane, reading = await self._read(drive, request, Depth.NAME)
        if reading.header is not None:
            return reading.header
        async with lane.single_calls:
            return await drive.stat(request.shard_id)

    async def verify(self, drive: Drive, request: ShardRequest) -> ShardHeader:
        lane, reading = await self._read(drive, request, Depth.VERIFY)
        if reading.header is not None:
            return reading.header
        async with lane.single_calls:
            return await drive.verify(request.shard_id)

    async def load(self, drive: Drive, request: ShardRequest) -> tuple[ShardHeader, Buffer]:
        """Return the header and the verified payload. A shard in the trash counts as missing."""
        lane, reading = await self._read(drive, request, Depth.PAYLOAD)
        if reading.header is not None:
            return reading.header, reading.payload
        async with lane.single_calls:
            header = await drive.stat(request.shard_id)
            return header, await drive.read(request.shard_id, start=0, length=header.payload_bytes)

    async def write(self, drive: Drive, shard: NewShard) -> None:
        lane = self._lane(drive, "write")
        if not await lane.call(partial(_all_done, drive.write_batch), shard, len(shard.payload)):
            async with lane.single_calls:
                await drive.write([shard])

    async def link(self, drive: Drive, link: ShardLink) -> None:
        lane = self._lane(drive, "link")
        if not await lane.call(partial(_all_done, drive.link), link, 0):
            async with lane.single_calls:
                await drive.link([link])

    async def _read(
        self, drive: Drive, request: ShardRequest, depth: Depth
    ) -> tuple[_Lane[Any, Any], Reading]:
        lane, size_bytes = (
            self._lane(drive, depth),
            request.payload_bytes * (depth is not Depth.NAME),
        )
        reading = await lane.call(partial(drive.read_batch, depth=depth), request, size_bytes)
        if reading is not None and reading.is_missing:
            raise ShardMissing(
                "shard is missing from its drive", drive=drive.drive_id, shard=request.shard_id.name
            )
        return lane, reading or Reading()

    def _lane(self, drive: Drive, kind: object) -> _Lane[Any, Any]:
        key = drive.drive_id, kind
        return self._lanes.get(key) or self._lanes.setdefault(key, _Lane())


async def _all_done(
    call: Callable[[Sequence[Item]], Awaitable[None]], items: list[Item]
) -> list[bool]:
    await call(items)
    return [True] * len(items)
