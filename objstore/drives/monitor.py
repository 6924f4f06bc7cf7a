"""Drive health monitoring. Directories are polled, because open files keep working in a directory that was wiped.

Each data directory is probed twice a second on its own thread, so a hung drive does not delay the probes of the others. A
fault takes the whole drive out of service immediately: its shards, its catalog and its copy of the control store.

- Healthy: in service. A drive that was only offline returns with the same ID.
- Wiped (the same directory, but blank): formatted as a new drive in the same slot. Its catalog replicas are copied according
  to the ring, and the shards of the slot are rebuilt.
- Catalog lost or corrupt, which includes a failed lookup: reinitialized. The catalog is quarantined, and the drive then
  recovers as after a wipe.
- Filesystem failed: offline until it is remounted, or is writable after a delay (`failed_mount`). It is then suspect, and is
  also reinitialized.
- Anything else (missing, another directory, partly deleted): offline until that changes.

An existing catalog is discarded only while the other drives hold everything that is committed. Until then it keeps serving.

A hung drive is suspended: requests do not wait for it, and it resumes when the hung call returns. If many drives hang at the
same time, the cause is elsewhere and no drive would be left to use, so requests wait for them instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Sequence
from enum import Enum
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Final, NamedTuple, Protocol, TypeAlias, TypeVar

import apsw
import structlog

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import same_directory
from objstore.drives.directories import DataDirectories, DataDirectory
from objstore.drives.failed_mount import FailedMount
from objstore.jobs.rebuild import mark_for_rebuild
from objstore.machine import ThreadPool
from objstore.metadata.replicas.scheduling_lag import SchedulingLag
from objstore.metadata.replicas.trust import is_damage, is_failure
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.sqlite.file import descriptors_of
from objstore.storage.headroom import usage_of
from objstore.storage.layout import SHARDS_NAME, TMP_NAME, read_identity
from objstore.storage.posix_drive import PosixDrive
from objstore.storage.publish import replace_file
from objstore.storage.system import FAILURES
from objstore.tasks import gather, shielded

__all__ = ["DriveMonitor", "DriveState", "guard_drives", "look_at", "prove"]

T = TypeVar("T")
_Step: TypeAlias = Callable[[DataDirectory], Awaitable[None]]

LOOK_EVERY_S: Final = 0.5
CLOSE_LOOK_S: Final = 0.05
CLOSE_BYTES: Final = 32 * MIB
"""Poll faster when less than this is free above the reserve. Small objects could use it up between two normal polls."""
CLOSE_LOOKS: Final = 100
"""Number of fast polls after a drive reaches its reserve, because the store becomes full when the next drive does."""
SETTLED_LOOKS: Final = 3
"""Consecutive unchanged polls before a blank or catalog-less directory is reused, because a wipe may still be running."""
RETRY_TIMEOUT_S: Final = 12.0
"""How long an offline suspect drive waits for the other drives to hold all committed entries."""
STALLED_S: Final = 1.0
"""A drive counts as hung if none of its pending operations has completed for this long."""
GUARD_EVERY_S: Final = 0.2
PROBE_NAME: Final = "objstore-probe"
PROBE_EVERY_S: Final = 10.0
_log = structlog.get_logger("objstore.drives")


class DriveState(Enum):
    """The result of a health check of a data directory."""

    FINE = "healthy"
    BLANK = "directory was wiped"
    MISSING = "directory is missing"
    ANOTHER = "directory was replaced: is its drive mounted?"
    DAMAGED = "drive identity file is missing or belongs to another drive"
    NO_CATALOG = "its catalog files are missing"
    READ_ONLY = "read-only"
    FAILING = "its filesystem is failing"


class _Look(NamedTuple):
    state: DriveState
    changed_ns: int = 0
    """Latest directory mtime of a blank or catalog-less drive. It shows whether files are still being deleted."""
    lacks_room: bool = False
    is_close: bool = False
    """Whether free space is only slightly above the reserve."""


_FAILED: Final = (DriveState.READ_ONLY, DriveState.FAILING)


class ControlOnDrives(ControlStore, Protocol):
    """A control store that keeps copies on drives. In a cluster, each node has a copy on one drive."""

    @property
    def has_majority(self) -> bool:
        """Whether enough copies are online to accept writes."""
        ...

    def lose(self, name: str) -> None:
        """Stop using the copy on a drive."""
        ...

    def was_full(self, name: str) -> bool:
        """Return whether the copy on an online drive missed writes and needs a full resync."""
        ...

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        """Create or resync the copy on a drive. Raises `ObjstoreError` if that is currently impossible."""
        ...


class ReplicasOnDrives(Protocol):
    """The catalog replicas on the drives of a node, as the drive monitor controls them. See `ReplicaStores`."""

    def growth_bytes(self, drive: DriveId) -> int: ...
    def limit(self, drive: DriveId, *, lacks_room: bool) -> None: ...
    def fault_of(self, drive: DriveId) -> Exception | None: ...
    def has_let_go(self, drive: DriveId) -> bool: ...
    def leave(self, drive: DriveId, cause: Exception) -> None: ...
    def join(self, site: DataDirectory, *, is_new: bool) -> None: ...

    async def place(self, drives: Sequence[DriveId]) -> None:
        """Assign this node's catalog replicas to these drives."""
        ...

    async def can_do_without(self, drive: DriveId, *, retry_timeout_s: float) -> bool:
        """Wait up to `retry_timeout_s` for the other drives to hold all committed entries, and return whether they do."""
        ...


class DriveMonitor:
    """Probes all data directories, and takes their drives out of service and back. Runs until cancelled."""

    def __init__(
        self,
        sites: DataDirectories,
        control: ControlOnDrives,
        replicas: ReplicasOnDrives,
        *,
        on_return: Callable[[DataDirectory], None],
    ) -> None:
        self._sites = sites
        self._control = control
        self._replicas = replicas
        self._on_return = on_return
        self._returning = asyncio.Lock()
        self._noted: set[DriveId] = set()
        """Drives that are already recorded as suspect in the control store."""
        self._told: dict[str, str] = {}
        """The last logged recovery error of each path, to avoid repeating it."""

    async def run(self) -> None:
        sites = self._sites.sites
        await gather([guard_drives(self._in_service, len(sites)), *map(self._watch, sites)])

    async def _watch(self, site: DataDirectory) -> None:
        thread = ThreadPool(1, thread_name_prefix=f"watch {site.directory.name}")
        previous, count = _Look(DriveState.FINE), 0
        try:
            while True:
                growth_bytes = self._replicas.growth_bytes(site.drive_id)
                look = await _in_thread(thread, partial(self._look, site, growth_bytes))
                self._replicas.limit(site.drive_id, lacks_room=look.lacks_room)
                count = count + 1 if look == previous else 1
                previous = look
                if site.drive is None and look.state is not DriveState.FINE:
                    self._control.lose(site.drive_id)
                if site.drive is not None:
                    await self._watch_in_service(site, look.state)
                elif look.state in _FAILED:
                    site.is_doubted = True
                elif (step := await self._way_back(site, look.state, count)) is not None:
                    await self._try(site, step)
                await self._note_doubt(site)
                is_close = look.is_close or (look.lacks_room and count < CLOSE_LOOKS)
                await asyncio.sleep(CLOSE_LOOK_S if is_close else LOOK_EVERY_S)
        finally:
            thread.shutdown(wait=False)

    def _look(self, site: DataDirectory, growth_bytes: int) -> _Look:
        """Check a directory's health and whether its catalog has space to grow. Blocks."""
        state = look_at(site)
        if state is DriveState.FINE and site.drive is not None and monotonic() >= site.probe_at:
            state = _probe(site)
        try:
            if state in {DriveState.BLANK, DriveState.NO_CATALOG}:
                return _Look(state, changed_ns=_last_change(site.directory))
            if state is DriveState.FINE:
                usage = usage_of(site.directory, self._sites.reserve_bytes)
                left_bytes = usage.free_bytes - usage.reserve_bytes - growth_bytes
                is_close = 0 <= left_bytes < CLOSE_BYTES
                return _Look(state, lacks_room=left_bytes < 0, is_close=is_close)
        except OSError as error:
            return _Look(_state_of(error))
        return _Look(state)

    async def _watch_in_service(self, site: DataDirectory, state: DriveState) -> None:
        fault = self._replicas.fault_of(site.drive_id)
        retired = site.drive.failure if site.drive is not None else ""
        if state is not DriveState.FINE:
            site.is_doubted |= state in _FAILED
            if state is DriveState.FAILING:
                await self._note_failure(site)
            self._take_out(site, state.value)
        elif fault is not None and is_damage(fault):
            if await self._can_do_without(site):
                site.is_damaged = True
                self._take_out(site, f"its catalog is damaged: {fault}")
        elif fault is not None or retired:
            await self._note_failure(site)
            site.is_doubted |= bool(retired) or (fault is not None and is_failure(fault))
            self._take_out(site, retired or f"an operation failed: {fault}")
        elif self._control.was_full(site.drive_id):
            await self._try(site, self._catch_up)
        elif site.is_doubted and await self._can_do_without(site):
            self._take_out(site, "its filesystem failed earlier")

    async def _note_failure(self, site: DataDirectory) -> None:
        site.failures += 1
        remember = partial(FailedMount, site.directory, failures=site.failures)
        site.failed_mount = await asyncio.to_thread(remember)

    async def _way_back(self, site: DataDirectory, state: DriveState, looks: int) -> _Step | None:
        """Return the recovery step for an offline directory, or None if it cannot return yet."""
        if not self._replicas.has_let_go(site.drive_id):
            return None
        if state is DriveState.BLANK:
            return self._start_anew if looks >= SETTLED_LOOKS else None
        if state is DriveState.NO_CATALOG:
            return self._renew if looks >= SETTLED_LOOKS else None
        if state is not DriveState.FINE:
            return None
        if not (site.is_damaged or site.is_doubted):
            return self._take_back
        is_spare = await self._can_do_without(site, retry_timeout_s=RETRY_TIMEOUT_S)
        return self._renew_if_spared if is_spare else self._take_back

    async def _can_do_without(self, site: DataDirectory, *, retry_timeout_s: float = 0.0) -> bool:
        return await self._replicas.can_do_without(site.drive_id, retry_timeout_s=retry_timeout_s)

    def _in_service(self) -> list[PosixDrive]:
        return [site.drive for site in self._sites.sites if site.drive is not None]

    def _take_out(self, site: DataDirectory, cause: str) -> None:
        failure = DriveUnavailable(cause, drive=site.path)
        _log.error("drive_lost", directory=site.path, drive=site.drive_id, cause=cause)
        self._sites.take_out(site, cause)
        self._replicas.leave(site.drive_id, failure)
        self._control.lose(site.drive_id)

    async def _note_doubt(self, site: DataDirectory) -> None:
        """Persist a drive's suspect flag so that it survives restarts. A failed write is retried at the next poll."""
        if site.is_doubted and site.drive_id not in self._noted:
            with contextlib.suppress(ObjstoreError):
                await self._sites.remember(self._control, site)
                self._noted.add(site.drive_id)

    async def _try(self, site: DataDirectory, step: _Step) -> None:
        try:
            async with self._returning:
                await step(site)
        except (ObjstoreError, apsw.Error, OSError) as error:
            site.cause = str(error)
            if self._told.get(site.path) != site.cause:
                self._told[site.path] = site.cause
                _log.warning("drive_return_failed", directory=site.path, cause=site.cause)
        else:
            self._told.pop(site.path, None)

    async def _start_anew(self, site: DataDirectory) -> None:
        site.replaces = site.replaces or site.drive_id
        await shielded(asyncio.to_thread(self._sites.format, site))
        await self._return(site, instead_of=site.replaces)

    async def _renew(self, site: DataDirectory) -> None:
        site.replaces = site.replaces or site.drive_id
        await shielded(asyncio.to_thread(self._prove_and, self._sites.renew, site))
        await self._return(site, instead_of=site.replaces)

    async def _renew_if_spared(self, site: DataDirectory) -> None:
        """Check again under the recovery lock that the drive is redundant: another may have failed or been wiped meanwhile."""
        if await self._can_do_without(site):
            await self._renew(site)

    def _prove_and(
        self, step: Callable[[DataDirectory], None], site: DataDirectory, *, is_needed: bool = False
    ) -> None:
        prove(site, is_needed=is_needed)
        step(site)

    async def _take_back(self, site: DataDirectory) -> None:
        if await self._sites.is_older(self._control, site):
            # A suspect drive returns only as a new incarnation, once the other drives hold everything that is committed.
            site.is_doubted = True
            raise DriveUnavailable("directory is an outdated copy of the drive", drive=site.path)
        await shielded(asyncio.to_thread(self._prove_and, self._sites.reopen, site, is_needed=True))
        await self._return(site, instead_of=site.replaces or site.drive_id)

    async def _catch_up(self, site: DataDirectory) -> None:
        """Resync a control store copy that missed writes, for example while its drive was full."""
        path = site.directory / CONTROL_FILE_NAME
        await self._control.adopt(site.drive_id, path, instead_of=site.drive_id)

    async def _return(self, site: DataDirectory, *, instead_of: DriveId) -> None:
        """Put a recovered drive into service. The control store must record it before anything is stored on it."""
        control, replicas = self._control, self._replicas
        try:
            await control.adopt(
                site.drive_id, site.directory / CONTROL_FILE_NAME, instead_of=instead_of
            )
            if instead_of != site.drive_id:
                await mark_for_rebuild(control, site.slot)
            await self._sites.remember(control, site)
            await self._sites.sign(control, [site])
            await replicas.place([other.drive_id for other in self._sites.sites])
        except BaseException as error:
            # A partly admitted drive is unusable. Take it offline, so that the monitor retries it.
            self._sites.take_out(site, str(error))
            if instead_of != site.drive_id or control.has_majority:
                control.lose(site.drive_id)
            # Otherwise keep its control store copy open: after all drives were offline, they must rejoin one by one to reach
            # a majority.
            raise
        replicas.join(site, is_new=instead_of != site.drive_id)
        site.replaces = DriveId("")
        self._sites.put_into_service(site)
        self._on_return(site)
        _log.info("drive_returned", directory=site.path, drive=site.drive_id, was=instead_of)


async def guard_drives(in_service: Callable[[], Sequence[PosixDrive]], sites_count: int) -> None:
    """Suspend hung drives and resume those that have recovered. Runs until cancelled."""
    lateness = SchedulingLag()
    while True:
        drives = in_service()
        limit_s = STALLED_S + lateness.allowance_s(monotonic())
        hanging = [drive for drive in drives if drive.stalled_s > limit_s]
        are_many = len(hanging) > max(1, sites_count // 3)
        for drive in drives:
            if drive.is_suspended:
                if drive.resume(waits=are_many):
                    _log.info("drive_goes_on", drive=drive.drive_id)
            elif drive in hanging and not are_many:
                _log.warning("drive_hangs", drive=drive.drive_id)
                drive.suspend("drive hangs")
        await lateness.sleep(GUARD_EVERY_S)


def look_at(site: DataDirectory) -> DriveState:
    """Check the health of a data directory. Blocks if the drive hangs."""
    try:
        return _state(site)
    except (DriveUnavailable, OSError) as error:
        return _state_of(error)


def _state(site: DataDirectory) -> DriveState:
    directory = site.directory
    if not _is_there(directory):
        return DriveState.MISSING
    is_same = same_directory(directory, site.device, site.inode)
    identity = read_identity(directory)
    if not is_same and (site.drive is not None or identity is None):
        # A different directory without an identity suggests a missing mount. With one, an offline drive may have been remounted.
        return DriveState.ANOTHER
    if identity is None:
        return DriveState.BLANK
    if identity.drive_id != site.drive_id:
        return DriveState.DAMAGED if is_same else DriveState.ANOTHER
    has_files = all(_is_there(directory / name) for name in site.databases)
    if not (has_files or site.replaces):
        return DriveState.NO_CATALOG
    is_read_only = bool(os.statvfs(directory).f_flag & os.ST_RDONLY)
    return DriveState.READ_ONLY if is_read_only else DriveState.FINE


def _is_there(path: Path) -> bool:
    """Return whether a path exists. Raises `OSError` on I/O errors, which `Path.exists` hides since Python 3.14."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def _state_of(error: Exception) -> DriveState:
    """Classify an error as a failing filesystem or as unexpected directory contents."""
    reason = error if isinstance(error, OSError) else error.__cause__
    has_failed = isinstance(reason, OSError) and reason.errno in FAILURES
    return DriveState.FAILING if has_failed else DriveState.DAMAGED


def _last_change(directory: Path) -> int:
    """Return the latest mtime of a drive's root and shard directories, in nanoseconds. Raises `OSError`."""
    newest = directory.stat().st_mtime_ns
    for path in (directory / SHARDS_NAME, *directory.glob(f"{SHARDS_NAME}/*")):
        with contextlib.suppress(FileNotFoundError):
            newest = max(newest, path.stat().st_mtime_ns)
    return newest


def _probe(site: DataDirectory) -> DriveState:
    """Run the periodic write probe, which detects filesystem failures on an idle drive."""
    site.probe_at = monotonic() + PROBE_EVERY_S
    try:
        prove(site)
    except DriveUnavailable as error:
        if _state_of(error) is DriveState.FAILING:
            return DriveState.FAILING
    return DriveState.FINE


def prove(site: DataDirectory, *, is_needed: bool = False) -> None:
    """Verify that a directory is usable by writing and syncing a file. Blocks; raises `DriveUnavailable`.

    A filesystem that became read-only after an error does not always show that in its mount flags.
    """
    failed = site.failed_mount
    if failed is not None and not failed.may_be_used(site.directory, is_needed=is_needed):
        raise DriveUnavailable("its filesystem failed and has not been remounted", drive=site.path)
    if failed is not None and descriptors_of(site.directory / CATALOG_FILE_NAME):
        raise DriveUnavailable("files from before the failure are still open", drive=site.path)
    probe = site.directory / TMP_NAME / PROBE_NAME
    try:
        replace_file(probe, b"")
        probe.unlink()
    except OSError as error:
        raise DriveUnavailable(
            "directory cannot be written", drive=site.path, reason=str(error)
        ) from error


async def _in_thread(thread: ThreadPool, work: Callable[[], T]) -> T:
    return await asyncio.get_running_loop().run_in_executor(thread, work)
