"""Finds the oldest entries across per-partition queues, reading only slightly more entries than it returns. Pure.

With hundreds of buckets, hundreds of partitions have entries. Reading a full page from each, and discarding most of it, would
delay all requests.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Final, Generic, NamedTuple, Protocol, TypeVar

from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["Queue", "oldest"]

STEP_FIRST: Final = 4
"""The number of entries in the first read of each queue. Each further read fetches four times as many."""


class Queued(Protocol):
    """A queue entry with the time at which it was queued."""

    @property
    def since(self) -> Instant: ...


_Entry = TypeVar("_Entry", bound=Queued)
_Position = TypeVar("_Position")


class Queue(NamedTuple, Generic[_Entry, _Position]):
    """One partition's GC queue or repair queue. Reading resumes after the position in the field `after`."""

    partition: PartitionId
    read: Callable[[_Position, int], Sequence[_Entry]]
    """A function that takes a queue position and a limit, and returns the queue entries after that position."""
    after: _Position
    position_of: Callable[[_Entry], _Position]


def oldest(
    queues: Iterable[Queue[_Entry, _Position]], limit: int
) -> list[tuple[PartitionId, _Entry]]:
    """Return the oldest entries of all queues, with their partitions. The entries of one queue keep their order."""
    rows = merge(*(_entries(queue, limit) for queue in queues), key=_since)
    return list(islice(rows, limit))


def _entries(queue: Queue[_Entry, _Position], limit: int) -> Iterator[tuple[PartitionId, _Entry]]:
    after, step = queue.after, min(STEP_FIRST, limit)
    while True:
        entries = queue.read(after, step)
        yield from ((queue.partition, entry) for entry in entries)
        if len(entries) < step:
            return
        after, step = queue.position_of(entries[-1]), min(4 * step, limit)


def _since(row: tuple[PartitionId, Queued]) -> tuple[Instant, PartitionId]:
    return row[1].since, row[0]
