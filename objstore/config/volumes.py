"""The location of a store in its volumes.

A volume is normally the data directory itself. A store that was imported from MinIO in place is in a hidden subdirectory, which
MinIO ignores and no bucket name can collide with.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

__all__ = [
    "MINIO_NAME",
    "REMOVING_NAME",
    "STORE_NAME",
    "has_minio_data",
    "store_directories",
    "volume_of",
]

MINIO_NAME: Final = ".minio.sys"
REMOVING_NAME: Final = f"{MINIO_NAME}.removing"
STORE_NAME: Final = ".objstore.sys"


def store_directories(volumes: Sequence[Path], *, imports_minio: bool = False) -> tuple[Path, ...]:
    """Return the data directory of each volume. A blank volume follows the others, so that a missing mount keeps its path."""
    is_nested = any(os.access(volume / STORE_NAME, os.F_OK) for volume in volumes)
    if not (is_nested or (imports_minio and any(map(has_minio_data, volumes)))):
        return tuple(volumes)
    from objstore.storage.layout import IDENTITY_NAME  # noqa: PLC0415 - keeps `healthcheck` fast

    formatted = {volume for volume in volumes if os.access(volume / IDENTITY_NAME, os.F_OK)}
    if formatted and not is_nested:
        return tuple(volumes)
    return tuple(one if one in formatted else volume_of(one) / STORE_NAME for one in volumes)


def volume_of(directory: Path) -> Path:
    return directory.parent if directory.name == STORE_NAME else directory


def has_minio_data(volume: Path) -> bool:
    return os.access(volume / MINIO_NAME, os.F_OK)
