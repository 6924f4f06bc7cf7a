"""Leader assignments of all partitions, stored as one control store item and updated by compare-and-set.

An epoch is issued only once, because it is written to the control store before any replica learns of it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.consensus import NO_REPLICA, Epoch, ReplicaId
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.errors import OperationAborted
from objstore.model.names import PartitionId
from objstore.model.versioned import RecordCodec

__all__ = ["KEY", "LeaderAssignment", "LeaderAssignments", "decode_assignments"]

KEY: Final = "metadata/leaders"


class LeaderAssignment(msgspec.Struct, frozen=True, array_like=True):
    """An epoch of a partition, and the replica assigned to lead it."""

    epoch: Epoch = Epoch(0)
    leader: ReplicaId = NO_REPLICA


_CODEC: Final[RecordCodec[tuple[LeaderAssignment, ...]]] = RecordCodec(
    tuple[LeaderAssignment, ...], version=1
)


def decode_assignments(value: bytes) -> tuple[LeaderAssignment, ...]:
    """Return the names in the item, by partition."""
    return _CODEC.decode(value)


class LeaderAssignments:
    """The leader assignments in the control store, as this process last read or wrote them."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control
        self._revision = 0
        self._names = [LeaderAssignment()] * PARTITIONS_COUNT

    def __getitem__(self, partition: PartitionId) -> LeaderAssignment:
        return self._names[partition]

    async def load(self) -> None:
        """Read the item."""
        item = await self._control.get(KEY)
        if item is not None:
            self._names = list(decode_assignments(item.value))
            self._revision = item.revision

    async def name(
        self, leaders: Mapping[PartitionId, ReplicaId], *, above: Mapping[PartitionId, Epoch]
    ) -> dict[PartitionId, LeaderAssignment]:
        """Hand out a new epoch to each of these leaders, higher than all before and than `above`.

        Raises `Unavailable`, and `OperationAborted` where another process has named leaders meanwhile.
        """
        fresh = {
            partition: LeaderAssignment(
                Epoch(max(self._names[partition].epoch, above.get(partition, 0)) + 1), leader
            )
            for partition, leader in leaders.items()
        }
        names = list(self._names)
        for partition, name in fresh.items():
            names[partition] = name
        revision = await self._control.put(
            KEY, _CODEC.encode(tuple(names)), expected_revision=self._revision
        )
        if revision is None:
            await self.load()
            raise OperationAborted("another coordinator changed the leader assignments")
        self._names, self._revision = names, revision
        return fresh
