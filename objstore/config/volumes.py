"""The location of a store in its volumes.

A volume is normally the data directory itself. A store that was imported from MinIO in place is in a hidden subdirectory, which
MinIO ignores and no bucket name can collide with.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from time import sleep
from typing import Final

from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import (
    HANGS,
    guarded,
    hangs,
    reachable,
    responding,
    survey,
)

__all__ = [
    "IMPORT_NAME",
    "MINIO_NAME",
    "REMOVING_NAME",
    "SET_ASIDE_NAME",
    "STORE_NAME",
    "await_volumes",
    "concerns_minio",
    "has_minio_data",
    "has_store",
    "hung_error",
    "store_directories",
    "volume_of",
]

IMPORT_NAME: Final = "minio-import"
"""The folder in a data directory with the journal and the report of an import from MinIO."""
MINIO_NAME: Final = ".minio.sys"
REMOVING_NAME: Final = f"{MINIO_NAME}.removing"
STORE_NAME: Final = ".objstore.sys"
SET_ASIDE_NAME: Final = ".objstore.old"
"""What an operator calls a store to import again."""
_POLL_S: Final = 0.1


def store_directories(volumes: Sequence[Path], *, imports_minio: bool = False) -> tuple[Path, ...]:
    """Return the data directory of each volume. A blank volume follows the others, so that a missing mount keeps its path.

    Every start and every command gets its data directories from here. A volume that does not respond gives a `guarded` path, on
    which file operations fail instead of blocking. Raises `StartupError` if a volume has two stores.
    """
    reachable(volumes, needs_one=True)
    return tuple(map(guarded, _locate_stores(volumes, imports_minio=imports_minio)))


def await_volumes(volumes: Sequence[Path], *, needed: int) -> None:
    """Find the volumes that a starting server must do without. Block until `needed` of them respond to lookups."""
    survey(volumes, needed=needed)
    if not volumes or len(reachable(volumes)) >= needed:
        return
    for volume in filter(hangs, volumes):  # The log is not open yet.
        sys.stderr.write(
            f"Waiting for {volume}, which does not respond. Too few other drives work.\n"
        )
    while len(responding(volumes)) < needed:
        sleep(_POLL_S)


def hung_error(directories: Iterable[Path]) -> StartupError:
    """Return the error of a command that cannot do without these hung directories."""
    return StartupError(
        *(f"{volume_of(directory)} does not respond: {HANGS}" for directory in directories),
        next_step="repair its drive or mount, and run the command again",
    )


def _locate_stores(volumes: Sequence[Path], *, imports_minio: bool) -> tuple[Path, ...]:
    is_nested = any(os.path.lexists(volume / STORE_NAME) for volume in responding(volumes))
    if not (is_nested or (imports_minio and any(map(has_minio_data, volumes)))):
        return tuple(volumes)
    formatted = [*filter(has_store, volumes)]
    if both := [one for one in formatted if has_store(one / STORE_NAME)]:
        raise StartupError(
            f"{both[0]} has two stores: the one in {STORE_NAME} was imported from MinIO, and a release before 0.4.0, "
            "which does not see it, has created another one",
            next_step=f"to use the imported store, name {' '.join(str(one / STORE_NAME) for one in volumes)} instead. "
            f"To use the other one, move {STORE_NAME} out of the volumes, and keep it",
        )
    if formatted and not is_nested:
        return tuple(volumes)
    return tuple(one if one in formatted else volume_of(one) / STORE_NAME for one in volumes)


def volume_of(directory: Path) -> Path:
    return directory.parent if directory.name == STORE_NAME else directory


def concerns_minio(directory: Path) -> bool:
    """Return whether a data directory was imported from MinIO, or has files of MinIO or of an import."""
    names = (
        MINIO_NAME,
        REMOVING_NAME,
        SET_ASIDE_NAME,
        IMPORT_NAME,
        "objstore-minio-outcome.json",
        "objstore-minio-settings.json",
    )
    paths = responding(directory / name for name in names)
    return directory.name == STORE_NAME or any(map(os.path.lexists, paths))


def has_store(directory: Path) -> bool:
    from objstore.storage.layout import IDENTITY_NAME  # noqa: PLC0415 - keeps `healthcheck` fast

    return not hangs(directory) and os.access(directory / IDENTITY_NAME, os.F_OK)


def has_minio_data(volume: Path) -> bool:
    return not hangs(volume) and os.access(volume / MINIO_NAME, os.F_OK)
