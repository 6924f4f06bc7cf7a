"""Lifecycle transitions of versions that a bucket snapshot holds. Pure.

A snapshot shows the storage class in its entry, so a transition first records the old class there. If the transition would reduce
the redundancy, the version gets its new class at once but keeps its data, which is still what the snapshot promises. Newer
snapshots show the new class, so the rewrite waits only for those that exist now, and no data is stored twice.

The waiting rewrite is an entry of the due index that is never due. Deleting a snapshot entry of the version makes it due.
"""

from __future__ import annotations

from typing import Final

from objstore.metadata.state_machine.due import REDUCED, REWRITE_LANE
from objstore.metadata.state_machine.records import DueEntry, VersionRow
from objstore.metadata.state_machine.snapshot_entries import may_be_in_snapshot, record_replaced
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.snapshots import SnapshotEntry
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.restore_window import NEVER

__all__ = ["DEFERRED", "defer_rewrite", "record_class", "wake_rewrite"]

DEFERRED: Final = 4
"""The stored `DueEntry.kind` of a deferred rewrite."""


def record_class(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    """Make the snapshots that hold a version keep its present storage class."""
    if may_be_in_snapshot(bucket, row) and state.current(bucket, ObjectKey(row.key)) == row:
        record_replaced(state, bucket, row)


def defer_rewrite(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> bool:
    """Defer the reduction of a version's redundancy if a snapshot shows it with another class. Return whether one does."""
    entries = (
        state.entries_of_version(bucket, row.key, row.version_id, "") if bucket.snapshots else []
    )
    if all(entry.storage_class == REDUCED for entry in entries):
        return False
    key = ObjectKey(row.key)
    state.put_due(
        bucket, DueEntry(key, DEFERRED, row.version_id, REWRITE_LANE, NEVER, row.sequence)
    )
    return True


def wake_rewrite(state: CatalogState, bucket: BucketPartition, removed: SnapshotEntry) -> None:
    """Make the deferred rewrite of a version due, if it has one, after a snapshot entry of the version was removed."""
    if bucket.settings is not None and removed.version_id:
        entry = state.due(bucket, ObjectKey(removed.key), DEFERRED, removed.version_id)
        if entry is not None:
            state.put_due(bucket, entry._replace(at=Instant(0)))
