"""Restore of any backup onto any number of drives, or of some of its buckets.

The rows of the backup go into a new catalog. Its object data is read block by block, and written once, with the redundancy of the
new drives. The catalog is replicated last.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from objstore.backup.catalog.chunks import packed_bytes, unpack_rows
from objstore.backup.catalog.control_export import KEY_LOST, ControlExport, export_control
from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.backup.catalog.replica_files import ReplicaFiles
from objstore.backup.manifest import (
    BackupManifest,
    SavedDrive,
)
from objstore.backup.packs import PACKS_NAME
from objstore.backup.progress import counter
from objstore.backup.restoring.new_store import DataWriter, NewStore
from objstore.backup.restoring.steps import (
    MINORITY,
    UNKNOWN_LOSS,
    Restored,
    RestoreRequest,
    checked_databases,
    copy_files,
    damaged_files,
    key_warnings,
    mark_unfinished,
    require_sole_catalog,
    restored_layout,
    unpack_catalogs,
)
from objstore.backup.restoring.survival import SpareShards, Survival, catalog_survival
from objstore.backup.selection import Selection
from objstore.backup.shards.files import ShardFiles
from objstore.config.text import printable
from objstore.integrity.database_check import DatabaseCheck
from objstore.integrity.live_copy_repair import missing_objects
from objstore.integrity.store_reader import StoreLayout
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.names import BucketId
from objstore.model.startup import StartupError
from objstore.storage.layout import (
    TMP_NAME,
)

__all__ = ["restore_layout"]


def restore_layout(request: RestoreRequest, manifest: BackupManifest, store: NewStore) -> Restored:
    """Fill the directories of a new store, apart from their identities. Blocks."""
    result = Restored(manifest, 0, [], [], [], [], is_new_layout=True)
    with closing(CatalogCopy(store.home / CATALOG_FILE_NAME)) as catalog:
        control, buckets = _load_metadata(request, result, catalog)
        if not (count := catalog.versions_count()) and request.prefix and not result.warnings:
            catalog.discard()
            mark_unfinished([*request.data_dirs, *request.catalog_dirs], is_unfinished=False)
            raise StartupError(
                f"no key in these buckets of the backup begins with {printable(request.prefix)}",
                next_step="check the prefix, which does not include the bucket's name, or choose another backup",
            )
        rings = store.create_control(control.user_items(buckets), control.files)
        saved = {drive.slot: request.folder / drive.folder for drive in manifest.drives}
        files = ShardFiles(saved, control.data_rings())
        writer = DataWriter(store.data, rings, request.progress)
        writer.expect(catalog.extents())
        writer.write(catalog.extents(), files.read)
        catalog.finish(writer.layout)
    layout = restored_layout([store.home])
    result.warnings.extend(key_warnings(layout, [store.home]))
    databases = checked_databases(layout, store.data, request.catalog_progress)
    spare = SpareShards(layout)
    lost = databases.losses + missing_objects(
        layout, store.data, store.data, databases.applied, spare.add
    )
    faults = [f"{path}: {cause}" for path, cause in files.faults.items()]
    (result.damaged if lost.unreadable else result.replica_warnings).extend(faults)
    if databases.has_unknown_loss:
        result.warnings.append(UNKNOWN_LOSS)
    if databases.damaged:
        result.warnings.append(
            "the catalog has damaged rows, so it has only one replica until the server starts"
        )
    else:
        store.replicate(request.catalog_progress)
    return result._replace(
        shards=writer.shards_count,
        unreadable=lost.unreadable,
        superseded=lost.superseded,
        versions_count=count,
        survival=Survival(spare.least, catalog_survival(store.drives)),
    )


def _load_metadata(
    request: RestoreRequest, result: Restored, catalog: CatalogCopy
) -> tuple[ControlExport, set[BucketId]]:
    """Fill the catalog, and add the faults to the lists of `result`. Return the control store and the restored buckets."""
    manifest, hosts = result.manifest, request.data_dirs
    copies = {
        drive: hosts[number % len(hosts)] / TMP_NAME / drive.folder
        for number, drive in enumerate(manifest.drives)
    }
    for drive, directory in copies.items():
        directory.mkdir()
        copy_files(request.folder / drive.folder, directory, result.replica_warnings)
    layout = restored_layout(list(copies.values()))
    control = export_control(manifest.store, list(copies.values()))
    result.warnings.extend(one for one in control.warnings if one != KEY_LOST)
    selected = [
        one for one in control.buckets() if not request.buckets or one.name in request.buckets
    ]
    if request.buckets:
        catalog.selection = Selection({one.bucket_id for one in selected}, request.prefix.encode())
    if manifest.is_one_copy and manifest.format_version > 1:
        _load_rows(request, result, catalog)
    else:
        _load_replicas(request, result, catalog, copies, layout)
    for directory in copies.values():
        shutil.rmtree(directory)
    kept = catalog.keep_buckets(selected)
    if result.warnings:  # Otherwise a bucket without rows was being created or deleted.
        lost = (one.name for one in selected if one.bucket_id not in kept)
        result.warnings.extend(
            f"the catalog in the backup lacks the bucket {name}" for name in lost
        )
    if manifest.is_standalone:
        result.warnings.extend(
            f"the backup is incomplete: {one}" for one in manifest.problems or ()
        )
    return control, kept


def _load_rows(request: RestoreRequest, result: Restored, catalog: CatalogCopy) -> None:
    source = request.folder / result.manifest.drives[0].folder
    on_bytes = counter(request.catalog_progress, "unpacking the catalog", packed_bytes(source))
    if fault := unpack_rows(source, catalog, on_bytes):
        result.warnings.append(f"{source / PACKS_NAME} in the backup is damaged ({fault})")


def _load_replicas(
    request: RestoreRequest,
    result: Restored,
    catalog: CatalogCopy,
    copies: Mapping[SavedDrive, Path],
    layout: StoreLayout,
) -> None:
    """Merge the catalog files of a backup of all drives. Damaged ones are used only if the others are no majority."""
    manifest, faults = result.manifest, unpack_catalogs(request, copies)
    files = {d.drive_id: at for d, at in copies.items() if (at / CATALOG_FILE_NAME).exists()}
    databases = DatabaseCheck(applied={drive: {} for drive in files})
    if not manifest.is_complete or manifest.format_version == 1 or any(faults.values()):
        # Otherwise the checksums of the packs prove that these are the files which the backup has verified.
        databases = checked_databases(layout, files, request.catalog_progress)
    require_sole_catalog(request.folder, layout, databases)
    intact = {
        drive: directory
        for drive, directory in files.items()
        if not faults.get(drive) and (drive, CATALOG_FILE_NAME) not in databases.damaged
    }
    has_majority = bool(intact) and not layout.lacks_majority(intact)
    replicas = ReplicaFiles(intact if has_majority else files, databases.applied)
    replicas.load(catalog, request.catalog_progress)
    damaged = damaged_files(request.folder, manifest, databases, faults)
    (result.replica_warnings if has_majority else result.warnings).extend(damaged)
    result.warnings.extend(replicas.warnings)
    if layout.lacks_majority(databases.applied):
        result.warnings.append(MINORITY)
