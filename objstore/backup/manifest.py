"""The backup manifest: lists the contents of a backup. It is written last, so it marks the backup as complete.

    FOLDER/2027-01-05T02-00-00Z/objstore-backup.json
                                1/, 2/, ...           the contents of each data directory: catalog, control store, keys, shards

The directories of a backup have no drive identity file, so a server cannot be started on them by mistake. The manifest holds
their identities.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from objstore.backup.file_errors import writing
from objstore.backup.packs import MAP_NAME, PACKS_NAME
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.storage.atomic_files import replace_file
from objstore.storage.drive import DriveIdentity

__all__ = [
    "DAMAGED_SHARD",
    "MANIFEST_COPY",
    "MANIFEST_NAME",
    "OWN_NAME",
    "UNFINISHED",
    "BackupManifest",
    "SavedDrive",
    "backups_in",
    "read_manifest",
    "write_manifest",
]

MANIFEST_NAME: Final = "objstore-backup.json"
MANIFEST_COPY: Final = "objstore-backup.copy.json"
FORMAT_VERSION: Final = 2
"""Version 1 has each catalog as a SQLite file, and version 2 as packs."""
OWN_NAME: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ")
"""The names that `backup` gives. A backup with another name was renamed or copied by the operator."""
UNFINISHED: Final = ".part"
DAMAGED_SHARD: Final = "a damaged shard was left out: "
"""Starts the entry of `problems` for a shard whose object can still be read."""


class SavedDrive(msgspec.Struct, frozen=True):
    """One directory of the store."""

    folder: str
    path: str
    """Its original path."""
    drive_id: DriveId
    created: Instant
    slot: DriveId
    """Its name in the data rings."""


class BackupManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a backup."""

    format_version: int = FORMAT_VERSION
    store: str
    made: Instant
    run: int
    """The store's run number, which counts its starts, at the time of the backup."""
    drives: tuple[SavedDrive, ...]
    shards: int
    unreadable: tuple[str, ...] = ()
    """Objects that were already unreadable in the store."""
    superseded: tuple[str, ...] = ()
    """Unreadable versions that had already been overwritten or deleted (`objstore.metadata.sqlite.superseded_damage`)."""
    problems: tuple[str, ...] | None = None
    """Other faults, such as a missing directory. None if an earlier version made the backup without verifying its databases."""
    is_one_copy: bool = msgspec.field(default=False, name="is_cluster")
    """The backup holds the store as one with a single drive. Up to release 0.5.0, only a cluster's backup did."""
    is_standalone: bool = False
    """Set together with `is_one_copy` if the store was not a cluster."""
    has_store_ids: bool = True
    """Whether a backup with one copy may have files under the store's own data IDs (`block_layout.OneCopyLayout`)."""
    excluded_buckets: tuple[str, ...] = ()
    """The buckets of the store that the operator left out."""
    verified_percent: int = 100
    """The share of the shards linked from the previous backup that was read again. All other data was verified."""
    unverified_shards: int = 0
    """The shard files that were linked without being read."""
    rotation_end: int = 0
    """The sum of `verified_percent` over this backup and all before it. The next backup's share starts there."""
    is_one_moment: bool = False
    """Whether all partitions were saved at one moment. Releases up to 0.5.0 set it only for a cluster."""
    sequence: int = 0
    """`made`, or more if that is needed to exceed the store's other backups in the folder. 0 up to release 0.3.0."""

    @property
    def is_complete(self) -> bool:
        """Whether the backup was verified and had no fault of any kind."""
        return self.problems == () and not self.unreadable

    @property
    def is_cluster(self) -> bool:
        return self.is_one_copy and not self.is_standalone

    @property
    def catalog_file(self) -> str:
        return CATALOG_FILE_NAME if self.format_version == 1 else f"{PACKS_NAME}/{MAP_NAME}"

    def holders(self, folder: Path, name: str) -> list[Path]:
        """Return the numbered folders of the backup in `folder` that have a readable file of this name."""
        drives = (folder / drive.folder for drive in self.drives)
        return [drive for drive in drives if os.access(drive / name, os.R_OK)]

    def identity(self, drive: SavedDrive, store: str) -> DriveIdentity:
        return DriveIdentity(store, drive.drive_id, drive.created)


def write_manifest(folder: Path, manifest: BackupManifest) -> None:
    """Write the manifest durably, which completes the backup. Raises `OSError`."""
    data = msgspec.json.format(msgspec.json.encode(manifest), indent=2) + b"\n"
    for name in (MANIFEST_NAME, MANIFEST_COPY):
        with writing(folder / name):
            replace_file(folder / name, data)


def read_manifest(folder: Path, name: str = MANIFEST_NAME) -> BackupManifest:
    """Raises `StartupError` if the manifest is missing, damaged or from a newer version."""
    try:
        data = (folder / name).read_bytes()
    except OSError as error:
        is_unfinished = folder.suffix == UNFINISHED
        found = backups_in(folder.parent if is_unfinished else folder)
        raise StartupError(
            f"{folder} is an unfinished backup"
            if is_unfinished
            else f"{folder} is not a backup: {name}: {error.strerror}",
            next_step=f"choose a finished backup; the newest is {found[-1][0]}"
            if found
            else "choose a folder created by `objstore-node backup`",
        ) from error
    try:
        version = msgspec.json.decode(data, type=_Formatted).format_version
        if version > FORMAT_VERSION:
            raise StartupError(
                f"{folder} was written by a newer version of objstore",
                next_step="install that version, or a later one",
            )
        return msgspec.json.decode(data, type=BackupManifest)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise StartupError(
            f"{folder / name} is damaged: {error}", next_step="restore another backup"
        ) from error


def backups_in(folder: Path, store: str | None = None) -> list[tuple[Path, BackupManifest]]:
    """Return the backups in a folder, or those of one store, oldest first. A copy precedes its original.

    Symbolic links, unfinished backups and those without a usable manifest are left out.
    """
    found = []
    for path in (folder / name for name in sorted(next(os.walk(folder), ("", [], []))[1])):
        with suppress(StartupError, OSError):
            is_finished = path.suffix != UNFINISHED or not OWN_NAME.fullmatch(path.stem)
            if is_finished and not path.is_symlink() and (path / MANIFEST_NAME).is_file():
                found.append((path, read_manifest(path)))
    found = [(path, manifest) for path, manifest in found if store in {None, manifest.store}]

    def order(backup: tuple[Path, BackupManifest]) -> tuple[int, ...]:
        path, own = backup
        # Release 0.3.0 records no sequence, but its `rotation_end` also grows with each backup in a folder.
        before = (
            m.sequence for _, m in found if m.rotation_end < own.rotation_end and m.made <= own.made
        )
        sequence = own.sequence or max(before, default=0)
        return sequence, own.rotation_end, own.made, bool(OWN_NAME.fullmatch(path.name))

    return sorted(found, key=order)


class _Formatted(msgspec.Struct):
    format_version: int
