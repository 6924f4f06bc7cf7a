"""Makes a backup: databases of one moment first, then the shards that they name.

A shard that is deleted in the meantime is in the trash of its drive, which is not purged while a backup runs.
"""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

import apsw

from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.server.backup.manifest import (
    BackupManifest,
    SavedDrive,
    backups_in,
    write_manifest,
)
from objstore.server.backup.moment import copy_databases
from objstore.server.backup.shards import ShardSaver, is_full
from objstore.server.process.clock import SystemClock
from objstore.server.settings.refusal import StartRefused
from objstore.server.settings.root_keys import ROOT_KEYS_FILE, STORE_KEY_FILE
from objstore.server.settings.text import printable
from objstore.server.stores.drive_records import slot_of
from objstore.server.stores.reading import StoreLayout, catalog_walks, read_layout
from objstore.server.stores.store_key import inspect_store_key
from objstore.storage.layout import TRASH_NAME, read_identity
from objstore.storage.publish import create_file, sync_directory
from objstore.storage.trash_lock import suspend_purge

__all__ = ["Backup", "Progress", "take_backup"]

Progress = Callable[[int, int, int], None]
"""Called with shards saved, shards in all, bytes copied."""
_UNFINISHED: Final = ".part"
_LEFTOVERS: Final = f"????-??-??T??-??-??Z{_UNFINISHED}"
"""Matches unfinished backups only: the folder may hold files of others."""
_KEY_LOST: Final = (
    f"no directory has an intact {STORE_KEY_FILE}, so the access keys in this backup cannot be used, and --keep removes "
    "nothing: copy that file from an earlier backup into the store's directories"
)


class Backup(NamedTuple):
    """What was made."""

    folder: Path
    manifest: BackupManifest
    copied_bytes: int
    warnings: tuple[str, ...]
    """Problems of the store that the backup shares, other than unreadable objects."""


def take_backup(
    directories: Sequence[Path], to: Path, *, keep: int = 0, progress: Progress = lambda *_: None
) -> Backup:
    """Save a store into a new folder below `to`; blocks. Of the backups there the newest `keep` stay, 0 = all.

    Raises `StartRefused`.
    """
    directories = list(dict.fromkeys(directories))
    layout = read_layout(directories)
    if layout is None:
        raise StartRefused(
            f"there is no catalogue in {', '.join(map(str, directories))}",
            next_step="name all directories of a store; of a cluster copy the buckets with a client of S3",
        )
    _refuse_within(to, directories)
    try:
        store, drives = _drives(layout, directories)
        to.mkdir(exist_ok=True)
        with _locked(to), ExitStack() as stack:
            for directory in directories:
                stack.enter_context(suspend_purge(directory / TRASH_NAME))
            backup = _take(store, drives, to, progress)
            _forget_old(to, backup, keep)
    except (ObjstoreError, apsw.Error, OSError) as error:
        if is_full(error):
            raise StartRefused(
                f"there is no room left for the backup in {to}",
                next_step="make room there, or name a folder on another disk; what was begun is removed again",
            ) from error
        raise StartRefused(f"the backup cannot be made: {error}") from error
    return backup


def _refuse_within(to: Path, directories: Sequence[Path]) -> None:
    real = Path(os.path.realpath(to))
    for directory in directories:
        if Path(os.path.realpath(directory)) in (real, *real.parents):
            raise StartRefused(
                f"{to} lies within {directory}, which is to be saved",
                next_step="name a folder outside of the store, best on another disk",
            )


def _drives(layout: StoreLayout, directories: Sequence[Path]) -> tuple[str, dict[SavedDrive, Path]]:
    """Return the store's id, and what the directories are to it."""
    drives, store = {}, ""
    for number, directory in enumerate(directories, 1):
        identity = read_identity(directory)
        record = None if identity is None else layout.records.get(identity.drive_id)
        if identity is None or record is None:
            raise StartRefused(
                f"{directory} holds no drive of the store",
                next_step="name the directories that the server was started with",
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
    return store, drives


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
        raise StartRefused(f"another backup into {to} is being made") from error
    finally:
        os.close(descriptor)


def _take(
    store: str,
    drives: Mapping[SavedDrive, Path],
    to: Path,
    progress: Progress,
) -> Backup:
    made = SystemClock().now()
    folder = _free_name(to, made // 1000)
    part = folder.with_name(folder.name + _UNFINISHED)
    before = _newest(to, store)
    targets = {drive: part / drive.folder for drive in drives}
    part.mkdir(mode=0o700)
    for drive, target in targets.items():
        target.mkdir()
        for name in (ROOT_KEYS_FILE, STORE_KEY_FILE):
            try:
                content = (drives[drive] / name).read_bytes()
            except OSError:
                if name == ROOT_KEYS_FILE and (drives[drive] / name).exists():
                    raise
                continue  # the copies of the store key are verified below
            create_file(target / name, content)
    copy_databases({drive.drive_id: (path, targets[drive]) for drive, path in drives.items()})
    # Read from the copies: buckets, rings and the run number may have changed since the backup began.
    layout = read_layout(list(targets.values()))
    if layout is None:
        raise StartRefused("the copy of the control store cannot be read", next_step="try again")
    is_key_lost = inspect_store_key(layout.control_file, list(targets.values())).is_lost
    saver = ShardSaver(
        {drive.slot: path for drive, path in drives.items()},
        {drive.slot: target for drive, target in targets.items()},
        before,
        layout.data,
    )
    unreadable = _save_shards(layout, targets, saver, progress)
    os.sync()
    manifest = BackupManifest(
        store=store,
        made=made,
        run=layout.run,
        drives=tuple(drives),
        shards=saver.saved,
        unreadable=tuple(unreadable),
    )
    write_manifest(part, manifest)
    part.rename(folder)
    sync_directory(to)
    warnings = (*_left_out(layout, drives), *([_KEY_LOST] if is_key_lost else []))
    return Backup(folder, manifest, saver.copied_bytes, warnings)


def _left_out(layout: StoreLayout, drives: Iterable[SavedDrive]) -> Iterator[str]:
    """Yield a warning for each directory of the store that was not named."""
    slots = {member.drive for member in layout.data.current.members} - {d.slot for d in drives}
    for record in layout.records.values():
        if slot_of(record) in slots:
            yield f"{record.path} belongs to the store and was not named: the backup lacks its copies of the data"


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
    saver: ShardSaver,
    progress: Progress,
) -> list[str]:
    """Save what the copied databases name; return the objects of which too little is there."""
    walks = catalog_walks({drive.drive_id: target for drive, target in targets.items()})
    total = sum(
        extent.blocks_count * extent.scheme.width for walk in walks for extent in walk.extents()
    )

    def save(extent: Extent) -> bool:
        is_readable = saver.save(extent)
        progress(saver.saved, total, saver.copied_bytes)
        return is_readable

    return [name for walk in walks for name in walk.unreadable(layout, save)]


def _forget_old(to: Path, new: Backup, keep: int) -> None:
    """Remove the store's backups beyond the newest `keep`, except the last ones to hold objects that the new one lacks."""
    if not keep or _KEY_LOST in new.warnings:
        return
    lacking = set(map(printable, new.manifest.unreadable))
    others = [
        (path, manifest)
        for path, manifest in backups_in(to)
        if manifest.store == new.manifest.store and path != new.folder
    ]
    for position, (path, manifest) in enumerate(reversed(others), 2):
        only_here = lacking.difference(map(printable, manifest.unreadable))
        lacking -= only_here
        if position > keep and not only_here:
            doomed = to / f"{new.folder.name}{_UNFINISHED}"
            path.rename(doomed)
            shutil.rmtree(doomed)
