"""The current and the target members of each partition, as known to `ReplicaHost`.

A leader's report is authoritative. Until a partition has a leader, its membership is taken from the most up-to-date log found. An
older log is not enough: on a drive that was offline, it may list only former members, none of which could be assigned as leader.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.leaders_and_voters.partition_plan import matches_target
from objstore.metadata.replicas.log import LogEnd
from objstore.model.names import PartitionId

__all__ = ["PartitionMembers"]

_FROM_LEADER: Final = (2**63, 0)
"""A fake log position (epoch, index) above all real ones, given to a membership that a leader has reported.

The membership with the highest position wins, so a leader's report overrides any membership read from a replica's log.
"""


class PartitionMembers:
    """The current and the target membership of all partitions."""

    def __init__(self, wanted: Mapping[PartitionId, Sequence[ReplicaId]]) -> None:
        self.known: dict[PartitionId, Membership] = {}
        """The current membership of each partition. Read-only for callers."""
        self.wanted: dict[PartitionId, tuple[ReplicaId, ...]] = {}
        """The replicas that each partition should have. To change them, call the `want` method."""
        self._ends: dict[PartitionId, tuple[int, int]] = {}
        """For each partition, the last (epoch, index) of the replica log from which its current membership was read."""
        self._are_aligned = False
        """Whether all partitions are known to have their target members. Cached because `unaligned` runs ten times per second."""
        self.want(wanted)

    def want(self, wanted: Mapping[PartitionId, Sequence[ReplicaId]]) -> None:
        self.wanted = {partition: tuple(replicas) for partition, replicas in wanted.items()}
        self._are_aligned = False

    def find(self, ends: Mapping[PartitionId, LogEnd]) -> None:
        """Learn the members of partitions from the replica logs in one catalog file. `ends` describes the end of each log.

        A partition is skipped if its members are already known from its leader, or from a log that is at least as up to date.
        """
        for partition, end in ends.items():
            if end.membership.voters and end[:2] > self._ends.get(partition, (-1, 0)):
                self._record(partition, end.membership, end[:2])

    def hear(self, partition: PartitionId, membership: Membership) -> None:
        """Adopt the membership that a partition's leader has reported."""
        self._record(partition, membership, _FROM_LEADER)

    def unaligned(self) -> list[PartitionId]:
        """Return the partitions whose current members differ from their target members."""
        if self._are_aligned:
            return []
        found = [
            partition
            for partition, wanted in sorted(self.wanted.items())
            if not matches_target(self.known.get(partition), wanted)
        ]
        self._are_aligned = not found
        return found

    def _record(self, partition: PartitionId, membership: Membership, end: tuple[int, int]) -> None:
        self.known[partition], self._ends[partition] = membership, end
        self._are_aligned = False
