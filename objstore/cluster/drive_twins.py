"""Catalog drives that share a physical device with another directory of their node, their *twin*.

Replicas on both would fail together, so such a drive gets none. Of several catalog directories on one device, the first is used.
A device that has all data directories of its node is exempt, as in a trial on one disk: nothing on that node survives its loss.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from objstore.cluster.control.keys import DRIVE_TWINS
from objstore.cluster.control.store import ControlStore
from objstore.model.drive_roles import CATALOG_ROLE, DriveRole
from objstore.model.names import DriveId

__all__ = ["read_twins", "record_twins"]


class _Directory(Protocol):
    drive_id: DriveId
    role: DriveRole
    disks: frozenset[str]
    """Empty if the directory has not been opened."""
    twin: str

    @property
    def path(self) -> str: ...


async def read_twins(control: ControlStore) -> dict[DriveId, str]:
    """Return the path of each such drive's twin."""
    items = await control.list(DRIVE_TWINS)
    return {DriveId(item.key.removeprefix(DRIVE_TWINS)): item.value.decode() for item in items}


async def record_twins(control: ControlStore, directories: Sequence[_Directory]) -> None:
    """Set and store the twin of each catalog directory of a node. One that has not been opened keeps what is stored."""
    opened = [one for one in directories if one.disks]
    data = [one for one in opened if one.role != CATALOG_ROLE]
    used = list(data)
    for one in (one for one in opened if one.role == CATALOG_ROLE):
        is_exempt = bool(data) and all(one.disks & other.disks for other in data)
        twins = (other.path for other in used if one.disks & other.disks and not is_exempt)
        one.twin = next(twins, "")
        if not one.twin:
            used.append(one)
        if one.twin == (await read_twins(control)).get(one.drive_id, ""):
            continue
        if one.twin:
            await control.put(DRIVE_TWINS + one.drive_id, one.twin.encode())
        else:
            await control.delete(DRIVE_TWINS + one.drive_id)
