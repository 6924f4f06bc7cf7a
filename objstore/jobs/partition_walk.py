"""A resumable walk over the extents of all catalog partitions, for rebuild and rebalance."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.model.objects import Extent

__all__ = ["SLICE_ROWS", "PartitionWalk", "ReferenceWalk", "Slice"]

SLICE_ROWS: Final = 256


class ReferenceWalk(Protocol):
    """The catalog operation that lists extents."""

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Return a slice of references and the next position, which is None at the end."""
        ...


class Slice(NamedTuple):
    """The references of one catalog read, and the positions at which it started and ended."""

    partition: PartitionId
    start: ReferencePosition | None
    end: ReferencePosition | None
    references: Sequence[Reference]

    async def look_up(self, catalog: ReferenceWalk, extent: Extent) -> Reference | None:
        """Read the key range of the slice again, and return the current reference to one of its extents."""
        position, name = self.start, (extent.data_id, extent.part)
        while True:
            references, position = await catalog.readable(
                self.partition, position, limit=SLICE_ROWS
            )
            for reference in references:
                if (reference.extent.data_id, reference.extent.part) == name:
                    return reference
            if position is None or (self.end is not None and _order(position) > _order(self.end)):
                return None


def _order(position: ReferencePosition) -> tuple[bytes, int, bytes | str]:
    return position.bucket_id, position.table, position.key


class PartitionWalk(msgspec.Struct, array_like=True):
    """The remaining work of a walk. A job can store it and continue on another node.

    Both fields map a partition to the fields of a `ReferencePosition`; an empty tuple is the start of the partition.
    """

    pending: dict[PartitionId, tuple[Any, ...]]
    """What the walk has yet to read."""
    failed: dict[PartitionId, tuple[Any, ...]] = {}
    """What a retry reads again, from the first failed slice of each partition."""

    @classmethod
    def start(cls) -> PartitionWalk:
        return cls({PartitionId(number): () for number in range(PARTITIONS_COUNT)})

    @property
    def partitions_left(self) -> int:
        return len(self.pending | self.failed)

    def copy(self) -> PartitionWalk:
        return PartitionWalk(dict(self.pending), dict(self.failed))

    async def read(self, catalog: ReferenceWalk, partition: PartitionId) -> Slice:
        """Return the next slice of a pending partition. After a catalog error, it counts as failed and blocks no others."""
        fields = self.pending[partition]
        start = ReferencePosition(*fields) if fields else None
        try:
            references, end = await catalog.readable(partition, start, limit=SLICE_ROWS)
        except ObjstoreError:
            self.failed.setdefault(partition, self.pending.pop(partition))
            raise
        if end is None:
            del self.pending[partition]
        else:
            self.pending[partition] = tuple(end)
        return Slice(partition, start, end, references)

    def retry_later(self, slices: Sequence[Slice], before: PartitionWalk) -> None:
        """Make a retry read slices again. They are in the order of the walk, and were read since it was `before`."""
        for piece in reversed(slices):
            start = tuple(piece.start or ())
            self.failed[piece.partition] = before.failed.get(piece.partition, start)
