"""The data directories of a node, opened according to the `startup_plan`. With a replicated catalog, all are equal.

A data directory holds one drive. Its *slot* is its permanent name in the data rings. Its drive ID changes whenever the
directory is wiped and reformatted or is replaced, so a new drive incarnation is never mistaken for the old one (trap T2).
Drives are recorded in the control store. Every startup writes its run number to each online drive, so a stale copy is
detected.

After a filesystem error, a directory is unused until it is remounted or a delay has passed (`failed_mount`). Its databases
are then re-read from the drive, as after a crash, because the page cache may hold data that never reached it. The drive may
still lack the last synced writes: ext4 on Linux can report success for a sync that the failure drops (measured in 1 of 15
failures). So the drive stays *suspect*, even across restarts, until it is reinitialized: it keeps its shards, but gets a new
ID and a new copy of the catalog.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self, TypeAlias

import msgspec
import structlog
from msgspec import Struct

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore, Item
from objstore.cluster.drive_records import (
    DRIVES,
    RUNS,
    DriveRecord,
    Runs,
    records_in,
    slot_of,
)
from objstore.cluster.feature_level import LEVEL_KEY, check_level, join_level
from objstore.cluster.nodes import GATEWAY, STORAGE, NodeRecord, record_node
from objstore.drives.capacity import record_capacities
from objstore.drives.discovery import discover_directories
from objstore.drives.failed_mount import FailedMount
from objstore.drives.file_owners import user_name
from objstore.drives.startup_plan import Action, Place, StartupPlan, decide, without_layout_changes
from objstore.jobs.rebuild import mark_for_rebuild
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import DriveUnavailable, StorageFull
from objstore.model.instant import Clock
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.storage.drive import Drive, DriveIdentity
from objstore.storage.layout import (
    FOUNDING_NAME,
    format_drive,
    remove_files,
    renew_identity,
    set_aside,
)
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings, PosixDrive
from objstore.storage.store_mark import StoreMark, read_mark, write_mark
from objstore.storage.system import System
from objstore.tasks import shielded

__all__ = ["DataDirectories", "DataDirectory"]

_NO_DRIVE = DriveId("")
_KEPT_IN_DATABASES = (CATALOG_FILE_NAME, CONTROL_FILE_NAME)
_ENDINGS_OF_DATABASES = ("", "-wal", "-shm", "-journal")
_log = structlog.get_logger("objstore.drives")


class DataDirectory(Struct):
    """One data directory, and its drive while it is in service."""

    directory: Path
    drive_id: DriveId = _NO_DRIVE
    slot: DriveId = _NO_DRIVE
    drive: PosixDrive | None = None
    cause: str = ""
    """Why the directory is offline."""
    device: int = 0
    inode: int = 0
    replaces: DriveId = _NO_DRIVE
    """ID of the drive that this one is replacing; empty once the replacement is complete."""
    failed_mount: FailedMount | None = None
    """The retry state while the directory is offline because of a filesystem error."""
    failures: int = 0
    """Number of filesystem failures since startup."""
    probe_at: float = 0.0
    """Monotonic time of the next write probe."""
    is_damaged: bool = False
    """The catalog on this drive is corrupt."""
    is_doubted: bool = False
    """The filesystem has failed since the drive got its ID, so the last acknowledged writes may be missing."""
    databases: Sequence[str] = _KEPT_IN_DATABASES
    """Database files that must exist in the directory."""

    @property
    def path(self) -> str:
        """The absolute path, as recorded in the control store."""
        return str(self.directory.absolute())


Adopt: TypeAlias = Callable[[DataDirectory, DriveId], Awaitable[None]]


class DataDirectories:
    """All data directories of a node. `drives` maps ring slots to drives for the data path, and is updated as drives fail and
    return.
    """

    def __init__(
        self, opening: StartupPlan, clock: Clock, settings: DriveSettings, system: System
    ) -> None:
        self.sites = [DataDirectory(Path(place.path)) for place in opening.places]
        self.drives: dict[DriveId, Drive] = {}
        self.cluster_id = opening.store or os.urandom(16).hex()
        self.node_id = opening.node or NodeId(os.urandom(8).hex())
        """ID of this node, generated at its first startup."""
        self.unnamed = dict(opening.unnamed)
        """Last known paths of the store's drives that are in none of the configured directories."""
        self.is_replicated = opening.is_replicated
        """Whether the catalog is replicated. If not, it is in the first directory."""
        self.is_live_copy = opening.is_live_copy
        self._opening = opening
        self._is_founding = opening.is_founding
        self._run = 0
        self._is_signed = False
        self.clock = clock
        self._settings = settings
        self._system = system

    @classmethod
    def find(
        cls,
        directories: Sequence[Path],
        clock: Clock,
        settings: DriveSettings,
        system: System,
        *,
        wanted: str = "",
        keeps_layout: bool = False,
    ) -> Self:
        """Probe the directories and compute the startup plan. Blocks; raises `StartupError`."""
        seen, known = discover_directories(directories)
        plan = decide(seen, known, wanted=wanted)
        return cls(without_layout_changes(plan) if keeps_layout else plan, clock, settings, system)

    @property
    def away(self) -> Mapping[str, str]:
        """The reason why each offline directory is offline, by path."""
        unnamed = dict.fromkeys(
            self.unnamed.values(), "belongs to the store, but was not listed at startup"
        )
        return unnamed | {site.path: site.cause for site in self.sites if site.drive is None}

    @property
    def reserve_bytes(self) -> int | None:
        """Free space to reserve on each drive; None for the default of `objstore.storage.headroom`."""
        return self._settings.reserve_bytes

    # --- startup

    def open(self) -> None:
        """Open the store's existing drives, or format all drives of a new store. Raises `StartupError`."""
        for site, place in zip(self.sites, self._opening.places, strict=True):
            if place.action is Action.OPEN:
                self._open(site)
            elif place.action is Action.FORMAT and self._is_founding:
                self._format_or_refuse(site)
            else:
                site.cause = place.cause

    async def settle(self, control: ControlStore, adopt: Adopt | None = None) -> set[DriveId]:
        """Initialize new and replacement drives, and record all drives in the control store. Return the IDs of the new ones.

        `adopt` is called for each new drive before anything is stored on it. It receives the ID of the replaced drive, or the
        drive's own ID if it is an addition. Raises `StartupError`.
        """
        check_level(await control.get(LEVEL_KEY))
        records = await self._own_records(control)
        for site, place in zip(self.sites, self._opening.places, strict=True):
            known = records.get(place.replaces)
            if site.drive is None and place.action in {Action.FORMAT, Action.RENEW}:
                self._take_in(site, place, known)
            self._put_in_place(site, known)
        fresh = set()
        for site, place in zip(self.sites, self._opening.places, strict=True):
            if site.drive is None:
                continue
            instead_of = place.replaces or site.drive_id
            if site.drive_id not in records:
                fresh.add(site.drive_id)
                if adopt is not None:
                    await adopt(site, instead_of)
            if instead_of != site.drive_id:
                await mark_for_rebuild(control, site.slot)
            await self.remember(control, site)
        await self.sign(control, self.sites)
        await record_capacities(control, self)
        with suppress(StorageFull):  # retried at the next startup
            await record_node(control, self.node_id, _serves_and_stores)
            await join_level(control, self.node_id)
        return fresh

    def _put_in_place(self, site: DataDirectory, known: DriveRecord | None) -> None:
        """Assign a directory its ring slot, and map the slot to its drive or to an offline placeholder."""
        if site.drive is not None:
            site.is_doubted = (
                known is not None and known.drive_id == site.drive_id and known.is_doubted
            )
            site.slot = site.drive_id if known is None else slot_of(known)
            self.drives[site.slot] = site.drive
            return
        if known is None:
            raise StartupError(f"{site.directory} cannot be used: {site.cause}")
        site.drive_id, site.slot = known.drive_id, slot_of(known)
        site.device, site.inode = known.device, known.inode
        self.drives[site.slot] = OfflineDrive(site.slot, site.cause)
        _log.error("drive_offline", directory=site.path, cause=site.cause)

    def _take_in(self, site: DataDirectory, place: Place, known: DriveRecord | None) -> None:
        if place.action is Action.FORMAT and (known is None or known.path != site.path):
            self._format_or_refuse(site)
            return
        try:
            if place.action is Action.FORMAT:
                self.format(site)
                return
            # Open it first to take its lock: another process may be serving this drive.
            self._open(site)
            if site.drive is not None:
                site.drive.close()
                site.drive = None
                self.renew(site)
        except DriveUnavailable as error:
            site.cause = str(error)

    def _format_or_refuse(self, site: DataDirectory) -> None:
        try:
            self.format(site)
        except DriveUnavailable as error:
            raise StartupError(
                f"{site.directory} cannot be used: {error}",
                next_step=f"use an empty directory that user {user_name(os.geteuid())} can write to",
            ) from error

    async def sign(self, control: ControlStore, sites: Iterable[DataDirectory]) -> None:
        """Write this run's number to the given drives, then record it for them in the control store.

        The drives come first, in order, so a drive has a lower number than the control store only if it is a stale copy. If a
        drive cannot be written, the control store is not updated.
        """
        runs = await _runs(control)
        if not self._is_signed:
            # Exceed all earlier run numbers. The clock ensures that even after the whole store was restored from a backup.
            self._run = max(self._opening.run, runs.last + 1, self.clock.now())
        self._is_signed = True
        there = [site for site in sites if site.drive is not None]
        with suppress(OSError, StorageFull):
            for site in there:
                # Shielded: a late write would overwrite the record of a clean shutdown.
                await shielded(asyncio.to_thread(self._mark, site, is_closed=False))
            await _note_run(control, self._run, [site.drive_id for site in there])

    async def is_older(self, control: ControlStore, site: DataDirectory) -> bool:
        """Return whether a returning directory is a stale copy of its drive, and so may lack acknowledged writes."""
        recorded = (await _runs(control)).of_drives.get(site.drive_id, 0)
        found = await asyncio.to_thread(read_mark, site.directory, site.drive_id)
        if found is None:
            return recorded > 0
        mark, is_copied = found
        return mark.run < recorded or (is_copied and not mark.is_closed)

    def record_clean_shutdown(self) -> None:
        """Record a clean shutdown on all online drives. Nothing may be written to them afterwards."""
        with suppress(OSError):
            for site in self.sites:
                if site.drive is not None and self._is_signed:
                    self._mark(site, is_closed=True)

    def _mark(self, site: DataDirectory, *, is_closed: bool) -> None:
        if read_node(site.directory, self.cluster_id) != self.node_id:
            write_node(site.directory, self.cluster_id, self.node_id)
        paths = (*(site.path for site in self.sites), *self.unnamed.values())
        write_mark(site.directory, StoreMark(site.drive_id, self._run, is_closed, paths))

    def end_founding(self) -> None:
        """Remove the bootstrap marker from all drives. Call this before any data is stored. Raises `StartupError`."""
        for site in self.sites:
            try:
                if site.drive is not None:
                    remove_files(site.directory, [FOUNDING_NAME])
            except DriveUnavailable as error:
                raise StartupError(f"{site.directory} cannot be written: {error}") from error
        self._is_founding = False

    async def records(self, control: ControlStore) -> dict[DriveId, DriveRecord]:
        """Return the drive records of the control store by drive ID, the most recently written last."""
        return records_in(await control.list(DRIVES))

    async def _own_records(self, control: ControlStore) -> dict[DriveId, DriveRecord]:
        """Return the drive records, after assigning those without a node ID to this node. Such records predate clusters."""
        records = await self.records(control)
        for drive, record in records.items():
            if not record.node:
                records[drive] = msgspec.structs.replace(record, node=self.node_id)
                with suppress(StorageFull):  # retried at the next startup
                    await control.put(DRIVES + drive, msgspec.json.encode(records[drive]))
        return records

    async def remember(self, control: ControlStore, site: DataDirectory) -> None:
        """Write a directory's drive record to the control store, then delete the records of earlier drives in its slot."""
        record = DriveRecord(
            site.drive_id,
            site.path,
            site.slot,
            site.device,
            site.inode,
            site.is_doubted,
            self.node_id,
        )
        data = msgspec.json.encode(record)
        item = await control.get(DRIVES + site.drive_id)
        if item is None or item.value != data:
            await control.put(DRIVES + site.drive_id, data)
        for other in (await self.records(control)).values():
            if slot_of(other) == site.slot and other.drive_id != site.drive_id:
                await control.delete(DRIVES + other.drive_id)

    def close(self) -> None:
        for site in self.sites:
            if site.drive is not None:
                site.drive.close()

    # --- while running

    def take_out(self, site: DataDirectory, cause: str) -> None:
        """Take a directory's drive out of service and close it."""
        drive, site.drive, site.cause = site.drive, None, cause
        self.drives[site.slot] = OfflineDrive(site.slot, cause)
        if drive is not None:
            drive.close(cancels=False)

    def format(self, site: DataDirectory) -> None:
        """Format a blank directory as a new drive and open it. Blocks; raises `StartupError` or `DriveUnavailable`."""
        identity = DriveIdentity(self.cluster_id, DriveId(os.urandom(8).hex()), self.clock.now())
        format_drive(site.directory, identity, is_founding=self._is_founding)
        site.is_doubted = False
        self._open(site)
        if site.drive is None:
            raise DriveUnavailable(site.cause, drive=site.path)

    def renew(self, site: DataDirectory) -> None:
        """Start a new incarnation of a drive: assign a new ID, keep the shards and discard the databases. Blocks.

        A corrupt catalog is quarantined for the operator. A merely suspect one is deleted, because the other drives hold all
        of it and the new copy may need the space.

        A crash leaves either a drive without a catalog, which is reinitialized again, or a drive that the control store does
        not know, which is treated as new. Raises `DriveUnavailable`.
        """
        identity = DriveIdentity(self.cluster_id, DriveId(os.urandom(8).hex()), self.clock.now())
        # Remove each database before its WAL: a WAL without its database is ignored.
        names = [name + end for name in _KEPT_IN_DATABASES for end in _ENDINGS_OF_DATABASES]
        if site.is_doubted and not site.is_damaged:
            remove_files(site.directory, names)
        else:
            set_aside(site.directory, names, mark=site.drive_id)
        renew_identity(site.directory, identity)
        site.is_doubted = False
        self._open(site)
        if site.drive is None:
            raise DriveUnavailable(site.cause, drive=site.path)
        site.is_damaged = False

    def reopen(self, site: DataDirectory) -> None:
        """Reopen an offline drive and verify its ID. Blocks; raises `DriveUnavailable`."""
        expected = site.drive_id
        self._open(site)
        if site.drive is None or site.drive_id != expected:
            raise DriveUnavailable(
                site.cause or "the directory now contains a different drive", drive=site.path
            )

    def put_into_service(self, site: DataDirectory) -> None:
        """Make a directory's drive available to the data path."""
        if site.drive is not None:
            self.drives[site.slot] = site.drive

    def _open(self, site: DataDirectory) -> None:
        try:
            site.drive = PosixDrive.open(
                site.directory,
                cluster_id=self.cluster_id,
                clock=self.clock,
                settings=self._settings,
                system=self._system,
            )
            status = site.directory.stat()
        except (DriveUnavailable, OSError) as error:
            site.cause = str(error)
            return
        site.drive_id, site.cause, site.failed_mount = site.drive.drive_id, "", None
        site.device, site.inode = status.st_dev, status.st_ino


def _serves_and_stores(record: NodeRecord) -> NodeRecord:
    return (
        record if record.has_drives else msgspec.structs.replace(record, roles=(GATEWAY, STORAGE))
    )


async def _runs(control: ControlStore) -> Runs:
    return _decode_runs(await control.get(RUNS))


async def _note_run(control: ControlStore, run: int, drives: Sequence[DriveId]) -> None:
    """Record the run number of these drives. Uses compare-and-swap, because other nodes update the same record."""
    is_noted = False
    while not is_noted:
        item = await control.get(RUNS)
        before = _decode_runs(item)
        record = Runs(max(before.last, run), {**before.of_drives, **dict.fromkeys(drives, run)})
        revision = 0 if item is None else item.revision
        data = msgspec.json.encode(record)
        is_noted = await control.put(RUNS, data, expected_revision=revision) is not None


def _decode_runs(item: Item | None) -> Runs:
    return Runs() if item is None else msgspec.json.decode(item.value, type=Runs)
