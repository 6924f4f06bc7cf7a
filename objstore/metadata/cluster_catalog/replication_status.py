"""Replication status of the catalog: each leader reports which replicas have all committed entries.

A cluster node checks the status before it discards a catalog file, and operators check it before they shut a node down. A
node that shuts down uses it to let the followers catch up. A standalone node uses `replicas.hosting.discard_check` instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from time import monotonic
from typing import Final

import msgspec

from objstore.consensus import ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.cluster_catalog.discard_check import CopySources
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.replicas.hosting.discard_check import (
    SAMPLE_GAP_S,
    ReplicaProgress,
    read_progress,
)
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.model.names import NodeId, PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = [
    "REPLICATION_STATUS",
    "Holders",
    "ReplicationStatus",
    "ReplicationStatusBoard",
    "can_spare",
    "led_holders",
]

RETRY_S: Final = 0.5
LAG_MAX_S: Final = 1.0
"""How long a status check waits for a replica to store all committed log entries. After that, the replica counts as lagging."""


class Holders(msgspec.Struct, frozen=True, array_like=True):
    """The voters of a partition, and which of them have stored all committed log entries."""

    voters: tuple[ReplicaId, ...]
    complete: tuple[ReplicaId, ...]
    """The voters that have stored all committed log entries of the partition."""


class ReplicationStatus(msgspec.Struct, frozen=True, array_like=True):
    """The replication status that one node reports: its usable replicas, and the voters of the partitions that it leads."""

    usable: tuple[ReplicaId, ...]
    """The node's replicas that are in service."""
    led: dict[PartitionId, Holders]
    """For each partition that the node leads, its voters and which of them have stored all committed log entries."""
    down: tuple[NodeId, ...] = ()
    """The peers that the reporting node considers down. Nodes of older releases do not send this field."""


REPLICATION_STATUS: Final = Method[None, ReplicationStatus]("replicas.holdings", 3.0)


def can_spare(
    replica: ReplicaId, partitions_count: int, statuses: Sequence[ReplicationStatus]
) -> bool:
    """Return whether every partition keeps a majority of usable, up-to-date voters if the given replica is discarded."""
    others = {usable for each in statuses for usable in each.usable} - {replica}
    led: Mapping[PartitionId, Holders] = {
        p: holders for each in statuses for p, holders in each.led.items()
    }
    return len(led) >= partitions_count and all(
        replica not in holders.voters
        or has_majority(holders.voters, others.intersection(holders.complete))
        for holders in led.values()
    )


class ReplicationStatusBoard:
    """Reports this node's replication status, and collects that of its peers. Use it from one event loop."""

    def __init__(
        self, partitions: PartitionMap, host: NodeHost, peers: Sequence[RemoteNode]
    ) -> None:
        self._map = partitions
        self._host = host
        self._peers = peers
        self._sources = CopySources(host, peers)

    def register(self, router: Router) -> None:
        router.register(REPLICATION_STATUS, lambda _: self._local_status())
        self._sources.register(router)

    @property
    def partitions_count(self) -> int:
        """The number of metadata partitions in the cluster, or 0 until the first metadata ring is published."""
        return 0 if self._map.ring is None else self._map.ring.partitions_count

    @property
    def electorate(self) -> Collection[NodeId]:
        return self._map.electorate

    @property
    def node_id(self) -> NodeId:
        return self._map.node_id

    async def can_do_without(self, replica: ReplicaId, *, retry_timeout_s: float) -> bool:
        """Wait until the catalog file of `replica` can be discarded safely. Return False on timeout.

        Each partition in that file must keep a majority of voters that have all committed log entries. A partition that is
        unreadable in that file must also have an intact replica elsewhere.
        """
        until = monotonic() + retry_timeout_s
        while not await self._can_spare(replica):
            if monotonic() >= until:
                return False
            await asyncio.sleep(RETRY_S)
        return True

    async def _can_spare(self, replica: ReplicaId) -> bool:
        if not await self._sources.can_refill(replica):
            return False
        statuses = list((await self.collect()).values())
        return self._map.ring is not None and can_spare(replica, self.partitions_count, statuses)

    async def await_followers(self) -> None:
        """Wait until the voters on all nodes have the entries that are committed now. Call this before closing the replicas.

        Otherwise the last writes stay on a bare majority for as long as the cluster is stopped. A node waits for the leaders of
        its peers too, because it has their followers. Each leader gives up on a lagging voter after `LAG_MAX_S`.
        """
        await self.collect()

    async def collect(self) -> Mapping[NodeId, ReplicationStatus]:
        """Return the replication status of this node and of each peer that responds."""
        local, remote = await asyncio.gather(
            self._local_status(), REPLICATION_STATUS.broadcast(self._peers, None)
        )
        statuses = {peer.node_id: status for peer, status in remote.responses.items()}
        return statuses | {self._map.node_id: local}

    async def _local_status(self) -> ReplicationStatus:
        led = await led_holders(self._host, self.partitions_count)
        return ReplicationStatus(self._host.usable, led, self._host.down)


async def led_holders(host: ReplicaHost, partitions_count: int) -> dict[PartitionId, Holders]:
    """For each partition that `host` leads, return its voters and which of them have stored all committed log entries.

    Waits up to `LAG_MAX_S` for the voters to catch up, because under load some of them are always slightly behind.
    """
    served = [p for p in map(PartitionId, range(partitions_count)) if host.is_serving(p)]
    before = await read_progress(host, served)
    until = monotonic() + LAG_MAX_S
    led: dict[PartitionId, Holders] = {}
    while before is not None:
        await asyncio.sleep(SAMPLE_GAP_S)
        now = await read_progress(host, served)
        if now is None:
            break
        led = {p: _holders(before[p], progress) for p, progress in now.items()}
        if monotonic() > until or all(each.voters == each.complete for each in led.values()):
            break
    return led


def _holders(before: ReplicaProgress, now: ReplicaProgress) -> Holders:
    complete = (v for v, index in now.durable.items() if index >= before.commit_index)
    return Holders(tuple(now.durable), tuple(complete))
