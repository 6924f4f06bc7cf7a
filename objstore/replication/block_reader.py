"""Block range reads that work around damaged, missing and slow shards.

A replicated block is read from one drive, preferably a local one, and from another if that fails. A range of an erasure-coded
block is read from the data shards that hold it, in parallel. A whole block is read from its k nearest shards, because decoding
costs less than a transfer. Shards that fail are reconstructed together from the same range of k others. A slow remote read is
hedged with requests to further sources (`hedged_read`). A slow drive is the last choice.
A reader reports a damaged shard once and does not read it again.

A failed read raises `UnreadableData` if the remaining shards can never reconstruct the bytes, and `DriveUnavailable` if an
offline drive may bring them back.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import chain
from typing import Final, TypeAlias

from objstore.model.errors import (
    Corrupt,
    DriveUnavailable,
    ObjstoreError,
    RingUnknown,
    UnreadableData,
)
from objstore.model.limits import MIB
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent
from objstore.replication.erasure_coding import in_coding_thread, rebuild, shard_bytes
from objstore.replication.hedged_read import Sources, hedged_read, read_enough
from objstore.replication.locations import DamageReport, Drives, ShardLocations, Ways, located
from objstore.runtime import timeouts
from objstore.runtime.tasks import gather
from objstore.storage import BUFFERS, Buffer, ShardId
from objstore.storage.drive import is_slow

__all__ = ["CODING_THREAD_BYTES_MIN", "BlockReader", "LossReport", "absent_shard_error"]

CODING_THREAD_BYTES_MIN: Final = 4 * MIB + 1
"""Smaller amounts are encoded and decoded on the event loop, which they block for less than 1 ms."""

LossReport: TypeAlias = Callable[[DataId], Awaitable[None]]
"""Records that data is unreadable. The failing read awaits it, so that the record exists before the client's next request."""


class BlockReader:
    """Reads the blocks of one extent for one request. If `ways` is None, all drives are local."""

    def __init__(
        self,
        extent: Extent,
        *,
        drives: Drives,
        homes: ShardLocations,
        on_damage: DamageReport,
        on_loss: LossReport | None = None,
        ways: Ways | None = None,
    ) -> None:
        self._on_loss = on_loss
        self._extent = extent
        self._drives = drives
        self._homes = homes
        self._on_damage = on_damage
        self._ways = ways
        self._damaged: dict[tuple[int, int], Corrupt] = {}
        self._located: tuple[int, list[DriveId | None]] = (-1, [])

    async def read(self, block: int, *, start: int, length: int) -> Buffer:
        pieces = await self.read_pieces(block, start=start, length=length)
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    async def read_pieces(self, block: int, *, start: int, length: int) -> list[Buffer]:
        """Return a verified range of a block as one piece for each data shard. Unlike `read`, this does not copy the bytes."""
        scheme, block_bytes = self._extent.scheme, self._block_bytes(block)
        if scheme.k == 1:
            return [await self._read_copy(block, start, length)]
        size, stop = shard_bytes(scheme, block_bytes), start + length
        # If the whole block is read, include the padding, so that the last shard has the same range as the others.
        end = stop + -stop % size if length == block_bytes else stop
        stripes: dict[tuple[int, int], list[int]] = {}
        for shard in range(start // size, -(-end // size)):
            begin = max(start - shard * size, 0)
            stripes.setdefault((begin, min(end - shard * size, size) - begin), []).append(shard)
        reads = [self._read_stripe(block, shards, *span) for span, shards in stripes.items()]
        pieces = await reads[0] if len(reads) == 1 else list(chain(*await gather(reads)))
        if end > stop:
            pieces[-1] = memoryview(pieces[-1])[: stop - end]
        return pieces

    def read_cached(self, block: int, *, start: int, length: int) -> Buffer | None:
        """Return verified bytes from the page cache, up to the end of one shard, or None if `read` is needed."""
        scheme = self._extent.scheme
        if scheme.k == 1:
            shard = self._preferred_copy(block)
        else:
            size = shard_bytes(scheme, self._block_bytes(block))
            shard, start = divmod(start, size)
            length = min(length, size - start)
        return self._read_cached_shard(block, shard, start, length)

    def _read_cached_shard(self, block: int, shard: int, start: int, length: int) -> Buffer | None:
        try:
            drive_id = self._places(block)[shard]
        except RingUnknown:
            return None
        drive = None if drive_id is None else self._drives.get(drive_id)
        if drive is None or (block, shard) in self._damaged:
            return None
        shard_id = ShardId(self._extent.data_id, self._extent.part, block, shard)
        return drive.read_cached(shard_id, start=start, length=length)

    def _places(self, block: int) -> list[DriveId | None]:
        """Return the drive of each shard of a block. Raises `RingUnknown`."""
        if self._located[0] != block:
            self._located = block, located(self._homes, self._extent, block)
        return self._located[1]

    def _preferred_copy(self, block: int) -> int:
        """Return the number of the copy to read first, or 0 if the ring version is not loaded yet."""
        if self._ways is None:
            return block % self._extent.scheme.width
        try:
            return self._copies(block)[0]
        except RingUnknown:
            return 0

    def _block_bytes(self, block: int) -> int:
        extent = self._extent
        return min(extent.block_size, extent.size - block * extent.block_size)

    async def _read_copy(self, block: int, start: int, length: int) -> Buffer:
        errors: list[ObjstoreError] = []
        shards = self._copies(block)
        for number, shard in enumerate(shards):
            is_last = number == len(shards) - 1
            read = partial(self._read_shard, block, shard, start, length, is_last=is_last)
            try:
                if is_last or not self._is_remote(block, shard):
                    return await read()
                other = partial(
                    self._read_shard, block, shards[number + 1], start, length, is_last=False
                )
                return await self._read_hedged(read, other)
            except (Corrupt, DriveUnavailable) as error:
                errors.append(error)
        raise await self._read_error(errors, usable=0, needed=1)

    def _copies(self, block: int) -> list[int]:
        """Return the copies of a block in the order in which they are tried."""
        width = self._extent.scheme.width
        # The first copy rotates by block, so that all drives serve a large download.
        shards = [(block + number) % width for number in range(width)]
        if width > 1:
            places = self._places(block)
            shards.sort(key=lambda shard: self._rank(places[shard]))
        return shards

    def _rank(self, place: DriveId | None) -> tuple[bool, int]:
        return place is not None and is_slow(self._drives.get(place)), self._distance(place)

    def _distance(self, place: DriveId | None) -> int:
        return 0 if self._ways is None or place is None else self._ways.distance(place)

    def _is_remote(self, block: int, shard: int) -> bool:
        return self._ways is not None and self._distance(self._places(block)[shard]) > 0

    async def _read_hedged(
        self, read: Callable[[], Awaitable[Buffer]], other: Callable[[], Awaitable[Buffer]]
    ) -> Buffer:
        if self._ways is None:
            return await read()
        times, clock = self._ways.times, asyncio.get_running_loop().time
        begun_s = clock()
        retry_timeout_s = times.retry_timeout_s(begun_s)
        data = await hedged_read(
            read, other, retry_timeout_s=retry_timeout_s, may_ask_again=times.may_ask_again
        )
        times.note(clock() - begun_s, clock())
        return data

    async def _read_stripe(
        self, block: int, wanted: list[int], start: int, length: int
    ) -> list[Buffer]:
        """Return the same range of the `wanted` data shards. Those that are not read directly are decoded from k others."""
        scheme, places = self._extent.scheme, self._places(block)
        ranks = [*map(self._rank, places)]
        order = sorted(range(scheme.width), key=ranks.__getitem__)
        takes_any = len(wanted) == scheme.k or any(ranks[shard][0] for shard in wanted)
        first = order[: scheme.k] if takes_any else wanted
        payloads = {
            shard: data
            for shard in first
            if (data := self._read_cached_shard(block, shard, start, length)) is not None
        }
        if first := [shard for shard in first if shard not in payloads]:
            is_remote = self._ways and any(self._distance(places[shard]) for shard in first)
            errors = await read_enough(
                partial(self._try_shard, block, start=start, length=length),
                payloads,
                Sources(first, order, wanted, scheme.k),
                times=self._ways.times if self._ways and is_remote else None,
                slow_s=timeouts.current.slow_read_s,
            )
            if errors:
                raise await self._read_error(errors, usable=len(payloads), needed=scheme.k)
        if missing := [shard for shard in wanted if shard not in payloads]:
            work = partial(rebuild, scheme, payloads, missing, BUFFERS.take)
            is_short = length * scheme.k < CODING_THREAD_BYTES_MIN
            payloads |= work() if is_short else await in_coding_thread(work)
        return [payloads[shard] for shard in wanted]

    async def _try_shard(
        self, block: int, shard: int, start: int, length: int
    ) -> Buffer | ObjstoreError:
        try:
            return await self._read_shard(block, shard, start, length, is_last=True)
        except (Corrupt, DriveUnavailable) as error:
            return error

    async def _read_shard(
        self, block: int, shard: int, start: int, length: int, *, is_last: bool
    ) -> Buffer:
        known = self._damaged.get((block, shard))
        if known is not None:
            raise known
        drive_id = self._places(block)[shard]
        drive = None if drive_id is None else self._drives.get(drive_id)
        if drive is None:
            raise absent_shard_error(drive_id, shard)
        shard_id = ShardId(self._extent.data_id, self._extent.part, block, shard)
        data = drive.read_cached(shard_id, start=start, length=length)
        if data is not None:
            return data
        try:
            if is_last:  # The drive has its own deadline.
                return await drive.read(shard_id, start=start, length=length)
            async with asyncio.timeout(timeouts.current.slow_read_s):
                return await drive.read(shard_id, start=start, length=length)
        except TimeoutError as error:
            raise DriveUnavailable("drive did not respond in time", drive=str(drive_id)) from error
        except Corrupt as error:
            self._damaged[block, shard] = error
            self._on_damage(self._extent, block, shard, error)
            raise

    async def _read_error(
        self, errors: list[ObjstoreError], *, usable: int, needed: int
    ) -> ObjstoreError:
        """Return `DriveUnavailable` if offline drives could complete the read. Otherwise report the loss and return its error."""
        offline = [error for error in errors if isinstance(error, DriveUnavailable)]
        if usable + len(offline) >= needed:
            return offline[0]
        if self._on_loss is not None:
            await self._on_loss(self._extent.data_id)
        return UnreadableData(
            "too few intact shards are left",
            shards=usable,
            shards_needed=needed,
            reason=str(errors[0]),
        )


def absent_shard_error(drive_id: DriveId | None, shard: int) -> ObjstoreError:
    if drive_id is None:
        return UnreadableData("shard was never stored", shard=shard)
    return DriveUnavailable("drive cannot be reached", drive=drive_id)
