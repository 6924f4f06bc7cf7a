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
from objstore.drive_management.monitoring.monitor import DriveState, check_directory
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.plan import OUTDATED
from objstore.etcd.member.exit_diagnosis import FREE_BYTES_MIN
from objstore.etcd.member.files import write_fence
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.mirror.location import ETCD_FOLDER, ControlLocation, has_member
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
_RETRY_S: Final = 0.5
_EXHAUSTED_BYTES: Final = 4 * MIB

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
    """`ControlOnDrives` of a cluster node. Use it in `async with`, and keep `run` running."""

    generation = 0
    has_majority = False
    """So the monitor leaves a returning drive in use here, even if its return cannot be recorded yet."""

    def __init__(
        self,
        control: EtcdMirror,
        location: ControlLocation,
        following: TaskScope,
        member: Member | None,
        temporary: ScratchFolder | None = None,
    ) -> None:
        """`temporary` is the folder that the mirror is in, if `location` has none."""
        self.control = control
        self.revision, self.get, self.list = control.revision, control.get, control.list
        self.put, self.delete, self.watch = control.put, control.delete, control.watch
        self._mirror_at, self._member_at = location.mirror, location.member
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
        self._resting: dict[Path, float] = {}
        self._join_at_s = 0.0
        self._checked: set[Path] = set()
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
        self._forget_temporary()

    @property
    def member_folder(self) -> Path | None:
        """The folder of the member's files, or None while the node has no drive for it."""
        return self._member_at and self._member_at / ETCD_FOLDER

    @property
    def has_drive(self) -> bool:
        """Whether the member's folder is on a drive of this node."""
        is_own = self._drives is not None or self._mirror_at is not None or bool(self._mounted)
        return is_own and self._member_at is not None

    @property
    def is_starting(self) -> bool:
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
        return (
            self._member_at is not None
            and await _probe(_free, self._member_at, default=0) >= FREE_BYTES_MIN
        )

    async def open(self, directories: Sequence[DataDirectory]) -> None:
        """Begin to use the drives that are in service."""
        self._drives = {one.drive_id: one.directory for one in directories if one.drive}
        self._listed = directories
        outdated = [one.directory for one in directories if one.cause == OUTDATED]
        self._outdated = [directory for directory in outdated if directory == self._member_at]
        await self._place()

    # --- the drive monitor

    def lose(self, name: str) -> None:
        if self._drives is not None and self._drives.pop(name, None) is not None:
            self.wake()

    def was_full(self, _name: str) -> bool:
        """`run` writes the mirror to a drive again when that has space."""
        return False

    async def adopt(self, name: str, path: Path, *, instead_of: str) -> None:
        if self._drives is None or name in self._drives:
            return
        self._drives.pop(instead_of, None)
        if path.parent in self._outdated and (
            name == instead_of or not await _probe(has_member, path.parent, default=True)
        ):
            self._outdated = []  # Another disk has taken the place of the copy.
        await self._place()  # Close the files of the drive that was there before.
        self._drives[name] = path.parent
        self._resting.pop(path.parent, None)
        self._checked.discard(path.parent)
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
        return not any(await asyncio.gather(*map(_is_replaced, self._listed)))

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
                if self._member is None or (folder := self.member_folder) is None:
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
        async with self._changing:
            for path in self.control.files.failed():
                self._resting.setdefault(path.parents[1], monotonic() + REST_S)
            if (drives := await self._working_drives()) or self._drives is not None:
                await self._place_member(drives)
            self._start_member()
            await self._place_mirror(self._responding())

    def _responding(self) -> Sequence[Path]:
        """Return the drives in service, without those that the drive judge has found hung, unless all are.

        Catalog drives come first, because etcd syncs every write. Those that share a device with another drive come last.
        """
        in_service, idle = self._drives or {}, {one.drive_id for one in self._listed if one.twin}
        names = sorted(in_service, key=lambda name: (name in idle, not is_catalog_drive(name)))
        drives = [in_service[name] for name in names]
        hung = {one.directory for one in self._listed if one.drive and one.drive.is_hung}
        return [directory for directory in drives if directory not in hung] or drives

    async def _working_drives(self) -> Sequence[Path]:
        """A node opens its drives only when etcd works, and etcd may need one that was mounted after the start."""
        if self._drives is None:
            self._mounted = await asyncio.to_thread(self._find_drives)
            return self._mounted
        if self.is_open or (self._drives and not (self._member and self._member.is_serving)):
            self._outdated = []
        return [*self._responding(), *self._outdated]

    def _start_member(self) -> None:
        if self._member and (folder := self.member_folder) and monotonic() >= self._join_at_s:
            self._member.start(folder)

    async def _place_member(self, drives: Sequence[Path]) -> None:
        if self._member is None:
            return
        wanted = await self._choose(self._member, drives)
        if wanted != self._member_at:
            await self._member.kill()
            _log.warning("etcd_member_moved", old=str(self._member_at), new=str(wanted))
            self._checked.clear()
            self._member_at, self.moved_at_s = wanted, monotonic()
            self.control.changes.notify()

    async def _choose(self, member: Member, drives: Sequence[Path]) -> Path | None:
        """Return the directory for the member, and prepare it. A drive that responds late is no reason to move."""

        def set_aside(directory: Path) -> None:
            member.set_aside(directory / ETCD_FOLDER)

        current = self._member_at if self._member_at in drives else None
        for other in sorted(set(drives) - self._checked - {current}):
            has_data = await _probe(has_member, other, default=None)
            if has_data is False:
                self._checked.add(other)
            elif has_data and (
                current is None or not await _probe(has_member, current, default=True)
            ):
                return other
            elif has_data and member.is_serving:
                await _probe(set_aside, other, default=None)
        if current is not None:
            is_cramped = await _probe(_prepare, current, default=inf) < _EXHAUSTED_BYTES
            # Giving up intact data could cost etcd its quorum.
            if not (is_cramped and self.control.is_rebuilt_if_lost()):
                return current
        roomy = [at for at in drives if await _probe(_free, at, default=0) > 2 * FREE_BYTES_MIN]
        if current is not None and roomy:
            await _probe(set_aside, current, default=None)
        if current := next(iter(roomy), current) or next(iter(drives), None):
            await _probe(_make_member_folder, current, default=None)
        return current

    async def _place_mirror(self, drives: Sequence[Path]) -> None:
        now_s = monotonic()
        rested = {directory for directory, end_s in self._resting.items() if now_s >= end_s}
        usable = [directory for directory in drives if directory not in self._resting]
        if self._mirror_at is None:
            must_move = bool(usable)
        elif self._drives is None or self._mirror_at in drives:
            # A full file is rewritten at the next connection to etcd, so it stays unless there is a better place.
            must_move = self.control.files.has_failed and bool(
                usable or not self.control.files.is_full
            )
        else:
            must_move = True
        avoided = {
            one.directory / FOLDER / CONTROL_FILE_NAME
            for one in self._listed
            if one.drive and (one.drive.is_slow or one.drive.is_suspended)
        }
        if must_move:
            await self._move_mirror(next(iter(usable), None))
        elif self._mirror_at is not None and (successor := self.control.files.successor(avoided)):
            self._resting[self._mirror_at] = now_s + REST_S
            await self._move_mirror(successor.parents[1])
        elif self._mirror_at is not None and self._blocks_start():
            self._resting[self._mirror_at] = now_s + REST_S
            await self._move_mirror(None)
        copies = [d for d in usable if d != self._mirror_at and d not in self._resting]
        wanted = {d / FOLDER / CONTROL_FILE_NAME: d for d in copies[: MIRROR_COPIES - 1]}
        for path in self.control.files.keep_copies(wanted):
            try:
                await self.control.files.add_copy(await _mirror_path(wanted[path]))
            except (ObjstoreError, apsw.Error, OSError):
                self._resting[wanted[path]] = now_s + REST_S
        for directory in rested:
            self._resting.pop(directory, None)

    def _blocks_start(self) -> bool:
        """The mirror has no copies before the drives are open, and opening them needs a current mirror."""
        has_others = any(directory != self._mirror_at for directory in self._mounted)
        return self._drives is None and has_others and self.control.files.is_stalled

    async def _move_mirror(self, directory: Path | None) -> None:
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
                self._resting[directory] = monotonic() + REST_S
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
        self._forget_temporary()
        self._mirror_at, self._temporary, self._is_stuck = directory, temporary, False

    def _forget_temporary(self) -> None:
        temporary, self._temporary = self._temporary, None
        if temporary is not None:
            temporary.close()


async def _probe(work: Callable[[Path], T], directory: Path, *, default: T) -> T:
    """Return `default` if the drive fails or is late. The monitor takes a failed drive away."""
    limit_s = timeouts.current.mirror_stall_s / 2  # The mirror may be waiting to leave this drive.
    with suppress(OSError):
        return await in_folder(directory / ETCD_FOLDER, partial(work, directory), limit_s=limit_s)
    return default


async def _mirror_path(directory: Path) -> Path:
    return await in_folder(directory / FOLDER, partial(_mirror_on_drive, directory))


def _mirror_on_drive(directory: Path) -> Path:
    """Like `mirror_file`, but never for a mount point whose drive was unmounted since the monitor's last check."""
    (directory / IDENTITY_NAME).stat()
    return mirror_file(directory)


async def _is_replaced(one: DataDirectory) -> bool:
    with suppress(TimeoutError):
        state = await in_folder(one.directory / ETCD_FOLDER, partial(check_directory, one))
        return bool(one.replaces) or state in {DriveState.BLANK, DriveState.NO_CATALOG}
    return False


def _make_member_folder(directory: Path) -> None:
    if not (directory / ETCD_FOLDER).is_dir():
        _mirror_on_drive(directory)
        (directory / ETCD_FOLDER).mkdir(0o700, exist_ok=True)


def _prepare(directory: Path) -> float:
    """Create the member's folder if it is missing, and return the free space."""
    with suppress(OSError):
        _make_member_folder(directory)
    return _free(directory)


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


def _free(directory: Path) -> int:
    with suppress(OSError):
        return disk_usage(directory).free
    return 0
