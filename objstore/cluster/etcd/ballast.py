"""The ballast of an etcd member: files that reserve the space and the inodes that etcd needs to start on a full drive.

etcd exits when a write fails, and the cluster cannot fail over without etcd. The ballast is therefore deleted before etcd starts
on a full drive, and is created again when there is space. All operations block. They ignore I/O errors, which etcd will report.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from objstore.cluster.etcd.exit_diagnosis import FREE_BYTES_MIN
from objstore.sqlite.ballast import SUFFIX, BallastFile

__all__ = ["hold_ballast", "release_ballast_if_full"]

FILES_COUNT: Final = 8
"""Deleting this many ballast files frees more inodes than etcd needs to start, repair its WAL and write an etcd snapshot."""


def hold_ballast(directory: Path) -> None:
    """Create the ballast files, which reserve disk space and inodes for etcd, to the extent that the drive has free space."""
    with suppress(OSError):
        if _has_inodes(os.statvfs(directory), 2 * FILES_COUNT):
            for number in range(FILES_COUNT):
                # One file has the space. The others are empty.
                Path(f"{directory}/{number}{SUFFIX}").touch(0o600)
            BallastFile(directory / "0", FREE_BYTES_MIN).close()


def release_ballast_if_full(directory: Path) -> None:
    with suppress(OSError):
        status = os.statvfs(directory)
        has_space = status.f_bavail * status.f_frsize >= FREE_BYTES_MIN
        if not (has_space and _has_inodes(status, FILES_COUNT)):
            for path in directory.glob(f"*{SUFFIX}"):
                path.unlink()


def _has_inodes(status: os.statvfs_result, count: int) -> bool:
    return not status.f_files or status.f_favail >= count
