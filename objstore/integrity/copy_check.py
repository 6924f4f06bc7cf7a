"""Best-effort repair of a store that was copied while it was running, with a report of the objects that it lacks.

The catalog and the shard files of such a copy are from different times. Shards deleted in between are in the trash, and are moved
back before it is purged. Shards written after their directory was copied are lost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from objstore.cluster.drive_records import slot_of
from objstore.integrity.store_reader import StoreLayout, catalog_walks, read_layout
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import located, shard_ids
from objstore.storage.layout import TRASH_NAME, read_identity, shard_path

__all__ = ["missing_objects", "repair_copy"]


def repair_copy(directories: Sequence[Path]) -> list[str]:
    """Put back what is needed, and return the objects of which too little is there; blocks, and reads none of their bytes."""
    layout = read_layout(directories)
    if layout is None:
        return []
    slots, drives = {}, {}
    for directory in directories:
        identity = read_identity(directory)
        record = None if identity is None else layout.records.get(identity.drive_id)
        if record is not None:
            slots[slot_of(record)] = drives[record.drive_id] = directory
    return missing_objects(layout, drives, slots)


def missing_objects(
    layout: StoreLayout,
    drives: Mapping[DriveId, Path],
    slots: Mapping[DriveId, Path],
    applied: Mapping[DriveId, Mapping[PartitionId, int]] | None = None,
) -> list[str]:
    """Like `repair_copy`, for directories given by drive ID and by ring slot. See `catalog_walks` for `applied`."""
    is_there = partial(_is_there, layout.data, slots)
    walks = catalog_walks(drives, applied)
    return [name for walk in walks for name in walk.unreadable(layout, is_there)]


def _is_there(rings: DataRings, slots: Mapping[DriveId, Path], extent: Extent) -> bool:
    is_readable = True
    for block in range(extent.blocks_count):
        found = 0
        for shard_id, home in zip(
            shard_ids(extent, block), located(rings, extent, block), strict=True
        ):
            if home is None or home not in slots:
                continue
            path = shard_path(slots[home], shard_id)
            if not path.exists():
                with suppress(FileNotFoundError):
                    (slots[home] / TRASH_NAME / path.name).rename(path)
            found += path.exists()
        is_readable = is_readable and found >= extent.scheme.k
    return is_readable
