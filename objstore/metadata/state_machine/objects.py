"""Commands on object versions. Pure.

Versions are stored in two tables, so that a listing of current objects scans nothing else:
    `objects`    the current version of a key, unless it is a delete marker
    `versions`   all others: noncurrent objects, and delete markers, current or not

Invariant: a row in `objects` has the largest sequence number of its key. If there is no such row, the newest row in `versions` is
a delete marker, or the key has no versions.

Each command reads, then validates (conditions, and that records decode), and only then writes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from objstore.metadata.state_machine.changes import record_change
from objstore.metadata.state_machine.charges import is_shared, join_charge, leave_charge
from objstore.metadata.state_machine.commands import (
    CompleteUpload,
    Deleted,
    DeleteKey,
    DeleteVersion,
    PutVersion,
    SetLegalHold,
    SetRetention,
    SetTags,
    UpdateAttributes,
    Written,
)
from objstore.metadata.state_machine.encryption import check_encryption
from objstore.metadata.state_machine.object_lock import (
    changed_lock,
    with_default_retention,
)
from objstore.metadata.state_machine.origin import with_destinations, with_stamps
from objstore.metadata.state_machine.records import (
    EMPTY_INLINE,
    RepairItem,
    VersionRow,
    version_of,
    version_row,
)
from objstore.metadata.state_machine.removal import release_data, removable_version
from objstore.metadata.state_machine.retired import arrival_after, retire
from objstore.metadata.state_machine.snapshot_entries import (
    entries_for,
    hide_promoted,
    may_be_in_snapshot,
    record_replaced,
)
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.metadata.state_machine.tombstones import save_tombstone, tombstone_for
from objstore.model.changes import Cause
from objstore.model.errors import (
    DeleteMarkerNotAllowed,
    NoSuchKey,
    NoSuchVersion,
    OperationAborted,
    PreconditionFailed,
    QuotaExceeded,
)
from objstore.model.instant import Instant
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId, stamp_of
from objstore.model.objects import (
    Body,
    Conditions,
    Extent,
    ObjectAttributes,
    ObjectVersion,
    Quota,
    Versioning,
)

__all__ = [
    "check_conditions",
    "check_fence",
    "check_upload_quota",
    "delete_key",
    "delete_version",
    "has_lost_shards",
    "install",
    "is_same_write",
    "key_text",
    "may_stay_counted",
    "put_version",
    "remove_current",
    "set_lock",
    "set_tags",
    "update_attributes",
]

NOTHING_DELETED: Final = Deleted(found=False, is_delete_marker=False, version_id=None)
replace = msgspec.structs.replace


def put_version(state: CatalogState, bucket: BucketPartition, command: PutVersion) -> Written:
    """Write an object if its preconditions hold (s3 rules 4.5, 4.15)."""
    version = command.version
    if version.body.extent is not None:
        check_fence(state, version.body.extent)
    current = state.current(bucket, version.key)
    if current is not None and is_same_write(current.record, version.body):
        last_modified = Instant(current.last_modified)
        return Written(
            VersionId(current.version_id), last_modified, bucket.versioning, current.sequence
        )
    if bucket.settings is not None:
        check_encryption(bucket.settings, version.encryption)
    check_conditions(command.conditions, current, version.key)
    if command.quota is not None:
        replaced = _replaced_null(state, bucket, version.key, current)
        check_quota(state, command.quota, bucket, 0 if version.charge else version.size, replaced)
    return install(state, bucket, command, version, current=current)


def is_same_write(record: bytes, body: Body) -> bool:
    """Return whether a stored record already refers to the extent in `body`, which means that the write is a replay.

    The undecoded record is searched for the extent's random 16-byte data ID, so that a damaged record cannot fail the write.
    """
    return body.extent is not None and bytes(body.extent.data_id) in record


def check_conditions(conditions: Conditions, current: VersionRow | None, key: ObjectKey) -> None:
    """Evaluate the preconditions of a conditional write against the current version, and raise if one fails (s3 rule 4.5.3)."""
    if conditions.if_none_match and current is not None:
        raise PreconditionFailed(condition="If-None-Match")
    if conditions.if_match is not None:
        if current is None:
            raise NoSuchKey(key=key_text(key))
        if conditions.if_match not in {"*", current.etag}:
            raise PreconditionFailed(condition="If-Match")
    expected = conditions.if_sequence
    if expected is not None and (current is None or current.sequence != expected):
        raise PreconditionFailed(condition="If-Match")


def check_quota(
    state: CatalogState,
    quota: Quota,
    bucket: BucketPartition,
    added_bytes: int,
    replaced: VersionRow | None,
) -> None:
    """Reject a write that would exceed the bucket's quota. A write that does not increase usage is always allowed."""
    usage = bucket.usage
    is_kept = replaced is None or may_stay_counted(state, bucket, replaced)
    growth = added_bytes - (0 if replaced is None or is_kept else replaced.size)
    limit = quota.bytes_max
    if limit is not None and growth > 0 and usage.freeze().used_bytes + growth > limit:
        raise QuotaExceeded(bytes_max=limit)
    is_new = replaced is None or bool(replaced.is_delete_marker)
    limit = quota.objects_max
    if limit is not None and is_new and usage.versions >= limit:
        raise QuotaExceeded(objects_max=limit)


def may_stay_counted(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> bool:
    """Return whether quotas may still count the bytes of a version after its removal."""
    return may_be_in_snapshot(bucket, row) or is_shared(state, bucket, row)


def check_upload_quota(
    state: CatalogState,
    bucket: BucketPartition,
    command: CompleteUpload,
    current: VersionRow | None,
) -> None:
    """Check the quota when a multipart upload completes. Only the object count can grow: the parts' bytes are already counted."""
    if command.quota is not None:
        replaced = _replaced_null(state, bucket, command.key, current)
        check_quota(state, command.quota, bucket, 0, replaced)


def install(
    state: CatalogState,
    bucket: BucketPartition,
    command: PutVersion | CompleteUpload,
    version: ObjectVersion,
    *,
    current: VersionRow | None,
) -> Written:
    """Store `version` as its key's current version, and make the previous current version noncurrent.

    Unless versioning is enabled, the key's null version is deleted, because the new version takes its ID.
    """
    at = command.at
    if bucket.settings is not None or version.lock is not None:
        version = with_default_retention(bucket, version, max(at, command.trusted_at or at))
        version = with_destinations(bucket, version)
    key = version.key
    version_id = version.version_id if bucket.versioning is Versioning.ENABLED else NULL_VERSION
    latest = current or _current_marker(state, bucket, key)
    replaced = _replaced_null(state, bucket, key, current)
    removed = None if replaced is None else removable_version(bucket, replaced)
    # Writes begin here.
    if version.charge is not None:
        join_charge(state, bucket, version.charge, version.size)
    sequence = state.next_sequence()
    last_modified = _after(latest, at)
    body = version.body
    inline = body.data
    final = replace(
        version,
        version_id=version_id,
        last_modified=last_modified,
        sequence=sequence,
        body=EMPTY_INLINE if inline else body,
        arrived=None if last_modified == at else arrival_after(latest, at),
    )
    if bucket.snapshots and current is not None:
        record_replaced(state, bucket, current)
    if current is not None and current is not replaced:
        state.put_noncurrent(bucket, current)
    if replaced is not None:
        _release_version(state, bucket, replaced, removed, at)
        if replaced is not current:
            state.remove_noncurrent(bucket, replaced)
    row = version_row(final, state.add_inline(inline) if inline else None)
    state.put_current(bucket, row)
    if bucket.log is not None:
        cause = Cause.COMPLETE if type(command) is CompleteUpload else Cause.PUT
        record_change(state, bucket, command, cause, row, is_current=True, written=final)
    usage = bucket.usage
    usage.objects += current is None
    usage.versions += 1
    usage.size_bytes += version.size
    _finish(state, bucket, key)
    if body.extent is not None and has_lost_shards(body.extent):
        item = RepairItem(at, bucket.bucket_id, key, version_id, None, body.extent)
        state.put_repair(bucket, item)
    return Written(
        version_id=version_id,
        last_modified=last_modified,
        versioning=bucket.versioning,
        sequence=sequence,
    )


def delete_key(state: CatalogState, bucket: BucketPartition, command: DeleteKey) -> Deleted:
    """Delete without a version ID: remove the object, or add a delete marker (s3 rules 4.14.2, 4.15.3, 4.15.4)."""
    key = command.key
    current = state.current(bucket, key)
    check_conditions(command.conditions, current, key)
    if bucket.versioning is not Versioning.UNSET:
        return _add_marker(state, bucket, command, current)
    if current is None:
        return NOTHING_DELETED
    removed = removable_version(bucket, current)
    remove_current(state, bucket, current)
    _release_version(state, bucket, current, removed, command.at)
    _finish(state, bucket, key)
    record_change(state, bucket, command, Cause.DELETE, current, is_current=True)
    return Deleted(found=True, is_delete_marker=False, version_id=None)


def _add_marker(
    state: CatalogState, bucket: BucketPartition, command: DeleteKey, current: VersionRow | None
) -> Deleted:
    key = command.key
    is_enabled = bucket.versioning is Versioning.ENABLED
    version_id = command.marker.version_id if is_enabled else NULL_VERSION
    latest = current or _current_marker(state, bucket, key)
    replaced = _replaced_null(state, bucket, key, current)
    removed = None if replaced is None else removable_version(bucket, replaced)
    # Writes begin here.
    marker = replace(
        command.marker,
        version_id=version_id,
        last_modified=_after(latest, command.at),
        sequence=state.next_sequence(),
        is_delete_marker=True,
        arrived=arrival_after(latest, command.at),
    )
    if current is not None:
        remove_current(state, bucket, current)
        if current is not replaced:
            state.put_noncurrent(bucket, current)
    if replaced is not None:
        _release_version(state, bucket, replaced, removed, command.at)
        if replaced is not current:
            state.remove_noncurrent(bucket, replaced)
    row = version_row(with_destinations(bucket, marker), None)
    state.put_noncurrent(bucket, row)
    record_change(state, bucket, command, Cause.MARKER, row, is_current=True)
    bucket.usage.delete_markers += 1
    _finish(state, bucket, key)
    return Deleted(found=current is not None, is_delete_marker=True, version_id=version_id)


def delete_version(state: CatalogState, bucket: BucketPartition, command: DeleteVersion) -> Deleted:
    """Permanently delete one version. If it was the current one, the newest remaining version becomes current."""
    key = command.key
    current = state.current(bucket, key)
    is_current = current is not None and current.version_id == command.version_id
    row = current if is_current else state.noncurrent(bucket, key, command.version_id)
    if row is None:
        # A replicated deletion can arrive before the version that it deletes.
        is_replicated = command.actor is not None and command.actor.origin
        if is_replicated and (tombstone := tombstone_for(state, bucket, command, None)):
            save_tombstone(state, bucket, tombstone, command.at)
        return NOTHING_DELETED
    if command.etag is not None and command.etag != row.etag:
        raise PreconditionFailed(condition="If-Match")
    removed = removable_version(
        bucket, row, command.trusted_at, bypass_governance=command.bypass_governance
    )
    # Writes begin here.
    if bucket.log is not None:
        if tombstone := tombstone_for(state, bucket, command, removed):
            save_tombstone(state, bucket, tombstone, command.at)
        latest = current or _current_marker(state, bucket, key)
        record_change(state, bucket, command, Cause.DELETE, row, is_current=latest == row)
    if is_current:
        remove_current(state, bucket, row)
    else:
        state.remove_noncurrent(bucket, row)
    _release_version(state, bucket, row, removed, command.at)
    if is_current or current is None:
        _promote(state, bucket, key)
        _finish(state, bucket, key)
    else:
        state.save_bucket(bucket)
    return Deleted(
        found=True, is_delete_marker=bool(row.is_delete_marker), version_id=command.version_id
    )


def set_tags(state: CatalogState, bucket: BucketPartition, command: SetTags) -> Written:
    """Replace the ACL of a version if the command has one, and otherwise its tags."""
    changes = {"tags": command.tags} if command.acl is None else {"acl": command.acl}
    return _update(state, bucket, command, changes)


def update_attributes(
    state: CatalogState, bucket: BucketPartition, command: UpdateAttributes
) -> Written:
    values = ((name, getattr(command, name, None)) for name in ObjectAttributes.__struct_fields__)
    changes = {name: value for name, value in values if value is not None}
    return _update(state, bucket, command, changes)


def set_lock(
    state: CatalogState, bucket: BucketPartition, command: SetRetention | SetLegalHold
) -> Written:
    row, _ = _find(state, bucket, command.key, command.version_id)
    lock = changed_lock(bucket, version_of(row).lock, command)
    return _update(state, bucket, command, {"lock": lock})


def _update(
    state: CatalogState,
    bucket: BucketPartition,
    command: SetTags | UpdateAttributes | SetRetention | SetLegalHold,
    changes: Mapping[str, object],
) -> Written:
    """Apply `changes` (attribute name to new value) to an object version. Its ETag and Last-Modified stay the same."""
    row, is_current = _find(state, bucket, command.key, command.version_id)
    stored = version_of(row)
    version = with_stamps(bucket, stored, replace(stored, **changes), command.at)
    changed = version_row(version, row.inline_id)
    if is_current:
        state.put_current(bucket, changed)
    else:
        state.put_noncurrent(bucket, changed)
    if bucket.log is not None:
        record_change(state, bucket, command, _cause_of(command), changed, is_current=is_current)
    return Written(
        version_id=version.version_id,
        last_modified=version.last_modified,
        versioning=bucket.versioning,
        sequence=version.sequence,
    )


def _cause_of(command: SetTags | UpdateAttributes | SetRetention | SetLegalHold) -> Cause:
    if isinstance(command, SetRetention | SetLegalHold):
        return Cause.RETENTION if isinstance(command, SetRetention) else Cause.LEGAL_HOLD
    if command.acl is not None:
        return Cause.ACL
    if command.tags is None:
        return Cause.TRANSITION
    return Cause.TAGS if command.tags else Cause.TAGS_DELETE


def check_fence(state: CatalogState, extent: Extent) -> None:
    """Reject an extent that is older than the cutoff time of the orphan sweep, because the sweep may have deleted its data."""
    if stamp_of(extent.data_id) < state.fence:
        raise OperationAborted("the data is older than the garbage collection fence")


def has_lost_shards(extent: Extent) -> bool:
    return any(shard.drive is None for shard in extent.misplaced)


def key_text(key: ObjectKey) -> str:
    return key.decode("utf-8", "replace")


def _find(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, version_id: VersionId | None
) -> tuple[VersionRow, bool]:
    current = state.current(bucket, key)
    if current is not None and version_id in {None, current.version_id}:
        return current, True
    if version_id is None:
        raise NoSuchKey(key=key_text(key))
    row = state.noncurrent(bucket, key, version_id)
    if row is None:
        raise NoSuchVersion(key=key_text(key), version_id=version_id)
    if row.is_delete_marker:
        raise DeleteMarkerNotAllowed(resource_type="DeleteMarker")
    return row, False


def _current_marker(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey
) -> VersionRow | None:
    if not bucket.usage.delete_markers:
        return None
    return state.newest_noncurrent(bucket, key)


def _replaced_null(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, current: VersionRow | None
) -> VersionRow | None:
    """Return the null version that a write replaces when versioning is not enabled (s3 rule 4.15.3)."""
    if bucket.versioning is Versioning.ENABLED:
        return None
    if current is not None and current.version_id == NULL_VERSION:
        return current
    if bucket.versioning is Versioning.UNSET:
        return None
    return state.noncurrent(bucket, key, NULL_VERSION)


def _after(latest: VersionRow | None, at: Instant) -> Instant:
    """Return a new version's Last-Modified: the write time `at`, but at least 1 ms after that of the key's `latest` version."""
    return at if latest is None or latest.last_modified < at else Instant(latest.last_modified + 1)


def remove_current(state: CatalogState, bucket: BucketPartition, row: VersionRow) -> None:
    """Remove a key's current version from the table `objects`. The caller then stores it as noncurrent or deletes it."""
    if bucket.snapshots:
        record_replaced(state, bucket, row)
    state.remove_current(bucket, ObjectKey(row.key))
    bucket.usage.objects -= 1


def _release_version(
    state: CatalogState,
    bucket: BucketPartition,
    row: VersionRow,
    version: ObjectVersion | None,
    at: Instant,
) -> None:
    """Subtract a deleted version from the bucket's usage, and free its data unless it is kept for restore or a bucket snapshot.

    `version` is `row` decoded, or None if the record is damaged. The usage is taken from `version` if possible, because the
    columns of `row` have no checksum.
    """
    usage = bucket.usage
    if bucket.charges and version is not None and not entries_for(state, bucket, row):
        leave_charge(state, bucket, version)
    is_retired = (bucket.settings is not None or bucket.snapshots) and retire(
        state, bucket, row, at
    )
    counted = row if version is None else version
    if counted.is_delete_marker:
        usage.delete_markers -= 1
        return
    usage.versions -= 1
    usage.size_bytes -= counted.size
    if version is None and row.inline_id is None:
        state.remove_repairs_of(bucket, ObjectKey(row.key), VersionId(row.version_id))
    if not is_retired:
        release_data(state, bucket, row, version, at)


def _promote(state: CatalogState, bucket: BucketPartition, key: ObjectKey) -> None:
    newest = state.newest_noncurrent(bucket, key)
    if newest is not None and not newest.is_delete_marker:
        state.remove_noncurrent(bucket, newest)
        hide_promoted(state, bucket, newest)
        state.put_current(bucket, newest)
        bucket.usage.objects += 1


def _finish(state: CatalogState, bucket: BucketPartition, key: ObjectKey) -> None:
    """After a write to `key`, save the usage counters and flag the key's open multipart uploads.

    The flag makes a conditional CompleteMultipartUpload fail (s3 rule 4.5.6).
    """
    if bucket.usage.uploads:
        state.touch_uploads(bucket, key)
    state.save_bucket(bucket)
