"""Best-effort repair of a store that was copied while it was running, with a report of the objects that it lacks.

The catalog and the shard files of such a copy are from different times. Shards deleted in between are in the trash, and are moved
back before it is purged. Shards written after their directory was copied are lost.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from objstore.cluster.drive_records import slot_of
from objstore.integrity.extent_check import DriveFindings, ExtentCheck
from objstore.integrity.store_reader import (
    Losses,
    StoreLayout,
    catalog_walks,
    find_losses,
    read_layout,
)
from objstore.model.errors import ShardMissing
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.storage import ShardId
from objstore.storage.layout import SWEEP_NAME, read_identity, shard_path
from objstore.storage.trash import trash_paths

__all__ = ["missing_objects", "repair_copy"]


def repair_copy(directories: Sequence[Path]) -> list[str]:
    """Move referenced shards back from the trash, and return the objects with too few shards. Blocks, but reads no data."""
    layout = read_layout(directories)
    if layout is None:
        return []
    slots, drives = {}, {}
    for directory in directories:
        # A sweep may have collected its references later than the catalog was copied.
        shutil.rmtree(directory / SWEEP_NAME, ignore_errors=True)
        identity = read_identity(directory)
        record = None if identity is None else layout.records.get(identity.drive_id)
        if record is not None:
            slots[slot_of(record)] = drives[record.drive_id] = directory
    return missing_objects(layout, drives, slots).unreadable


def missing_objects(
    layout: StoreLayout,
    drives: Mapping[DriveId, Path],
    slots: Mapping[DriveId, Path],
    applied: Mapping[DriveId, Mapping[PartitionId, int]] | None = None,
    on_readable: Callable[[int], None] = lambda _: None,
) -> Losses:
    """Like `repair_copy`, for directories given by drive ID and by ring slot. See `catalog_walks` for `applied`.

    `on_readable` gets the number of spare shards of each extent that has enough.
    """

    def find(slot: DriveId, shard_id: ShardId) -> None:
        path = shard_path(slots[slot], shard_id)
        if path.exists():
            return
        for trashed in trash_paths(slots[slot], path.name):
            with suppress(FileNotFoundError):
                trashed.rename(path)
                return
        raise ShardMissing

    def is_there(extent: Extent) -> bool:
        check = ExtentCheck(extent, layout.data)
        check.run(findings, find)
        if check.is_readable:
            on_readable(check.spare_shards)
        return check.is_readable

    findings = {slot: DriveFindings() for slot in slots}
    return find_losses(catalog_walks(drives, applied), layout, is_there)
