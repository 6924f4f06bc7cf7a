"""The current and the wanted members of each partition, as known to the replica host.

A leader's report is authoritative. Until a partition has a leader, its membership is taken from the best log found, as a leader
would do. A drive that was offline may list only former members, none of which could be assigned as leader.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from objstore.consensus import Membership, ReplicaId
from objstore.metadata.replicas.log import LogEnd
from objstore.metadata.replicas.plan import is_aligned
from objstore.model.names import PartitionId

__all__ = ["PartitionMembers"]

_TOLD: Final = (2**63, 0)
"""Where the log ends of which a leader has told: beyond all that can be found."""


class PartitionMembers:
    """The members of all partitions."""

    def __init__(self, wanted: Mapping[PartitionId, Sequence[ReplicaId]]) -> None:
        self.known: dict[PartitionId, Membership] = {}
        """Who they are. Changed by the methods below only."""
        self.wanted: dict[PartitionId, tuple[ReplicaId, ...]] = {}
        """Who is to hold them. Changed by `want` only."""
        self._ends: dict[PartitionId, tuple[int, int]] = {}
        """Where the log ended that says so."""
        self._are_aligned = False
        """No partition is known to have other members than those that are wanted; asked ten times a second."""
        self.want(wanted)

    def want(self, wanted: Mapping[PartitionId, Sequence[ReplicaId]]) -> None:
        """Change who is to hold them."""
        self.wanted = {partition: tuple(replicas) for partition, replicas in wanted.items()}
        self._are_aligned = False

    def find(self, ends: Mapping[PartitionId, LogEnd]) -> None:
        """Take what the logs of a file say, where nobody knows better."""
        for partition, end in ends.items():
            if end.membership.voters and end[:2] > self._ends.get(partition, (-1, 0)):
                self._note(partition, end.membership, end[:2])

    def hear(self, partition: PartitionId, membership: Membership) -> None:
        """Take what a leader tells."""
        self._note(partition, membership, _TOLD)

    def unaligned(self) -> list[PartitionId]:
        """Return the partitions whose replicas are not those that are wanted."""
        if self._are_aligned:
            return []
        found = [
            partition
            for partition, wanted in sorted(self.wanted.items())
            if not is_aligned(self.known.get(partition), wanted)
        ]
        self._are_aligned = not found
        return found

    def _note(self, partition: PartitionId, membership: Membership, end: tuple[int, int]) -> None:
        self.known[partition], self._ends[partition] = membership, end
        self._are_aligned = False
