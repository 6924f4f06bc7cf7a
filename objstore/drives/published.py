"""Which drives a node has in service, as it tells its workers and other nodes."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.drives.directories import DataDirectories, DataDirectory
from objstore.model.names import DriveId
from objstore.storage.drive import Drive
from objstore.storage.posix_drive import PosixDrive

__all__ = ["OFFLINE", "PublishedDirectory", "encode_directories"]

OFFLINE: Final = "offline"


class PublishedDirectory(msgspec.Struct, frozen=True, array_like=True):
    """A slot of the data rings and the drive in it, as the owner has them."""

    slot: DriveId
    drive_id: DriveId
    directory: str
    cause: str
    """Why it is offline; empty for a drive in service."""


def encode_directories(sites: DataDirectories) -> bytes:
    """Return the news as they are at the moment."""
    return msgspec.msgpack.encode([_shared(sites.drives[site.slot], site) for site in sites.sites])


def _shared(drive: Drive, site: DataDirectory) -> PublishedDirectory:
    if isinstance(drive, PosixDrive):
        return PublishedDirectory(site.slot, drive.drive_id, site.path, "")
    return PublishedDirectory(site.slot, site.drive_id, site.path, site.cause or OFFLINE)
