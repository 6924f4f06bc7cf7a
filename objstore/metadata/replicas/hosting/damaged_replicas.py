"""Tracks damaged catalog replicas, and decides which replicas may lead. Used by `ReplicaHost`; does no I/O.

    * A replica is *damaged* if it found a damaged row while applying, or its history has diverged. It stops participating.
    * A replica is *unreadable* if a lookup found a damaged row or page. It keeps voting, and leads only as a last resort.
    * A partition is *unrecoverable* if a lookup found damage on every replica, so that rebuilding a replica would not help.

A replica stays unreadable until it is repaired or its store is replaced. The replacement waits until lookups have had time to try
all other replicas, because a discarded store cannot be rebuilt if the same row is damaged everywhere. An unrecoverable partition
keeps serving requests despite the damage, so that its other rows stay available. It is reassessed after 10 minutes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

import apsw

from objstore.consensus import ReplicaId
from objstore.model.errors import Corrupt, CorruptRecord, UnknownFormat
from objstore.model.names import PartitionId
from objstore.sqlite.full_errors import FullAtSyncError

__all__ = ["ReplicaTrust", "is_damage", "is_failure", "is_unreadable"]

UNRECOVERABLE_S: Final = 600.0
SETTLED_S: Final = 3.0
"""How long to wait before replacing a replica after a lookup finds damage in it. Meanwhile the lookup tries the others."""
_DAMAGE: Final = (Corrupt, apsw.CorruptError, apsw.NotADBError)
_FAILURE: Final = (apsw.IOError, apsw.ReadOnlyError, apsw.CantOpenError, OSError)


def is_damage(fault: Exception) -> bool:
    """Return whether an error means that the catalog's contents are corrupt, as opposed to an I/O error or a newer format."""
    return isinstance(fault, _DAMAGE) and not isinstance(fault, UnknownFormat)


def is_failure(fault: Exception) -> bool:
    """Return whether an error means that the catalog's filesystem has failed."""
    return isinstance(fault, _FAILURE) and not isinstance(fault, FullAtSyncError)


def is_unreadable(fault: Exception) -> bool:
    """Return whether a lookup failed because of corrupt contents or a read error of the drive."""
    return is_damage(fault) or isinstance(fault, apsw.IOError)


class ReplicaTrust:
    """Tracks which replicas have stopped because of damage and which have failed a lookup, and decides which voters may lead."""

    def __init__(self) -> None:
        self._damaged: set[tuple[ReplicaId, PartitionId]] = set()
        self._unreadable: dict[tuple[ReplicaId, PartitionId], tuple[float, Exception]] = {}
        """For each replica in which a lookup found damage: the time and the error of the first such lookup."""
        self._unrecoverable_until: dict[PartitionId, float] = {}

    @property
    def has_unreadable(self) -> bool:
        """Whether any replica is marked as unreadable because a lookup found a damaged row or page in it."""
        return bool(self._unreadable)

    @property
    def unreadable_count(self) -> int:
        return len(self._unreadable)

    def note_damaged(self, replica: ReplicaId, partition: PartitionId) -> None:
        """Record that a partition's replica has stopped taking part in consensus because its data is damaged."""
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
        """Record that a lookup found damage in `replica`. Return whether one of `others` has no known damage and is worth trying.

        `others` are the partition's other voters that currently respond.
        """
        if now < self._unrecoverable_until.get(partition, 0.0):
            return False
        self._unreadable.setdefault((replica, partition), (now, cause))
        able = [other for other in others if self.votes(other, partition)]
        if any((other, partition) not in self._unreadable for other in able):
            return True
        if able:
            self._unrecoverable_until[partition] = now + UNRECOVERABLE_S
            self._unreadable = {k: v for k, v in self._unreadable.items() if k[1] != partition}
        return False

    def forget(self, replica: ReplicaId) -> None:
        """Clear the read failures that are recorded for a drive's catalog file, after that file was taken out of service."""
        self._unreadable = {k: v for k, v in self._unreadable.items() if k[0] != replica}

    def votes(self, replica: ReplicaId, partition: PartitionId) -> bool:
        """Return whether a replica still takes part in consensus for a partition. False if it stopped because of damage."""
        return (replica, partition) not in self._damaged

    def eligible(
        self, partition: PartitionId, voters: Collection[ReplicaId], *groups: Collection[ReplicaId]
    ) -> set[ReplicaId]:
        """Return the voters that may lead a partition. A voter that has stopped because of damage is never included.

        `groups` are sets of candidates in order of preference. Return the intact voters of the first group that has any. If no
        group has any, repeat the search and also accept voters in which a lookup has found damage.
        """
        able = {voter for voter in voters if self.votes(voter, partition)}
        readable = {voter for voter in able if (voter, partition) not in self._unreadable}
        for candidates in (readable, able):
            for group in groups:
                if found := candidates.intersection(group):
                    return found
        return set()

    def damaged_of(self, replica: ReplicaId) -> Iterator[PartitionId]:
        """Yield the partitions in which the given replica has stopped taking part in consensus because its data is damaged."""
        return (partition for holder, partition in self._damaged.copy() if holder == replica)

    def unreadable_of(
        self, replica: ReplicaId, now: float
    ) -> Iterator[tuple[PartitionId, Exception]]:
        """Yield the partitions in which a lookup found `replica` unreadable at least `SETTLED_S` ago, each with the read error.

        An I/O error is converted to `CorruptRecord`, because an unreadable sector requires a rebuild just as corruption does.
        """
        for (holder, partition), (since, cause) in self._unreadable.copy().items():
            if holder == replica and since + SETTLED_S <= now:
                found = cause if is_damage(cause) else CorruptRecord(f"cannot be read: {cause}")
                yield partition, found
