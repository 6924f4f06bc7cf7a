"""The object data of a cluster backup: each block is read from the nodes and saved as a single copy.

Blocks are read as a gateway reads them: verified, from any copy, reconstructed if shards are missing, and also from the trash.
A block keeps its data ID, so an intact one in the previous backup is linked instead. Older backups are the last resort for a
block that the cluster cannot read. Every saved file is verified, unless the rotation exempts a link from the previous backup.
"""

from __future__ import annotations

import asyncio
import errno
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

from objstore.integrity.backup.file_errors import writing
from objstore.integrity.backup.linked_shards import link_to_sibling, remember_origin, saved_path
from objstore.integrity.backup.rotation import EVERYTHING, Rotation
from objstore.integrity.backup.shards import copy_shard, link_shard, link_unless_due
from objstore.model.errors import Corrupt, Unavailable
from objstore.model.limits import MIB
from objstore.model.names import DataId, PartitionId
from objstore.model.objects import Extent, Scheme
from objstore.replication.block_reader import BlockReader
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId, encode_prefix
from objstore.storage.layout import SHARDS_NAME, shard_path
from objstore.storage.open_shards import verify_file
from objstore.tasks import gather

__all__ = ["BlockSaver", "Failures", "single_copy"]

Failures = set[tuple[PartitionId, DataId]]
"""The extents that could not be read."""

_ONE_COPY: Final = Scheme(1, 0)
_FIRST_RING: Final = 1
_BLOCK_BYTES_MAX: Final = 16 * MIB
"""An erasure-coded block can be larger than one shard file may be."""
_BLOCKS_AT_ONCE: Final = 8


def single_copy(extent: Extent) -> Extent:
    """Return an extent as the backup stores it."""
    block_size = min(extent.block_size, _BLOCK_BYTES_MAX)
    return Extent(extent.data_id, extent.part, extent.size, block_size, _ONE_COPY, _FIRST_RING)


@dataclass(slots=True)
class BlockSaver:
    """Fills the drive of a backup."""

    target: Path
    earlier: Sequence[Path]
    """The drives of the cluster's earlier backups, newest first."""
    on_saved: Callable[[int, int], None]
    """Called with `saved` and `copied_bytes` after each block."""
    rotation: Rotation = EVERYTHING
    saved: int = 0
    unverified: int = 0
    copied_bytes: int = 0

    async def save(
        self,
        extents: Iterable[tuple[PartitionId, Extent]],
        reader_of: Callable[[Extent], BlockReader],
    ) -> Failures:
        """Save the blocks that are not saved yet. Raises `OSError` if the backup's disk fails."""
        failures = Failures()
        blocks = _blocks(extents)
        locks = WeakValueDictionary[ShardId, asyncio.Lock]()

        async def work() -> None:
            for partition, extent, shard_id in blocks:
                if (partition, extent.data_id) in failures:
                    continue
                try:
                    # Linked copies wait for the first one, and then share its file.
                    async with locks.setdefault(shard_id.origin, asyncio.Lock()):
                        await self._save_block(extent, shard_id, reader_of(extent))
                except (Corrupt, Unavailable):
                    failures.add((partition, extent.data_id))

        await gather(work() for _ in range(_BLOCKS_AT_ONCE))
        return failures

    def keep_only(self, extents: Iterable[tuple[PartitionId, Extent]]) -> None:
        """Remove the saved blocks of all other extents; blocks. Moving the wanted files needs no list of them in memory."""
        with tempfile.TemporaryDirectory(dir=self.target) as aside:
            with suppress(FileNotFoundError):
                (self.target / SHARDS_NAME).rename(Path(aside, SHARDS_NAME))
            self.saved = 0
            for _, _, shard_id in _blocks(extents):
                path = shard_path(self.target, shard_id)
                path.parent.mkdir(parents=True, exist_ok=True)
                with suppress(FileNotFoundError):
                    shard_path(Path(aside), shard_id).rename(path)
                    self.saved += 1

    async def _save_block(self, extent: Extent, shard_id: ShardId, reader: BlockReader) -> None:
        path = shard_path(self.target, shard_id)
        if path.exists():
            await asyncio.sleep(0)  # lets heartbeats through
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        if not await asyncio.to_thread(link_to_sibling, self.target, shard_id):
            await self._fetch(extent, shard_id, reader, path)
            if shard_id.origin != shard_id:
                await asyncio.to_thread(remember_origin, self.target, shard_id)
        self.saved += 1
        self.on_saved(self.saved, self.copied_bytes)

    async def _fetch(
        self, extent: Extent, shard_id: ShardId, reader: BlockReader, path: Path
    ) -> None:
        block_size = single_copy(extent).block_size
        offset = shard_id.block * block_size
        length = min(block_size, extent.size - offset)
        is_saved, is_unverified = await asyncio.to_thread(
            self._reuse_previous, shard_id, length, path
        )
        self.unverified += is_unverified
        if not is_saved:
            block, start = divmod(offset, extent.block_size)
            try:
                data = await reader.read(block, start=start, length=length)
            except (Corrupt, Unavailable):
                if not await asyncio.to_thread(self._reuse, self.earlier[1:], shard_id, path):
                    raise
            else:
                await asyncio.to_thread(_write, path, shard_id, data)
                self.copied_bytes += length

    def _reuse_previous(self, shard_id: ShardId, length: int, path: Path) -> tuple[bool, bool]:
        """Take a block from the previous backup. Return whether that worked, and whether its verification was skipped."""
        if link_unless_due(next(iter(self.earlier), None), path, shard_id, length, self.rotation):
            return True, True
        return self._reuse(self.earlier[:1], shard_id, path), False

    def _reuse(self, drives: Sequence[Path], shard_id: ShardId, path: Path) -> bool:
        """Take a block from the first backup that has it intact."""
        for source in (saved_path(drive, shard_id) for drive in drives):
            with suppress(FileNotFoundError, Corrupt):
                if not link_shard(source, path, shard_id):
                    size_bytes = copy_shard(source, path, shard_id)
                    self.copied_bytes += size_bytes
                return True
        return False


def _blocks(
    extents: Iterable[tuple[PartitionId, Extent]],
) -> Iterator[tuple[PartitionId, Extent, ShardId]]:
    for partition, extent in extents:
        for block in range(single_copy(extent).blocks_count):
            yield partition, extent, ShardId(extent.data_id, extent.part, block, 0)


def _write(path: Path, shard_id: ShardId, data: Buffer) -> None:
    header = ShardHeader(shard_id, _ONE_COPY, len(data), len(data))
    with writing(path), path.open("xb") as file:
        file.write(encode_prefix(NewShard(header, data)))
        file.write(data)
    try:
        verify_file(path, shard_id)
    except Corrupt as error:
        raise OSError(errno.EIO, "the file differs from what was written", str(path)) from error
