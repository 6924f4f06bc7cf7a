"""Merging of per-partition queues: oldest first, with a bounded number of rows read."""

from __future__ import annotations

from functools import partial
from operator import attrgetter
from random import Random
from typing import NamedTuple

from objstore.metadata.queue_merge import Queue, oldest


class Entry(NamedTuple):
    """Of a queue; its number is its position."""

    since: int
    number: int


def _read(rows, entries, after, limit):
    found = [entry for entry in entries if entry.number > after][:limit]
    rows.append(len(found))
    return found


def test_taking_the_oldest_entries_of_200_queues_reads_only_a_small_part_of_their_rows():
    """Reading all 256 entries of 200 queues for one batch would take 51,200 rows and block the event loop."""
    random, rows = Random(1), []
    lengths = [300] * 200 + [0] * 55 + [1]
    everything = {
        partition: [Entry(since, number) for number, since in enumerate(sorted(times))]
        for partition, length in enumerate(lengths)
        for times in [random.choices(range(1_000), k=length)]
    }
    after = dict.fromkeys(everything, -1)

    def batch():
        rows.clear()
        queues = [
            Queue(partition, partial(_read, rows, entries), after[partition], attrgetter("number"))
            for partition, entries in everything.items()
        ]
        return oldest(queues, 256)

    wanted = sorted(
        (entry.since, partition, entry.number)
        for partition, entries in everything.items()
        for entry in entries
    )
    for first in range(0, 1_024, 256):
        found = batch()
        assert sum(rows) < 3_000
        assert [(entry.since, partition, entry.number) for partition, entry in found] == wanted[
            first : first + 256
        ]
        after |= {partition: entry.number for partition, entry in found}


def test_taking_the_oldest_entries_of_one_long_queue_uses_a_few_reads_of_growing_size():
    """Most stores have one busy bucket."""
    rows = []
    entries = [Entry(0, number) for number in range(5_000)]
    queue = Queue(7, partial(_read, rows, entries), 99, attrgetter("number"))
    assert oldest([queue], 1_000) == [(7, entry) for entry in entries[100:1_100]]
    assert rows == [4, 16, 64, 256, 1_000]
