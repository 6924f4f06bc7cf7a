"""Detection of an in-place upgrade, which replaces the installed program under a running server.

Running processes keep the code that they have imported. A new worker would load another version than the main process runs.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from functools import cache, lru_cache
from importlib import metadata
from pathlib import Path
from threading import Lock
from typing import Final, NamedTuple

import xxhash

from objstore.observability.versions import LIBRARIES

__all__ = ["Program", "installed", "replacement", "running"]

_FOLDER: Final = Path(__file__).parents[2]
_COMPILED: Final = "__pycache__"
_READING: Final = Lock()
"""Workers start at the same time, and only the first one has to read the files."""


class Program(NamedTuple):
    """What tells one installed program from another."""

    version: str
    code: str
    """Digest of all files of the package."""
    libraries: tuple[str, ...]


def installed(folder: Path = _FOLDER) -> Program:
    """Return the installed program. Its files are read again only if one of them, or a directory of libraries, has changed."""
    files = sorted(_files(str(folder)))
    libraries = filter(os.path.isdir, sys.path)
    stamps = tuple(map(_stamp, (*files, *libraries)))
    with _READING:
        return _read(tuple(files), stamps)


def _files(folder: str) -> Iterator[str]:
    with os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_file():
                yield entry.path
            elif entry.is_dir() and entry.name != _COMPILED:
                yield from _files(entry.path)


def _stamp(path: str) -> tuple[int, ...]:
    status = os.stat(path)  # noqa: PTH116 - `Path` costs several times as much
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


@lru_cache(maxsize=1)
def _read(files: tuple[str, ...], _stamps: object) -> Program:
    digest = xxhash.xxh3_128()
    for path in files:
        digest.update(os.fsencode(path) + b"\0" + Path(path).read_bytes())
    return Program(_version("objstore"), digest.hexdigest(), tuple(map(_version, LIBRARIES)))


@cache
def running() -> Program:
    """Return the program of this process: what was installed when this was asked first, which a start does."""
    return installed()


def replacement() -> str:
    """Return what has taken the place of the running program; empty where nothing has."""
    try:
        found = installed()
    except OSError:  # files come and go while it is replaced
        return "an unfinished installation"
    before = running()
    if found == before:
        return ""
    if found.version != before.version:
        return f"objstore {found.version} instead of {before.version}"
    return (
        "another build of the same version"
        if found.code != before.code
        else "another set of libraries"
    )


def _version(name: str) -> str:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return ""
