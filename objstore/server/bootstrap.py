"""The composition root: the only place that knows everything, and where nothing is decided.

`open_node` builds a node from settings and a clock, makes true what readiness promises, and takes everything down in the
opposite order. Tests and simulations call the same function.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import anyio
import anyio.to_thread
import apsw
import structlog
from msgspec import Struct

from objstore.api.app import NodeApp
from objstore.api.fast_path import FastPath
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.control.store import ControlStore
from objstore.config.root_keys import RootKeys, find_root_keys_on
from objstore.config.settings import Settings
from objstore.console.admin.inside import Inside
from objstore.drives.catalog_monitor import CatalogDriveMonitor
from objstore.drives.degraded import Availability, degraded_state, why_none
from objstore.drives.directories import DataDirectories
from objstore.drives.ephemeral import ephemeral_directories
from objstore.drives.file_limit import drive_settings
from objstore.drives.file_owners import foreign_files, refuse_foreign
from objstore.drives.store_key import open_store_key
from objstore.drives.write_fence import write_fence
from objstore.jobs.drive_gauges import DriveGauges
from objstore.jobs.maintenance import (
    Job,
    Repairer,
    run_worker,
)
from objstore.jobs.metrics_history import History
from objstore.jobs.node_jobs import JobParts, NodeJobs, make_jobs
from objstore.jobs.rebalance import is_in_place
from objstore.jobs.usage_history import UsageSampler
from objstore.metadata.lookups import CatalogStore, SqlCatalog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.version_cache import VERSION_CACHE_BYTES, VersionCache
from objstore.metadata.workers.writer import WriterEndpoint
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock, Instant
from objstore.model.limits import INLINE_BYTES_ALONE, INLINE_BYTES_REPLICATED
from objstore.model.names import BucketName
from objstore.model.startup import StartupError
from objstore.observability.fatal import end_process
from objstore.observability.health import Readiness
from objstore.observability.metrics import Metrics
from objstore.replication import durability
from objstore.replication.data_rings import DataRings, open_rings
from objstore.replication.store import DataStore
from objstore.s3.inputs import CreateBucketInput
from objstore.s3.operations import require_sound_table
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.gateway.build import Gateway, GatewayParts, open_gateway
from objstore.server.processes import open_processes, processes_notice
from objstore.server.workers.owned import Methods, Owned
from objstore.service.ports import Call, Ids
from objstore.sqlite.ballast import KEPT_BYTES
from objstore.storage.timed_system import TimedSystem

if TYPE_CHECKING:
    from objstore.metadata.replicas.catalog import ReplicatedCatalog
    from objstore.rpc.shared_page import SharedPage
    from objstore.server.workers.group import WorkerGroup

__all__ = ["Node", "create_buckets", "growth_sampler", "make_console", "open_node"]

_log = structlog.get_logger("objstore.node")
_NAMES_LOGGED: Final = 100


class Node(Struct, frozen=True):
    """An open node: what serving needs of it."""

    app: NodeApp
    fast_path: FastPath | None
    readiness: Readiness
    root_keys: RootKeys
    notices: tuple[str, ...]
    """Facts that the person at the terminal should know: durability, offline drives, number of processes."""
    metrics: Metrics
    console: LazyConsole
    """The web console."""
    workers: WorkerGroup | None = None
    """The other processes that serve; None where this one is alone."""


class _Files(Struct, frozen=True):
    """Control store and catalogue, in one directory or replicated over several."""

    control: ControlStore
    catalog: SqlCatalog | ReplicatedCatalog
    share: Callable[[SharedPage], Methods]
    """Lets workers read beside this process; returns what answers them."""
    reach: Callable[[], Availability]
    """Tells how much of the store is in service at the moment."""
    keep_root_keys: Callable[[RootKeys], None]
    """Lets directories that come back have their copy."""
    jobs: tuple[Job, ...] = ()


class _Stores(Struct, frozen=True):
    """The files of a node, open, and what works on them."""

    files: _Files
    sites: DataDirectories
    rings: DataRings
    data: DataStore
    repairer: Repairer
    ids: Ids
    root_keys: RootKeys


@asynccontextmanager
async def open_node(
    settings: Settings, readiness: Readiness | None = None, *, clock: Clock
) -> AsyncIterator[Node]:
    """Open a node and keep it open for the length of the block. Raises `StartupError`.

    Whoever gives a `readiness` can tell meanwhile how far the start is.
    """
    require_sound_table()
    readiness = readiness or Readiness()
    begun_at = clock.now()
    async with AsyncExitStack() as stack:
        metrics = Metrics()
        if settings.workers > 1:
            from objstore.server.workers.program import running  # noqa: PLC0415 - for workers alone

            await anyio.to_thread.run_sync(running)  # before an upgrade can replace it
        readiness.step = "opening the directories"
        sites = await _open_sites(stack, settings, clock, metrics)
        settings = _as_opened(settings, sites)
        readiness.step = "opening the catalogue"
        stores = await _open_stores(stack, settings, sites, clock, metrics)
        is_whole = await is_in_place(stores.files.control, stores.rings.version)
        notices = _notices(stores, settings, is_whole=is_whole) + await _look_at_copy(sites)
        parts = GatewayParts(
            settings=settings,
            control=stores.files.control,
            catalog=stores.files.catalog,
            data=stores.data,
            ids=stores.ids,
            clock=clock,
            root_keys=stores.root_keys,
            metrics=metrics,
            host_id=os.urandom(24),
        )
        gateway = stack.enter_context(open_gateway(parts))
        readiness.step = "making sure of buckets"
        await gateway.registry.recover(clock.now())
        await create_buckets(settings, gateway, parts.root_keys, clock)
        readiness.on_drain(gateway.pipeline.drain)
        _tell_of_directories(readiness, stores, settings)
        console = LazyConsole()
        view = partial(_cluster_view, stores, is_reduced=settings.s3.is_reduced)
        owned = Owned(stores.sites, stores.repairer, stores.files.share, view)
        pages, workers = await open_processes(stack, owned, parts, gateway, readiness, console)
        jobs = _make_jobs(stores, settings, clock, begun_at)
        jobs.show(metrics)
        async with anyio.create_task_group() as group:
            group.start_soon(parts.metrics.sample_loop_lag)
            group.start_soon(DriveGauges(stores.sites.drives, metrics).run)
            for job in (*jobs.all(), growth_sampler(parts, gateway)):
                group.start_soon(run_worker, job)
            history = _make_history(stores, parts, workers)
            group.start_soon(history.run)
            group.start_soon(gateway.follow)
            group.start_soon(stores.rings.follow)
            await gateway.directory.loaded()
            readiness.become_ready()
            app, fast_path = gateway.application(settings, pages), gateway.fast_path
            data = stores.sites, stores.sites.drives, tuple, stores.rings
            count_jobs = partial(jobs.count, stores.files.catalog)
            inside = Inside(
                *data, readiness, count_jobs, history, is_reduced=settings.s3.is_reduced
            )
            console.make = partial(make_console, parts, gateway, app, inside)
            yield Node(
                app, fast_path, readiness, parts.root_keys, notices, metrics, console, workers
            )
            group.cancel_scope.cancel()


def growth_sampler(parts: GatewayParts, gateway: Gateway) -> UsageSampler:
    """Return the job that notes how large buckets are."""
    return UsageSampler(parts.control, gateway.registry, parts.catalog, parts.clock)


def make_console(
    parts: GatewayParts, gateway: Gateway, app: NodeApp, inside: Inside
) -> ConsoleApps:
    """Import the console, and make its applications."""
    from objstore.server.console.mount import mount_console  # noqa: PLC0415 - only browsers need it

    return mount_console(parts, gateway, app, inside)


async def _open_sites(
    stack: AsyncExitStack, settings: Settings, clock: Clock, metrics: Metrics
) -> DataDirectories:
    """Open the directories for what they are; raises `StartupError`."""
    storage = settings.storage
    find = partial(
        DataDirectories.find,
        storage.dirs,
        clock,
        drive_settings(settings),
        TimedSystem(metrics.flush_seconds),
        wanted=storage.store_id,
    )
    sites = await anyio.to_thread.run_sync(find)
    stack.callback(sites.close)
    stack.callback(sites.record_clean_shutdown)
    _require_own_files(sites)
    sites.open()
    return sites


def _require_own_files(sites: DataDirectories) -> None:
    """Refuse a start that could not open the catalogue; a minority of its copies is done without, and told."""
    directories = [site.directory for site in sites.sites]
    foreign = foreign_files(directories)
    if sites.is_replicated and 2 * len(foreign) < len(directories):
        for directory, cause in foreign.items():
            _log.error("files_of_others", directory=str(directory), cause=cause)
    elif sites.is_replicated or directories[0] in foreign:
        raise refuse_foreign(foreign)


def _as_opened(settings: Settings, sites: DataDirectories) -> Settings:
    """Return the settings with what follows from how the store is kept; the directory with the catalogue comes first."""
    storage = settings.storage
    limit = INLINE_BYTES_REPLICATED if sites.is_replicated else INLINE_BYTES_ALONE
    if storage.inline_limit_bytes is not None:
        limit = storage.inline_limit_bytes
    dirs = tuple(site.directory for site in sites.sites)
    return replace(settings, storage=replace(storage, dirs=dirs, inline_limit_bytes=limit))


async def _open_stores(
    stack: AsyncExitStack,
    settings: Settings,
    sites: DataDirectories,
    clock: Clock,
    metrics: Metrics,
) -> _Stores:
    if sites.is_replicated:
        files = await _open_on_several(stack, sites, metrics)
    else:
        files = await _open_on_one(stack, sites, metrics, is_shared=settings.workers > 1)
    rings = await open_rings(files.control, sites.drives)
    sites.end_founding()
    directories = [site.directory for site in sites.sites if site.drive is not None]
    ids = Ids(
        os.urandom, floor=await anyio.to_thread.run_sync(write_fence, directories, clock.now())
    )
    repairer = Repairer(files.catalog, ids, clock)
    data = await stack.enter_async_context(
        DataStore(
            sites.drives,
            rings,
            on_damage=repairer.report_damage,
            block_bytes=settings.storage.block_bytes,
        )
    )
    repairer.serve(data)
    store_key = await open_store_key(files.control, directories)
    if not sites.is_replicated:
        del directories[1:]
    root_keys = find_root_keys_on(settings.access, directories, is_dev=settings.dev)
    root_keys = replace(root_keys, store_key=store_key)
    files.keep_root_keys(root_keys)
    return _Stores(files, sites, rings, data, repairer, ids, root_keys)


async def _open_on_several(
    stack: AsyncExitStack, sites: DataDirectories, metrics: Metrics
) -> _Files:
    """Open a catalogue that is replicated over the directories."""
    from objstore.server.replicated import open_replicated  # noqa: PLC0415 - most have one directory
    from objstore.server.workers.sharing import share_replicated  # noqa: PLC0415

    node = await open_replicated(stack, sites, metrics)
    return _Files(
        node.control,
        node.catalog,
        partial(share_replicated, node),
        node.reach,
        node.keep_root_keys,
    )


async def _open_on_one(
    stack: AsyncExitStack, sites: DataDirectories, metrics: Metrics, *, is_shared: bool
) -> _Files:
    """Open a catalogue that lies in the first directory."""
    home = sites.sites[0]
    if home.drive is None:
        raise StartupError(
            f"{home.directory} cannot be used: {home.cause}",
            next_step="it holds the catalogue: end the other server that uses it, or mount its drive",
        )
    with _refusing(home.directory / CONTROL_FILE_NAME) as path:
        control = SqliteControlStore(path, on_fatal=end_process)
    await stack.enter_async_context(control)
    await sites.settle(control)
    with _refusing(home.directory / CATALOG_FILE_NAME) as path:
        store = CatalogStore(
            path,
            on_fatal=end_process,
            is_shared=is_shared,
            kept_bytes=KEPT_BYTES,
            reserve_bytes=sites.reserve_bytes,
        )
    metrics.count_stores(lambda: [store.stats])
    versions = store.writer.versions = VersionCache(VERSION_CACHE_BYTES)
    catalog = SqlCatalog([await stack.enter_async_context(store)], versions)
    others = [site.drive for site in sites.sites[1:] if site.drive is not None]
    watch = CatalogDriveMonitor(home.drive, others, on_fatal=end_process)
    return _Files(
        control,
        catalog,
        lambda _page: WriterEndpoint(store.writer.submit).methods,
        partial(_reach_of_one, sites, watch),
        lambda _keys: None,
        (watch,),
    )


def _reach_of_one(sites: DataDirectories, watch: CatalogDriveMonitor) -> Availability:
    away = len(sites.away) + watch.others_away + (not watch.is_there)
    count = len(sites.sites) + len(sites.unnamed)
    return Availability(count, away, readable=int(watch.is_there), writable=int(watch.is_there))


@contextmanager
def _refusing(path: Path) -> Iterator[Path]:
    """Say why a file that the store cannot be without does not open."""
    try:
        yield path
    except apsw.FullError as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step=f"make room on the drive of {path.parent}",
        ) from error
    except (apsw.Error, ObjstoreError, OSError) as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step="mend what its drive says, or put the file back from a backup",
        ) from error


def _make_history(stores: _Stores, parts: GatewayParts, workers: WorkerGroup | None) -> History:
    gather = None if workers is None else workers.gather
    node_id = stores.sites.node_id
    return History(parts.metrics, parts.clock, parts.control, node_id, gather=gather)


def _make_jobs(stores: _Stores, settings: Settings, clock: Clock, begun_at: Instant) -> NodeJobs:
    parts = JobParts(
        control=stores.files.control,
        catalog=stores.files.catalog,
        data=stores.data,
        rings=stores.rings,
        drives=stores.sites.drives,
        own_drives=stores.sites.drives,
        repairer=stores.repairer,
        ids=stores.ids,
        clock=clock,
        node=stores.sites.node_id,
    )
    return make_jobs(parts, settings.storage, begun_at=begun_at, others=stores.files.jobs)


async def create_buckets(
    settings: Settings, gateway: Gateway, root: RootKeys, clock: Clock
) -> None:
    """Make the buckets asked for; ready means that they are there."""
    identity = gateway.identities.identity_of(root.access_key)
    buckets = gateway.services.buckets
    for name in settings.s3.buckets:
        if await gateway.registry.find(name) is not None:
            continue  # wherever its region is, and whoever owns it
        call = Call(identity=identity, now=clock.now())
        try:
            await buckets.create_bucket(call, CreateBucketInput(BucketName(name)))
        except ObjstoreError as error:
            raise StartupError(f"bucket {name} cannot be made: {error}") from error


def _tell_of_directories(readiness: Readiness, stores: _Stores, settings: Settings) -> None:
    """Say on the page of health what fails while some are away."""
    reach, rings = stores.files.reach, stores.rings
    tell = partial(
        degraded_state,
        inline_limit_bytes=settings.storage.inline_bytes_max,
        is_reduced=settings.s3.is_reduced,
    )
    readiness.add_check("directories", lambda: why_none(reach()))
    readiness.add_notice("directories", lambda: tell(reach(), rings.scheme))


def _cluster_view(stores: _Stores, *, is_reduced: bool) -> Mapping[str, object]:
    away = stores.sites.away
    return {
        "cluster_id": stores.sites.cluster_id,
        "node_id": stores.sites.node_id,
        "drives": len(stores.sites.sites) + len(stores.sites.unnamed),
        "drives_offline": len(away),
        "scheme": durability.describe(stores.rings.scheme, is_reduced=is_reduced),
    }


async def _look_at_copy(sites: DataDirectories) -> tuple[str, ...]:
    """Say what is missing where all directories are copies of a running store; nothing else has touched their trash."""
    if not sites.is_live_copy:
        return ()
    from objstore.integrity.copy_check import repair_copy  # noqa: PLC0415 - for copies alone

    directories = [site.directory for site in sites.sites if site.drive is not None]
    lost = await anyio.to_thread.run_sync(repair_copy, directories)
    copy = "COPY          made while the store was running"
    if not lost:
        return (f"{copy}; all objects that it names are there",)
    _log.error("copy_lacks_objects", count=len(lost), objects=lost[:_NAMES_LOGGED])
    return (f"{copy}: {len(lost)} objects cannot be read, the log names them",)


def _notices(stores: _Stores, settings: Settings, *, is_whole: bool) -> tuple[str, ...]:
    kept = durability.describe(stores.rings.scheme, is_reduced=settings.s3.is_reduced)
    notices = [f"Durability    {kept}"]
    before = stores.rings.first_scheme
    if before.width < stores.rings.scheme.width and not is_whole:
        notices.append(
            f"              What was stored before is brought to that in the background: {durability.describe(before)}"
        )
    notices += processes_notice(settings)
    if not stores.sites.is_replicated and len(stores.rings.current.members) > 1:
        notices.append(
            f"Catalogue     (names, metadata, small objects) in {stores.sites.sites[0].directory} only: "
            "its loss is not covered by the others"
        )
    if not settings.dev:
        for path, why in ephemeral_directories(settings.storage.dirs).items():
            _log.warning("data_will_not_last", directory=str(path), cause=why)
            notices.append(f"TEMPORARY     {path} {why}")
    notices += [f"OFFLINE       {path}: {cause}" for path, cause in stores.sites.away.items()]
    return tuple(notices)
