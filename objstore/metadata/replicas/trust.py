"""Damage tracking, which decides the replicas that may lead. Pure; used by the replica `host`.

    damaged       the replica found a damaged row while applying, or a diverged history: it stops taking part
    unreadable    a lookup found a damaged row or page: the replica keeps voting with its log, and leads only if no better
                  replica is left
    hopeless      a lookup found damage on every replica: neither another replica nor a new copy would help

A replica stays unreadable until it is repaired or its store is replaced. The replacement waits until lookups have had time to try
all other replicas, because a discarded store cannot be refilled if the same row is damaged everywhere. A hopeless partition is
served as it is, so its other rows stay available, and is reassessed after a while.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

import apsw

from objstore.consensus import ReplicaId
from objstore.model.errors import Corrupt, CorruptRecord, UnknownFormat
from objstore.model.names import PartitionId

__all__ = ["ReplicaTrust", "is_damage", "is_failure", "is_unreadable"]

HOPELESS_S: Final = 600.0
SETTLED_S: Final = 3.0
"""After so long a look-up has asked every replica: with each it waits for another one to lead."""
_DAMAGE: Final = (Corrupt, apsw.CorruptError, apsw.NotADBError)
_FAILURE: Final = (apsw.IOError, apsw.ReadOnlyError, apsw.CantOpenError, OSError)


def is_damage(fault: Exception) -> bool:
    """Tell whether a catalogue is not what was written; everything else is the drive's fault, or nobody's."""
    return isinstance(fault, _DAMAGE) and not isinstance(fault, UnknownFormat)


def is_failure(fault: Exception) -> bool:
    """Tell whether the filesystem failed that a catalogue is on."""
    return isinstance(fault, _FAILURE)


def is_unreadable(fault: Exception) -> bool:
    """Tell whether a look-up failed for what is in the file, or for a part of it that the drive does not give back."""
    return is_damage(fault) or isinstance(fault, apsw.IOError)


class ReplicaTrust:
    """What is known against replicas."""

    def __init__(self) -> None:
        self._damaged: set[tuple[ReplicaId, PartitionId]] = set()
        self._unreadable: dict[tuple[ReplicaId, PartitionId], tuple[float, Exception]] = {}
        """Since when, and why."""
        self._hopeless_until: dict[PartitionId, float] = {}

    @property
    def has_doubts(self) -> bool:
        """Tell whether any replica is unreadable."""
        return bool(self._unreadable)

    @property
    def unreadable_count(self) -> int:
        """Return how many replicas are."""
        return len(self._unreadable)

    def note_damaged(self, replica: ReplicaId, partition: PartitionId) -> None:
        """Take note that a replica takes part no longer."""
        self._damaged.add((replica, partition))

    def note_resumed(self, replica: ReplicaId, partition: PartitionId) -> None:
        self._damaged.discard((replica, partition))

    def note_repaired(self, replica: ReplicaId, partition: PartitionId) -> None:
        self._unreadable.pop((replica, partition), None)

    def note_unreadable(
        self,
        replica: ReplicaId,
        partition: PartitionId,
        cause: Exception,
        *,
        others: Collection[ReplicaId],
        now: float,
    ) -> bool:
        """Take note of what a look-up met; tell whether one of the other voters that answer may be better."""
        if now < self._hopeless_until.get(partition, 0.0):
            return False
        self._unreadable.setdefault((replica, partition), (now, cause))
        able = [other for other in others if self.votes(other, partition)]
        if any((other, partition) not in self._unreadable for other in able):
            return True
        if able:
            self._hopeless_until[partition] = now + HOPELESS_S
            self._unreadable = {k: v for k, v in self._unreadable.items() if k[1] != partition}
        return False

    def forget(self, replica: ReplicaId) -> None:
        """Forget what look-ups found in a store that is gone."""
        self._unreadable = {k: v for k, v in self._unreadable.items() if k[0] != replica}

    def votes(self, replica: ReplicaId, partition: PartitionId) -> bool:
        """Tell whether a replica takes part."""
        return (replica, partition) not in self._damaged

    def eligible(
        self, partition: PartitionId, voters: Collection[ReplicaId], *groups: Collection[ReplicaId]
    ) -> set[ReplicaId]:
        """Return who of the voters may lead: of the first group that has a readable one, else of the first that has any."""
        able = {voter for voter in voters if self.votes(voter, partition)}
        readable = {voter for voter in able if (voter, partition) not in self._unreadable}
        for candidates in (readable, able):
            for group in groups:
                if found := candidates.intersection(group):
                    return found
        return set()

    def damaged_of(self, replica: ReplicaId) -> Iterator[PartitionId]:
        """Yield the partitions that a replica takes part in no longer."""
        return (partition for holder, partition in self._damaged if holder == replica)

    def unreadable_of(
        self, replica: ReplicaId, now: float
    ) -> Iterator[tuple[PartitionId, Exception]]:
        """Yield what look-ups met in a store and not in all others, as damage: only a copy gives back what a drive does not."""
        for (holder, partition), (since, cause) in self._unreadable.items():
            if holder == replica and since + SETTLED_S <= now:
                found = cause if is_damage(cause) else CorruptRecord(f"cannot be read: {cause}")
                yield partition, found
