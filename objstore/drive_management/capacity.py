"""Records the sizes of a node's drives at startup and periodically. The sizes set the drives' weights in the placement ring."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.drive_roles import role_of
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.names import DriveId
from objstore.operating_system.free_space import UNKNOWN_BYTES
from objstore.operating_system.machine.mounts import Mount, mount_of, read_mounts
from objstore.storage.posix_drive import PosixDrive

__all__ = ["CapacityJob", "record_capacities"]

_TIMEOUT_S: Final = 5.0


class _Directory(Protocol):
    directory: Path
    drive_id: DriveId
    slot: DriveId
    drive: PosixDrive | None
    device: int


class _Directories(Protocol):
    @property
    def listed(self) -> Sequence[_Directory]: ...

    @property
    def unlisted(self) -> Mapping[DriveId, str]: ...


async def record_capacities(control: ControlStore, directories: _Directories) -> None:
    """Record the capacity of each online drive in the control store.

    Drives of one role on one filesystem each get an equal share of its size. An offline drive keeps its last capacity.
    """
    sizes = await asyncio.gather(*map(_filesystem_bytes, directories.listed))
    online = [(one, size) for one, size in zip(directories.listed, sizes, strict=True) if size]
    mounts = await asyncio.to_thread(read_mounts)
    filesystems = await asyncio.to_thread(
        lambda: [(role_of(one.slot), _filesystem(one, mounts)) for one, _ in online]
    )
    counts = Counter(filesystems)
    is_complete = all(sizes) and not directories.unlisted
    for (data_dir, size), filesystem in zip(online, filesystems, strict=True):
        measured = DriveCapacity(data_dir.drive_id, size, counts[filesystem])
        with suppress(StorageFull):  # The next measurement tries again.
            await record_capacity(control, data_dir.slot, measured, is_count_complete=is_complete)


async def _filesystem_bytes(data_dir: _Directory) -> int:
    """Return the size of a drive's filesystem, or 0 if the drive is offline, does not respond or reports no size."""
    with suppress(ObjstoreError, TimeoutError):
        if data_dir.drive is not None:
            async with asyncio.timeout(_TIMEOUT_S):
                size = (await data_dir.drive.usage()).total_bytes
                return 0 if size == UNKNOWN_BYTES else size
    return 0


def _filesystem(data_dir: _Directory, mounts: Mapping[Path, Mount]) -> str:
    return mount_of(data_dir.directory, mounts).device or str(data_dir.device)


class CapacityJob(Job):
    """A job that records the capacity of the node's drives every 30 seconds, so that a resized or replaced drive is noticed."""

    name = "drive-capacity"
    is_housekeeping = True
    scope = Scope.NODE
    interval_s = 30.0
    first_delay_s = 30.0

    def __init__(self, control: ControlStore, directories: _Directories) -> None:
        super().__init__()
        self._control = control
        self._directories = directories

    async def work(self) -> JobState:
        await record_capacities(self._control, self._directories)
        return JobState.IDLE
