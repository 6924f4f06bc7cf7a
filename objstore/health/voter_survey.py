"""Surveys of the groups that work by majority: catalog partitions, the control store and the coordinator's electorate."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from objstore.cluster.control.keys import HEALTH_PROBE_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_twins import read_twins
from objstore.cluster.nodes import REMOVED, list_nodes
from objstore.cluster.stored_rings import METADATA_RINGS, newest_ring
from objstore.consensus import ReplicaId
from objstore.consensus.quorum import majority_size
from objstore.health.fault_tolerance import Survey
from objstore.health.loss_limits import Voters
from objstore.metadata.catalog import Catalog
from objstore.metadata.cluster_catalog.replication_status import (
    Holders,
    ReplicationStatus,
    ReplicationStatusBoard,
    led_holders,
)
from objstore.metadata.coordinator.connectivity import Connectivity
from objstore.metadata.replicas.hosting.host import ReplicaHost
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.names import NodeId, PartitionId
from objstore.model.objects import Extent
from objstore.placement import METADATA_PARTITIONS
from objstore.replication.quorums import Place
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = [
    "ClusterSurvey",
    "cut_off_nodes",
    "led_in",
    "partition_voters",
    "survey_drives",
    "survey_one_drive",
    "voting_group",
]

_HAS_REPAIRS: Final = Method[None, bool]("repair.pending", 3.0)
"""Returns whether the partitions that a node leads have entries in their repair queue. It is for and from older nodes."""
_QUEUE: Final = Method[None, tuple[Extent, ...] | None]("repair.queue", 3.0)
"""Returns the extents in those queues, or None if there are too many or they cannot be read."""
_QUEUED_MAX: Final = 256
_MISPLACED_MAX: Final = 4096
_PROBE_S: Final = 4.0
_LEADERLESS_S: Final = 2.0
"""How long a survey looks for a partition's leader. During a leadership transfer, no node reports the partition."""
_RETRY_S: Final = 0.2

_Led = Mapping[PartitionId, Holders]


async def _short_queue(catalog: Catalog, limit: int = _QUEUED_MAX) -> tuple[Extent, ...] | None:
    try:
        extents = tuple(item.extent for _, item in await catalog.repairs(limit=limit + 1))
    except ObjstoreError:
        return None
    is_short = (
        len(extents) <= limit and sum(len(one.misplaced) for one in extents) <= _MISPLACED_MAX
    )
    return extents if is_short else None


async def survey_one_drive(catalog: Catalog, is_online: Callable[[], bool]) -> Survey:
    """Survey a standalone server whose catalog has no replicas."""
    home = (Place("catalog"),) if is_online() else ()
    return Survey([voting_group("catalog", 1, home)], await _short_queue(catalog))


async def survey_drives(
    control: ControlStore, catalog: Catalog, host: ReplicaHost, control_copies: Sequence[str]
) -> Survey:
    """Survey a standalone server with a replicated catalog. `control_copies` are the drives that vote in its control store."""
    usable = {store.replica for store in host.stores if store.is_usable}
    full = {store.replica for store in host.stores if store.is_full and store.failure is None}
    online = {replica: Place(replica) for replica in usable | full}

    async def collect() -> _Led:
        led = await led_holders(host, METADATA_PARTITIONS)
        if not full:
            return led
        # A leader on a full drive serves reads, but no partition's progress is reported then.
        served = filter(host.is_serving, map(PartitionId, range(METADATA_PARTITIONS)))
        known = {p: led.get(p) or Holders(tuple(host.voters_of(p)), ()) for p in served}
        return {p: _serving(holders, usable, full) for p, holders in known.items()}

    voters = await _partitions(control, await _completed(await collect(), collect), online)
    members = tuple(map(ReplicaId, control_copies))
    copies = partition_voters(_serving(Holders(members, members), usable, full), online)
    voters.append(copies._replace(component="control store"))
    return Survey(voters, await _short_queue(catalog), full=full)


def _serving(
    holders: Holders, usable: Collection[ReplicaId], full: Collection[ReplicaId]
) -> Holders:
    """Choose the current voters of a group that serves reads.

    Voters on `full` drives, or of unknown progress, only complete the majority: they show that reads work now, but not that
    they survive another loss.
    """
    current = [voter for voter in holders.complete if voter in usable]
    others = [
        v for kind in (usable, full) for v in holders.voters if v in kind and v not in current
    ]
    needed = majority_size(len(holders.voters))
    current += others[: max(0, needed - len(current))]
    return Holders(holders.voters, tuple(current) if len(current) >= needed else ())


@dataclass(frozen=True)
class ClusterSurvey:
    """Surveys a cluster. A node that does not respond counts as offline."""

    control: ControlStore
    catalog: Catalog
    replication: ReplicationStatusBoard
    peers: Sequence[RemoteNode]
    etcd_members: Callable[[], Awaitable[Mapping[str, bool]]]
    """Returns whether each etcd member serves, by the address of its node. Empty for an external etcd."""
    mirror_copies: Callable[[], Awaitable[int]] = lambda: asyncio.sleep(0, 0)
    """Returns how many drives of a node hold the mirror from which the nodes rebuild etcd, or 0 if they would not."""

    def register(self, router: Router) -> None:
        async def has_repairs(_request: None) -> bool:
            return await _short_queue(self.catalog, 0) is None

        router.register(_HAS_REPAIRS, has_repairs)
        router.register(_QUEUE, lambda _: _short_queue(self.catalog))

    async def run(self) -> Survey:
        statuses, members, copies, error, queue = await asyncio.gather(
            self.replication.collect(),
            self.etcd_members(),
            self.mirror_copies(),
            _control_error(self.control),
            self._queue(),
        )
        records = await list_nodes(self.control)
        # The other nodes report a removed node as down, which is no cut link.
        removed = {node for node, record in records.items() if record.out == REMOVED}
        cut_off = cut_off_nodes({n: status for n, status in statuses.items() if n not in removed})
        nodes = {
            node: Place(node=node, zone=records[node].zone)
            for node in (statuses.keys() & records.keys()) - cut_off - removed
        }
        usable = {r: nodes[n]._replace(drive=r) for n in nodes for r in statuses[n].usable}
        led = await _completed(led_in(statuses), self._led)
        voters = await _partitions(self.control, led, usable)
        electorate = self.replication.electorate
        electing = tuple(place for node, place in nodes.items() if node in electorate)
        voters.append(
            voting_group("coordinator", len(electorate), electing)._replace(holds_data=False)
        )
        # A member is lost with the one drive of its node that has its files.
        serving = tuple(
            place._replace(drive=node)
            for node, place in nodes.items()
            if members.get(records[node].address)
        )
        if members:
            twins = {ReplicaId(drive) for drive in await read_twins(self.control)}
            independent = ([r for r in statuses[n].usable if r not in twins] for n in nodes)
            mirrors = tuple(usable[r] for replicas in independent for r in replicas[:copies])
            voters.append(voting_group("etcd", len(members), serving)._replace(mirrors=mirrors))
        if error:
            voters.append(Voters("etcd", 1, (), (), holds_data=False))
        return Survey(voters, queue, cut_off, error, len(statuses[self.replication.node_id].led))

    async def leader_reports(self) -> _Led:
        """Return the voters of each catalog partition that has a leader."""
        return await _completed(await self._led(), self._led)

    async def _led(self) -> _Led:
        return led_in(await self.replication.collect())

    async def _queue(self) -> tuple[Extent, ...] | None:
        """Return the repair queues of all nodes. An older node can only report that its queue is empty."""
        responses, errors = await _QUEUE.broadcast(self.peers, None)
        older, silent = await _HAS_REPAIRS.broadcast([p for p in errors if p.is_connected], None)
        queues = [*responses.values(), await _short_queue(self.catalog)]
        if silent or any(older.values()) or None in queues:
            return None
        return tuple(extent for queue in queues for extent in queue or ())


async def _control_error(control: ControlStore) -> str:
    """Send a write whose condition is never true. It changes nothing, but needs a quorum and free space.

    The write is repeated, because etcd fails the writes that are in progress when it loses a member or elects a leader.
    """
    message = "etcd does not respond"
    with suppress(TimeoutError):
        async with asyncio.timeout(_PROBE_S):
            while True:
                try:
                    await control.put(HEALTH_PROBE_KEY, b"", expected_revision=1)
                except ObjstoreError as error:
                    message = error.message
                    # The subclasses name lasting causes, such as a full etcd.
                    if type(error) is not Unavailable:
                        break
                else:
                    return ""
                await asyncio.sleep(_RETRY_S)
    return message


def led_in(statuses: Mapping[NodeId, ReplicationStatus]) -> _Led:
    return {p: holders for status in statuses.values() for p, holders in status.led.items()}


async def _completed(led: _Led, collect: Callable[[], Awaitable[_Led]]) -> _Led:
    """Collect the leaders' reports again until each partition has one, or the time is up."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_LEADERLESS_S):
            while len(led) < METADATA_PARTITIONS:
                await asyncio.sleep(_RETRY_S)
                led = {**led, **await collect()}
    return led


def voting_group(component: str, size: int, online: tuple[Place, ...]) -> Voters:
    return Voters(component, size, online, online if 2 * len(online) > size else ())


async def _partitions(
    control: ControlStore, led: _Led, usable: Mapping[ReplicaId, Place]
) -> list[Voters]:
    """Return the voters of all partitions. For one without a leader, the metadata ring names them."""
    known = [led[partition] for partition in sorted(led)]
    if len(led) < METADATA_PARTITIONS and (ring := await newest_ring(control, METADATA_RINGS)):
        missing = set(map(PartitionId, range(ring.partitions_count))).difference(led)
        known += [Holders(tuple(map(ReplicaId, ring.homes(p))), ()) for p in missing]
    return [partition_voters(holders, usable) for holders in known]


def partition_voters(holders: Holders, usable: Mapping[ReplicaId, Place]) -> Voters:
    online, current = (
        tuple(usable[r] for r in of if r in usable) for of in (holders.voters, holders.complete)
    )
    return Voters("catalog", len(holders.voters), online, current)


def cut_off_nodes(statuses: Mapping[NodeId, ReplicationStatus]) -> set[NodeId]:
    """Return few nodes that include an end of every cut link."""
    links = Connectivity({node: status.down for node, status in statuses.items()}).cut_links()
    nodes: set[NodeId] = set()
    while left := sorted(link for link in links if nodes.isdisjoint(link)):
        nodes.add(Counter(node for node, _ in left).most_common(1)[0][0])
    return nodes
