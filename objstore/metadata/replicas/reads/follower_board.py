"""The follower board: shows every process of a standalone store which followers are current enough for a read.

Followers apply lazily, so most of them lag while a bucket is written. But few keys are affected. Before any replica commits the
effects of a log entry, its index is stored in a slot for each key that it changes. Keys that share a slot only appear newer than
they are. A read *needs* the index of its key's slot, or for a listing that of the last change.

A follower's result is linearizable under two conditions:
    * Before the read, the follower has applied the needed index. It then has every change that a client can have seen.
    * After the read, the leader has applied the index that is needed by then. So no later read can return something older.
"""

from __future__ import annotations

import mmap
from collections.abc import Mapping, Sequence
from functools import partial
from threading import Lock
from typing import Final, Protocol, cast
from zlib import crc32

from objstore.consensus import Entry, EntryKind
from objstore.metadata.catalog_files import Store
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.partition import read_entry
from objstore.metadata.replicas.reads.key_shares import RANGES_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.state_machine.commands import AdvanceLog, ForgetGarbage, RaiseFence
from objstore.model.names import PartitionId
from objstore.model.restore_window import object_key_of
from objstore.rpc.shared_page import FOLLOWER_WORD, WORDS_COUNT, Words

__all__ = ["FollowerBoard", "FollowerTable", "follower_of", "is_confirmed"]

_STRIDE: Final = (WORDS_COUNT - FOLLOWER_WORD) // PARTITIONS_COUNT
# The words of one partition:
_CHANGED: Final = 0
"""The index of the last entry that has changed anything that followers are read for."""
_BARRIER: Final = 1
"""The index of the last entry that may have changed any key."""
_LEADER: Final = 2
"""The index that the leader has applied."""
_COUNT: Final = 3
_REPLICAS: Final = 4
"""For each replica that shares the reads, its applied index and the number of its file, or 0 if the leader serves its share."""
_SLOTS: Final = 16
"""This leaves room for 12 replicas. A partition has at most five voters, and one more during a change."""
_SLOTS_COUNT: Final = _STRIDE - _SLOTS
_FILE_BITS: Final = 20
_FILE_MASK: Final = (1 << _FILE_BITS) - 1
_HARMLESS: Final = (ForgetGarbage, AdvanceLog, RaiseFence)
"""The frequent commands without a key that change no version. Any other one counts as a change of all keys."""


class FollowerTable(Protocol):
    """A process's view of the board."""

    @property
    def words(self) -> Words: ...

    def file(self, number: int) -> Store | None:
        """Return the catalog file with this number, if it may be read."""
        ...


class _WritableWords(Words, Protocol):
    def __setitem__(self, index: int, value: int) -> None: ...


def follower_of(words: Words, partition: PartitionId, key_range: int, key: bytes | None) -> int:
    """Return the file number of the follower that serves a range of keys, or 0 unless it is current for `key`.

    A `key` of None stands for a listing.
    """
    base = FOLLOWER_WORD + partition * _STRIDE
    word = words[base + _REPLICAS + key_range * words[base + _COUNT] // RANGES_COUNT]
    return word & _FILE_MASK if word and word >> _FILE_BITS >= _needed(words, base, key) else 0


def is_confirmed(words: Words, partition: PartitionId, key: bytes | None) -> bool:
    """After a read from a follower, return whether the leader has everything that it may have shown."""
    base = FOLLOWER_WORD + partition * _STRIDE
    leader = words[base + _LEADER]
    return words[base + _CHANGED] <= leader or _needed(words, base, key) <= leader


def _needed(words: Words, base: int, key: bytes | None) -> int:
    if key is None:
        return words[base + _CHANGED]
    return max(words[base + _BARRIER], words[base + _slot(key)])


def _slot(key: bytes) -> int:
    return _SLOTS + crc32(object_key_of(key)) % _SLOTS_COUNT


class FollowerBoard:
    """The main process's side. Writer threads update it through callbacks. Call its methods from the event loop."""

    def __init__(self) -> None:
        self.words = cast("_WritableWords", memoryview(mmap.mmap(-1, 8 * WORDS_COUNT)).cast("Q"))
        self._lock = Lock()
        self._marked = [0] * PARTITIONS_COUNT
        """For each partition, the index up to which the slots or the barrier cover all entries."""
        self._readers: Mapping[PartitionId, tuple[ReplicaStore, Sequence[ReplicaStore | None]]] = {}
        self._files: dict[int, ReplicaStore] = {}

    def file(self, number: int) -> ReplicaStore | None:
        return self._files.get(number)

    def add(self, store: ReplicaStore) -> None:
        """Follow what a store applies. It must be added before it leads."""
        store.settled.on_applying = self._mark
        store.settled.on_applied = partial(self._publish_applied, store)

    def share(self, page: _WritableWords) -> None:
        """Move the board to the page that worker processes read."""
        with self._lock:
            for partition in map(PartitionId, range(PARTITIONS_COUNT)):
                base = FOLLOWER_WORD + partition * _STRIDE
                page[base + _CHANGED] = page[base + _BARRIER] = self._marked[partition]
            self.words = page
            self._publish_all()

    def show(
        self, readers: Mapping[PartitionId, tuple[ReplicaStore, Sequence[ReplicaStore | None]]]
    ) -> None:
        """Set each partition's leader, and the replicas that share its reads. None keeps the place of one that cannot be read."""
        with self._lock:
            self._readers = readers
            self._files = {s.number: s for _, stores in readers.values() for s in stores if s}
            self._publish_all()

    def _mark(self, partition: PartitionId, entries: Sequence[Entry]) -> None:
        if entries[-1].index <= self._marked[partition]:
            return
        base = FOLLOWER_WORD + partition * _STRIDE
        with self._lock:
            self._cover(partition, entries[0].index - 1)
            words, marked = self.words, self._marked[partition]
            for entry in entries:
                if entry.index > marked and entry.kind is EntryKind.COMMAND:
                    for command in read_entry(entry)[0]:
                        if not isinstance(command, _HARMLESS):
                            words[base + _CHANGED] = entry.index
                            for slot in [*map(_slot, command.object_keys())] or (_BARRIER,):
                                words[base + slot] = entry.index
            self._marked[partition] = max(marked, entries[-1].index)

    def _cover(self, partition: PartitionId, index: int) -> None:
        """Account for entries whose keys are unknown: those from before the start, or in a replica image."""
        if index > self._marked[partition]:
            base = FOLLOWER_WORD + partition * _STRIDE
            self.words[base + _CHANGED] = self.words[base + _BARRIER] = index
            self._marked[partition] = index

    def _publish_applied(self, store: ReplicaStore, partition: PartitionId) -> None:
        with self._lock:
            if readers := self._readers.get(partition):
                leader, stores = readers
                if store is leader:
                    self._publish(partition, _LEADER, store)
                elif store in stores:
                    self._publish(partition, _REPLICAS + stores.index(store), store)

    def _publish_all(self) -> None:
        for partition in map(PartitionId, range(PARTITIONS_COUNT)):
            leader, stores = self._readers.get(partition, (None, ()))
            self._publish(partition, _LEADER, leader)
            for place in range(_SLOTS - _REPLICAS):
                store = stores[place] if place < len(stores) else None
                self._publish(partition, _REPLICAS + place, None if store is leader else store)
            self.words[FOLLOWER_WORD + partition * _STRIDE + _COUNT] = len(stores)

    def _publish(self, partition: PartitionId, place: int, store: ReplicaStore | None) -> None:
        word = 0
        if store is not None and (index := store.settled.applied.get(partition, 0)):
            self._cover(partition, index)
            if place == _LEADER:
                word = index
            elif store.number <= _FILE_MASK:
                word = index << _FILE_BITS | store.number
        self.words[FOLLOWER_WORD + partition * _STRIDE + place] = word
