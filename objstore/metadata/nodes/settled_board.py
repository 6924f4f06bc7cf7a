"""The settled board: the log index at which each replica on this node is settled, for local reads (see `local_reads`).

A replica is *settled* while its whole log is known to be committed. Other nodes get these indexes by RPC. This node's own
processes read one word per partition, which also names the catalog file if that file has applied the whole log.

A writer thread withdraws a replica's index before it stores another entry, so an index on the board is never outdated.
"""

from __future__ import annotations

import struct
from collections.abc import Collection
from itertools import count
from threading import Lock
from typing import Final, NamedTuple

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.workers.serving_board import FILES, SERVING_WORD, ServedFile, WritableWords
from objstore.model.names import PartitionId
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["FILES_WORD", "SETTLED", "LocalReplica", "SettledBoard", "index_in", "unpack"]

SETTLED: Final = Method[None, bytes]("replicas.settled", 0.3)
"""Returns, for each partition, the index at which a voter on the node is settled, or 0. Each is 8 bytes, little endian."""
FILES_WORD: Final = SERVING_WORD - 1
"""The word in shared memory that changes whenever the list of readable catalog files does."""

_INDEX: Final = struct.Struct("<Q")
_VOTERS_BITS: Final = 4
_FILE_BITS: Final = 20
_INDEX_BITS: Final = 64 - _FILE_BITS - _VOTERS_BITS


class LocalReplica(NamedTuple):
    """A settled replica whose catalog file can be read."""

    log_index: int
    file: int
    voters_count: int


def unpack(word: int) -> LocalReplica:
    rest, voters_count = divmod(word, 1 << _VOTERS_BITS)
    return LocalReplica(*divmod(rest, 1 << _FILE_BITS), voters_count)


def _pack(replica: LocalReplica) -> int:
    """Return the word for a replica, or 0 if a field is too large for it."""
    index, file, voters_count = replica
    if index >> _INDEX_BITS or file >> _FILE_BITS or voters_count >> _VOTERS_BITS:
        return 0
    return (index << _FILE_BITS | file) << _VOTERS_BITS | voters_count


def index_in(response: bytes, partition: PartitionId) -> int:
    """Return a partition's index in a response to `SETTLED`, or 0 if the response is too short."""
    start = partition * _INDEX.size
    return int.from_bytes(response[start : start + _INDEX.size], "little")


class SettledBoard:
    """Collects the settled replicas of this node's stores. Writer threads update it; all methods are for the event loop."""

    def __init__(self) -> None:
        self.words = [0] * (SERVING_WORD + PARTITIONS_COUNT)
        """The same words that the workers see in shared memory."""
        self._files: dict[int, ReplicaStore] = {}
        """The stores on the board, by file number. A number is never reused."""
        self._numbers = count(1)
        self._indexes = bytearray(PARTITIONS_COUNT * _INDEX.size)
        self._page: WritableWords = self.words
        self._lock = Lock()

    def file(self, number: int) -> ReplicaStore | None:
        return self._files.get(number)

    def register(self, router: Router) -> None:
        router.register_immediate(SETTLED, lambda _request: bytes(self._indexes))

    def share(self, router: Router, page: WritableWords) -> None:
        """Publish the board to worker processes."""
        router.register_immediate(FILES, self._served_files)
        self._page = page
        self._show_all()

    def show(self, stores: Collection[ReplicaStore]) -> None:
        """Set the stores that are healthy. The replicas of all others leave the board."""
        numbers = {store: number for number, store in self._files.items()}
        if numbers.keys() == set(stores):
            return
        self._files = {numbers.get(store) or next(self._numbers): store for store in stores}
        for store in stores:
            store.settled.on_change = self._update
        self._show_all()

    def _show_all(self) -> None:
        for partition in range(PARTITIONS_COUNT):
            self._update(PartitionId(partition))
        self._page[FILES_WORD] = self.words[FILES_WORD] = self.words[FILES_WORD] + 1

    def _update(self, partition: PartitionId) -> None:
        with self._lock:
            index = word = 0
            for number, store in self._files.items():
                settled = store.settled.get(partition)
                if settled is not None and settled.log_index > index:
                    index = settled.log_index
                    readable = LocalReplica(index, number, settled.voters_count)
                    word = _pack(readable) if settled.is_applied else 0
            _INDEX.pack_into(self._indexes, partition * _INDEX.size, index)
            self._page[SERVING_WORD + partition] = self.words[SERVING_WORD + partition] = word

    def _served_files(self, _request: None) -> list[ServedFile]:
        return [
            ServedFile(number, str(store.path), store.identity)
            for number, store in self._files.items()
        ]
