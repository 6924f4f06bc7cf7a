"""The permission to create catalog files with the large pages of hard disks, which depends on the feature level."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate, mirrored_level
from objstore.drive_management.directories import DataDirectory
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, gains_from_large_pages
from objstore.model.errors import ObjstoreError
from objstore.model.features import LARGE_PAGES
from objstore.operating_system.hung_directories import attempt

__all__ = ["permit_large_pages"]


async def permit_large_pages(control: ControlStore, data_dirs: Iterable[DataDirectory]) -> bool:
    """Return whether new catalog files may have large pages. Call this at the start, before they are created.

    If one of them would have such pages, this raises the level of a store that no older release has run.
    """
    if await mirrored_level(control) >= LARGE_PAGES.level:
        return True
    directories = [data_dir.directory for data_dir in data_dirs if data_dir.drive is not None]
    with suppress(ObjstoreError, OSError):
        if any(attempt(one, partial(_would_use_them, one)) for one in directories):
            return await FeatureGate(control).is_available(LARGE_PAGES)
    return False


def _would_use_them(directory: Path) -> bool:
    return not (directory / CATALOG_FILE_NAME).exists() and gains_from_large_pages(directory)
