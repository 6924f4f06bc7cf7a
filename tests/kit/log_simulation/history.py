"""Simulated replicas whose stores retain entries longer than the in-memory log, for followers that were offline."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from objstore.consensus import NO_MEMBERSHIP, Entry, LogConfig, Membership, Ready
from tests.kit.log_simulation.cluster import Parts
from tests.kit.log_simulation.disk import Applied, Disk
from tests.kit.log_simulation.replica import SimReplica

if TYPE_CHECKING:
    from tests.kit.log_simulation.cluster import Cluster

__all__ = ["WITH_HISTORY", "KeepingDisk", "KeepingReplica"]

KEPT_ENTRIES = 40
BATCH_ENTRIES = 3


class KeepingDisk(Disk):
    """Entries that were compacted are still there for a while."""

    __slots__ = ("before", "history", "sent")

    def __init__(self, membership: Membership = NO_MEMBERSHIP) -> None:
        super().__init__(membership)
        self.before = (0, 0)
        """Index and epoch of the entry behind which the history begins."""
        self.history: list[Entry] = []
        self.sent = 0

    def _fold(self, ready: Ready) -> None:
        super()._fold(ready)
        if ready.image is not None:
            self.before, self.history = self.compacted, []

    def _fold_applied(self, transaction: Applied) -> None:
        held = {entry.index: entry for entry in self.entries}
        first = self.compacted[0] + 1
        super()._fold_applied(transaction)
        self.history += [held[index] for index in range(first, self.compacted[0] + 1)]
        gone = self.history[: max(0, len(self.history) - KEPT_ENTRIES)]
        if gone:
            self.before = (gone[-1].index, gone[-1].epoch)
            del self.history[: len(gone)]

    def entries_after(self, index: int) -> tuple[int, list[Entry]]:
        """Return the epoch of an entry, and what follows it; nothing where that is gone."""
        offset = index - self.before[0]
        kept = [*self.history, *self.entries]
        if not 0 <= offset < len(self.history):
            return 0, []
        epoch = kept[offset - 1].epoch if offset else self.before[1]
        self.sent += 1
        return epoch, kept[offset : offset + BATCH_ENTRIES]


class KeepingReplica(SimReplica):
    """A driver that reads what its log wants."""

    __slots__ = ()

    def __init__(self, cluster: Cluster, config: LogConfig, disk: Disk) -> None:
        super().__init__(cluster, replace(config, has_history=True), disk)

    def _finish(self, ready: Ready) -> None:
        life = self.life
        super()._finish(ready)
        if life != self.life or not isinstance(self.disk, KeepingDisk):
            return
        for wanted in ready.entries_wanted:
            epoch, entries = self.disk.entries_after(wanted.after)
            entries = [entry for entry in entries if entry.index <= self.log.applied_index]
            self.log.send_entries(wanted, epoch, entries, self.now())


WITH_HISTORY = Parts(replica=KeepingReplica, disk=KeepingDisk)
