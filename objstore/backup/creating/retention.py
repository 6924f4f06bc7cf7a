"""The choice of the backups that `--keep` removes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from objstore.backup.manifest import OWN_NAME, BackupManifest, backups_in
from objstore.backup.packs import PACKS_NAME, read_chunks
from objstore.backup.shards.links import saved_path, saved_shards
from objstore.config.text import printable
from objstore.integrity.database_check import check_databases
from objstore.integrity.remedies import IN_WINDOW
from objstore.integrity.store_reader import read_layout
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.errors import ObjstoreError
from objstore.model.startup import StartupError
from objstore.storage.open_shards import verify_file

__all__ = ["surplus_backups"]


def surplus_backups(
    folder: Path, new: BackupManifest, keep: int, on_note: Callable[[str], None]
) -> Iterator[Path]:
    """Yield the store's backups beyond the newest `keep`, counted from the one in `folder`; blocks.

    The newest complete backup stays, and so do the last ones that can hold objects or buckets which the new one lacks. A
    backup that the operator has named stays and does not count. Nor does a copy count, or a backup that has lost files.
    """
    has_complete, counted = new.is_complete, {new}
    lacking, superseded = _names(new.unreadable), _names(new.superseded)
    excluded = set(new.excluded_buckets)
    older = [
        (path, manifest)
        for path, manifest in reversed(backups_in(folder.parent, new.store))
        if manifest.sequence < new.sequence and OWN_NAME.fullmatch(path.name)
    ]
    for position, (path, manifest) in enumerate(older if len(older) >= keep else (), 1):
        only_here = lacking - _names(manifest.unreadable)
        superseded_here = superseded - _names(manifest.unreadable + manifest.superseded)
        # A backup of an earlier version does not record its problems, so it may be the complete one.
        may_be_complete = not (manifest.problems or manifest.unreadable)
        buckets_here = excluded & _buckets_in(path, manifest) if excluded else set()
        is_needed = (
            only_here or superseded_here or buckets_here or (may_be_complete and not has_complete)
        )
        if buckets_here and len(counted) >= keep:
            names = ", ".join(sorted(buckets_here))
            on_note(
                f"--keep has not removed {path}, because no newer backup has these buckets: {names}."
            )
        if len(counted) >= keep and not is_needed:
            yield path
            continue
        # A backup with problems may lack objects that it does not list.
        may_replace = is_needed and not manifest.problems and position < len(older)
        is_for_damage = only_here or superseded_here or not has_complete
        if not _is_intact(path, manifest, is_thorough=bool(may_replace and is_for_damage)):
            continue
        counted.add(manifest)
        if may_replace:
            excluded -= buckets_here
            lacking -= only_here
            superseded -= superseded_here
            has_complete |= manifest.is_complete


def _buckets_in(folder: Path, manifest: BackupManifest) -> set[str]:
    with suppress(OSError, StartupError):
        layout = read_layout([folder / drive.folder for drive in manifest.drives])
        return set(() if layout is None else layout.buckets.values())
    return set()


def _is_intact(folder: Path, manifest: BackupManifest, *, is_thorough: bool) -> bool:
    """Return whether a backup still has its files. `is_thorough` also verifies their content."""
    drives = {drive.drive_id: folder / drive.folder for drive in manifest.drives}
    shards, faults = 0, list[str]()
    try:
        for drive in drives.values():
            shards += sum(1 for _ in saved_shards(drive))
            for shard_id in saved_shards(drive) if is_thorough else ():
                verify_file(saved_path(drive, shard_id), shard_id)
            if PACKS_NAME in {path.name for path in drive.iterdir()} and is_thorough:
                sum(1 for _ in read_chunks(drive / PACKS_NAME, faults.append))
        layout = read_layout(list(drives.values()))
        if layout is None or (is_thorough and check_databases(layout, drives).damaged):
            return False
    except (OSError, ObjstoreError, StartupError, *READ_ERRORS):
        return False
    has_catalog = bool(manifest.holders(folder, manifest.catalog_file))
    return has_catalog and shards >= manifest.shards and not faults


def _names(listed: tuple[str, ...]) -> set[str]:
    """Return names that stay the same when a version is retired."""
    return {printable(name).removesuffix(IN_WINDOW) for name in listed}
