"""The entry point of the catalog's state machine: applies one command. Pure: no clock, no randomness, no SQL.

    apply(state, command) -> result      or raises the error that rejects the command

The same command on the same state gives the same result and the same rows on every replica. A command is fully validated before
its first write, so a rejected command changes nothing and needs no savepoint. The caller handles transactions, the applied log
index, and deduplication by operation ID.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from objstore.metadata.state_machine.bucket_partitions import (
    advance_versioning,
    close_bucket,
    drop_bucket,
    drop_fenced_bucket,
    fence_bucket,
    open_bucket,
    reopen_bucket,
    set_versioning,
    unfence_bucket,
)
from objstore.metadata.state_machine.bucket_replication import mark_deletions, mark_replication
from objstore.metadata.state_machine.changes import advance_log
from objstore.metadata.state_machine.commands import (
    AbortIdleUpload,
    AbortUpload,
    AdvanceLog,
    AdvanceVersioning,
    ApplyLifecycle,
    ApplySettings,
    BeginSnapshot,
    CloseShard,
    CloseShardForPurge,
    Command,
    CommandResult,
    CommitSnapshot,
    CompleteUpload,
    CompressInline,
    CopyVersion,
    CreateUpload,
    DeleteKey,
    DeleteVersion,
    DropFencedShard,
    DropShard,
    DropSnapshot,
    FenceShard,
    ForgetGarbage,
    MarkDeletions,
    MarkReplication,
    MergeVersion,
    MoveShards,
    OpenShard,
    PostponeDue,
    PurgeShard,
    PurgeTombstones,
    PutPart,
    PutVersion,
    RaiseFence,
    RenameKey,
    ReopenShard,
    ReplaceExtent,
    RestoreVersion,
    RewrapKey,
    SetLegalHold,
    SetRetention,
    SetTags,
    SetVersioning,
    TransitionVersion,
    UnfenceShard,
    UpdateAttributes,
    WalkBucket,
)
from objstore.metadata.state_machine.copies import copy_version, rename_key, restore_version
from objstore.metadata.state_machine.due import update_due_index
from objstore.metadata.state_machine.inline_compression import compress_inline
from objstore.metadata.state_machine.lifecycle import (
    abort_idle_upload,
    apply_lifecycle,
    postpone_due,
    transition_version,
)
from objstore.metadata.state_machine.lifecycle_walk import walk_bucket
from objstore.metadata.state_machine.maintenance import (
    forget_garbage,
    move_shards,
    raise_fence,
    replace_extent,
)
from objstore.metadata.state_machine.merge import merge_version
from objstore.metadata.state_machine.objects import (
    delete_key,
    delete_version,
    put_version,
    set_lock,
    set_tags,
    update_attributes,
)
from objstore.metadata.state_machine.purge import purge_bucket, purge_tombstones
from objstore.metadata.state_machine.replays import replayed_result
from objstore.metadata.state_machine.rewrap import rewrap_key
from objstore.metadata.state_machine.settings import apply_settings
from objstore.metadata.state_machine.snapshots import (
    begin_snapshot,
    check_not_held,
    commit_snapshot,
    drop_snapshot,
)
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.metadata.state_machine.uploads import (
    abort_upload,
    complete_upload,
    create_upload,
    put_part,
)
from objstore.model.errors import NoSuchBucket, OperationAborted
from objstore.model.objects import Versioning

__all__ = ["apply"]

# Handlers by command type. Those in the second table need an open bucket partition.
_ON_STATE: Final[dict[type[Command], Callable[[CatalogState, Any], CommandResult]]] = {
    OpenShard: open_bucket,
    CloseShard: close_bucket,
    CloseShardForPurge: close_bucket,
    PurgeShard: purge_bucket,
    PurgeTombstones: purge_tombstones,
    ReopenShard: reopen_bucket,
    DropShard: drop_bucket,
    DropFencedShard: drop_fenced_bucket,
    ForgetGarbage: forget_garbage,
    RaiseFence: raise_fence,
    AdvanceLog: advance_log,
    ApplyLifecycle: apply_lifecycle,
    TransitionVersion: transition_version,
    WalkBucket: walk_bucket,
    PostponeDue: postpone_due,
}
_ON_BUCKET: Final[
    dict[type[Command], Callable[[CatalogState, BucketPartition, Any], CommandResult]]
] = {
    SetVersioning: set_versioning,
    AdvanceVersioning: advance_versioning,
    ApplySettings: apply_settings,
    FenceShard: fence_bucket,
    UnfenceShard: unfence_bucket,
    PutVersion: put_version,
    MergeVersion: merge_version,
    CopyVersion: copy_version,
    RenameKey: rename_key,
    RestoreVersion: restore_version,
    MarkDeletions: mark_deletions,
    MarkReplication: mark_replication,
    DeleteKey: delete_key,
    DeleteVersion: delete_version,
    SetTags: set_tags,
    SetRetention: set_lock,
    SetLegalHold: set_lock,
    UpdateAttributes: update_attributes,
    RewrapKey: rewrap_key,
    CreateUpload: create_upload,
    PutPart: put_part,
    CompleteUpload: complete_upload,
    AbortUpload: abort_upload,
    AbortIdleUpload: abort_idle_upload,
    MoveShards: move_shards,
    ReplaceExtent: replace_extent,
    CompressInline: compress_inline,
    BeginSnapshot: begin_snapshot,
    CommitSnapshot: commit_snapshot,
    DropSnapshot: drop_snapshot,
}


def apply(
    state: CatalogState, command: Command, *, is_cluster_entry: bool = False
) -> CommandResult:
    """Apply a command and return its result. A rejected command raises its S3 error before anything is written."""
    on_bucket = _ON_BUCKET.get(type(command))
    if on_bucket is None:
        return _ON_STATE[type(command)](state, command)
    bucket = state.bucket(command.bucket_id)
    if bucket is None or not bucket.is_open:
        raise NoSuchBucket
    earlier = replayed_result(state, bucket, command, is_cluster_entry=is_cluster_entry)
    if earlier is not None:
        return earlier
    if bucket.deletion and _adds_content(bucket, command):
        raise OperationAborted(deletion=bucket.deletion)
    if bucket.snapshots and command.changes_history:
        check_not_held(bucket)
    settings = bucket.settings
    result = on_bucket(state, bucket, command)
    if bucket.settings is not None:
        update_due_index(state, bucket, settings, command, result)
    return result


def _adds_content(bucket: BucketPartition, command: Command) -> bool:
    if type(command) is DeleteKey:
        return bucket.versioning is not Versioning.UNSET
    return command.fills_bucket
