"""Commands that execute lifecycle rules. Pure.

A command identifies a version or an upload, and carries the current time from a clock that ignores forward jumps of the
system clock (`objstore.model.trusted_time`). The action is decided here, from the partition's current rules and rows. A repeated
or late command therefore does only what the rules require now, whatever happened since the lifecycle job read the schedule of due
checks.

These commands also accept a closed or missing bucket partition, so that a deleted bucket cannot stall the job.
"""

from __future__ import annotations

from typing import Any, Final

from objstore.metadata.state_machine.bucket_replication import awaits_replication
from objstore.metadata.state_machine.commands import (
    AbortIdleUpload,
    AbortUpload,
    ApplyLifecycle,
    Command,
    DeleteKey,
    DeleteVersion,
    Done,
    LifecycleApplied,
    PostponeDue,
    ReplaceExtent,
    TransitionVersion,
    UpdateAttributes,
)
from objstore.metadata.state_machine.deferred_rewrites import DEFERRED, defer_rewrite, record_class
from objstore.metadata.state_machine.due import REDUCED, UPLOAD, VERSION, KeySchedule, needs_rewrite
from objstore.metadata.state_machine.maintenance import replace_extent
from objstore.metadata.state_machine.objects import (
    check_fence,
    delete_key,
    delete_version,
    update_attributes,
)
from objstore.metadata.state_machine.records import PART_CODEC, VersionRow, version_of
from objstore.metadata.state_machine.retired import expire_retired
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.metadata.state_machine.uploads import abort_upload
from objstore.model.changes import Actor, Cause
from objstore.model.instant import Instant
from objstore.model.lifecycle.actions import Action
from objstore.model.names import ObjectKey, UploadId, VersionId
from objstore.model.objects import Extent, ObjectVersion
from objstore.model.restore_window import RETIRED

__all__ = ["abort_idle_upload", "apply_lifecycle", "postpone_due", "transition_version"]

_NOTHING: Final = LifecycleApplied()
_ABORTED: Final = LifecycleApplied(Action.ABORT_UPLOAD.value)
_TRANSITIONED: Final = LifecycleApplied(Action.TRANSITION.value)


def apply_lifecycle(state: CatalogState, command: ApplyLifecycle) -> LifecycleApplied:
    """Run the lifecycle action that is due for a version or an upload, if any, and schedule the next one."""
    bucket = state.bucket(command.bucket_id)
    if bucket is None:
        return _NOTHING
    if command.key.startswith(RETIRED):
        expire_retired(state, bucket, command.key, command.entry_id, command.now)
        return _NOTHING
    if command.entry_kind == DEFERRED:
        return _plan_deferred(state, bucket, command)
    return _apply_rules(state, bucket, command)


def _plan_deferred(
    state: CatalogState, bucket: BucketPartition, command: ApplyLifecycle
) -> LifecycleApplied:
    """Name the extents of a deferred rewrite, unless it is obsolete or a snapshot still needs them."""
    row = KeySchedule(state, bucket, command.key).find(VersionId(command.entry_id))
    entry = state.due(bucket, command.key, DEFERRED, command.entry_id)
    if entry is None or row is None or row.storage_class != REDUCED:
        state.remove_due(bucket, command.key, DEFERRED, command.entry_id)
    elif not defer_rewrite(state, bucket, row):
        extents = _extents(state, bucket, version_of(row))
        state.put_due(bucket, entry._replace(sequence=row.sequence))
        return LifecycleApplied(rewrite_class=REDUCED, extents=extents)
    return _NOTHING


def _apply_rules(
    state: CatalogState, bucket: BucketPartition, command: ApplyLifecycle
) -> LifecycleApplied:
    schedule = KeySchedule(state, bucket, command.key, command.now)
    if command.entry_kind == UPLOAD:
        upload_id = UploadId(command.entry_id)
        due = schedule.next_upload_action(upload_id)
        if due is not None and due.at <= command.now:
            return _abort(state, bucket, command, upload_id)
        schedule.schedule_upload(upload_id)
        return _NOTHING
    row = schedule.find(VersionId(command.entry_id))
    if row is None:
        state.remove_due(bucket, command.key, VERSION, command.entry_id)
        return _NOTHING
    due = schedule.next_action(row)
    if command.has_failed_rewrite:
        due = schedule.due_expiration(row) or due
    if due is None or due.at > command.now:
        schedule.schedule_version(row)
        return _NOTHING
    if due.action is not Action.TRANSITION and awaits_replication(bucket, row):
        schedule.postpone_version(row)
        return _NOTHING
    if due.action is not Action.TRANSITION:
        _remove(state, bucket, command, row, due.action)
    elif _must_copy(state, bucket, command, row, due.storage_class):
        extents = _extents(state, bucket, version_of(row))
        schedule.schedule_version(row)
        return LifecycleApplied(rewrite_class=due.storage_class, extents=extents)
    else:
        _set_class(state, bucket, command, row, due.storage_class)
    schedule.schedule_changed(VersionId(command.entry_id))
    return LifecycleApplied(due.action.value)


def _must_copy(
    state: CatalogState,
    bucket: BucketPartition,
    command: ApplyLifecycle | TransitionVersion,
    row: VersionRow,
    storage_class: str,
) -> bool:
    """Prepare the bucket snapshots for a due transition, and return whether it has to rewrite the data now."""
    if not command.keeps_snapshots:
        return needs_rewrite(row, storage_class)
    record_class(state, bucket, row)
    return needs_rewrite(row, storage_class) and not (
        storage_class == REDUCED and defer_rewrite(state, bucket, row)
    )


def transition_version(state: CatalogState, command: TransitionVersion) -> LifecycleApplied:
    """Switch a version to its rewritten data and its new storage class, if that lifecycle transition is still due.

    This function never queues the new extents for GC, so a repeated command cannot delete data that is in use. If the result
    reports no action, the lifecycle job discards the new extents itself.
    """
    bucket = state.bucket(command.bucket_id)
    if bucket is None:
        return _NOTHING
    schedule = KeySchedule(state, bucket, command.key, command.now)
    row = schedule.find(command.version_id)
    if row is None or row.sequence != command.sequence:
        return _NOTHING
    version = version_of(row)
    present = {(extent.data_id, extent.part) for extent in _extents(state, bucket, version)}
    if any((new.data_id, new.part) in present for _, new in command.replacements):
        return _TRANSITIONED
    is_deferred = command.keeps_snapshots and row.storage_class == command.storage_class == REDUCED
    due = schedule.next_action(row)
    is_due = (
        due is not None and due.at <= command.now and due.storage_class == command.storage_class
    )
    if not (is_due or is_deferred) or any(
        (old, new.part) not in present for old, new in command.replacements
    ):
        return _NOTHING
    for _, new in command.replacements:
        check_fence(state, new)
    # Writes begin here.
    if is_deferred:
        if defer_rewrite(state, bucket, row):
            return _NOTHING
        state.remove_due(bucket, command.key, DEFERRED, command.version_id)
    elif command.keeps_snapshots and not _must_copy(
        state, bucket, command, row, command.storage_class
    ):
        return _NOTHING  # A snapshot was taken during the copy.
    else:
        _set_class(state, bucket, command, row, command.storage_class)
    _replace_extents(state, bucket, command, version)
    schedule.schedule_changed(command.version_id)
    return _TRANSITIONED


def _replace_extents(
    state: CatalogState, bucket: BucketPartition, command: TransitionVersion, version: ObjectVersion
) -> None:
    upload_id = version.body.upload_id
    for old, new in command.replacements:
        replacement = ReplaceExtent(
            **_header(command),
            key=command.key,
            version_id=None if upload_id else command.version_id,
            upload_id=upload_id,
            data_id=old,
            part=new.part,
            extent=new,
        )
        replace_extent(state, bucket, replacement)


def abort_idle_upload(
    state: CatalogState, bucket: BucketPartition, command: AbortIdleUpload
) -> LifecycleApplied:
    """Abort an upload, unless it was created or received a part after `idle_since`."""
    row = state.upload(bucket, command.key, command.upload_id)
    if row is None or row.upload.initiated > command.idle_since:
        return _NOTHING
    for part in state.part_rows(bucket, command.upload_id):
        if PART_CODEC.decode(part.record).last_modified > command.idle_since:
            return _NOTHING
    return _abort(state, bucket, command, command.upload_id)


def postpone_due(state: CatalogState, command: PostponeDue) -> Done:
    """Move a scheduled lifecycle check to a later time, without reading the version or upload that it is for."""
    bucket = state.bucket(command.bucket_id)
    entry = (
        None
        if bucket is None
        else state.due(bucket, command.key, command.entry_kind, command.entry_id)
    )
    if bucket is not None and entry is not None and entry.sequence == command.sequence:
        state.put_due(bucket, entry._replace(at=Instant(max(entry.at, command.until))))
    return Done()


def _remove(
    state: CatalogState,
    bucket: BucketPartition,
    command: ApplyLifecycle,
    row: VersionRow,
    action: Action,
) -> None:
    """Expire a version by applying the same delete commands as a client would, so that object lock is enforced."""
    target = {**_header(command), "key": command.key, "actor": Actor(cause=Cause.EXPIRE)}
    if action is not Action.EXPIRE:
        version_id = VersionId(row.version_id)
        deletion = DeleteVersion(**target, version_id=version_id, trusted_at=command.now)
        delete_version(state, bucket, deletion)
    elif state.noncurrent(bucket, command.key, command.marker_id) is None:
        owner = version_of(row).owner
        marker = ObjectVersion(
            command.key, command.marker_id, command.at, owner, is_delete_marker=True
        )
        delete_key(state, bucket, DeleteKey(**target, marker=marker))


def _abort(
    state: CatalogState,
    bucket: BucketPartition,
    command: ApplyLifecycle | AbortIdleUpload,
    upload_id: UploadId,
) -> LifecycleApplied:
    abort_upload(
        state, bucket, AbortUpload(**_header(command), key=command.key, upload_id=upload_id)
    )
    if bucket.settings is not None:
        state.remove_due(bucket, command.key, UPLOAD, upload_id)
    return _ABORTED


def _set_class(
    state: CatalogState, bucket: BucketPartition, command: Command, row: VersionRow, name: str
) -> None:
    key, version_id = ObjectKey(row.key), VersionId(row.version_id)
    update = UpdateAttributes(
        **_header(command), key=key, version_id=version_id, storage_class=name
    )
    update_attributes(state, bucket, update)


def _extents(
    state: CatalogState, bucket: BucketPartition, version: ObjectVersion
) -> tuple[Extent, ...]:
    bodies = [version.body]
    if version.body.upload_id is not None:
        rows = state.part_rows(bucket, version.body.upload_id)
        bodies = [PART_CODEC.decode(row.record).body for row in rows]
    return tuple(body.extent for body in bodies if body.extent is not None)


def _header(command: Command) -> dict[str, Any]:
    return {"op_id": command.op_id, "at": command.at, "bucket_id": command.bucket_id}
