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
        """Return the cache dictionary for the control store's current state.

        On a miss, read the store and add the value to this same dictionary. If the store changes during the read, the
        dictionary is never returned again, so a slow read cannot bring back an old value.
        """
        generation = self._store.generation
        if generation != self._generation or not generation or len(self._entries) >= ENTRIES_MAX:
            self._generation, self._entries = generation, {}
        return self._entries
