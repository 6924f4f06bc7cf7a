"""The commands that create and delete a bucket snapshot in one partition. Pure.

Creation writes one row, whatever the number of objects. A snapshot gains an entry only when a key changes later
(`objstore.metadata.state_machine.snapshot_entries`). Deletion visits only those entries: each moves to the previous snapshot if
that one needs it, and is dropped otherwise. `objstore.service.snapshots` coordinates the partitions of a multi-partition bucket.
"""

from __future__ import annotations

from typing import Final

from objstore.metadata.state_machine.commands import (
    BeginSnapshot,
    CommitSnapshot,
    Done,
    DropSnapshot,
    SnapshotDropped,
)
from objstore.metadata.state_machine.deferred_rewrites import wake_rewrite
from objstore.metadata.state_machine.retired import release_kept
from objstore.metadata.state_machine.snapshot_entries import (
    count_retained,
    newest_snapshot,
    snapshot_index,
)
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.snapshots import ABSENT, SnapshotEntry, SnapshotRow, SnapshotState
from objstore.model.errors import (
    NoSuchSnapshot,
    OperationAborted,
    SnapshotAlreadyExists,
    TooManySnapshots,
)
from objstore.model.limits import SNAPSHOTS_MAX
from objstore.model.names import ObjectKey

__all__ = ["begin_snapshot", "check_not_held", "commit_snapshot", "drop_snapshot"]

DROPPED_ENTRIES_MAX: Final = 200
"""The maximum number of bucket snapshot entries that one `DropSnapshot` command removes. All replicas must use the same value."""


def check_not_held(bucket: BucketPartition) -> None:
    """Raise `OperationAborted` if a new bucket snapshot blocks writes. It blocks them until all partitions have created it."""
    if bucket.snapshots and bucket.snapshots[-1].state == SnapshotState.HOLDING:
        raise OperationAborted(held_by_snapshot=bucket.snapshots[-1].id)


def begin_snapshot(state: CatalogState, bucket: BucketPartition, command: BeginSnapshot) -> Done:
    if snapshot_index(bucket, command.snapshot) is not None:
        return Done()
    check_not_held(bucket)
    existing = [row for row in bucket.snapshots if row.state != SnapshotState.DELETING]
    if command.name and any(row.name == command.name for row in existing):
        raise SnapshotAlreadyExists(snapshot_name=command.name)
    if len(existing) >= SNAPSHOTS_MAX:
        raise TooManySnapshots(snapshots_max=SNAPSHOTS_MAX)
    if bucket.snapshots and bucket.snapshots[-1].id > command.snapshot:
        raise OperationAborted(newer_snapshot=bucket.snapshots[-1].id)
    usage = bucket.usage
    row = SnapshotRow(
        command.snapshot,
        state.next_sequence(),
        int(SnapshotState.HOLDING if command.holds_writes else SnapshotState.READY),
        command.name,
        usage.objects,
        usage.size_bytes if usage.versions == usage.objects else None,
    )
    bucket.snapshots.append(row)
    state.put_snapshot(bucket, row)
    return Done()


def commit_snapshot(state: CatalogState, bucket: BucketPartition, command: CommitSnapshot) -> Done:
    index = snapshot_index(bucket, command.snapshot)
    if index is None or bucket.snapshots[index].state == SnapshotState.DELETING:
        raise NoSuchSnapshot
    _set_state(state, bucket, index, SnapshotState.READY)
    return Done()


def drop_snapshot(
    state: CatalogState, bucket: BucketPartition, command: DropSnapshot
) -> SnapshotDropped:
    index = snapshot_index(bucket, command.snapshot)
    if index is None:
        return SnapshotDropped(is_gone=True)
    if command.only_if_holding and bucket.snapshots[index].state == SnapshotState.READY:
        return SnapshotDropped(is_gone=False)
    _set_state(state, bucket, index, SnapshotState.DELETING)
    previous = newest_snapshot(bucket, command.snapshot)
    entries = state.entries_of_snapshot(bucket, command.snapshot, DROPPED_ENTRIES_MAX)
    for entry in entries:
        heir = None if previous is None else _inherited(state, bucket, entry, previous)
        count_retained(state, bucket, _keepers(state, bucket, entry), -1)
        state.remove_entry(bucket, entry)
        if heir is not None:
            state.put_entry(bucket, heir)
        wake_rewrite(state, bucket, entry)
        if keepers := _keepers(state, bucket, entry):
            count_retained(state, bucket, keepers, 1)
        elif entry.retired_id:
            release_kept(state, bucket, entry, command.at)
    if len(entries) == DROPPED_ENTRIES_MAX:
        return SnapshotDropped(is_gone=False)
    bucket.usage.snapshot_bytes -= bucket.snapshots.pop(index).retained_bytes
    state.remove_snapshot(bucket, command.snapshot)
    return SnapshotDropped(is_gone=True)


def _keepers(
    state: CatalogState, bucket: BucketPartition, entry: SnapshotEntry
) -> list[SnapshotEntry]:
    """Return all bucket snapshot entries for the same deleted version as `entry`. Empty if the version is still in the bucket.

    There can be several, because a version can become current again and then be recorded in another snapshot.
    """
    if not entry.retired_id:
        return []
    return state.entries_of_version(bucket, entry.key, entry.version_id, entry.retired_id)


def _inherited(
    state: CatalogState, bucket: BucketPartition, entry: SnapshotEntry, previous: SnapshotRow
) -> SnapshotEntry | None:
    """Return the entry to add to the older bucket snapshot `previous` when `entry` is removed, or None if none is needed.

    The added entry keeps the contents of `previous` unchanged, because a snapshot also reads the entries of newer snapshots.
    """
    if state.next_entry(bucket, entry.key, previous.id) != entry:
        return None
    if entry.sequence < previous.cut:
        return entry._replace(snapshot=previous.id)
    later = state.next_entry(bucket, entry.key, entry.snapshot + 1) or state.current(
        bucket, ObjectKey(entry.key)
    )
    would_appear = later is not None and later.sequence < previous.cut
    return SnapshotEntry(entry.key, previous.id, ABSENT) if would_appear else None


def _set_state(
    state: CatalogState, bucket: BucketPartition, index: int, new: SnapshotState
) -> None:
    if bucket.snapshots[index].state != new:
        bucket.snapshots[index] = bucket.snapshots[index]._replace(state=int(new))
        state.put_snapshot(bucket, bucket.snapshots[index])
