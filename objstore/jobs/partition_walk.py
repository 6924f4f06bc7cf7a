"""A resumable, throttled walk over the extents of all catalog partitions, for rebuild and rebalance."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from time import monotonic
from typing import Any, Final, TypeVar

import msgspec

from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId

__all__ = ["SLICE_ROWS", "PartitionWalk"]

SLICE_ROWS: Final = 256

T = TypeVar("T")


class PartitionWalk(msgspec.Struct, array_like=True):
    """The remaining work of a walk. A job can store it and continue on another node.

    Both fields map a partition to the fields of a `ReferencePosition`; an empty tuple is the start of the partition.
    """

    pending: dict[PartitionId, tuple[Any, ...]]
    """What the current pass has yet to read."""
    failed: dict[PartitionId, tuple[Any, ...]] = {}
    """What the next pass reads again, from the first failed slice of each partition."""

    @classmethod
    def start(cls, partitions_count: int) -> PartitionWalk:
        return cls({PartitionId(number): () for number in range(partitions_count)})

    @property
    def partitions_left(self) -> int:
        return len(self.pending | self.failed)

    async def slices(
        self,
        read: Callable[..., Awaitable[tuple[Sequence[T], ReferencePosition | None]]],
        throttle: Callable[[float], Awaitable[None]],
    ) -> AsyncIterator[tuple[PartitionId, ReferencePosition | None, Sequence[T]]]:
        """Finish the current pass, or start the next. Yield the partition, start position and items of each slice.

        A slice counts as done when the caller requests the next. A catalog error is raised, but its partition is deferred to the
        next pass, so that it cannot block the others.
        """
        if not self.pending:
            self.pending, self.failed = self.failed, {}
        while self.pending:
            partition, fields = next(iter(self.pending.items()))
            start, started_s = ReferencePosition(*fields) if fields else None, monotonic()
            try:
                items, end = await read(partition, start, limit=SLICE_ROWS)
            except ObjstoreError:
                self.retry_later(partition)
                del self.pending[partition]
                raise
            busy_s = monotonic() - started_s
            yield partition, start, items
            if end is None:
                del self.pending[partition]
            else:
                self.pending[partition] = tuple(end)
            if items or end is not None:
                await throttle(busy_s)

    def retry_later(self, partition: PartitionId) -> None:
        """Make the next pass read the partition again, from its current slice."""
        self.failed.setdefault(partition, self.pending[partition])
