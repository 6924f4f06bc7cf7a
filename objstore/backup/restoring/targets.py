"""The assignment of a backup's drives to the directories of a restore. Each role is counted separately."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from objstore.backup.manifest import BackupManifest, SavedDrive
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.integrity.store_reader import read_layout
from objstore.model.drive_roles import is_catalog_drive
from objstore.storage.layout import TMP_NAME

__all__ = ["Targets", "assign_targets"]


class Targets(NamedTuple):
    """Where the drives of a backup are restored."""

    kept: dict[SavedDrive, Path]
    """The drives of the restored store."""
    staged: dict[SavedDrive, Path]
    """A temporary folder for each catalog drive that got no directory."""


def assign_targets(
    folder: Path, manifest: BackupManifest, data_dirs: Sequence[Path], catalog_dirs: Sequence[Path]
) -> Targets | None:
    """Return None if the directories need another layout than the backup has.

    A surplus catalog directory stays empty, and the server adopts it.
    """
    if manifest.is_one_copy or (data := _data_targets(folder, manifest, data_dirs)) is None:
        return None
    catalog = [drive for drive in manifest.drives if is_catalog_drive(drive.drive_id)]
    hosts = list(data.values())
    return Targets(
        data | dict(zip(catalog, catalog_dirs, strict=False)),
        {
            drive: hosts[number % len(hosts)] / TMP_NAME / drive.drive_id
            for number, drive in enumerate(catalog[len(catalog_dirs) :])
        },
    )


def _data_targets(
    folder: Path, manifest: BackupManifest, directories: Sequence[Path]
) -> dict[SavedDrive, Path] | None:
    """The directories for drives that the backup lacks stay empty."""
    layout = read_layout(manifest.holders(folder, CONTROL_FILE_NAME))
    drives = [drive for drive in manifest.drives if not is_catalog_drive(drive.drive_id)]
    total = len(drives)
    if layout is not None:
        total += len(layout.other_directories({drive.slot for drive in drives}))
    if len(directories) != total:
        return None
    # Folders are numbered by their position in the backup command, so the same list puts each drive back in its place.
    by_number = {str(number): directory for number, directory in enumerate(directories, 1)}
    if all(drive.folder in by_number for drive in drives):
        return {drive: by_number[drive.folder] for drive in drives}
    return dict(zip(drives, directories, strict=False))
