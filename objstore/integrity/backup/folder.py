"""The folder that holds backups: its lock, the atomic publication of a new backup, and the removal of old ones."""

from __future__ import annotations

import fcntl
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from objstore.clock import SystemClock
from objstore.config.root_keys import STORE_KEY_FILE
from objstore.config.text import printable
from objstore.integrity.backup.manifest import BackupManifest, backups_in, write_manifest
from objstore.integrity.backup.shards import is_full
from objstore.integrity.remedies import IN_WINDOW
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.startup import StartupError
from objstore.storage.publish import sync_directory

__all__ = ["KEY_LOST", "UNKNOWN_LOSS", "Backup", "Progress", "backup_errors", "write_backup"]

Progress = Callable[[int, int, int], None]
"""Called with the shards saved, the total number of shards, and the bytes copied."""
_UNFINISHED: Final = ".part"
_LEFTOVERS: Final = f"????-??-??T??-??-??Z{_UNFINISHED}"
"""Matches only unfinished backups, because the folder may contain unrelated files."""
KEY_LOST: Final = (
    f"no directory has an intact {STORE_KEY_FILE}, so the access keys in this backup cannot be used, and --keep removes "
    "nothing: copy that file from an earlier backup into the store's directories"
)
UNKNOWN_LOSS: Final = (
    "the damage has no intact replica and may affect more objects than are listed, so --keep removes nothing: "
    "restore the store from an earlier backup, or copy its objects into a new store"
)


class Backup(NamedTuple):
    """The result of a backup."""

    folder: Path
    manifest: BackupManifest
    copied_bytes: int
    warnings: tuple[str, ...]
    """Problems of the store that the backup shares, other than unreadable objects."""
    replica_warnings: tuple[str, ...] = ()
    """Damaged files whose content the backup holds in other replicas or shards."""


def write_backup(to: Path, keep: int, fill: Callable[[Path, Instant], Backup]) -> Backup:
    """Create a backup below `to`, then remove all but the newest `keep` (0 keeps all); blocks.

    `fill` gets an empty temporary folder and the current time. It writes everything except the manifest.
    """
    to.mkdir(exist_ok=True)
    with _locked(to):
        made = SystemClock().now()
        folder = _free_name(to, made // 1000)
        part = folder.with_name(folder.name + _UNFINISHED)
        part.mkdir(mode=0o700)
        backup = fill(part, made)._replace(folder=folder)
        os.sync()
        write_manifest(part, backup.manifest)
        part.rename(folder)
        sync_directory(to)
        _forget_old(to, backup, keep)
    return backup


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
        raise StartupError(f"the backup cannot be created: {error}") from error


@contextmanager
def _locked(to: Path) -> Iterator[None]:
    """Lock the folder against concurrent backups, and delete the remains of interrupted ones."""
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
        raise StartupError(f"another backup to {to} is in progress") from error
    finally:
        os.close(descriptor)


def _free_name(to: Path, made_s: int) -> Path:
    """Return an unused folder name for the backup time, advancing by a second while the name is taken."""
    while (folder := to / f"{datetime.fromtimestamp(made_s, UTC):%Y-%m-%dT%H-%M-%SZ}").exists():
        made_s += 1
    return folder


def _forget_old(to: Path, new: Backup, keep: int) -> None:
    """Remove the store's backups beyond the newest `keep`.

    The newest complete backup stays, and so do the last ones that can hold objects which the new one lacks.
    """
    if not keep or KEY_LOST in new.warnings or UNKNOWN_LOSS in new.warnings:
        return
    has_complete = new.manifest.is_complete
    lacking = _names(new.manifest.unreadable)
    superseded = _names(new.manifest.superseded)
    others = [
        (path, manifest)
        for path, manifest in backups_in(to)
        if manifest.store == new.manifest.store and path != new.folder
    ]
    for position, (path, manifest) in enumerate(reversed(others), 2):
        only_here = lacking - _names(manifest.unreadable)
        superseded_here = superseded - _names(manifest.unreadable + manifest.superseded)
        if not manifest.problems:  # otherwise it may lack objects that it does not list
            lacking -= only_here
            superseded -= superseded_here
        # A backup of an earlier version does not record its problems, so it may be the complete one.
        may_be_complete = not (manifest.problems or manifest.unreadable)
        is_needed = only_here or superseded_here or (may_be_complete and not has_complete)
        has_complete = has_complete or manifest.is_complete
        if position > keep and not is_needed:
            doomed = to / f"{new.folder.name}{_UNFINISHED}"
            path.rename(doomed)
            shutil.rmtree(doomed)


def _names(listed: tuple[str, ...]) -> set[str]:
    """Return names that stay the same when a version is retired."""
    return {printable(name).removesuffix(IN_WINDOW) for name in listed}
