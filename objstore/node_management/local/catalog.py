"""The catalog of a cluster node: opens a store on each local drive, and publishes the metadata ring as the coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.cluster.failure_detector import Health
from objstore.cluster.nodes import list_nodes
from objstore.cluster.peers.peers import Peers
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.large_pages import permit_large_pages
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED, nodes_without_replicas
from objstore.node_management.local.drive_rollback import (
    rebuild_if_rolled_back,
    register_acknowledged,
)
from objstore.node_management.local.packing_level import grant_on_request, initial_permit
from objstore.node_management.local.replicas import LocalReplicas
from objstore.observability.readiness import Readiness
from objstore.placement import Ring
from objstore.replication.ring_publishing import NodeChange, publish_safe_changes
from objstore.rpc.client import RemoteNode
from objstore.runtime.tasks import supervised

__all__ = ["open_catalog", "publisher", "startup_step"]

_LOOK_S: Final = 0.1


async def open_catalog(
    stack: AsyncExitStack,
    control: EtcdMirror,
    patient: ControlStore,
    sites: DataDirectories,
    peers: Peers,
    readiness: Readiness,
) -> LocalReplicas:
    """Open the stores of this node and run them until the stack closes. Returns once every partition has an assigned leader."""
    node = CatalogNode(
        control,
        sites.node_id,
        peers.others,
        lambda name: peers.watch.health(name) >= Health.DOWN,
    )
    peers.watch.on_change = lambda _transition: node.coordination.wake()
    stack.push_async_callback(node.close)
    requested = asyncio.Event()
    permit = await initial_permit(control, requested)
    replicas = LocalReplicas(node, patient, sites, permit)
    replicas.allows_large_pages = await permit_large_pages(patient, sites.listed)
    granting = supervised().add(
        partial(grant_on_request, permit, control, requested), may_return=True
    )
    await stack.enter_async_context(granting)
    stack.push_async_callback(replicas.close)
    stores = await replicas.open()
    logs = {store.replica: store.log_ends for store in stores}
    await rebuild_if_rolled_back(patient, peers.others, logs, [site.slot for site in sites.listed])
    register_acknowledged(peers.router, node.host, node.transport.leader_commits)
    node.register(peers.router)
    replicas.register(peers.router)
    jobs = [publisher(lambda: peers.addresses)]
    await stack.enter_async_context(supervised(partial(node.run, jobs)))
    await node.map.loaded()
    for store in stores:
        node.host.add(store)

    async def wait_until(is_done: Callable[[], bool]) -> None:
        while not is_done():
            readiness.step = await startup_step(control, node.map.ring, peers.others)
            await node.map.wait_for_change(_LOOK_S)

    await wait_until(node.map.has_ring.is_set)
    await node.found(patient)
    await wait_until(lambda: node.map.has_all_leaders)
    readiness.add_check("catalogue", node.availability.problem)
    readiness.add_notice("catalogue", node.availability.notice)
    if stores:
        stack.push_async_callback(node.replication_status.await_followers)
    return replicas


async def startup_step(
    control: ControlStore, ring: Ring | None, peers: Sequence[RemoteNode]
) -> str:
    """Return what a starting node waits for while partitions have no leader."""
    records = await list_nodes(control)
    if ring is None:
        registered = {record.address for record in records.values()}
        missing = [peer.address for peer in peers if peer.address not in registered]
    elif await control.list(FOUNDED):
        missing = []
    else:
        founders = await nodes_without_replicas(control, ring)
        missing = [records[node].address if node in records else node for node in founders]
    if not missing:
        return "waiting for the coordinator to assign the catalog leaders, which needs etcd and a majority of the nodes"
    return f"waiting for {', '.join(sorted(missing))} to create the catalog of the new cluster: start the missing nodes"


def publisher(
    addresses: Callable[[], Sequence[str]],
) -> Callable[[ControlStore], Coroutine[None, None, None]]:
    """Return the coordinator job that publishes the metadata ring. `addresses` lists all nodes, including this one."""
    checked: tuple[int, Sequence[str]] | None = None

    async def publish(control: ControlStore) -> None:
        nonlocal checked
        inputs = await control.revision(), addresses()
        if inputs == checked:
            return
        if await control.list(METADATA_RINGS, limit=1) and await control.get(FOUNDED) is None:
            return  # The nodes of the first ring are still creating its replicas.

        async def decide(assume: NodeChange, newest: Ring | None) -> Ring | None:
            return await cluster_metadata_ring(control, newest, addresses(), assume)

        await publish_safe_changes(control, METADATA_RINGS, decide)
        checked = inputs

    return publish
