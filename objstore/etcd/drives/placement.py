"""The placement of a node's etcd mirror and etcd member on its drives.

The mirror is written to one drive, and copied to up to four others. If that drive fails or hangs, a copy takes over. Without any
drive the mirror continues in a temporary folder, so that the node still serves the data of other nodes.

The member has its data on one drive. If that fails or hangs, the member starts without data on another one, and joins etcd again.
It returns to the old data if that comes back first, because etcd may need it for a quorum.

A node learns only from etcd that a drive is an outdated copy, and needs etcd to bring that drive back into service. So the
member, which may be the only one, stays on such a drive while it serves or has no other.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path
from shutil import disk_usage
from time import monotonic
from typing import Final, Protocol, Self, TypeVar

import apsw
import structlog

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.folder_io import in_folder
from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.monitoring.failure_monitor import DriveState, check_directory
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.plan import OUTDATED
from objstore.etcd.drives.startup_location import ETCD_FOLDER, ControlLocation, has_member
from objstore.etcd.member.exit_diagnosis import FREE_BYTES_MIN
from objstore.etcd.member.files import write_fence
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.limits import MIB
from objstore.runtime import timeouts
from objstore.runtime.tasks import TaskScope, until_tick, wait_for_event
from objstore.storage.layout import IDENTITY_NAME
from objstore.storage.scratch_folder import ScratchFolder

__all__ = ["MIRROR_COPIES", "ControlDirectory", "Member", "control_task", "mirror_file"]

T = TypeVar("T")

MIRROR_COPIES: Final = 5
"""The most drives of a node that hold its mirror. No erasure code survives the loss of more."""
JOIN_S: Final = 30.0
"""How long a member without data waits on a returning drive, unless `join` is called earlier."""
REST_S: Final = 60.0
"""How long a drive that is in service is avoided after the mirror could not be written to it."""
_CHECK_S: Final = 2.0
"""How often the placement is checked without a cause. A failed drive wakes the loop at once."""
_RETRY_S: Final = 0.5
"""The pause between attempts while the mirror can move nowhere."""
_EXHAUSTED_BYTES: Final = 4 * MIB
"""With less free space than this, the member's drive counts as full."""
_ROOMY_BYTES: Final = 2 * FREE_BYTES_MIN
"""A drive is preferred for a new member if it has more free space than this: enough for etcd's start and for its ballast."""

_log = structlog.get_logger("objstore.cluster")


def control_task(loop: Callable[..., Coroutine[None, None, None]], *arguments: object) -> TaskScope:
    """Return the scope of a control store loop. It is restarted even during the node's start, which may wait for it."""
    return TaskScope("control_task_failed", restarts_max=inf).add(partial(loop, *arguments))


def mirror_file(directory: Path) -> Path:
    """Return the path of the mirror in a data directory, and create its folder. Raises `OSError`, and blocks."""
    (directory / FOLDER).mkdir(0o700, exist_ok=True)
    return directory / FOLDER / CONTROL_FILE_NAME


class Member(Protocol):
    """This node's etcd member."""

    @property
    def is_serving(self) -> bool: ...

    def start(self, folder: Path) -> None:
        """Run the member with its files in `folder`, unless it runs."""
        ...

    async def kill(self) -> None:
        """End the member at once. A graceful stop would wait for a quorum."""
        ...

    def set_aside(self, folder: Path) -> None:
        """Make sure that the data in `folder` is not used again. Blocks."""
        ...


class ControlDirectory:
    """Keeps the mirror and the etcd member on working drives. Use it in `async with`, and keep `run` running.

    The drive monitor uses it as its `ControlOnDrives`, so it also passes the calls of a control store on to the mirror.
    """

    generation = 0
    has_majority = False
    """Always False, so the monitor leaves a returning drive in use here even if its return cannot be recorded yet."""

    def __init__(
        self,
        control: EtcdMirror,
        location: ControlLocation,
        following: TaskScope,
        member: Member | None,
        temporary: ScratchFolder | None = None,
    ) -> None:
        """`following` is the scope of the task that writes the mirror. `temporary` holds the mirror if `location` has none."""
        self.control = control
        self.revision = control.revision
        self.get = control.get
        self.list = control.list
        self.put = control.put
        self.delete = control.delete
        self.watch = control.watch
        self._mirror_at = location.mirror
        self._member_at = location.member
        self.found_drives: Final = location.drive_ids
        self._find_drives = location.drives
        self._following = following
        self._member = member
        self._temporary = temporary
        self._drives: dict[str, Path] | None = None
        """The directories of the drives in service, by drive ID. None until the node has opened them."""
        self._mounted: Sequence[Path] = ()
        """Until then, the directories in which its drives were last found."""
        self._listed: Sequence[DataDirectory] = ()
        self._outdated: list[Path] = []
        """The directory of the member, while that is offline as an outdated copy."""
        self._avoided_until_s: dict[Path, float] = {}
        """The directories on which the mirror has failed or stalled, and until when it avoids them."""
        self._join_at_s = 0.0
        """The member does not start before this time."""
        self._without_member: set[Path] = set()
        """The other directories that are known to hold no member data."""
        self._changing = asyncio.Lock()
        self._wake = asyncio.Event()
        self._is_stuck = False
        """Whether the mirror could not even move to a temporary folder."""
        self.moved_at_s = -inf
        """When the member last lost its drive."""

    async def __aenter__(self) -> Self:
        self._start_member()
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self._remove_temporary()

    @property
    def member_folder(self) -> Path | None:
        """The folder of the member's files, or None while the node has no drive for it."""
        return None if self._member_at is None else self._member_at / ETCD_FOLDER

    @property
    def has_drive(self) -> bool:
        """Whether the member's folder is on a drive of this node."""
        knows_drives = not self.is_starting or self._mirror_at is not None or bool(self._mounted)
        return knows_drives and self._member_at is not None

    @property
    def is_starting(self) -> bool:
        """Whether the node has not opened its drives yet."""
        return self._drives is None

    @property
    def is_mirror_on_drive(self) -> bool:
        return self._mirror_at is not None

    @property
    def is_open(self) -> bool:
        """Whether the member's drive is in service. A new member that stopped at once could cost etcd its quorum."""
        return self._member_at in (self._drives or {}).values()

    async def has_space(self) -> bool:
        """Return whether a new member could start on the member's drive."""
        if self._member_at is None:
            return False
        return await _probe(_free_bytes, self._member_at, default=0) >= FREE_BYTES_MIN

    async def open(self, directories: Sequence[DataDirectory]) -> None:
        """Begin to use the drives that are in service."""
        self._drives = {listed.drive_id: listed.directory for listed in directories if listed.drive}
        self._listed = directories
        outdated = [listed.directory for listed in directories if listed.cause == OUTDATED]
        self._outdated = [directory for directory in outdated if directory == self._member_at]
        await self._place()

    # --- the drive monitor

    def lose(self, name: str) -> None:
        """Stop using the drive with the ID `name`."""
        if self._drives is not None and self._drives.pop(name, None) is not None:
            self.wake()

    def was_full(self, _name: str) -> bool:
        """Always return False, because `run` writes the mirror to a drive again when that has space."""
        return False

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        """Begin to use the drive with the ID `name`, in place of the drive `instead_of`. `path` is a file in its directory."""
        if self._drives is None or name in self._drives:
            return
        self._drives.pop(instead_of, None)
        if path.parent in self._outdated:
            is_same_drive = name == instead_of
            if is_same_drive or not await _probe(has_member, path.parent, default=True):
                self._outdated = []  # Another disk has taken the place of the copy.
        await self._place()  # Close the files of the drive that was there before.
        self._drives[name] = path.parent
        self._avoided_until_s.pop(path.parent, None)
        self._without_member.discard(path.parent)
        if self._member_at is None and not await _probe(has_member, path.parent, default=True):
            # Joining takes etcd's majority away for a moment, and the drive's return has to be recorded first.
            self._join_at_s = monotonic() + JOIN_S
        await self._place()

    # --- recovery

    async def awaits_drives(self) -> bool:
        """Return whether no drive works, and no empty one has taken the place of any."""
        has_started_empty = self._member_at is not None and not self.found_drives
        if self.has_drive or has_started_empty:
            return False
        are_replaced = await asyncio.gather(*[_is_replaced(listed) for listed in self._listed])
        return not any(are_replaced)

    async def fence(self, recoveries: int, prepare: Callable[[Path], None]) -> bool:
        """Leave every etcd before this rebuild, and call `prepare` with the folder of the stopped member.

        Return whether a drive has recorded that, which makes it permanent.
        Raises `Unavailable` if a later rebuild has begun, and `OSError`.
        """
        async with self._changing:
            await self._following.end()
            try:
                if self.control.fence > recoveries:
                    raise Unavailable("another node has begun to rebuild etcd")
                self.control.raise_fence(recoveries)
                folder = self.member_folder
                if self._member is None or folder is None:
                    return False
                await self._member.kill()
                drives = await self._working_drives()
                await _store_fence(drives, recoveries)
                await in_folder(folder, partial(prepare, folder), limit_s=timeouts.current.hung_s)
                # The member of a new node is in a directory that is not formatted yet.
                return bool(drives) or await in_folder(folder, folder.parent.is_dir)
            finally:
                self._following.begin()
                self._join_at_s = 0.0
                self._start_member()

    def join(self) -> None:
        """Let the member run now."""
        self._join_at_s = 0.0
        self.wake()

    # --- placement

    def wake(self) -> None:
        """Let `run` check the placement now."""
        self._wake.set()

    async def run(self) -> None:
        """Keep the mirror and the member on working drives, until cancelled."""
        while True:
            await wait_for_event(self._wake, until_tick(_CHECK_S))
            self._wake.clear()
            await self._place()
            if self._is_stuck:  # A failed mirror wakes this loop at once.
                await asyncio.sleep(_RETRY_S)

    async def _place(self) -> None:
        """Put the member and the mirror on working drives, and start the member."""
        async with self._changing:
            for path in self.control.files.failed():
                self._avoided_until_s.setdefault(_directory_of(path), monotonic() + REST_S)
            drives = await self._working_drives()
            if drives or not self.is_starting:
                await self._place_member(drives)
            self._start_member()
            await self._place_mirror(self._responding())

    def _responding(self) -> Sequence[Path]:
        """Return the drives in service, without those that are known to hang, unless all are.

        Catalog drives come first, because etcd syncs every write. Those that share a device with another drive come last.
        """
        in_service = self._drives or {}
        twins = {listed.drive_id for listed in self._listed if listed.twin}
        names = sorted(in_service, key=lambda name: (name in twins, not is_catalog_drive(name)))
        drives = [in_service[name] for name in names]
        hung = {
            listed.directory for listed in self._listed if listed.drive and listed.drive.is_hung
        }
        return [directory for directory in drives if directory not in hung] or drives

    async def _working_drives(self) -> Sequence[Path]:
        """Return the directories that may hold the member, the best first.

        During the start they are searched each time: a node opens its drives only when etcd works, and etcd may need one that
        was mounted late. Afterwards, an outdated copy is included while the member serves from it or has no other drive.
        """
        if self._drives is None:
            self._mounted = await asyncio.to_thread(self._find_drives)
            return self._mounted
        is_serving = self._member is not None and self._member.is_serving
        if self.is_open or (self._drives and not is_serving):
            self._outdated = []
        return [*self._responding(), *self._outdated]

    def _start_member(self) -> None:
        """Start the member, unless it has no drive or has to wait before it joins."""
        folder = self.member_folder
        if self._member is not None and folder is not None and monotonic() >= self._join_at_s:
            self._member.start(folder)

    async def _place_member(self, drives: Sequence[Path]) -> None:
        """Stop the member and change its directory, if another one of the `drives` is the better place."""
        if self._member is None:
            return
        wanted = await self._choose_member_drive(self._member, drives)
        if wanted != self._member_at:
            await self._member.kill()
            _log.warning("etcd_member_moved", old=str(self._member_at), new=str(wanted))
            self._without_member.clear()
            self._member_at = wanted
            self.moved_at_s = monotonic()
            self.control.changes.notify()

    async def _choose_member_drive(self, member: Member, drives: Sequence[Path]) -> Path | None:
        """Return the directory for the member, and prepare it. Return None if there are no `drives`.

        The member stays where it is, unless its drive is gone or full, or only another drive has its data. A drive that responds
        late is no reason to move.
        """
        current = self._member_at if self._member_at in drives else None
        with_data = await self._find_member_data(member, drives, current)
        if with_data is not None:
            return with_data
        if current is not None:
            is_full = await _probe(_prepare_member_folder, current, default=inf) < _EXHAUSTED_BYTES
            # Giving up intact data could cost etcd its quorum, which only a rebuild restores.
            if not (is_full and self.control.is_rebuilt_if_lost()):
                return current
        roomy = [
            path for path in drives if await _probe(_free_bytes, path, default=0) > _ROOMY_BYTES
        ]
        if roomy:
            if current is not None:
                await _set_member_aside(member, current)
            chosen = roomy[0]
        elif current is not None:
            chosen = current
        elif drives:
            chosen = drives[0]
        else:
            return None
        await _probe(_make_member_folder, chosen, default=None)
        return chosen

    async def _find_member_data(
        self, member: Member, drives: Sequence[Path], current: Path | None
    ) -> Path | None:
        """Return another directory with member data, if the `current` one has none. Otherwise return None.

        If the member serves from its current data, the data on other drives is obsolete, and is set aside.
        """
        for other in sorted(set(drives) - self._without_member - {current}):
            has_data = await _probe(has_member, other, default=None)
            if has_data is None:
                continue  # The drive did not respond.
            if not has_data:
                self._without_member.add(other)
            elif current is None or not await _probe(has_member, current, default=True):
                return other
            elif member.is_serving:
                await _set_member_aside(member, other)
        return None

    async def _place_mirror(self, drives: Sequence[Path]) -> None:
        """Move the mirror if its drive has failed or stalls, and keep its copies on the other `drives`."""
        now_s = monotonic()
        expired = [path for path, end_s in self._avoided_until_s.items() if now_s >= end_s]
        usable = [directory for directory in drives if directory not in self._avoided_until_s]
        if self._must_mirror_move(drives, usable):
            await self._move_mirror(usable[0] if usable else None)
        elif self._mirror_at is not None:
            successor = self.control.files.successor(self._slow_mirror_files())
            if successor is not None or self._blocks_start():
                self._avoided_until_s[self._mirror_at] = now_s + REST_S
                await self._move_mirror(None if successor is None else _directory_of(successor))
        await self._place_copies(usable, now_s)
        for directory in expired:
            self._avoided_until_s.pop(directory, None)

    def _must_mirror_move(self, drives: Sequence[Path], usable: Sequence[Path]) -> bool:
        """Return whether the mirror has lost its drive, has failed on it, or can leave a temporary folder."""
        if self._mirror_at is None:
            return bool(usable)
        if not self.is_starting and self._mirror_at not in drives:
            return True
        if not self.control.files.has_failed:
            return False
        # A full file is rewritten at the next connection to etcd, so it stays unless there is a better place.
        return bool(usable) or not self.control.files.is_full

    def _slow_mirror_files(self) -> set[Path]:
        """Return the paths of the mirror on the drives that are known to be slow or are suspended."""
        return {
            listed.directory / FOLDER / CONTROL_FILE_NAME
            for listed in self._listed
            if listed.drive and (listed.drive.is_slow or listed.drive.is_suspended)
        }

    async def _place_copies(self, usable: Sequence[Path], now_s: float) -> None:
        """Keep copies of the mirror on the first of the `usable` drives. A drive on which that fails is avoided for a while."""
        candidates = [
            directory
            for directory in usable
            if directory != self._mirror_at and directory not in self._avoided_until_s
        ]
        paths = [path / FOLDER / CONTROL_FILE_NAME for path in candidates[: MIRROR_COPIES - 1]]
        missing_paths = self.control.files.keep_copies(paths)
        for path in missing_paths:
            try:
                await self.control.files.add_copy(await _mirror_path(_directory_of(path)))
            except (ObjstoreError, apsw.Error, OSError):
                self._avoided_until_s[_directory_of(path)] = now_s + REST_S

    def _blocks_start(self) -> bool:
        """Return whether a stalled mirror holds up the start, although the node has other drives.

        The mirror has no copies before the drives are open, and opening them needs a current mirror.
        """
        has_others = any(directory != self._mirror_at for directory in self._mounted)
        return self._drives is None and has_others and self.control.files.is_stalled

    async def _move_mirror(self, directory: Path | None) -> None:
        """Move the mirror to a data directory, or with None to a temporary folder. After a failure it stays where it is."""
        temporary = None if directory else await asyncio.to_thread(ScratchFolder, allow_memory=True)
        await self._following.end()
        try:
            if temporary is not None:
                await self.control.move_to(await asyncio.to_thread(mirror_file, temporary.path))
            elif directory is not None:
                await self.control.move_to(await _mirror_path(directory))
        except (ObjstoreError, apsw.Error, OSError) as error:
            if directory is not None or not self._is_stuck:
                _log.warning("control_cannot_leave", folder=str(self._mirror_at), cause=str(error))
            self._is_stuck = directory is None
            if directory is not None:
                self._avoided_until_s[directory] = monotonic() + REST_S
                self.wake()
            if temporary is not None:
                temporary.close()
            return
        finally:
            self._following.begin()
        if self._mirror_at is not None:
            _log.warning("control_left", folder=str(self._mirror_at / FOLDER))
        if directory is not None:
            _log.info("control_returned", folder=str(directory / FOLDER))
        self._remove_temporary()
        self._mirror_at = directory
        self._temporary = temporary
        self._is_stuck = False

    def _remove_temporary(self) -> None:
        temporary = self._temporary
        self._temporary = None
        if temporary is not None:
            temporary.close()


async def _probe(work: Callable[[Path], T], directory: Path, *, default: T) -> T:
    """Return the result of blocking `work` on a directory, or `default` if the drive fails or is late.

    The error is not reported, because the drive monitor takes a failed drive out of service.
    """
    limit_s = timeouts.current.mirror_stall_s / 2  # The mirror may be waiting to leave this drive.
    with suppress(OSError):
        return await in_folder(directory / ETCD_FOLDER, partial(work, directory), limit_s=limit_s)
    return default


async def _set_member_aside(member: Member, directory: Path) -> None:
    """Keep the member data in a directory from being used again, if the drive responds."""
    await _probe(lambda path: member.set_aside(path / ETCD_FOLDER), directory, default=None)


def _directory_of(mirror_path: Path) -> Path:
    """Return the data directory that holds a mirror file."""
    return mirror_path.parents[1]


async def _mirror_path(directory: Path) -> Path:
    """Run `_mirror_on_drive` in a thread. Raises `OSError`, also if the drive hangs."""
    return await in_folder(directory / FOLDER, partial(_mirror_on_drive, directory))


def _mirror_on_drive(directory: Path) -> Path:
    """Like `mirror_file`, but never for a mount point whose drive was unmounted since the monitor's last check."""
    (directory / IDENTITY_NAME).stat()
    return mirror_file(directory)


async def _is_replaced(listed: DataDirectory) -> bool:
    """Return whether a new or empty drive is in the place of a listed one. False if the directory hangs."""
    with suppress(TimeoutError):
        state = await in_folder(listed.directory / ETCD_FOLDER, partial(check_directory, listed))
        return bool(listed.replaces) or state in {DriveState.BLANK, DriveState.NO_CATALOG}
    return False


def _make_member_folder(directory: Path) -> None:
    """Create the member's folder if it is missing. Raises `OSError` if the directory holds no drive. Blocks."""
    if not (directory / ETCD_FOLDER).is_dir():
        _mirror_on_drive(directory)
        (directory / ETCD_FOLDER).mkdir(0o700, exist_ok=True)


def _prepare_member_folder(directory: Path) -> float:
    """Create the member's folder if it is missing, and return the free space."""
    with suppress(OSError):
        _make_member_folder(directory)
    return _free_bytes(directory)


async def _store_fence(drives: Collection[Path], recoveries: int) -> None:
    """Write the number to all drives, because any of them may fail next. Raises `OSError` if none takes it."""

    def store(directory: Path) -> None:
        _make_member_folder(directory)
        write_fence(directory / ETCD_FOLDER, recoveries)

    errors = []
    for directory in drives:
        try:
            await in_folder(directory / ETCD_FOLDER, partial(store, directory))
        except OSError as error:
            errors.append(error)
    if errors and len(errors) == len(drives):
        raise errors[0]


def _free_bytes(directory: Path) -> int:
    """Return the free space of a directory, or 0 if its drive has failed. Blocks."""
    with suppress(OSError):
        return disk_usage(directory).free
    return 0
