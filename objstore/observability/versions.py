"""Version information for troubleshooting: objstore, Python, SQLite and the libraries."""

from __future__ import annotations

import platform
from collections.abc import Iterator
from functools import cache

from objstore import __version__

__all__ = ["LIBRARIES", "version_lines", "versions"]

LIBRARIES = (
    "apsw",
    "awscrt",
    "httptools",
    "msgspec",
    "pyeclib",
    "sqlalchemy",
    "starlette",
    "uvicorn",
    "uvloop",
    "xxhash",
)


@cache
def versions() -> dict[str, str]:
    """Return name and version of everything that takes part; of what runs, also after an upgrade replaced it."""
    from importlib import metadata  # noqa: PLC0415 - only who asks pays for loading this, and the SQLite library

    import apsw  # noqa: PLC0415

    found = {
        "objstore": __version__,
        "python": platform.python_version(),
        "sqlite": apsw.sqlite_lib_version(),
    }
    found["platform"] = platform.platform()
    for name in LIBRARIES:
        try:
            found[name] = metadata.version(name)
        except metadata.PackageNotFoundError:
            found[name] = "not installed"
    return found


def version_lines() -> Iterator[str]:
    """Yield one line a version, names aligned."""
    found = versions()
    width = max(map(len, found))
    for name, version in found.items():
        yield f"{name:<{width}}  {version}"
