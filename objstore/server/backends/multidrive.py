"""The backend for three or more directories, or a catalog drive: the control store and the catalog are replicated across them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from objstore.cluster.control.proxy_store import register_control_store
from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.drive_marks import Marks
from objstore.config.settings import Settings
from objstore.consensus import ReplicaId
from objstore.drive_management.control_store import open_control
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.local_catalog import NodeReplicas
from objstore.drive_management.monitoring.failure_monitor import DriveMonitor
from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
from objstore.drive_management.monitoring.readiness_messages import Availability
from objstore.metadata.replicas.hosting.statistics import ReplicaStatistics
from objstore.metadata.replicas.local_coordinator import LocalCoordinator
from objstore.metadata.workers.serving_board import ServingBoard
from objstore.metadata.workers.writer import register_replica_writer
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, is_catalog_drive
from objstore.model.errors import ObjstoreError
from objstore.model.limits import INLINE_BYTES_REPLICATED
from objstore.model.names import DriveId
from objstore.observability.catalog_stats import CatalogStats
from objstore.replication.data_rings import open_rings
from objstore.rpc.router import Router
from objstore.rpc.shared_page import SharedPage
from objstore.runtime import timeouts
from objstore.server.backends.interface import Backend, with_inline_limit
from objstore.server.backends.standalone import (
    add_health_checks,
    load_root_keys,
    sole_catalog_notice,
    standalone_tolerance,
    startup_notices,
    store_initial_tolerances,
)
from objstore.server.request_path import Mode, Process
from objstore.server.workers.drive_updates import register_drive_failures
from objstore.service.quotas.writes_in_flight import WritesInFlight

if TYPE_CHECKING:
    from objstore.health.fault_tolerance import ToleranceHandler

__all__ = ["open_multidrive"]

_ELECTIONS_S: Final = 5.0


@dataclass(kw_only=True)
class MultidriveBackend(Backend):
    """Any minority of the catalog's replicas can fail."""

    control: ReplicatedControlStore
    host: LocalCoordinator
    replicas: NodeReplicas

    def catalog_writers(self) -> Iterable[CatalogStats]:
        return [store.stats for store in self.host.stores]

    def replica_host(self) -> LocalCoordinator:
        return self.host

    def replica_statistics(self) -> ReplicaStatistics:
        return self.host.statistics()

    def share_with_workers(self, router: Router, page: SharedPage) -> None:
        board = ServingBoard(page, self.host.suspect)
        self.host.publish_to(board.show, board.show_full)
        self.host.followers.share(page)
        board.register(router)
        register_control_store(router, page, self.control)
        register_replica_writer(router, self.host)
        register_drive_failures(router, self.directories)

    def tolerance_handler(self) -> ToleranceHandler:
        from objstore.health.voter_survey import survey_drives  # noqa: PLC0415 - loaded after the start

        return standalone_tolerance(
            self,
            lambda: survey_drives(self.control, self.catalog, self.host, self.control.members),
            lambda: self.replicas.place([site.drive_id for site in self.directories.listed]),
        )

    def availability(self) -> Availability:
        # If most drives hang, none is taken offline. Their replicas still accept no writes.
        hung = [
            ReplicaId(site.drive_id)
            for site in self.directories.listed
            if site.drive is not None and site.drive.stalled_s > timeouts.current.hung_s
        ]
        replicas, counted = self.host.statistics(hung=hung), self.inventory.counted()
        drives = [one for one in counted if one.role != CATALOG_ROLE]
        offline = Counter(
            one.role for one in counted if one.cause or ReplicaId(one.drive_id) in hung
        )
        return Availability(
            len(drives),
            offline[DATA_ROLE],
            replicas.partitions,
            replicas.states["leader"],
            replicas.writable,
            self.rings.tolerance,
            sum(bool(one.cause) for one in drives if one.is_empty),
            self.rings.schemes.falls_back,
            len(counted) - len(drives),
            offline[CATALOG_ROLE],
            sum(one.is_full for one in counted),
        )


async def _wait_for_leaders(host: LocalCoordinator) -> None:
    """Wait for the elections, so that `status` does not report them as an outage."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_ELECTIONS_S):
            while (found := host.statistics()).writable < found.partitions:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.02)


async def _give_votes_to_catalog_drives(
    control: ReplicatedControlStore, directories: DataDirectories, replicas: NodeReplicas
) -> None:
    if directories.paths(CATALOG_ROLE):
        # After an error, the present voters are safe, and the next start tries again.
        with suppress(ObjstoreError):
            await replicas.assign_control_votes(control)


def _sole_replica_notices(directories: DataDirectories, sole: DriveId | None) -> list[str]:
    paths = {site.drive_id: site.path for site in directories.listed} | directories.unlisted
    data = [str(path) for path in directories.paths(DATA_ROLE)]
    if sole is None or (len(data) == 1 and not is_catalog_drive(sole)):
        return []
    notice = sole_catalog_notice(paths[sole])
    if is_catalog_drive(sole):
        notice += f". The store depends on both {data[0]} and {paths[sole]}: if either fails, you need a backup"
    return [notice]


async def open_multidrive(
    process: Process, settings: Settings, directories: DataDirectories
) -> Backend:
    """Open the control store on the formatted drives, format new or wiped drives, then open the catalog."""
    is_offline = process.mode is not Mode.SERVER
    control = await open_control(process.stack, directories)
    directories.control_voters = lambda: control.members

    async def adopt(site: DataDirectory, instead_of: DriveId) -> None:
        path = site.directory / CONTROL_FILE_NAME
        await control.adopt(site.drive_id, path, instead_of=instead_of)

    fresh = await directories.register(control, adopt)
    await store_initial_tolerances(control, settings, directories)
    replicas = NodeReplicas(
        control,
        node=directories.node_id,
        unlisted=tuple(directories.unlisted),
        clock=process.clock,
        keeps_ring=is_offline,
    )
    process.stack.push_async_callback(replicas.close)
    await replicas.open(directories.listed, fresh=fresh)
    directories.has_only_replica = replicas.is_only_voter
    await process.start(replicas.coordinator.run)
    rings = await open_rings(control, directories.drives, keeps_ring=is_offline)
    directories.finish_bootstrap()
    root_keys = await load_root_keys(settings, control, directories, process.mode)

    async def on_return(site: DataDirectory) -> None:
        await root_keys.add_directory(site.directory)
        await _give_votes_to_catalog_drives(control, directories, replicas)

    async def place_catalog(_marks: Marks) -> None:
        await replicas.place([site.drive_id for site in directories.listed])
        await replicas.assign_control_votes(control)

    inventory = DriveInventory(control, directories, settings.storage.drive_out_after_s)
    if is_offline:
        await _wait_for_leaders(replicas.coordinator)
    else:
        await _give_votes_to_catalog_drives(control, directories, replicas)
        await process.start(DriveMonitor(directories, control, replicas, on_return=on_return).run)
    notices = await startup_notices(control, rings, directories)
    notices += _sole_replica_notices(directories, replicas.sole_drive)
    backend = MultidriveBackend(
        settings=with_inline_limit(settings, INLINE_BYTES_REPLICATED),
        control=control,
        catalog=replicas.catalog,
        directories=directories,
        inventory=inventory,
        drives=directories.drives,
        rings=rings,
        root_keys=root_keys.keys,
        root_key_manager=root_keys,
        notices=notices,
        host=replicas.coordinator,
        replicas=replicas,
        lease=None,
        writes=WritesInFlight(ask_others=None),
    )
    backend.drive_mark_out = DriveMarkOutJob(
        inventory, backend.drives, process.clock, replicas.is_balanced_for, place_catalog
    )
    add_health_checks(process.readiness, backend, backend.availability)
    return backend
