"""The drives of a standalone store that a backup can read, and the copy of their databases and keys."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from objstore.backup.catalog.database_copy import IF_LOST, Copied, copy_databases
from objstore.backup.file_errors import writing
from objstore.backup.manifest import (
    SavedDrive,
)
from objstore.backup.progress import CatalogProgress
from objstore.cluster.drive_records import slot_of
from objstore.config.root_keys import ROOT_KEYS_FILE, STORE_KEY_FILE, key_file_text, read_key_copies
from objstore.drive_management.minio_notes import SETTINGS
from objstore.drive_management.root_key_copies import saved_rotation
from objstore.drive_management.startup.control_mirror import cluster_known_in
from objstore.drive_management.startup.read_only import require_unchanged
from objstore.integrity.store_reader import (
    StoreLayout,
    is_blank,
    read_layout,
    why_no_layout,
)
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE
from objstore.model.errors import DriveUnavailable
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import responding
from objstore.storage.atomic_files import replace_file
from objstore.storage.layout import read_identity

__all__ = ["Metadata", "StoreDrives", "copy_metadata", "find_drives", "left_out"]

_BLANK: Final = "it is empty, missing or not mounted"
_IF_ALL_LOST: Final = "If the missing drives are permanently lost, restore an earlier backup"
_UNLISTED: Final = {DATA_ROLE: "was not listed", CATALOG_ROLE: "was not listed or found"}
_NOT_FOUND: Final = "this catalog drive was not listed or found"


class StoreDrives(NamedTuple):
    """The directories that were passed to `backup`."""

    store: str
    drives: dict[SavedDrive, Path]
    unusable: dict[str, str]
    """Why a directory cannot be saved, by absolute path."""
    layout: StoreLayout
    """As it was when the backup began."""
    needs_majority: bool


class Metadata(NamedTuple):
    """The result of `copy_metadata`."""

    layout: StoreLayout
    """Read from the copies, because buckets, rings and the run number may have changed since the backup began."""
    warnings: list[str]
    """What makes the backup incomplete."""
    skipped: list[str]
    """The files that could not be opened, and have replicas on other drives."""
    is_one_moment: bool


def find_drives(directories: Sequence[Path], to: Path, *, needs_majority: bool) -> StoreDrives:
    """Raises `StartupError` unless the directories are a standalone store that can be backed up to this folder. Blocks."""
    layout = _standalone_layout(directories, to)
    _refuse_within(to, responding(directories))
    return _sources(layout, directories, needs_majority=needs_majority)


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


def _sources(
    layout: StoreLayout, directories: Sequence[Path], *, needs_majority: bool
) -> StoreDrives:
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
    return StoreDrives(store, drives, unusable, layout, needs_majority)


def copy_metadata(
    sources: StoreDrives, targets: Mapping[SavedDrive, Path], show: CatalogProgress
) -> Metadata:
    """Create a folder for each drive, with its databases and key files at one moment. Blocks. Raises `StartupError`."""
    for target in targets.values():
        target.mkdir()
    _copy_keys({sources.drives[drive]: target for drive, target in targets.items()})
    copied = _copy_databases(sources, targets, show)
    require_unchanged()
    folders = list(targets.values())
    layout = read_layout(folders)
    if layout is None:
        raise StartupError(
            "the backup's copy of the control store cannot be read", next_step="try again"
        )
    _update_root_keys(layout.control_file, folders)
    warnings = []
    if not sources.needs_majority and layout.lacks_majority(
        {one.drive_id for one in sources.drives}
    ):
        warnings.append(
            "the backup has a minority of the catalog's replicas, and may lack the latest writes and deletions"
        )
    with writing(folders[0].parent):
        try:
            SETTINGS.back_up([*sources.drives.values()], folders)
        except StartupError as error:
            warnings += [f"{cause}; {error.next_step}" for cause in error.causes]
    return Metadata(layout, warnings, copied.skipped, copied.is_one_moment)


def _copy_databases(
    sources: StoreDrives, targets: Mapping[SavedDrive, Path], show: CatalogProgress
) -> Copied:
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
        return copy_databases(pairs, count, needs_majority=sources.needs_majority, show=show)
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


def left_out(layout: StoreLayout, sources: StoreDrives) -> Iterator[tuple[str, str]]:
    """Yield a sentence for each directory that the backup has not read, with its role if it belongs to the store."""
    unusable = dict(sources.unusable)
    slots = {drive.slot for drive in sources.drives}
    for role in (DATA_ROLE, CATALOG_ROLE):
        for path in layout.other_directories(slots, role):
            why = f"cannot be read ({unusable.pop(path)})" if path in unusable else _UNLISTED[role]
            yield f"{path} belongs to the store and {why}", role
    for path, cause in unusable.items():
        yield f"{path} was left out: {cause}", ""
