"""What a server may do outside Linux.

macOS is for development: one process serves one directory, whose data survives restarts. Windows is for tests: the data must be
temporary too. Nothing else was tested there, and a store without redundancy needs no healing.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from objstore.config.settings import Settings
from objstore.model.startup import StartupError
from objstore.operating_system import machine

__all__ = ["fit_platform", "platform_notices", "refuse_on_windows"]

_USE_LINUX: Final = "use the container image with a named volume, or Linux"


def fit_platform(settings: Settings, *, is_test_server: bool = False) -> Settings:
    """Return the settings with one process by default. Raises `StartupError` if this system cannot serve them.

    On macOS, a server with temporary data has no restrictions.
    """
    if machine.is_linux():
        return settings
    directories = settings.storage.dirs
    if machine.is_windows():
        if directories and not (is_test_server and all(map(_is_temporary, directories))):
            raise StartupError(
                "persistent data requires Linux or macOS, but this is Windows",
                next_step=f"omit `directories`, or name one below {tempfile.gettempdir()}"
                if is_test_server
                else f"for tests, run `objstore-node serve --throwaway`; to keep data, {_USE_LINUX} in WSL 2",
            )
    elif is_test_server or not directories:
        return settings
    if refused := [*_linux_only(settings)]:
        raise StartupError(
            *(f"{what} Linux, but this is {machine.platform_name()}" for what in refused),
            next_step=f"serve one directory with one process, or {_USE_LINUX}",
        )
    return replace(settings, workers=1)


def platform_notices() -> Iterator[str]:
    """Yield the banner's line about the operating system."""
    if not machine.is_linux():
        use = "tests" if machine.is_windows() else "development"
        yield f"Platform      {machine.platform_name()} is supported for {use} only. Use Linux in production."


def refuse_on_windows(what: str) -> None:
    """Raise `StartupError` on Windows."""
    if machine.is_windows():
        raise StartupError(
            f"{what} does not run on Windows, where objstore serves only temporary data",
            next_step=f"for tests, run `objstore-node serve --throwaway`; otherwise, {_USE_LINUX} in WSL 2",
        )


def _linux_only(settings: Settings) -> Iterator[str]:
    if settings.cluster.join:
        yield "a cluster requires"
    if len(settings.storage.all_dirs) > 1:
        yield "several directories require"
    if settings.workers > 1:
        yield "several processes (--workers) require"
    if settings.storage.import_minio:
        yield "an in-place import from MinIO requires"


def _is_temporary(directory: Path) -> bool:
    return directory.resolve().is_relative_to(Path(tempfile.gettempdir()).resolve())
