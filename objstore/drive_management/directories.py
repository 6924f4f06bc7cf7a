"""The data directories of a node, opened according to the startup plan (`startup.plan`).

With a replicated catalog, no position in the list is special. A catalog directory is opened like a data directory, but its drive
never enters the data ring (`objstore.model.drive_roles`).

A data directory holds one drive. Its *slot* is its permanent name in the data placement rings. Its drive ID changes whenever the
directory is wiped and reformatted or is replaced, so a new drive incarnation is never mistaken for the old one. Drives are
recorded in the control store. Every server start has a higher *run number* than the last. The server writes it to each online
drive, so that an outdated copy of a drive can be detected.

After a filesystem error, a directory is unused until it is remounted or a delay has passed (`remount_retries`). Its databases are
then re-read from the drive, as after a crash, because the page cache may hold data that never reached it. The drive may still
lack the last synced writes: ext4 on Linux can report success for a sync that the failure drops (measured in 1 of 15 failures). So
the drive stays *suspect*, even across restarts, until it is reinitialized. A reinitialized drive keeps its shards, but gets a new
ID and a new copy of the catalog.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Self, TypeAlias

import msgspec
import structlog
from msgspec import Struct

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore, Item
from objstore.cluster.drive_marks import keep_retired
from objstore.cluster.drive_records import (
    DRIVES,
    RUNS,
    DriveRecord,
    Runs,
    records_in,
    same_directory,
    slot_of,
)
from objstore.cluster.drive_twins import record_twins
from objstore.cluster.feature_level import (
    LEVEL_KEY,
    FeatureGate,
    check_level,
    join_level,
    mark_new_store,
)
from objstore.cluster.nodes import GATEWAY, STORAGE, NodeRecord, record_node
from objstore.drive_management.capacity import record_capacities
from objstore.drive_management.remount_retries import FailedMount
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.linked_catalog import reject_linked_catalogs
from objstore.drive_management.startup.plan import (
    Action,
    DirectoryPlan,
    StartupPlan,
    decide,
    without_layout_changes,
)
from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, DriveRole, new_drive_id, role_of
from objstore.model.errors import DriveUnavailable, StorageFull, UpgradeIncomplete
from objstore.model.features import CATALOG_DRIVES
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.operating_system.hung_directories import attempt, guarded, hangs, responding
from objstore.operating_system.machine import user_name
from objstore.operating_system.machine.disks import disks_of
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import Changes, shielded
from objstore.sqlite.overlay import is_overlaid
from objstore.storage.drive import Drive, DriveIdentity
from objstore.storage.filesystem_features import MANDATORY_LOCKS
from objstore.storage.layout import (
    BOOTSTRAP_NAME,
    format_drive,
    quarantine_files,
    remove_files,
    replace_identity,
)
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.store_mark import StoreMark, read_mark, write_mark
from objstore.storage.system_calls import System

__all__ = ["UNLISTED", "DataDirectories", "DataDirectory"]

UNLISTED = "belongs to the store, but was not listed at startup"
_NO_DRIVE = DriveId("")
_DATABASES = (CATALOG_FILE_NAME, CONTROL_FILE_NAME)
_DATABASE_SUFFIXES = ("", "-wal", "-shm", "-journal")
_log = structlog.get_logger("objstore.drives")


class DataDirectory(Struct):
    """One configured data directory and its state. `drive` is the open drive in it, or None while the directory is offline."""

    directory: Path
    drive_id: DriveId = _NO_DRIVE
    slot: DriveId = _NO_DRIVE
    drive: PosixDrive | None = None
    cause: str = ""
    """Why the directory is offline; empty while it is in service."""
    device: int = 0
    inode: int = 0
    replaces: DriveId = _NO_DRIVE
    """ID of the old drive that this directory's drive is replacing; empty once the replacement is complete."""
    former_id: DriveId = _NO_DRIVE
    """The ID that the same disk had before it was reinitialized, until the new ID is recorded."""
    failed_mount: FailedMount | None = None
    """The retry policy for this directory while it is offline after a filesystem error; None otherwise."""
    failures: int = 0
    probe_at: float = 0.0
    """The monotonic time at which the drive monitor next tests that this directory can be written."""
    is_damaged: bool = False
    """Whether the catalog file on this drive is corrupt."""
    is_suspect: bool = False
    """Whether the drive may have lost acknowledged writes, for example because its filesystem has failed."""
    databases: Sequence[str] = _DATABASES
    """Names of the SQLite files that the directory must contain. If one is missing, the drive's catalog is treated as lost."""
    is_shared: bool = False
    role: DriveRole = DATA_ROLE
    disks: frozenset[str] = frozenset()
    """The physical devices under the directory when it was last opened."""
    twin: str = ""
    """For a catalog drive, another directory on the same device. The catalog drive then gets no replicas."""

    @property
    def path(self) -> str:
        """The directory's absolute path, in the form in which the control store records it."""
        return str(self.directory.absolute())


Adopt: TypeAlias = Callable[[DataDirectory, DriveId], Awaitable[None]]


class DataDirectories:
    """All data directories of a node. `drives` maps each slot (a drive's name in the placement ring) to its current drive."""

    def __init__(
        self, plan: StartupPlan, clock: Clock, settings: DriveSettings, system: System
    ) -> None:
        self.listed = [
            DataDirectory(
                guarded(Path(planned.path)), is_shared=settings.is_shared, role=planned.role
            )
            for planned in plan.places
        ]
        self.drives: dict[DriveId, Drive] = {}
        self.changes = Changes()
        self.cluster_id = plan.store or os.urandom(16).hex()
        self.node_id = plan.node or NodeId(os.urandom(8).hex())
        """ID of this node, generated at its first startup."""
        self.unlisted = dict(plan.unlisted)
        """The last known path of each drive that belongs to this node but was not found in any configured directory."""
        self.is_replicated = plan.is_replicated
        """Whether the catalog is replicated across drives. Otherwise its only copy is in the first data directory."""
        self.is_live_copy = plan.is_live_copy
        self.was_interrupted = plan.was_interrupted
        self.is_new = plan.is_bootstrap
        """Whether this is the first server start, which creates the object store."""
        self.detect_sleep: Callable[[], bool] | None = None
        """The source of `is_asleep`. It is None until a server's stores are open, and in a command: the drives are then awake."""
        self.control_voters: Callable[[], Sequence[str]] | None = None
        """Returns the drives that vote in a standalone node's replicated control store. None while no such store is open."""
        self.has_only_replica: Callable[[DriveId], bool] = unset_hook(
            "DataDirectories.has_only_replica"
        )
        """Returns whether a drive has the only replica of some partition of a standalone node's replicated catalog."""
        self._plan = plan
        self._is_bootstrap = plan.is_bootstrap
        self._run = 0
        self._has_run = False
        self.clock = clock
        self._settings = settings
        self._system = system

    @classmethod
    def find(  # noqa: PLR0913 - the directories, and how to open them
        cls,
        directories: Sequence[Path],
        clock: Clock,
        settings: DriveSettings,
        system: System,
        *,
        catalog_dirs: Sequence[Path] = (),
        wanted: str = "",
        keeps_layout: bool = False,
    ) -> Self:
        """Inspect the data directories and plan how to open them. Raises `StartupError` if they cannot be opened safely.

        `wanted`, if set, is the store ID that the directories must have. If `keeps_layout` is True, no drive will be added,
        replaced or reinitialized. This call blocks.
        """
        seen, known = discover_directories(
            directories, catalog_dirs=catalog_dirs, store=wanted, is_shared=settings.is_shared
        )
        plan = decide(seen, known, wanted=wanted)
        return cls(without_layout_changes(plan) if keeps_layout else plan, clock, settings, system)

    def paths(self, role: DriveRole) -> tuple[Path, ...]:
        return tuple(one.directory for one in self.listed if one.role == role)

    @property
    def offline(self) -> Mapping[str, str]:
        """A map from the path of each offline directory to the reason why it is offline."""
        unlisted = dict.fromkeys(self.unlisted.values(), UNLISTED)
        return unlisted | {
            data_dir.path: data_dir.cause for data_dir in self.listed if data_dir.drive is None
        }

    @property
    def reserve_bytes(self) -> int | None:
        """The number of bytes to keep free on each drive; None to use the default from `objstore.storage.free_space_reserve`."""
        return self._settings.reserve_bytes

    def is_asleep(self) -> bool:
        """Return whether housekeeping must leave the drives alone. See `objstore.drive_management.monitoring.sleep`."""
        return self.detect_sleep is not None and self.detect_sleep()

    # --- startup

    def open(self) -> None:
        """Open the existing drives or, at the very first startup, format all directories as drives. Raises `StartupError`."""
        if self.is_replicated:
            planned_open = (Path(p.path) for p in self._plan.places if p.action is Action.OPEN)
            reject_linked_catalogs(responding([*planned_open]))
        for data_dir, planned in zip(self.listed, self._plan.places, strict=True):
            if planned.action is Action.OPEN:
                self._open(data_dir)
            elif planned.action is Action.FORMAT and self._is_bootstrap:
                self._format_or_fail(data_dir)
            else:
                data_dir.cause = planned.cause
        refused = [one for one in self.listed if MANDATORY_LOCKS in one.cause]
        if refused and 2 * len(refused) >= len(self.listed):
            raise StartupError(*(f"{one.directory}: {MANDATORY_LOCKS}" for one in refused))

    async def register(self, control: ControlStore, adopt: Adopt | None = None) -> set[DriveId]:
        """Initialize new and replacement drives, and record all drives in the control store. Return the IDs of the new ones.

        `adopt(directory, old_id)` is called for each new drive before anything is stored on it. `old_id` is the ID of the drive
        that it replaces, or its own ID if it replaces none. Raises `StartupError`.
        """
        check_level(await control.get(LEVEL_KEY))
        records = await self._claim_records(control)
        if self._is_bootstrap and not records:
            await mark_new_store(control)
        await self._require_level(control)
        for data_dir, planned in zip(self.listed, self._plan.places, strict=True):
            known = records.get(planned.replaces)
            if data_dir.drive is None and planned.action in {Action.FORMAT, Action.REINITIALIZE}:
                self._initialize(data_dir, planned, known)
            self._assign_slot(data_dir, known)
        fresh = set()
        for data_dir, planned in zip(self.listed, self._plan.places, strict=True):
            if data_dir.drive is None:
                # Otherwise the next start would take its bare mount point for a new drive.
                if records[data_dir.drive_id].path != data_dir.path:
                    await self.record(control, data_dir)
                continue
            instead_of = planned.replaces or data_dir.drive_id
            if data_dir.drive_id not in records:
                fresh.add(data_dir.drive_id)
                if adopt is not None:
                    await adopt(data_dir, instead_of)
            if instead_of != data_dir.drive_id:
                await mark_for_rebuild(control, data_dir.slot)
            await self.record(control, data_dir)
        await self.record_run(control, self.listed)
        await record_capacities(control, self)
        with suppress(StorageFull):  # retried at the next startup
            await record_node(control, self.node_id, _with_storage_role)
            await join_level(control, self.node_id)
        return fresh

    async def _require_level(self, control: ControlStore) -> None:
        """Raise the feature level before a catalog drive is recorded. Raises `StartupError` if another node is too old."""
        gate = FeatureGate(control)
        if not self.paths(CATALOG_ROLE) or await gate.level() >= CATALOG_DRIVES.level:
            return
        await join_level(control, self.node_id)
        try:
            await gate.require(CATALOG_DRIVES)
        except UpgradeIncomplete as error:
            older = [one for one in (await gate.status()).outdated if not one.is_removed]
            raise StartupError(
                f"catalog_dirs: catalog drives need cluster feature level {CATALOG_DRIVES.level}, and these nodes run an older "
                f"version: {', '.join(one.address or one.node_id for one in older)}",
                next_step="start this node without catalog_dirs, and add the setting when all nodes are upgraded",
            ) from error

    def _assign_slot(self, data_dir: DataDirectory, known: DriveRecord | None) -> None:
        """Give a directory its slot (its name in the placement ring), and register its drive under that name in `self.drives`.

        `known` is the record of the drive whose slot the directory takes, if any. An offline directory gets a placeholder drive.
        """
        if data_dir.drive is not None:
            data_dir.is_suspect = (
                known is not None and known.drive_id == data_dir.drive_id and known.is_doubted
            )
            data_dir.slot = data_dir.drive_id if known is None else slot_of(known)
            self.drives[data_dir.slot] = data_dir.drive
            return
        if known is None:
            raise StartupError(f"{data_dir.directory} cannot be used: {data_dir.cause}")
        data_dir.drive_id, data_dir.slot = known.drive_id, slot_of(known)
        data_dir.device, data_dir.inode = known.device, known.inode
        data_dir.is_suspect = known.is_doubted
        self.drives[data_dir.slot] = OfflineDrive(data_dir.slot, data_dir.cause)
        _log.error("drive_offline", directory=data_dir.path, cause=data_dir.cause)

    def _initialize(
        self, data_dir: DataDirectory, planned: DirectoryPlan, known: DriveRecord | None
    ) -> None:
        if planned.action is Action.FORMAT and (known is None or known.path != data_dir.path):
            self._format_or_fail(data_dir)
            return
        try:
            if planned.action is Action.FORMAT:
                self.format(data_dir)
                return
            # Open it first to take its lock: another process may be serving this drive.
            self._open(data_dir)
            if data_dir.drive is not None:
                data_dir.drive.close()
                data_dir.drive = None
                self.reinitialize(data_dir)
        except DriveUnavailable as error:
            data_dir.cause = str(error)

    def _format_or_fail(self, data_dir: DataDirectory) -> None:
        try:
            self.format(data_dir)
        except DriveUnavailable as error:
            if MANDATORY_LOCKS in str(error):  # It names the next step.
                raise StartupError(f"{data_dir.directory}: {MANDATORY_LOCKS}") from error
            raise StartupError(
                f"{data_dir.directory} cannot be used: {error}",
                next_step=f"use an empty directory that user {user_name(machine.user_id())} can write to, on a filesystem "
                "with fsync, file locks and free space (see its quota, or minfreespace of mergerfs)",
            ) from error

    async def record_run(self, control: ControlStore, data_dirs: Iterable[DataDirectory]) -> None:
        """Record which drives are online at this server start, so that a later start can recognize an outdated copy of a drive.

        Each start has a higher *run number* than the last. The number is written to the online drives first, in order, and then
        to the control store. If a drive cannot be written, the control store is not updated. So only an outdated copy of a drive
        holds a lower number than the control store has recorded for that drive.
        """
        runs = await _runs(control)
        if not self._has_run:
            # Exceed all earlier run numbers. Including the clock makes this hold even after a restore from a backup.
            self._run = max(self._plan.run, runs.last + 1, self.clock.now())
        self._has_run = True
        online = [data_dir for data_dir in data_dirs if data_dir.drive is not None]
        with suppress(OSError, StorageFull):
            for data_dir in online:
                # Shielded: a late write would overwrite the record of a clean shutdown.
                mark = partial(self._mark, data_dir, is_closed=False)
                await shielded(asyncio.to_thread(attempt, data_dir.directory, mark))
            await _record_run(control, self._run, [data_dir.drive_id for data_dir in online])

    async def is_stale(self, control: ControlStore, data_dir: DataDirectory) -> bool:
        """Return whether a directory that is back online is an outdated copy of its drive.

        Such a copy may lack acknowledged writes.
        """
        recorded = (await _runs(control)).of_drives.get(data_dir.drive_id, 0)
        found = await asyncio.to_thread(read_mark, data_dir.directory, data_dir.drive_id)
        if found is None:
            return recorded > 0
        mark, is_copied = found
        return mark.run < recorded or (is_copied and not mark.is_closed)

    def record_clean_shutdown(self) -> None:
        """Record a clean shutdown in each online data directory. The caller must not write to the drives afterwards."""
        needed = [one for one in self.listed if self._is_only_control_voter(one.drive_id)]
        needed = needed if self.is_replicated else self.listed[:1]
        # Otherwise the only catalog would look older than the other drives.
        if self._has_run and all(map(self._mark_closed, needed)):
            for data_dir in self.listed:
                if data_dir not in needed:
                    self._mark_closed(data_dir)

    def is_irreplaceable(self, drive: DriveId) -> bool:
        """Return whether no other drive could refill the catalog or the control store of this one."""
        return self._is_only_control_voter(drive) or self.has_only_replica(drive)

    def _is_only_control_voter(self, drive: DriveId) -> bool:
        return self.control_voters is not None and self.control_voters() == (drive,)

    def _mark_closed(self, data_dir: DataDirectory) -> bool:
        with suppress(OSError):
            if data_dir.drive is not None and not hangs(data_dir.directory):
                self._mark(data_dir, is_closed=True)
                return True
        return False

    def _mark(self, data_dir: DataDirectory, *, is_closed: bool) -> None:
        if is_overlaid(data_dir.directory):
            return
        if not same_directory(data_dir.directory, data_dir.device, data_dir.inode):
            raise FileNotFoundError(data_dir.path)  # It was unmounted a moment ago.
        if read_node(data_dir.directory, self.cluster_id) != self.node_id:
            write_node(data_dir.directory, self.cluster_id, self.node_id)
        paths = [(one.role, one.path) for one in self.listed]
        paths += [(role_of(drive), path) for drive, path in self.unlisted.items()]
        data = tuple(path for role, path in paths if role == DATA_ROLE)
        catalog = tuple(path for role, path in paths if role == CATALOG_ROLE)
        mark = StoreMark(data_dir.drive_id, self._run, is_closed, data, catalog)
        write_mark(data_dir.directory, mark)

    def finish_bootstrap(self) -> None:
        """Delete the file on each drive that marks the first startup as unfinished. Raises `StartupError`.

        Call this before any object data is stored.
        """
        for data_dir in self.listed:
            try:
                if data_dir.drive is not None and not is_overlaid(data_dir.directory):
                    remove_files(data_dir.directory, [BOOTSTRAP_NAME])
            except DriveUnavailable as error:
                raise StartupError(f"{data_dir.directory} cannot be written: {error}") from error
        self._is_bootstrap = False

    async def records(self, control: ControlStore) -> dict[DriveId, DriveRecord]:
        """Return the control store's record of each drive, by drive ID, ordered from least to most recently written."""
        return records_in(await control.list(DRIVES))

    async def _claim_records(self, control: ControlStore) -> dict[DriveId, DriveRecord]:
        """Return the drive records from the control store, after writing this node's ID into each record that has no node ID.

        Such records come from old releases that had no cluster support.
        """
        records = await self.records(control)
        for drive, record in records.items():
            if not record.node:
                records[drive] = msgspec.structs.replace(record, node=self.node_id)
                with suppress(StorageFull):  # retried at the next startup
                    await control.put(DRIVES + drive, msgspec.json.encode(records[drive]))
        return records

    async def record(self, control: ControlStore, data_dir: DataDirectory) -> None:
        """Write a directory's drive record to the control store, then delete the records of the drives that it has replaced."""
        record = DriveRecord(
            data_dir.drive_id,
            data_dir.path,
            data_dir.slot,
            data_dir.device,
            data_dir.inode,
            data_dir.is_suspect,
            self.node_id,
        )
        await record_twins(control, self.listed)
        await keep_retired(control, data_dir.former_id, data_dir.drive_id)
        data_dir.former_id = _NO_DRIVE
        data = msgspec.json.encode(record)
        item = await control.get(DRIVES + data_dir.drive_id)
        if item is None or item.value != data:
            await control.put(DRIVES + data_dir.drive_id, data)
        for other in (await self.records(control)).values():
            if slot_of(other) == data_dir.slot and other.drive_id != data_dir.drive_id:
                await control.delete(DRIVES + other.drive_id)

    def close(self) -> None:
        for data_dir in self.listed:
            if data_dir.drive is not None and not hangs(data_dir.directory):
                data_dir.drive.close()

    # --- while running

    def take_offline(self, data_dir: DataDirectory, cause: str) -> None:
        drive, data_dir.drive, data_dir.cause = data_dir.drive, None, cause
        self.drives[data_dir.slot] = OfflineDrive(data_dir.slot, cause)
        self.changes.notify()
        if drive is not None:
            drive.close(cancels=False)

    def format(self, data_dir: DataDirectory) -> None:
        """Format a blank directory as a new drive and open it. Raises `StartupError` or `DriveUnavailable`. This call blocks."""
        format_drive(
            data_dir.directory,
            self._new_identity(data_dir),
            is_bootstrap=self._is_bootstrap,
            is_shared=data_dir.is_shared,
        )
        data_dir.is_suspect = data_dir.is_damaged = False
        self._open(data_dir)
        if data_dir.drive is None:
            raise DriveUnavailable(data_dir.cause, drive=data_dir.path)

    def reinitialize(self, data_dir: DataDirectory) -> None:
        """Give a drive a new ID and discard its catalog and control store files, but keep its shards. This call blocks.

        The catalog is quarantined, where `cluster recover` finds it. Only that of a suspect drive is deleted, because the monitor
        has checked that the other drives hold all of its data, and the new copy may need the space.

        A crash during this call is safe. It leaves either a drive without a catalog, which is reinitialized again, or a drive
        that the control store does not know, which is treated as new. Raises `DriveUnavailable`.
        """
        data_dir.former_id = data_dir.former_id or data_dir.drive_id
        # Remove each database before its WAL: a WAL without its database is ignored.
        names = [name + end for name in _DATABASES for end in _DATABASE_SUFFIXES]
        if data_dir.is_suspect and not data_dir.is_damaged:
            remove_files(data_dir.directory, names)
        else:
            quarantine_files(data_dir.directory, names, mark=data_dir.drive_id)
        replace_identity(data_dir.directory, self._new_identity(data_dir))
        data_dir.is_suspect = False
        self._open(data_dir)
        if data_dir.drive is None:
            raise DriveUnavailable(data_dir.cause, drive=data_dir.path)
        data_dir.is_damaged = False

    def _new_identity(self, data_dir: DataDirectory) -> DriveIdentity:
        drive = new_drive_id(data_dir.role, os.urandom(8))
        return DriveIdentity(self.cluster_id, drive, self.clock.now())

    def reopen(self, data_dir: DataDirectory) -> None:
        """Reopen an offline drive. Raises `DriveUnavailable` if that fails or the drive ID has changed. This call blocks."""
        self._open(data_dir, expected=data_dir.drive_id)
        if data_dir.drive is None:
            raise DriveUnavailable(data_dir.cause, drive=data_dir.path)

    def put_into_service(self, data_dir: DataDirectory) -> None:
        if data_dir.drive is not None:
            self.drives[data_dir.slot] = data_dir.drive
            self.changes.notify()

    def _open(self, data_dir: DataDirectory, *, expected: DriveId | None = None) -> None:
        try:
            status = attempt(data_dir.directory, data_dir.directory.stat)
            disks = attempt(data_dir.directory, partial(disks_of, data_dir.directory))
            opening = partial(
                PosixDrive.open,
                data_dir.directory,
                cluster_id=self.cluster_id,
                clock=self.clock,
                settings=self._settings,
                system=self._system,
            )
            drive = attempt(data_dir.directory, opening, PosixDrive.close)
        except (DriveUnavailable, OSError) as error:
            data_dir.cause = str(error)
            return
        if expected not in {None, drive.drive_id}:
            drive.close(cancels=False)
            data_dir.cause = "the directory now contains a different drive"
            return
        data_dir.drive, data_dir.drive_id = drive, drive.drive_id
        data_dir.cause, data_dir.failed_mount = "", None
        data_dir.device, data_dir.inode, data_dir.disks = status.st_dev, status.st_ino, disks


def _with_storage_role(record: NodeRecord) -> NodeRecord:
    return (
        record if record.has_drives else msgspec.structs.replace(record, roles=(GATEWAY, STORAGE))
    )


async def _runs(control: ControlStore) -> Runs:
    return _decode_runs(await control.get(RUNS))


async def _record_run(control: ControlStore, run: int, drives: Sequence[DriveId]) -> None:
    """Record in the control store that `drives` were online during the server start numbered `run`. Retries on a conflict."""
    is_recorded = False
    while not is_recorded:
        item = await control.get(RUNS)
        before = _decode_runs(item)
        record = Runs(max(before.last, run), {**before.of_drives, **dict.fromkeys(drives, run)})
        revision = 0 if item is None else item.revision
        data = msgspec.json.encode(record)
        is_recorded = await control.put(RUNS, data, expected_revision=revision) is not None


def _decode_runs(item: Item | None) -> Runs:
    return Runs() if item is None else msgspec.json.decode(item.value, type=Runs)
