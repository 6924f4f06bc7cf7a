"""What a worker has below its gateway where its owner is one node of several: the catalogue and the drives of all nodes.

It is a gateway like a node without directories, but no node: nothing is recorded of it, and nobody asks it. Other nodes are asked
over connections of its own. The owner is asked what other nodes are asked, and for the control store; the drives of its node are
opened here.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import Final

from objstore.cluster.control.proxy_store import ControlStoreProxy
from objstore.cluster.peers.secret import read_secrets
from objstore.drives.cluster_drives import ClusterDrives
from objstore.membership.join import asked_by_worker
from objstore.metadata.nodes.worker_catalog import MainProcessNode, WorkerCatalog
from objstore.replication.data_rings import read_rings
from objstore.server.workers.messages import Assignment, NodePlace
from objstore.server.workers.stores import WorkerContext, WorkerStores, open_sites

__all__ = ["open_cluster_stores"]

_FIRST_CONTACT_S: Final = 3.0


async def open_cluster_stores(
    stack: AsyncExitStack, assignment: Assignment, place: NodePlace, beside: WorkerContext
) -> WorkerStores:
    """Open the stores of a worker; nodes that do not answer now are heard of later."""
    sites = await open_sites(stack, assignment, beside)
    secrets = read_secrets(place.secrets.reveal())
    control = ControlStoreProxy(beside.owner, beside.page)
    peers = await stack.enter_async_context(
        asked_by_worker(assignment.settings.cluster, secrets, beside.clock)
    )
    known = WorkerCatalog(control, [MainProcessNode(beside.owner, place.node_id), *peers.others])
    stack.callback(known.close)
    following = asyncio.get_running_loop().create_task(known.map.follow())
    stack.callback(following.cancel)

    async def follow() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(drives.follow())
            await following

    drives = ClusterDrives(beside.cluster_id, peers.others, peers.watch, sites.drives)
    await peers.first_contact(_FIRST_CONTACT_S)
    await drives.look()
    await known.map.loaded()
    return WorkerStores(
        control,
        known.catalog,
        drives,
        await read_rings(control),
        sites,
        drives.distance,
        follow,
    )
