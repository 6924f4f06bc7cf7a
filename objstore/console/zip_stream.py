"""Streaming ZIP64 writer for uncompressed entries of any size and number.

Everything except the checksums is known before the first byte, including the total length, so browsers can show progress. Each
entry's checksum follows its data and is repeated in the central directory. The output is always ZIP64, so that there is only one
format to test.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple

from objstore.model.instant import MS_PER_SECOND, Instant

__all__ = ["Entry", "SafeNames", "ZipWriter", "zip_bytes"]

_VERSION: Final = 45
_FLAGS: Final = 0x0808
"""Checksum and sizes come behind the data; names are UTF-8."""
_STORED: Final = 0
_FULL: Final = 0xFFFFFFFF
_FIRST_YEAR: Final = 1980
_LAST_YEAR: Final = 2107
_LOCAL: Final = struct.Struct("<IHHHHHIIIHH")
_LOCAL_SIZES: Final = struct.Struct("<HHQQ")
_BEHIND: Final = struct.Struct("<IIQQ")
_LISTED: Final = struct.Struct("<IHHHHHHIIIHHHHHII")
_LISTED_SIZES: Final = struct.Struct("<HHQQQ")
_END: Final = struct.Struct("<IQHHIIQQQQ")
_END_PLACE: Final = struct.Struct("<IIQI")
_END_OLD: Final = struct.Struct("<IHHHHIIH")
_FILE_MODE: Final = 0o100644 << 16
_DIRECTORY_MODE: Final = 0o40755 << 16 | 0x10
"""The Unix mode and the MS-DOS directory attribute."""


class Entry(NamedTuple):
    """A file, or a directory if the name ends in a slash."""

    name: bytes
    size: int
    modified: Instant

    @property
    def is_directory(self) -> bool:
        return self.name.endswith(b"/")


def zip_bytes(entries: list[Entry]) -> int:
    """Return how long the whole file will be."""
    each = _LOCAL.size + _LOCAL_SIZES.size + _BEHIND.size + _LISTED.size + _LISTED_SIZES.size
    ends = _END.size + _END_PLACE.size + _END_OLD.size
    return sum(each + 2 * len(entry.name) + entry.size for entry in entries) + ends


class ZipWriter:
    """Returns the bytes around those of the entries, in order: `begin`, `take` each piece, `finish`, and `end` at last."""

    def __init__(self) -> None:
        self._position = 0
        self._listed: list[bytes] = []
        self._checksum = 0

    def begin(self, entry: Entry) -> bytes:
        """Return what stands in front of an entry."""
        self._checksum = 0
        time, date = _moment(entry.modified)
        head = (0x04034B50, _VERSION, _FLAGS, _STORED, time, date, 0, _FULL, _FULL)
        sizes = _LOCAL_SIZES.pack(1, 16, 0, 0)
        return _LOCAL.pack(*head, len(entry.name), len(sizes)) + entry.name + sizes

    def take(self, piece: bytes | bytearray | memoryview) -> None:
        """Look at a piece of the entry, which is sent as it is."""
        self._checksum = zlib.crc32(piece, self._checksum)

    def finish(self, entry: Entry) -> bytes:
        """Return what stands behind an entry."""
        time, date = _moment(entry.modified)
        sizes = _LISTED_SIZES.pack(1, 24, entry.size, entry.size, self._position)
        made_by = 3 << 8 | _VERSION
        head = (0x02014B50, made_by, _VERSION, _FLAGS, _STORED, time, date, self._checksum)
        mode = _DIRECTORY_MODE if entry.is_directory else _FILE_MODE
        rest = (_FULL, _FULL, len(entry.name), len(sizes), 0, 0, 0, mode, _FULL)
        self._listed.append(_LISTED.pack(*head, *rest) + entry.name + sizes)
        around = _LOCAL.size + _LOCAL_SIZES.size + _BEHIND.size
        self._position += around + len(entry.name) + entry.size
        return _BEHIND.pack(0x08074B50, self._checksum, entry.size, entry.size)

    def end(self) -> Iterator[bytes]:
        """Yield the directory, and where it is."""
        yield from self._listed
        count, size = len(self._listed), sum(map(len, self._listed))
        place = self._position + size
        versions = (3 << 8 | _VERSION, _VERSION)
        yield _END.pack(
            0x06064B50, _END.size - 12, *versions, 0, 0, count, count, size, self._position
        )
        yield _END_PLACE.pack(0x07064B50, 0, place, 1)
        yield _END_OLD.pack(0x06054B50, 0, 0, 0xFFFF, 0xFFFF, _FULL, _FULL, 0)


def _moment(instant: Instant) -> tuple[int, int]:
    """Return time and date as MS-DOS had them: in steps of two seconds."""
    moment = datetime.fromtimestamp(instant // MS_PER_SECOND, UTC)
    year = min(max(moment.year, _FIRST_YEAR), _LAST_YEAR)
    time = moment.hour << 11 | moment.minute << 5 | moment.second // 2
    return time, (year - _FIRST_YEAR) << 9 | moment.month << 5 | moment.day


class SafeNames:
    """Maps keys to distinct entry names that cannot leave the directory in which the archive is extracted.

    The objects `a` and `a/b` cannot both be files under their own names, so the later one gets an underscore.
    """

    def __init__(self) -> None:
        self._files: set[str] = set()
        self._folders: set[str] = set()

    def name(self, key: str) -> bytes:
        """Return the file name for a key. The key `a/` becomes `a/_`."""
        parent, last = self._split(key)
        name = self._free(parent + last, self._files, self._folders)
        self._files.add(name)
        return name.encode()

    def directory(self, key: str) -> bytes | None:
        """Return the directory name for a folder marker, or None if the archive already has that directory."""
        known = len(self._folders)
        parent, _ = self._split(key)
        return parent.encode() if len(self._folders) > known else None

    def _split(self, key: str) -> tuple[str, str]:
        """Reserve the directories of a key. Return their path and the key's last segment."""
        *folders, last = [_safe(part) for part in key.lstrip("/").split("/")]
        path = ""
        for part in folders:
            path = self._free(path + part, self._files)
            self._folders.add(path)
            path += "/"
        return path, last

    @staticmethod
    def _free(path: str, *taken: set[str]) -> str:
        while any(path in names for names in taken):
            path += "_"
        return path


def _safe(part: str) -> str:
    """Return a part of a path that leads nowhere else, on any system."""
    plain = "".join("_" if char < " " or char in "\\\x7f" else char for char in part)
    return plain if plain.strip(". ") else "_" * max(1, len(plain))
