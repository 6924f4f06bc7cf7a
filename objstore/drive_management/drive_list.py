"""The list of data directories and their state that a node sends to its worker processes and to other nodes."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

import msgspec
import xxhash
from msgspec.structs import astuple

from objstore.drive_management.directories import DataDirectories, DataDirectory
from objstore.model.names import DriveId
from objstore.storage.drive import Drive
from objstore.storage.posix_drive import PosixDrive
from objstore.storage.slow_drive_rules import DriveReport

__all__ = ["OFFLINE", "PublishedDirectory", "digest_of", "published_directories"]

OFFLINE: Final = "offline"


class PublishedDirectory(msgspec.Struct, frozen=True, array_like=True):
    """One data directory as reported to worker processes and other nodes. `slot` is its name in the placement ring."""

    slot: DriveId
    drive_id: DriveId
    directory: str
    cause: str
    """Why the drive is offline; empty if it is in service."""
    report: DriveReport = DriveReport()

    def without_latency(self) -> PublishedDirectory:
        """Return the part that rarely changes."""
        return msgspec.structs.replace(self, report=DriveReport(self.report.slow))


def published_directories(directories: DataDirectories) -> list[PublishedDirectory]:
    return [_shared(directories.drives[data_dir.slot], data_dir) for data_dir in directories.listed]


@lru_cache(maxsize=8)
def digest_of(*listed: PublishedDirectory) -> int:
    """Return a hash of a list. Its durations are rounded to 0.1 s, because they keep changing on an idle drive."""
    rounded = [
        (
            astuple(one)[:-1],
            [round(x, 1) if isinstance(x, float) else x for x in astuple(one.report)],
        )
        for one in listed
    ]
    return xxhash.xxh3_64_intdigest(msgspec.msgpack.encode(rounded))


def _shared(drive: Drive, data_dir: DataDirectory) -> PublishedDirectory:
    if isinstance(drive, PosixDrive):
        return PublishedDirectory(
            data_dir.slot,
            drive.drive_id,
            data_dir.path,
            "drive hangs" * drive.is_hung,
            drive.report,
        )
    return PublishedDirectory(
        data_dir.slot, data_dir.drive_id, data_dir.path, data_dir.cause or OFFLINE
    )
