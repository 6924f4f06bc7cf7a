"""Extent writes: body -> blocks -> shards -> drives.

Block n+1 is read while block n is written, so an upload holds two blocks in memory, or up to four when there are few uploads.

If a block finds too few drives, the write starts again with the next scheme (`fallback`). It reads the earlier blocks back from
the drives and has the others in memory, so the client does not notice.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing, suppress
from functools import partial
from typing import Final, Protocol

import xxhash

from objstore.model.errors import DriveUnavailable, ObjstoreError, QuorumNotReached, StorageFull
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.background import Background
from objstore.replication.block_reader import CODING_THREAD_BYTES_MIN
from objstore.replication.block_writer import BlockWriter, WriteTimes
from objstore.replication.body_reader import BodyReader, PieceReader, Prefetch
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.erasure_coding import encode, in_coding_thread
from objstore.replication.failure_domains import is_safe
from objstore.replication.fallback import Fallbacks
from objstore.replication.locations import (
    Drives,
    ShardLocations,
    block_id,
    handoff_drives,
    located,
    shard_ids,
)
from objstore.replication.remote_drive import RemoteDrive
from objstore.replication.upload import CopySource, Upload
from objstore.runtime.tasks import shielded
from objstore.scheduling.costs import SMALL_BYTES_MAX, WRITTEN_BYTE_S
from objstore.scheduling.memory import Use
from objstore.scheduling.ticket import CURRENT
from objstore.storage import BUFFERS, Buffer, NewShard, ShardHeader
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["ExtentWriter", "lives_of", "make_shards", "replaced_shards"]

_BLOCKS_AHEAD_MAX: Final = 2
_AHEAD_BYTES_MAX: Final = 16 * MIB
"""The memory that all uploads together may use for additional blocks in flight. Uploads that start later can exceed it by 50%.

With few uploads, this avoids waiting for the slowest drive after each block. With many, it adds no memory.
"""
_TOO_FEW_PLACES: Final = (DriveUnavailable, QuorumNotReached, StorageFull)
_CLEAN_UP_S: Final = 5.0
"""How long a failed write waits for the removal of its shards, which then continues in the background."""
_REMOVE_AGAIN_S: Final = (1.0, 5.0, 30.0)
"""The delays between further attempts to remove the shards of a failed write from slow or offline drives."""


class _Store(Protocol):
    fallbacks: Fallbacks

    @property
    def drives(self) -> Drives: ...

    @property
    def locations(self) -> ShardLocations: ...

    def read(self, extent: Extent, start: int, length: int) -> AsyncGenerator[Buffer, None]: ...

    async def remove(self, extent: Extent, *, at_once: bool = False) -> tuple[DriveId, ...]: ...


class ExtentWriter:
    """Writes bodies block by block, and removes the shards of failed attempts."""

    def __init__(
        self,
        data: _Store,
        background: Background,
        times: WriteTimes,
        batches: DriveBatches | None = None,
    ) -> None:
        self._data = data
        self._drives = data.drives
        self._homes = data.locations
        self._background = background
        self._writer = BlockWriter(data.drives, background, times, batches)
        self.uploads_count = 0

    async def write(
        self,
        blanks: Sequence[Extent],
        source: BodyReader,
        copy_of: CopySource | None,
        prefetch: Prefetch | None,
    ) -> Extent:
        """Store a body. `blanks` are empty extents with the schemes to try, in order, until one finds enough drives."""
        upload = Upload(blanks[0], copy_of, len(blanks) - 1)
        self.uploads_count += 1
        try:
            await self._write_blocks(upload, source, prefetch)
            upload.misplaced = _with_replaced(upload, self._homes, self._drives)
        except BaseException as error:
            if not self._may_fall_back(upload, error):
                await self._abandon(upload)
                raise
        else:
            return upload.extent()
        finally:
            self.uploads_count -= 1
        try:
            async with aclosing(self._bytes_so_far(upload)) as pieces:
                again = PieceReader(source.size, pieces, None if upload.is_read else source)
                return await self.write(
                    blanks[1:], again, copy_of, None if upload.is_read else prefetch
                )
        finally:
            self._background.start(partial(self._remove_upload, upload))

    def _may_fall_back(self, upload: Upload, error: BaseException) -> bool:
        """Return whether to try the next scheme. If the drives filled up during the upload, a larger one would not fit either."""
        if not (
            upload.fallbacks_count and upload.has_failed and isinstance(error, _TOO_FEW_PLACES)
        ):
            return False
        self._data.fallbacks.note_failure(upload.blank.scheme)
        return not (isinstance(error, StorageFull) and upload.durable_extent().size)

    async def _bytes_so_far(self, upload: Upload) -> AsyncGenerator[Buffer, None]:
        durable = upload.durable_extent()
        async with aclosing(self._data.read(durable, 0, durable.size)) as pieces:
            async for piece in pieces:
                yield piece
        for _, data in upload.pending:
            yield data
        yield upload.next_block

    async def _write_blocks(
        self, upload: Upload, source: BodyReader, prefetch: Prefetch | None
    ) -> None:
        """Write the blocks while reading one ahead. If there are few uploads, several blocks are in flight.

        Blocks are written by background tasks, so that a cancelled upload can wait for them before it removes its shards.
        """
        upload.is_read = source.size == 0
        while not upload.is_read:
            await self._take_block(upload, source, prefetch)
        await upload.settle()

    async def _take_block(
        self, upload: Upload, source: BodyReader, prefetch: Prefetch | None
    ) -> None:
        """Reserve the memory of the next block, read the block, and start to write it.

        Without spare memory, the client has to send the block first. So slow uploads cannot occupy the budget.
        """
        ticket, scheme, block_bytes = CURRENT.get(), upload.blank.scheme, upload.blank.block_size
        left = block_bytes if source.size is None else source.size - upload.size
        wanted, hold = min(left, block_bytes), ticket.hold(Use.SPARE)
        upload.is_reading = True
        upload.forget_written()
        try:
            with_parity = wanted * scheme.width // scheme.k if scheme.k > 1 else wanted
            if wanted > SMALL_BYTES_MAX and not (
                prefetch and await ticket.take_spare(hold, with_parity)
            ):
                has_arrived = prefetch is None or await prefetch(wanted)
                hold = ticket.hold(Use.SERVER if has_arrived else Use.CLIENT)
                await ticket.take(hold, with_parity)
            buffer = BUFFERS.take(wanted)
            size = await source.read_into(buffer)
            upload.is_reading = False
            upload.is_read = size < wanted or size + upload.size == source.size
            data = upload.next_block = buffer[:size]
            ahead = _AHEAD_BYTES_MAX // (block_bytes * self.uploads_count)
            await upload.settle(left=min(_BLOCKS_AHEAD_MAX, ahead))
            if size > SMALL_BYTES_MAX:
                await ticket.turn(size * WRITTEN_BYTE_S)
            upload.next_block = b""
            if size:
                upload.lives.append(lives_of(self._drives))
                pending = self._background.start(
                    partial(self._write_block, upload, upload.add(size), data)
                )
                upload.pending.append((pending, data))
                if hold.size:
                    pending.when_done(hold.release)
                    pending.when_done(upload.forget_written)
                    hold = ticket.hold(Use.SPARE)
                if not upload.is_read:  # The turn of the last block also covers the commit.
                    pending.when_done(ticket.detach_turn())
        finally:
            upload.is_reading = False
            hold.release()

    async def _write_block(self, upload: Upload, block: int, data: Buffer) -> tuple[Misplaced, ...]:
        extent = upload.blank
        name = block_id(extent.data_id, extent.part, block)
        homes = self._homes.homes(name, extent.ring_version, extent.scheme.width)
        remote = {n for n, at in enumerate(homes) if isinstance(self._drives.get(at), RemoteDrive)}
        make = partial(make_shards, extent, block, data, remote)
        if extent.scheme.k > 1 and len(data) >= CODING_THREAD_BYTES_MIN:
            shards = await in_coding_thread(make)
        else:
            shards = make()
        leaving = self._homes.leaving
        spares = [d for d in handoff_drives(self._drives, homes, name) if d not in leaving]
        return await self._writer.write(
            shards,
            homes,
            spares,
            self._homes.nodes,
            zones=self._homes.zones,
            tolerance=self._homes.tolerance,
            has_other_way=upload.fallbacks_count > 0,
        )

    async def _abandon(self, upload: Upload) -> None:
        """Remove the shards of a failed write. After a timeout, this continues in the background."""
        clean_up = self._background.start(partial(self._remove_upload, upload))
        await shielded(clean_up.settled(), timeout_s=_CLEAN_UP_S)

    async def _remove_upload(self, upload: Upload) -> None:
        for pending, _ in upload.pending:
            with suppress(ObjstoreError):  # A failed block has removed its own shards.
                upload.misplaced.extend(await pending.result())
        extent = upload.extent()
        late = [entry for entry in extent.misplaced if entry.drive is None]
        if await self._data.remove(extent, at_once=True) or late:
            self._background.start(partial(self._remove_again, extent))

    async def _remove_again(self, extent: Extent) -> None:
        """Remove shards that slow drives stored late or failed to remove. The sweep removes any that are left."""
        for pause_s in _REMOVE_AGAIN_S:
            await asyncio.sleep(pause_s)
            await self._data.remove(extent, at_once=True)


def lives_of(drives: Drives) -> dict[DriveId, DriveId]:
    return {
        slot: drive.drive_id
        for slot, drive in drives.items()
        if not isinstance(drive, OfflineDrive)
    }


def _with_replaced(upload: Upload, homes: ShardLocations, drives: Drives) -> list[Misplaced]:
    """Return the misplaced shards, including those on drives that were replaced during the upload.

    The rebuild of a new drive walks the catalog, which does not contain the upload yet. Raises `DriveUnavailable` if a block is
    no longer durable, after a replacement or because a new ring has a higher tolerance.
    """
    misplaced = upload.misplaced
    for block, before in enumerate(upload.lives):
        gone = dict(replaced_shards(homes, drives, upload.extent(), block, before))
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


def replaced_shards(
    homes: ShardLocations,
    drives: Drives,
    extent: Extent,
    block: int,
    before: Mapping[DriveId, DriveId],
) -> list[tuple[int, DriveId]]:
    """Return the number and slot of each shard of a block whose drive was replaced since `before`."""
    now = lives_of(drives)
    slots = {slot for slot, drive in before.items() if now.get(slot, drive) != drive}
    if not slots:
        return []
    places = enumerate(located(homes, extent, block))
    return [(shard, place) for shard, place in places if place is not None and place in slots]


def make_shards(extent: Extent, block: int, data: Buffer, remote: set[int]) -> list[NewShard]:
    """Encode a block. The shards with the numbers in `remote` will be sent to other nodes."""
    scheme = extent.scheme
    payloads = encode(scheme, data, BUFFERS.take, remote)
    checksum = xxhash.xxh3_64_digest(data) if scheme.k > 1 else bytes(8)
    return [
        NewShard(
            ShardHeader(shard_id, scheme, len(data), len(payload), checksum), payload, is_fresh=True
        )
        for shard_id, payload in zip(shard_ids(extent, block), payloads, strict=True)
    ]
