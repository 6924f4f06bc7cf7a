"""Block writes: the I/O driver of `BlockWrite`, which sends shards to drives in parallel and cleans up after a failure.

The wait ends when all shards are stored, or when the block is durable and the grace period for stragglers is over. In-flight
writes are never cancelled, because a cancelled write may still happen. They finish in the background, and a shard stored after
the decision is removed unless the extent references it.

A drive counts as slow only in comparison with the others. When all drives have long queues, as hard disks do under many uploads,
handoff writes, fallbacks and repairs would only make them longer.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Final, TypeAlias

import msgspec

from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.objects import Misplaced
from objstore.replication.background import Background
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.failure_domains import Nodes, Zones
from objstore.replication.locations import Drives
from objstore.replication.write_quorum import BlockWrite, Send
from objstore.storage import Drive, NewShard
from objstore.storage.drive import is_slow

__all__ = ["BlockWriter", "WriteTimes"]

_SAMPLES_COUNT: Final = 64
_SLOW_FACTOR: Final = 3
"""A shard write is slow if it takes this many times the median latency of the last `_SAMPLES_COUNT` writes."""

_Store: TypeAlias = Callable[[Drive, NewShard], Awaitable[None]]


class WriteTimes(msgspec.Struct, frozen=True):
    """The timeouts of a block write. Under load, `slow_s` and `grace_s` grow, but only within `deadline_s`."""

    slow_s: float = 3.0
    """After this time, the missing shards of a block that is not yet durable are also sent to handoff drives."""
    grace_s: float = 0.5
    """How long a durable block waits for its last shards before it leaves them to repair."""
    deadline_s: float = 30.0
    """The write fails if the block is not durable after this time."""

    def for_shard(self, size_bytes: int) -> WriteTimes:
        """A shard above 4 MiB gets proportionally more time before its drive counts as slow."""
        factor = max(1.0, size_bytes / (4 * MIB))
        slow_s = max(self.slow_s, min(self.slow_s * factor, self.deadline_s / 3))
        return WriteTimes(slow_s, self.grace_s * factor, self.deadline_s)

    def with_spin_up(self, seconds: float) -> WriteTimes:
        return WriteTimes(self.slow_s + seconds, self.grace_s + seconds, self.deadline_s + seconds)


class BlockWriter:
    """Writes the shards of a block to drives in parallel, and tracks the recent write latency."""

    def __init__(
        self,
        drives: Drives,
        background: Background,
        times: WriteTimes,
        batches: DriveBatches | None = None,
    ) -> None:
        """With `batches`, concurrent blocks share their syncs."""
        self._drives = drives
        self._store: _Store = _write_shard if batches is None else batches.write
        self._background = background
        self._times = times
        self._latencies_s: deque[float] = deque([0.0] * _SAMPLES_COUNT, maxlen=_SAMPLES_COUNT)

    async def write(  # noqa: PLR0913 - the placement of one block
        self,
        shards: Sequence[NewShard],
        homes: Sequence[DriveId],
        spares: Sequence[DriveId],
        nodes: Nodes,
        *,
        zones: Zones | None = None,
        tolerance: int = 1,
        has_other_way: bool = False,
    ) -> tuple[Misplaced, ...]:
        """Return the misplaced shards of a block once it is durable.

        `has_other_way` says that the caller has a fallback scheme, so the write gives up on slow drives before the deadline.
        Raises `StorageFull`, `DriveUnavailable` or `QuorumNotReached`. After an error or a cancellation, the stored shards are
        removed from all reachable drives in the background.
        """
        header = shards[0].header
        if header.scheme.width == 1 and not spares and homes[0] in self._drives:
            # Fast path for a single drive, which needs no quorum and no tasks.
            await self._write_alone(homes[0], shards)
            return ()
        core = BlockWrite(header.scheme, homes, spares, nodes, zones, tolerance)
        flight = _Flight(
            core, shards, self._drives, self._store, self._background, self._latencies_s.append
        )
        try:
            flight.send_all(
                core.start([d for d in (*homes, *spares) if is_slow(self._drives.get(d))])
            )
            times = self._times.for_shard(header.payload_bytes)
            await self._wait(core, flight, times, has_other_way=has_other_way)
        except BaseException:
            flight.abort()
            raise
        if not core.is_durable:
            flight.abort()
            raise core.failure()
        flight.accept()
        return core.misplaced(header.shard_id.block)

    async def _write_alone(self, drive_id: DriveId, shards: Sequence[NewShard]) -> None:
        """Write in the caller's task. If the drive stores the shard after the deadline, the sweep removes it."""
        try:
            async with asyncio.timeout(self._times.deadline_s):
                await self._store(self._drives[drive_id], shards[0])
        except TimeoutError as error:
            raise DriveUnavailable("drive did not respond in time", drive=drive_id) from error

    async def _wait(
        self, core: BlockWrite, flight: _Flight, times: WriteTimes, *, has_other_way: bool
    ) -> None:
        left_s = times.deadline_s
        left_s -= await self._until_slow(flight, _is_decided, times.slow_s, left_s / 2)
        if not _is_decided(core):
            flight.send_all(core.on_slow())
            left_s -= await self._until_slow(flight, _is_decided, times.slow_s, left_s)
        if not (_is_decided(core) or has_other_way):
            flight.send_all(core.on_slow())  # A handoff drive can be silent too.
            await flight.until(_is_decided, left_s)
        if core.is_durable:
            await self._until_slow(flight, lambda core: core.is_settled, times.grace_s, left_s / 2)

    async def _until_slow(
        self, flight: _Flight, condition: Callable[[BlockWrite], bool], step_s: float, max_s: float
    ) -> float:
        """Wait `step_s` for the condition, and repeat up to `max_s` while the writes are not slow. Return the steps' total."""
        waited_s = step_s
        while not await flight.until(condition, step_s):
            median_s = sorted(self._latencies_s)[_SAMPLES_COUNT // 2]
            if waited_s >= _SLOW_FACTOR * median_s or waited_s + step_s > max_s:
                break
            waited_s += step_s
        return waited_s


class _Flight:
    def __init__(
        self,
        core: BlockWrite,
        shards: Sequence[NewShard],
        drives: Drives,
        store: _Store,
        background: Background,
        note_latency: Callable[[float], None],
    ) -> None:
        self._core = core
        self._note_latency = note_latency
        self._shards = shards
        self._store = store
        self._drives = drives
        self._background = background
        self._wait: tuple[Callable[[BlockWrite], bool], asyncio.Future[None]] | None = None
        self._kept: tuple[Send, ...] | None = None
        """The writes that the extent references, or None until the outcome is decided. Other late shards are removed."""

    def send_all(self, sends: Iterable[Send]) -> None:
        for send in sends:
            self._background.start(partial(self._send, send))

    async def until(self, condition: Callable[[BlockWrite], bool], timeout_s: float) -> bool:
        """Wait until the condition holds or the timeout expires. Return whether it holds."""
        if condition(self._core):
            return True
        loop = asyncio.get_running_loop()
        waiter = loop.create_future()
        self._wait = condition, waiter
        timer = loop.call_later(timeout_s, _wake, waiter)
        try:
            await waiter
        finally:
            timer.cancel()
            self._wait = None
        return condition(self._core)

    def accept(self) -> None:
        """Finish a durable block: remove duplicate shards, and keep late ones only at their recorded location."""
        strays = self._core.strays()
        self._kept = self._core.wanted()
        self._remove(strays)

    def abort(self) -> None:
        """Remove the shards of a failed write, including those that are stored later."""
        self._kept = ()
        self._remove(self._core.stored())

    async def _send(self, send: Send) -> None:
        clock = asyncio.get_running_loop().time
        begun_s = clock()
        try:
            drive = self._drives.get(send.drive)
            if drive is None:
                raise DriveUnavailable("drive cannot be reached", drive=send.drive)
            await self._store(drive, self._shards[send.shard])
        except ObjstoreError as error:
            # The traceback would form a reference cycle that keeps the block's buffers alive.
            error.__cause__ = error.__context__ = None
            sends = self._core.on_failed(send, error.with_traceback(None))
            if self._kept is None:
                self.send_all(sends)
        else:
            self._note_latency(clock() - begun_s)
            self._core.on_stored(send)
            if self._kept is not None and send not in self._kept:
                self._remove((send,))
        if self._wait is not None and self._wait[0](self._core):
            _wake(self._wait[1])

    def _remove(self, sends: Iterable[Send]) -> None:
        for send in sends:
            self._background.start(partial(self._remove_one, send))

    async def _remove_one(self, send: Send) -> None:
        drive = self._drives.get(send.drive)
        if drive is not None:
            await drive.delete([self._shards[send.shard].header.shard_id], at_once=True)


def _write_shard(drive: Drive, shard: NewShard) -> Awaitable[None]:
    return drive.write([shard])


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)


def _is_decided(core: BlockWrite) -> bool:
    return core.is_durable or core.is_lost
