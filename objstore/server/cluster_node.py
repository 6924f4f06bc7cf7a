"""A node that shares everything with others: control store, catalogue, drives. Any of them may be lost, and each serves all.

Order: the other nodes -> the control store, and with it the name of the cluster -> the directories -> the catalogue -> the data.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import anyio

from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.proxy_store import STATE_WORD, ProxyEndpoint
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import DRIVES, records_in, slot_of
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.cluster_secret import read_secret_file
from objstore.config.nodes import SURVIVES, own_node
from objstore.config.root_keys import copy_root_keys
from objstore.config.settings import Secret, Settings
from objstore.console.admin.inside import Inside
from objstore.console.admin.others import Others
from objstore.drives.cluster_drives import ClusterDrives
from objstore.drives.control_mirror import FOLDER
from objstore.drives.directories import DataDirectories, DataDirectory
from objstore.drives.monitor import DriveMonitor
from objstore.drives.write_fence import write_fence
from objstore.integrity.cluster_check import ClusterCheck
from objstore.jobs.activity import ActivityHandler
from objstore.jobs.drive_gauges import DriveGauges
from objstore.jobs.duty import run_on_duty
from objstore.jobs.maintenance import Job, Repairer, run_worker
from objstore.jobs.metrics_history import History
from objstore.jobs.node_jobs import JobParts, NodeJobs, make_jobs
from objstore.membership.bootstrap import (
    Bootstrapper,
    awaited,
    begin_cluster,
    require_first,
    require_no_other,
)
from objstore.membership.catalog import open_catalog
from objstore.membership.control_store import ClusterControl, needed_program, open_cluster_control
from objstore.membership.join import joined, nodes_notice
from objstore.membership.local_drives import (
    DriveOwner,
    had_catalog_replica,
    name_without_disks,
    open_local_drives,
    owner_of,
    record_gateway,
)
from objstore.membership.local_replicas import LocalReplicas
from objstore.membership.mark_out import MarkOutJob
from objstore.membership.policy_warnings import policy_warning_methods
from objstore.membership.redundancy import RedundancyHandler
from objstore.membership.root_keys import other_root_key, shared_root_keys
from objstore.membership.standalone_migration import forget_control, standalone_store
from objstore.metadata.nodes.node import CatalogNode
from objstore.model.instant import Clock, Instant
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.model.names import BucketId, NodeId
from objstore.model.startup import StartupError
from objstore.observability.health import Readiness
from objstore.observability.metrics import Metrics
from objstore.replication import durability
from objstore.replication.data_rings import DataRings, open_rings
from objstore.replication.store import DataStore
from objstore.rpc.shared_page import SharedPage
from objstore.s3.operations import require_sound_table
from objstore.server.bootstrap import Node, create_buckets, growth_sampler, make_console
from objstore.server.console.lazy import LazyConsole
from objstore.server.gateway.build import Gateway, GatewayParts, open_gateway
from objstore.server.offer import register_changes, register_drives
from objstore.server.processes import open_processes, processes_notice
from objstore.server.workers.denials import gather_from_nodes
from objstore.server.workers.drive_updates import DirectoryEndpoint
from objstore.server.workers.messages import NodePlace
from objstore.server.workers.owned import Methods, Owned
from objstore.service.ports import Ids
from objstore.storage.scratch_folder import ScratchFolder
from objstore.storage.timed_system import TimedSystem

__all__ = ["open_cluster_node"]

_Work = Callable[[], Coroutine[None, None, None]]


class _Place(NamedTuple):
    """What a node has of its own, and how it reaches the others."""

    peers: Peers
    kept: ClusterControl
    control: EtcdMirror
    patient: ControlStore
    """The same for what a start has to write."""
    sites: DataDirectories


class _Stores(NamedTuple):
    """The catalogue and the data of all nodes, as this one has them."""

    catalogue: CatalogNode
    replicas: LocalReplicas
    drives: ClusterDrives
    rings: DataRings
    ids: Ids
    repairer: Repairer
    data: DataStore
    is_reduced: bool
    """New data survives one loss only, where nobody says otherwise."""

    def is_coordinator(self) -> bool:
        """Tell whether this node does what one does for all."""
        return self.catalogue.stewardship.driver.is_coordinator


@asynccontextmanager
async def open_cluster_node(
    settings: Settings, readiness: Readiness, *, clock: Clock
) -> AsyncIterator[Node]:
    """Open a node, as `open_node` opens one that is alone. Raises `StartupError`."""
    require_sound_table()
    async with AsyncExitStack() as stack:
        metrics = Metrics()
        place = await _find_place(stack, settings, readiness, clock, metrics)
        stores = await _open_stores(stack, settings, place, readiness, clock)
        catalogue, rings = stores.catalogue, stores.rings
        metrics.count_stores(lambda: [store.stats for store in catalogue.host.stores])
        parts = await _parts(settings, place, stores, metrics, clock)
        jobs = _jobs(place, stores, parts)
        jobs.show(metrics)
        gateway = stack.enter_context(open_gateway(parts))
        console = LazyConsole()
        owned = _owned(settings, place, stores)
        pages, workers = await open_processes(stack, owned, parts, gateway, readiness, console)
        membership = place.kept.membership
        forget_etcd = None if membership is None else membership.remove
        place.peers.methods |= gather_from_nodes(gateway.refused, place.peers.others)
        others = register_changes(place.peers, parts, gateway, forget_etcd=forget_etcd)
        place.peers.methods |= _check(place, stores, gateway).methods
        safety = RedundancyHandler(
            place.control,
            catalogue.holdings,
            stores.drives,
            is_reduced=stores.is_reduced,
            etcd_missing=place.kept.missing,
        )
        place.peers.methods |= safety.methods
        place.peers.methods |= policy_warning_methods(place.control, gateway.registry)
        gather = None if workers is None else workers.gather
        history = History(metrics, clock, place.control, place.sites.node_id, gather=gather)
        inside = _inside(place, stores, readiness, others, jobs, history)
        readiness.on_drain(gateway.pipeline.drain)
        async with anyio.create_task_group() as group:
            work: list[_Work] = [
                metrics.sample_loop_lag,
                stores.drives.follow,
                rings.follow,
                gateway.follow,
                history.run,
                *_chores(place, stores, parts, jobs),
                partial(run_on_duty, stores.is_coordinator, _duties(place, parts, jobs, gateway)),
            ]
            for each in work:
                group.start_soon(each)
            await gateway.directory.loaded()
            readiness.step = "making sure of buckets"
            await create_buckets(settings, gateway, parts.root_keys, clock)
            readiness.become_ready()
            app = gateway.application(settings, pages)
            console.make = partial(make_console, parts, gateway, app, inside)
            keys = parts.root_keys
            other_key = await other_root_key(place.patient, place.sites.node_id, keys.access_key)
            notices = _notices(settings, place, stores, other_key)
            yield Node(app, None, readiness, keys, notices, metrics, console, workers)
            group.cancel_scope.cancel()


async def _open_stores(
    stack: AsyncExitStack, settings: Settings, place: _Place, readiness: Readiness, clock: Clock
) -> _Stores:
    """Open the catalogue, and then the data that it speaks of."""
    sites, peers = place.sites, place.peers
    readiness.step = "opening the catalogue"
    replicas = await open_catalog(stack, place.control, place.patient, sites, peers, readiness)
    catalogue = replicas.node
    readiness.step = "opening the data"
    drives = ClusterDrives(sites.cluster_id, peers.others, peers.watch, sites.drives)
    await drives.look()
    records = records_in(await place.control.list(DRIVES)).values()
    rings = await open_rings(place.patient, [slot_of(record) for record in records])
    floor = await asyncio.to_thread(write_fence, _directories(sites), clock.now())
    ids = Ids(os.urandom, floor=floor)
    repairer = Repairer(catalogue.catalog, ids, clock)
    data = DataStore(
        drives,
        rings,
        on_damage=repairer.report_damage,
        block_bytes=settings.storage.block_bytes,
        distance=drives.distance,
    )
    await stack.enter_async_context(data)
    repairer.serve(data)
    is_reduced = settings.s3.is_reduced
    return _Stores(catalogue, replicas, drives, rings, ids, repairer, data, is_reduced)


async def _parts(
    settings: Settings, place: _Place, stores: _Stores, metrics: Metrics, clock: Clock
) -> GatewayParts:
    """Return what a gateway is made of."""
    limit = settings.storage.inline_limit_bytes
    inline = INLINE_BYTES_REPLICATED if limit is None else limit
    storage = replace(settings.storage, inline_limit_bytes=inline)
    keys = await shared_root_keys(
        place.patient, _secrets(settings), settings.access, _directories(place.sites)
    )
    return GatewayParts(
        settings=replace(settings, storage=storage),
        control=place.control,
        catalog=stores.catalogue.catalog,
        data=stores.data,
        ids=stores.ids,
        clock=clock,
        root_keys=keys,
        metrics=metrics,
        host_id=os.urandom(24),
    )


def _directories(sites: DataDirectories) -> list[Path]:
    return [site.directory for site in sites.sites if site.drive is not None]


def _secrets(settings: Settings) -> Sequence[ClusterSecret]:
    if settings.cluster.cluster_secret_file is None:
        raise StartupError("cluster_secret_file is missing")
    return read_secret_file(settings.cluster.cluster_secret_file)


async def _find_place(
    stack: AsyncExitStack, settings: Settings, readiness: Readiness, clock: Clock, metrics: Metrics
) -> _Place:
    """Find the cluster, and bring the own directories into it."""
    cluster, directories = settings.cluster, settings.storage.dirs
    system = TimedSystem(metrics.flush_seconds)
    async with standalone_store(settings, clock, system) as before:
        marked = await asyncio.to_thread(owner_of, directories)
        fresh = (
            NodeId(os.urandom(8).hex()) if directories else name_without_disks(own_node(cluster))
        )
        name = marked.node or fresh
        if before is not None:
            require_first(cluster, before)
            name = before.node
        readiness.step = "finding the other nodes"
        peers = await stack.enter_async_context(joined(cluster, name, clock))
        readiness.add_notice("nodes", partial(nodes_notice, peers))
        program = await needed_program(cluster) if directories else None
        if before is not None and not (directories[0] / FOLDER).exists():
            await require_no_other(cluster, peers, before.store_id)
        home = await asyncio.to_thread(_home, stack, directories)
        had_part = await asyncio.to_thread(had_catalog_replica, directories)
        keeping = open_cluster_control(cluster, peers, home, program, clock, had_part=had_part)
        kept = await stack.enter_async_context(keeping)
        readiness.add_notice("removed", kept.removed.notice)
        control = kept.home.control
        readiness.step = awaited(control.cluster, cluster)
        is_blank = bool(directories) and not (had_part or marked.store)
        founder = Bootstrapper(before, _secrets(settings)[0]) if before or is_blank else None
        await begin_cluster(control, peers, cluster, founder)
    patient = RetryingControlStore(control)
    readiness.step = "opening the directories"
    owner = DriveOwner(control.cluster, name)
    open_sites = open_local_drives if directories else record_gateway
    sites = await open_sites(settings, clock, system, control=patient, owner=owner)
    stack.callback(sites.close)
    stack.callback(sites.record_clean_shutdown)
    await asyncio.to_thread(forget_control, _directories(sites))
    register_drives(peers, sites)
    kept.home.site = next((site for site in sites.sites if site.directory == home), None)
    return _Place(peers, kept, control, patient, sites)


def _home(stack: AsyncExitStack, directories: Sequence[Path]) -> Path:
    """Return where the node follows the control store; without directories all others know what is in it."""
    if not directories:
        return stack.enter_context(closing(ScratchFolder())).path
    directories[0].mkdir(parents=True, exist_ok=True)
    return directories[0]


def _chores(place: _Place, stores: _Stores, parts: GatewayParts, jobs: NodeJobs) -> list[_Work]:
    """Return what each node does: for its own drives, and for the partitions that it leads."""

    def greet(site: DataDirectory) -> None:
        copy_root_keys(parts.root_keys, [site.directory])
        place.kept.home.join()

    return [
        DriveMonitor(place.sites, place.kept.home, stores.replicas, on_return=greet).run,
        DriveGauges(place.sites.drives, parts.metrics).run,
        *(partial(run_worker, job) for job in (jobs.purger, jobs.collector, jobs.repairer)),
    ]


def _check(place: _Place, stores: _Stores, gateway: Gateway) -> ClusterCheck:
    """Return what this node sees when somebody has everything checked."""

    async def bucket_names() -> Mapping[BucketId, str]:
        buckets = await gateway.registry.list(prefix="", after="", limit=0)
        return {bucket.bucket_id: bucket.name for bucket in buckets}

    return ClusterCheck(
        stores.catalogue, stores.drives, stores.rings, place.sites, place.peers, bucket_names
    )


def _jobs(place: _Place, stores: _Stores, parts: GatewayParts) -> NodeJobs:
    """Return the same jobs as on one machine. Writes of other nodes go on while this one starts, and so do their repairs."""
    job_parts = JobParts(
        control=place.control,
        catalog=stores.catalogue.catalog,
        data=stores.data,
        rings=stores.rings,
        drives=stores.drives,
        own_drives=place.sites.drives,
        repairer=stores.repairer,
        ids=stores.ids,
        clock=parts.clock,
        node=place.sites.node_id,
    )
    return make_jobs(job_parts, parts.settings.storage, begun_at=Instant(0), judges_copies=False)


def _duties(place: _Place, parts: GatewayParts, jobs: NodeJobs, gateway: Gateway) -> Sequence[Job]:
    """Return what one node does for all: the steward."""
    absence = MarkOutJob(place.control, place.peers.others, place.peers.views, parts.clock)
    return absence, jobs.rebuilder, jobs.mover, jobs.sweeper, growth_sampler(parts, gateway)


def _inside(
    place: _Place,
    stores: _Stores,
    readiness: Readiness,
    others: Others,
    jobs: NodeJobs,
    history: History,
) -> Inside:
    """Return what the administration looks at; of jobs it sees those of all nodes."""
    count_own = partial(jobs.count, stores.catalogue.catalog, stores.is_coordinator)
    desk = ActivityHandler(count_own, place.peers.others)
    place.peers.methods |= desk.methods
    return Inside(
        place.sites,
        stores.drives,
        stores.drives.others,
        stores.rings,
        readiness,
        desk.count,
        history,
        others,
        place.peers.address,
        stores.is_reduced,
    )


def _owned(settings: Settings, place: _Place, stores: _Stores) -> Owned:
    """Return what workers of this node are given."""
    sites, catalogue = place.sites, stores.catalogue

    def view() -> Mapping[str, object]:
        return {
            "cluster_id": sites.cluster_id,
            "node_id": sites.node_id,
            "drives": len(sites.sites),
            "drives_offline": len(sites.away),
            "scheme": _durability(stores),
            "partitions_led": catalogue.host.census().states["leader"],
        }

    def share(page: SharedPage) -> Methods:
        place.control.publish_to(partial(page.__setitem__, STATE_WORD))
        control, drives = ProxyEndpoint(place.control), DirectoryEndpoint(sites)
        return {**control.methods, **drives.methods, **catalogue.methods}

    secrets = Secret("\n".join(secret.text for secret in _secrets(settings)))
    return Owned(sites, stores.repairer, share, view, NodePlace(sites.node_id, secrets))


def _durability(stores: _Stores) -> str:
    """Say how new data is kept, where nobody says otherwise."""
    return durability.describe(stores.rings.scheme, "nodes", is_reduced=stores.is_reduced)


def _notices(settings: Settings, place: _Place, stores: _Stores, other_key: str) -> tuple[str, ...]:
    """Return what the person at the terminal should know."""
    sites = place.sites
    notices = [
        *([] if sites.sites else ["Gateway       this node holds no data"]),
        *processes_notice(settings),
        f"Durability    {_durability(stores)}",
        f"Cluster       {SURVIVES}",
        *(f"OFFLINE       {path}: {cause}" for path, cause in sites.away.items()),
    ]
    if other_key:
        notices.append(f"ROOT KEYS     {other_key}")
    if removed := place.kept.removed.notice():
        notices.append(f"REMOVED       {removed}")
    return tuple(notices)
