"""The serving board: a shared memory page that shows worker processes which catalog file serves each partition.

Each partition has one word of the page: the ID of the catalog file that serves it, or 0 if none does. IDs are never reused, so a
reopened file gets a new one. Further words mark the partitions whose drives are full, so that a worker rejects their writes
instead of waiting for a leader.

A worker checks the word and then reads that file. This is linearizable for three reasons:
    * The coordinator sets the word after a new leader has applied all acknowledged writes, and before that leader gets a new
      one. So the file contains every write that was acknowledged before the check.
    * A file's state only advances. After a leader change between the check and the read, the result can miss concurrent writes,
      but none that were acknowledged before the request.
    * The worker has the same files open as the main process: see `objstore.metadata.sqlite.file.identity_of`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final, Protocol, TypeAlias

import msgspec

from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.replicas.store import ReplicaStore
from objstore.metadata.sqlite.file import FileIdentity
from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.names import PartitionId
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.rpc.shared_page import Words

__all__ = [
    "FILES",
    "SERVING_WORD",
    "SUSPECT",
    "ServedFile",
    "ServingBoard",
    "Suspicion",
    "WritableWords",
    "is_full",
]

Suspect: TypeAlias = Callable[[ReplicaStore, Sequence[PartitionId], Exception], Awaitable[bool]]

SERVING_WORD: Final = 16
"""The index of the first 64-bit word, in the shared memory page, of the array that holds each partition's catalog file ID."""
_FULL_WORD: Final = SERVING_WORD + PARTITIONS_COUNT
"""The index of the first 64-bit word, in the shared memory page, of the bitmap of partitions whose drives are full."""
_WORD_BITS: Final = 64


class Suspicion(msgspec.Struct, frozen=True, array_like=True):
    """A worker's report of a failed catalog read."""

    number: int
    partitions: tuple[int, ...]
    is_damage: bool
    """True if the catalog file is corrupt or unreadable. If False, the fault may be in the worker process itself."""
    cause: str


class ServedFile(msgspec.Struct, frozen=True, array_like=True):
    """A catalog file that worker processes may read. It holds the leader replica of a partition, or did so earlier."""

    number: int
    path: str
    identity: FileIdentity


FILES: Final = Method[None, list[ServedFile]]("replicas.files", 10.0)
"""The RPC with which a worker process gets the catalog files that it may read."""
SUSPECT: Final = Method[Suspicion, bool]("replicas.suspect", 10.0)
"""The RPC with which a worker process reports a failed catalog read. It returns whether the worker should retry the read."""


class WritableWords(Protocol):
    """The main process's writable view of the memory page that it shares with its workers."""

    def __setitem__(self, index: int, value: int) -> None: ...


def is_full(page: Words, partition: PartitionId) -> bool:
    """Return whether a partition rejects writes because its drives are full."""
    word, bit = divmod(partition, _WORD_BITS)
    return bool(page[_FULL_WORD + word] >> bit & 1)


class ServingBoard:
    """Publishes to worker processes which catalog file serves each partition. Use it from the local coordinator's event loop."""

    def __init__(self, page: WritableWords, suspect: Suspect) -> None:
        self._page = page
        self._suspect = suspect
        self._numbers: dict[ReplicaStore, int] = {}

    def register(self, router: Router) -> None:
        router.register(FILES, self._files)
        router.register(SUSPECT, self._investigate)

    def show(self, partition: PartitionId, store: ReplicaStore | None) -> None:
        """Publish to the workers which catalog file (`store`) now serves a partition. None means that it has no leader."""
        self._page[SERVING_WORD + partition] = 0 if store is None else self._number(store)

    def show_full(self, partitions: Collection[PartitionId]) -> None:
        """Publish the partitions that reject writes because their drives are full."""
        for word in range(PARTITIONS_COUNT // _WORD_BITS):
            bits = (1 << each % _WORD_BITS for each in partitions if each // _WORD_BITS == word)
            self._page[_FULL_WORD + word] = sum(bits)

    def _number(self, store: ReplicaStore) -> int:
        number = self._numbers.get(store)
        if number is None:
            for gone in [known for known in self._numbers if known.failure is not None]:
                del self._numbers[gone]
            number = self._numbers[store] = store.number
        return number

    async def _files(self, _request: None) -> list[ServedFile]:
        return [
            ServedFile(number, str(store.path), store.identity)
            for store, number in self._numbers.items()
            if store.failure is None
        ]

    async def _investigate(self, suspicion: Suspicion) -> bool:
        kind = CorruptRecord if suspicion.is_damage else DriveUnavailable
        can_retry = True
        for store in [
            store for store, number in self._numbers.items() if number == suspicion.number
        ]:
            partitions = [PartitionId(number) for number in suspicion.partitions]
            can_retry = await self._suspect(store, partitions, kind(suspicion.cause))
        return can_retry
