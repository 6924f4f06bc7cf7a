"""The assignment of a backup's drives to the directories of a restore. Each role is counted separately."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.integrity.backup.cluster_restore import new_drives
from objstore.integrity.backup.manifest import BackupManifest, SavedDrive
from objstore.integrity.store_reader import read_layout
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.plural import counted
from objstore.model.startup import StartupError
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
) -> Targets:
    """A surplus catalog directory stays empty, and the server adopts it. Raises `StartupError`."""
    listed = [os.path.realpath(directory) for directory in (*data_dirs, *catalog_dirs)]
    if len(set(listed)) != len(listed):
        raise StartupError("a directory is listed twice", next_step="list each directory once")
    data = _data_targets(folder, manifest, data_dirs)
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
) -> dict[SavedDrive, Path]:
    """Directories for drives that the backup lacks are optional and stay empty. The backup of a cluster takes any number."""
    layout = read_layout(manifest.holders(folder, CONTROL_FILE_NAME))
    if manifest.is_cluster:
        return new_drives(manifest.drives[0], directories)
    drives = [drive for drive in manifest.drives if not is_catalog_drive(drive.drive_id)]
    saved = total = len(drives)
    if layout is not None:
        total += len(layout.other_directories({drive.slot for drive in drives}))
    if not saved <= len(directories) <= total:
        noun = "" if saved == len(manifest.drives) else "data "
        held = "" if saved == total else f" and holds {saved} of them"
        needed = str(saved) if saved == total else f"at least {saved} and at most {total}"
        step = f"pass {needed}, each empty and with its own --to; you can add more when you start the server"
        raise StartupError(
            "the backup is of a store with "
            f"{counted(total, f'{noun}directory', f'{noun}directories')}{held}, but --to lists "
            f"{len(directories)}",
            next_step=f"{step}. Pass any catalog drive with --catalog-dir" if noun else step,
        )
    # Folders are numbered by their position in the backup command, so the same list puts each drive back in its place.
    by_number = {str(number): directory for number, directory in enumerate(directories, 1)}
    if all(drive.folder in by_number for drive in drives):
        return {drive: by_number[drive.folder] for drive in drives}
    return dict(zip(drives, directories, strict=False))
