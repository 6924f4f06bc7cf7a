"""Restore of a backup into empty directories.

Each directory gets its identity last, so an interrupted restore is not a store and no server starts on it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import permutations
from pathlib import Path
from typing import Final

import apsw
import msgspec

from objstore.backup.manifest import (
    MANIFEST_COPY,
    UNFINISHED,
    BackupManifest,
    read_manifest,
)
from objstore.backup.progress import CatalogProgress, Progress, ignore
from objstore.backup.restoring.new_store import NewStore
from objstore.backup.restoring.other_drives import restore_layout
from objstore.backup.restoring.pause import pause_restored_store
from objstore.backup.restoring.same_drives import restore_drives
from objstore.backup.restoring.steps import (
    UNFINISHED_RESTORE,
    Restored,
    RestoreRequest,
    mark_unfinished,
)
from objstore.backup.restoring.targets import assign_targets
from objstore.backup.shards.copying import is_full
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.text import printable
from objstore.integrity.store_reader import read_layout
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import DriveUnavailable, ObjstoreError, StorageFull
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.storage.drive import DriveIdentity
from objstore.storage.filesystem_features import check_locks
from objstore.storage.layout import (
    read_identity,
    replace_identity,
)
from objstore.storage.store_mark import StoreMark, write_mark

__all__ = ["restore_backup"]

_NAMED_BUCKETS_MAX: Final = 20


def restore_backup(  # noqa: PLR0913 - its options
    folder: Path,
    directories: Sequence[Path],
    *,
    catalog_dirs: Sequence[Path] = (),
    as_new: bool = False,
    buckets: Collection[str] = (),
    prefix: str = "",
    progress: Progress = ignore,
    catalog_progress: CatalogProgress = ignore,
) -> Restored:
    """Restore a backup, or some `buckets` of it, into empty directories. Blocks. Raises `StartupError`.

    `as_new` gives the store a new ID, as another layout always does. `prefix` limits the keys of the `buckets`.
    """
    request = RestoreRequest(
        folder, directories, catalog_dirs, buckets, prefix, progress, catalog_progress
    )
    manifest, notes = _intact_manifest(folder)
    _require_catalog(folder, manifest)
    _require_buckets(folder, manifest, buckets)
    targets = [*directories, *catalog_dirs]
    _require_separate(folder, targets)
    _require_empty(targets)
    try:
        for directory in targets:
            directory.mkdir(mode=0o750, exist_ok=True)
            check_locks(directory, directory)
        restored = _restore(request, manifest, as_new=as_new)
    except (ObjstoreError, OSError, apsw.Error) as error:
        if is_full(error) or isinstance(error, StorageFull):
            raise StartupError(
                "not enough free space to restore the backup",
                next_step="empty the target directories, and restore to drives with more free space",
            ) from error
        raise StartupError(
            f"the backup cannot be restored: {error}",
            next_step="fix that, empty the directories, and restore again",
        ) from error
    if buckets:  # The manifest also lists objects of other buckets.
        manifest = msgspec.structs.replace(manifest, unreadable=())
    known = set(map(printable, manifest.unreadable))
    return restored._replace(
        manifest=manifest,
        unreadable=[name for name in restored.unreadable if name not in known],
        replica_warnings=restored.replica_warnings + notes,
    )


def _restore(request: RestoreRequest, manifest: BackupManifest, *, as_new: bool) -> Restored:
    targets = assign_targets(request.folder, manifest, request.data_dirs, request.catalog_dirs)
    store = os.urandom(16).hex()
    directories = [*request.data_dirs, *request.catalog_dirs]
    mark_unfinished(directories, is_unfinished=True)
    if targets is None or request.buckets:
        # The drives and nodes that are left of the original must never take this store for their own.
        new = NewStore(request.data_dirs, request.catalog_dirs)
        restored = restore_layout(request, manifest, new)
        places = {
            DriveIdentity(store, drive, manifest.made): at for drive, at in new.drives.items()
        }
    else:
        restored = restore_drives(request, manifest, targets)
        store = store if as_new else manifest.store
        places = {manifest.identity(drive, store): at for drive, at in targets.kept.items()}
    pause_restored_store(places.values())
    for directory in places.values():
        machine.sync_everything(directory)
    mark_unfinished(set(directories).difference(places.values()), is_unfinished=False)
    _found(places, 0 if restored.is_new_layout else restored.manifest.run)
    return restored


def _intact_manifest(folder: Path) -> tuple[BackupManifest, list[str]]:
    """Return the manifest, or else its copy and a warning. An unfinished backup is never read through the copy."""
    try:
        return read_manifest(folder), []
    except StartupError as error:
        with suppress(StartupError):
            if folder.suffix != UNFINISHED:
                return read_manifest(folder, MANIFEST_COPY), [error.causes[0]]
        raise


def _require_catalog(folder: Path, manifest: BackupManifest) -> None:
    for name in (manifest.catalog_file, CONTROL_FILE_NAME):
        if not manifest.holders(folder, name):
            raise StartupError(
                f"{folder} has no readable {name}",
                next_step="check its permissions, copy the whole backup again, or restore another one",
            )


def _require_buckets(folder: Path, manifest: BackupManifest, buckets: Collection[str]) -> None:
    layout = read_layout(manifest.holders(folder, CONTROL_FILE_NAME)) if buckets else None
    if layout is None:
        return
    saved = sorted(layout.buckets.values())
    for name in sorted(set(buckets).difference(saved)):
        cause = (
            ", which was left out with `backup --exclude-bucket`"
            if name in manifest.excluded_buckets
            else ""
        )
        listed = ", ".join(saved[:_NAMED_BUCKETS_MAX]) + (
            ", and more" if saved[_NAMED_BUCKETS_MAX:] else ""
        )
        raise StartupError(
            f"the backup has no bucket {printable(name)}{cause}",
            next_step=f"choose another backup, or one of its buckets: {listed or 'it has none'}",
        )


def _require_separate(folder: Path, directories: Sequence[Path]) -> None:
    """`--keep` would delete a store that is inside a backup."""
    for one, other in permutations([folder, *directories], 2):
        inner, outer = (Path(os.path.realpath(path)) for path in (one, other))
        if inner == outer and folder not in (one, other):
            raise StartupError("a directory is listed twice", next_step="list each directory once")
        if outer in inner.parents and one is not folder:
            raise StartupError(
                f"{one} is inside {other}",
                next_step="choose directories that are outside the backup and outside each other",
            )


def _require_empty(directories: Sequence[Path]) -> None:
    for directory in directories:
        if os.access(directory / UNFINISHED_RESTORE, os.F_OK):
            raise StartupError(
                f"{directory} holds a restore that was interrupted or has failed, or one that is still running",
                next_step="delete the contents of all directories of that restore, and restore again",
            )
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


def _found(places: Mapping[DriveIdentity, Path], run: int) -> None:
    """Write the drive identities and clean-shutdown marks that make the directories a store."""
    paths = {str(path.absolute()): is_catalog_drive(d.drive_id) for d, path in places.items()}
    data = tuple(path for path, is_catalog in paths.items() if not is_catalog)
    catalog = tuple(path for path, is_catalog in paths.items() if is_catalog)
    for identity, directory in places.items():
        mark_unfinished([directory], is_unfinished=False)
        replace_identity(directory, identity)
        mark = StoreMark(
            identity.drive_id, run, is_closed=True, directories=data, catalog_directories=catalog
        )
        write_mark(directory, mark)
