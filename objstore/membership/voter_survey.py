"""Surveys of the groups that work by majority: catalog partitions, the control store and the coordinator's electorate."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.cluster.nodes import list_nodes
from objstore.cluster.rings import METADATA_RINGS, newest_ring
from objstore.consensus import ReplicaId
from objstore.membership.fault_tolerance import Survey
from objstore.membership.loss_limits import Place, Voters
from objstore.membership.redundancy import control_error
from objstore.metadata.catalog import Catalog
from objstore.metadata.coordinator.connectivity import Connectivity
from objstore.metadata.nodes.replication_status import (
    Holders,
    ReplicationStatus,
    ReplicationStatusBoard,
    led_holders,
)
from objstore.metadata.replicas.host import ReplicaHost
from objstore.model.errors import ObjstoreError
from objstore.model.names import NodeId, PartitionId
from objstore.placement import METADATA_PARTITIONS
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["ClusterSurvey", "survey_drives", "survey_one_drive"]

_HAS_REPAIRS: Final = Method[None, bool]("repair.pending", 3.0)
"""Returns whether the partitions that a node leads have entries in their repair queue."""
_LEADERLESS_S: Final = 2.0
"""How long a survey looks for a partition's leader. During a leadership transfer, no node reports the partition."""
_RETRY_S: Final = 0.2

_Led = Mapping[PartitionId, Holders]


async def has_repairs(catalog: Catalog) -> bool:
    try:
        return bool(await catalog.repairs(limit=1))
    except ObjstoreError:
        return True


async def survey_one_drive(catalog: Catalog, is_online: Callable[[], bool]) -> Survey:
    """Survey a standalone server whose catalog has no replicas."""
    home = (Place("catalog"),) if is_online() else ()
    return Survey([_group("catalog", 1, home)], await has_repairs(catalog))


async def survey_drives(
    control: ControlStore, catalog: Catalog, host: ReplicaHost, control_copies: Sequence[str]
) -> Survey:
    """Survey a standalone server with a replicated catalog. `control_copies` are the drives that vote in its control store."""
    usable = {store.replica: Place(store.replica) for store in host.stores if store.is_usable}
    collect = partial(led_holders, host, METADATA_PARTITIONS)
    voters = await _partitions(control, await _completed(await collect(), collect), usable)
    copies = tuple(Place(drive) for drive in control_copies if drive in usable)
    voters.add(_group("control store", len(control_copies), copies))
    return Survey(voters, await has_repairs(catalog))


@dataclass(frozen=True)
class ClusterSurvey:
    """Surveys a cluster. A node that does not respond counts as offline."""

    control: ControlStore
    catalog: Catalog
    replication: ReplicationStatusBoard
    peers: Sequence[RemoteNode]
    etcd_members: Callable[[], Awaitable[Mapping[str, bool]]]
    """Returns whether each etcd member serves, by the address of its node. Empty for an external etcd."""

    def register(self, router: Router) -> None:
        router.register(_HAS_REPAIRS, lambda _: has_repairs(self.catalog))

    async def run(self) -> Survey:
        statuses, members, error, is_repairing = await asyncio.gather(
            self.replication.collect(),
            self.etcd_members(),
            control_error(self.control),
            self._has_repairs(),
        )
        cut_off = _cover(Connectivity({n: s.down for n, s in statuses.items()}).cut_links())
        records = await list_nodes(self.control)
        nodes = {
            node: Place(node=node, zone=records[node].zone)
            for node in (statuses.keys() & records.keys()) - cut_off
        }
        usable = {r: nodes[n]._replace(drive=r) for n in nodes for r in statuses[n].usable}
        led = await _completed(_led_in(statuses), self._led)
        voters = await _partitions(self.control, led, usable)
        electorate = self.replication.electorate
        electing = tuple(place for node, place in nodes.items() if node in electorate)
        voters.add(_group("coordinator", len(electorate), electing)._replace(holds_data=False))
        # A member is lost with the one drive of its node that has its files.
        serving = tuple(
            place._replace(drive=node)
            for node, place in nodes.items()
            if members.get(records[node].address)
        )
        if members:
            voters.add(_group("etcd", len(members), serving))
        if error:
            voters.add(Voters("etcd", 1, (), (), holds_data=False))
        return Survey(voters, is_repairing, cut_off)

    async def _led(self) -> _Led:
        return _led_in(await self.replication.collect())

    async def _has_repairs(self) -> bool:
        """An older node cannot report its queue, which therefore counts as not empty."""
        responses, errors = await _HAS_REPAIRS.broadcast(self.peers, None)
        is_unknown = any(peer.is_connected for peer in errors)
        return is_unknown or any(responses.values()) or await has_repairs(self.catalog)


def _led_in(statuses: Mapping[NodeId, ReplicationStatus]) -> _Led:
    return {p: holders for status in statuses.values() for p, holders in status.led.items()}


async def _completed(led: _Led, collect: Callable[[], Awaitable[_Led]]) -> _Led:
    """Collect the leaders' reports again until each partition has one, or the time is up."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_LEADERLESS_S):
            while len(led) < METADATA_PARTITIONS:
                await asyncio.sleep(_RETRY_S)
                led = {**led, **await collect()}
    return led


def _group(component: str, size: int, online: tuple[Place, ...]) -> Voters:
    return Voters(component, size, online, online if 2 * len(online) > size else ())


async def _partitions(
    control: ControlStore, led: _Led, usable: Mapping[ReplicaId, Place]
) -> set[Voters]:
    """Return the voters of all partitions. For one without a leader, the metadata ring names them."""

    def places(replicas: Iterable[ReplicaId]) -> tuple[Place, ...]:
        return tuple(sorted(usable[replica] for replica in replicas if replica in usable))

    known = list(led.values())
    if len(led) < METADATA_PARTITIONS and (ring := await newest_ring(control, METADATA_RINGS)):
        missing = set(map(PartitionId, range(ring.partitions_count))).difference(led)
        known += [Holders(tuple(map(ReplicaId, ring.homes(p))), ()) for p in missing]
    return {Voters("catalog", len(h.voters), places(h.voters), places(h.complete)) for h in known}


def _cover(links: set[tuple[NodeId, NodeId]]) -> set[NodeId]:
    """Return few nodes that include an end of every cut link. `links` has both directions."""
    nodes: set[NodeId] = set()
    while left := sorted(link for link in links if nodes.isdisjoint(link)):
        nodes.add(Counter(node for node, _ in left).most_common(1)[0][0])
    return nodes
