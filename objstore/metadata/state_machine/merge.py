"""Insertion of an imported or replicated object version into the version history of its key. Pure.

A history is ordered by (last-modified time, version ID). Local writes fit that order, because each is dated after the newest
version of its key. Rows are stored by sequence number, so a version that belongs in the middle needs a free number there.

Renumbering only ever lowers sequence numbers. The orphan sweep scans a key's versions from the highest number down, so it would
miss a row that moved up into the range that it has already scanned.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from objstore.metadata.state_machine.changes import record_change
from objstore.metadata.state_machine.commands import MergeVersion, Written
from objstore.metadata.state_machine.due import KeySchedule
from objstore.metadata.state_machine.encryption import check_encryption
from objstore.metadata.state_machine.object_lock import check_lockable, with_default_retention
from objstore.metadata.state_machine.objects import (
    _finish,
    _release_version,
    check_fence,
    check_quota,
    has_lost_shards,
    is_same_write,
    key_text,
    remove_current,
)
from objstore.metadata.state_machine.origin import with_destinations
from objstore.metadata.state_machine.records import (
    EMPTY_INLINE,
    RepairItem,
    VersionRow,
    version_of,
    version_row,
)
from objstore.metadata.state_machine.removal import removable_version
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.metadata.state_machine.tombstones import find_tombstone, is_in_force
from objstore.model.buckets.replication import is_small
from objstore.model.changes import Actor, Cause
from objstore.model.errors import BadRequestError, NoSuchVersion, ObjectLocked
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.merge import NO_ORIGIN, REPLICA_ORIGIN, Stamps, retention_rank
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId
from objstore.model.object_lock import ObjectLock, is_protected, may_replace
from objstore.model.objects import ObjectVersion, Versioning

__all__ = ["find_row", "merge_version", "store_row"]

_SPACING: Final = 2**24
"""The gap that renumbering leaves between the sequence numbers of a key's versions, so that imported versions fit in between."""
_STEP: Final = 2**10
_NO_LOCK: Final = ObjectLock()
_DELETED: Final = (
    "This site has deleted the version. It rejects replicas of it until an hour after the deletion "
    "has reached its destinations."
)


def merge_version(state: CatalogState, bucket: BucketPartition, command: MergeVersion) -> Written:
    """Insert an imported or replicated version or delete marker into the version history of its key.

    If the version already exists, only its tags and object lock settings are merged, and the duplicate data is freed.
    """
    version = command.version
    is_null = version.version_id == NULL_VERSION
    if bucket.versioning is Versioning.UNSET and (version.is_delete_marker or not is_null):
        raise BadRequestError("Enable versioning on the bucket to store versions with their IDs.")
    if version.last_modified > command.at + MS_PER_DAY:
        raise BadRequestError("The version is dated more than a day ahead. Check the clocks.")
    row = find_row(state, bucket, version.key, version.version_id)
    # Every store has its own null version of a key. The later one replaces the earlier one.
    theirs = version.last_modified, version.etag
    if row is None or (is_null and theirs > (row.last_modified, row.etag)):
        tombstone = find_tombstone(state, bucket, version.key, version.version_id)
        is_revived = False
        if tombstone is not None and (version.origin or NO_ORIGIN).is_replica:
            is_revived = is_in_force(bucket, tombstone, command.at)
            command = _revival(command, tombstone) if is_revived else command
        if command.is_update:
            raise NoSuchVersion(key=key_text(version.key), version_id=version.version_id)
        row = _insert(state, bucket, command, row, is_revived=is_revived)
        if tombstone is not None:
            state.remove_tombstone(bucket, version.key, version.version_id)
        return _written(bucket, row)
    if not is_null or theirs == (row.last_modified, row.etag):
        _merge_attributes(state, bucket, command, row)
    body = version.body
    if body.upload_id is not None:
        state.remove_parts(bucket, body.upload_id, numbers=None, since=command.at)
    elif body.extent is not None and not is_same_write(row.record, body):
        state.add_garbage(body.extent, command.at)
    return _written(bucket, row)


def find_row(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, version_id: VersionId
) -> VersionRow | None:
    current = state.current(bucket, key)
    if current is not None and current.version_id == version_id:
        return current
    return state.noncurrent(bucket, key, version_id) if _has_noncurrents(bucket) else None


def store_row(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    current = state.current(bucket, ObjectKey(row.key))
    if current is not None and current.version_id == row.version_id:
        state.put_current(bucket, row)
    else:
        state.put_noncurrent(bucket, row)


def _has_noncurrents(bucket: BucketPartition) -> bool:
    return bool(bucket.usage.delete_markers) or bucket.usage.versions != bucket.usage.objects


def _written(bucket: BucketPartition, row: VersionRow) -> Written:
    last_modified = Instant(row.last_modified)
    return Written(VersionId(row.version_id), last_modified, bucket.versioning, row.sequence)


def _merge_attributes(
    state: CatalogState, bucket: BucketPartition, command: MergeVersion, row: VersionRow
) -> None:
    other = command.version
    if row.is_delete_marker or (other.origin or NO_ORIGIN).stamps == NO_ORIGIN.stamps:
        return
    stored = version_of(row)
    merged = _with_later_attributes(stored, other)
    old, new = (stored.lock or _NO_LOCK).retention, (merged.lock or _NO_LOCK).retention
    now, bypasses = command.trusted_at or Instant(0), command.bypass_governance
    if not may_replace(old, new, now, bypass_governance=bypasses):
        raise ObjectLocked
    if merged.lock is not None:
        check_lockable(bucket)
    if merged == stored:
        return
    if not (other.origin or NO_ORIGIN).is_replica:
        merged = with_destinations(bucket, merged)
    before, after = (stored.origin or NO_ORIGIN).stamps, (merged.origin or NO_ORIGIN).stamps
    cause = Cause.LEGAL_HOLD if after.legal_hold != before.legal_hold else Cause.RETENTION
    if merged.tags != stored.tags or merged.lock == stored.lock:
        cause = Cause.TAGS if merged.tags else Cause.TAGS_DELETE
    changed = version_row(merged, row.inline_id)
    store_row(state, bucket, changed)
    is_current = state.current(bucket, other.key) == changed
    _record(state, bucket, command, cause, changed, is_current=is_current)


def _with_later_attributes(stored: ObjectVersion, other: ObjectVersion) -> ObjectVersion:
    """Merge tags, legal hold and retention by last-writer-wins. Equal timestamps are resolved by comparing the values."""
    theirs = (other.origin or NO_ORIGIN).stamps
    origin = stored.origin or NO_ORIGIN
    ours, lock, other_lock = origin.stamps, stored.lock or _NO_LOCK, other.lock or _NO_LOCK
    tags_at, tags = ours.tags, stored.tags
    if theirs.tags and (theirs.tags, other.tags) > (tags_at, tags):
        tags_at, tags = theirs.tags, other.tags
    hold_at, hold = ours.legal_hold, lock.legal_hold
    if theirs.legal_hold and (theirs.legal_hold, bool(other_lock.legal_hold)) > (
        hold_at,
        bool(hold),
    ):
        hold_at, hold = theirs.legal_hold, other_lock.legal_hold
    retention_at, retention = ours.retention, lock.retention
    rank = retention_rank(other_lock.retention, theirs.retention)
    if theirs.retention and rank > retention_rank(retention, retention_at):
        retention_at, retention = theirs.retention, other_lock.retention
    new_lock = None if retention is None and hold is None else ObjectLock(retention, hold)
    origin = replace(origin, stamps=Stamps(tags_at, retention_at, hold_at))
    return replace(stored, tags=tags, lock=new_lock, origin=origin)


def _revival(command: MergeVersion, tombstone: ObjectVersion) -> MergeVersion:
    """Return the command that re-creates a locally deleted version from the copy that another site has replicated back.

    Only a version under object lock is re-created. Raises `BadRequestError` if the copy has no lock in force, or if this site
    released that lock before it deleted the version.
    """
    merged = _with_later_attributes(command.version, tombstone)
    # A large replica is streamed without change timestamps. The update sent before it has them, and has passed this check.
    judged = merged if is_small(merged) else command.version
    if not is_protected(judged.lock, command.at):
        raise BadRequestError(_DELETED)
    return replace(command, version=merged)


def _record(
    state: CatalogState,
    bucket: BucketPartition,
    command: MergeVersion,
    cause: Cause,
    row: VersionRow,
    *,
    is_current: bool,
) -> None:
    """Append an imported or replicated version to the change log. A replicated one is marked, so that it is not sent back."""
    if bucket.log is None:
        return
    if (command.version.origin or NO_ORIGIN).is_replica:
        command = replace(command, actor=replace(command.actor or Actor(), origin=REPLICA_ORIGIN))
    record_change(state, bucket, command, cause, row, is_current=is_current)


def _insert(
    state: CatalogState,
    bucket: BucketPartition,
    command: MergeVersion,
    replaced: VersionRow | None,
    *,
    is_revived: bool,
) -> VersionRow:
    """Insert the command's version into its key's history, in place of the row `replaced` if given. Return the new row.

    `is_revived` means that this site had deleted the version and now re-creates it. The version is then replicated like a local
    write, because a replication destination may already have applied the deletion.
    """
    version = _admitted(state, bucket, command, replaced)
    if is_revived or not (version.origin or NO_ORIGIN).is_replica:
        version = with_destinations(bucket, version)
    key, body = version.key, version.body
    lost = None if replaced is None else removable_version(bucket, replaced, command.trusted_at)
    newer, older = _neighbors(state, bucket, version)
    # A damaged record fails the command here, before its first write.
    moves = _respaced(state, bucket, key) if _is_tight(newer, older) else []
    # Writes begin here.
    current = state.current(bucket, key)
    if current is not None and newer is None:
        remove_current(state, bucket, current)
        state.put_noncurrent(bucket, current)
    for before, after in moves:
        state.remove_noncurrent(bucket, before)
        state.put_noncurrent(bucket, after)
        newer, older, replaced = (
            after if row == before else row for row in (newer, older, replaced)
        )
    if replaced is not None:
        state.remove_noncurrent(bucket, replaced)
        _release_version(state, bucket, replaced, lost, command.at)
    inline = body.data
    final = replace(
        version,
        sequence=_sequence(state, newer, older),
        body=EMPTY_INLINE if inline else body,
        arrived=command.at,
    )
    row = version_row(final, state.add_inline(inline) if inline else None)
    _add(state, bucket, row, is_latest=newer is None)
    _finish(state, bucket, key)
    cause = Cause.COMPLETE if body.upload_id is not None else Cause.PUT
    cause = Cause.MARKER if row.is_delete_marker else cause
    record = record_change if is_revived else _record
    record(state, bucket, command, cause, row, is_current=newer is None)
    if body.extent is not None and has_lost_shards(body.extent):
        item = RepairItem(command.at, bucket.bucket_id, key, version.version_id, None, body.extent)
        state.put_repair(bucket, item)
    _reschedule(state, bucket, version, moves, older)
    return row


def _admitted(
    state: CatalogState, bucket: BucketPartition, command: MergeVersion, replaced: VersionRow | None
) -> ObjectVersion:
    """Validate an imported or replicated version like any new object, and return it with the default retention applied."""
    version = command.version
    if version.is_delete_marker:
        return version
    if version.body.extent is not None:
        check_fence(state, version.body.extent)
    # A multipart upload's encryption was checked when it was created, and its parts already count toward the quota.
    is_upload = version.body.upload_id is not None
    if not is_upload:
        check_encryption(bucket.settings, version.encryption)
    if command.quota is not None:
        check_quota(state, command.quota, bucket, 0 if is_upload else version.size, replaced)
    defaulted = with_default_retention(bucket, version, version.last_modified)
    return version if (version.origin or NO_ORIGIN).stamps.retention else defaulted


def _add(state: CatalogState, bucket: BucketPartition, row: VersionRow, *, is_latest: bool) -> None:
    usage = bucket.usage
    if row.is_delete_marker:
        usage.delete_markers += 1
    else:
        usage.versions += 1
        usage.size_bytes += row.size
    if is_latest and not row.is_delete_marker:
        usage.objects += 1
        state.put_current(bucket, row)
    else:
        state.put_noncurrent(bucket, row)


def _neighbors(
    state: CatalogState, bucket: BucketPartition, version: ObjectVersion
) -> tuple[VersionRow | None, VersionRow | None]:
    """Return the rows of the same object key that are just newer and just older than a version. Either may be None."""
    position = version.last_modified, version.version_id
    current = state.current(bucket, version.key)
    if current is not None and (current.last_modified, current.version_id) <= position:
        return None, current
    newer, limit = current, 4
    while _has_noncurrents(bucket):
        rows = state.newest_noncurrents(bucket, version.key, limit)
        for row in rows:
            if (row.last_modified, row.version_id) <= position:
                return newer, row
            newer = row if newer is None or row.sequence < newer.sequence else newer
        if len(rows) < limit:
            break
        limit *= 8
    return newer, None


def _is_tight(newer: VersionRow | None, older: VersionRow | None) -> bool:
    return newer is not None and older is not None and newer.sequence - older.sequence == 1


def _sequence(state: CatalogState, newer: VersionRow | None, older: VersionRow | None) -> int:
    if newer is None:
        return state.next_sequence()
    if older is None:
        return newer.sequence - _SPACING
    # Versions mostly arrive oldest first, so most of the gap is left above the new one.
    return older.sequence + min(_STEP, (newer.sequence - older.sequence) // 2)


def _respaced(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey
) -> list[tuple[VersionRow, VersionRow]]:
    """Plan a renumbering of a key's versions that leaves gaps for insertions. Return (old row, new row) pairs, oldest first."""
    current = state.current(bucket, key)
    above = None if current is None else current.sequence
    moves = []
    for row in state.newest_noncurrents(bucket, key, 2**62):
        above = row.sequence if above is None else min(row.sequence, above - _SPACING)
        if above != row.sequence:
            moved = replace(version_of(row), sequence=above)
            moves.append((row, version_row(moved, row.inline_id)))
    return moves[::-1]


def _reschedule(
    state: CatalogState,
    bucket: BucketPartition,
    version: ObjectVersion,
    moves: Sequence[tuple[VersionRow, VersionRow]],
    older: VersionRow | None,
) -> None:
    """After a version was inserted, reschedule the lifecycle checks of its predecessor and of any renumbered versions."""
    schedule = KeySchedule(state, bucket, version.key)
    if schedule.rules is not None:
        for row in (*(after for _, after in moves), older):
            if row is not None and row.version_id != version.version_id:
                schedule.schedule_version(row)
