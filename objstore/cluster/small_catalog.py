"""The catalog replicas of a standalone store that has fewer than three data drives, and has or had a catalog drive. Pure.

With three drives of any role, the catalog has three replicas. With fewer, it has one, as in a store that never had a catalog
drive: two replicas would both be needed for every write. Only an operator reduces it to one, by retiring a catalog drive.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from objstore.cluster.drive_marks import RETIRED, Marks
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import DriveId

__all__ = ["is_small", "small_catalog_drives"]

_REPLICAS: Final = 3


def is_small(drives: Iterable[DriveId], marks: Marks) -> bool:
    """Return whether the data drives alone are too few for three replicas."""
    data = [drive for drive in drives if not is_catalog_drive(drive)]
    return sum(marks.get(drive) != RETIRED for drive in data) < _REPLICAS


def small_catalog_drives(
    drives: Iterable[DriveId], marks: Marks, current: Collection[DriveId] = ()
) -> list[DriveId]:
    """Choose one drive, or at least three. `drives` includes the offline ones, and `current` are those that have replicas now."""
    chosen = [drive for drive in drives if marks.get(drive) != RETIRED]
    if len(chosen) < _REPLICAS:
        return sorted(chosen, key=lambda one: (not is_catalog_drive(one), one not in current))[:1]
    for drive in sorted(marks.keys() & chosen)[: len(chosen) - _REPLICAS]:
        chosen.remove(drive)
    return chosen
