"""What both ways to restore share: the request, the result, and the unpacking and checking of a backup's databases."""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from objstore.backup.catalog.chunks import packed_bytes, unpack_pages
from objstore.backup.file_errors import writing
from objstore.backup.manifest import (
    BackupManifest,
    SavedDrive,
)
from objstore.backup.packs import PACKS_NAME
from objstore.backup.progress import CatalogProgress, Progress, counter
from objstore.backup.restoring.survival import Survival
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.root_keys import STORE_KEY_FILE
from objstore.drive_management.minio_notes import SETTINGS
from objstore.drive_management.store_key import RESET_FILE, inspect_store_key
from objstore.integrity.database_check import DatabaseCheck, check_databases, versions_count
from objstore.integrity.store_reader import StoreLayout, read_layout
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.storage.layout import (
    is_own_name,
)

__all__ = [
    "MINORITY",
    "UNFINISHED_RESTORE",
    "UNKNOWN_LOSS",
    "RestoreRequest",
    "Restored",
    "checked_databases",
    "copy_files",
    "damaged_files",
    "key_warnings",
    "mark_unfinished",
    "require_sole_catalog",
    "restored_layout",
    "unpack_catalogs",
]

UNFINISHED_RESTORE: Final = "UNFINISHED-RESTORE"
"""An empty file in each directory of a restore that has not ended. Errors about foreign files name it first."""
MINORITY: Final = (
    "most replicas of the catalog or the control store are missing or damaged: the store was restored from the "
    "others, which may lack writes"
)
UNKNOWN_LOSS: Final = "the damage has no intact replica and may affect more objects than are listed: restore another backup"


class RestoreRequest(NamedTuple):
    """What the operator asks of a restore."""

    folder: Path
    data_dirs: Sequence[Path]
    catalog_dirs: Sequence[Path]
    buckets: Collection[str]
    """The buckets to restore; all if it is empty."""
    prefix: str
    progress: Progress
    catalog_progress: CatalogProgress


class Restored(NamedTuple):
    """The result of a restore."""

    manifest: BackupManifest
    shards: int
    damaged: list[str]
    """Files of the backup that failed verification."""
    unreadable: list[str]
    """Objects whose data the backup lacks, apart from those that its manifest lists."""
    warnings: list[str]
    replica_warnings: list[str]
    """Damaged database files whose content the backup also holds in an intact replica."""
    superseded: Sequence[str] = ()
    """Missing versions that had already been overwritten or deleted."""
    survival: Survival = Survival()
    versions_count: int = 0
    """Counted only for a new layout."""
    is_new_layout: bool = False
    """Whether the store has other drives than the backup, and therefore a new ID."""


def mark_unfinished(directories: Iterable[Path], *, is_unfinished: bool) -> None:
    for directory in directories:
        if is_unfinished:
            (directory / UNFINISHED_RESTORE).touch()
        else:
            (directory / UNFINISHED_RESTORE).unlink()


def unpack_catalogs(
    request: RestoreRequest, places: Mapping[SavedDrive, Path]
) -> dict[DriveId, str]:
    """Create the catalog file of each drive that was saved as packs of pages. Return the first fault of each, or ""."""
    sources = {drive: request.folder / drive.folder for drive in places}
    total = sum(map(packed_bytes, sources.values()))
    on_bytes = counter(request.catalog_progress, "unpacking the catalog", total)
    return {
        drive.drive_id: unpack_pages(source, places[drive], on_bytes)
        for drive, source in sources.items()
        if os.access(source / PACKS_NAME, os.F_OK)
    }


def copy_files(source: Path, directory: Path, damaged: list[str]) -> None:
    """Copy the plain files of a drive of the backup, and add those that cannot be read to `damaged`."""
    for name in next(os.walk(source), ("", [], []))[2]:
        if is_own_name(name) or name == SETTINGS.name:
            # The backup's own mode may be read-only, or open to everyone on a filesystem without modes.
            (directory / name).touch(mode=0o600)
            try:
                with writing(directory / name):
                    shutil.copyfile(source / name, directory / name)
            except OSError as error:
                if _is_readable(source / name):
                    raise
                (directory / name).unlink()
                damaged.append(f"{source / name}: {error.strerror}")


def _is_readable(path: Path) -> bool:
    with suppress(OSError), path.open("rb") as file:
        return bool(hashlib.file_digest(file, "sha1"))
    return False


def restored_layout(directories: Sequence[Path]) -> StoreLayout:
    """Raises `StartupError` if no directory has a readable control store."""
    layout = read_layout(directories)
    if layout is None:
        raise StartupError(
            f"every {CONTROL_FILE_NAME} in the backup is damaged",
            next_step="empty the directories, and restore another backup",
        )
    return layout


def checked_databases(
    layout: StoreLayout, drives: Mapping[DriveId, Path], show: CatalogProgress
) -> DatabaseCheck:
    on_versions = counter(show, "verifying the catalog", versions_count(drives.values()))
    return check_databases(layout, drives, on_versions)


def key_warnings(layout: StoreLayout, directories: Sequence[Path]) -> Iterator[str]:
    if inspect_store_key(layout.control_file, directories).is_lost:
        yield (
            f"the backup has no intact {STORE_KEY_FILE}: copy that file from another backup into {directories[0]}, "
            f"or create {directories[0] / RESET_FILE} to start without the existing access keys"
        )


def require_sole_catalog(folder: Path, layout: StoreLayout, databases: DatabaseCheck) -> None:
    """Raise `StartupError` if a catalog with one replica lacks it, because the other drives have only outdated rows."""
    ring = layout.metadata
    if ring is not None and ring.width == 1 and ring.members[0].drive not in databases.applied:
        raise StartupError(
            f"the only current catalog in {folder} is missing or cannot be read",
            next_step="empty the directories, and restore another backup",
        )


def damaged_files(
    folder: Path, manifest: BackupManifest, databases: DatabaseCheck, faults: Mapping[DriveId, str]
) -> list[str]:
    """Describe the damaged databases of the backup. `faults` is the result of `unpack_catalogs`."""
    causes = {
        (drive, PACKS_NAME if name == CATALOG_FILE_NAME and drive in faults else name): cause
        for (drive, name), cause in databases.damaged.items()
    }
    causes |= {(drive, PACKS_NAME): cause for drive, cause in faults.items() if cause}
    folders = {drive.drive_id: folder / drive.folder for drive in manifest.drives}
    return [
        f"{folders[drive] / name} in the backup is damaged ({cause})"
        for (drive, name), cause in causes.items()
    ]
