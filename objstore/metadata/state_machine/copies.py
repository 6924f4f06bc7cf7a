"""Commands that copy, restore or rename an object. They are built from the ordinary put and delete. Pure.

A rename never moves a row to another key, because the orphan sweep and the rebalancer scan in key order and could miss it. The
new version has its own extents, and those of the source are released like the data of any deleted object.
"""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.state_machine.charges import holders_of
from objstore.metadata.state_machine.commands import (
    CompletedUpload,
    CopyVersion,
    DeleteKey,
    Done,
    RenameKey,
    RestoreVersion,
    Written,
)
from objstore.metadata.state_machine.due import update_due_index
from objstore.metadata.state_machine.objects import (
    check_fence,
    delete_key,
    has_lost_shards,
    may_stay_counted,
    put_version,
)
from objstore.metadata.state_machine.records import (
    PART_CODEC,
    Finished,
    RepairItem,
    VersionRow,
    part_row,
)
from objstore.metadata.state_machine.removal import removable_version, version_unless_lost
from objstore.metadata.state_machine.retired import retained_row, window_ms
from objstore.metadata.state_machine.snapshot_entries import may_be_in_snapshot
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.changes import Cause
from objstore.model.charges import SourceAddress, charge_for_copy, charge_of
from objstore.model.errors import IdempotencyParameterMismatch, PreconditionFailed
from objstore.model.instant import Instant
from objstore.model.limits import DONE_UPLOAD_KEPT_MS
from objstore.model.names import NULL_VERSION, ObjectKey, origin_of
from objstore.model.objects import (
    Body,
    Charge,
    ObjectAttributes,
    ObjectVersion,
    Versioning,
)
from objstore.model.restore_window import RETIRED
from objstore.model.versioned import is_sealed

__all__ = ["copy_version", "rename_key", "restore_version"]


def copy_version(state: CatalogState, bucket: BucketPartition, command: CopyVersion) -> Written:
    """Write a copied object and, if it is a multipart object, one row for each of its parts."""
    version = command.version
    if version.body.upload_id is None:
        return put_version(state, bucket, command)
    upload_id = version.body.upload_id
    if state.part(bucket, upload_id, command.parts[0].number) is not None:
        # A replay after its stored result has expired (`objstore.metadata.state_machine.replays`).
        version_id = version.version_id if bucket.versioning is Versioning.ENABLED else NULL_VERSION
        return Written(version_id, command.at, bucket.versioning, 0)
    extents = command.new_extents()
    for extent in extents:
        check_fence(state, extent)
    written = put_version(state, bucket, command)
    for part in command.parts:
        inline_id = state.add_inline(part.body.data) if part.body.data else None
        state.put_part(bucket, upload_id, part_row(part, inline_id))
    for extent in filter(has_lost_shards, extents):
        item = RepairItem(command.at, bucket.bucket_id, version.key, None, upload_id, extent)
        state.put_repair(bucket, item)
    return written


def restore_version(
    state: CatalogState, bucket: BucketPartition, command: RestoreVersion
) -> Written:
    """Write a copy of a version of the same key. If that version is gone, the copy counts in full."""
    row = _source_row(state, bucket, command.version.key, command.source)
    is_counted = not command.source.is_retired
    charge = row and _shared_charge(state, bucket, command, row, is_counted=is_counted)
    return copy_version(
        state, bucket, replace(command, version=replace(command.version, charge=charge))
    )


def rename_key(state: CatalogState, bucket: BucketPartition, command: RenameKey) -> Written | Done:
    """Write the object under its new key and delete the source key. The deletion is validated before anything is written."""
    if (finished := state.finished(bucket, command.token)) is not None:
        return _repeated(command, finished)
    row = _unchanged_source(state, bucket, command)
    # A source that becomes noncurrent still counts as an object.
    quota = command.quota
    if _is_replaced(bucket, row) and quota is not None:
        quota = replace(quota, objects_max=None) if may_stay_counted(state, bucket, row) else None
    charge = _shared_charge(state, bucket, command, row) if command.shares_charge else None
    put = replace(
        command,
        version=replace(command.version, charge=charge),
        quota=quota,
        actor=command.actor and replace(command.actor, cause=Cause.COPY),
    )
    written = copy_version(state, bucket, put)
    marker = ObjectVersion(
        command.source, command.marker_id, command.at, command.version.owner, is_delete_marker=True
    )
    deletion = DeleteKey(
        op_id=command.op_id,
        at=command.at,
        bucket_id=command.bucket_id,
        key=command.source,
        marker=marker,
        actor=command.actor,
    )
    update_due_index(state, bucket, bucket.settings, deletion, delete_key(state, bucket, deletion))
    result = CompletedUpload(
        command.op_id.hex(), 0, None, written.version_id, written.last_modified, written.versioning
    )
    state.forget_finished(Instant(command.at - DONE_UPLOAD_KEPT_MS))
    record = Finished(command.version.key, command.parameters, result)
    state.add_finished(bucket, command.token, record, command.at)
    return written


def _source_row(
    state: CatalogState, bucket: BucketPartition, key: ObjectKey, address: SourceAddress
) -> VersionRow | None:
    if address.is_retired:
        return state.noncurrent(bucket, ObjectKey(RETIRED + key), address.version_id)
    entry = state.next_entry(bucket, key, address.snapshot) if address.snapshot else None
    if entry is not None and entry.retired_id:
        return retained_row(state, bucket, entry)
    current = state.current(bucket, key)
    if current is not None and current.version_id == address.version_id:
        return current
    return state.noncurrent(bucket, key, address.version_id)


def _shared_charge(
    state: CatalogState,
    bucket: BucketPartition,
    command: CopyVersion,
    row: VersionRow,
    *,
    is_counted: bool = True,
) -> Charge | None:
    """Return the charge for the command's copy of `row`. It needs none if the command removes the last trace of that version."""
    source = version_unless_lost(bucket, row)
    if source is None or source.size != command.version.size:
        return None
    holders = holders_of(state, bucket, charge_of(source))
    is_kept = holders.versions or window_ms(bucket.settings) or may_be_in_snapshot(bucket, row)
    if _is_replaced(bucket, row) and not is_kept:
        return None
    is_linked = _is_linked(state, bucket, source, command)
    return charge_for_copy(source, holders, is_counted=is_counted, is_linked=is_linked)


def _is_replaced(bucket: BucketPartition, row: VersionRow) -> bool:
    """Return whether a write or a deletion of the row's key removes it from the bucket."""
    return row.version_id == NULL_VERSION and bucket.versioning is not Versioning.ENABLED


def _is_linked(
    state: CatalogState, bucket: BucketPartition, source: ObjectVersion, command: CopyVersion
) -> bool:
    """Return whether a copy stores no bytes of its own. The extents of an object are linked all together or not at all."""
    old = source.body
    new: list[Body] = [part.body for part in command.parts] or [command.version.body]
    if old.upload_id is not None:
        row = state.part(bucket, old.upload_id, old.runs[0].first_number)
        if row is None or is_sealed(row.record):
            return False
        old = PART_CODEC.decode(row.record).body
    if old.extent is None or any(body.extent is None for body in new):
        return False
    first = command.new_extents()[0]
    return origin_of(first.data_id, first.part) == origin_of(old.extent.data_id, old.extent.part)


def _repeated(command: RenameKey, finished: Finished) -> Written | Done:
    """Return the result for a rename whose idempotency token was already used by the rename recorded in `finished`.

    A replay of the same command gets `Written`, because its data is in use. A client's retry is a new command with its own copy
    of the data. It gets `Done`, so that the gateway discards that copy.
    """
    if finished.parts_digest != command.parameters:
        raise IdempotencyParameterMismatch
    first = finished.result
    if first.etag != command.op_id.hex():
        return Done()
    return Written(first.version_id, first.last_modified, first.versioning, 0)


def _unchanged_source(
    state: CatalogState, bucket: BucketPartition, command: RenameKey
) -> VersionRow:
    """Return the row of a rename's source, or raise `PreconditionFailed` if it has changed since the gateway read it.

    Comparing the sequence number is not enough, because it stays the same when tags, ACL, storage class or master key change.
    """
    row = state.current(bucket, command.source)
    if row is not None and row.sequence == command.source_sequence:
        source = removable_version(bucket, row, command.trusted_earliest)
        if source is not None and _attributes(source) == _attributes(command.version):
            return row
    raise PreconditionFailed(condition="x-amz-rename-source")


def _attributes(version: ObjectVersion) -> list[object]:
    """Return the attributes that must be equal in a rename's source and its copy.

    Object lock settings are omitted because a rename does not copy them, and the wrapped data key because the gateway rewraps it.
    """
    found = version.encryption
    names = (
        name for name in ObjectAttributes.__struct_fields__ if name not in {"lock", "encryption"}
    )
    encryption = found and (found.mode, found.key.key_id, found.context, found.bucket_key)
    return [encryption, *(getattr(version, name) for name in names)]
