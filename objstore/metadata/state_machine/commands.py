"""Commands of the catalog's state machine, and their results. Pure data.

A command carries every value that `apply` must not choose itself: the time, new IDs and the writer's identity. Every command
has an operation ID, and a duplicate returns the first result. All commands of one bucket partition go through one
partition log, so their order is the commit order.

A *bucket partition* is the part of a bucket that one partition holds. Command names use the older term `Shard`, and cannot
change because they are stored. A bucket partition's record has the versioning state and an "open" flag. DeleteBucket clears the
flag, so that no write can commit to a deleted bucket.

A command returns `Done` unless its docstring names another result.
"""

from __future__ import annotations

from typing import Final, TypeAlias

import msgspec

from objstore.model.bucket_settings import BucketSettings
from objstore.model.changes import Actor, Cursor
from objstore.model.checksum import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.encryption import Encryption, WrappedKey
from objstore.model.instant import Instant
from objstore.model.merge import Provenance
from objstore.model.names import BucketId, DataId, ObjectKey, OpId, UploadId, VersionId
from objstore.model.object_lock import Retention
from objstore.model.objects import (
    Conditions,
    Extent,
    InlineBody,
    Misplaced,
    ObjectVersion,
    Part,
    Quota,
    Tags,
    Upload,
    Versioning,
)

__all__ = [
    "FREEING",
    "GROWING",
    "AbortIdleUpload",
    "AbortUpload",
    "AdvanceLog",
    "AdvanceVersioning",
    "AnyCommand",
    "ApplyLifecycle",
    "ApplySettings",
    "BeginSnapshot",
    "CloseShard",
    "CloseShardForPurge",
    "Command",
    "CommandResult",
    "CommitSnapshot",
    "CompletePart",
    "CompleteUpload",
    "CompletedUpload",
    "CopyVersion",
    "CreateUpload",
    "DeleteKey",
    "DeleteVersion",
    "Deleted",
    "Done",
    "DropFencedShard",
    "DropShard",
    "DropSnapshot",
    "FenceShard",
    "ForgetGarbage",
    "Garbage",
    "LifecycleApplied",
    "MarkDeletions",
    "MarkReplication",
    "MergeVersion",
    "MoveShards",
    "OpenShard",
    "PostponeDue",
    "PurgeShard",
    "PurgeTombstones",
    "Purged",
    "PutPart",
    "PutVersion",
    "RaiseFence",
    "RenameKey",
    "ReopenShard",
    "RewrapKey",
    "SetLegalHold",
    "SetRetention",
    "SetTags",
    "SetVersioning",
    "SnapshotDropped",
    "TransitionVersion",
    "UnfenceShard",
    "UpdateAttributes",
    "WalkBucket",
    "Written",
    "weight_of",
]


class Command(msgspec.Struct, frozen=True, array_like=True, tag=True, kw_only=True):
    """Base class of all catalog commands, with the operation ID, the time and the bucket."""

    op_id: OpId
    at: Instant
    """The time at which the gateway proposed the command. It does not determine the order of commands.

    A new version's Last-Modified is this time, but at least 1 ms after the Last-Modified of the key's previous version.
    """
    bucket_id: BucketId


class OpenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Create a bucket's record in the metadata partition that receives the command. Idempotent."""


class CloseShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """First step of DeleteBucket for a single-partition bucket: reject further requests and abort the open uploads.

    Raises `BucketNotEmpty` unless the bucket is empty.
    """

    spares_uploads: bool = False
    """If True, the command raises `BucketNotEmpty` while multipart uploads are in progress. If False, it aborts those uploads."""


class CloseShardForPurge(CloseShard, frozen=True, array_like=True, tag=True, kw_only=True):
    """Like `CloseShard`, but leave the open uploads to `PurgeShard`."""


class ReopenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Undo `CloseShard` after a DeleteBucket has failed, so that the bucket partition accepts requests again."""


class DropShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Permanently remove a bucket partition that `CloseShard` has closed. This is the last catalog step of DeleteBucket."""


class SetVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Change the versioning state of a bucket partition."""

    versioning: Versioning


class FenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Block writes to a bucket partition during DeleteBucket. Raises `BucketNotEmpty` unless the bucket partition is empty.

    Commands that add content then fail with `OperationAborted`, and so do other DeleteBucket attempts. That error names the
    blocking attempt in its detail `deletion`. Reads and open uploads are unaffected.
    """

    deletion: int
    """A positive ID that identifies this attempt to delete the bucket."""
    spares_uploads: bool = False
    """If True, open multipart uploads cause `BucketNotEmpty`. If False, they are aborted when the bucket is dropped."""


class UnfenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Unblock writes if the DeleteBucket attempt with the ID `deletion` blocked them. A missing bucket raises `NoSuchBucket`."""

    deletion: int


class DropFencedShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove a bucket partition and abort its uploads. Raises `OperationAborted` unless `FenceShard` has blocked its writes."""

    deletion: int | None
    """The partition is dropped only if the DeleteBucket attempt with this ID blocked it. None accepts any attempt."""


class PurgeShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Close a bucket partition and remove one batch of its remaining rows. The last batch removes it. Returns `Purged`.

    This replaces `DropShard` and `DropFencedShard`. Raises `OperationAborted` unless the bucket partition is closed or fenced.
    """

    deletion: int | None
    """A fence counts only if it belongs to the DeleteBucket attempt with this ID. None accepts any attempt."""


class PurgeTombstones(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove one batch of tombstones, before `ApplySettings` stores settings that keep none. Returns `Purged`."""

    revision: int
    """The revision of those settings. The command does nothing if the partition has this revision or a later one."""


class AdvanceVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Set the versioning state in one partition of a multi-partition bucket, unless the partition already has a later change."""

    versioning: Versioning
    generation: int


class ApplySettings(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store a revision of the bucket's settings.

    Raises `OperationAborted` if the partition has different settings with the same or a higher revision. The error's detail
    `settings_revision` then holds the partition's revision.
    """

    settings: BucketSettings


class PutVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write an object (PutObject, CopyObject). Returns `Written`.

    `version.version_id` is a new ID. It is replaced by `null` unless versioning is enabled in the bucket partition.
    """

    version: ObjectVersion
    conditions: Conditions = Conditions()
    quota: Quota | None = None
    trusted_at: Instant | None = None
    """The start of the default retention period: an upper bound on the current time. Set only if the bucket has object lock."""
    actor: Actor | None = None


class MergeVersion(PutVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store an imported or replicated version or delete marker, keeping its ID and date. Idempotent. Returns `Written`.

    The command has no preconditions. Its field `trusted_at` is a lower bound on the current time, and is used to decide whether a
    retention period has expired.
    """

    is_update: bool = False
    """If True, only update the tags and lock settings of an existing version, and raise `NoSuchVersion` if it does not exist."""
    bypass_governance: bool = False


class CopyVersion(PutVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write a copy of an object. If it is multipart, also store its `parts` under a new upload ID. Returns `Written`."""

    parts: tuple[Part, ...] = ()


class RenameKey(CopyVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Rename an object: write a copy under the new key, and delete the key `source`. Returns `Written`.

    Returns `Done` instead if an earlier request with the same idempotency `token` did the rename. Raises `PreconditionFailed` if
    the source has changed, that is, if its sequence number is not `source_sequence` or its attributes differ from the copy's.
    """

    source: ObjectKey
    source_sequence: int
    marker_id: VersionId
    """The version ID for the source's delete marker in a versioned bucket."""
    token: UploadId
    """An idempotency token that is the same in all retries of a rename request. The catalog stores it for 7 days."""
    parameters: bytes
    """A digest of the rename request's parameters. Reusing `token` with another digest raises `IdempotencyParameterMismatch`."""
    trusted_earliest: Instant | None = None
    """A lower bound on the current time, for checking the source's retention. If None, any retention counts as still running."""


class DeleteKey(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Execute a DeleteObject request that has no version ID (s3 rules 4.14, 4.15.3, 4.15.4). Returns `Deleted`."""

    key: ObjectKey
    marker: ObjectVersion
    """The delete marker to add in a versioned bucket, with a new version ID."""
    conditions: Conditions = Conditions()
    actor: Actor | None = None


class DeleteVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Permanently delete one version. Returns `Deleted`, with `found=False` if it does not exist."""

    key: ObjectKey
    version_id: VersionId
    etag: str | None = None
    """The ETag that the version must have, for a conditional DeleteObjects."""
    trusted_at: Instant | None = None
    """A lower bound on the current time, for checking object lock retention. If None, any retention counts as still running."""
    bypass_governance: bool = False
    actor: Actor | None = None


class SetTags(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace the tags or the ACL of a version (the current one if `version_id` is None). Returns `Written`.

    Gateways send this command while the cluster feature level is too low for `UpdateAttributes`. A command that changes the ACL
    also carries the version's present tags, because older releases ignore `acl` and always store `tags`.
    """

    key: ObjectKey
    version_id: VersionId | None
    tags: Tags
    acl: str | None = None
    """The new ACL. If it is set, `tags` is ignored."""

    @property
    def actor(self) -> None:
        """Always None. Other commands name the requester here, for the change log, but `SetTags` has no such field.

        In a bucket with a change log, tag and ACL changes are therefore sent as `UpdateAttributes`.
        """


class UpdateAttributes(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace attributes of a version (the current one if `version_id` is None). Returns `Written`.

    Each field after `version_id` replaces the field of `ObjectAttributes` with the same name, unless its value is None.
    """

    key: ObjectKey
    version_id: VersionId | None
    tags: Tags | None = None
    acl: str | None = None
    storage_class: str | None = None
    actor: Actor | None = None


class SetRetention(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace or remove a version's retention. Returns `Written`. Raises `ObjectLocked` if the active retention forbids it."""

    key: ObjectKey
    version_id: VersionId
    retention: Retention | None
    trusted_at: Instant | None = None
    """A lower bound on the current time, for checking object lock retention. If None, any retention counts as still running."""
    bypass_governance: bool = False
    actor: Actor | None = None


class SetLegalHold(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Place or remove the legal hold of a version. Returns `Written`."""

    key: ObjectKey
    version_id: VersionId
    is_on: bool
    actor: Actor | None = None


class RewrapKey(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace the encryption record (with the wrapped data key) of an object version or a multipart upload. Idempotent.

    If `version_id` and `upload_id` are both None, the current version is changed. Raises `OperationAborted` unless the stored
    wrapped key equals `expected`.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    expected: WrappedKey
    encryption: Encryption
    respects_lock: bool = False
    """If True, a version under object lock causes `AccessDenied`. Client requests set this; key rotation does not."""


class CreateUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Open a multipart upload."""

    upload: Upload


class PutPart(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Add or replace a multipart part, and queue any replaced data for GC. Raises `NoSuchUpload` unless the upload is open."""

    key: ObjectKey
    upload_id: UploadId
    part: Part
    quota: Quota | None = None


class CompletePart(msgspec.Struct, frozen=True, array_like=True):
    """One entry of the part list in a CompleteMultipartUpload request."""

    number: int
    etag: str
    checksums: tuple[tuple[ChecksumAlgorithm, bytes], ...] = ()


class CompleteUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Complete a multipart upload (s3 rules 4.11.4 to 4.11.9, 3.5). Returns `CompletedUpload`.

    For seven days, a retry with the same upload ID and part list returns the first result.
    """

    key: ObjectKey
    upload_id: UploadId
    parts: tuple[CompletePart, ...]
    version_id: VersionId
    conditions: Conditions = Conditions()
    checksum: Checksum | None = None
    checksum_type: ChecksumType | None = None
    object_size: int | None = None
    quota: Quota | None = None
    trusted_at: Instant | None = None
    """The start of the bucket's default retention period for the new object: an upper bound on the current time."""
    provenance: Provenance | None = None
    """The version ID, date and ETag that an imported or replicated object had at its source.

    If set, the completed object keeps them, and is inserted into the key's version history as by `MergeVersion`.
    """
    actor: Actor | None = None


class AbortUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Abort a multipart upload and free its parts. Raises `NoSuchUpload` unless the upload is open."""

    key: ObjectKey
    upload_id: UploadId


class ForgetGarbage(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove entries from the garbage collection (GC) queue, after the drives have moved those extents' shards to the trash."""

    sequences: tuple[int, ...]


class MoveShards(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record the locations of an extent's shards after a repair or migration. Returns `Done`, even if the extent was deleted.

    The extent belongs to an object version, or to a multipart part if `upload_id` is given. `misplaced` is the extent's new list
    of the shards that are missing or are not on their primary drives.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    misplaced: tuple[Misplaced, ...]
    placed_by: int = 0
    """The data ring version that the extent must have, or else the command raises `OperationAborted`. 0 accepts any."""
    ring_version: int = 0
    """The data ring version to record in the extent after its shards have moved. 0 keeps the recorded version."""


class ReplaceExtent(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace an extent with a rewritten copy of the same data, such as one with another redundancy scheme.

    The old extent is identified as in `MoveShards`, and is queued for GC. If its version or part no longer has it, the new extent
    is queued instead.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    extent: Extent


class RaiseFence(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """From now on, reject commits of data created before `stamp`, because the orphan sweep may delete such uncommitted data."""

    stamp: Instant


class ApplyLifecycle(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Run the lifecycle action that is now due for one object version or upload, if any. Returns `LifecycleApplied`."""

    key: ObjectKey
    entry_kind: int
    entry_id: str
    now: Instant
    """The current time from the trusted clock, which does not follow forward jumps of the system clock."""
    marker_id: VersionId
    """The version ID to use if the lifecycle action adds a delete marker."""
    has_failed_rewrite: bool = False
    """True if the lifecycle job failed to copy the data for a transition. If an expiration is also due, that runs instead."""


class TransitionVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Complete a lifecycle transition that had to copy the data. Returns `LifecycleApplied`.

    The version gets its new extents and its new storage class, provided that the rules still require the transition.
    """

    key: ObjectKey
    version_id: VersionId
    sequence: int
    now: Instant
    storage_class: str
    replacements: tuple[tuple[DataId, Extent], ...]
    """Pairs of an old extent's data ID and the rewritten extent that replaces it."""


class WalkBucket(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """After lifecycle rules change, schedule lifecycle checks for the next batch of a bucket's versions and uploads."""

    now: Instant


class PostponeDue(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Postpone a scheduled lifecycle check whose action failed, so that it does not block the checks queued behind it."""

    key: ObjectKey
    entry_kind: int
    entry_id: str
    sequence: int
    until: Instant


class AbortIdleUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Abort an upload, unless it was created or received a part after `idle_since`. Returns `LifecycleApplied`."""

    key: ObjectKey
    upload_id: UploadId
    idle_since: Instant


class AdvanceLog(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Save the consumers' read positions in a bucket's change log, and trim the log. A position never moves back."""

    cursors: dict[str, Cursor]
    now: Instant
    """The current time from the trusted clock, used to compute the age of change log entries."""
    age_s: int
    bytes_max: int
    """The change log's size limit. Entries beyond this size or older than `age_s` are deleted even if they are undelivered."""


class MarkReplication(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record per-version outcomes of bucket replication to one destination, such as failures."""

    destination: str
    versions: tuple[tuple[ObjectKey, VersionId, bool | None], ...]
    """(key, version ID, outcome) triples.

    The outcome is True if replication failed, False if it did not fail, and None if the version is not to be replicated.
    """


class MarkDeletions(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record in tombstones which version deletions one replication destination still needs, and which it has acknowledged.

    The command also enables tombstones: from then on, deleting a version leaves one if the bucket replicates deletions.
    """

    destination: str
    pending: tuple[tuple[ObjectKey, VersionId], ...] = ()
    """The (key, version ID) pairs of the deletions in the change log that have no tombstone for this destination yet."""
    acknowledged: tuple[tuple[ObjectKey, VersionId, int], ...] = ()
    """The deletions that the destination has acknowledged, as (key, version ID, change log entry number).

    An item is ignored unless the stored tombstone has that entry number, so a later deletion of the same version stays pending.
    """


class BeginSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Create a bucket snapshot in this partition. Raises `SnapshotAlreadyExists` for a duplicate name.

    Raises `TooManySnapshots` at the limit, and `OperationAborted` if another snapshot blocks writes or has a higher ID.
    """

    snapshot: int
    name: str
    holds_writes: bool
    """If True, puts and deletes fail until `CommitSnapshot` marks the new bucket snapshot as ready.

    They get `OperationAborted`, with the snapshot's ID in the detail `held_by_snapshot`.
    """


class CommitSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Mark a bucket snapshot as ready, and unblock writes. A missing or deleted snapshot raises `NoSuchSnapshot`."""

    snapshot: int


class DropSnapshot(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Delete a bucket snapshot in steps: mark it unreadable, and remove one batch of its entries. Returns `SnapshotDropped`."""

    snapshot: int
    only_if_holding: bool = False


class Done(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a successful command that returns no data."""


class Written(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a command that wrote or updated an object version."""

    version_id: VersionId
    last_modified: Instant
    versioning: Versioning
    sequence: int


class Deleted(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a delete.

    `version_id` identifies the new delete marker, or the version that `DeleteVersion` removed. Otherwise it is None.
    """

    found: bool
    is_delete_marker: bool
    version_id: VersionId | None


class CompletedUpload(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of completing a multipart upload."""

    etag: str
    size: int
    checksum: Checksum | None
    version_id: VersionId
    last_modified: Instant
    versioning: Versioning


class LifecycleApplied(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a lifecycle command."""

    action: str = ""
    """The lifecycle action that the command performed, as a value of the enum `Action`; empty if it did nothing."""
    rewrite_class: str = ""
    """The target storage class of a due transition for which the lifecycle job must first copy the data. Otherwise empty."""
    extents: tuple[Extent, ...] = ()


class SnapshotDropped(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of `DropSnapshot`. Each command deletes one batch, so the caller repeats it until `is_gone` is True."""

    is_gone: bool


class Purged(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a command that removes one batch of rows. The caller repeats the command until `is_complete` is True."""

    is_complete: bool


CommandResult: TypeAlias = (
    Done | Written | Deleted | CompletedUpload | LifecycleApplied | SnapshotDropped | Purged
)


class Garbage(msgspec.Struct, frozen=True, array_like=True):
    """An entry of the GC queue: an extent that is no longer referenced."""

    sequence: int
    since: Instant
    extent: Extent


FREEING: Final = (
    DeleteKey,
    DeleteVersion,
    AbortUpload,
    ForgetGarbage,
    CloseShard,
    ReopenShard,
    DropShard,
    FenceShard,
    UnfenceShard,
    DropFencedShard,
    ApplyLifecycle,
    PostponeDue,
    MarkReplication,
    MarkDeletions,
    AdvanceLog,
    AbortIdleUpload,
    CommitSnapshot,
    DropSnapshot,
    CloseShardForPurge,
    PurgeShard,
    PurgeTombstones,
)
"""The commands that must be accepted on a full drive.

Most of them free space. The others undo a failed attempt to free it, or unblock the commands that free it.
"""
AnyCommand: TypeAlias = (
    OpenShard
    | CloseShard
    | ReopenShard
    | DropShard
    | SetVersioning
    | PutVersion
    | DeleteKey
    | DeleteVersion
    | SetTags
    | CreateUpload
    | PutPart
    | CompleteUpload
    | AbortUpload
    | ForgetGarbage
    | MoveShards
    | RaiseFence
    | ReplaceExtent
    | ApplyLifecycle
    | TransitionVersion
    | WalkBucket
    | PostponeDue
    | AbortIdleUpload
    | UpdateAttributes
    | SetRetention
    | SetLegalHold
    | FenceShard
    | UnfenceShard
    | DropFencedShard
    | AdvanceVersioning
    | ApplySettings
    | AdvanceLog
    | RewrapKey
    | MergeVersion
    | MarkReplication
    | MarkDeletions
    | BeginSnapshot
    | CommitSnapshot
    | DropSnapshot
    | CopyVersion
    | RenameKey
    | CloseShardForPurge
    | PurgeShard
    | PurgeTombstones
)
GROWING: Final = (
    *(PutVersion, MergeVersion, CopyVersion, RenameKey),
    *(PutPart, CreateUpload, SetTags, UpdateAttributes),
)
"""Commands that add data. They are rejected on a nearly full drive, to leave space for deletes."""
COMMAND_BYTES: Final = 512
"""Estimated size of a queued command, without inline data."""


def weight_of(command: Command) -> int:
    """Return the estimated size of a command in bytes, for queue limits."""
    if isinstance(command, CopyVersion) and command.parts:
        last = command.parts[-1].body
        return COMMAND_BYTES * len(command.parts) + len(getattr(last, "data", b""))
    if isinstance(command, PutVersion):
        body = command.version.body
    elif type(command) is PutPart:
        body = command.part.body
    else:
        return COMMAND_BYTES
    return COMMAND_BYTES + (len(body.data) if type(body) is InlineBody else 0)
