"""Version information for troubleshooting: objstore, Python, SQLite and the libraries."""

from __future__ import annotations

import platform
from collections.abc import Iterator
from functools import cache

from objstore import __version__

__all__ = ["LIBRARIES", "installed_version", "version_lines", "versions"]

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
    import apsw  # noqa: PLC0415 - only who asks pays for loading the SQLite library

    found = {
        "objstore": __version__,
        "python": platform.python_version(),
        "sqlite": apsw.sqlite_lib_version(),
    }
    found["platform"] = platform.platform()
    return found | {name: installed_version(name) or "not installed" for name in LIBRARIES}


def installed_version(library: str) -> str | None:
    from importlib import metadata  # noqa: PLC0415 - only who asks pays for loading this

    try:
        return metadata.version(library)
    except metadata.PackageNotFoundError:
        return None


def version_lines() -> Iterator[str]:
    """Yield one line a version, names aligned."""
    found = versions()
    width = max(map(len, found))
    for name, version in found.items():
        yield f"{name:<{width}}  {version}"
