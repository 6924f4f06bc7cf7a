"""Backup of a standalone store: copies the databases at one point in time, then saves the shards they reference.

A shard that is deleted meanwhile stays in the trash of its drive, which is not purged while a backup runs.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from objstore.cluster.drive_records import slot_of
from objstore.config.root_keys import ROOT_KEYS_FILE, STORE_KEY_FILE, key_file_text, read_key_copies
from objstore.drives.control_mirror import cluster_known_in
from objstore.drives.minio_notes import SETTINGS
from objstore.drives.read_only import read_files, require_unchanged
from objstore.drives.root_key_copies import saved_rotation
from objstore.drives.store_key import inspect_store_key
from objstore.integrity.backup.catalog_chunks import pack_pages
from objstore.integrity.backup.database_copy import IF_LOST, copy_databases
from objstore.integrity.backup.drive_threads import DriveThreads
from objstore.integrity.backup.file_errors import writing
from objstore.integrity.backup.folder import (
    KEY_LOST,
    UNKNOWN_LOSS,
    Backup,
    Progress,
    backup_errors,
    write_backup,
)
from objstore.integrity.backup.manifest import (
    DAMAGED_SHARD,
    BackupManifest,
    SavedDrive,
    backups_in,
)
from objstore.integrity.backup.rotation import next_rotation
from objstore.integrity.backup.shards import ShardSaver
from objstore.integrity.database_check import DatabaseCheck, check_databases
from objstore.integrity.remedies import REPLACE_STEP
from objstore.integrity.store_reader import (
    Losses,
    StoreLayout,
    catalog_walks,
    find_losses,
    is_blank,
    read_layout,
    why_no_layout,
)
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE
from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.storage.layout import TRASH_NAME, read_identity
from objstore.storage.publish import replace_file
from objstore.storage.trash_lock import suspend_purge
from objstore.survey import responding

__all__ = ["create_backup"]

_BLANK: Final = "it is empty, missing or not mounted"
_IF_ALL_LOST: Final = "If the missing drives are lost for good, restore an earlier backup"
_NOT_FOUND: Final = "this catalog drive was not listed or found"


class _Sources(NamedTuple):
    store: str
    drives: dict[SavedDrive, Path]
    unusable: dict[str, str]
    """Why a directory cannot be saved, by absolute path."""
    layout: StoreLayout
    """As it was when the backup began."""
    needs_majority: bool


def create_backup(
    directories: Sequence[Path],
    to: Path,
    *,
    keep: int = 0,
    verify_percent: int = 100,
    needs_majority: bool = True,
    progress: Progress = lambda *_: None,
) -> Backup:
    """Back up a store into a new folder below `to`, and keep the newest `keep` backups there (0 keeps all).

    `verify_percent` applies to the shards that the previous backup has. Without `needs_majority`, one replica of each catalog
    partition is enough. Blocks. Raises `StartupError`.
    """
    directories = list(dict.fromkeys(directories))

    def create() -> Backup:
        layout = _standalone_layout(directories, to)
        _refuse_within(to, responding(directories))
        with backup_errors(to), ExitStack() as stack:
            sources = _sources(layout, directories, needs_majority=needs_majority)
            for directory in sources.drives.values():
                stack.enter_context(suspend_purge(directory / TRASH_NAME))
            return write_backup(to, keep, partial(_take, sources, verify_percent, progress))

    return read_files(directories, create)


def _standalone_layout(directories: Sequence[Path], to: Path) -> StoreLayout:
    layout = read_layout(directories)
    # A store that has joined a cluster keeps its old control store, which no longer describes the data.
    if any(map(cluster_known_in, directories)) if layout is None else layout.cluster:
        raise StartupError(
            f"{', '.join(map(str, directories))}: part of a cluster, which is backed up over the network while it runs",
            next_step=f"run `objstore-node backup --to {shlex.quote(str(to))} --peer-address HOST:PORT "
            "--cluster-secret-file FILE` without directories. Copy both options from the node's `serve` command, or pass "
            "its --config instead",
        )
    if layout is None:
        raise StartupError(
            *(f"{directory}: {why_no_layout(directory)}" for directory in directories),
            next_step="list all directories of a standalone store; for a cluster, see `objstore-node backup --help`",
        )
    return layout


def _refuse_within(to: Path, directories: Sequence[Path]) -> None:
    real = Path(os.path.realpath(to))
    for directory in directories:
        if Path(os.path.realpath(directory)) in (real, *real.parents):
            raise StartupError(
                f"{to} is inside {directory}, which is being backed up",
                next_step="choose a folder outside the store, preferably on another disk",
            )


def _sources(layout: StoreLayout, directories: Sequence[Path], *, needs_majority: bool) -> _Sources:
    """Sort the directories into drives of the store and unusable ones, such as a failed or unmounted disk."""
    drives, unusable, store = {}, {}, ""
    for number, directory in enumerate(directories, 1):
        try:
            identity = read_identity(directory)
        except DriveUnavailable as error:
            unusable[str(directory.absolute())] = str(error)
            continue
        if identity is None:
            unusable[str(directory.absolute())] = _BLANK
            continue
        record = layout.records.get(identity.drive_id)
        if record is None:
            raise StartupError(
                f"{directory} holds a drive that does not belong to the store in {layout.control_file.parent}",
                next_step="list the directories of only one store",
            )
        if record.role == CATALOG_ROLE and slot_of(record) in layout.released:
            continue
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
            next_step="list the directories of a store, not those of a backup",
        )
    # A catalog drive need not be listed, so its empty directory counts as listed too.
    absent = layout.other_directories({drive.slot for drive in drives}, CATALOG_ROLE)
    unusable |= {path: _BLANK for path in absent if path not in unusable and is_blank(Path(path))}
    return _Sources(store, drives, unusable, layout, needs_majority)


def _take(
    sources: _Sources, verify_percent: int, progress: Progress, part: Path, made: Instant
) -> Backup:
    store, drives = sources.store, sources.drives
    earlier = _earlier(part.parent, store)
    targets = {drive: part / drive.folder for drive in drives}
    for target in targets.values():
        target.mkdir()
    _copy_keys({drives[drive]: target for drive, target in targets.items()})
    skipped = _copy_databases(sources, targets)
    require_unchanged()
    # Read from the copies: buckets, rings and the run number may have changed since the backup began.
    layout = read_layout(list(targets.values()))
    if layout is None:
        raise StartupError(
            "the backup's copy of the control store cannot be read", next_step="try again"
        )
    _update_root_keys(layout.control_file, list(targets.values()))
    databases = check_databases(layout, {d.drive_id: target for d, target in targets.items()})
    warnings, damaged = _database_faults(sources, layout, databases, skipped)
    if inspect_store_key(layout.control_file, list(targets.values())).is_lost:
        warnings.append(KEY_LOST)
    with writing(part):
        try:
            SETTINGS.back_up([*drives.values()], targets.values())
        except StartupError as error:
            warnings += [f"{cause}; {error.next_step}" for cause in error.causes]
    saver = ShardSaver(
        {drive.slot: path for drive, path in drives.items()},
        {drive.slot: target for drive, target in targets.items()},
        earlier,
        layout.data,
        next_rotation(part.parent, store, verify_percent),
    )
    losses = databases.losses + _save_shards(layout, targets, databases, saver, progress)
    damaged += [f"{DAMAGED_SHARD}{name}" for name in sorted(s.name for s in saver.degraded)]
    copied_bytes = saver.copied_bytes + _pack_catalogs(targets, earlier, databases)
    manifest = BackupManifest(
        store=store,
        made=made,
        run=layout.run,
        drives=tuple(drives),
        shards=saver.saved,
        unreadable=tuple(losses.unreadable),
        superseded=tuple(losses.superseded),
        problems=(*warnings, *damaged),
        verified_percent=saver.rotation.percent,
        unverified_shards=saver.unverified,
        rotation_end=saver.rotation.end,
    )
    step = _absence_step(layout, sources)
    return Backup(part, manifest, copied_bytes, tuple(warnings), tuple(damaged), absence_step=step)


def _absence_step(layout: StoreLayout, sources: _Sources) -> str:
    slots = {drive.slot for drive in sources.drives}
    if not any(layout.other_directories(slots, role) for role in (DATA_ROLE, CATALOG_ROLE)):
        return ""
    found = {drive.drive_id for drive in sources.drives}
    # Without a majority, this backup is the salvage.
    return "" if layout.lacks_majority(found) else REPLACE_STEP


def _copy_databases(sources: _Sources, targets: Mapping[SavedDrive, Path]) -> list[str]:
    ring = sources.layout.metadata
    pairs = {drive.drive_id: (path, targets[drive]) for drive, path in sources.drives.items()}
    count = 0 if ring is None else ring.partitions_count
    if not sources.needs_majority and 0 in sources.layout.replica_counts(pairs):
        # The files may still have the rows of former replicas, which are arbitrarily old.
        raise StartupError(
            "these directories have no current replica of some catalog partitions",
            next_step="list every directory that is left; if that does not help, restore an earlier backup",
        )
    try:
        return copy_databases(pairs, count, needs_majority=sources.needs_majority)
    except StartupError as error:
        slots = {drive.slot for drive in sources.drives}
        if not (absent := sources.layout.other_directories(slots, CATALOG_ROLE)):
            raise
        if_lost = _IF_ALL_LOST if 0 in sources.layout.replica_counts(pairs) else IF_LOST
        raise StartupError(
            *error.causes,
            *(f"{path}: {sources.unusable.get(path, _NOT_FOUND)}" for path in absent),
            next_step=f"mount the store's catalog drives, and pass each with `backup --catalog-dir DIR`. {if_lost}",
        ) from error


def _database_faults(
    sources: _Sources, layout: StoreLayout, databases: DatabaseCheck, skipped: list[str]
) -> tuple[list[str], list[str]]:
    """Return the warnings that make the backup incomplete, and those about files that have intact replicas."""
    paths = {drive.drive_id: path for drive, path in sources.drives.items()}
    damaged = skipped + [
        f"{paths[drive] / name} is damaged ({cause})"
        for (drive, name), cause in databases.damaged.items()
    ]
    damaged += [
        f"{path / CATALOG_FILE_NAME} is missing"
        for path in sources.drives.values()
        if layout.metadata is not None and not os.access(path / CATALOG_FILE_NAME, os.F_OK)
    ]
    warnings = list(_left_out(layout, sources))
    if not sources.needs_majority and layout.lacks_majority(paths):
        warnings.append(
            "the backup has a minority of the catalog's replicas, and may lack the latest writes and deletions"
        )
    if databases.has_loss:
        warnings, damaged = warnings + damaged, []
    if databases.has_unknown_loss:
        warnings.append(UNKNOWN_LOSS)
    return warnings, damaged


def _pack_catalogs(
    targets: Mapping[SavedDrive, Path],
    earlier: Sequence[Mapping[DriveId, Path]],
    databases: DatabaseCheck,
) -> int:
    """Replace the copies of the catalog with packs. Return the bytes written for them and for the drives' other files."""
    written_bytes = 0
    for drive, target in targets.items():
        if (target / CATALOG_FILE_NAME).exists():
            written_bytes += pack_pages(
                target,
                (drives[drive.slot] for drives in earlier if drive.slot in drives),
                is_intact=(drive.drive_id, CATALOG_FILE_NAME) not in databases.damaged,
            )
        written_bytes += sum(path.stat().st_size for path in target.iterdir() if path.is_file())
    return written_bytes


def _copy_keys(targets: Mapping[Path, Path]) -> None:
    """Copy the readable key files of each directory. The caller verifies the copies of the store key."""
    errors = []
    for (directory, target), name in product(targets.items(), (ROOT_KEYS_FILE, STORE_KEY_FILE)):
        try:
            content = (directory / name).read_bytes()
        except OSError as error:
            if name == ROOT_KEYS_FILE and not isinstance(error, FileNotFoundError):
                errors.append(error)
            continue
        with writing(target / name):
            replace_file(target / name, content)
    if errors and not any((target / ROOT_KEYS_FILE).exists() for target in targets.values()):
        raise errors[0]


def _update_root_keys(control_file: Path, targets: Sequence[Path]) -> None:
    """Replace the copies of revoked root keys, which a drive may have if it missed their rotation."""
    rotation = saved_rotation(control_file, targets)
    for copy in read_key_copies(targets):
        if rotation is not None and not copy.is_missing and copy.pair != rotation.pair:
            with writing(copy.file):
                replace_file(copy.file, key_file_text(rotation.pair).encode())


def _left_out(layout: StoreLayout, sources: _Sources) -> Iterator[str]:
    """Yield a warning for each directory that is not in the backup."""
    unusable = dict(sources.unusable)
    slots = {drive.slot for drive in sources.drives}
    for role in (DATA_ROLE, CATALOG_ROLE):
        for path in layout.other_directories(slots, role):
            why = f"cannot be read ({unusable.pop(path)})" if path in unusable else "was not listed"
            yield f"{path} belongs to the store and {why}: the backup lacks its copies of the {role}"
    for path, cause in unusable.items():
        yield f"{path} was left out: {cause}"


def _earlier(to: Path, store: str) -> list[dict[DriveId, Path]]:
    """Return the directories of each backup of the store, newest first."""
    return [
        {drive.slot: path / drive.folder for drive in manifest.drives}
        for path, manifest in backups_in(to, store)
        if not manifest.is_cluster
    ][::-1]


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
    total = sum(
        extent.blocks_count * extent.scheme.width for walk in walks for extent in walk.extents()
    )

    def show() -> None:
        progress(saver.saved, total, saver.copied_bytes)

    with closing(DriveThreads(saver.targets, saver.try_save, show)) as threads:
        losses = find_losses(walks, layout, partial(saver.visit, action=threads.add))
        threads.wait()
    if saver.has_gaps:  # The first walk has counted every queued shard as saved.
        losses = find_losses(walks, layout, saver.save)
    return losses
