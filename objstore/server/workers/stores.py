"""What a worker has below its gateway: control store, catalogue, drives. Everything is opened beside an owner that has it.

Where catalogue and control store lie in one directory, their files are read here as they are. Where they are replicated, a
shared page says which file may be read. Where there are other nodes, `among_nodes` asks them. The owner tells which drives are in
service.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from objstore.cluster.control.proxy_store import ControlStoreProxy
from objstore.cluster.control.remote_store import RemoteControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore
from objstore.drives.file_limit import drive_settings
from objstore.metadata.catalog import Catalog
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.workers.replicas import FollowedReplicas
from objstore.metadata.workers.writer import RemoteStore
from objstore.model.instant import Clock
from objstore.model.names import DriveId
from objstore.replication.data_rings import DataRings, read_rings
from objstore.rpc.framed_transport import FramedConnection
from objstore.rpc.shared_page import PageReader
from objstore.server.workers.drive_updates import FollowedDirectories
from objstore.server.workers.messages import SITES, Assignment
from objstore.storage.drive import Drive

__all__ = ["WorkerContext", "WorkerStores", "open_sites", "open_worker_stores"]

CALL_S = 20.0


@dataclass(frozen=True, slots=True)
class WorkerContext:
    """How a worker reaches its owner."""

    owner: FramedConnection
    page: PageReader
    cluster_id: str
    clock: Clock
    name: str
    """What the owner calls this worker."""


@dataclass(frozen=True, slots=True)
class WorkerStores:
    """The stores of a worker."""

    control: ControlStore
    catalog: Catalog
    drives: Mapping[DriveId, Drive]
    rings: DataRings
    sites: FollowedDirectories
    distance: Callable[[DriveId], int] | None = None
    """How far away a drive is, where some are on other nodes."""
    follow: Callable[[], Coroutine[None, None, None]] | None = None
    """Keeps up with other nodes until cancelled."""


async def open_worker_stores(
    stack: AsyncExitStack, assignment: Assignment, beside: WorkerContext
) -> WorkerStores:
    """Open the stores that the owner of this node has."""
    sites, dirs = await open_sites(stack, assignment, beside), assignment.settings.storage.dirs
    open_files = _open_replicated if assignment.is_replicated else _open_in_one
    control, catalog = await open_files(stack, dirs[0], beside)
    return WorkerStores(control, catalog, sites.drives, await read_rings(control), sites)


async def open_sites(
    stack: AsyncExitStack, assignment: Assignment, beside: WorkerContext
) -> FollowedDirectories:
    """Open the drives of this machine that the owner has in service."""
    sites = FollowedDirectories(
        cluster_id=beside.cluster_id,
        clock=beside.clock,
        settings=drive_settings(assignment.settings),
    )
    stack.callback(sites.close)
    await sites.take(await beside.owner.call(SITES, deadline_s=CALL_S))
    return sites


async def _open_in_one(
    stack: AsyncExitStack, home: Path, beside: WorkerContext
) -> tuple[ControlStore, Catalog]:
    control = await stack.enter_async_context(
        RemoteControlStore(home / CONTROL_FILE_NAME, beside.owner)
    )
    store = RemoteStore(home / CATALOG_FILE_NAME, beside.owner)
    stack.callback(store.close)
    return control, SqlCatalog([store])


async def _open_replicated(
    stack: AsyncExitStack, _home: Path, beside: WorkerContext
) -> tuple[ControlStore, Catalog]:
    replicas = FollowedReplicas(beside.page, beside.owner)
    stack.callback(replicas.close)
    await replicas.open()
    catalog = ReplicatedCatalog(replicas)
    stack.callback(catalog.close)
    return ControlStoreProxy(beside.owner, beside.page), catalog
