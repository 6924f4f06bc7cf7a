"""A cache of values read from the control store. It is never stale, because every change of the store empties it."""

from __future__ import annotations

from typing import Final, Generic, TypeVar

from objstore.cluster.control.store import ControlStore

__all__ = ["ControlCache"]

V = TypeVar("V")

ENTRIES_MAX: Final = 10_000


class ControlCache(Generic[V]):
    """A cache of values read from the control store, which is emptied whenever the store changes. Use from one event loop."""

    def __init__(self, store: ControlStore) -> None:
        self._store = store
        self._generation = 0
        self._entries: dict[str, V] = {}

    def entries(self) -> dict[str, V]:
        """Return the dictionary of cached values. A new, empty one replaces it whenever the control store changes.

        On a miss, the caller reads the store and adds the value to the dictionary that it got before the read. If the store
        changed meanwhile, that dictionary is already discarded, so a slow read cannot put a stale value in the cache.
        """
        generation = self._store.generation
        if generation != self._generation or not generation or len(self._entries) >= ENTRIES_MAX:
            self._generation, self._entries = generation, {}
        return self._entries
