"""The stores of a worker process in a cluster.

The worker is a gateway with its own connections to the other nodes. It is not a member: nothing records it, and no node calls it.
It reaches the control store and the local partitions through its main process, and opens the local drives itself.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from objstore.cluster.control.lease import LEASE_WORD, Lease
from objstore.cluster.control.proxy_store import ControlStoreProxy
from objstore.cluster.peers.secret import read_secrets
from objstore.drive_management.remote_drives import ClusterDrives
from objstore.metadata.cluster_catalog.worker_catalog import MainProcessNode, WorkerCatalog
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.model.instant import MS_PER_SECOND
from objstore.node_management.changes.member_watch import MemberWatch
from objstore.node_management.joining.join import asked_by_worker
from objstore.operating_system.machine import boot_time_s
from objstore.replication.data_rings import read_rings
from objstore.server.request_path import Process
from objstore.server.workers.messages import Assignment, NodePlace
from objstore.server.workers.peer_health import follow_peer_health
from objstore.server.workers.quota_announcements import AnnouncedWrites
from objstore.server.workers.stores import WorkerContext, WorkerStores, open_directories

__all__ = ["open_cluster_stores"]

_FIRST_CONTACT_S: Final = 3.0


async def open_cluster_stores(
    process: Process, assignment: Assignment, place: NodePlace, context: WorkerContext
) -> WorkerStores:
    """Open the stores. Nodes that do not respond yet are connected later."""
    directories = await open_directories(process, assignment, context)
    secrets = read_secrets(place.secrets.reveal())
    control = ControlStoreProxy(context.main, context.page)
    peers = await process.stack.enter_async_context(
        asked_by_worker(assignment.settings.cluster, secrets, place.node_id, process.clock)
    )
    members = MemberWatch(peers, control)
    await members.load()
    await process.start(members.follow)
    main = MainProcessNode(context.main, place.node_id)
    files = WorkerReplicas(context.page, context.main)
    catalog = WorkerCatalog(control, main, peers.others, context.page, files)
    process.stack.push_async_callback(catalog.close)
    await process.start(catalog.follow)
    drives = ClusterDrives(context.cluster_id, peers.others, peers.watch, directories.drives)
    directories.judge.cluster = drives
    await peers.first_contact(_FIRST_CONTACT_S)
    await drives.poll()
    await process.start(drives.follow, partial(follow_peer_health, context.main, peers))
    await catalog.map.loaded()
    return WorkerStores(
        settings=assignment.settings,
        control=control,
        catalog=catalog.catalog,
        drives=drives,
        distance=drives.distance,
        rings=await read_rings(control),
        root_keys=assignment.root_keys,
        directories=directories,
        lease=Lease(lambda: context.page[LEASE_WORD] / MS_PER_SECOND, boot_time_s),
        writes=AnnouncedWrites(context.main, context.name),
    )
