"""Permanent deletion of an object version: the checks before the deletion, and the release of the version's data. Pure.

A damaged record does not prevent the removal of its version once the damage is *final*, which means that no intact copy exists:

* In a catalog without replicas, all damage is final.
* In a replicated catalog, damage is final when the scrub has *sealed* the record (marked it as lost) in every replica; see
  `objstore.model.versioned`. If a command needs a damaged record that is not sealed, the replica raises `CorruptRecord` and
  stops, because it would otherwise diverge.

When a version with final damage is removed, the usage counters are updated from the row's plain columns, and the data is found
without the record. The ID of inline data has its own column. A multipart object's parts are those of an upload to which no other
version refers. An extent is left for the orphan sweep, because damaged bytes must not decide which shards are deleted.
"""

from __future__ import annotations

from typing import Final, assert_never

from objstore.metadata.state_machine.object_lock import check_removable, has_object_lock
from objstore.metadata.state_machine.records import VersionRow, version_of
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.errors import CorruptRecord, ObjectLocked
from objstore.model.instant import Instant
from objstore.model.objects import ExtentBody, InlineBody, ObjectVersion, PartsBody
from objstore.model.versioned import is_sealed

__all__ = ["release_data", "removable_version", "version_unless_lost"]

_UNKNOWN_LOCK: Final = (
    "Access Denied because the record of this version is damaged, so its object lock cannot be read. "
    "Upload or delete the key without a version ID instead."
)


def version_unless_lost(bucket: BucketPartition, row: VersionRow) -> ObjectVersion | None:
    """Decode the object version in a row. Return None if its record is damaged and no replica has an intact copy.

    Raises `CorruptRecord` if the record is damaged but another replica may still have an intact copy.
    """
    try:
        return version_of(row)
    except CorruptRecord:
        if bucket.is_replicated and not is_sealed(row.record):
            raise
        return None


def removable_version(
    bucket: BucketPartition,
    row: VersionRow,
    now: Instant | None = None,
    *,
    bypass_governance: bool = False,
) -> ObjectVersion | None:
    """Check that the version in `row` may be deleted, and return it decoded. Raises `ObjectLocked` if a lock protects it.

    For a damaged record the result is None, with two exceptions:

    * `CorruptRecord` is raised if another replica may have an intact copy and the deletion needs the record. A delete marker or
      an inline object does not need it, unless the bucket has a restore window, snapshots or (for an object) object lock.
    * Otherwise, in a bucket with object lock, anything but a delete marker raises `ObjectLocked`, because its lock is unknown.
    """
    try:
        version = version_of(row)
    except CorruptRecord:
        may_be_locked = has_object_lock(bucket) and not row.is_delete_marker
        has_window = bucket.settings is not None and bucket.settings.restore_window is not None
        may_be_retired = has_window or bool(bucket.snapshots)
        if (
            may_be_locked
            or may_be_retired
            or not (row.inline_id is not None or row.is_delete_marker)
        ):
            version_unless_lost(bucket, row)
        if may_be_locked:
            raise ObjectLocked(_UNKNOWN_LOCK) from None
        return None
    if version.lock is not None:
        check_removable(bucket, version, now, bypass_governance=bypass_governance)
    return version


def release_data(
    state: CatalogState,
    bucket: BucketPartition,
    row: VersionRow,
    version: ObjectVersion | None,
    at: Instant,
) -> None:
    """Free the data of an object version that is being deleted. `version` is `row` decoded, or None if its record is damaged."""
    match body := None if version is None else version.body:
        case ExtentBody():
            state.add_garbage(body.extent, at)
        case PartsBody():
            state.remove_parts(bucket, body.upload_id, numbers=None, since=at)
        case InlineBody() | None:
            if row.inline_id is not None:
                state.remove_inline(row.inline_id)
            elif body is None and not row.is_delete_marker:
                _release_unowned_parts(state, bucket, row, at)
        case _:
            assert_never(body)


def _release_unowned_parts(
    state: CatalogState, bucket: BucketPartition, row: VersionRow, at: Instant
) -> None:
    """Free the parts of a multipart version whose upload ID is unknown because its record is damaged.

    This frees each completed upload that has the version's size and that no other version uses. If another damaged version has
    the same size, it could own the parts, so they are kept until the last such version is deleted.
    """
    unowned = set(state.completed_uploads(bucket, row.size))
    is_ambiguous = False
    for other in state.versions_of_size(bucket, row.size) if unowned else ():
        if (other.key, other.sequence) != (row.key, row.sequence):
            version = version_unless_lost(bucket, other)
            is_ambiguous |= version is None
            if version is not None and version.body.upload_id is not None:
                unowned.discard(version.body.upload_id)
    for upload_id in () if is_ambiguous else sorted(unowned):
        state.remove_parts(bucket, upload_id, numbers=None, since=at)
