"""The catalog of a cluster node: opens a store on each local drive, and publishes the metadata ring as the coordinator."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

import structlog

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.store import ControlStore
from objstore.cluster.failure_detector import Health
from objstore.cluster.peers.peers import Peers
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.rings import METADATA_RINGS, publish_ring
from objstore.drives.directories import DataDirectories
from objstore.membership.local_replicas import LocalReplicas
from objstore.metadata.nodes.bootstrap import FOUNDED
from objstore.metadata.nodes.node import CatalogNode
from objstore.metadata.version_cache import VERSION_CACHE_BYTES
from objstore.model.names import NodeId
from objstore.observability.health import Readiness
from objstore.placement import Ring
from objstore.tasks import background

__all__ = ["open_catalog", "publisher", "reach_problem"]

_LOOK_S: Final = 0.1

_log = structlog.get_logger("objstore.replicas")


async def open_catalog(
    stack: AsyncExitStack,
    control: EtcdMirror,
    patient: ControlStore,
    sites: DataDirectories,
    peers: Peers,
    readiness: Readiness,
) -> LocalReplicas:
    """Open the stores of this node and take part, until the stack is taken down; returns when everything is led."""
    node = CatalogNode(
        control,
        sites.node_id,
        peers.others,
        lambda name: peers.watch.health(name) >= Health.DOWN,
        kept_bytes=VERSION_CACHE_BYTES,
    )
    stack.push_async_callback(node.close)
    replicas = LocalReplicas(node, patient, sites)
    stack.push_async_callback(replicas.close)
    stores = await replicas.open()
    node.register(peers.router)
    await stack.enter_async_context(background(lambda: node.run([publisher(len(peers.others))])))
    readiness.step = "waiting for the other nodes, which have a part of the catalogue"
    await node.map.loaded()
    for store in stores:
        node.host.add(store)
    await node.found(patient)
    while not node.map.are_led:
        await node.map.wait_for_change(_LOOK_S)

    def is_reached(name: NodeId) -> bool:
        return name == sites.node_id or peers.watch.health(name) < Health.DOWN

    readiness.add_check("catalogue", lambda: reach_problem(node.map.ring, is_reached))
    return replicas


def reach_problem(ring: Ring | None, is_reached: Callable[[NodeId], bool]) -> str:
    """Say that no partition has a majority in reach: a load balancer then sends requests to nodes that are not cut off. Pure."""
    if ring is None:
        return ""
    reached = [is_reached(member.node) for member in ring.members]
    if any(2 * sum(reached[index] for index in row) > ring.width for row in ring.rows()):
        return ""
    return "too few of the machines that have the catalogue can be reached from here: nothing can be read or written"


def publisher(others_count: int) -> Callable[[ControlStore], Coroutine[None, None, None]]:
    """Return the coordinator's task of publishing the metadata ring."""

    async def publish(control: ControlStore) -> None:
        if await control.list(METADATA_RINGS, limit=1) and await control.get(FOUNDED) is None:
            return  # The nodes of the first ring are still creating its replicas.
        decide = partial(cluster_metadata_ring, control, listed_count=1 + others_count)
        await publish_ring(control, METADATA_RINGS, decide)

    return publish
