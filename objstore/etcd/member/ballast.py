"""The ballast of an etcd member: files that reserve the space and the inodes that etcd needs to start on a full drive.

etcd exits when a write fails, and the cluster cannot fail over without etcd. The ballast is therefore deleted before etcd starts
on a full drive, and is created again when there is space. All operations block. They ignore I/O errors, which etcd will report.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

from objstore.etcd.member.exit_diagnosis import FREE_BYTES_MIN
from objstore.operating_system import machine
from objstore.operating_system.free_space import NO_ROOM, space_of
from objstore.sqlite.ballast import SUFFIX, BallastFile

__all__ = ["hold_ballast", "release_ballast_if_full"]

FILES_COUNT: Final = 8
"""Deleting this many ballast files frees more inodes than etcd needs to start, repair its WAL and write an etcd snapshot."""


def hold_ballast(directory: Path) -> None:
    """Create the ballast files, which reserve disk space and inodes for etcd, to the extent that the drive has free space."""
    with suppress(OSError):
        if space_of(directory).has_inodes(2 * FILES_COUNT):
            for number in range(FILES_COUNT):
                # One file has the space. The others are empty.
                Path(f"{directory}/{number}{SUFFIX}").touch(0o600)
            BallastFile(directory / "0", FREE_BYTES_MIN).close()


def release_ballast_if_full(directory: Path) -> None:
    """Delete the ballast files if etcd could not start on the drive otherwise."""
    with suppress(OSError):
        paths = list(directory.glob(f"*{SUFFIX}"))
        if paths and not _has_room(directory):
            for path in paths:
                path.unlink()


def _has_room(directory: Path) -> bool:
    """Return whether the drive has the space and the inodes that etcd needs to start."""
    space = space_of(directory)
    if space.free_bytes < FREE_BYTES_MIN or not space.has_inodes(FILES_COUNT):
        return False
    try:
        with TemporaryFile(dir=directory) as file:  # The figures can omit a quota.
            machine.reserve(file.fileno(), FREE_BYTES_MIN)
            machine.sync_content(file.fileno())  # NFS may report it only here.
    except OSError as error:
        return error.errno not in NO_ROOM
    return True
