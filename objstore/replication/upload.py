"""The state of one write of an extent: its data ID and its blocks in flight."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

import msgspec
import xxhash

from objstore.model.names import DataId, DriveId, linked_data_id, origin_of
from objstore.model.objects import Extent, Misplaced
from objstore.replication.background import Pending
from objstore.storage import Buffer

__all__ = ["CopySource", "Upload", "copied_origin", "transformed"]


class CopySource(NamedTuple):
    """The extent that a write copies."""

    extent: Extent
    cluster_id: str
    """Salts the IDs of copies. A restore can change layouts without changing IDs, so its store must derive different IDs."""


class Upload:
    """The progress of one attempt to write an extent with one scheme."""

    def __init__(self, blank: Extent, copy_of: CopySource | None, fallbacks_count: int = 0) -> None:
        self.blank = blank
        if copy_of is not None:
            data_id = linked_data_id(blank.data_id, *copied_origin(copy_of, blank))
            self.blank = msgspec.structs.replace(blank, data_id=data_id)
        self.fallbacks_count = fallbacks_count
        """The number of schemes that are left to try if this one fails."""
        self.has_failed = False
        self.is_read = False
        """Whether the source has been read to its end."""
        self.is_reading = False
        self.next_block: Buffer = b""
        """A block that has been read and waits for earlier blocks to finish."""
        self.size = 0
        self.blocks_count = 0
        self.misplaced: list[Misplaced] = []
        self.lives: list[Mapping[DriveId, DriveId]] = []
        """The drive incarnation in each slot when the write of each block began."""
        self.pending: deque[tuple[Pending[tuple[Misplaced, ...]], Buffer]] = deque()
        """The block writes in flight, in order, each with its bytes."""

    def add(self, size: int) -> int:
        self.size += size
        self.blocks_count += 1
        return self.blocks_count - 1

    async def settle(self, *, left: int = 0) -> None:
        """Wait until at most `left` blocks are in flight, and raise their errors."""
        while len(self.pending) > left:
            self.has_failed = True
            self.misplaced.extend(await self.pending[0][0].result())
            self.has_failed = False
            self.pending.popleft()

    def forget_written(self) -> None:
        """While the next block is read, which a slow client draws out, free the earlier ones that are durable."""
        while self.is_reading and self.pending and self.pending[0][0].has_succeeded:
            self.misplaced.extend(self.pending.popleft()[0].result_now())

    def extent(self) -> Extent:
        return msgspec.structs.replace(self.blank, size=self.size, misplaced=tuple(self.misplaced))

    def durable_extent(self) -> Extent:
        """Return the extent of the blocks before the first one in flight."""
        size = self.size - sum(len(data) for _, data in self.pending)
        return msgspec.structs.replace(self.extent(), size=size)


def transformed(extent: Extent, size: int, digest: bytes) -> Extent:
    """Return the `CopySource.extent` for a write of the data in another form, which has this size and digest. It has no files."""
    origin, part = origin_of(extent.data_id, extent.part)
    number = int.from_bytes(origin) ^ int.from_bytes(digest[:10])
    return msgspec.structs.replace(
        extent,
        size=size,
        data_id=linked_data_id(origin, DataId(number.to_bytes(len(origin))), part),
    )


def copied_origin(copy_of: CopySource, copy: Extent) -> tuple[DataId, int]:
    """Return the origin of the bytes of a source in the layout of `copy` (`docs/formats/shard.md`).

    It depends only on the first write of the data and on that layout. Copies of all extents that share the data therefore get
    the same drives and identical files, which the drives store once.
    """
    source, salt = copy_of
    origin, part = origin_of(source.data_id, source.part)
    number = int.from_bytes(origin) ^ _layout_tag(source, salt) ^ _layout_tag(copy, salt)
    return DataId(number.to_bytes(len(origin))), part


def _layout_tag(extent: Extent, cluster_id: str) -> int:
    """Return an 80-bit hash of the layout. XOR with it leaves the timestamp of a data ID unchanged."""
    layout = f"{cluster_id}/{extent.scheme.k}+{extent.scheme.m}/{extent.block_size}"
    return xxhash.xxh3_128_intdigest(layout.encode()) >> 48
