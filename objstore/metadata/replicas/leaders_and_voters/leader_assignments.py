"""Leader assignments of all partitions, stored as one control store item and updated by compare-and-set.

An epoch is issued only once, because it is written to the control store before any replica learns of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.cluster.control.keys import LEADERS_KEY
from objstore.cluster.control.store import ControlStore
from objstore.consensus import NO_REPLICA, Epoch, ReplicaId
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.errors import OperationAborted
from objstore.model.names import PartitionId
from objstore.model.versioned import RecordCodec

__all__ = ["LeaderAssignment", "LeaderAssignments", "decode_assignments"]


class LeaderAssignment(msgspec.Struct, frozen=True, array_like=True):
    """The replica that is assigned to lead a partition, and the epoch (like a Raft term) for which it is assigned."""

    epoch: Epoch = Epoch(0)
    leader: ReplicaId = NO_REPLICA


_CODEC: Final[RecordCodec[tuple[LeaderAssignment, ...]]] = RecordCodec(
    tuple[LeaderAssignment, ...], version=1
)


def decode_assignments(value: bytes) -> tuple[LeaderAssignment, ...]:
    """Decode the control store item into the assignments, indexed by partition."""
    return _CODEC.decode(value)


class LeaderAssignments:
    """The leader assignments in the control store, as this process last read or wrote them."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self._revision = 0
        self._assignments = [LeaderAssignment()] * PARTITIONS_COUNT

    def __getitem__(self, partition: PartitionId) -> LeaderAssignment:
        return self._assignments[partition]

    async def load(self) -> None:
        item = await self._control.get(LEADERS_KEY)
        if item is not None:
            self._assignments = list(decode_assignments(item.value))
            self._revision = item.revision

    async def assign(
        self, leaders: Mapping[PartitionId, ReplicaId], *, above: Mapping[PartitionId, Epoch]
    ) -> dict[PartitionId, LeaderAssignment]:
        """Write new partition leaders to the control store, each with a new epoch, and return the assignments.

        A new epoch is higher than the partition's previous one, and higher than `above[partition]` if that is given.

        Raises `Unavailable`, or `OperationAborted` if another process has changed the assignments in the meantime.
        """
        fresh = {
            partition: LeaderAssignment(
                Epoch(max(self._assignments[partition].epoch, above.get(partition, 0)) + 1), leader
            )
            for partition, leader in leaders.items()
        }
        assignments = list(self._assignments)
        for partition, name in fresh.items():
            assignments[partition] = name
        revision = await self._control.put(
            LEADERS_KEY, _CODEC.encode(tuple(assignments)), expected_revision=self._revision
        )
        if revision is None:
            await self.load()
            raise OperationAborted("another coordinator changed the leader assignments")
        self._assignments, self._revision = assignments, revision
        return fresh
