"""Replication status of the catalog: each leader reports which replicas have all committed entries.

It is checked before a store is emptied, and by operators before they shut a node down. `objstore.metadata.replicas.survey` does
the same on a standalone node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Final

import msgspec

from objstore.consensus import ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.nodes.host import NodeHost
from objstore.metadata.nodes.partition_map import PartitionMap
from objstore.metadata.replicas.plan import survives_any
from objstore.metadata.replicas.survey import ON_THE_WAY_S, ReplicaProgress, standings
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = [
    "REPLICATION_STATUS",
    "Holders",
    "ReplicationStatus",
    "ReplicationStatusBoard",
    "can_spare",
    "surviving",
]

RETRY_S: Final = 0.5
BEHIND_S: Final = 1.0
"""Who needs longer for what is committed does not have everything."""


class Holders(msgspec.Struct, frozen=True, array_like=True):
    """Who has a partition."""

    voters: tuple[ReplicaId, ...]
    complete: tuple[ReplicaId, ...]
    """Those of them that have all that is committed."""


class ReplicationStatus(msgspec.Struct, frozen=True, array_like=True):
    """What one node knows."""

    usable: tuple[ReplicaId, ...]
    """Its own replicas that are in order."""
    led: dict[PartitionId, Holders]
    """Of the partitions that are led there."""


REPLICATION_STATUS: Final = Method[None, ReplicationStatus]("replicas.holdings", 3.0)


def can_spare(
    replica: ReplicaId, partitions_count: int, statuses: Sequence[ReplicationStatus]
) -> bool:
    """Tell whether each partition keeps a majority that has everything, and can be asked, without a replica. Pure."""
    others = {usable for each in statuses for usable in each.usable} - {replica}
    led: Mapping[PartitionId, Holders] = {
        p: holders for each in statuses for p, holders in each.led.items()
    }
    return len(led) >= partitions_count and all(
        replica not in holders.voters
        or has_majority(holders.voters, others.intersection(holders.complete))
        for holders in led.values()
    )


def surviving(leaders: Sequence[ReplicationStatus], statuses: Sequence[ReplicationStatus]) -> int:
    """Count the partitions of some leaders that go on whichever node is lost next. Pure.

    A replica counts that is in order and has everything: one on a new drive is a voter before that.
    """
    nodes = {
        usable: str(number) for number, each in enumerate(statuses, 1) for usable in each.usable
    }
    led = {partition: holders for each in leaders for partition, holders in each.led.items()}

    def is_safe(holders: Holders) -> bool:
        complete = holders.complete
        return survives_any(holders.voters, lambda v: nodes.get(v, "") if v in complete else "")

    return sum(map(is_safe, led.values()))


class ReplicationStatusBoard:
    """One node's part. Use from one event loop."""

    def __init__(
        self, partitions: PartitionMap, host: NodeHost, peers: Sequence[RemoteNode]
    ) -> None:
        self._map = partitions
        self._host = host
        self._peers = peers

    def register(self, router: Router) -> None:
        router.register(REPLICATION_STATUS, lambda _: self._local_status())

    @property
    def partitions_count(self) -> int:
        """How many partitions the catalogue has, wherever they are."""
        return 0 if self._map.ring is None else self._map.ring.partitions_count

    async def surviving(self, *, is_local: bool = False) -> int:
        """Count the partitions that go on whichever node is lost next: all of them, or those that are led here."""
        statuses = await self._collect()
        return surviving(statuses[:1] if is_local else statuses, statuses)

    async def can_do_without(self, replica: ReplicaId, *, retry_timeout_s: float) -> bool:
        """Tell whether nothing that is committed would lack a majority without a replica; waits so long for that."""
        until = monotonic() + retry_timeout_s
        while not await self._can_spare(replica):
            if monotonic() >= until:
                return False
            await asyncio.sleep(RETRY_S)
        return True

    async def _can_spare(self, replica: ReplicaId) -> bool:
        statuses = await self._collect()
        return self._map.ring is not None and can_spare(replica, self.partitions_count, statuses)

    async def _collect(self) -> Sequence[ReplicationStatus]:
        """Return the status of this node, followed by those of the peers that respond."""
        local, remote = await asyncio.gather(
            self._local_status(), REPLICATION_STATUS.broadcast(self._peers, None)
        )
        return [local, *remote.responses.values()]

    async def _local_status(self) -> ReplicationStatus:
        """Look until everybody has what was committed at the first look: under load some are always a little behind."""
        partitions = map(PartitionId, range(self.partitions_count))
        served = [p for p in partitions if self._host.is_serving(p)]
        before = await standings(self._host, served)
        until = monotonic() + BEHIND_S
        led: dict[PartitionId, Holders] = {}
        while before is not None:
            await asyncio.sleep(ON_THE_WAY_S)
            now = await standings(self._host, served)
            if now is None:
                break
            led = {p: _holders(before[p], standing) for p, standing in now.items()}
            if monotonic() > until or all(each.voters == each.complete for each in led.values()):
                break
        return ReplicationStatus(self._host.usable, led)


def _holders(before: ReplicaProgress, now: ReplicaProgress) -> Holders:
    complete = (v for v, index in now.durable.items() if index >= before.commit_index)
    return Holders(tuple(now.durable), tuple(complete))
