"""The location of a store in its volumes.

A volume is normally the data directory itself. A store that was imported from MinIO in place is in a hidden subdirectory, which
MinIO ignores and no bucket name can collide with.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from objstore.model.startup import StartupError
from objstore.survey import hangs, responding

__all__ = [
    "MINIO_NAME",
    "REMOVING_NAME",
    "SET_ASIDE_NAME",
    "STORE_NAME",
    "concerns_minio",
    "has_minio_data",
    "has_store",
    "store_directories",
    "volume_of",
]

MINIO_NAME: Final = ".minio.sys"
REMOVING_NAME: Final = f"{MINIO_NAME}.removing"
STORE_NAME: Final = ".objstore.sys"
SET_ASIDE_NAME: Final = ".objstore.old"
"""What an operator calls a store to import again."""


def store_directories(volumes: Sequence[Path], *, imports_minio: bool = False) -> tuple[Path, ...]:
    """Return the data directory of each volume. A blank volume follows the others, so that a missing mount keeps its path.

    Raises `StartupError` if a volume has two stores.
    """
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
        "minio-import",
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
