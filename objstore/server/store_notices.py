"""The lines of the start banner that describe the store: its redundancy, and what the operator should know about its drives."""

from __future__ import annotations

from collections.abc import Iterator

import structlog

from objstore.config.settings import Settings
from objstore.drive_management.startup.ephemeral import ephemeral_directories
from objstore.jobs.pauses import Pauses
from objstore.operating_system.hung_directories import responding
from objstore.replication.protection import Protection
from objstore.server.backends.interface import Backend
from objstore.server.initial_buckets import BucketDirectories
from objstore.storage.filesystem_features import volume_notices

__all__ = ["store_notices"]

_log = structlog.get_logger("objstore.node")


def store_notices(
    backend: Backend,
    protection: Protection,
    bucket_directories: BucketDirectories | None,
    pauses: Pauses,
) -> Iterator[str]:
    """Yield the lines in the order in which the banner prints them."""
    if not backend.is_removed():
        yield from _redundancy_notices(backend, protection)
    yield from backend.notices
    yield from backend.root_key_manager.notices()
    if notice := pauses.notice():
        yield f"PAUSED        {notice} with this store's --data and --url"
    yield from _filesystem_notices(backend.settings)
    yield from backend.inventory.notices()
    if bucket_directories is not None:
        for folder, cause in bucket_directories.rejected.items():
            yield f"NOT SERVED    {folder} {cause}"


def _redundancy_notices(backend: Backend, protection: Protection) -> Iterator[str]:
    yield f"Durability    {backend.describe_durability()}"
    if len(backend.rings.current.members) > 1:
        yield f"Redundancy    {protection.text()} (at full redundancy)"
    if text := protection.catalog_text():
        yield f"Catalog       {text}"


def _filesystem_notices(settings: Settings) -> Iterator[str]:
    """Yield a line for each directory that will not outlast its container, or whose filesystem lacks a feature."""
    directories = settings.storage.all_dirs
    if not settings.dev:
        for directory, cause in ephemeral_directories(responding(directories)).items():
            _log.warning("data_will_not_last", directory=str(directory), cause=cause)
            yield f"TEMPORARY     {directory} {cause}"
    for directory, lack in volume_notices(responding(directories)):
        yield f"Filesystem    {directory} {lack}"
