"""The backend for one or two data directories and no catalog drive: the first has the control store and the catalog."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import apsw

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.config.settings import Settings
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.large_pages import permit_large_pages
from objstore.drive_management.monitoring.readiness_messages import Availability
from objstore.drive_management.monitoring.unreplicated_monitor import UnreplicatedDriveMonitor
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.single_catalog import SingleCatalog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import ObjstoreError
from objstore.model.limits import INLINE_BYTES_ALONE
from objstore.model.startup import StartupError
from objstore.observability.catalog_stats import CatalogStats
from objstore.observability.fatal_errors import end_process
from objstore.replication.data_rings import open_rings
from objstore.rpc.router import Router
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
from objstore.server.workers.count import DEDICATED_MAIN_FROM
from objstore.service.quotas.writes_in_flight import WritesInFlight
from objstore.sqlite.ballast import BALLAST_BYTES
from objstore.sqlite.opening import OBSTACLES
from objstore.sqlite.overlay import overlaid

if TYPE_CHECKING:
    from objstore.health.fault_tolerance import ToleranceHandler
    from objstore.rpc.shared_page import SharedPage

__all__ = ["open_single"]


@dataclass(kw_only=True)
class SingleBackend(Backend):
    """An unreplicated catalog. A second directory holds only copies of object data."""

    control: SqliteControlStore
    store: CatalogStore
    monitor: UnreplicatedDriveMonitor

    def catalog_writers(self) -> Iterable[CatalogStats]:
        return [self.store.stats]

    def share_with_workers(self, router: Router, page: SharedPage) -> None:
        from objstore.cluster.control.proxy_store import register_control_store  # noqa: PLC0415 - only workers need it
        from objstore.metadata.workers.writer import register_writer  # noqa: PLC0415 - likewise

        register_control_store(router, page, self.control)
        register_writer(router, self.store.writer.submit)

    def tolerance_handler(self) -> ToleranceHandler:
        from objstore.health.voter_survey import survey_one_drive  # noqa: PLC0415 - loaded after the start

        survey = partial(survey_one_drive, self.catalog, lambda: self.monitor.is_online)
        return standalone_tolerance(self, survey)

    def availability(self) -> Availability:
        directories, is_up = self.directories, int(self.monitor.is_online)
        offline = len(directories.offline) + self.monitor.others_offline + 1 - is_up
        count = len(directories.listed) + len(directories.unlisted)
        return Availability(
            count, offline, readable=is_up, writable=is_up, write_error=self.monitor.write_error
        )


async def open_single(
    process: Process, settings: Settings, directories: DataDirectories
) -> Backend:
    # The catalog is one file, and has no replicas.
    directories.has_only_replica = lambda _drive: False
    home = directories.listed[0]
    if home.drive is None:
        raise StartupError(
            f"{home.directory} cannot be used: {home.cause}",
            next_step="it holds the catalog: stop the other server that uses it, or mount its drive",
        )
    with _opening(home.directory / CONTROL_FILE_NAME) as path:
        control = SqliteControlStore(path, on_fatal=end_process)
    await process.stack.enter_async_context(control)
    await directories.register(control)
    with _opening(home.directory / CATALOG_FILE_NAME) as path:
        store = CatalogStore(
            path,
            on_fatal=end_process,
            is_dedicated=settings.workers >= DEDICATED_MAIN_FROM,
            kept_bytes=BALLAST_BYTES,
            allows_large_pages=await permit_large_pages(control, [home]),
            reserve_bytes=directories.reserve_bytes,
        )
    catalog = SingleCatalog(await process.stack.enter_async_context(store))
    await store_initial_tolerances(control, settings, directories)
    rings = await open_rings(
        control, directories.drives, keeps_ring=process.mode is not Mode.SERVER
    )
    directories.finish_bootstrap()
    root_keys = await load_root_keys(settings, control, directories, process.mode)
    notices = await startup_notices(control, rings, directories)
    if len(rings.current.members) > 1:
        notices.append(sole_catalog_notice(home.directory))
    monitor = UnreplicatedDriveMonitor(directories, control, on_fatal=end_process)
    backend = SingleBackend(
        settings=with_inline_limit(settings, INLINE_BYTES_ALONE),
        control=control,
        catalog=catalog,
        directories=directories,
        inventory=DriveInventory(control, directories, 0.0),
        drives=directories.drives,
        rings=rings,
        root_keys=root_keys.keys,
        root_key_manager=root_keys,
        jobs=[monitor],
        notices=notices,
        store=store,
        monitor=monitor,
        lease=None,
        writes=WritesInFlight(ask_others=None),
    )
    add_health_checks(process.readiness, backend, backend.availability)
    return backend


@contextmanager
def _opening(path: Path) -> Iterator[Path]:
    """Turn a failure to open a database into a startup error with a remedy."""
    try:
        yield overlaid(path)
    except apsw.FullError as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step=f"free some space on the drive of {path.parent}",
        ) from error
    except (*OBSTACLES, apsw.CantOpenError, apsw.ReadOnlyError) as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step="check the file's permissions, the drive's quota, and that no other program uses the file",
        ) from error
    except (apsw.Error, ObjstoreError, OSError) as error:
        raise StartupError(
            f"{path} cannot be opened: {error}",
            next_step="fix the drive error, or restore the file from a backup",
        ) from error
