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
        return cls(ControlState(dict(dump.items), [Change(DUMP_KEY, None, dump.revision)]))

    def holds(self, dump: ControlDump) -> bool:
        """Return whether `ControlReplica.load_dump` would keep this content and its history."""
        return 0 < self.revision() <= dump.revision and self._state.items == dump.items

    def append(self, changes: Sequence[Change]) -> None:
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
        keys, items = self._keys, self._state.items
        start = max(bisect_left(keys, prefix), bisect_right(keys, after))
        end = bisect_left(keys, prefix + KEY_END)
        return [items[key] for key in keys[start : min(end, start + limit) if limit else end]]

    def changes(self, prefix: str, *, after_revision: int) -> Sequence[Change]:
        history = self._state.changes
        if history and after_revision + (history[0].key != DUMP_KEY) < history[0].revision:
            raise HistoryForgotten(revision=after_revision)
        found = (change for change in self._after(after_revision) if change.key.startswith(prefix))
        return [*islice(found, WATCH_ROWS_MAX)]

    def last_change(self, prefix: str, *, after_revision: int) -> int:
        for change in reversed(self._after(after_revision)):
            if change.key == DUMP_KEY or change.key.startswith(prefix):
                return change.revision
        return 0

    def _after(self, revision: int) -> Sequence[Change]:
        history = self._state.changes
        return history[bisect_right(history, revision, key=_REVISION) :]
