"""Drive marks: control store items that take a drive out of the rings.

A mark names a drive incarnation. A replacement has a new ID, so it takes the old drive's slot in the rings again.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

from objstore.cluster.control.keys import DRIVE_MARKS
from objstore.cluster.control.store import ControlStore, Item
from objstore.model.names import DriveId

__all__ = [
    "CATALOG",
    "OUT",
    "RETIRED",
    "Marks",
    "keep_retired",
    "marks_in",
    "read_marks",
    "write_mark",
]

CATALOG: Final = "catalog"
"""The drive is offline, and its catalog replicas move to other drives."""
OUT: Final = "out"
"""The drive is offline, and its shards are rebuilt on other drives too."""
RETIRED: Final = "retired"
"""An operator has taken the drive out of both rings."""

Marks: TypeAlias = Mapping[DriveId, str]


async def read_marks(control: ControlStore) -> dict[DriveId, str]:
    return marks_in(await control.list(DRIVE_MARKS))


def marks_in(items: Iterable[Item]) -> dict[DriveId, str]:
    return {DriveId(item.key.removeprefix(DRIVE_MARKS)): item.value.decode() for item in items}


async def write_mark(control: ControlStore, drive: DriveId, mark: str) -> None:
    """Store a drive's mark. An empty one returns the drive to the rings."""
    if mark:
        await control.put(DRIVE_MARKS + drive, mark.encode())
    else:
        await control.delete(DRIVE_MARKS + drive)


async def keep_retired(control: ControlStore, former: DriveId, drive: DriveId) -> None:
    """Keep a disk retired when it gets a new ID, as it does after a failure of its filesystem."""
    if former and (await read_marks(control)).get(former) == RETIRED:
        await write_mark(control, drive, RETIRED)
