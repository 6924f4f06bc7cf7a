"""The content of an etcd mirror in memory, so that no read waits for a drive."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Sequence
from itertools import islice
from operator import attrgetter
from typing import Final, Self

from objstore.cluster.control.lineage import ControlDump
from objstore.cluster.control.reader import DUMP_KEY, KEY_END, WATCH_ROWS_MAX
from objstore.cluster.control.replica import ControlState
from objstore.cluster.control.store import Change, Item
from objstore.model.errors import HistoryForgotten

__all__ = ["MemoryReader"]

_REVISION: Final = attrgetter("revision")


class MemoryReader:
    """Responds like a `ControlReader` of a file that has had the same writes."""

    def __init__(self, state: ControlState) -> None:
        self._state = state
        self._keys = sorted(state.items)

    @classmethod
    def of(cls, dump: ControlDump) -> Self:
        """Return a reader with the items of a dump. Its history begins at that dump."""
        return cls(ControlState(dict(dump.items), [Change(DUMP_KEY, None, dump.revision)]))

    def holds(self, dump: ControlDump) -> bool:
        """Return whether `ControlReplica.load_dump` would keep this content and its history."""
        return 0 < self.revision() <= dump.revision and self._state.items == dump.items

    def append(self, changes: Sequence[Change]) -> None:
        """Apply changes to the items, the sorted keys and the history."""
        for change in changes:
            exists = change.key in self._state.items
            if change.value is None and exists:
                del self._keys[bisect_left(self._keys, change.key)]
            elif change.value is not None and not exists:
                insort(self._keys, change.key)
            is_marker = change.revision == self.revision()
            self._state.apply(change)
            if is_marker:  # The history has one change per revision.
                self._state.changes.pop()

    def revision(self) -> int:
        return self._state.revision

    def get(self, key: str) -> Item | None:
        return self._state.items.get(key)

    def list(self, prefix: str, *, after: str, limit: int) -> Sequence[Item]:
        """Return the items under `prefix` whose keys follow `after`, in order. A `limit` of 0 means all."""
        keys = self._keys
        start = max(bisect_left(keys, prefix), bisect_right(keys, after))
        end = bisect_left(keys, prefix + KEY_END)
        if limit:
            end = min(end, start + limit)
        items = self._state.items
        return [items[key] for key in keys[start:end]]

    def changes(self, prefix: str, *, after_revision: int) -> Sequence[Change]:
        """Return the next changes under `prefix`. Raises `HistoryForgotten` if the history does not reach back that far."""
        history = self._state.changes
        if history:
            # The history is complete after the revision of a dump, or else after the one before its first change.
            first = history[0]
            complete_after = first.revision if first.key == DUMP_KEY else first.revision - 1
            if after_revision < complete_after:
                raise HistoryForgotten(revision=after_revision)
        found = (change for change in self._after(after_revision) if change.key.startswith(prefix))
        return [*islice(found, WATCH_ROWS_MAX)]

    def last_change(self, prefix: str, *, after_revision: int) -> int:
        """Return the revision of the last change under `prefix` after `after_revision`, or 0. A dump counts as a change."""
        for change in reversed(self._after(after_revision)):
            if change.key == DUMP_KEY or change.key.startswith(prefix):
                return change.revision
        return 0

    def _after(self, revision: int) -> Sequence[Change]:
        history = self._state.changes
        return history[bisect_right(history, revision, key=_REVISION) :]
