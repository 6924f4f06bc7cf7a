"""The data store: writes, reads, deletes and repairs extents across drives.

    write     body -> blocks -> shards -> drives; block n+1 is read while block n is written, so an upload holds two blocks
              in memory, or up to four when there are few uploads
    read      verified pieces of 1 MiB from the page cache, else of up to 4 MiB from the drives, with one piece of read-ahead
    discard   moves all shards of an extent to the trash
    repair    see `objstore.replication.repair`

The store keeps no records: an `Extent` describes the data completely, and the catalog stores it. A failed or cancelled write
leaves nothing that an extent references. The sweep finds shards that drives could not remove at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Final, Protocol, Self

import msgspec
import xxhash

from objstore.model.errors import (
    DriveUnavailable,
    ObjstoreError,
    QuorumNotReached,
    ShardMissing,
    StorageFull,
    Unavailable,
    check,
)
from objstore.model.limits import KIB, MIB
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Extent, Misplaced, Scheme
from objstore.replication.background import Background, Pending
from objstore.replication.block_reader import CODING_THREAD_BYTES_MIN, BlockReader, LossReport
from objstore.replication.block_writer import BlockWriter, WriteTimes
from objstore.replication.coding import (
    block_bytes_max,
    encode,
    has_code,
    in_coding_thread,
    require_code,
    shard_bytes,
)
from objstore.replication.domains import is_safe
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import (
    DamageReport,
    Drives,
    ShardLocations,
    Ways,
    block_id,
    handoff_drives,
    located,
    shard_ids,
)
from objstore.replication.migration import (
    ExtentPlacement,
    as_placed_by,
    gone_for_good,
    left_behind,
    standing_of,
)
from objstore.replication.parallel import in_parallel
from objstore.replication.reduced import ReducedWay, is_reduced
from objstore.replication.repair import BLOCKS_AT_ONCE, BlockRepair
from objstore.replication.scheme import (
    SMALL_BYTES_MAX,
    scheme_of_class,
    scheme_of_reduced,
    scheme_of_small,
)
from objstore.replication.upload import CopySource, Upload
from objstore.storage import BUFFERS, Buffer, NewShard, ShardHeader, ShardId
from objstore.storage.offline_drive import OfflineDrive
from objstore.tasks import gather, shielded

__all__ = ["READ_PIECE_BYTES", "BodyReader", "DataStore"]

READ_PIECE_BYTES: Final = 4 * MIB
"""The size of a read from a drive. Each read costs a thread handoff, but a download holds two pieces in memory."""
_BUSY_PIECE_BYTES: Final = 2 * MIB
_BUSY_BYTES_MIN: Final = 24 * MIB
"""When clients hold this much, pieces are smaller, so that downloads still fit into the buffer pool."""
_CACHED_PIECE_BYTES: Final = 1 * MIB
"""The size of a read from the page cache. The event loop reads, verifies and sends it in about 0.5 ms."""
_LENT_BYTES_MAX: Final = 128 * MIB
"""A limit for the pieces that clients have not consumed yet. Above it, pieces are small and there is no read-ahead."""
_CROWD_PIECE_BYTES: Final = 128 * KIB
_BLOCKS_AHEAD_MAX: Final = 2
_AHEAD_BYTES_MAX: Final = 16 * MIB
"""The budget of all uploads for blocks that start while an earlier block is still being written. Uploads that start later can
exceed it by 50%.

A few uploads thus do not wait for the slowest drive at each block, and many uploads use no more memory.
"""
_TOO_FEW_PLACES: Final = (DriveUnavailable, QuorumNotReached, StorageFull)
_CLEAN_UP_S: Final = 5.0
"""How long a failed write waits for the removal of its shards, which then continues in the background."""
_REMOVE_AGAIN_S: Final = (1.0, 5.0, 30.0)
"""The delays between further attempts to remove the shards of a failed write from slow or offline drives."""


class BodyReader(Protocol):
    """The source of the bytes of a write."""

    @property
    def size(self) -> int | None:
        """The announced size of the body, if any."""
        ...

    async def read_into(self, buffer: memoryview) -> int:
        """Fill a buffer and return the number of bytes, which is smaller only at the end of the body."""
        ...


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
    ) -> None:
        """In a cluster, `distance` ranks the drives for reads; it is 0 for local drives."""
        self._drives = drives
        self._homes = homes
        self.cluster_id = cluster_id
        self.has_links = has_links
        """Returns whether the feature level allows linked data IDs."""
        self._on_damage = on_damage
        self.on_loss: LossReport | None = None
        self._block_bytes = block_bytes
        self._ways = None if distance is None else Ways(distance, ReadTimes())
        self.copied_bytes_max = SMALL_BYTES_MAX
        """Bodies up to this size are replicated, whatever the scheme."""
        self._lent_bytes = 0
        self._uploads_count = 0
        self._downloads_count = 0
        self._background = Background()
        self._writer = BlockWriter(drives, self._background, times or WriteTimes())
        self._reduced = ReducedWay(drives, homes)

    async def __aenter__(self) -> Self:
        # Load ISA-L now, before an upgrade can replace its files.
        require_code(self._homes.scheme)
        await self._background.__aenter__()
        usual = self._homes.scheme
        if usual.k == 1 and scheme_of_reduced(usual).k > 1:
            # Only reduced-redundancy uploads need it here, so the start does not wait.
            self._background.start(partial(in_coding_thread, has_code))
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._background.__aexit__()

    @property
    def drives(self) -> Drives:
        """The drives of all nodes that can be reached."""
        return self._drives

    @property
    def locations(self) -> ShardLocations:
        return self._homes

    @property
    def streams_count(self) -> int:
        """The uploads and downloads that are in flight."""
        return self._uploads_count + self._downloads_count

    def scheme_of(self, size: int, *, is_reduced: bool = False) -> Scheme:
        """Return the scheme for a new body of this size."""
        scheme = scheme_of_class(self._homes.scheme, is_reduced=is_reduced)
        return scheme_of_small(scheme) if size <= self.copied_bytes_max else scheme

    def is_reduced(self, extent: Extent) -> bool:
        is_large_copy = extent.scheme.k == 1 and extent.size > self.copied_bytes_max
        return not is_large_copy and is_reduced(extent, self._homes)

    def blank(self, data_id: DataId, part: int) -> Extent:
        """Return the empty extent with which a write starts."""
        homes = self._homes
        # The setting was checked at the start, but the store may have shrunk to fewer data shards since.
        block_bytes = min(self._block_bytes, block_bytes_max(homes.scheme))
        return Extent(data_id, part, 0, block_bytes, homes.scheme, homes.version)

    async def write(
        self,
        data_id: DataId,
        part: int,
        source: BodyReader,
        *,
        is_reduced: bool = False,
        copy_of: CopySource | None = None,
    ) -> Extent:
        """Store a body durably and return its extent. If too few nodes are available, a reduced body gets the standard scheme.

        Raises the source's errors, `StorageFull`, `DriveUnavailable` or `QuorumNotReached`. Then, and after a cancellation, the
        shards that were already written are removed. Writes with `copy_of` share their files with other copies of that data.
        """
        blank = self.blank(data_id, part)
        upload = Upload(blank, self._reduced.scheme() if is_reduced else None, copy_of)
        self._uploads_count += 1
        try:
            await self._write_blocks(upload, source)
            upload.misplaced = _with_replaced(upload, self._homes, self._drives)
        except BaseException:
            await self._abandon(upload)
            raise
        finally:
            self._uploads_count -= 1
        return upload.extent()

    async def read(self, extent: Extent, start: int, length: int) -> AsyncGenerator[Buffer, None]:
        """Yield `length` verified bytes from `start`, in pieces. Raises `UnreadableData` or `DriveUnavailable` at any piece."""
        check(start >= 0 and start + length <= extent.size, "range exceeds the extent")
        await self._homes.catch_up(extent.ring_version)
        reader = self._reader(extent)
        stop = start + length
        ahead: Pending[Buffer] | None = None
        self._downloads_count += 1
        try:
            while start < stop:
                piece = None if ahead else self._cached_piece(reader, extent, start, stop)
                if piece is None:
                    ahead = ahead or self._begin_read(reader, extent, start, stop)
                    piece, ahead = await ahead.result(), None
                    following = start + len(piece)
                    if following < stop and self._needs_read_ahead(reader, extent, following):
                        ahead = self._begin_read(reader, extent, following, stop)
                start += len(piece)
                self._lent_bytes += len(piece)
                try:
                    yield piece
                finally:
                    self._lent_bytes -= len(piece)
                del piece  # returns its buffer before the next one is taken
                if ahead is None and start < stop:
                    # Neither the page cache nor a fast client suspends this task, so let other requests run.
                    await asyncio.sleep(0)
        finally:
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

    def _bounded(self, piece_bytes: int) -> int:
        """Limit the size of the next piece by the memory that downloads hold."""
        if self._lent_bytes >= _LENT_BYTES_MAX:
            return _CROWD_PIECE_BYTES
        if self._lent_bytes >= _BUSY_BYTES_MIN:
            return min(piece_bytes, _BUSY_PIECE_BYTES)
        return piece_bytes

    def _cached_piece(
        self, reader: BlockReader, extent: Extent, start: int, stop: int
    ) -> Buffer | None:
        block, offset, size = _piece(extent, start, stop, self._bounded(_CACHED_PIECE_BYTES))
        return reader.read_cached(block, start=offset, length=size)

    def _needs_read_ahead(self, reader: BlockReader, extent: Extent, start: int) -> bool:
        """Tell whether memory allows read-ahead, and the page cache lacks the byte at `start`."""
        if self._lent_bytes >= _LENT_BYTES_MAX:
            return False
        return self._cached_piece(reader, extent, start, start + 1) is None

    def _begin_read(
        self, reader: BlockReader, extent: Extent, start: int, stop: int
    ) -> Pending[Buffer]:
        block, offset, size = _piece(extent, start, stop, self._bounded(READ_PIECE_BYTES))
        return self._background.start(partial(reader.read, block, start=offset, length=size))

    async def read_at_once(self, extent: Extent, start: int, length: int) -> Buffer | None:
        """The fast path of `read` for small objects: return a short range within one block, or None for any other range."""
        check(start >= 0 and start + length <= extent.size, "range exceeds the extent")
        if not _is_one_piece(extent, start, length):
            return None
        await self._homes.catch_up(extent.ring_version)
        block, offset = divmod(start, extent.block_size)
        return await self._reader(extent).read(block, start=offset, length=length)

    async def discard(self, extent: Extent) -> None:
        """Move the shards of an extent to the trash, as far as their drives can be reached."""
        await self.remove(extent)

    async def remove(self, extent: Extent, *, at_once: bool = False) -> tuple[DriveId, ...]:
        """Move the shards to the trash, including late ones that were never recorded. Return the drives that still hold some."""
        await self._homes.catch_up(extent.ring_version)
        stored = tuple(entry for entry in extent.misplaced if entry.drive is not None)
        by_drive = _shards_by_drive(self._homes, msgspec.structs.replace(extent, misplaced=stored))
        failed = await gather(
            self._remove_from(drive, ids, at_once=at_once) for drive, ids in by_drive.items()
        )
        has_late = not at_once and len(stored) < len(extent.misplaced)
        recorded = _shards_by_drive(self._homes, extent) if has_late else by_drive
        return tuple(drive for drive in failed if drive is not None and drive in recorded)

    def lives(self) -> Mapping[DriveId, DriveId]:
        """Return the drive incarnation in each online slot."""
        return _lives(self._drives)

    def report_replaced(self, extent: Extent, before: Mapping[DriveId, DriveId]) -> None:
        """Report the shards on drives that were replaced since `before`.

        Call it after the commit, because the rebuild of the new drive may already have passed the extent's catalog row.
        """
        if self.lives() == before:
            return
        for block in range(extent.blocks_count):
            for shard, place in _replaced(self._homes, self._drives, extent, block, before):
                missing = ShardMissing("its drive was replaced", drive=place, shard=shard)
                self._on_damage(extent, block, shard, missing)

    async def repair(
        self,
        extent: Extent,
        block: int,
        *,
        lost_drives: Sequence[DriveId] = (),
        expected: DriveId | None = None,
        is_migration: bool = False,
    ) -> tuple[Misplaced, ...]:
        """Restore a block to full redundancy, and return the misplaced shards that the extent must record for it.

        Shards on offline drives are left alone, unless the drives are in `lost_drives`. Raises `UnreadableData` or
        `DriveUnavailable` if too few shards are intact or reachable, and `Unavailable` if the shard on the `expected` drive
        cannot be checked. Nothing is deleted.
        """
        await self._homes.catch_up(extent.ring_version)
        repair = BlockRepair(
            extent,
            block,
            drives=self._drives,
            homes=self._homes,
            lost_drives=tuple(lost_drives),
            distance=None if self._ways is None else self._ways.distance,
        )
        return await repair.run(expected, is_migration=is_migration)

    async def standing(self, extent: Extent) -> ExtentPlacement:
        """Compare an extent's placement with the newest ring. On a single node, lost shards are left to repair and rebuild."""
        await self._homes.catch_up(extent.ring_version)
        found = standing_of(extent, self._homes, gone_for_good(self._drives, self._homes))
        if self._ways is not None:
            return found
        return ExtentPlacement(found.is_at_home or extent.ring_version == self._homes.version, 0)

    async def rehome(self, extent: Extent) -> Extent:
        """Copy shards to their drives in the newest ring, and return the extent to record. Raises like `repair`."""
        await self._homes.catch_up(extent.ring_version)
        seen = as_placed_by(extent, self._homes)
        gone = tuple(gone_for_good(self._drives, self._homes))
        move = partial(self.repair, seen, lost_drives=gone, is_migration=True)
        blocks = sorted({entry.block for entry in seen.misplaced})
        misplaced = chain.from_iterable(await in_parallel(blocks, move, BLOCKS_AT_ONCE))
        return msgspec.structs.replace(seen, misplaced=tuple(misplaced))

    async def leave(self, before: Extent, after: Extent) -> None:
        """Move the old copies of migrated shards to the trash. The sweep removes those on unreachable drives."""
        by_drive = left_behind(before, after, self._homes)
        await gather(
            self._remove_from(drive, ids, at_once=False) for drive, ids in by_drive.items()
        )

    async def _write_blocks(self, upload: Upload, source: BodyReader) -> None:
        """Write the blocks while reading one ahead. If there are few uploads, several blocks are in flight.

        Blocks are written in the background, because a cancelled upload must wait for its last write before it removes its
        shards.
        """
        announced, block_bytes = source.size, upload.blank.block_size
        is_last = announced == 0
        while not is_last:
            left = block_bytes if announced is None else announced - upload.size
            buffer = BUFFERS.take(min(left, block_bytes))
            size = await source.read_into(buffer)
            is_last = size < len(buffer) or size + upload.size == announced
            await upload.settle(left=self._blocks_ahead(upload))
            if is_last and not upload.size and size <= self.copied_bytes_max:
                upload.use_replication()
            if size:
                upload.lives.append(_lives(self._drives))
                data = buffer[:size]
                write = self._write_reduced if upload.is_reduced else self._write_block
                work = partial(write, upload, upload.add(size), data)
                upload.pending.append(self._background.start(work))
        await upload.settle()

    def _blocks_ahead(self, upload: Upload) -> int:
        """Return how many blocks of an upload may be in flight when the next one starts."""
        if upload.is_reduced and upload.blocks_count == 1:
            return 0  # The first block decides the scheme of the upload.
        return min(_BLOCKS_AHEAD_MAX, _AHEAD_BYTES_MAX // (self._block_bytes * self._uploads_count))

    async def _write_reduced(
        self, upload: Upload, block: int, data: Buffer
    ) -> tuple[Misplaced, ...]:
        """Write a reduced-redundancy block. If the first block finds too few drives, switch to the standard scheme."""
        try:
            return await self._write_block(upload, block, data, has_other_way=not block)
        except _TOO_FEW_PLACES:
            self._reduced.note_failure()
            if block:
                raise
        upload.use_standard_scheme()
        return await self._write_block(upload, block, data)

    async def _write_block(
        self, upload: Upload, block: int, data: Buffer, *, has_other_way: bool = False
    ) -> tuple[Misplaced, ...]:
        extent = upload.blank
        make = partial(_make_shards, extent, block, data)
        if extent.scheme.k > 1 and len(data) >= CODING_THREAD_BYTES_MIN:
            shards = await in_coding_thread(make)
        else:
            shards = make()
        name = block_id(extent.data_id, extent.part, block)
        homes = self._homes.homes(name, extent.ring_version)[: extent.scheme.width]
        leaving = self._homes.leaving
        spares = [d for d in handoff_drives(self._drives, homes, name) if d not in leaving]
        return await self._writer.write(
            shards,
            homes,
            spares,
            self._homes.nodes,
            zones=self._homes.zones,
            tolerance=self._homes.tolerance,
            has_other_way=has_other_way,
        )

    async def _abandon(self, upload: Upload) -> None:
        """Remove the shards of a failed write. After a timeout, this continues in the background."""
        clean_up = self._background.start(partial(self._remove_upload, upload))
        await shielded(clean_up.settled(), timeout_s=_CLEAN_UP_S)

    async def _remove_upload(self, upload: Upload) -> None:
        for pending in upload.pending:
            with suppress(ObjstoreError):  # A failed block has removed its own shards.
                upload.misplaced.extend(await pending.result())
        extent = upload.extent()
        late = [entry for entry in extent.misplaced if entry.drive is None]
        if await self.remove(extent, at_once=True) or late:
            self._background.start(partial(self._remove_again, extent))

    async def _remove_again(self, extent: Extent) -> None:
        """Remove shards that slow drives stored late or failed to remove. The sweep removes any that are left."""
        for pause_s in _REMOVE_AGAIN_S:
            await asyncio.sleep(pause_s)
            await self.remove(extent, at_once=True)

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


def _lives(drives: Drives) -> dict[DriveId, DriveId]:
    return {
        slot: drive.drive_id
        for slot, drive in drives.items()
        if not isinstance(drive, OfflineDrive)
    }


def _with_replaced(upload: Upload, homes: ShardLocations, drives: Drives) -> list[Misplaced]:
    """Return the misplaced shards, including those on drives that were replaced during the upload.

    The rebuild of a new drive follows the catalog, which does not know the upload yet. Raises `DriveUnavailable` if a block is no
    longer durable, which can also follow from a new ring with a higher tolerance.
    """
    misplaced = upload.misplaced
    for block, before in enumerate(upload.lives):
        gone = dict(_replaced(homes, drives, upload.extent(), block, before))
        if not gone and (homes.tolerance == 1 or upload.blank.ring_version == homes.version):
            continue
        places = enumerate(located(homes, upload.extent(), block))
        left = {
            shard: [place] for shard, place in places if place is not None and shard not in gone
        }
        if not is_safe(upload.blank.scheme, left, homes.nodes, homes.tolerance):
            raise DriveUnavailable(
                "drives were replaced, or the write quorum changed, during the upload"
            )
        misplaced = [m for m in misplaced if m.block != block or m.shard not in gone]
        misplaced += [Misplaced(block, shard, None) for shard in gone]
    return sorted(misplaced, key=lambda entry: (entry.block, entry.shard))


def _replaced(
    homes: ShardLocations,
    drives: Drives,
    extent: Extent,
    block: int,
    before: Mapping[DriveId, DriveId],
) -> list[tuple[int, DriveId]]:
    """Return the number and slot of each shard of a block whose drive was replaced since `before`."""
    now = _lives(drives)
    slots = {slot for slot, drive in before.items() if now.get(slot, drive) != drive}
    if not slots:
        return []
    places = enumerate(located(homes, extent, block))
    return [(shard, place) for shard, place in places if place is not None and place in slots]


def _make_shards(extent: Extent, block: int, data: Buffer) -> list[NewShard]:
    scheme = extent.scheme
    payloads = encode(scheme, data, BUFFERS.take)
    checksum = xxhash.xxh3_64_digest(data) if scheme.k > 1 else bytes(8)
    return [
        NewShard(ShardHeader(shard_id, scheme, len(data), len(payload), checksum), payload)
        for shard_id, payload in zip(shard_ids(extent, block), payloads, strict=True)
    ]


def _piece(extent: Extent, start: int, stop: int, piece_bytes: int) -> tuple[int, int, int]:
    """Return the next piece of a range as (block, start in the block, length).

    A piece lies within one shard, so that it is never joined from two, and ends at a multiple of `piece_bytes` in that shard.
    """
    block, offset = divmod(start, extent.block_size)
    block_bytes = min(extent.block_size, extent.size - block * extent.block_size)
    size = shard_bytes(extent.scheme, block_bytes)
    within = offset % size
    room = min(block_bytes - offset, size - within, piece_bytes - within % piece_bytes)
    return block, offset, min(room, stop - start)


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
