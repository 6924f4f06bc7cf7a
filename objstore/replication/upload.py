"""The state of one write of an extent: its scheme, its data ID and its blocks in flight."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

import msgspec
import xxhash

from objstore.model.names import DataId, DriveId, linked_data_id, origin_of
from objstore.model.objects import Extent, Misplaced, Scheme
from objstore.replication.background import Pending
from objstore.replication.reduced import other_name
from objstore.replication.scheme import scheme_of_small

__all__ = ["CopySource", "Upload"]


class CopySource(NamedTuple):
    """The extent whose bytes a write repeats."""

    extent: Extent
    cluster_id: str
    """A cluster backup changes layouts without changing IDs. Its restore has a new cluster ID, and so derives other ones."""


class Upload:
    """The progress of one write."""

    def __init__(self, blank: Extent, reduced: Scheme | None, copy_of: CopySource | None) -> None:
        self._usual, self._fresh, self._copy_of = blank.scheme, blank.data_id, copy_of
        self.blank = blank
        self._use(reduced or blank.scheme)
        self.is_reduced = reduced is not None
        """Whether it has the reduced scheme, which needs more drives and fewer bytes."""
        self.is_copied = False
        self.size = 0
        self.blocks_count = 0
        self.misplaced: list[Misplaced] = []
        self.lives: list[Mapping[DriveId, DriveId]] = []
        """The drive incarnation in each slot when the write of each block began."""
        self.pending: deque[Pending[tuple[Misplaced, ...]]] = deque()
        """Blocks that are being written, in their order."""

    def add(self, size: int) -> int:
        """Count a block and return its index."""
        self.size += size
        self.blocks_count += 1
        return self.blocks_count - 1

    def use_replication(self) -> None:
        self.is_copied = True
        self._use(scheme_of_small(self.blank.scheme))

    def use_standard_scheme(self) -> None:
        """Restart with the standard scheme and a new data ID, because the shards of the first attempt are being removed."""
        self.is_reduced = False
        self._fresh = other_name(self._fresh)
        self._use(scheme_of_small(self._usual) if self.is_copied else self._usual)

    async def settle(self, *, left: int = 0) -> None:
        """Wait until at most `left` blocks are in flight, and raise their errors."""
        while len(self.pending) > left:
            self.misplaced.extend(await self.pending[0].result())
            self.pending.popleft()

    def extent(self) -> Extent:
        """Return the extent of all blocks so far."""
        return msgspec.structs.replace(self.blank, size=self.size, misplaced=tuple(self.misplaced))

    def _use(self, scheme: Scheme) -> None:
        self.blank = msgspec.structs.replace(self.blank, data_id=self._fresh, scheme=scheme)
        if self._copy_of is not None:
            data_id = _copy_id(self._copy_of, self.blank)
            self.blank = msgspec.structs.replace(self.blank, data_id=data_id)


def _copy_id(copy_of: CopySource, copy: Extent) -> DataId:
    """Return a linked ID for the bytes of a source in the layout of `copy` (`docs/formats/shard.md`).

    Its origin depends only on the first write of the data and on that layout. The copies of all names therefore have the same
    drives and identical files, which the drives store once.
    """
    source, salt = copy_of
    origin, part = origin_of(source.data_id, source.part)
    number = int.from_bytes(origin) ^ _layout_tag(source, salt) ^ _layout_tag(copy, salt)
    return linked_data_id(copy.data_id, DataId(number.to_bytes(len(origin))), part)


def _layout_tag(extent: Extent, cluster_id: str) -> int:
    """Return 80 bits, which leave the timestamp of an ID unchanged."""
    layout = f"{cluster_id}/{extent.scheme.k}+{extent.scheme.m}/{extent.block_size}"
    return xxhash.xxh3_128_intdigest(layout.encode()) >> 48
