"""Backup creation: takes a consistent snapshot of the databases, then saves the shards that they reference.

A shard that is deleted meanwhile stays in the trash of its drive, which is not purged while a backup runs.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from objstore.clock import SystemClock
from objstore.cluster.drive_records import slot_of
from objstore.config.root_keys import ROOT_KEYS_FILE, STORE_KEY_FILE
from objstore.config.text import printable
from objstore.drives.control_mirror import cluster_known_in
from objstore.drives.store_key import inspect_store_key
from objstore.integrity.backup.file_errors import writing
from objstore.integrity.backup.manifest import (
    BackupManifest,
    SavedDrive,
    backups_in,
    write_manifest,
)
from objstore.integrity.backup.shards import ShardSaver, is_full
from objstore.integrity.backup.snapshot import copy_databases
from objstore.integrity.database_check import DatabaseCheck, check_databases
from objstore.integrity.store_reader import StoreLayout, catalog_walks, read_layout, why_no_layout
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_scan import READ_ERRORS
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.model.startup import StartupError
from objstore.storage.layout import TRASH_NAME, read_identity
from objstore.storage.publish import create_file, sync_directory
from objstore.storage.trash_lock import suspend_purge

__all__ = ["Backup", "Progress", "create_backup"]

Progress = Callable[[int, int, int], None]
"""Called with shards saved, shards in all, bytes copied."""
_UNFINISHED: Final = ".part"
_LEFTOVERS: Final = f"????-??-??T??-??-??Z{_UNFINISHED}"
"""Matches unfinished backups only: the folder may hold files of others."""
_KEY_LOST: Final = (
    f"no directory has an intact {STORE_KEY_FILE}, so the access keys in this backup cannot be used, and --keep removes "
    "nothing: copy that file from an earlier backup into the store's directories"
)
_UNKNOWN_LOSS: Final = (
    "the damage has no intact replica and may affect more objects than are listed, so --keep removes nothing: "
    "restore the store from an earlier backup, or copy its objects into a new store"
)


class Backup(NamedTuple):
    """What was made."""

    folder: Path
    manifest: BackupManifest
    copied_bytes: int
    warnings: tuple[str, ...]
    """Problems of the store that the backup shares, other than unreadable objects."""
    replica_warnings: tuple[str, ...] = ()
    """Damaged database files whose content the backup also holds in an intact replica."""


class _Sources(NamedTuple):
    store: str
    drives: dict[SavedDrive, Path]
    unusable: dict[str, str]
    """Why a named directory cannot be saved, by absolute path."""


def create_backup(
    directories: Sequence[Path], to: Path, *, keep: int = 0, progress: Progress = lambda *_: None
) -> Backup:
    """Save a store into a new folder below `to`; blocks. Of the backups there the newest `keep` stay, 0 = all.

    Raises `StartupError`.
    """
    directories = list(dict.fromkeys(directories))
    layout = _standalone_layout(directories)
    _refuse_within(to, directories)
    try:
        sources = _sources(layout, directories)
        to.mkdir(exist_ok=True)
        with _locked(to), ExitStack() as stack:
            for directory in sources.drives.values():
                stack.enter_context(suspend_purge(directory / TRASH_NAME))
            backup = _take(sources, to, progress)
            _forget_old(to, backup, keep)
    except (ObjstoreError, OSError, *READ_ERRORS) as error:
        if is_full(error):
            raise StartupError(
                f"there is no room left for the backup in {to}",
                next_step="make room there, or name a folder on another disk; what was begun is removed again",
            ) from error
        raise StartupError(f"the backup cannot be made: {error}") from error
    return backup


def _standalone_layout(directories: Sequence[Path]) -> StoreLayout:
    layout = read_layout(directories)
    # A store that has joined a cluster keeps its old control store, which no longer describes the data.
    if any(map(cluster_known_in, directories)) if layout is None else layout.cluster:
        raise StartupError(
            f"{', '.join(map(str, directories))}: part of a cluster, and this command does not back up a cluster's objects",
            next_step="copy the objects with an S3 client such as `rclone sync`, and save bucket names, users and keys "
            "with `objstore-node cluster backup FILE`",
        )
    if layout is None:
        raise StartupError(
            *(f"{directory}: {why_no_layout(directory)}" for directory in directories),
            next_step="name all directories of a standalone store; for a cluster, copy the objects with an S3 client",
        )
    return layout


def _refuse_within(to: Path, directories: Sequence[Path]) -> None:
    real = Path(os.path.realpath(to))
    for directory in directories:
        if Path(os.path.realpath(directory)) in (real, *real.parents):
            raise StartupError(
                f"{to} lies within {directory}, which is to be saved",
                next_step="name a folder outside of the store, best on another disk",
            )


def _sources(layout: StoreLayout, directories: Sequence[Path]) -> _Sources:
    """Sort the directories into drives of the store and unusable ones, such as a failed or unmounted disk."""
    drives, unusable, store = {}, {}, ""
    for number, directory in enumerate(directories, 1):
        try:
            identity = read_identity(directory)
        except DriveUnavailable as error:
            unusable[str(directory.absolute())] = str(error)
            continue
        if identity is None:
            unusable[str(directory.absolute())] = "it is empty, absent or not mounted"
            continue
        record = layout.records.get(identity.drive_id)
        if record is None:
            raise StartupError(
                f"{directory} holds a drive that does not belong to the store in {layout.control_file.parent}",
                next_step="name the directories of one store only",
            )
        store = identity.cluster_id
        saved = SavedDrive(
            str(number),
            str(directory.absolute()),
            identity.drive_id,
            identity.created,
            slot_of(record),
        )
        drives[saved] = directory
    if not drives:
        raise StartupError(
            *(f"{path}: {cause}" for path, cause in unusable.items()),
            next_step="name the directories of a store, not those of a backup",
        )
    return _Sources(store, drives, unusable)


@contextmanager
def _locked(to: Path) -> Iterator[None]:
    """Keep other backups out of the folder; what one left that was cut off is removed."""
    descriptor = os.open(to, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        for path in to.glob(_LEFTOVERS):
            shutil.rmtree(path)
        try:
            yield
        finally:
            for path in to.glob(_LEFTOVERS):
                shutil.rmtree(path, ignore_errors=True)
    except BlockingIOError as error:
        raise StartupError(f"another backup into {to} is being made") from error
    finally:
        os.close(descriptor)


def _take(sources: _Sources, to: Path, progress: Progress) -> Backup:
    store, drives, _ = sources
    made = SystemClock().now()
    folder = _free_name(to, made // 1000)
    part = folder.with_name(folder.name + _UNFINISHED)
    before = _newest(to, store)
    targets = {drive: part / drive.folder for drive in drives}
    part.mkdir(mode=0o700)
    for drive, target in targets.items():
        target.mkdir()
        _copy_keys(drives[drive], target)
    skipped = copy_databases({d.drive_id: (path, targets[d]) for d, path in drives.items()})
    # Read from the copies: buckets, rings and the run number may have changed since the backup began.
    layout = read_layout(list(targets.values()))
    if layout is None:
        raise StartupError("the copy of the control store cannot be read", next_step="try again")
    databases = check_databases(layout, {d.drive_id: target for d, target in targets.items()})
    paths = {drive.drive_id: path for drive, path in drives.items()}
    damaged = skipped + [
        f"{paths[drive] / name} is damaged ({cause})"
        for (drive, name), cause in databases.damaged.items()
    ]
    damaged += [
        f"{path / CATALOG_FILE_NAME} is missing"
        for path in drives.values()
        if layout.metadata is not None and not os.access(path / CATALOG_FILE_NAME, os.F_OK)
    ]
    warnings = list(_left_out(layout, sources))
    if databases.has_loss:
        warnings, damaged = warnings + damaged, []
    if databases.has_unknown_loss:
        warnings.append(_UNKNOWN_LOSS)
    if inspect_store_key(layout.control_file, list(targets.values())).is_lost:
        warnings.append(_KEY_LOST)
    saver = ShardSaver(
        {drive.slot: path for drive, path in drives.items()},
        {drive.slot: target for drive, target in targets.items()},
        before,
        layout.data,
        copied_bytes=sum(path.stat().st_size for path in part.glob("*/*")),
    )
    unreadable = _save_shards(layout, targets, databases, saver, progress)
    os.sync()
    manifest = BackupManifest(
        store=store,
        made=made,
        run=layout.run,
        drives=tuple(drives),
        shards=saver.saved,
        unreadable=tuple(dict.fromkeys(databases.unreadable + unreadable)),
        problems=(*warnings, *damaged),
    )
    write_manifest(part, manifest)
    part.rename(folder)
    sync_directory(to)
    return Backup(folder, manifest, saver.copied_bytes, tuple(warnings), tuple(damaged))


def _copy_keys(directory: Path, target: Path) -> None:
    for name in (ROOT_KEYS_FILE, STORE_KEY_FILE):
        try:
            content = (directory / name).read_bytes()
        except OSError:
            if name == ROOT_KEYS_FILE and (directory / name).exists():
                raise
            continue  # the caller verifies the copies of the store key
        with writing(target / name):
            create_file(target / name, content)


def _left_out(layout: StoreLayout, sources: _Sources) -> Iterator[str]:
    """Yield a warning for each directory that is not in the backup."""
    unusable = dict(sources.unusable)
    for path in layout.other_directories({drive.slot for drive in sources.drives}):
        why = f"cannot be read ({unusable.pop(path)})" if path in unusable else "was not named"
        yield f"{path} belongs to the store and {why}: the backup lacks its copies of the data"
    for path, cause in unusable.items():
        yield f"{path} was left out: {cause}"


def _free_name(to: Path, made_s: int) -> Path:
    """Return the folder of a backup that was made at a time, or in the next second of which there is none."""
    while (folder := to / f"{datetime.fromtimestamp(made_s, UTC):%Y-%m-%dT%H-%M-%SZ}").exists():
        made_s += 1
    return folder


def _newest(to: Path, store: str) -> dict[DriveId, Path]:
    """Return the directories of the last backup of the store."""
    found = [(path, manifest) for path, manifest in backups_in(to) if manifest.store == store]
    if not found:
        return {}
    path, manifest = found[-1]
    return {drive.slot: path / drive.folder for drive in manifest.drives}


def _save_shards(
    layout: StoreLayout,
    targets: Mapping[SavedDrive, Path],
    databases: DatabaseCheck,
    saver: ShardSaver,
    progress: Progress,
) -> list[str]:
    """Save what the copied databases name; return the objects of which too little is there."""
    walks = catalog_walks(
        {drive.drive_id: target for drive, target in targets.items()}, databases.applied
    )
    total = sum(
        extent.blocks_count * extent.scheme.width for walk in walks for extent in walk.extents()
    )

    def save(extent: Extent) -> bool:
        is_readable = saver.save(extent)
        progress(saver.saved, total, saver.copied_bytes)
        return is_readable

    return [name for walk in walks for name in walk.unreadable(layout, save)]


def _forget_old(to: Path, new: Backup, keep: int) -> None:
    """Remove the store's backups beyond the newest `keep`.

    The newest complete backup stays, and so do the last ones that can hold objects which the new one lacks.
    """
    if not keep or _KEY_LOST in new.warnings or _UNKNOWN_LOSS in new.warnings:
        return
    has_complete = new.manifest.is_complete
    lacking = set(map(printable, new.manifest.unreadable))
    others = [
        (path, manifest)
        for path, manifest in backups_in(to)
        if manifest.store == new.manifest.store and path != new.folder
    ]
    for position, (path, manifest) in enumerate(reversed(others), 2):
        only_here = lacking.difference(map(printable, manifest.unreadable))
        if not manifest.problems:  # otherwise it may lack objects that it does not list
            lacking -= only_here
        # A backup of an earlier version does not record its problems, so it may be the complete one.
        may_be_complete = not (manifest.problems or manifest.unreadable)
        is_needed = only_here or (may_be_complete and not has_complete)
        has_complete = has_complete or manifest.is_complete
        if position > keep and not is_needed:
            doomed = to / f"{new.folder.name}{_UNFINISHED}"
            path.rename(doomed)
            shutil.rmtree(doomed)
