"""The permission to create catalog files with the large pages of hard disks, which depends on the feature level."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path

import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import NEW_CLUSTER_KEY, FeatureGate, mirrored_level
from objstore.drive_management.directories import DataDirectory
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, gains_from_large_pages
from objstore.model.errors import ObjstoreError
from objstore.model.features import LARGE_PAGES
from objstore.operating_system.hung_directories import attempt

__all__ = ["permit_large_pages"]

_log = structlog.get_logger("objstore.drives")


async def permit_large_pages(control: ControlStore, data_dirs: Iterable[DataDirectory]) -> bool:
    """Return whether new catalog files may have large pages. Call this at the start, before they are created.

    If one of them would have such pages, this raises the level of a store that no older release has run. Only that step
    can need etcd. A file never changes its page size, so a cluster passes a `control` that waits for etcd instead of failing.
    """
    if await mirrored_level(control) >= LARGE_PAGES.level:
        return True
    if not await control.list(NEW_CLUSTER_KEY):
        return False
    directories = [data_dir.directory for data_dir in data_dirs if data_dir.drive is not None]
    try:
        if any(attempt(one, partial(_would_use_them, one)) for one in directories):
            return await FeatureGate(control).is_available(LARGE_PAGES)
    except (ObjstoreError, OSError) as error:
        _log.warning(
            "large_pages_not_used", cause=str(error), effect="new catalog files get pages of 4 KiB"
        )
    return False


def _would_use_them(directory: Path) -> bool:
    return not (directory / CATALOG_FILE_NAME).exists() and gains_from_large_pages(directory)
