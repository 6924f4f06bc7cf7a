"""The backup of all drives of a standalone store: every catalog replica, and every shard that they reference."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from objstore.backup.catalog.chunks import pack_pages
from objstore.backup.catalog.control_export import KEY_LOST
from objstore.backup.creating.drive_threads import DriveThreads
from objstore.backup.creating.folder import (
    UNKNOWN_LOSS,
    Backup,
    Request,
)
from objstore.backup.creating.store_drives import Metadata, StoreDrives, copy_metadata, left_out
from objstore.backup.manifest import (
    DAMAGED_SHARD,
    BackupManifest,
    SavedDrive,
)
from objstore.backup.progress import CatalogProgress, Progress, counter
from objstore.backup.shards.copying import ShardSaver
from objstore.backup.shards.rotation import next_rotation
from objstore.backup.shards.unfinished import Series, Unfinished
from objstore.drive_management.store_key import inspect_store_key
from objstore.integrity.database_check import DatabaseCheck, check_databases, versions_count
from objstore.integrity.remedies import REPLACE_STEP
from objstore.integrity.store_reader import (
    Losses,
    StoreLayout,
    catalog_walks,
    find_losses,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE
from objstore.model.names import DriveId

__all__ = ["take_all_drives"]


def take_all_drives(sources: StoreDrives, request: Request, unfinished: Unfinished) -> Backup:
    """Write everything but the manifest into the folder of a new backup. Blocks."""
    store, drives, show = sources.store, sources.drives, request.catalog_progress
    backups = unfinished.begin(Series(store, is_one_copy=False))
    earlier = [
        {drive.slot: path / drive.folder for drive in manifest.drives}
        for path, manifest in reversed(backups)
    ]
    targets = {drive: unfinished.path / drive.folder for drive in drives}
    metadata = copy_metadata(sources, targets, show)
    layout = metadata.layout
    on_versions = counter(show, "verifying the catalog", versions_count(targets.values()))
    databases = check_databases(layout, {d.drive_id: at for d, at in targets.items()}, on_versions)
    warnings, damaged = _database_faults(sources, metadata, databases)
    if inspect_store_key(layout.control_file, list(targets.values())).is_lost:
        warnings.append(KEY_LOST)
    manifests = [manifest for _, manifest in backups]
    saver = ShardSaver(
        {drive.slot: path for drive, path in drives.items()},
        {drive.slot: target for drive, target in targets.items()},
        earlier,
        unfinished,
        layout.data,
        next_rotation(manifests, request.verify_percent, is_resumed=unfinished.is_resumed),
    )
    losses = databases.losses + _save_shards(layout, targets, databases, saver, request.progress)
    damaged += [f"{DAMAGED_SHARD}{name}" for name in sorted(s.name for s in saver.degraded)]
    copied_bytes = saver.copied_bytes + _pack_catalogs(targets, earlier, databases, show)
    manifest = BackupManifest(
        store=store,
        made=unfinished.made,
        run=layout.run,
        drives=tuple(drives),
        shards=saver.saved,
        unreadable=tuple(losses.unreadable),
        superseded=tuple(losses.superseded),
        problems=(*warnings, *damaged),
        is_one_moment=metadata.is_one_moment,
        verified_percent=saver.rotation.percent,
        unverified_shards=saver.unverified,
        rotation_end=saver.rotation.end,
    )
    return Backup(
        unfinished.path,
        manifest,
        copied_bytes,
        tuple(warnings),
        tuple(damaged),
        absence_step=_absence_step(layout, sources),
        buckets_count=len(layout.buckets),
    )


def _absence_step(layout: StoreLayout, sources: StoreDrives) -> str:
    slots = {drive.slot for drive in sources.drives}
    if not any(layout.other_directories(slots, role) for role in (DATA_ROLE, CATALOG_ROLE)):
        return ""
    found = {drive.drive_id for drive in sources.drives}
    # Without a majority, this backup is the salvage.
    return "" if layout.lacks_majority(found) else REPLACE_STEP


def _database_faults(
    sources: StoreDrives, metadata: Metadata, databases: DatabaseCheck
) -> tuple[list[str], list[str]]:
    """Return the warnings that make the backup incomplete, and those about files that have intact replicas."""
    layout, paths = metadata.layout, {drive.drive_id: at for drive, at in sources.drives.items()}
    damaged = metadata.skipped + [
        f"{paths[drive] / name} is damaged ({cause})"
        for (drive, name), cause in databases.damaged.items()
    ]
    damaged += [
        f"{path / CATALOG_FILE_NAME} is missing"
        for path in sources.drives.values()
        if layout.metadata is not None and not os.access(path / CATALOG_FILE_NAME, os.F_OK)
    ]
    warnings = [
        f"{text}: the backup lacks its copies of the {role}" if role else text
        for text, role in left_out(layout, sources)
    ]
    warnings += metadata.warnings
    if databases.has_loss:
        warnings, damaged = warnings + damaged, []
    if databases.has_unknown_loss:
        warnings.append(UNKNOWN_LOSS)
    return warnings, damaged


def _pack_catalogs(
    targets: Mapping[SavedDrive, Path],
    earlier: Sequence[Mapping[DriveId, Path]],
    databases: DatabaseCheck,
    show: CatalogProgress,
) -> int:
    """Replace the copies of the catalog with packs. Return the bytes written for them and for the drives' other files."""
    files = filter(Path.exists, (target / CATALOG_FILE_NAME for target in targets.values()))
    on_bytes = counter(show, "packing the catalog", sum(path.stat().st_size for path in files))
    written_bytes = 0
    for drive, target in targets.items():
        if (target / CATALOG_FILE_NAME).exists():
            written_bytes += pack_pages(
                target,
                (drives[drive.slot] for drives in earlier if drive.slot in drives),
                is_intact=(drive.drive_id, CATALOG_FILE_NAME) not in databases.damaged,
                on_bytes=on_bytes,
            )
        written_bytes += sum(path.stat().st_size for path in target.iterdir() if path.is_file())
    return written_bytes


def _save_shards(
    layout: StoreLayout,
    targets: Mapping[SavedDrive, Path],
    databases: DatabaseCheck,
    saver: ShardSaver,
    progress: Progress,
) -> Losses:
    """Save the shards that the copied databases refer to. Return the objects that have too few intact shards."""
    walks = catalog_walks(
        {drive.drive_id: target for drive, target in targets.items()}, databases.applied
    )

    def show() -> None:
        progress(saver.saved, max(saver.saved, databases.shards_count), saver.copied_bytes)

    with closing(DriveThreads(saver.targets, saver.try_save, show)) as threads:
        losses = find_losses(walks, layout, partial(saver.visit, action=threads.add))
        threads.wait()
    if saver.has_gaps:  # The first walk has counted every queued shard as saved.
        losses = find_losses(walks, layout, saver.save)
    return losses
