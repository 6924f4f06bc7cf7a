"""The store mark: a file in each data directory that records the drives it was last served with, and when.

The control store has the same information, but not every directory has a copy of it, and a file-level copy cannot tell that it is
stale. So each startup records its number in every participating directory (`run`), and a clean shutdown updates the mark again
(`is_closed`). The mark is a separate file because the identity file is locked and never changes.

A mark that is missing, damaged or from another drive is ignored, because stores from older versions have none.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec
import xxhash

from objstore.model.names import DriveId
from objstore.storage.layout import IDENTITY_NAME, MARK_NAME
from objstore.storage.publish import replace_file
from objstore.storage.system import SYSTEM, System

__all__ = ["StoreMark", "read_mark", "write_mark"]

_FORMAT_VERSION: Final = 1


class StoreMark(msgspec.Struct, frozen=True):
    """The last run of its store that a drive took part in."""

    drive_id: DriveId
    run: int
    """Number of the start; 0 while the store is being founded."""
    is_closed: bool
    """That run has ended in order, and the drive was there."""
    directories: tuple[str, ...]
    """All directories of the store, as they were served; first the one with the catalogue, where it is in one."""


class _MarkFile(msgspec.Struct, frozen=True):
    format_version: int
    inode: int
    """Of the identity file: another one says that the files were copied."""
    mark: StoreMark
    checksum: str
    """xxh3-64, in hex, of the mark as it is encoded, and the inode before it on a line."""


def read_mark(directory: Path, drive: DriveId) -> tuple[StoreMark, bool] | None:
    """Return the mark of a drive, and whether its files were copied since; None where there is nothing to believe."""
    try:
        record = msgspec.json.decode((directory / MARK_NAME).read_bytes(), type=_MarkFile)
        inode = (directory / IDENTITY_NAME).stat().st_ino
    except (OSError, msgspec.DecodeError):
        return None
    is_valid = record.checksum == _checksum(record.mark, record.inode)
    if record.format_version != _FORMAT_VERSION or not is_valid or record.mark.drive_id != drive:
        return None
    return record.mark, record.inode != inode


def write_mark(directory: Path, mark: StoreMark, system: System = SYSTEM) -> None:
    """Write the mark of a formatted drive, durably. Raises `OSError`."""
    inode = (directory / IDENTITY_NAME).stat().st_ino
    record = _MarkFile(_FORMAT_VERSION, inode, mark, _checksum(mark, inode))
    data = msgspec.json.format(msgspec.json.encode(record), indent=2) + b"\n"
    replace_file(directory / MARK_NAME, data, system)


def _checksum(mark: StoreMark, inode: int) -> str:
    return xxhash.xxh3_64_hexdigest(b"%d\n" % inode + msgspec.json.encode(mark))
