"""Detection of an in-place upgrade, which replaces the installed program under a running server.

What was loaded goes on as it was. A process that is started now would get other code than the one that it has to work with.
"""

from __future__ import annotations

from functools import cache
from importlib import metadata
from pathlib import Path
from typing import Final, NamedTuple

import xxhash

from objstore.observability.versions import LIBRARIES

__all__ = ["Program", "installed", "replacement", "running"]

_FOLDER: Final = Path(__file__).parents[2]
_COMPILED: Final = "__pycache__"


class Program(NamedTuple):
    """What tells one installed program from another."""

    version: str
    code: str
    """Digest of all files of the package."""
    libraries: tuple[str, ...]


def installed(folder: Path = _FOLDER) -> Program:
    """Return what is installed at the moment; reads about 2 MB."""
    digest = xxhash.xxh3_128()
    for path in sorted(folder.rglob("*")):
        if path.parent.name != _COMPILED and path.is_file():
            digest.update(f"{path.relative_to(folder)}\0".encode())
            digest.update(path.read_bytes())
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
