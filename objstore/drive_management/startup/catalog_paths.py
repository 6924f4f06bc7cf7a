"""Finds the catalog drives of a store for commands that are given only its data directories, or all directories in one list."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import structlog

from objstore.drive_management.startup.labels import DriveLabel, read_labels
from objstore.model.drive_roles import is_catalog_drive
from objstore.operating_system.hung_directories import guarded, reachable

__all__ = ["all_directories", "log_unlisted_catalog_drives", "with_catalog_drives"]

_log = structlog.get_logger("objstore.drives")


def with_catalog_drives(
    directories: Sequence[Path], declared: Sequence[Path] = ()
) -> tuple[tuple[Path, ...], tuple[Path, ...]]:
    """Return the data directories and the catalog directories, including those that the store marks name. Blocks.

    A recorded path is added if it holds a catalog drive of the store, or hangs. A copy of the store names the
    catalog drives of the original, so only the marks of directories that are in their recorded places are followed.

    `declared` has the directories that are configured as catalog directories. Nothing else shows the role of a new, empty one.
    """
    labels = read_labels(directories)
    recorded = {path for one in labels.values() for path in one.mark.catalog_directories}
    recorded.update(str(at.absolute()) for at in declared)

    def is_catalog(at: Path) -> bool:
        return (
            is_catalog_drive(labels[at].drive) if at in labels else str(at.absolute()) in recorded
        )

    data = tuple(at for at in directories if not is_catalog(at))
    catalog = [*dict.fromkeys(filter(is_catalog, directories))]
    originals = [label for at, label in labels.items() if _is_original(at, label)]
    if originals:
        newest = max(originals, key=lambda label: label.mark.run)
        named = {at.absolute() for at in directories}
        others = [at for at in map(Path, newest.mark.catalog_directories) if at not in named]
        found = read_labels(responding := reachable(others))
        given = {label.drive for label in labels.values()}
        catalog += [guarded(at) for at in others if at not in responding]
        catalog += [
            at
            for at, label in found.items()
            if label.store == newest.store and is_catalog_drive(label.drive)
            if label.drive not in given
        ]
    return data, tuple(catalog)


def all_directories(directories: Sequence[Path]) -> list[Path]:
    """Return the result of `with_catalog_drives` as one list. Blocks."""
    data, catalog = with_catalog_drives(directories)
    return [*data, *catalog]


def log_unlisted_catalog_drives(directories: Sequence[Path]) -> None:
    """Name the catalog drives that a starting node lacks. Blocks.

    If most nodes of a cluster lack theirs, etcd and the catalog have no majority, and no node gets as far as its banner.
    """
    if unlisted := [str(at) for at in with_catalog_drives(directories)[1] if at not in directories]:
        step = "unless it is retired, restart the node with `serve --catalog-dir DIR`"
        _log.warning("catalog_drive_not_listed", directories=unlisted, next_step=step)


def _is_original(directory: Path, label: DriveLabel) -> bool:
    if label.is_copied or not label.mark.catalog_directories:
        return False
    if str(directory.absolute()) in label.mark.paths:
        return True
    recorded = reachable([*map(Path, label.mark.paths)])
    return os.path.realpath(directory) in map(os.path.realpath, recorded)
