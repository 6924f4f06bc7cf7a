"""The folder that holds backups: its lock, the atomic publication of a new backup, and the removal of old ones."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

import apsw
from msgspec.structs import replace

from objstore.backup.catalog.control_export import KEY_LOST
from objstore.backup.creating.retention import surplus_backups
from objstore.backup.manifest import (
    MANIFEST_COPY,
    MANIFEST_NAME,
    OWN_NAME,
    UNFINISHED,
    BackupManifest,
    backups_in,
    write_manifest,
)
from objstore.backup.packs import PACKS_NAME
from objstore.backup.progress import CatalogProgress, Progress, ignore
from objstore.backup.shards.copying import is_full
from objstore.backup.shards.links import ORIGINS_NAME
from objstore.backup.shards.unfinished import (
    MARKER_NAME,
    Unfinished,
    keep_shards,
    remove_marker,
    series_of,
)
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.startup import StartupError
from objstore.model.system_entries import is_system_entry
from objstore.operating_system import machine
from objstore.operating_system.clock import SystemClock
from objstore.storage.atomic_files import sync_directory
from objstore.storage.filesystem_features import check_locks
from objstore.storage.layout import is_own_name
from objstore.storage.trash_lock import lock_folder

__all__ = [
    "UNKNOWN_LOSS",
    "Backup",
    "Request",
    "backup_errors",
    "clean_up",
    "write_backup",
]

UNKNOWN_LOSS: Final = (
    "the damage has no intact replica and may affect more objects than are listed, so --keep removes nothing: "
    "restore the store from an earlier backup, or copy its objects into a new store"
)


class Request(NamedTuple):
    """What the operator asks of a backup."""

    to: Path
    keep: int = 0
    """How many of the newest backups stay in `to`; 0 keeps all."""
    verify_percent: int = 100
    """Applies to the shards that the previous backup has."""
    excluded_buckets: Collection[str] = ()
    progress: Progress = ignore
    catalog_progress: CatalogProgress = ignore


class Backup(NamedTuple):
    """The result of a backup."""

    folder: Path
    manifest: BackupManifest
    copied_bytes: int
    warnings: tuple[str, ...]
    """Problems of the store that the backup shares, other than unreadable objects."""
    replica_warnings: tuple[str, ...] = ()
    """Damaged files whose content the backup holds in other replicas or shards."""
    cleanup_warnings: tuple[str, ...] = ()
    """Old or unfinished backups that could not be removed."""
    absence_step: str = ""
    """The next step if drives of the store were left out."""
    notes: tuple[str, ...] = ()
    """Facts for the operator that need no action."""
    cautions: tuple[str, ...] = ()
    """Faults of the store or of the command line that do not affect the backup."""
    buckets_count: int = 0


def write_backup(to: Path, keep: int, fill: Callable[[Unfinished], Backup]) -> Backup:
    """Create a backup below `to`, then remove all but the newest `keep` (0 keeps all); blocks.

    `fill` gets an empty temporary folder, and writes everything except the manifest. If it fails, its shards stay for the next
    run, unless the disk is full.
    """
    if not to.absolute().parent.exists():
        raise StartupError(
            f"the backup cannot be created: {to.absolute().parent} does not exist",
            next_step="mount the backup's disk, or create that directory",
        )
    to.mkdir(exist_ok=True)
    with _locked(to):
        _remove_leftovers(to)
        made = SystemClock().now()
        folder = _free_name(to, made // 1000)
        part = folder.with_suffix(UNFINISHED)
        part.mkdir(mode=0o700)
        unfinished = Unfinished(part, made)
        try:
            with unfinished.syncing():
                backup = fill(unfinished)
            earlier = (other.sequence + 1 for _, other in backups_in(to, backup.manifest.store))
            manifest = replace(backup.manifest, sequence=max([made, *earlier]))
            machine.sync_everything(part)
            write_manifest(part, manifest)
            part.rename(folder)
        except BaseException as error:
            if is_full(error) or not keep_shards(part):
                shutil.rmtree(part, ignore_errors=True)
            raise
        remove_marker(folder)
        sync_directory(to)
    notes = (
        *backup.notes,
        *(["This run has continued an interrupted backup."] if unfinished.is_resumed else []),
    )
    return clean_up(backup._replace(folder=folder, manifest=manifest, notes=notes), keep)


def clean_up(new: Backup, keep: int) -> Backup:
    """Remove the backups that `new` and `keep` make redundant, and return `new` with a warning for each failure; blocks."""
    to, warnings, notes = new.folder.parent, [], list(new.notes)
    is_safe = keep and KEY_LOST not in new.warnings and UNKNOWN_LOSS not in new.warnings
    try:
        with _locked(to):
            for path in (
                surplus_backups(new.folder, new.manifest, keep, notes.append) if is_safe else ()
            ):
                try:
                    if not all(os.access(at, os.W_OK) for at in (path, *path.glob("[0-9]*/"))):
                        raise PermissionError("it is write-protected")
                    # If the removal is interrupted, the rest must not pass for a backup.
                    path.rename(_free_name(to, new.manifest.made // 1000).with_suffix(UNFINISHED))
                except OSError as error:
                    warnings.append(f"{path} cannot be removed: {error.strerror or error}")
            sync_directory(to)
            warnings += _remove_leftovers(to, new.manifest.store)
    except (OSError, StartupError) as error:
        warnings.append(f"old backups cannot be removed: {error}")
    return new._replace(cleanup_warnings=tuple(warnings), notes=tuple(notes))


@contextmanager
def backup_errors(to: Path) -> Iterator[None]:
    """Turn the I/O errors of the block into `StartupError`."""
    try:
        yield
    except (ObjstoreError, OSError, *READ_ERRORS) as error:
        if is_full(error):
            raise StartupError(
                f"not enough free space for the backup in {to}",
                next_step="free some space there, or choose a folder on another disk; the partial backup is deleted",
            ) from error
        if isinstance(error, apsw.BusyError):
            _require_locks(to)
        raise StartupError(f"the backup cannot be created: {error}") from error


def _require_locks(to: Path) -> None:
    try:
        check_locks(to, to)
    except DriveUnavailable as error:
        raise StartupError(f"the backup cannot be created: {error}") from error


@contextmanager
def _locked(to: Path) -> Iterator[None]:
    """Lock the folder against concurrent backups, if its filesystem can lock a directory."""
    with lock_folder(to) as is_free:
        if not is_free:
            raise StartupError(
                f"another backup to {to} is in progress", next_step="wait until it ends, or stop it"
            )
        yield


def _free_name(to: Path, made_s: int) -> Path:
    """Return an unused folder name for the backup time, advancing by a second while the name is taken."""
    while True:
        folder = to / f"{datetime.fromtimestamp(made_s, UTC):%Y-%m-%dT%H-%M-%SZ}"
        if not any(map(os.path.lexists, (folder, folder.with_suffix(UNFINISHED)))):
            return folder
        made_s += 1


def _remove_leftovers(to: Path, saved_store: str = "") -> list[str]:
    """Delete what interrupted backups and removals have left. Return a warning for each failure.

    The shards of an interrupted backup stay until its store is the `saved_store`.
    """
    warnings = []
    for path in to.glob(f"*{UNFINISHED}"):
        series = series_of(path)
        if series is None and not _is_leftover(path):
            continue
        if series is not None and series.store != saved_store and keep_shards(path):
            continue
        shutil.rmtree(path, ignore_errors=True)
        try:
            if path.exists():
                shutil.rmtree(path)
        except OSError as error:
            warnings.append(f"{path} cannot be removed: {error.strerror}")
    return warnings


def _is_leftover(path: Path) -> bool:
    """Check the content too, because other programs use the same suffix."""

    def is_own(entry: Path) -> bool:
        if not (name := entry.name).isdigit():
            return (
                is_own_name(name) or name in {MANIFEST_COPY, MARKER_NAME} or is_system_entry(name)
            )
        names = {inner.name for inner in entry.iterdir() if not is_system_entry(inner.name)}
        return names <= {PACKS_NAME, ORIGINS_NAME} or any(map(is_own_name, names))

    with suppress(OSError):
        if OWN_NAME.fullmatch(path.stem) and not path.is_symlink():
            return (path / MANIFEST_NAME).exists() or all(map(is_own, path.iterdir()))
    return False
