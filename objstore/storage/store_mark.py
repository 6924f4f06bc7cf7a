"""The store mark: a file in each data directory that records the last server run and the store's directories at that time.

The control store (the database of cluster state) has the same information, but not every directory has a copy of that database.
Also, nothing else shows that a directory copied file by file is stale. So each startup writes a higher number (`run`) to the
mark in every online directory, and a clean shutdown sets `is_closed` there. The mark is not part of the drive's identity file,
because that file is locked and never changes.

A mark that is missing, damaged or from another drive is ignored, because stores from older versions have none.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
import xxhash

from objstore.model.names import DriveId
from objstore.storage.atomic_files import replace_file
from objstore.storage.layout import IDENTITY_NAME, MARK_NAME

__all__ = ["MARK_FORMAT", "StoreMark", "read_mark", "write_mark"]

MARK_FORMAT: Final = 2
"""The version of a mark with catalog directories, which older releases refuse. Any other mark has version 1."""


class StoreMark(msgspec.Struct, frozen=True, omit_defaults=True):
    """A file in a data directory that records the last server run in which the drive was online."""

    drive_id: DriveId
    run: int
    """The sequence number of the last server start that used this drive. It increases with every start."""
    is_closed: bool
    """Whether the server shut down cleanly, with this drive online, when it last used the drive."""
    directories: tuple[str, ...]
    """The node's data directories when this file was written. If the catalog is not replicated, it is in the first one."""
    catalog_directories: tuple[str, ...] = ()
    """Omitted if empty, so that the checksum stays valid for older releases."""

    @property
    def paths(self) -> tuple[str, ...]:
        return (*self.directories, *self.catalog_directories)


class _MarkFile(msgspec.Struct, frozen=True):
    format_version: int
    inode: int
    """The inode number of the drive's identity file when this record was written.

    If the identity file now has a different inode number, the data directory is a copy of the original.
    """
    mark: StoreMark
    checksum: str
    """Hexadecimal xxh3-64 of the inode number, a newline and the JSON-encoded `StoreMark`."""


def read_mark(directory: Path, drive: DriveId) -> tuple[StoreMark, bool] | None:
    """Read a data directory's store mark, the file that records the last server start that used the directory.

    Return (mark, is_copy), where `is_copy` means that the directory is a copy of the one in which the mark was written.
    Return None if the file is missing, damaged or from another drive.
    """
    try:
        record = msgspec.json.decode((directory / MARK_NAME).read_bytes(), type=_MarkFile)
        inode = (directory / IDENTITY_NAME).stat().st_ino
    except (OSError, msgspec.DecodeError):
        return None
    is_valid = record.checksum == _checksum(record.mark, record.inode)
    if record.format_version > MARK_FORMAT or not is_valid or record.mark.drive_id != drive:
        return None
    return record.mark, record.inode != inode


def write_mark(directory: Path, mark: StoreMark) -> None:
    inode = (directory / IDENTITY_NAME).stat().st_ino
    version = MARK_FORMAT if mark.catalog_directories else 1
    record = _MarkFile(version, inode, mark, _checksum(mark, inode))
    data = msgspec.json.format(msgspec.json.encode(record), indent=2) + b"\n"
    replace_file(directory / MARK_NAME, data)


def _checksum(mark: StoreMark, inode: int) -> str:
    return xxhash.xxh3_64_hexdigest(b"%d\n" % inode + msgspec.json.encode(mark))
