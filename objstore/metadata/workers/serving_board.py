"""The serving board: tells worker processes which catalog file serves each partition.

Each partition has a word of the shared page: the number of the store that serves it, 0 while nobody does. A number belongs to
one opened store for ever; a file that is opened again has another one.

Further words mark the partitions whose drives are full, so that a worker rejects their writes instead of waiting for a leader.

Why a process that looks at the word, and then reads that file, is right
    * The coordinator takes a partition off the board before it names another leader, and puts it on again when the new leader has
      applied all that was acknowledged before it. So whatever was acknowledged before the look is in that file at the look.
    * A file only gains. What becomes of the leadership between the look and the read makes the answer older than others
      that are being made, and never older than the request.
    * A reader has the very files that the main process has: see `objstore.metadata.sqlite.file.identity_of`.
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
"""Word of the page that speaks of partition 0."""
_FULL_WORD: Final = SERVING_WORD + PARTITIONS_COUNT
"""The first of the words that have one bit for each partition whose drives are full."""
_WORD_BITS: Final = 64


class Suspicion(msgspec.Struct, frozen=True, array_like=True):
    """What a look-up of a worker met."""

    number: int
    partitions: tuple[int, ...]
    is_damage: bool
    """The file is not what was written, or a part of it cannot be read; else it may be the worker's own trouble."""
    cause: str


class ServedFile(msgspec.Struct, frozen=True, array_like=True):
    """A store that serves partitions, or did a moment ago."""

    number: int
    path: str
    identity: FileIdentity


FILES: Final = Method[None, list[ServedFile]]("replicas.files", 10.0)
"""Returns the files that a worker may read."""
SUSPECT: Final = Method[Suspicion, bool]("replicas.suspect", 10.0)
"""Reports a failed read. Returns whether a retry can succeed."""


class WritableWords(Protocol):
    """A shared page, as its main process sees it."""

    def __setitem__(self, index: int, value: int) -> None:
        """Write a word."""
        ...


def is_full(page: Words, partition: PartitionId) -> bool:
    """Return whether a partition rejects writes because its drives are full."""
    word, bit = divmod(partition, _WORD_BITS)
    return bool(page[_FULL_WORD + word] >> bit & 1)


class ServingBoard:
    """Follows the local coordinator. Use from its event loop."""

    def __init__(self, page: WritableWords, suspect: Suspect) -> None:
        self._page = page
        self._suspect = suspect
        self._numbers: dict[ReplicaStore, int] = {}
        self._last_number = 0

    def register(self, router: Router) -> None:
        router.register(FILES, self._files)
        router.register(SUSPECT, self._investigate)

    def show(self, partition: PartitionId, store: ReplicaStore | None) -> None:
        """Say who serves a partition from now on."""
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
            self._last_number += 1
            number = self._numbers[store] = self._last_number
        return number

    async def _files(self, _request: None) -> list[ServedFile]:
        return [
            ServedFile(number, str(store.path), store.identity)
            for store, number in self._numbers.items()
            if store.failure is None
        ]

    async def _investigate(self, suspicion: Suspicion) -> bool:
        kind = CorruptRecord if suspicion.is_damage else DriveUnavailable
        is_worthwhile = True
        for store in [
            store for store, number in self._numbers.items() if number == suspicion.number
        ]:
            partitions = [PartitionId(number) for number in suspicion.partitions]
            is_worthwhile = await self._suspect(store, partitions, kind(suspicion.cause))
        return is_worthwhile
