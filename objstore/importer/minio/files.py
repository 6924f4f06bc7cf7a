"""Read-only access to the files on MinIO's drives. Paths are bytes, because keys need not be text."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from typing import Final

from objstore.model.limits import MIB
from objstore.model.system_entries import is_system_entry
from objstore.operating_system import machine

__all__ = [
    "ABSENT",
    "APPLE_DOUBLE",
    "File",
    "Found",
    "in_system_entry",
    "load",
    "read_small",
    "walk",
]

ABSENT: Final = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR)
APPLE_DOUBLE: Final = b"\0\5\x16\7"
"""The first bytes of a file in which macOS or Netatalk describes another one."""
_HEAD_BYTES: Final = 16 * 1024


class File:
    """A file whose slices are read on demand. It is open only during a read. Raises `OSError`."""

    __slots__ = ("_head", "_path")

    def __init__(self, path: bytes, head: bytes = b"") -> None:
        self._path, self._head = path, head

    def __getitem__(self, part: slice, /) -> bytes:
        if part.stop <= len(self._head):
            return self._head[part]
        return _read(self._path, part.start, part.stop - part.start)


def load(path: bytes) -> bytes | File:
    """Return the content of a small file, or else the file. Raises `OSError`."""
    head = _read(path, 0, _HEAD_BYTES)
    return head if len(head) < _HEAD_BYTES else File(path, head)


def read_small(path: bytes) -> bytes | None:
    """Return the first 4 MiB of a file, or None if it does not exist. Raises `OSError`."""
    try:
        return load(path)[0 : 4 * MIB]
    except OSError as error:
        if error.errno in ABSENT:
            return None
        raise


def _read(path: bytes, offset: int, size: int) -> bytes:
    number = machine.open_file(path, os.O_RDONLY | machine.NO_WAIT)  # It may be a named pipe.
    try:
        return machine.read_at(number, size, offset)
    finally:
        os.close(number)


class Found(Enum):
    """The kinds of results of `walk`."""

    FILE = auto()
    LINK = auto()
    DIRECTORY = auto()
    EMPTY_DIRECTORY = auto()


def walk(
    roots: Sequence[bytes], prefix: bytes, failures_max: int = 0
) -> Iterator[tuple[bytes, Found | OSError]]:
    """Yield the union of several directory trees, in memory that does not grow with them. Directory paths end with a slash.

    A directory comes with an error if it cannot be read in more than `failures_max` trees. Links are not followed.
    """
    stack = [_entries(roots, prefix, failures_max)]
    while stack:
        if (found := next(stack[-1], None)) is None:
            stack.pop()
        elif found[1] is Found.DIRECTORY:
            stack.append(_entries(roots, found[0], failures_max))
        else:
            yield found


def in_system_entry(path: bytes) -> bool:
    """Return whether a path is, or lies in, an entry that a NAS or a file manager may have created."""
    return any(map(is_system_entry, os.fsdecode(path).split("/")))


def _classified(folder: bytes, entry: os.DirEntry[bytes]) -> tuple[bytes, Found]:
    if entry.is_dir(follow_symlinks=False):
        return folder + entry.name + b"/", Found.DIRECTORY
    return folder + entry.name, Found.LINK if entry.is_symlink() else Found.FILE


def _entries(
    roots: Sequence[bytes], folder: bytes, failures_max: int
) -> Iterator[tuple[bytes, Found | OSError]]:
    listed: list[bytes] = []
    errors: list[OSError] = []
    first = set[bytes]()  # Remembering a few names saves most lookups in the earlier trees.
    for root in roots:
        try:
            with os.scandir(root + folder) as entries:
                for entry in entries:
                    path, kind = _classified(folder, entry)
                    if path in first or any(os.path.lexists(one + path) for one in listed):
                        continue
                    if len(first) < 1000:
                        first.add(path)
                    yield path, kind
            listed.append(root)
        except OSError as error:
            if error.errno not in ABSENT:
                errors.append(error)
    if len(errors) > failures_max:
        yield folder, errors[0]
    elif listed and not first:
        yield folder, Found.EMPTY_DIRECTORY
