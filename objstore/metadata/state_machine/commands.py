"""Commands of the catalog's state machine, and their results. Pure data.

A command carries every value that `apply` must not choose itself: the time, new IDs and the writer's identity. Every command has
an op-id, and a duplicate returns the first result (trap T7). All commands of one bucket partition go through one partition log,
so their order is the commit order.

A *bucket partition* (`Shard` in command names) is the part of a bucket that one partition holds. Its record has the state that
writes are validated against: whether the bucket exists (the fence of DeleteBucket), and its versioning state.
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
    "CloseShard",
    "Command",
    "CommandResult",
    "CompletePart",
    "CompleteUpload",
    "CompletedUpload",
    "CreateUpload",
    "DeleteKey",
    "DeleteVersion",
    "Deleted",
    "Done",
    "DropFencedShard",
    "DropShard",
    "FenceShard",
    "ForgetGarbage",
    "Garbage",
    "LifecycleApplied",
    "MarkReplication",
    "MergeVersion",
    "MoveShards",
    "OpenShard",
    "PostponeDue",
    "PutPart",
    "PutVersion",
    "RaiseFence",
    "ReopenShard",
    "RewrapKey",
    "SetLegalHold",
    "SetRetention",
    "SetTags",
    "SetVersioning",
    "TransitionVersion",
    "UnfenceShard",
    "UpdateAttributes",
    "WalkBucket",
    "Written",
    "weight_of",
]


class Command(msgspec.Struct, frozen=True, array_like=True, tag=True, kw_only=True):
    """What all commands carry."""

    op_id: OpId
    at: Instant
    """When the gateway proposed it. Orders nothing; becomes last modified unless that would step back."""
    bucket_id: BucketId


class OpenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Make the bucket known to this partition; repeating it changes nothing. -> `Done`."""


class CloseShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Fence an empty shard against writes, aborting its open uploads. -> `Done` | `BucketNotEmpty`."""

    spares_uploads: bool = False
    """Whether open uploads count as content."""


class ReopenShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Take a `CloseShard` back because another shard was not empty. -> `Done`."""


class DropShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Forget a closed shard for ever. -> `Done`."""


class SetVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Change the versioning state of the shard. -> `Done`."""

    versioning: Versioning


class FenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Reserve an empty partition of a spread bucket for one deletion. -> `Done` | `BucketNotEmpty` | `OperationAborted`.

    Reads and open uploads are unaffected. Commands that add content, and other deletions, are rejected with `OperationAborted`,
    whose detail `deletion` names the holder.
    """

    deletion: int
    """The ID of one attempt to delete the bucket; positive."""
    spares_uploads: bool = False
    """Whether open uploads count as content."""


class UnfenceShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove the fence of this deletion, if it is there. -> `Done` | `NoSuchBucket`."""

    deletion: int


class DropFencedShard(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove a fenced bucket partition and abort its open uploads. -> `Done` | `OperationAborted`."""

    deletion: int | None
    """The deletion that must hold the fence; None for any."""


class AdvanceVersioning(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Set the versioning state of a partition of a spread bucket, unless it has a later one. -> `Done`."""

    versioning: Versioning
    generation: int


class ApplySettings(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store a revision of the bucket's settings. -> `Done` | `OperationAborted`.

    The rejection has the detail `settings_revision`: the partition has other settings with the same or a higher revision.
    """

    settings: BucketSettings


class PutVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write an object (PutObject, CopyObject). -> `Written`.

    `version.version_id` is a fresh id; the shard's versioning state decides whether it or `null` is used.
    """

    version: ObjectVersion
    conditions: Conditions = Conditions()
    quota: Quota | None = None
    trusted_at: Instant | None = None
    """The latest trusted time, at which a default retention period starts. Only set for a bucket with object lock."""
    actor: Actor | None = None


class MergeVersion(PutVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store a version or delete marker of another store with its own ID and date. Repeating it changes nothing. -> `Written`.

    It has no conditions, and `trusted_at` is the earliest trusted time, as in `DeleteVersion`.
    """

    is_update: bool = False
    """Whether it carries only tags and lock. An unknown version is then rejected with `NoSuchVersion`."""
    bypass_governance: bool = False


class DeleteKey(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """DeleteObject without a version (s3 rules 4.14, 4.15.3, 4.15.4). -> `Deleted`."""

    key: ObjectKey
    marker: ObjectVersion
    """The delete marker to leave where versioning asks for one; carries a fresh version id."""
    conditions: Conditions = Conditions()
    actor: Actor | None = None


class DeleteVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove one version for good. -> `Deleted`; an unknown version: `Deleted(found=False)`."""

    key: ObjectKey
    version_id: VersionId
    etag: str | None = None
    """Condition of DeleteObjects on the version's ETag."""
    trusted_at: Instant | None = None
    """The earliest trusted time. Without it, no retention period has ended."""
    bypass_governance: bool = False
    actor: Actor | None = None


class SetTags(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace the tags or the ACL of a version (None = current) below the feature level of `UpdateAttributes`. -> `Written`.

    An ACL change also carries the version's present tags, for releases that do not know `acl`.
    """

    key: ObjectKey
    version_id: VersionId | None
    tags: Tags
    acl: str | None = None
    """The new list; the tags stay as they are then, whatever `tags` says."""

    @property
    def actor(self) -> None:
        """A store with a change log uses `UpdateAttributes`."""


class UpdateAttributes(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace attributes of a version (None = current). -> `Written`.

    Each field after `version_id` is named after a field of `ObjectAttributes`. None leaves that attribute unchanged.
    """

    key: ObjectKey
    version_id: VersionId | None
    tags: Tags | None = None
    acl: str | None = None
    storage_class: str | None = None
    actor: Actor | None = None


class SetRetention(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace or remove the retention of a version. -> `Written` | `ObjectLocked`."""

    key: ObjectKey
    version_id: VersionId
    retention: Retention | None
    trusted_at: Instant | None = None
    """As in `DeleteVersion`."""
    bypass_governance: bool = False
    actor: Actor | None = None


class SetLegalHold(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Place or remove the legal hold of a version. -> `Written`."""

    key: ObjectKey
    version_id: VersionId
    is_on: bool
    actor: Actor | None = None


class RewrapKey(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Replace the encryption record of a version (None = current), or of an upload. -> `Done` | `OperationAborted`.

    It is rejected unless the stored wrapped key is `expected`. A replay changes nothing.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    expected: WrappedKey
    encryption: Encryption
    respects_lock: bool = False
    """Whether a locked version is rejected with `AccessDenied`. Clients cannot change its key, but rotation can."""


class CreateUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Open a multipart upload. -> `Done`."""

    upload: Upload


class PutPart(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Add or replace a part; the replaced part's bytes become garbage. -> `Done` | `NoSuchUpload`."""

    key: ObjectKey
    upload_id: UploadId
    part: Part
    quota: Quota | None = None


class CompletePart(msgspec.Struct, frozen=True, array_like=True):
    """A part as the client lists it."""

    number: int
    etag: str
    checksums: tuple[tuple[ChecksumAlgorithm, bytes], ...] = ()


class CompleteUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Turn an upload into an object (s3 rules 4.11.4 to 4.11.9, 3.5). -> `CompletedUpload`.

    Idempotent by upload id for seven days: the same part list returns the first result.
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
    """As in `PutVersion`."""
    provenance: Provenance | None = None
    """Makes the completion a merge, as `MergeVersion` does for a single write."""
    actor: Actor | None = None


class AbortUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Drop an open upload and its parts. -> `Done` | `NoSuchUpload`."""

    key: ObjectKey
    upload_id: UploadId


class ForgetGarbage(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Remove entries from the GC queue whose shards are in the trash. -> `Done`."""

    sequences: tuple[int, ...]


class MoveShards(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record where shards of an extent are after a repair. -> `Done`; an extent that is gone is no error.

    The extent is that of a version of the key, or of a part if `upload_id` is given. `misplaced` replaces the extent's.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    misplaced: tuple[Misplaced, ...]
    placed_by: int = 0
    """The ring that the extent had when its shards were looked at: with another one it is `OperationAborted`. 0 for any."""
    ring_version: int = 0
    """The ring that places the extent from now on, and that `misplaced` speaks of; 0 for the one that it has."""


class ReplaceExtent(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Let a record refer to the same bytes, written anew another way. -> `Done`.

    The extent is named as in `MoveShards`. The old one becomes garbage, or the new one where the old one is gone.
    """

    key: ObjectKey
    version_id: VersionId | None
    upload_id: UploadId | None
    data_id: DataId
    part: int
    extent: Extent


class RaiseFence(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Refuse from now on all data whose id carries an older stamp (trap T9). Never goes back. -> `Done`."""

    stamp: Instant


class ApplyLifecycle(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Carry out the action that the rules now ask for on the version or upload of a `DueEntry`. -> `LifecycleApplied`."""

    key: ObjectKey
    entry_kind: int
    entry_id: str
    now: Instant
    """Trusted time, which does not follow a forward jump of the clock."""
    marker_id: VersionId
    """A fresh ID, in case the action adds a delete marker."""
    has_failed_rewrite: bool = False
    """Whether the job could not copy the data for a transition. An expiration that is due then no longer waits for it."""


class TransitionVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Switch a version to rewritten data and a new storage class, if that transition is still due. -> `LifecycleApplied`."""

    key: ObjectKey
    version_id: VersionId
    sequence: int
    now: Instant
    storage_class: str
    replacements: tuple[tuple[DataId, Extent], ...]
    """The ID of each old extent, with its copy."""


class WalkBucket(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Schedule the next rows of a bucket partition whose lifecycle rules changed. -> `Done`."""

    now: Instant


class PostponeDue(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Move a `DueEntry` that failed to a later time, so that it does not hold up the others. -> `Done`."""

    key: ObjectKey
    entry_kind: int
    entry_id: str
    sequence: int
    until: Instant


class AbortIdleUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Abort an upload, unless it was created or received a part after `idle_since`. -> `LifecycleApplied`."""

    key: ObjectKey
    upload_id: UploadId
    idle_since: Instant


class AdvanceLog(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Save cursors of a bucket partition's change log, and trim it. A cursor never moves back. -> `Done`."""

    cursors: dict[str, Cursor]
    now: Instant
    """Trusted time."""
    age_s: int
    bytes_max: int
    """Changes beyond this size or `age_s` are removed even if a consumer still needs them."""


class MarkReplication(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Record results of bucket replication that the destination's cursor does not show. -> `Done`."""

    destination: str
    versions: tuple[tuple[ObjectKey, VersionId, bool | None], ...]
    """Each with whether it failed, or None if it will not be sent."""


class Done(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """It holds now."""


class Written(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """A version stands."""

    version_id: VersionId
    last_modified: Instant
    versioning: Versioning
    sequence: int


class Deleted(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """What a delete did. `version_id` is the marker's or the removed version's id, None where S3 shows none."""

    found: bool
    is_delete_marker: bool
    version_id: VersionId | None


class CompletedUpload(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The finished object of an upload."""

    etag: str
    size: int
    checksum: Checksum | None
    version_id: VersionId
    last_modified: Instant
    versioning: Versioning


class LifecycleApplied(msgspec.Struct, frozen=True, array_like=True, tag=True):
    """The result of a lifecycle command."""

    action: str = ""
    """The value of the `Action` that was carried out; empty for none."""
    rewrite_class: str = ""
    """The target of a due transition that needs copies of `extents` first."""
    extents: tuple[Extent, ...] = ()


CommandResult: TypeAlias = Done | Written | Deleted | CompletedUpload | LifecycleApplied


class Garbage(msgspec.Struct, frozen=True, array_like=True):
    """An extent that nothing refers to any more."""

    sequence: int
    since: Instant
    extent: Extent


FREEING: Final = (
    DeleteKey,
    DeleteVersion,
    AbortUpload,
    ForgetGarbage,
    CloseShard,
    DropShard,
    FenceShard,
    UnfenceShard,
    DropFencedShard,
    ApplyLifecycle,
    PostponeDue,
    MarkReplication,
    AdvanceLog,
    AbortIdleUpload,
)
"""Commands that make room, and so must get through where a drive is full."""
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
)
"""Every command there is: what a proposal may hold."""
GROWING: Final = (PutVersion, MergeVersion, PutPart, CreateUpload, SetTags, UpdateAttributes)
"""Commands that are refused while there still is room for those that make some."""
COMMAND_BYTES: Final = 512
"""What a command weighs in a queue without its inline bytes."""


def weight_of(command: Command) -> int:
    """Return what a command weighs in a queue, in bytes."""
    if isinstance(command, PutVersion):
        body = command.version.body
    elif type(command) is PutPart:
        body = command.part.body
    else:
        return COMMAND_BYTES
    return COMMAND_BYTES + (len(body.data) if type(body) is InlineBody else 0)
