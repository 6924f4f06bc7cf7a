"""Finds the current record of an extent that a walk has returned earlier."""

from __future__ import annotations

from typing import Final

from objstore.metadata.reference_scan import ScannedCatalog
from objstore.metadata.sqlite.reference_scan_by_key import (
    PARTS,
    VERSIONS,
    Reference,
    ReferencePosition,
)
from objstore.model.names import PartitionId
from objstore.model.restore_window import KEPT, RETIRED, object_key_of

__all__ = ["look_up", "range_of"]

_KEY_ROWS: Final = 64
"""The rows of one read among the versions of a key."""


def range_of(reference: Reference) -> tuple[ReferencePosition, ReferencePosition]:
    """Return the positions before and after the part, or all versions of the key."""
    bucket_id, number = reference.bucket_id or b"", reference.extent.part
    if reference.upload_id is not None:
        end = ReferencePosition(PARTS, bucket_id, reference.upload_id, number)
        return end._replace(sub=number - 1), end
    start = ReferencePosition(VERSIONS, bucket_id, reference.key)
    return start, start._replace(key=reference.key + b"\x00")


async def look_up(
    catalog: ScannedCatalog, partition: PartitionId, old: Reference, *, is_quick: bool = False
) -> Reference | None:
    """Return the reference to the same data, also if a restore window or a snapshot now keeps it. None means that it is gone.

    With `is_quick`, return `old` rather than read through a long history of its key.
    """
    start, name = range_of(old)[0], (old.extent.data_id, old.extent.part)
    hidden = () if old.upload_id else (space + object_key_of(old.key) for space in (RETIRED, KEPT))
    for key in dict.fromkeys((start.key, *hidden)):
        position: ReferencePosition | None = start._replace(key=key)
        limit = 1
        while position is not None and position[:3] == (start.table, start.bucket_id, key):
            references, position = await catalog.readable(partition, position, limit=limit)
            for reference in references:
                if (reference.extent.data_id, reference.extent.part) == name:
                    return reference
            if old.upload_id:
                break
            if is_quick and limit > 1 and position is not None and position.key == key:
                return old
            limit = _KEY_ROWS
    return None
