"""Restore of a backup of all drives onto as many directories, file by file. The store keeps its layout."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from objstore.backup.manifest import (
    DAMAGED_SHARD,
    BackupManifest,
    SavedDrive,
)
from objstore.backup.progress import CatalogProgress
from objstore.backup.restoring.catalog_move import remove_catalog_drives
from objstore.backup.restoring.replicas import repair_catalog, repair_control, repair_root_keys
from objstore.backup.restoring.steps import (
    MINORITY,
    UNKNOWN_LOSS,
    Restored,
    RestoreRequest,
    checked_databases,
    copy_files,
    damaged_files,
    key_warnings,
    require_sole_catalog,
    restored_layout,
    unpack_catalogs,
)
from objstore.backup.restoring.survival import SpareShards, Survival, catalog_survival
from objstore.backup.restoring.targets import Targets
from objstore.backup.shards.copying import copy_shard
from objstore.backup.shards.links import (
    forget_origins,
    link_to_sibling,
    remember_origin,
    saved_path,
    saved_shards,
)
from objstore.integrity.live_copy_repair import missing_objects
from objstore.integrity.store_reader import read_layout
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import Corrupt, ObjstoreError
from objstore.model.names import DriveId
from objstore.storage.format import ShardId
from objstore.storage.layout import (
    complete_drive,
    shard_path,
)

__all__ = ["restore_drives"]


def restore_drives(request: RestoreRequest, manifest: BackupManifest, targets: Targets) -> Restored:
    """Fill the directories of `targets.kept`, apart from their identities. Blocks."""
    places, damaged = targets.kept | targets.staged, list[str]()
    for directory in targets.staged.values():
        directory.mkdir(parents=True)
    faults = unpack_catalogs(request, places)
    for drive, directory in places.items():
        copy_files(request.folder / drive.folder, directory, damaged)
        complete_drive(directory)
    shards = _copy_shards(request, manifest, places, damaged)
    restored = _verified(Restored(manifest, shards, damaged, [], [], []), request, places, faults)
    _keep_only(targets, request.catalog_progress)
    catalog = catalog_survival({drive.drive_id: path for drive, path in targets.kept.items()})
    return restored._replace(survival=restored.survival._replace(catalog=catalog))


def _copy_shards(
    request: RestoreRequest,
    manifest: BackupManifest,
    places: Mapping[SavedDrive, Path],
    damaged: list[str],
) -> int:
    """Return the number of shard files that the backup has."""
    count = copied_bytes = 0
    for drive in manifest.drives:
        source = request.folder / drive.folder
        for shard_id in saved_shards(source):
            try:
                copied_bytes += _restore_shard(source, places[drive], shard_id)
            except (Corrupt, FileNotFoundError) as error:
                damaged.append(f"{shard_path(source, shard_id)}: {error}")
            count += 1
            request.progress(count, manifest.shards, copied_bytes)
        forget_origins(places[drive])
    return count


def _restore_shard(source: Path, directory: Path, shard_id: ShardId) -> int:
    """Return the number of bytes copied."""
    if link_to_sibling(directory, shard_id, is_backup=False):
        return 0
    size_bytes = copy_shard(saved_path(source, shard_id), shard_path(directory, shard_id), shard_id)
    remember_origin(directory, shard_id, is_backup=False)
    return size_bytes


def _keep_only(targets: Targets, progress: CatalogProgress) -> None:
    """Remove the catalog drives that got no directory or that the backup lacks, so that the store does not miss them."""
    files = {drive.drive_id: path for drive, path in (targets.kept | targets.staged).items()}
    layout = read_layout(list(files.values()))
    recorded = set(filter(is_catalog_drive, () if layout is None else layout.records))
    if leaving := recorded - {drive.drive_id for drive in targets.kept}:
        remove_catalog_drives(files, leaving, progress)
    for directory in targets.staged.values():
        shutil.rmtree(directory)


def _verified(
    restored: Restored,
    request: RestoreRequest,
    places: Mapping[SavedDrive, Path],
    faults: Mapping[DriveId, str],
) -> Restored:
    """Verify the restored databases, compare the restored shards with them, and add the faults to the result.

    `faults` has the result of `unpack_catalogs`.
    """
    folder, manifest, directories = request.folder, restored.manifest, list(places.values())
    layout = restored_layout(directories)
    absent = layout.other_directories({drive.slot for drive in places})
    warnings = [*_missing_parts(restored, folder, absent), *key_warnings(layout, directories)]
    drives = {drive.drive_id: directory for drive, directory in places.items()}
    databases = checked_databases(layout, drives, request.catalog_progress)
    require_sole_catalog(folder, layout, databases)
    is_minority = repair_control(drives, databases)
    damaged = damaged_files(folder, manifest, databases, faults)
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
        warnings.append(UNKNOWN_LOSS)
    lost, spare = databases.losses, SpareShards(layout, len(absent))
    try:
        slots = {drive.slot: directory for drive, directory in places.items()}
        lost += missing_objects(layout, drives, slots, databases.applied, spare.add)
    except (ObjstoreError, *READ_ERRORS) as error:
        warnings.append(f"the shards cannot be compared with the catalog ({error})")
        spare.add(0)
    if repair_catalog(layout, drives, databases, faults) or is_minority:
        warnings.append(MINORITY)
    warnings += repair_root_keys(directories)
    return restored._replace(
        # Earlier versions recorded too low a run number when the server restarted during the backup.
        manifest=msgspec.structs.replace(manifest, run=max(manifest.run, layout.run)),
        unreadable=lost.unreadable,
        superseded=lost.superseded,
        warnings=warnings,
        survival=Survival(data=spare.least),
        replica_warnings=damaged
        + [one for one in manifest.problems or () if one.startswith(DAMAGED_SHARD)],
    )


def _missing_parts(restored: Restored, folder: Path, absent: Sequence[str]) -> list[str]:
    manifest = restored.manifest
    warnings = [
        f"the backup lacks the store's directory {path}, so one target stays empty. To rebuild its data from the others, list "
        "that target when you start the server; if it has the old path, mount an empty filesystem there first"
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
