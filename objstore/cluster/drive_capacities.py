"""Drive capacities in the control store, from which ring weights are derived. The keys are `capacities/<name in the ring>`.

Capacities are not a field of the drive records, because older releases rewrite those records and would drop a new field.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.cluster.control.keys import CAPACITIES
from objstore.cluster.control.store import ControlStore
from objstore.model.names import DriveId
from objstore.model.versioned import RecordCodec

__all__ = [
    "DriveCapacity",
    "read_capacities",
    "read_drive_counts",
    "record_capacity",
    "sum_filesystems",
]

_GROWN: Final = 1.05
_SHRUNK: Final = 0.75


class DriveCapacity(msgspec.Struct, frozen=True, array_like=True):
    """The size of a drive's filesystem, and how many drives of the same node share that filesystem."""

    drive_id: DriveId
    filesystem_bytes: int
    drives_count: int


_CODEC = RecordCodec(DriveCapacity, version=1)


async def _read(control: ControlStore) -> dict[DriveId, DriveCapacity]:
    items = await control.list(CAPACITIES)
    return {DriveId(item.key.removeprefix(CAPACITIES)): _CODEC.decode(item.value) for item in items}


async def read_capacities(control: ControlStore) -> dict[DriveId, int]:
    """Return the capacity in bytes of each drive that has reported one, by its slot (its name in the data ring)."""
    records = await _read(control)
    return {slot: one.filesystem_bytes // one.drives_count for slot, one in records.items()}


async def read_drive_counts(control: ControlStore) -> dict[str, int]:
    """Return how many drives share each drive's filesystem, keyed by the drive's name in the data placement ring."""
    return {slot: record.drives_count for slot, record in (await _read(control)).items()}


def sum_filesystems(bytes_by_slot: Mapping[str, float], drive_counts: Mapping[str, int]) -> int:
    """Sum a filesystem statistic, such as free bytes, over all drives. A filesystem shared by several drives counts once."""
    return round(sum(value / drive_counts.get(slot, 1) for slot, value in bytes_by_slot.items()))


async def record_capacity(
    control: ControlStore, slot: DriveId, measured: DriveCapacity, *, is_count_complete: bool
) -> None:
    """Write a drive's measured capacity to the control store if it differs significantly from the recorded one.

    ZFS and btrfs report sizes that vary with use. The recorded size of a drive therefore rises after 5% of growth but falls only
    after a loss of 25%, so it settles near the largest size reported.

    The record also counts the drives that share the filesystem. `is_count_complete` is false while one of the node's drives is
    offline. That drive may share the filesystem, so the recorded count is not lowered then.
    """
    item = await control.get(CAPACITIES + slot)
    recorded = None if item is None else _CODEC.decode(item.value)
    size, count = measured.filesystem_bytes, measured.drives_count
    if recorded is not None and recorded.drive_id == measured.drive_id:
        if _SHRUNK <= size / recorded.filesystem_bytes <= _GROWN:
            size = recorded.filesystem_bytes
        if not is_count_complete:
            count = max(count, recorded.drives_count)
    record = DriveCapacity(measured.drive_id, size, count)
    if record != recorded:
        await control.put(CAPACITIES + slot, _CODEC.encode(record))
