"""Retired versions: deleted or overwritten versions that are retained for point-in-time restore or a bucket snapshot. Pure.

A retired row keeps its inline bytes, its extent and its parts, and remains their only owner. It has an entry in the lifecycle
schedule, so the lifecycle job frees it when the restore window (`objstore.model.restore_window`) has passed. The window is
measured with a clock that ignores jumps of the system clock (`objstore.model.trusted_time`). Retired rows do not count as usage,
except that the bytes which snapshots retain count toward quotas.

A totals row counts the versions kept for restore, and holds the earliest time to which the partition can be restored. That time
is always accurate, because the command that frees a version also advances the time.

If only a snapshot needs a version, its row moves to a key with the prefix `KEPT` and keeps its retired version ID. The version is
freed when the last snapshot entry that refers to it is removed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.metadata.state_machine.charges import leave_charge
from objstore.metadata.state_machine.records import DueEntry, VersionRow, version_of, version_row
from objstore.metadata.state_machine.removal import release_data, version_unless_lost
from objstore.metadata.state_machine.snapshot_entries import entries_for, redirect_entries
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.buckets.settings import BucketSettings
from objstore.model.buckets.snapshots import SnapshotEntry
from objstore.model.errors import BucketNotEmpty, CorruptRecord
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import NULL_VERSION, CanonicalId, DataId, ObjectKey, VersionId, stamp_of
from objstore.model.objects import ObjectVersion
from objstore.model.restore_window import (
    KEPT,
    NEVER,
    RETIRED,
    TOTALS_KEY,
    object_key_of,
    parse_retired_id,
    parse_totals,
    retired_id,
    totals_text,
)

__all__ = [
    "arrival_after",
    "drop_totals",
    "expire_retired",
    "follow_window",
    "release_all",
    "release_kept",
    "retained_row",
    "retire",
    "retired_owner",
    "schedule_retired",
    "window_ms",
]

_KIND: Final = 3
"""The kind of lifecycle schedule entry that frees a deleted version when its point-in-time restore window ends."""
_LANE: Final = 0
_SCAN_ROWS: Final = 200
_RELEASED_MAX: Final = 1000
_BEFORE_ALL: Final = -(2**62)


class _Totals(NamedTuple):
    versions: int = 0
    size_bytes: int = 0
    complete_since: Instant = NEVER


def arrival_after(latest: VersionRow | None, at: Instant) -> Instant | None:
    """Return the local arrival time to store in a version written at `at`, or None if its Last-Modified is local time already.

    A replicated or imported version is dated by another store's clock. If the key's `latest` version is such a version and is
    dated `at` or later, the new Last-Modified derives from that clock too. The result is then `at`, but at least 1 ms after the
    arrival of `latest`.
    """
    if latest is None or latest.last_modified < at:
        return None
    try:
        arrived = version_of(latest).arrived
    except CorruptRecord:  # A damaged version must not prevent its replacement.
        return None
    return None if arrived is None else Instant(max(at, arrived + 1))


def follow_window(
    state: CatalogState, bucket: BucketPartition, before: BucketSettings | None, at: Instant
) -> None:
    """After a settings change, update the earliest time to which the bucket partition can be restored."""
    window = None if bucket.settings is None else bucket.settings.restore_window
    if window is None and not window_ms(before):
        return
    totals = _totals(state, bucket)
    since = NEVER
    if window is not None:
        since = max(window.since, totals.complete_since if window_ms(before) else at)
    _save_totals(state, bucket, totals._replace(complete_since=since))


def drop_totals(state: CatalogState, bucket: BucketPartition) -> None:
    """Remove the row that counts the versions kept for point-in-time restore, when a bucket partition is dropped."""
    if window_ms(bucket.settings):
        _save_totals(state, bucket, _Totals())


def retire(state: CatalogState, bucket: BucketPartition, row: VersionRow, at: Instant) -> bool:
    """Keep a deleted or overwritten version for point-in-time restore or a bucket snapshot. Return False if neither needs it."""
    has_window = bool(window_ms(bucket.settings))
    entries = entries_for(state, bucket, row)
    if not (has_window or entries):
        return False
    version = version_unless_lost(bucket, row)
    # A successor is dated at least 1 ms later. Retiring this version before then would make the key seem deleted in between.
    arrived = None if version is None else version.arrived
    retired_at = Instant(max(at, (arrived or row.last_modified) + 1))
    sequence = state.next_sequence()
    version_id = retired_id(retired_at, sequence, row.version_id)
    key = (RETIRED if has_window else KEPT) + row.key
    retired = _moved(row._replace(key=key, version_id=version_id, sequence=sequence), version)
    state.put_noncurrent(bucket, retired)
    redirect_entries(state, bucket, entries, version_id)
    if has_window:
        schedule_retired(state, bucket, retired)
        count, size, since = _totals(state, bucket)
        _save_totals(state, bucket, _Totals(count + 1, size + retired.size, since))
    return True


def _moved(row: VersionRow, version: ObjectVersion | None) -> VersionRow:
    """Re-encode the record of `row` so that it has the row's new key, version ID and sequence number.

    If the record is damaged (`version` is None), the row is returned unchanged, so that reading it still raises an error.
    """
    if version is None:
        return row
    moved = replace(version, key=row.key, version_id=row.version_id, sequence=row.sequence)
    return version_row(moved, row.inline_id)


def release_kept(
    state: CatalogState, bucket: BucketPartition, entry: SnapshotEntry, at: Instant
) -> None:
    """Free a deleted version after `entry`, the last bucket snapshot entry that referred to it, has been removed.

    A version that is still kept for point-in-time restore stays, but quotas no longer count it.
    """
    row = retained_row(state, bucket, entry)
    if row is None or not (bucket.charges or row.key.startswith(KEPT)):
        return
    version = version_unless_lost(bucket, row)
    if version is not None:
        leave_charge(state, bucket, version)
    if row.key.startswith(KEPT):
        state.remove_noncurrent(bucket, row)
        release_data(state, bucket, row, version, at)


def retained_row(
    state: CatalogState, bucket: BucketPartition, entry: SnapshotEntry
) -> VersionRow | None:
    """Return the row that keeps the version of a snapshot entry since it has left the bucket."""
    keys = (ObjectKey(space + entry.key) for space in (KEPT, RETIRED))
    rows = (state.noncurrent(bucket, key, VersionId(entry.retired_id)) for key in keys)
    return next(filter(None, rows), None)


def schedule_retired(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    """Schedule the freeing of a deleted version at the time when it leaves the point-in-time restore window."""
    entry = DueEntry(ObjectKey(row.key), _KIND, row.version_id, _LANE, _end(bucket, row))
    state.put_due(bucket, entry)


def expire_retired(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, entry_id: str, now: Instant
) -> None:
    """Release a deleted version if it has left the point-in-time restore window at `now`. Otherwise reschedule its release."""
    row = state.noncurrent(bucket, key, VersionId(entry_id))
    if row is None:
        state.remove_due(bucket, key, _KIND, entry_id)
    elif _end(bucket, row) > now:
        schedule_retired(state, bucket, row)
    else:
        _release(state, bucket, row, version_unless_lost(bucket, row), now)


def release_all(state: CatalogState, bucket: BucketPartition, at: Instant) -> None:
    """Before a bucket is deleted, free all versions that are kept for point-in-time restore.

    Raises `BucketNotEmpty` instead if there are more than 1,000, or if there are any and the bucket still has a restore window.
    """
    count = 0 if bucket.settings is None else _totals(state, bucket).versions
    if not count:
        return
    if window_ms(bucket.settings) or count > _RELEASED_MAX:
        raise BucketNotEmpty(retired_versions=count)
    rows = state.scan_noncurrent(bucket, None, count)
    for row, version in [
        (row, version_unless_lost(bucket, row)) for row in rows if row.key.startswith(RETIRED)
    ]:
        _release(state, bucket, row, version, at)


def retired_owner(
    state: CatalogState,
    bucket: BucketPartition,
    key: ObjectKey,
    data_ids: Sequence[DataId],
    named: VersionRow | None,
) -> VersionRow | None:
    """Return the deleted or overwritten version of `key` that owns an extent in `data_ids`, or None if there is none.

    Repairs and migrations use this to find a version that is now kept only for restore or a bucket snapshot. `named` is the row
    that the caller found by key and version ID, if any. If that row still owns the extent, the result is None.
    """

    def is_owner(row: VersionRow) -> bool:
        return any(bytes(data_id) in row.record for data_id in data_ids)

    if (bucket.settings is None and not bucket.snapshots) or (
        named is not None and is_owner(named)
    ):
        return None
    keys = [ObjectKey(space + object_key_of(key)) for space in (RETIRED, KEPT)]
    # A key can have any number of retired versions. The owner is usually among the first that were retired after its write.
    for each in keys:
        first = _last_retired_before(state, bucket, each, stamp_of(data_ids[0]))
        likely = islice(_retired_rows(state, bucket, each, first), _SCAN_ROWS)
        if (found := next(filter(is_owner, likely), None)) is not None:
            return found
    rows = (row for each in keys for row in _retired_rows(state, bucket, each, _BEFORE_ALL))
    return next(filter(is_owner, rows), None)


def _last_retired_before(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, at: Instant
) -> int:
    """Bisect the rows under a reserved key for the sequence number after which they were retired at `at` or later.

    The result is an estimate, because the clocks of the gateways can differ.
    """
    newest = state.newest_noncurrent(bucket, key)
    low, high = 0, 0 if newest is None else newest.sequence
    while high - low > _SCAN_ROWS // 2:
        middle = (low + high) // 2
        rows = state.scan_noncurrent(bucket, (key, middle), 1)
        # Comparing the text tolerates a damaged ID. Times have 13 digits until the year 2286.
        low, high = (middle, high) if rows and rows[0].version_id < str(at) else (low, middle)
    return low


def _retired_rows(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, sequence: int
) -> Iterator[VersionRow]:
    if state.newest_noncurrent(bucket, key) is None:
        return
    while rows := state.scan_noncurrent(bucket, (key, sequence), _SCAN_ROWS):
        yield from (row for row in rows if row.key == key)
        if rows[-1].key != key:
            return
        sequence = rows[-1].sequence


def window_ms(settings: BucketSettings | None) -> int:
    """Return the length of a bucket's point-in-time restore window, or 0 if it has none."""
    window = None if settings is None else settings.restore_window
    return 0 if window is None else window.seconds * MS_PER_SECOND


def _end(bucket: BucketPartition, row: VersionRow) -> Instant:
    length_ms = window_ms(bucket.settings)
    return Instant(length_ms and parse_retired_id(row.version_id)[0] + length_ms)


def _release(
    state: CatalogState,
    bucket: BucketPartition,
    row: VersionRow,
    version: ObjectVersion | None,
    at: Instant,
) -> None:
    state.remove_noncurrent(bucket, row)
    state.remove_due(bucket, ObjectKey(row.key), _KIND, row.version_id)
    key, (retired_at, original) = object_key_of(row.key), parse_retired_id(row.version_id)
    if bucket.snapshots and state.entries_of_version(bucket, key, original, row.version_id):
        state.put_noncurrent(bucket, _moved(row._replace(key=KEPT + key), version))
    else:
        release_data(state, bucket, row, version, at)
    count, size, since = _totals(state, bucket)
    since = max(since, retired_at)
    _save_totals(state, bucket, _Totals(count - 1, size - row.size, since))


def _totals(state: CatalogState, bucket: BucketPartition) -> _Totals:
    row = state.noncurrent(bucket, TOTALS_KEY, NULL_VERSION)
    if row is None:
        return _Totals()
    return _Totals(*parse_totals(row.etag), Instant(row.last_modified))


def _save_totals(state: CatalogState, bucket: BucketPartition, totals: _Totals) -> None:
    """Store the count and size of the versions kept for point-in-time restore.

    The row is a delete marker under the reserved key `TOTALS_KEY`, so that the service layer can read it with a version listing.
    """
    count, size, since = totals
    etag = totals_text(count, size)
    marker = ObjectVersion(
        TOTALS_KEY, NULL_VERSION, since, CanonicalId(""), is_delete_marker=True, etag=etag
    )
    if totals == _Totals():
        state.remove_noncurrent(bucket, version_row(marker, None))
    else:
        state.put_noncurrent(bucket, version_row(marker, None))
