"""What the filesystem of a data directory lacks. The I/O paths adapt by themselves; this tells the operator the cost."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from objstore.model.errors import DriveUnavailable
from objstore.operating_system import machine
from objstore.operating_system.machine.filesystems import (
    locks_exclude,
    shared_folder_type,
    zfs_pool,
)
from objstore.sqlite.wal_index import IN_MEMORY, WITHOUT_LOCKS
from objstore.storage.layout import PROBE_NAME, TMP_NAME
from objstore.storage.system_calls import NO_LINKS

__all__ = ["MANDATORY_LOCKS", "NO_LOCKS", "check_locks", "probe_volume", "volume_notices"]

NO_LOCKS: Final = (
    "the drive's filesystem does not support file locks, which prevent two servers from using one directory; "
    "if only this machine uses it, mount NFS with local_lock=all, or SMB with nobrl"
)
MANDATORY_LOCKS: Final = (
    "the filesystem has the mandatory file locks of SMB, with which SQLite cannot write; "
    "mount the share with the option nobrl, and use the directory from only this machine"
)
_NAMED_VOLUME: Final = "use a named volume (docker run -v objstore-data:/data) or a local disk"
_SAME_POOL: Final = (
    "is in the ZFS pool {pool} like {first}: they fail together, and without quotas their free space is counted twice; "
    "use one dataset of each pool"
)
_NO_MAPS: Final = (
    "has no reliable shared memory maps (mmap), so SQLite uses /dev/shm: "
    "backup and check of release 0.4.0 or older fail while this server runs"
)
_LACKS: Final[dict[Path, list[str]]] = {}


def probe_volume(directory: Path) -> bool:
    """Test the filesystem of a locked drive. Return whether its locks can be trusted to exclude other processes.

    Raises `DriveUnavailable` if SQLite could not lock its files.
    """
    lacks = _LACKS[directory] = []
    has_locks = check_locks(directory, directory / TMP_NAME)
    # A shared folder can pass the test, and fail later: Docker Desktop loses a lock when a cached name expires.
    if kind := shared_folder_type(directory):
        lacks.append(
            f"is a shared folder ({kind}), whose file locks and syncs are unreliable, so it can lose data: {_NAMED_VOLUME}"
        )
    elif not has_locks:
        WITHOUT_LOCKS.add(directory)
        lacks.append(f"has file locks that do not exclude other processes: {_NAMED_VOLUME}")
    with suppress(OSError):  # A full or failing drive is reported elsewhere.
        if not machine.sync_directory(directory / TMP_NAME):
            lacks.append(
                "cannot sync directories: if its file server loses power, the newest objects can be lost"
            )
        if not _has_links(directory / TMP_NAME / PROBE_NAME):
            lacks.append("has no hard links: copies, renames and restores write the data again")
    return has_locks and not kind


def check_locks(directory: Path, folder: Path) -> bool:
    """Test locks on a file in a folder of a directory. Return False if two descriptors can hold one exclusive lock.

    Raises `DriveUnavailable` if SQLite could not lock its files.
    """
    path = folder / PROBE_NAME
    with suppress(OSError), ExitStack() as stack:  # A full or failing drive is reported elsewhere.
        stack.callback(path.unlink)
        first = stack.enter_context(path.open("w+b", buffering=0))
        second = stack.enter_context(path.open("r+b", buffering=0))
        with suppress(OSError):
            first.write(b"\0")
        try:
            return locks_exclude(first.fileno(), second.fileno())
        except (PermissionError, BlockingIOError) as error:
            raise DriveUnavailable(MANDATORY_LOCKS, drive=str(directory)) from error
        except OSError as error:
            if error.errno in {errno.ENOLCK, *machine.UNSUPPORTED}:
                raise DriveUnavailable(NO_LOCKS, drive=str(directory)) from error
    return True


def _has_links(path: Path) -> bool:
    with ExitStack() as stack:
        path.touch()
        stack.callback(path.unlink)
        try:
            os.link(path, link := path.with_suffix(".link"))
        except OSError as error:
            return error.errno not in NO_LINKS
        link.unlink()
    return True


def volume_notices(directories: Sequence[Path]) -> Iterator[tuple[Path, str]]:
    """Yield what the filesystems of opened drives lack, each with its cost."""
    datasets: dict[str, tuple[Path, int]] = {}
    for directory in directories:
        path = directory.absolute()
        yield from ((directory, lack) for lack in _LACKS.get(path, ()))
        with suppress(OSError):
            pool, device = zfs_pool(path), path.stat().st_dev
            first, first_device = datasets.setdefault(pool, (directory, device))
            if pool and device != first_device:
                yield directory, _SAME_POOL.format(pool=pool, first=first)
            if path in IN_MEMORY and not (
                pool or path in WITHOUT_LOCKS or shared_folder_type(path)
            ):
                yield directory, _NO_MAPS
