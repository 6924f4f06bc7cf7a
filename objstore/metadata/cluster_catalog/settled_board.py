"""The settled board: a table of the last log index of each settled replica on this node. `local_reads` uses it.

A replica is *settled* while its whole log is known to be committed. Other nodes get these indexes by RPC. This node's own
processes read one 64-bit word per partition, which holds the index and identifies the catalog file. The word is 0 until that file
has applied the whole log.

A writer thread removes a replica's index from the board before it stores another entry, so the board is never outdated.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Mapping
from itertools import count
from threading import Lock
from typing import Final, NamedTuple

from objstore.consensus.quorum import majority_size
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.replicas.writer.settled import Settled
from objstore.metadata.workers.serving_board import FILES, SERVING_WORD, ServedFile, WritableWords
from objstore.model.names import PartitionId
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["FILES_WORD", "SETTLED", "LocalReplica", "SettledBoard", "index_in", "unpack"]

SETTLED: Final = Method[None, bytes]("replicas.settled", 0.3)
"""The RPC that returns a node's last log index for each partition, each as 8 bytes, little endian.

The index is 0 unless the node has a voter of that partition whose whole log is known to be committed.
"""
FILES_WORD: Final = SERVING_WORD - 1
"""The index of the shared memory word that counts changes to the list of readable catalog files."""

_INDEX: Final = struct.Struct("<Q")
_PEERS_BITS: Final = 4
_FILE_BITS: Final = 20
_INDEX_BITS: Final = 64 - _FILE_BITS - _PEERS_BITS


class LocalReplica(NamedTuple):
    """A local replica that can serve reads, because its whole log is committed and applied. `file` is its catalog file's ID."""

    log_index: int
    file: int
    peers_needed: int
    """How many voters on other nodes must be settled at this index, to form a majority with those on this node."""


def unpack(word: int) -> LocalReplica:
    rest, peers_needed = divmod(word, 1 << _PEERS_BITS)
    return LocalReplica(*divmod(rest, 1 << _FILE_BITS), peers_needed)


def _pack(replica: LocalReplica) -> int:
    """Pack a `LocalReplica` into one 64-bit word. Return 0, which means no readable replica, if a field does not fit."""
    index, file, peers_needed = replica
    if index >> _INDEX_BITS or file >> _FILE_BITS or peers_needed >> _PEERS_BITS:
        return 0
    return (index << _FILE_BITS | file) << _PEERS_BITS | peers_needed


def _word(newest: Mapping[int, Settled]) -> int:
    """Return the word for the local replicas of a partition that are settled at the highest index, by their file IDs."""
    for file, settled in newest.items():
        if settled.is_applied and settled.is_preferred and settled.log_index:
            peers_needed = max(0, majority_size(settled.voters_count) - len(newest))
            return _pack(LocalReplica(settled.log_index, file, peers_needed))
    return 0


def index_in(response: bytes, partition: PartitionId) -> int:
    """Return a partition's log index from a response to the `SETTLED` RPC, or 0 if the response is too short."""
    start = partition * _INDEX.size
    return int.from_bytes(response[start : start + _INDEX.size], "little")


class SettledBoard:
    """Publishes the last log index of each local replica whose whole log is known to be committed (a *settled* replica).

    Writer threads update it through a callback. Call its public methods only from the event loop.
    """

    def __init__(self) -> None:
        self.words = [0] * (SERVING_WORD + PARTITIONS_COUNT)
        """The main process's copy of the table that it shares with workers: one packed `LocalReplica` per partition."""
        self._files: dict[int, ReplicaStore] = {}
        """The healthy replica stores, keyed by the file ID that readers use to find them. File IDs are never reused."""
        self._numbers = count(1)
        self._indexes = bytearray(PARTITIONS_COUNT * _INDEX.size)
        self._page: WritableWords = self.words
        self._lock = Lock()

    def file(self, number: int) -> ReplicaStore | None:
        return self._files.get(number)

    def register(self, router: Router) -> None:
        router.register_immediate(SETTLED, lambda _request: bytes(self._indexes))

    def share(self, router: Router, page: WritableWords) -> None:
        """Start publishing the readable replicas in the shared memory `page`, for worker processes.

        Also register the RPC with which workers get the list of catalog files to open.
        """
        router.register_immediate(FILES, self._served_files)
        self._page = page
        self._show_all()

    def show(self, stores: Collection[ReplicaStore]) -> None:
        """Set the replica stores (catalog files) that may serve local reads. `stores` must list all the healthy ones.

        The board then publishes the log index of each of their replicas whose whole log is known to be committed. It removes the
        indexes of all other stores.
        """
        numbers = {store: number for number, store in self._files.items()}
        if numbers.keys() == set(stores):
            return
        for store in stores:
            store.settled.on_change = self._update
        self._files = {numbers.get(store) or next(self._numbers): store for store in stores}
        self._show_all()

    def _show_all(self) -> None:
        for partition in range(PARTITIONS_COUNT):
            self._update(PartitionId(partition))
        self._page[FILES_WORD] = self.words[FILES_WORD] = self.words[FILES_WORD] + 1

    def _update(self, partition: PartitionId) -> None:
        with self._lock:
            found = {
                number: settled
                for number, store in self._files.items()
                if (settled := store.settled.get(partition)) is not None
            }
            index = max((settled.log_index for settled in found.values()), default=0)
            word = _word({number: one for number, one in found.items() if one.log_index == index})
            _INDEX.pack_into(self._indexes, partition * _INDEX.size, index)
            self._page[SERVING_WORD + partition] = self.words[SERVING_WORD + partition] = word

    def _served_files(self, _request: None) -> list[ServedFile]:
        return [
            ServedFile(number, str(store.path), store.identity)
            for number, store in self._files.items()
        ]
