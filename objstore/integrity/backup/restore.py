"""Restore of a backup into empty directories.

Each directory gets its identity last, so an interrupted restore is not a store and no server starts on it.
"""

from __future__ import annotations

import hashlib
import os
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import apsw
import msgspec

from objstore import machine
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.root_keys import STORE_KEY_FILE
from objstore.config.text import printable
from objstore.drives.minio_notes import SETTINGS
from objstore.drives.store_key import RESET_FILE, inspect_store_key
from objstore.integrity.backup.catalog_chunks import unpack_catalog
from objstore.integrity.backup.catalog_move import remove_catalog_drives
from objstore.integrity.backup.cluster_restore import spread_over
from objstore.integrity.backup.file_errors import writing
from objstore.integrity.backup.linked_shards import (
    forget_origins,
    link_to_sibling,
    remember_origin,
    saved_path,
    saved_shards,
)
from objstore.integrity.backup.manifest import (
    DAMAGED_SHARD,
    MANIFEST_COPY,
    UNFINISHED,
    BackupManifest,
    SavedDrive,
    read_manifest,
)
from objstore.integrity.backup.packs import PACKS_NAME
from objstore.integrity.backup.pause import pause_restored_store
from objstore.integrity.backup.replicas import repair_catalog, repair_control, repair_root_keys
from objstore.integrity.backup.shards import copy_shard, is_full
from objstore.integrity.backup.targets import Targets, assign_targets
from objstore.integrity.copy_check import missing_objects
from objstore.integrity.database_check import DatabaseCheck, check_databases
from objstore.integrity.store_reader import StoreLayout, read_layout
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import Corrupt, DriveUnavailable, ObjstoreError
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.storage.format import ShardId
from objstore.storage.layout import (
    complete_drive,
    is_own_name,
    read_identity,
    replace_identity,
    shard_path,
)
from objstore.storage.store_mark import StoreMark, write_mark
from objstore.storage.volume_probe import check_locks

__all__ = ["Restored", "restore_backup"]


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


def restore_backup(
    folder: Path,
    directories: Sequence[Path],
    *,
    catalog_dirs: Sequence[Path] = (),
    as_new: bool = False,
    progress: Callable[[int, int], None] = lambda *_: None,
    move_progress: Callable[[int], None] = lambda _: None,
) -> Restored:
    """Restore a backup into empty directories. `as_new` gives the store a new ID. Blocks. Raises `StartupError`."""
    manifest, notes = _intact_manifest(folder)
    _require_catalog(folder, manifest)
    targets = assign_targets(folder, manifest, directories, catalog_dirs)
    places = targets.kept | targets.staged
    _require_empty([*directories, *catalog_dirs])
    shards, damaged = 0, list[str]()
    try:
        for directory in (*directories, *catalog_dirs):
            directory.mkdir(mode=0o750, exist_ok=True)
            check_locks(directory, directory)
        for directory in targets.staged.values():
            directory.mkdir(parents=True)
        faults = _unpack_catalogs(folder, manifest, places)
        for _ in _fill(folder, manifest, places, damaged):
            shards += 1
            progress(shards, manifest.shards)
        restored = _verified(
            Restored(manifest, shards, damaged, [], [], []), folder, places, faults
        )
        _keep_only(targets, move_progress)
        pause_restored_store(targets.kept.values())
        for place in targets.kept.values():
            machine.sync_everything(place)
        # Surviving nodes of a cluster must never take the restored store for their own.
        store = os.urandom(16).hex() if as_new or manifest.is_cluster else manifest.store
        _found(restored.manifest, targets.kept, store)
    except (DriveUnavailable, OSError, apsw.Error) as error:
        if is_full(error):
            raise StartupError(
                "not enough free space to restore the backup",
                next_step="empty the target directories, and restore to drives with more free space",
            ) from error
        raise StartupError(
            f"the backup cannot be restored: {error}",
            next_step="fix that, empty the directories, and restore again",
        ) from error
    return restored._replace(replica_warnings=restored.replica_warnings + notes)


def _intact_manifest(folder: Path) -> tuple[BackupManifest, list[str]]:
    """Return the manifest, or else its copy and a warning. An unfinished backup is never read through the copy."""
    try:
        return read_manifest(folder), []
    except StartupError as error:
        with suppress(StartupError):
            if folder.suffix != UNFINISHED:
                return read_manifest(folder, MANIFEST_COPY), [error.causes[0]]
        raise


def _keep_only(targets: Targets, progress: Callable[[int], None]) -> None:
    """Remove the catalog drives that got no directory or that the backup lacks, so that the store does not miss them."""
    files = {drive.drive_id: path for drive, path in (targets.kept | targets.staged).items()}
    layout = read_layout(list(files.values()))
    recorded = set(filter(is_catalog_drive, () if layout is None else layout.records))
    if leaving := recorded - {drive.drive_id for drive in targets.kept}:
        remove_catalog_drives(files, leaving, progress)
    for directory in targets.staged.values():
        shutil.rmtree(directory)


def _require_catalog(folder: Path, manifest: BackupManifest) -> None:
    for name in (manifest.catalog_file, CONTROL_FILE_NAME):
        if not manifest.holders(folder, name):
            raise StartupError(
                f"{folder} has no readable {name}",
                next_step="check its permissions, copy the whole backup again, or restore another one",
            )


def _require_empty(directories: Sequence[Path]) -> None:
    for directory in directories:
        try:
            identity = read_identity(directory)
        except DriveUnavailable as error:
            raise StartupError(
                f"the backup cannot be restored: {error}",
                next_step="choose an empty directory",
            ) from error
        if identity is not None:
            raise StartupError(
                f"{directory} already contains a store's data",
                next_step="choose an empty directory",
            )


def _verified(
    restored: Restored,
    folder: Path,
    places: Mapping[SavedDrive, Path],
    faults: Mapping[DriveId, str],
) -> Restored:
    """Verify the restored databases, compare the restored shards with them, and add the faults to the result.

    `faults` has the result of `unpack_catalog` for each catalog that was saved in packs.
    """
    manifest, directories = restored.manifest, list(places.values())
    layout = read_layout(directories)
    if layout is None:
        raise StartupError(
            f"every {CONTROL_FILE_NAME} in the backup is damaged",
            next_step="empty the directories, and restore another backup",
        )
    warnings = _missing_parts(restored, folder, layout.other_directories({d.slot for d in places}))
    if inspect_store_key(layout.control_file, directories).is_lost:
        warnings.append(
            f"the backup has no intact {STORE_KEY_FILE}: copy that file from another backup into {directories[0]}, "
            f"or create {directories[0] / RESET_FILE} to start without the existing access keys"
        )
    drives = {drive.drive_id: directory for drive, directory in places.items()}
    databases = check_databases(layout, drives)
    _require_sole_catalog(folder, layout, databases)
    is_minority = repair_control(drives, databases)
    damaged = _damaged_files(folder, manifest, databases, faults)
    # A fault of the packs can be in a column without a checksum, which only a majority of intact replicas would correct.
    if databases.has_loss or 2 * sum(map(bool, faults.values())) >= max(1, len(faults)):
        warnings, damaged = warnings + damaged, []
    if layout.metadata is not None:
        damaged += [
            f"{folder / drive.folder} in the backup has no catalog"
            for drive in manifest.drives
            if not (places[drive] / CATALOG_FILE_NAME).exists()
        ]
    if databases.has_unknown_loss:
        warnings.append(
            "the damage has no intact replica and may affect more objects than are listed: restore another backup"
        )
    lost = databases.losses
    try:
        slots = {drive.slot: directory for drive, directory in places.items()}
        lost += missing_objects(layout, drives, slots, databases.applied)
    except (ObjstoreError, *READ_ERRORS) as error:
        warnings.append(f"the shards cannot be compared with the catalog ({error})")
    if repair_catalog(layout, drives, databases, faults) or is_minority:
        warnings.append(
            "most replicas of the catalog or the control store are missing or damaged: the store was restored from the "
            "others, which may lack writes"
        )
    warnings += repair_root_keys(directories)
    known = set(map(printable, manifest.unreadable))
    return restored._replace(
        # Earlier versions recorded too low a run number when the server restarted during the backup.
        manifest=msgspec.structs.replace(manifest, run=max(manifest.run, layout.run)),
        unreadable=[name for name in lost.unreadable if name not in known],
        superseded=lost.superseded,
        warnings=warnings,
        replica_warnings=damaged
        + [one for one in manifest.problems or () if one.startswith(DAMAGED_SHARD)],
    )


def _require_sole_catalog(folder: Path, layout: StoreLayout, databases: DatabaseCheck) -> None:
    ring = layout.metadata
    if ring is not None and ring.width == 1 and ring.members[0].drive not in databases.applied:
        raise StartupError(
            f"the only current catalog in {folder} is missing or cannot be read",
            next_step="empty the directories, and restore another backup",
        )


def _missing_parts(restored: Restored, folder: Path, absent: Sequence[str]) -> list[str]:
    manifest = restored.manifest
    warnings = [
        f"the backup lacks the store's directory {path}: to rebuild its data from the other directories, "
        "start the server with an empty filesystem mounted there, or with an empty directory at another path"
        for path in absent
    ]
    warnings += [
        f"{folder / drive.folder} is missing from the backup, or cannot be read"
        for drive in manifest.drives
        if not os.access(folder / drive.folder, os.R_OK | os.X_OK)
    ]
    if restored.shards < manifest.shards:
        warnings.append(
            f"{manifest.shards - restored.shards:,} of {manifest.shards:,} shard files are missing from the backup: "
            "if it was copied, the copy is incomplete"
        )
    return warnings


def _damaged_files(
    folder: Path, manifest: BackupManifest, databases: DatabaseCheck, faults: Mapping[DriveId, str]
) -> list[str]:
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


def _unpack_catalogs(
    folder: Path, manifest: BackupManifest, places: Mapping[SavedDrive, Path]
) -> dict[DriveId, str]:
    return {
        drive.drive_id: unpack_catalog(source, places[drive], has_rows=manifest.is_cluster)
        for drive in manifest.drives
        if os.access((source := folder / drive.folder) / PACKS_NAME, os.F_OK)
    }


def _fill(
    folder: Path, manifest: BackupManifest, places: Mapping[SavedDrive, Path], damaged: list[str]
) -> Iterator[None]:
    """Copy the plain files and the shards; yields after each shard."""
    is_spread = len(places) > len(manifest.drives)
    for drive, directory in places.items():
        skipped = {CONTROL_FILE_NAME} if is_spread else set()
        if drive not in manifest.drives:
            skipped.add(CATALOG_FILE_NAME)
        _copy_files(folder / drive.folder, directory, skipped, damaged)
        complete_drive(directory)
    for drive in manifest.drives:
        source = folder / drive.folder
        directory_of = spread_over(source, places) if is_spread else None
        for shard_id in saved_shards(source):
            directory = places[drive] if directory_of is None else directory_of(shard_id)
            try:
                _restore_shard(source, directory, shard_id)
            except (Corrupt, FileNotFoundError) as error:
                damaged.append(f"{shard_path(source, shard_id)}: {error}")
            yield
    for directory in places.values():
        forget_origins(directory)


def _copy_files(
    source: Path, directory: Path, skipped: Collection[str], damaged: list[str]
) -> None:
    for name in next(os.walk(source), ("", [], []))[2]:
        if (is_own_name(name) or name == SETTINGS.name) and name not in skipped:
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


def _restore_shard(source: Path, directory: Path, shard_id: ShardId) -> None:
    if not link_to_sibling(directory, shard_id, is_backup=False):
        copy_shard(saved_path(source, shard_id), shard_path(directory, shard_id), shard_id)
        remember_origin(directory, shard_id, is_backup=False)


def _found(manifest: BackupManifest, places: Mapping[SavedDrive, Path], store: str) -> None:
    """Write the drive identities and clean-shutdown marks that make the directories a store."""
    paths = {str(path.absolute()): is_catalog_drive(d.drive_id) for d, path in places.items()}
    data = tuple(path for path, is_catalog in paths.items() if not is_catalog)
    catalog = tuple(path for path, is_catalog in paths.items() if is_catalog)
    for drive, directory in places.items():
        replace_identity(directory, manifest.identity(drive, store))
        mark = StoreMark(
            drive.drive_id,
            manifest.run,
            is_closed=True,
            directories=data,
            catalog_directories=catalog,
        )
        write_mark(directory, mark)
