"""Drive records and startup counters in the control store."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

from objstore.cluster.control.keys import DRIVES, RUNS
from objstore.cluster.control.store import ControlStore, Item
from objstore.model.drive_roles import DriveRole, role_of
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


class DriveRecord(msgspec.Struct, frozen=True):
    """The control store's record of one drive."""

    drive_id: DriveId
    path: str
    slot: str = ""
    """The drive's name in the data placement ring, if that is not its ID. A replacement drive inherits this name."""
    device: int = 0
    inode: int = 0
    """The inode number of the data directory when it was last opened. Together with `device`, it identifies the directory."""
    is_doubted: bool = False
    node: NodeId = NodeId("")
    """The node that serves the drive. Empty in records written before clusters were supported."""

    @property
    def role(self) -> DriveRole:
        return role_of(self.drive_id)


class Runs(msgspec.Struct, frozen=True):
    """A counter of server starts, and for each drive the counter's value at the last start that used the drive.

    Each drive also stores its own value. If the value on a drive is lower than the one recorded here, the drive holds
    outdated data.
    """

    last: int = 0
    of_drives: dict[DriveId, int] = {}
    """For each drive, the sequence number of the last server start in which it was in service."""


async def nodes_of(
    control: ControlStore, name_of: Callable[[DriveRecord], DriveId]
) -> dict[DriveId, NodeId]:
    """Return a map from each drive's name to its node's ID. The callback `name_of` derives the name from the drive's record."""
    records = records_in(await control.list(DRIVES)).values()
    return {name_of(record): record.node for record in records}


def records_in(items: Iterable[Item]) -> dict[DriveId, DriveRecord]:
    """Decode drive records, and return them by drive ID, from the least to the most recently written."""
    ordered = sorted(items, key=lambda item: item.revision)
    records = [msgspec.json.decode(item.value, type=DriveRecord) for item in ordered]
    return {record.drive_id: record for record in records}


def slot_of(record: DriveRecord) -> DriveId:
    """Return a drive's name in the data placement ring: the name that it inherited from a replaced drive, or else its ID."""
    return DriveId(record.slot or record.drive_id)


def same_directory(directory: Path, device: int, inode: int) -> bool:
    """Return whether a path still refers to the directory with this device and inode number."""
    try:
        status = directory.stat()
    except OSError:
        return False
    return inode != 0 and (status.st_dev, status.st_ino) == (device, inode)
