"""Drive health monitoring. Directories are polled, because open files keep working in a directory that was wiped.

Each data directory is probed twice a second on its own thread, so a hung drive does not delay the probes of the others. The
thread wakes the event loop only if there is something to do. A fault takes the whole drive out of service immediately: its
shards, its catalog and its copy of the control store.

- Healthy: in service. A drive that was only offline returns with the same ID.
- Wiped (the same directory, but blank) or replaced (a new, empty filesystem): formatted as a new drive that takes the old one's
  place in the rings. Its catalog replicas are copied from the other drives, and its shards are rebuilt.
- Another offline drive of this node: the two exchange their paths.
- Catalog lost or corrupt, including corruption that a lookup runs into: reinitialized, which gives the drive a new ID but keeps
  its shards. The catalog is quarantined, and the drive then recovers as after a wipe.
- Filesystem failed: offline until it is remounted, or is writable after a delay (`remount_retries`). It may have lost writes, so
  it is then also reinitialized.
- Anything else (missing, unmounted, a disk of another node, partly deleted): offline and untouched until that changes.

A drive's catalog is discarded only if the other drives hold all committed entries. Until they do, it is kept, and it serves
requests while its drive is online.

Slow and hung drives are the subject of `slow_drive_detection`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable, Sequence
from enum import Enum
from functools import partial
from pathlib import Path
from threading import Event
from time import monotonic
from typing import Final, NamedTuple, Protocol, TypeAlias, TypeVar

import apsw
import structlog

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_records import same_directory
from objstore.config.volumes import volume_of
from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.drive_management.remount_retries import FailedMount
from objstore.drive_management.startup.discovery import is_filesystem, read_remote_control
from objstore.drive_management.startup.labels import DriveLabel, misplacement, read_labels
from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.metadata.replicas.hosting.damaged_replicas import is_damage, is_failure
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import role_of
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.operating_system import machine
from objstore.operating_system.free_space import EXHAUSTED, space_of
from objstore.operating_system.hung_directories import HANGS, await_filesystem, hangs
from objstore.runtime import timeouts
from objstore.runtime.tasks import shielded, supervise, until_tick
from objstore.runtime.threads import ThreadCall, Threads
from objstore.sqlite.opening import NO_SPACE, descriptors_of
from objstore.storage.atomic_files import replace_file
from objstore.storage.free_space_reserve import usage_of
from objstore.storage.layout import IDENTITY_NAME, PROBE_NAME, SHARDS_NAME, TMP_NAME, read_identity
from objstore.storage.system_calls import FAILURES

__all__ = [
    "DriveMonitor",
    "DriveState",
    "check_directory",
    "verify_writable",
]

T = TypeVar("T")
_Step: TypeAlias = Callable[[DataDirectory], Awaitable[None]]

FAST_POLL_S: Final = 0.05
_STAGGER_S: Final = 0.002
"""The threads poll one after another. Together, they would wait for the GIL after each system call."""
NEAR_RESERVE_BYTES: Final = 32 * MIB
"""The monitor polls a drive faster once its free space is within this many bytes of the reserve that must stay free."""
FAST_POLLS: Final = 100
"""The number of health checks that the monitor runs at a shortened interval after a drive becomes full.

The monitor watches a full drive closely at first, because writes would stop if one more drive became full.
"""
SETTLED_POLLS: Final = 3
"""The number of consecutive health checks that must find a wiped directory unchanged before it is used again.

The monitor waits this long because the deletion of the files may still be running.
"""
RETRY_TIMEOUT_S: Final = 12.0
"""The longest time that the monitor waits for the other drives to catch up, so that it can discard one drive's catalog.

A catalog that is corrupt or may have lost writes is discarded only once the other drives hold all committed log entries. If the
wait times out, the catalog is kept.
"""
_OTHER_DRIVE: Final = "it holds another drive of this node: restart the node to use it"
_RETURNING: Final = "its directory is back, and is being returned to service"
_log = structlog.get_logger("objstore.drives")


class DriveState(Enum):
    """The result of a health check of a data directory."""

    FINE = "healthy"
    BLANK = "directory was wiped"
    MISSING = "directory is missing"
    ANOTHER = (
        "directory was replaced: is its drive mounted? "
        "To replace a lost drive, mount an empty filesystem here or list another path"
    )
    DAMAGED = "drive identity file is missing or belongs to another drive"
    NO_CATALOG = "its catalog files are missing"
    HUNG = HANGS
    READ_ONLY = "read-only"
    FAILING = "its filesystem is failing"


class _Health(NamedTuple):
    state: DriveState
    changed_ns: int = 0
    """The latest directory mtime on a drive that was wiped or lost its catalog. If it changes, deletion is still running."""
    lacks_room: bool = False
    is_near_reserve: bool = False
    """Whether the drive's free space is only slightly above its free-space reserve."""
    stranger: DriveLabel | None = None
    """The drive that is in the directory instead of the expected one."""


_HEALTHY: Final = _Health(DriveState.FINE)
_FAILED: Final = (DriveState.READ_ONLY, DriveState.FAILING)


class ControlOnDrives(ControlStore, Protocol):
    """The interface through which the drive monitor manages the control store's copies on this node's drives."""

    @property
    def has_majority(self) -> bool:
        """Whether enough copies of the control store are online for it to accept writes."""
        ...

    def lose(self, name: str) -> None:
        """Stop using the control store copy on the drive with the ID `name`, because that drive has gone offline."""
        ...

    def was_full(self, name: str) -> bool:
        """Return whether the online drive with the ID `name` lacks a current copy of the control store.

        The usual cause is that the drive was full, so its copy missed writes. The monitor then calls `adopt` to rewrite the copy.
        Any thread may call this.
        """
        ...

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        """Create or resync the control store copy at `path` on drive `name`. Raises `ObjstoreError` if that is not possible now.

        `name` is a drive ID. `instead_of` is the ID of the old drive that this drive replaces, or equals `name` if there is none.
        """
        ...


class ReplicasOnDrives(Protocol):
    """The interface through which the drive monitor manages the catalog replicas on this node's drives.

    Any thread may call `growth_bytes` and `fault_of`.
    """

    def growth_bytes(self, drive: DriveId) -> int: ...
    def limit(self, drive: DriveId, *, lacks_room: bool) -> None: ...
    def fault_of(self, drive: DriveId) -> Exception | None: ...
    def is_released(self, drive: DriveId) -> bool: ...
    def leave(self, drive: DriveId, cause: Exception) -> None: ...
    def join(self, data_dir: DataDirectory, *, is_new: bool) -> None: ...

    async def place(self, drives: Sequence[DriveId]) -> None:
        """Distribute this node's catalog replicas over the given drives."""
        ...

    async def can_do_without(self, drive: DriveId, *, retry_timeout_s: float) -> bool:
        """Return whether every committed log entry would still be on a majority of replicas if `drive` lost its catalog file.

        Waits up to `retry_timeout_s` for the other replicas to catch up.
        """
        ...


class DriveMonitor:
    """Checks the health of all data directories, takes failed drives offline, and returns recovered ones to service."""

    def __init__(
        self,
        directories: DataDirectories,
        control: ControlOnDrives,
        replicas: ReplicasOnDrives,
        *,
        on_return: Callable[[DataDirectory], Awaitable[None]],
    ) -> None:
        self._dirs = directories
        self._control = control
        self._replicas = replicas
        self._on_return = on_return
        self._recovery_lock = asyncio.Lock()
        self._recorded: set[DriveId] = set()
        """The drives that this monitor has marked in the control store as possibly missing writes. Each is marked only once."""
        self._logged: dict[str, str] = {}
        """The last recovery error that was logged for each directory, so that the same error is not logged at every poll."""

    async def run(self) -> None:
        await supervise(*(partial(self._watch, data_dir) for data_dir in self._dirs.listed))

    async def _watch(self, data_dir: DataDirectory) -> None:
        thread = Threads(1, f"watch {data_dir.directory.name}")
        previous, count, stopped = _HEALTHY, 0, Event()
        try:
            while True:
                health = await _in_thread(thread, partial(self._poll, data_dir, previous, stopped))
                self._replicas.limit(data_dir.drive_id, lacks_room=health.lacks_room)
                if count and health.state is not previous.state:  # Startup's cause is more exact.
                    _update_cause(data_dir, health.state)
                count = count + 1 if health == previous else 1
                previous = health
                if data_dir.drive is None and health.state is not DriveState.FINE:
                    self._control.lose(data_dir.drive_id)
                if data_dir.drive is not None:
                    await self._watch_in_service(data_dir, health.state)
                elif health.state in _FAILED:
                    data_dir.is_suspect = True
                elif health.stranger is not None:
                    await self._try(data_dir, partial(self._identify, health.stranger))
                elif (step := await self._recovery_step(data_dir, health.state, count)) is not None:
                    # A hung drive must block its own thread, and not the recovery of the others.
                    await _in_thread(thread, partial(await_filesystem, data_dir.directory))
                    await self._try(data_dir, step)
                await self._record_suspect(data_dir)
                is_near_reserve = health.is_near_reserve or (
                    health.lacks_room and count < FAST_POLLS
                )
                pause_s = FAST_POLL_S if is_near_reserve else timeouts.current.drive_poll_s
                await asyncio.sleep(until_tick(pause_s))
        finally:
            stopped.set()
            thread.close(cancels=True)

    def _poll(self, data_dir: DataDirectory, last: _Health, stopped: Event) -> _Health:
        """Check a directory, and repeat that while it is in service and nothing is wrong. Blocks."""
        health, checked = last, None
        lead_s = _STAGGER_S * (1 + self._dirs.listed.index(data_dir))
        while (drive := data_dir.drive) is not None:
            drive.checks.begin(monotonic())
            try:
                signs = _signs(data_dir.directory, self._replicas.growth_bytes(data_dir.drive_id))
                if signs != checked or EXHAUSTED or self._is_probe_due(data_dir):
                    health, checked = self._check(data_dir), signs
            finally:
                drive.checks.end(monotonic())
            if (
                not (health == last == _HEALTHY)
                or data_dir.is_suspect
                or drive.failure
                or self._replicas.fault_of(data_dir.drive_id)
                or self._control.was_full(data_dir.drive_id)
                or stopped.wait(-(monotonic() + lead_s) % timeouts.current.drive_poll_s)
            ):
                return health
        return self._check(data_dir)

    def _is_probe_due(self, data_dir: DataDirectory) -> bool:
        fault = self._replicas.fault_of(data_dir.drive_id)
        if fault is not None and is_damage(fault):
            return True  # SQLite reports a read that fails with EIO as a corrupt database.
        return not self._dirs.is_asleep() and monotonic() >= data_dir.probe_at

    def _check(self, data_dir: DataDirectory) -> _Health:
        """Check a data directory's health, and whether it has space for its catalog to grow. May block."""
        growth_bytes = self._replicas.growth_bytes(data_dir.drive_id)
        state = check_directory(data_dir)
        if state is DriveState.FINE and data_dir.drive and self._is_probe_due(data_dir):
            state = _probe(data_dir)
        try:
            if state in {DriveState.BLANK, DriveState.NO_CATALOG}:
                return _Health(state, changed_ns=_last_change(data_dir.directory))
            if state in {DriveState.ANOTHER, DriveState.DAMAGED}:
                return _Health(
                    state, stranger=next(iter(read_labels([data_dir.directory]).values()), None)
                )
            if state is DriveState.FINE:
                usage = usage_of(data_dir.directory, self._dirs.reserve_bytes)
                left_bytes = usage.free_bytes - usage.reserve_bytes - growth_bytes
                is_near_reserve = 0 <= left_bytes < NEAR_RESERVE_BYTES
                return _Health(state, lacks_room=left_bytes < 0, is_near_reserve=is_near_reserve)
        except OSError as error:
            return _Health(_state_of(error))
        return _Health(state)

    async def _watch_in_service(self, data_dir: DataDirectory, state: DriveState) -> None:
        fault = self._replicas.fault_of(data_dir.drive_id)
        failure = data_dir.drive.failure if data_dir.drive is not None else ""
        if state is not DriveState.FINE:
            data_dir.is_suspect |= state in _FAILED
            if state is DriveState.FAILING:
                await self._record_failure(data_dir)
            self._take_offline(data_dir, state.value)
        elif fault is not None and is_damage(fault):
            if await self._can_do_without(data_dir):
                data_dir.is_damaged = True
                self._take_offline(data_dir, f"its catalog is damaged: {fault}")
        elif fault is not None or failure:
            await self._record_failure(data_dir)
            data_dir.is_suspect |= bool(failure) or (fault is not None and is_failure(fault))
            self._take_offline(data_dir, failure or f"an operation failed: {fault}")
        elif self._control.was_full(data_dir.drive_id):
            await self._try(data_dir, self._catch_up)
        elif data_dir.is_suspect and await self._can_do_without(data_dir):
            self._take_offline(data_dir, "it may have lost writes")

    async def _record_failure(self, data_dir: DataDirectory) -> None:
        data_dir.failures += 1
        record = partial(FailedMount, data_dir.directory, failures=data_dir.failures)
        data_dir.failed_mount = await asyncio.to_thread(record)

    async def _recovery_step(
        self, data_dir: DataDirectory, state: DriveState, polls: int
    ) -> _Step | None:
        """Return the step that recovers an offline directory (reformat, reinitialize or reopen), or None to leave it offline.

        `polls` is the number of consecutive health checks that have had the same result.
        """
        if not self._replicas.is_released(data_dir.drive_id):
            return None
        if state is not DriveState.FINE and self._dirs.is_irreplaceable(data_dir.drive_id):
            return None  # Nothing could refill it, and its files may come back.
        if state is DriveState.BLANK:
            return self._reformat if polls >= SETTLED_POLLS else None
        if state is DriveState.NO_CATALOG:
            return self._reinitialize if polls >= SETTLED_POLLS else None
        if state is not DriveState.FINE:
            return None
        if not (data_dir.is_damaged or data_dir.is_suspect):
            return self._reopen
        is_redundant = await self._can_do_without(data_dir, retry_timeout_s=RETRY_TIMEOUT_S)
        return self._reinitialize_if_redundant if is_redundant else self._reopen

    async def _can_do_without(
        self, data_dir: DataDirectory, *, retry_timeout_s: float = 0.0
    ) -> bool:
        return await self._replicas.can_do_without(
            data_dir.drive_id, retry_timeout_s=retry_timeout_s
        )

    def _take_offline(self, data_dir: DataDirectory, cause: str) -> None:
        failure = DriveUnavailable(cause, drive=data_dir.path)
        _log.error("drive_lost", directory=data_dir.path, drive=data_dir.drive_id, cause=cause)
        self._dirs.take_offline(data_dir, cause)
        self._replicas.leave(data_dir.drive_id, failure)
        self._control.lose(data_dir.drive_id)

    async def _record_suspect(self, data_dir: DataDirectory) -> None:
        """Record in the control store that a drive may have lost writes. If that fails, the next poll tries again."""
        if data_dir.is_suspect and data_dir.drive_id not in self._recorded:
            with contextlib.suppress(ObjstoreError):
                await self._dirs.record(self._control, data_dir)
                self._recorded.add(data_dir.drive_id)

    async def _try(self, data_dir: DataDirectory, step: _Step) -> None:
        try:
            async with self._recovery_lock:
                await step(data_dir)
        except (ObjstoreError, apsw.Error, OSError) as error:
            data_dir.cause = str(error)
            if self._logged.get(data_dir.path) != data_dir.cause:
                self._logged[data_dir.path] = data_dir.cause
                _log.warning("drive_return_failed", directory=data_dir.path, cause=data_dir.cause)
        else:
            self._logged.pop(data_dir.path, None)

    async def _identify(self, found: DriveLabel, data_dir: DataDirectory) -> None:
        """Follow an offline drive of this node to its new path. For any other disk, raise an error that says where it belongs."""
        dirs = self._dirs
        moved = next((each for each in dirs.listed if each.drive_id == found.drive), None)
        if (role := role_of(found.drive)) != data_dir.role and found.store == dirs.cluster_id:
            raise DriveUnavailable(f"it holds a {role} drive, but is a {data_dir.role} directory")
        if moved is not None and moved.drive is None:
            if await asyncio.to_thread(check_directory, moved) is not DriveState.FINE:
                data_dir.directory, moved.directory = moved.directory, data_dir.directory
                data_dir.cause = DriveState.MISSING.value
                await dirs.record(self._control, data_dir)
            return
        known = await read_remote_control(self._control)
        cause = misplacement(found, dirs.cluster_id, dirs.node_id, known.records, known.addresses)
        if moved is not None:
            cause = f"it holds a copy of the drive in {moved.path}: move its files aside to use it"
        raise DriveUnavailable(cause or _OTHER_DRIVE)

    def _format_blank(self, data_dir: DataDirectory) -> None:
        if (state := check_directory(data_dir)) is not DriveState.BLANK:
            raise DriveUnavailable(state.value)  # It changed during the wait for the recovery lock.
        data_dir.replaces = data_dir.replaces or data_dir.drive_id
        self._dirs.format(data_dir)

    async def _reformat(self, data_dir: DataDirectory) -> None:
        await shielded(asyncio.to_thread(self._format_blank, data_dir))
        await self._admit(data_dir, instead_of=data_dir.replaces)

    async def _reinitialize(self, data_dir: DataDirectory) -> None:
        data_dir.replaces = data_dir.replaces or data_dir.drive_id
        await shielded(asyncio.to_thread(self._verify_and, self._dirs.reinitialize, data_dir))
        await self._admit(data_dir, instead_of=data_dir.replaces)

    async def _reinitialize_if_redundant(self, data_dir: DataDirectory) -> None:
        """Reinitialize a drive, which discards its catalog, but only if the other drives still hold all committed entries.

        This repeats an earlier check under the recovery lock, because another drive may have failed or been wiped since then.
        """
        if await self._can_do_without(data_dir):
            await self._reinitialize(data_dir)

    def _verify_and(
        self,
        step: Callable[[DataDirectory], None],
        data_dir: DataDirectory,
        *,
        is_needed: bool = False,
    ) -> None:
        if (state := check_directory(data_dir)) not in {DriveState.FINE, DriveState.NO_CATALOG}:
            raise DriveUnavailable(state.value)  # It changed during the redundancy check.
        verify_writable(data_dir, is_needed=is_needed)
        step(data_dir)

    async def _reopen(self, data_dir: DataDirectory) -> None:
        if await self._dirs.is_stale(self._control, data_dir):
            # A suspect drive returns only under a new ID, once the other drives hold all committed entries.
            data_dir.is_suspect = True
            raise DriveUnavailable(
                "directory is an outdated copy of the drive", drive=data_dir.path
            )
        await shielded(
            asyncio.to_thread(self._verify_and, self._dirs.reopen, data_dir, is_needed=True)
        )
        await self._admit(data_dir, instead_of=data_dir.replaces or data_dir.drive_id)

    async def _catch_up(self, data_dir: DataDirectory) -> None:
        """Resync a control store copy that missed writes, for example while its drive was full."""
        path = data_dir.directory / CONTROL_FILE_NAME
        await self._control.adopt(data_dir.drive_id, path, instead_of=data_dir.drive_id)

    async def _admit(self, data_dir: DataDirectory, *, instead_of: DriveId) -> None:
        """Put a recovered drive into service, after recording it in the control store so that no unrecorded drive holds data.

        `instead_of` is the ID of the old drive that this drive replaces, or this drive's own ID if it replaces none.
        """
        control, replicas = self._control, self._replicas
        try:
            await control.adopt(
                data_dir.drive_id, data_dir.directory / CONTROL_FILE_NAME, instead_of=instead_of
            )
            if instead_of != data_dir.drive_id:
                await mark_for_rebuild(control, data_dir.slot)
            await self._dirs.record(control, data_dir)
            await self._dirs.record_run(control, [data_dir])
            await replicas.place([other.drive_id for other in self._dirs.listed])
        except BaseException as error:
            # A partly admitted drive is unusable. Take it offline, so that the monitor retries it.
            self._dirs.take_offline(data_dir, str(error))
            if instead_of != data_dir.drive_id or control.has_majority:
                control.lose(data_dir.drive_id)
            # Otherwise keep its control store copy open: after all drives were offline, they must rejoin one by one to reach
            # a majority.
            raise
        replicas.join(data_dir, is_new=instead_of != data_dir.drive_id)
        data_dir.replaces = DriveId("")
        self._dirs.put_into_service(data_dir)
        await self._on_return(data_dir)
        _log.info(
            "drive_returned", directory=data_dir.path, drive=data_dir.drive_id, was=instead_of
        )


def _update_cause(data_dir: DataDirectory, state: DriveState) -> None:
    if data_dir.drive is None:
        data_dir.cause = _RETURNING if state is DriveState.FINE else state.value


def check_directory(data_dir: DataDirectory) -> DriveState:
    """Return the state of a data directory, such as healthy, wiped or missing. This call blocks if the drive hangs."""
    try:
        return _state(data_dir)
    except (DriveUnavailable, OSError) as error:
        return _state_of(error)


def _state(data_dir: DataDirectory) -> DriveState:
    directory = data_dir.directory
    if hangs(directory):
        return DriveState.HUNG
    if not _exists(volume_of(directory)):
        return DriveState.MISSING
    is_same = same_directory(directory, data_dir.device, data_dir.inode)
    identity = read_identity(directory, is_shared=data_dir.is_shared)
    if identity is None and data_dir.drive is None and is_filesystem(directory):
        return DriveState.BLANK
    if not is_same and (data_dir.drive is not None or identity is None):
        # Without an identity file, this is probably a missing mount. With the file, an offline drive may have been remounted.
        return DriveState.ANOTHER
    if identity is None:
        return DriveState.BLANK
    if identity.drive_id != data_dir.drive_id:
        return DriveState.DAMAGED if is_same else DriveState.ANOTHER
    has_files = all(_exists(directory / name) for name in data_dir.databases)
    if not (has_files or data_dir.replaces):
        return DriveState.NO_CATALOG
    is_read_only = space_of(directory).is_read_only
    return DriveState.READ_ONLY if is_read_only else DriveState.FINE


def _signs(directory: Path, growth_bytes: int) -> object:
    """Return a value that changes before the result of a health check does. It is cheap, and wakes no disk."""
    with contextlib.suppress(OSError):
        if not hangs(directory):
            files = map(os.stat, (str(directory), f"{directory}/{IDENTITY_NAME}"))
            space = space_of(directory)
            stamps = [(one.st_dev, one.st_ino, one.st_mtime_ns, one.st_ctime_ns) for one in files]
            return stamps, space.is_read_only, (space.free_bytes - growth_bytes) // (8 * MIB)
    return object()


def _exists(path: Path) -> bool:
    """Return whether a path exists. Raises `OSError` on I/O errors, which `Path.exists` hides since Python 3.14."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def _state_of(error: Exception) -> DriveState:
    """Return `FAILING` if a health check's error indicates a filesystem failure, and `DAMAGED` for any other error."""
    reason = error if isinstance(error, OSError) else error.__cause__
    has_failed = isinstance(reason, OSError) and reason.errno in FAILURES
    return DriveState.FAILING if has_failed else DriveState.DAMAGED


def _last_change(directory: Path) -> int:
    """Return the latest mtime of a drive's root and shard directories, in nanoseconds. Raises `OSError`."""
    newest = (directory if directory.exists() else volume_of(directory)).stat().st_mtime_ns
    for path in (directory / SHARDS_NAME, *directory.glob(f"{SHARDS_NAME}/??")):
        with contextlib.suppress(FileNotFoundError):
            newest = max(newest, path.stat().st_mtime_ns)
    return newest


def _probe(data_dir: DataDirectory) -> DriveState:
    """Make the smallest durable change, so that a filesystem failure is detected even on an idle drive."""
    data_dir.probe_at = monotonic() + timeouts.current.drive_probe_s
    try:
        os.utime(folder := data_dir.directory / TMP_NAME)
        machine.sync_directory(folder)
    except OSError as error:
        if _state_of(error) is DriveState.FAILING:
            return DriveState.FAILING
    return DriveState.FINE


def verify_writable(data_dir: DataDirectory, *, is_needed: bool = False) -> None:
    """Verify that a directory is usable by writing and syncing a file. Raises `DriveUnavailable`. This call blocks.

    Mount flags do not always show that an error made a filesystem read-only, so a real write is needed. After a filesystem
    failure, this check fails until the directory is remounted or its retry delay has passed.

    Set `is_needed` for a drive that comes back online with its catalog. The retry delay is then shorter, and a full filesystem
    passes the check, because it can still serve reads and deletes.
    """
    failed = data_dir.failed_mount
    if failed is not None and not failed.may_retry(data_dir.directory, is_needed=is_needed):
        raise DriveUnavailable(
            "its filesystem failed and has not been remounted", drive=data_dir.path
        )
    if failed is not None and descriptors_of(data_dir.directory / CATALOG_FILE_NAME):
        raise DriveUnavailable("files from before the failure are still open", drive=data_dir.path)
    probe = data_dir.directory / TMP_NAME / PROBE_NAME
    try:
        replace_file(probe, b"")
        probe.unlink()
    except OSError as error:
        if is_needed and error.errno in NO_SPACE:
            return
        raise DriveUnavailable(
            "directory cannot be written", drive=data_dir.path, reason=str(error)
        ) from error


async def _in_thread(thread: Threads, work: Callable[[], T]) -> T:
    thread.submit(call := ThreadCall(work))
    return await call.future
