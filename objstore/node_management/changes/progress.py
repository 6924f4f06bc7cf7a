"""The progress of a change of nodes: whether the shards, the catalog replicas and the etcd members have moved.

The cluster is compared with its node records and not with its rings, because a ring is published some time after a change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

from objstore.cluster.control.keys import SHRUNK_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import DRAINED, NodeRecord, list_nodes
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.ring_builder import cluster_metadata_ring, older_nodes
from objstore.cluster.stored_rings import (
    DATA_RINGS,
    METADATA_RINGS,
    PlacementError,
    is_balanced,
    newest_ring,
)
from objstore.health.layout_change_drawbacks import Rings
from objstore.metadata.cluster_catalog.replication_status import Holders
from objstore.metadata.replicas.leaders_and_voters.partition_plan import VOTERS_MIN
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.names import NodeId, PartitionId
from objstore.model.plural import counted
from objstore.node_management.changes.risks import offline_nodes
from objstore.placement import Ring, active_drives, count_nodes
from objstore.replication.data_rings import RingChange, wanted_ring
from objstore.replication.ring_publishing import require_safe

__all__ = [
    "ChangeProgress",
    "EtcdMembers",
    "Progress",
    "is_shrunk",
    "partitions_left",
    "record_shrinking",
    "tiebreakers",
]

_LOOKUP_S: Final = 4.0
_PAIR: Final = 2


class EtcdMembers(Protocol):
    """The members of the managed etcd."""

    async def addresses(self) -> Collection[str]:
        """Return the addresses of the nodes that run a member."""
        ...

    async def remove(self, address: str) -> tuple[str, ...]:
        """Remove the member at an address, and return the others."""
        ...


class Progress(NamedTuple):
    """How far a cluster is from the layout that its node records call for."""

    are_shards_in_place: bool
    """The rebalance to the newest data ring has ended."""
    catalog_partitions_left: int
    unfinished: tuple[str, ...]
    """What has yet to happen, apart from moving shards."""

    @property
    def is_in_place(self) -> bool:
        return self.are_shards_in_place and not self.unfinished


@dataclass(frozen=True)
class ChangeProgress:
    """Measures the progress. It changes nothing."""

    control: ControlStore
    views: Callable[[], Sequence[NodeView]]
    leader_reports: Callable[[], Awaitable[Mapping[PartitionId, Holders]]]
    """Returns the voters of each catalog partition that has a leader."""
    etcd: EtcdMembers | None
    """None for an external etcd."""

    async def current_rings(self) -> Rings:
        data = await newest_ring(self.control, DATA_RINGS)
        if data is None:
            raise Unavailable("the cluster has no data ring yet")
        return Rings(data, await newest_ring(self.control, METADATA_RINGS))

    async def wanted_rings(
        self, current: Rings, change: Callable[[NodeRecord], NodeRecord] = lambda record: record
    ) -> Rings:
        """Return the rings that the node records call for after a `change`. Raises `PlacementError`."""
        data = await wanted_ring(self.control, current.data, RingChange(node=change))
        catalog = None
        if current.catalog is not None:
            listed = [view.address for view in self.views()]
            catalog = await cluster_metadata_ring(
                self.control, current.catalog, listed, change, is_dry_run=True
            )
        return Rings(data or current.data, catalog or current.catalog)

    async def measure(self) -> Progress:
        records = tuple((await list_nodes(self.control)).values())
        current = wanted = await self.current_rings()
        unfinished = []
        try:
            wanted = await self.wanted_rings(current)
            if active_drives(wanted.data.members) != active_drives(current.data.members):
                await require_safe(self.control, DATA_RINGS, current.data, wanted.data)
                unfinished.append(
                    "the ring for the current nodes and drives is about to be published"
                )
        except PlacementError as error:
            unfinished.append(error.message)
        left = 0
        if wanted.catalog is not None:
            offline = offline_nodes(records, self.views())
            left = partitions_left(wanted.catalog, await self.leader_reports(), offline)
        if left:
            unfinished.append(f"the catalog is not balanced yet: {counted(left, 'partition')} left")
            unfinished += await self._catalog_obstacles(current.catalog, wanted.catalog)
            is_alone = count_nodes(wanted.data.members) == 1
            if is_alone and (older := [record.address for record in older_nodes(records)]):
                unfinished.append(
                    f"upgrade {' and '.join(older)}: earlier releases do not move the catalog to one node"
                )
        unfinished += [f"etcd is moving off {each}" for each in await self._leaving_etcd(records)]
        are_shards_in_place = await is_balanced(self.control, current.data.version)
        return Progress(are_shards_in_place, left, tuple(unfinished))

    async def _catalog_obstacles(self, current: Ring | None, wanted: Ring | None) -> list[str]:
        """Return why the coordinator does not publish the metadata ring `wanted`, if anything prevents that."""
        if wanted is not None and wanted is not current:
            try:
                await require_safe(self.control, METADATA_RINGS, current, wanted)
            except PlacementError as error:
                return [error.message]
        return []

    async def etcd_nodes(self) -> Collection[str] | None:
        """Return the addresses of the nodes with a member of the managed etcd, or None if they are not known."""
        if self.etcd is not None:
            with suppress(TimeoutError, ObjstoreError):
                async with asyncio.timeout(_LOOKUP_S):
                    return await self.etcd.addresses()
        return None

    async def _leaving_etcd(self, records: Sequence[NodeRecord]) -> list[str]:
        """Return the drained nodes that etcd may still need. With several data nodes, it needs no minority of its members."""
        drained = sorted(record.address for record in records if record.out == DRAINED)
        has_one_node = sum(record.is_data_node for record in records) == 1
        if self.etcd is None or not drained:
            return []
        members = await self.etcd_nodes()
        if members is None:
            return drained
        leaving = [address for address in drained if address in members]
        return leaving if has_one_node or 2 * len(leaving) >= len(members) else []


def partitions_left(
    wanted: Ring, led: Mapping[PartitionId, Holders], offline: Collection[NodeId]
) -> int:
    """Count the catalog partitions whose voters are not those of the metadata ring `wanted`.

    `led` has the reports of the leaders. A partition without a report counts, because nothing shows where its replicas are.
    """
    online = {member.drive for member in wanted.members if member.node not in offline}

    def is_in_place(partition: PartitionId) -> bool:
        if partition not in led:
            return False
        voters: set[str] = set(led[partition].voters)
        homes: set[str] = set(wanted.homes(partition))
        # While a node with two of five replicas is offline, the leader takes their votes away (`plan.to_demote`).
        is_demoted = len(voters) == VOTERS_MIN == len(homes) - 2 and voters == homes & online
        return voters == homes or is_demoted

    partitions = map(PartitionId, range(wanted.partitions_count))
    return sum(not is_in_place(partition) for partition in partitions)


def tiebreakers(records: Sequence[NodeRecord], wanted: Ring) -> list[str]:
    """Return the drained nodes that keep catalog replicas, because too few other nodes remain for a majority without one."""
    placed = {member.node for member in wanted.members}
    return sorted(one.address for one in records if one.out == DRAINED and one.node_id in placed)


async def record_shrinking(control: ControlStore) -> None:
    """Record that an operator has chosen the current data nodes, by draining and removing another."""
    await control.put(SHRUNK_KEY, _data_node_ids((await list_nodes(control)).values()))


async def is_shrunk(control: ControlStore, records: Sequence[NodeRecord]) -> bool:
    """Return whether a drain has left too few nodes to survive the loss of one. A cluster that has lost nodes is not shrunk."""
    staying = [record for record in records if record.is_data_node]
    has_one_storage_node = sum(record.is_storage for record in staying) == 1
    if any(record.out == DRAINED for record in records):
        return has_one_storage_node  # Beside two others, a drained node is still a tiebreaker.
    items = await control.list(SHRUNK_KEY)
    is_unchanged = bool(items) and items[0].value == _data_node_ids(records)
    return is_unchanged and (has_one_storage_node or len(staying) == _PAIR)


def _data_node_ids(records: Iterable[NodeRecord]) -> bytes:
    return " ".join(sorted(record.node_id for record in records if record.is_data_node)).encode()
