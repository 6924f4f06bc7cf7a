"""Drive records and startup counters in the control store."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore, Item
from objstore.model.names import DriveId, NodeId

__all__ = [
    "DRIVES",
    "RUNS",
    "DriveRecord",
    "Runs",
    "nodes_of",
    "records_in",
    "same_directory",
    "slot_of",
]

DRIVES: Final = "drives/"
"""Prefix of the records, by the id of the drive."""
RUNS: Final = "runs"
"""Key of the starts."""


class DriveRecord(msgspec.Struct, frozen=True):
    """What the control store remembers of a drive."""

    drive_id: DriveId
    path: str
    slot: str = ""
    """Name in the data rings, where it is not the drive's id."""
    device: int = 0
    inode: int = 0
    """Of the directory when it was last opened."""
    is_doubted: bool = False
    node: NodeId = NodeId("")
    """Which one serves it; empty in records of before, when there was one only."""


class Runs(msgspec.Struct, frozen=True):
    """Which starts there were: numbers that only grow."""

    last: int = 0
    of_drives: dict[DriveId, int] = {}
    """The last one that each drive took part in."""


async def nodes_of(
    control: ControlStore, name_of: Callable[[DriveRecord], DriveId]
) -> dict[DriveId, NodeId]:
    """Return the node of each drive, by the name that a ring has for it."""
    records = records_in(await control.list(DRIVES)).values()
    return {name_of(record): record.node for record in records}


def records_in(items: Iterable[Item]) -> dict[DriveId, DriveRecord]:
    """Return the records of drives, what was noted last at the end."""
    ordered = sorted(items, key=lambda item: item.revision)
    records = [msgspec.json.decode(item.value, type=DriveRecord) for item in ordered]
    return {record.drive_id: record for record in records}


def slot_of(record: DriveRecord) -> DriveId:
    """Return the name of a drive in the data rings."""
    return DriveId(record.slot or record.drive_id)


def same_directory(directory: Path, device: int, inode: int) -> bool:
    """Tell whether a path still leads to the directory that was opened."""
    try:
        status = directory.stat()
    except OSError:
        return False
    return inode != 0 and (status.st_dev, status.st_ino) == (device, inode)
