"""Copy-on-write bookkeeping that preserves the contents of bucket snapshots when a key changes. Pure.

A new snapshot stores only a *cut*: the partition's next sequence number at that moment. When a key first changes after the newest
snapshot, the key's previous object is recorded in an *entry* of that snapshot. To read a key in a snapshot:

1. Take the key's entry in that snapshot, or else in the oldest newer snapshot that has one, or else the current object.
2. Show the result only if its sequence number is below the snapshot's cut.

A new key needs no entry, because its sequence number is above every cut. A noncurrent version that becomes current again keeps
its old sequence number, so an entry marked `ABSENT` hides it from the snapshots in which it was not current.

An entry refers to a version but owns no data. When the version is removed from the bucket, a hidden row keeps its data
(`objstore.metadata.state_machine.retired`).
"""

from __future__ import annotations

from bisect import bisect_left
from operator import attrgetter

from objstore.metadata.state_machine.records import VersionRow
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.snapshots import ABSENT, SnapshotEntry, SnapshotRow, SnapshotState

__all__ = [
    "count_retained",
    "entries_for",
    "hide_promoted",
    "may_be_in_snapshot",
    "newest_snapshot",
    "record_replaced",
    "redirect_entries",
    "snapshot_index",
]


def snapshot_index(bucket: BucketPartition, snapshot_id: int) -> int | None:
    index = bisect_left(bucket.snapshots, snapshot_id, key=attrgetter("id"))
    is_found = index < len(bucket.snapshots) and bucket.snapshots[index].id == snapshot_id
    return index if is_found else None


def newest_snapshot(bucket: BucketPartition, before: int = 2**63) -> SnapshotRow | None:
    """Return the newest bucket snapshot whose ID is below `before`, skipping snapshots that are being deleted."""
    rows = (row for row in reversed(bucket.snapshots) if row.id < before)
    return next((row for row in rows if row.state != SnapshotState.DELETING), None)


def may_be_in_snapshot(bucket: BucketPartition, row: VersionRow) -> bool:
    """Return whether the object version `row` was written before the newest bucket snapshot was taken.

    If not, no snapshot contains the version. This check does not query the database.
    """
    return bool(bucket.snapshots) and row.sequence < bucket.snapshots[-1].cut


def entries_for(
    state: CatalogState, bucket: BucketPartition, row: VersionRow
) -> list[SnapshotEntry]:
    """Return the entries that refer to a version that is leaving the bucket."""
    if not may_be_in_snapshot(bucket, row):
        return []
    return state.entries_of_version(bucket, row.key, row.version_id, "")


def record_replaced(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    """Record the current version `row` in the newest bucket snapshot. Call this before `row` is replaced or deleted.

    Does nothing if `row` was written after that snapshot, or if the snapshot already has an entry for the key.
    """
    if snapshot := _unrecorded(state, bucket, row):
        entry = SnapshotEntry(row.key, snapshot.id, row.sequence, row.version_id, *row[4:11])
        state.put_entry(bucket, entry)


def hide_promoted(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    """Hide `row` from the bucket snapshots taken while it was noncurrent. Call this when the version becomes current again."""
    if snapshot := _unrecorded(state, bucket, row):
        state.put_entry(bucket, SnapshotEntry(row.key, snapshot.id, ABSENT))


def _unrecorded(
    state: CatalogState, bucket: BucketPartition, row: VersionRow
) -> SnapshotRow | None:
    """Return the newest bucket snapshot if it was taken after `row` was written and has no entry for that key yet. Else None."""
    snapshot = newest_snapshot(bucket)
    if snapshot is None or row.sequence >= snapshot.cut:
        return None
    return snapshot if state.next_entry(bucket, row.key, snapshot.id) is None else None


def redirect_entries(
    state: CatalogState, bucket: BucketPartition, entries: list[SnapshotEntry], retired_id: str
) -> None:
    """Point the bucket snapshot entries of a deleted version to `retired_id`, the ID of the hidden row that now keeps its data.

    The version's size is added to the bytes that snapshots retain.
    """
    for entry in entries:
        state.put_entry(bucket, entry._replace(retired_id=retired_id))
    count_retained(state, bucket, entries, 1)


def count_retained(
    state: CatalogState, bucket: BucketPartition, entries: list[SnapshotEntry], sign: int
) -> None:
    """Add a deleted version's size to the bytes that bucket snapshots retain (`sign` 1), or subtract it (`sign` -1).

    `entries` are all snapshot entries that refer to the version. The size is charged only to the newest of their snapshots.
    """
    if not entries:
        return
    newest = max(entries, key=attrgetter("snapshot"))
    index, size_bytes = snapshot_index(bucket, newest.snapshot), sign * newest.size
    if index is not None and size_bytes:
        row = bucket.snapshots[index]
        row = bucket.snapshots[index] = row._replace(retained_bytes=row.retained_bytes + size_bytes)
        bucket.usage.snapshot_bytes += size_bytes
        state.put_snapshot(bucket, row)
