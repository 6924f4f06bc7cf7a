"""The object data of a backup with one copy: each block is read from the store and saved as one file.

The source reads verified bytes from any copy, reconstructs them if shards are missing, and also searches the trash. An intact
block in the previous backup is linked instead. Older backups are the last resort for a block that the store cannot read. Every
saved file is verified, unless the rotation exempts one from the previous backup or from an interrupted run.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from objstore.backup.shards.block_layout import (
    ONE_COPY,
    BlockRead,
    Layout,
    for_each_block,
    read_range,
)
from objstore.backup.shards.copying import copy_shard, link_shard, link_unless_due, write_shard
from objstore.backup.shards.links import link_to_sibling, remember_origin, saved_path
from objstore.backup.shards.rotation import Rotation
from objstore.backup.shards.unfinished import Reuse, Unfinished
from objstore.model.errors import Corrupt, Unavailable
from objstore.model.names import DataId
from objstore.model.objects import Extent
from objstore.storage.format import Buffer, NewShard, ShardHeader, ShardId
from objstore.storage.layout import SHARDS_NAME, shard_path

__all__ = ["BlockSaver"]


@dataclass(slots=True)
class BlockSaver:
    """Fills the drive of a backup."""

    target: Path
    layout: Layout
    earlier: Sequence[Path]
    """The drives of the store's earlier backups with one copy, newest first."""
    recent: Sequence[Path]
    """Those of them that are tried before the store: the previous one, and the newest one that has all buckets of this backup."""
    originals: Sequence[Path]
    """Other folders that can have the same files: a store with one drive needs no change of layout."""
    unfinished: Unfinished
    rotation: Rotation
    on_saved: Callable[[int, int], None]
    """Called with `saved` and `copied_bytes` after each block."""
    saved: int = 0
    unverified: int = 0
    copied_bytes: int = 0
    _failures: set[DataId] = field(default_factory=set)

    async def save(self, extents: Iterable[Extent], read: BlockRead) -> set[DataId]:
        """Save the blocks that are not saved yet, and return the extents that could not be read.

        Raises `OSError` if the backup's disk fails.
        """
        self._failures = set()
        await for_each_block(extents, self.layout, partial(self._save_block, read))
        return self._failures

    def keep_only(self, extents: Iterable[Extent]) -> None:
        """Remove the saved blocks of all other extents; blocks. Moving the wanted files needs no list of them in memory."""
        with tempfile.TemporaryDirectory(dir=self.target) as aside:
            with suppress(FileNotFoundError):
                (self.target / SHARDS_NAME).rename(Path(aside, SHARDS_NAME))
            self.saved = 0
            for extent in map(self.layout, extents):
                for block in range(extent.blocks_count):
                    shard_id = ShardId(extent.data_id, extent.part, block, 0)
                    path = shard_path(self.target, shard_id)
                    path.parent.mkdir(parents=True, exist_ok=True)
                    with suppress(FileNotFoundError):
                        shard_path(Path(aside), shard_id).rename(path)
                        self.saved += 1

    async def _save_block(self, read: BlockRead, old: Extent, new: Extent, block: int) -> None:
        shard_id, offset = ShardId(new.data_id, new.part, block, 0), block * new.block_size
        length = min(new.block_size, new.size - offset)
        if old.data_id in self._failures or shard_path(self.target, shard_id).exists():
            await asyncio.sleep(0)  # lets heartbeats through
            return
        is_unchanged = (old.data_id, old.scheme) == (new.data_id, new.scheme)
        originals = self.originals if is_unchanged else ()
        reuse, copied_bytes = await asyncio.to_thread(self._reuse, shard_id, length, originals)
        if reuse is Reuse.NONE:
            try:
                data = await read_range(read, old, offset, length)
            except (Corrupt, Unavailable):
                reuse, copied_bytes = await asyncio.to_thread(
                    self._take, self.earlier[1:], shard_id
                )
                if reuse is Reuse.NONE:
                    self._failures.add(old.data_id)
                    return
            else:
                await asyncio.to_thread(self._write, shard_id, data)
                copied_bytes = length
        self.saved += 1
        self.unverified += reuse is Reuse.UNVERIFIED
        self.copied_bytes += copied_bytes
        self.on_saved(self.saved, self.copied_bytes)

    def _reuse(
        self, shard_id: ShardId, length: int, originals: Sequence[Path]
    ) -> tuple[Reuse, int]:
        """Take a block from this backup, an interrupted run, a recent backup or `originals`. Also return the bytes copied."""
        path = shard_path(self.target, shard_id)
        path.parent.mkdir(parents=True, exist_ok=True)
        if link_to_sibling(self.target, shard_id):
            return Reuse.VERIFIED, 0
        reuse = self.unfinished.take_over(self.target, path, shard_id, length, self.rotation)
        if reuse is Reuse.NONE:
            previous = next(iter(self.earlier), None)
            if not link_unless_due(previous, path, shard_id, length, self.rotation):
                return self._take([*self.recent, *originals], shard_id)
            reuse = Reuse.UNVERIFIED
        remember_origin(self.target, shard_id)
        return reuse, 0

    def _take(self, drives: Sequence[Path], shard_id: ShardId) -> tuple[Reuse, int]:
        """Take a block from the first folder that has it intact."""
        path = shard_path(self.target, shard_id)
        for source in (saved_path(drive, shard_id) for drive in drives):
            with suppress(FileNotFoundError, Corrupt):
                is_linked = link_shard(source, path, shard_id)
                copied_bytes = 0 if is_linked else copy_shard(source, path, shard_id)
                remember_origin(self.target, shard_id)
                return Reuse.VERIFIED, copied_bytes
        return Reuse.NONE, 0

    def _write(self, shard_id: ShardId, data: Buffer) -> None:
        header = ShardHeader(shard_id, ONE_COPY, len(data), len(data))
        write_shard(self.target, NewShard(header, data))
        remember_origin(self.target, shard_id)
