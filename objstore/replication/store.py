"""The data store: writes, reads, deletes and repairs extents across drives.

    write     chooses the scheme; see `objstore.replication.extent_writer`
    read      verified pieces of 1 MiB from the page cache, else up to 4 MiB or one coded block from the drives, with read-ahead
    discard   moves all shards of an extent to the trash
    repair    see `objstore.replication.repair`

The store keeps no records: an `Extent` describes the data completely, and the catalog stores it. A failed or cancelled write
leaves nothing that an extent references. The sweep finds shards that drives could not remove at once.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Final, Self

import msgspec

from objstore.model.errors import (
    ShardMissing,
    Unavailable,
    check,
)
from objstore.model.limits import KIB, MIB
from objstore.model.names import DataId, DriveId
from objstore.model.objects import MARK, REDUCED_MARK, Extent, Misplaced, Scheme
from objstore.replication.background import Background, Pending
from objstore.replication.block_reader import BlockReader, LossReport
from objstore.replication.block_writer import WriteTimes
from objstore.replication.body_reader import BodyReader, Prefetch, with_head
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.erasure_coding import (
    block_size_for,
    has_code,
    in_coding_thread,
    require_code,
    shard_bytes,
)
from objstore.replication.extent_writer import ExtentWriter, lives_of, replaced_shards
from objstore.replication.fallback import Fallbacks, attempt_id
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import (
    DamageReport,
    Drives,
    ShardLocations,
    Ways,
    located,
    shard_ids,
)
from objstore.replication.parallel import in_parallel
from objstore.replication.repair import BLOCKS_AT_ONCE, BlockRepair
from objstore.replication.scheme import (
    COPIED_BYTES_MAX,
    SMALL_BYTES_MAX,
)
from objstore.replication.shard_migration import (
    ExtentPlacement,
    as_placed_by,
    gone_for_good,
    left_behind,
    standing_of,
)
from objstore.replication.upload import CopySource
from objstore.runtime.tasks import gather
from objstore.scheduling.costs import READ_BYTE_S, REQUEST_S
from objstore.scheduling.memory import Hold, Use
from objstore.scheduling.ticket import CURRENT
from objstore.storage import Buffer, ShardId
from objstore.storage.aligned import ALIGNMENT_BYTES
from objstore.storage.format import PREFIX_BYTES

__all__ = ["DOWNLOAD_BYTES", "READ_PIECE_BYTES", "BodyReader", "DataStore"]

READ_PIECE_BYTES: Final = 4 * MIB
"""The size of a read from a drive. Smaller reads need more thread switches, but a download holds two pieces in memory."""
_BUSY_PIECE_BYTES: Final = 2 * MIB
_BUSY_DOWNLOADS: Final = 4
"""With more downloads, pieces get smaller, so that they still fit into the buffer pool."""
_CACHED_PIECE_BYTES: Final = 1 * MIB
"""The size of a read from the page cache. The event loop reads, verifies and sends it in about 0.5 ms."""
_PIECE_BYTES_MIN: Final = 64 * KIB
"""The size of a read when no memory is spare."""
DOWNLOAD_BYTES: Final = 3 * _PIECE_BYTES_MIN
"""What every download reserves: such a piece, a decrypted copy of it, and the rest of the previous one."""
_STRIPE_BYTES_MAX: Final = 12 * MIB
"""The most bytes of an erasure-coded block that a download reads at once, from its shards in parallel."""
_STRIPES_BYTES_MAX: Final = 64 * MIB
"""The memory that all downloads share for such reads. A download that gets no share reads one shard at a time."""


class DataStore:
    """Stores extents. It is an async context manager that owns the background tasks."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        drives: Drives,
        homes: ShardLocations,
        *,
        on_damage: DamageReport,
        block_bytes: int,
        times: WriteTimes | None = None,
        distance: Callable[[DriveId], int] | None = None,
        cluster_id: str = "",
        has_links: Callable[[], Awaitable[bool]] | None = None,
        has_marks: Callable[[], Awaitable[bool]] | None = None,
        on_loss: LossReport | None = None,
    ) -> None:
        """In a cluster, `distance` ranks the drives for reads; it is 0 for local drives."""
        self._drives = drives
        self._homes = homes
        self.cluster_id = cluster_id
        self.has_links = has_links
        """Returns whether the feature level allows linked data IDs."""
        self._has_marks = has_marks
        self._on_damage = on_damage
        self.on_loss = on_loss
        self._block_bytes = block_bytes
        self._ways = None if distance is None else Ways(distance, ReadTimes())
        self.copied_bytes_max = SMALL_BYTES_MAX
        """Bodies up to this size get the small or the medium scheme."""
        self._downloads_count = 0
        self._background = Background()
        self._batches = DriveBatches()
        self.fallbacks = Fallbacks(drives, homes)
        times = times or WriteTimes()
        self._writer = ExtentWriter(self, self._background, times)
        patient = msgspec.structs.replace(times, grace_s=max(times.grace_s, times.slow_s))
        self._batch_writer = ExtentWriter(self, self._background, patient, self._batches)
        """The shards of a block are in different batches, so they end further apart than those of an upload."""

    async def __aenter__(self) -> Self:
        # Load ISA-L now, before an upgrade can replace its files.
        schemes = self._homes.schemes
        require_code(schemes.large)
        await self._background.__aenter__()
        if schemes.large.k == 1 and schemes.reduced.k > 1:
            # Only reduced-redundancy uploads need it here, so the start does not wait.
            self._background.start(partial(in_coding_thread, has_code))
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._background.__aexit__()

    @property
    def drives(self) -> Drives:
        return self._drives

    @property
    def locations(self) -> ShardLocations:
        return self._homes

    def scheme_of(self, size: int, *, is_reduced: bool = False) -> Scheme:
        return self._homes.schemes.for_size(
            size, is_reduced=is_reduced, large_above=self.copied_bytes_max
        )

    def physical_bytes(self, size: int, *, is_reduced: bool) -> int:
        """Return the space that the shard files of a new body take, in filesystem blocks of 4 KiB."""
        scheme = self.scheme_of(size, is_reduced=is_reduced)
        block_bytes = block_size_for(scheme, self._block_bytes, size)
        count, rest = divmod(size, block_bytes)
        whole, last = (
            one and PREFIX_BYTES + -(-shard_bytes(scheme, one) // ALIGNMENT_BYTES) * ALIGNMENT_BYTES
            for one in (block_bytes, rest)
        )
        return scheme.width * (count * whole + last)

    @property
    def scheme_thresholds(self) -> tuple[int, int]:
        """The sizes at which a body can get another scheme than a shorter one."""
        return COPIED_BYTES_MAX + 1, self.copied_bytes_max + 1

    def schemes_to_try(self, size: int, *, is_reduced: bool) -> list[Scheme]:
        """Return the scheme for a new body of this size, followed by its fallbacks."""
        schemes, usual = self._homes.schemes, self.scheme_of(size)
        found = [self.scheme_of(size, is_reduced=is_reduced), usual]
        return list(dict.fromkeys([*found, schemes.copies] if schemes.falls_back else found))

    def is_reduced(self, extent: Extent) -> bool:
        """Return whether an extent is meant to have reduced redundancy. Its ring version must be loaded.

        A scheme that was standard in that ring is not reduced, so two copies on two drives gain redundancy when the store grows.
        """
        if extent.marks:
            return REDUCED_MARK in extent.marks
        if extent.scheme.m != 1 or (extent.scheme.k == 1 and extent.size > self.copied_bytes_max):
            return False
        schemes = self._homes.schemes_at(extent.ring_version)
        return extent.scheme != schemes.for_size(extent.size, large_above=self.copied_bytes_max)

    def blank(
        self,
        data_id: DataId,
        part: int,
        scheme: Scheme,
        size: int | None,
        copy_of: CopySource | None,
    ) -> Extent:
        """Return the empty extent that starts the write of a body of this size.

        A copy of regular blocks with the same scheme keeps their size, because only equal layouts can share files.
        """
        block_bytes = block_size_for(scheme, self._block_bytes)
        if not copy_of or (copy_of.extent.scheme, copy_of.extent.block_size) != (
            scheme,
            block_bytes,
        ):
            block_bytes = block_size_for(scheme, self._block_bytes, size)
        return Extent(data_id, part, 0, block_bytes, scheme, self._homes.version)

    async def write(  # noqa: PLR0913 - its options
        self,
        data_id: DataId,
        part: int,
        source: BodyReader,
        *,
        is_reduced: bool = False,
        copy_of: CopySource | None = None,
        may_fall_back: bool = True,
        prefetch: Prefetch | None = None,
        is_batched: bool = False,
    ) -> Extent:
        """Store a body durably and return its extent. If too few nodes are available, it gets a fallback scheme and a mark.

        Raises the source's errors, `StorageFull`, `DriveUnavailable` or `QuorumNotReached`. After an error or a cancellation, the
        shards that were already written are removed. Writes with `copy_of` share their files with other copies of that data.
        Writes with `is_batched` share their syncs with those of repairs.
        """
        size = source.size
        if size is None:
            source, size = await with_head(source, self.copied_bytes_max + 1)
        schemes = self.schemes_to_try(size, is_reduced=is_reduced)
        usable = self.fallbacks.usable(schemes if may_fall_back else schemes[:1])
        blanks = [
            self.blank(attempt_id(data_id, n), part, one, source.size, copy_of)
            for n, one in enumerate(usable)
        ]
        writer = self._batch_writer if is_batched else self._writer
        extent = await writer.write(blanks, source, copy_of, prefetch)
        if extent.scheme == schemes[0]:
            return self.marked(extent) if extent.misplaced else extent
        if not (self._homes.schemes.falls_back or (self._has_marks and await self._has_marks())):
            return extent
        mark = REDUCED_MARK if is_reduced else MARK
        return msgspec.structs.replace(extent, misplaced=(mark, *extent.misplaced))

    def marked(self, extent: Extent) -> Extent:
        """Return the extent with a repair mark if it has a fallback scheme or shards to move back, and otherwise without one.

        Shards must leave handoff drives only in a ring with a goal, where those drives' nodes hold other shards of the block.
        """
        shards = extent.misplaced_shards
        is_away = self._homes.schemes.has_goal and any(entry.drive for entry in shards)
        if is_away or extent.marks:
            is_reduced = self.is_reduced(extent)
            if is_away or extent.scheme != self.scheme_of(extent.size, is_reduced=is_reduced):
                shards = (REDUCED_MARK if is_reduced else MARK, *shards)
        return msgspec.structs.replace(extent, misplaced=shards)

    async def read(self, extent: Extent, start: int, length: int) -> AsyncGenerator[Buffer, None]:
        """Yield `length` verified bytes from `start`, in pieces. Raises `UnreadableData` or `DriveUnavailable` at any piece."""
        check(start >= 0 and start + length <= extent.size, "range exceeds the extent")
        await self._homes.catch_up(extent.ring_version)
        reader, ticket = self._reader(extent), CURRENT.get()
        stop = start + length
        ahead: Pending[list[Buffer]] | None = None
        ready: deque[Buffer] = deque()
        spare = ticket.hold(Use.SPARE)
        last = held = 0  # the bytes of the latest read, and of those that the client has yet to get
        self._downloads_count += 1
        try:
            while start < stop:
                paid = min(stop - start, _allowed(spare), _CACHED_PIECE_BYTES)
                await ticket.turn(max(paid * READ_BYTE_S, REQUEST_S))
                if not ready:
                    most = _allowed(spare)
                    ready.extend(
                        () if ahead else self._cached_pieces(reader, extent, start, stop, most)
                    )
                    if is_cached := bool(ready):
                        _count(spare, last, len(ready[0]))
                    else:
                        ahead = ahead or self._begin_read(
                            reader, extent, range(start, stop), spare, last
                        )
                        ready.extend(await ahead.result())
                    ahead, last = None, sum(map(len, ready))
                    held = last
                size, following = len(ready[0]), start + held
                is_due = not (ahead or is_cached) and held <= max(size, READ_PIECE_BYTES)
                if (
                    is_due
                    and following < stop
                    and _allowed(spare) > _PIECE_BYTES_MIN
                    and not self._cached_pieces(reader, extent, following, following + 1, 1)
                ):
                    ahead = self._begin_read(reader, extent, range(following, stop), spare, last)
                ticket.charge((size - paid) * READ_BYTE_S)
                yield ready.popleft()
                start, held = start + size, held - size
                if (ready or ahead is None) and start < stop:
                    # Neither the page cache nor a fast client suspends this task, so let other requests run.
                    await asyncio.sleep(0)
        finally:
            spare.release()
            self._downloads_count -= 1
            if ahead is not None:
                ahead.cancel()

    def _reader(self, extent: Extent) -> BlockReader:
        return BlockReader(
            extent,
            drives=self._drives,
            homes=self._homes,
            on_damage=self._on_damage,
            on_loss=self.on_loss,
            ways=self._ways,
        )

    def _cached_pieces(
        self, reader: BlockReader, extent: Extent, start: int, stop: int, most: int
    ) -> list[Buffer]:
        if self._ways is not None and extent.scheme.k > 1:
            return []  # Most shards are remote, and a whole-block read can decode some of them from the local ones.
        block, offset, size = _piece(extent, start, stop, min(most, _CACHED_PIECE_BYTES))
        piece = reader.read_cached(block, start=offset, length=size)
        return [] if piece is None else [piece]

    def _begin_read(
        self, reader: BlockReader, extent: Extent, wanted: range, spare: Hold, last: int
    ) -> Pending[list[Buffer]]:
        """Reserve memory for the next read beside the `last` bytes of the previous one, and start it."""
        most, count = _allowed(spare), self._downloads_count
        stripe_bytes = min(most, _STRIPE_BYTES_MAX, _STRIPES_BYTES_MAX // count)
        piece_bytes = min(most, _BUSY_PIECE_BYTES if count > _BUSY_DOWNLOADS else READ_PIECE_BYTES)
        block, offset, size = _piece(extent, wanted.start, wanted.stop, piece_bytes, stripe_bytes)
        _count(spare, last, size)
        return self._background.start(partial(reader.read_pieces, block, start=offset, length=size))

    async def read_at_once(self, extent: Extent, start: int, length: int) -> Buffer | None:
        """The fast path of `read` for small objects: return a short range within one block, or None for any other range."""
        check(start >= 0 and start + length <= extent.size, "range exceeds the extent")
        if not _is_one_piece(extent, start, length):
            return None
        if length > _PIECE_BYTES_MIN and not CURRENT.get().try_reserve(length):
            return None
        await self._homes.catch_up(extent.ring_version)
        block, offset = divmod(start, extent.block_size)
        return await self._reader(extent).read(block, start=offset, length=length)

    async def discard(self, extent: Extent) -> None:
        """Move the shards of an extent to the trash, on all reachable drives."""
        await self.remove(extent)

    async def remove(self, extent: Extent, *, at_once: bool = False) -> tuple[DriveId, ...]:
        """Trash the shards, including unrecorded late ones, or delete them `at_once`. Return the drives that still hold some."""
        await self._homes.catch_up(extent.ring_version)
        stored = tuple(entry for entry in extent.misplaced if entry.drive is not None)
        by_drive = _shards_by_drive(self._homes, msgspec.structs.replace(extent, misplaced=stored))
        failed = await gather(
            self._remove_from(drive, ids, at_once=at_once) for drive, ids in by_drive.items()
        )
        has_late = not at_once and len(stored) < len(extent.misplaced_shards)
        recorded = _shards_by_drive(self._homes, extent) if has_late else by_drive
        return tuple(drive for drive in failed if drive is not None and drive in recorded)

    def lives(self) -> Mapping[DriveId, DriveId]:
        """Return the drive incarnation in each online slot."""
        return lives_of(self._drives)

    def report_replaced(self, extent: Extent, before: Mapping[DriveId, DriveId]) -> None:
        """Report as damaged the shards on drives that were replaced since `before`, an earlier result of `lives`.

        Call it after the commit, because the rebuild of the new drive may already have passed the extent's catalog row.
        """
        if self.lives() == before:
            return
        for block in range(extent.blocks_count):
            for shard, place in replaced_shards(self._homes, self._drives, extent, block, before):
                missing = ShardMissing("its drive was replaced", drive=place, shard=shard)
                self._on_damage(extent, block, shard, missing)

    async def repair(
        self,
        extent: Extent,
        block: int,
        *,
        lost_drives: Sequence[DriveId] = (),
        expected: Collection[DriveId] = (),
        is_migration: bool = False,
    ) -> tuple[Misplaced, ...]:
        """Restore a block to full redundancy, and return the misplaced shards that the extent must record for it.

        Shards on offline drives are left alone, unless the drives are in `lost_drives`. Raises `UnreadableData` or
        `DriveUnavailable` if too few shards are intact or reachable, and `Unavailable` if a shard on an `expected` drive
        cannot be checked. Nothing is deleted.
        """
        await self._homes.catch_up(extent.ring_version)
        repair = BlockRepair(
            extent,
            block,
            drives=self._drives,
            batches=self._batches,
            homes=self._homes,
            lost_drives=tuple(lost_drives),
            distance=None if self._ways is None else self._ways.distance,
        )
        ticket, scheme = CURRENT.get(), extent.scheme
        hold = ticket.hold(Use.SERVER)
        try:
            await ticket.take(hold, min(extent.size, extent.block_size) * scheme.width // scheme.k)
            return await repair.run(frozenset(expected), is_migration=is_migration)
        finally:
            hold.release()

    async def standing(self, extent: Extent) -> ExtentPlacement:
        """Compare an extent's placement with the newest ring. On a single node, only a drain makes lost shards count."""
        await self._homes.catch_up(extent.ring_version)
        found = standing_of(extent, self._homes, gone_for_good(self._drives, self._homes))
        if self._ways is not None or self._homes.leaving:
            return found
        return ExtentPlacement(found.is_at_home or extent.ring_version == self._homes.version, 0)

    async def rehome(self, extent: Extent) -> Extent:
        """Copy shards to their drives in the newest ring, and return the extent to record. Raises like `repair`."""
        await self._homes.catch_up(extent.ring_version)
        seen = as_placed_by(extent, self._homes)
        gone = tuple(gone_for_good(self._drives, self._homes))
        move = partial(self.repair, seen, lost_drives=gone, is_migration=True)
        moved = await in_parallel(seen.misplaced_blocks, move, BLOCKS_AT_ONCE)
        return msgspec.structs.replace(seen, misplaced=tuple(chain(seen.marks, *moved)))

    async def leave(self, before: Extent, after: Extent) -> None:
        """Move the old copies of migrated shards to the trash. The sweep removes those on unreachable drives."""
        by_drive = left_behind(before, after, self._homes)
        await gather(
            self._remove_from(drive, ids, at_once=False) for drive, ids in by_drive.items()
        )

    async def _remove_from(
        self, drive_id: DriveId, ids: list[ShardId], *, at_once: bool
    ) -> DriveId | None:
        drive = self._drives.get(drive_id)
        if drive is None:
            return drive_id
        try:
            await drive.delete(ids, at_once=at_once)
        except Unavailable:
            return drive_id
        return None


def _allowed(spare: Hold) -> int:
    """Return the size of the largest read that memory allows, as a power of two. A download holds two."""
    return max(_PIECE_BYTES_MIN, 1 << spare.room().bit_length() >> 2)


def _count(spare: Hold, *reads: int) -> None:
    spare.resize(sum(size for size in reads if size > _PIECE_BYTES_MIN))


def _piece(
    extent: Extent, start: int, stop: int, piece_bytes: int, stripe_bytes: int = 0
) -> tuple[int, int, int]:
    """Return the next read of a range as (block, start in the block, length).

    It ends at a multiple of `piece_bytes` in its shard, unless `stripe_bytes` allows it to cover several shards.
    """
    block, offset = divmod(start, extent.block_size)
    block_bytes = min(extent.block_size, extent.size - block * extent.block_size)
    size = shard_bytes(extent.scheme, block_bytes)
    within, shards_count = offset % size, min(extent.scheme.k, stripe_bytes // size)
    room = min(size - within, piece_bytes - within % piece_bytes)
    if shards_count > 1 and size <= READ_PIECE_BYTES:
        room = shards_count * size - within
    return block, offset, min(room, block_bytes - offset, stop - start)


def _is_one_piece(extent: Extent, start: int, length: int) -> bool:
    return 0 < length <= min(_CACHED_PIECE_BYTES, extent.block_size - start % extent.block_size)


def _shards_by_drive(homes: ShardLocations, extent: Extent) -> dict[DriveId, list[ShardId]]:
    by_drive: dict[DriveId, list[ShardId]] = {}
    for block in range(extent.blocks_count):
        places = located(homes, extent, block)
        for drive, shard_id in zip(places, shard_ids(extent, block), strict=True):
            if drive is not None:
                by_drive.setdefault(drive, []).append(shard_id)
    return by_drive
