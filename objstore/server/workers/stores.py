"""The stores of a worker process, opened next to the main process that owns them.

A worker reads an unreplicated catalog directly from its file. If the catalog is replicated, a shared memory page
says which file it may read. In a cluster it uses `cluster_stores`. The main process reports which drives are in service.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from objstore.cluster.control.proxy_store import ControlStoreProxy
from objstore.drive_management.file_limit import drive_settings
from objstore.metadata.catalog import Catalog
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.single_catalog import SingleCatalog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.metadata.workers.writer import RemoteStore
from objstore.replication.data_rings import read_rings
from objstore.rpc.framed_transport import FramedConnection
from objstore.rpc.shared_page import PageReader
from objstore.server.request_path import Process, Stores
from objstore.server.workers.drive_updates import GET_DIRECTORIES, FollowedDirectories
from objstore.server.workers.full_drives import report_full_drives
from objstore.server.workers.messages import Assignment
from objstore.server.workers.quota_announcements import AnnouncedWrites
from objstore.storage.timed_system import TimedSystem

__all__ = ["WorkerContext", "WorkerStores", "open_directories", "open_worker_stores"]


@dataclass(frozen=True, slots=True)
class WorkerContext:
    """The link from a worker to its main process."""

    main: FramedConnection
    page: PageReader
    cluster_id: str
    name: str
    """The name of this worker."""


@dataclass(kw_only=True)
class WorkerStores(Stores):
    """The stores of a worker."""

    directories: FollowedDirectories


async def open_worker_stores(
    process: Process, assignment: Assignment, context: WorkerContext
) -> WorkerStores:
    directories = await open_directories(process, assignment, context)
    if assignment.is_replicated:
        catalog = await _open_replicated(process.stack, context)
    else:
        catalog = _open_single(process.stack, assignment.settings.storage.dirs[0], context)
    control = ControlStoreProxy(context.main, context.page, caches_misses=True)
    return WorkerStores(
        settings=assignment.settings,
        control=control,
        catalog=catalog,
        drives=directories.drives,
        rings=await read_rings(control),
        root_keys=assignment.root_keys,
        directories=directories,
        lease=None,
        writes=AnnouncedWrites(context.main, context.name),
    )


async def open_directories(
    process: Process, assignment: Assignment, context: WorkerContext
) -> FollowedDirectories:
    """Open the local drives that the main process has in service."""
    directories = FollowedDirectories(
        cluster_id=context.cluster_id,
        clock=process.clock,
        settings=drive_settings(assignment.settings),
        system=TimedSystem(process.metrics.flush_seconds),
    )
    process.stack.callback(directories.close)
    await directories.take(await GET_DIRECTORIES.call(context.main, None))
    if assignment.is_replicated:
        await process.start(partial(directories.watch, context.main))
    await process.start(partial(report_full_drives, context.main))
    return directories


def _open_single(stack: AsyncExitStack, home: Path, context: WorkerContext) -> Catalog:
    store = RemoteStore(home / CATALOG_FILE_NAME, context.main)
    stack.callback(store.close)
    return SingleCatalog(store)


async def _open_replicated(stack: AsyncExitStack, context: WorkerContext) -> Catalog:
    replicas = WorkerReplicas(context.page, context.main)
    stack.callback(replicas.close)
    await replicas.open()
    catalog = ReplicatedCatalog(replicas, replicas)
    stack.callback(catalog.close)
    return catalog
