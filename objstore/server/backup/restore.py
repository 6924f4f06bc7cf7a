"""Makes a store out of a backup, in directories that are empty.

A directory gets its identity when everything else is there: what was cut off is no store, and no server starts on it.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import apsw
import msgspec

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import Corrupt, DriveUnavailable, ObjstoreError
from objstore.server.backup.manifest import BackupManifest, read_manifest
from objstore.server.backup.shards import copy_shard, is_full
from objstore.server.settings.refusal import StartRefused
from objstore.server.settings.root_keys import STORE_KEY_FILE
from objstore.server.settings.text import printable
from objstore.server.stores.copy_check import missing_objects
from objstore.server.stores.reading import read_layout
from objstore.server.stores.store_key import RESET_FILE, inspect_store_key
from objstore.storage.format import parse_name
from objstore.storage.layout import SHARDS_NAME, complete_drive, read_identity, renew_identity
from objstore.storage.store_mark import StoreMark, write_mark

__all__ = ["Restored", "restore_backup"]


class Restored(NamedTuple):
    """What was made of a backup."""

    manifest: BackupManifest
    shards: int
    damaged: list[str]
    """Files of the backup that are not what was saved."""
    unreadable: list[str]
    """Objects whose data the backup lacks, apart from those that its manifest lists."""
    warnings: list[str]


def restore_backup(
    folder: Path,
    directories: Sequence[Path],
    *,
    as_new: bool = False,
    progress: Callable[[int, int], None] = lambda *_: None,
) -> Restored:
    """Fill empty directories from a backup; blocks. `as_new` gives the store another id. Raises `StartRefused`."""
    manifest = read_manifest(folder)
    count = len(manifest.drives)
    if len({os.path.realpath(directory) for directory in directories}) != count:
        raise StartRefused(
            f"the backup is of a store of {count} {'directory' if count == 1 else 'directories'}",
            next_step="name as many empty ones; more can be added when the server starts",
        )
    _require_catalog(folder, manifest)
    _require_empty(directories)
    shards, damaged = 0, list[str]()
    try:
        for drive, directory in zip(manifest.drives, directories, strict=True):
            directory.mkdir(mode=0o750, exist_ok=True)
            for _ in _fill(folder / drive.folder, directory, damaged):
                shards += 1
                progress(shards, manifest.shards)
        restored = _verified(Restored(manifest, shards, damaged, [], []), directories)
        os.sync()
        _found(restored.manifest, directories, os.urandom(16).hex() if as_new else manifest.store)
    except (DriveUnavailable, OSError) as error:
        if is_full(error):
            raise StartRefused(
                "there is no room for what the backup holds",
                next_step="empty the directories again, and name some with more room",
            ) from error
        raise StartRefused(
            f"the backup cannot be restored: {error}",
            next_step="fix that, empty the directories, and restore again",
        ) from error
    return restored


def _require_catalog(folder: Path, manifest: BackupManifest) -> None:
    for name in (CATALOG_FILE_NAME, CONTROL_FILE_NAME):
        if not any(os.access(folder / drive.folder / name, os.R_OK) for drive in manifest.drives):
            raise StartRefused(
                f"{folder} has no {name} that can be read",
                next_step="check its permissions, copy the whole backup again, or restore another one",
            )


def _require_empty(directories: Sequence[Path]) -> None:
    for directory in directories:
        try:
            identity = read_identity(directory)
        except DriveUnavailable as error:
            raise StartRefused(
                f"the backup cannot be restored: {error}",
                next_step="name an empty directory; what an interrupted restore left can be removed",
            ) from error
        if identity is not None:
            raise StartRefused(
                f"{directory} holds a drive of a store",
                next_step="name a directory that is empty",
            )


def _verified(restored: Restored, directories: Sequence[Path]) -> Restored:
    """Compare the restored shards with the restored catalog, and add what is missing to the result."""
    manifest = restored.manifest
    layout = read_layout(directories)
    if layout is None:
        raise StartRefused(
            f"every {CONTROL_FILE_NAME} in the backup is damaged",
            next_step="empty the directories, and restore another backup",
        )
    warnings, lost = [], []
    if restored.shards < manifest.shards:
        warnings.append(
            f"{manifest.shards - restored.shards:,} of {manifest.shards:,} shard files are missing from the backup: "
            "if it was copied, the copy is incomplete"
        )
    if inspect_store_key(layout.control_file, directories).is_lost:
        warnings.append(
            f"the backup has no intact {STORE_KEY_FILE}: copy that file from another backup into {directories[0]}, "
            f"or create {directories[0] / RESET_FILE} to start without the existing access keys"
        )
    places = list(zip(manifest.drives, directories, strict=True))
    try:
        lost = missing_objects(
            layout,
            {drive.drive_id: directory for drive, directory in places},
            {drive.slot: directory for drive, directory in places},
        )
    except (ObjstoreError, apsw.Error) as error:
        warnings.append(
            f"a {CATALOG_FILE_NAME} in the backup is damaged ({error}): the server repairs it if the store has "
            "three or more directories; otherwise restore another backup"
        )
    known = set(map(printable, manifest.unreadable))
    return restored._replace(
        # Earlier versions recorded too low a run number when the server restarted during the backup.
        manifest=msgspec.structs.replace(manifest, run=max(manifest.run, layout.run)),
        unreadable=[name for name in lost if name not in known],
        warnings=warnings,
    )


def _fill(source: Path, directory: Path, damaged: list[str]) -> Iterator[None]:
    """Copy databases, keys and shards; yields after each shard."""
    for path in source.iterdir():
        if path.is_file():
            # The backup's own mode may be read-only, or open to everyone on a filesystem without modes.
            (directory / path.name).touch(mode=0o600)
            shutil.copyfile(path, directory / path.name)
    complete_drive(directory)
    for path in source.glob(f"{SHARDS_NAME}/*/*"):
        shard_id = parse_name(path.name)
        if shard_id is None:
            continue
        try:
            copy_shard(path, directory / path.relative_to(source), shard_id)
        except Corrupt as error:
            damaged.append(f"{path}: {error}")
        yield


def _found(manifest: BackupManifest, directories: Sequence[Path], store: str) -> None:
    """Make the directories drives of one store that was stopped in order."""
    paths = tuple(str(directory.absolute()) for directory in directories)
    for drive, directory in zip(manifest.drives, directories, strict=True):
        renew_identity(directory, manifest.identity(drive, store))
        write_mark(
            directory, StoreMark(drive.drive_id, manifest.run, is_closed=True, directories=paths)
        )
