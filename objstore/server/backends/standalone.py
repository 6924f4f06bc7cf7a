"""The startup steps that the two standalone backends share."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.stored_rings import BALANCED_RING
from objstore.cluster.tolerance import require_enough, store_drive_tolerance, store_tolerance
from objstore.config.root_keys import (
    ROOT_KEYS_FILE,
    KeyOrigin,
    RootKeys,
    configured_root_keys,
    find_root_keys,
    read_key_copies,
)
from objstore.config.settings import Settings
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.file_limit import drive_settings
from objstore.drive_management.monitoring.readiness_messages import (
    Availability,
    degraded_state,
    unavailable_reason,
)
from objstore.drive_management.root_key_copies import differing_copies
from objstore.drive_management.startup.file_owners import foreign_files, foreign_files_error
from objstore.drive_management.startup.read_only import read_only
from objstore.drive_management.store_key import (
    RESET_FILE,
    find_store_key,
    is_reset_requested,
    open_store_key,
)
from objstore.iam.state.root_rotation import read_rotation
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE
from objstore.model.plural import counted
from objstore.model.startup import StartupError
from objstore.observability.readiness import Readiness
from objstore.operating_system.hung_directories import responding
from objstore.replication.data_rings import DataRings
from objstore.replication.scheme import describe
from objstore.server.backends.interface import Backend, in_service, key_directories
from objstore.server.request_path import Mode, Process
from objstore.server.root_key_manager import RootKeyManager
from objstore.sqlite.overlay import is_overlaid
from objstore.storage.layout import SHARDS_NAME
from objstore.storage.timed_system import TimedSystem
from objstore.storage.trash_lock import lock_folder

if TYPE_CHECKING:
    from objstore.health.fault_tolerance import Survey, ToleranceHandler

__all__ = [
    "add_health_checks",
    "load_root_keys",
    "open_directories",
    "sole_catalog_notice",
    "standalone_tolerance",
    "startup_notices",
    "store_initial_tolerances",
]

_NAMES_LOGGED: Final = 100
_log = structlog.get_logger("objstore.node")


async def open_directories(
    process: Process, settings: Settings
) -> tuple[DataDirectories, Settings]:
    """Open the directories. In the returned settings, the directory with the catalog comes first."""
    if process.mode is Mode.OFFLINE_READ:
        process.stack.enter_context(read_only(settings.storage.all_dirs))
        return await _open_directories(process, settings)
    with await _exclude_commands(process, settings.storage.all_dirs) as locks:
        if process.mode is Mode.OFFLINE_WRITE:
            process.stack.push(locks.pop_all())
        return await _open_directories(process, settings)


async def _exclude_commands(process: Process, paths: Sequence[Path]) -> ExitStack:
    """Wait until no command has the stopped store open for writing.

    Such a command locks the `shards` folders too. That tells it from another server, which is an error.
    """
    lock = partial(lock_folder, is_shared=process.mode is Mode.SERVER)
    folders = await asyncio.to_thread(
        lambda: {path.resolve() / SHARDS_NAME for path in responding(paths)}
    )
    step = process.readiness.step
    while True:
        with ExitStack() as locks:
            if all(locks.enter_context(lock(folder)) for folder in folders):
                process.readiness.step = step
                return locks.pop_all()
        if process.mode is not Mode.SERVER:
            cause = "a server or another command is opening the store"
            raise StartupError(cause, next_step="run the command again")
        if process.readiness.step == step:
            process.readiness.step = "waiting for an admin command that has the store open"
            _log.warning("start_delayed", cause=process.readiness.step)
        await asyncio.sleep(0.1)


async def _open_directories(
    process: Process, settings: Settings
) -> tuple[DataDirectories, Settings]:
    storage = settings.storage
    directories = await asyncio.to_thread(
        DataDirectories.find,
        storage.dirs,
        process.clock,
        drive_settings(settings),
        TimedSystem(process.metrics.flush_seconds),
        catalog_dirs=storage.catalog_dirs,
        wanted=storage.store_id,
        keeps_layout=process.mode is not Mode.SERVER,
    )
    process.stack.callback(directories.close)
    process.stack.callback(directories.record_clean_shutdown)
    paths = tuple(site.directory for site in directories.listed)
    if process.mode is not Mode.OFFLINE_READ:
        _require_own_files(paths, is_replicated=directories.is_replicated)
    data, catalog = directories.paths(DATA_ROLE), directories.paths(CATALOG_ROLE)
    if directories.is_new:
        require_enough(storage.initial_tolerance, len(data), "directories")
    directories.open()
    return directories, replace(settings, storage=replace(storage, dirs=data, catalog_dirs=catalog))


def _require_own_files(paths: Sequence[Path], *, is_replicated: bool) -> None:
    """Stop if files of another user keep the catalog from opening. A minority of its replicas is only logged."""
    foreign = foreign_files(responding(paths))
    if is_replicated and 2 * len(foreign) < len(paths):
        for directory, cause in foreign.items():
            _log.error("files_of_others", directory=str(directory), cause=cause)
    elif is_replicated or paths[0] in foreign:
        raise foreign_files_error(foreign)


async def store_initial_tolerances(
    control: ControlStore, settings: Settings, directories: DataDirectories
) -> None:
    if directories.is_new and settings.storage.initial_tolerance > 1:
        await store_tolerance(control, settings.storage.initial_tolerance)
    if directories.is_new and settings.storage.initial_drive_tolerance > 1:
        await store_drive_tolerance(control, settings.storage.initial_drive_tolerance)


async def load_root_keys(
    settings: Settings, control: ControlStore, directories: DataDirectories, mode: Mode
) -> RootKeyManager:
    """Read or create the root keys. They are kept in every directory that holds the catalog."""
    paths = in_service(directories)
    if mode is not Mode.SERVER and is_reset_requested(paths):
        raise StartupError(
            f"{RESET_FILE} requests a reset of the store key, which only the server carries out",
            next_step="start the server, or remove that file and restore the key",
        )
    load = find_store_key if mode is Mode.OFFLINE_READ else open_store_key
    store_key = await load(control, paths)
    holders = paths if directories.is_replicated else paths[:1]
    keys = configured_root_keys(settings.access, is_dev=settings.dev)
    if keys is None and (rotation := await read_rotation(control, store_key)):
        keys = RootKeys(*rotation.pair, KeyOrigin.STORED)
    if keys is None:
        keys = await asyncio.to_thread(find_root_keys, holders)
        if mode is Mode.SERVER:
            await asyncio.to_thread(_require_equal_copies, holders)
    manager = RootKeyManager(
        control,
        replace(keys, store_key=store_key),
        None if keys.is_configured else keys.pair,
        key_directories(directories, mode),
    )
    await manager.start(holders)
    return manager


def _require_equal_copies(directories: Sequence[Path]) -> None:
    """Before the first rotation, only the files have the root keys. Choosing one of them could bring leaked keys back."""
    if difference := differing_copies(read_key_copies(directories)):
        paths = " --data ".join(shlex.quote(str(directory)) for directory in directories)
        raise StartupError(
            difference,
            next_step=f"run `objstore-node root-key rotate --data {paths}` to revoke all of them and get new keys, "
            f"or delete each {ROOT_KEYS_FILE} that has the wrong keys",
        )


def add_health_checks(
    readiness: Readiness, backend: Backend, availability: Callable[[], Availability]
) -> None:
    """Report on the readiness endpoint which requests fail while directories are offline."""
    settings = backend.settings

    def notice() -> str:
        return degraded_state(
            availability(),
            backend.rings.scheme,
            inline_limit_bytes=settings.storage.inline_bytes_max,
            is_reduced=settings.s3.is_reduced,
        )

    readiness.add_check("directories", lambda: unavailable_reason(availability()))
    readiness.add_notice("directories", notice)


def standalone_tolerance(
    backend: Backend,
    survey: Callable[[], Awaitable[Survey]],
    place_catalog: Callable[[], Awaitable[None]] | None = None,
) -> ToleranceHandler:
    from objstore.health.fault_tolerance import ToleranceHandler  # noqa: PLC0415 - loaded after the start

    return ToleranceHandler(
        control=backend.control,
        drives=backend.drives,
        survey=survey,
        place_catalog=place_catalog,
        domain=backend.failure_domain,
        is_reduced=backend.settings.s3.is_reduced,
    )


def sole_catalog_notice(directory: Path | str) -> str:
    return f"Catalog       object names, metadata and small objects are stored only in {directory}, without redundancy"


async def startup_notices(
    control: ControlStore, rings: DataRings, directories: DataDirectories
) -> list[str]:
    """Return the banner lines about a pending rebalance and about a store that was copied while it ran."""
    balanced = await control.get(BALANCED_RING)
    notices = [
        f"              Existing data is being converted in the background from: {describe(before)}"
        for before in rings.earlier_schemes(int(balanced.value) if balanced else 1)
    ]
    if directories.is_live_copy and not is_overlaid(directories.listed[0].directory):
        notices.append(await _repair_live_copy(directories))
    return notices


async def _repair_live_copy(directories: DataDirectories) -> str:
    """This must run before any job empties the trash, which can hold shards that the copied catalog needs."""
    from objstore.integrity.live_copy_repair import repair_copy  # noqa: PLC0415 - rarely needed

    lost = await asyncio.to_thread(repair_copy, in_service(directories))
    copy = "COPY          copied from a running server"
    if not lost:
        return f"{copy}; all objects are readable"
    _log.error("copy_lacks_objects", count=len(lost), objects=lost[:_NAMES_LOGGED])
    return f"{copy}: {counted(len(lost), 'object')} cannot be read; see the log for the list"
