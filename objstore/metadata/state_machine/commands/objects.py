"""Commands that clients cause, which change objects and multipart uploads."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from objstore.metadata.state_machine.commands.traits import COMMAND_BYTES, Command
from objstore.model.changes import Actor
from objstore.model.charges import SourceAddress
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.encryption import Encryption, WrappedKey
from objstore.model.instant import Instant
from objstore.model.limits import PARTS_MAX
from objstore.model.merge import Provenance
from objstore.model.names import NULL_VERSION, ObjectKey, UploadId, VersionId
from objstore.model.object_lock import Retention
from objstore.model.objects import (
    Body,
    Conditions,
    Extent,
    ObjectVersion,
    Part,
    Quota,
    Tags,
    Upload,
)


class PutVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write an object (PutObject, CopyObject). Returns `Written`.

    `version.version_id` is a new ID. It is replaced by `null` unless versioning is enabled in the bucket partition.
    """

    needs_space = True
    fills_bucket = changes_history = True
    version: ObjectVersion
    conditions: Conditions = Conditions()
    quota: Quota | None = None
    trusted_at: Instant | None = None
    """The start of the default retention period: an upper bound on the current time. Set only if the bucket has object lock."""
    actor: Actor | None = None

    def object_keys(self) -> tuple[ObjectKey, ...]:
        return (self.version.key,)

    def new_extents(self) -> Sequence[Extent]:
        return _extents_in(self.version.body)

    def weight_bytes(self) -> int:
        return COMMAND_BYTES + len(self.version.body.data)

    def quota_bytes(self) -> int | None:
        return None if self.version.is_delete_marker else self.version.size

    def new_version_id(self, *, is_versioned: bool) -> VersionId:
        return self.version.version_id if is_versioned else NULL_VERSION


class MergeVersion(PutVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Store an imported or replicated version or delete marker, keeping its ID and date. Idempotent. Returns `Written`.

    The command has no preconditions. Its field `trusted_at` is a lower bound on the current time, and is used to decide whether a
    retention period has expired.
    """

    is_update: bool = False
    """If True, only update the tags and lock settings of an existing version, and raise `NoSuchVersion` if it does not exist."""
    bypass_governance: bool = False

    def quota_bytes(self) -> int | None:
        return None if self.is_update else super().quota_bytes()

    def new_version_id(self, *, is_versioned: bool) -> VersionId:  # noqa: ARG002 - an override
        return self.version.version_id


class CopyVersion(PutVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write a copy of an object. If it is multipart, also store its `parts` under a new upload ID. Returns `Written`."""

    parts: tuple[Part, ...] = ()

    def new_extents(self) -> Sequence[Extent]:
        return _extents_in(self.version.body, *(part.body for part in self.parts))

    def weight_bytes(self) -> int:
        inline = (part.body.data for part in self.parts)
        return super().weight_bytes() + COMMAND_BYTES * len(self.parts) + sum(map(len, inline))

    def parts_visited(self) -> int:
        return len(self.parts)


class RestoreVersion(CopyVersion, frozen=True, array_like=True, tag=True, kw_only=True):
    """Write a copy of a version of the same key, which shares the quota charge of that version if possible. Returns `Written`."""

    source: SourceAddress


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
    shares_charge: bool = False
    """Whether quotas count the new version together with its source."""

    def object_keys(self) -> tuple[ObjectKey, ...]:
        return self.version.key, self.source


class DeleteKey(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Execute a DeleteObject request that has no version ID (s3 rules 4.14, 4.15.3, 4.15.4). Returns `Deleted`."""

    frees_space = changes_history = True
    key: ObjectKey
    marker: ObjectVersion
    """The delete marker to add in a versioned bucket, with a new version ID."""
    conditions: Conditions = Conditions()
    actor: Actor | None = None


class DeleteVersion(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Permanently delete one version. Returns `Deleted`, with `found=False` if it does not exist."""

    frees_space = changes_history = True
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

    needs_space = True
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

    needs_space = True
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

    needs_space = fills_bucket = True
    upload: Upload

    def object_keys(self) -> tuple[ObjectKey, ...]:
        return (self.upload.key,)


class PutPart(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Add or replace a multipart part, and queue any replaced data for GC. Raises `NoSuchUpload` unless the upload is open."""

    needs_space = True
    key: ObjectKey
    upload_id: UploadId
    part: Part
    quota: Quota | None = None

    def new_extents(self) -> Sequence[Extent]:
        return _extents_in(self.part.body)

    def weight_bytes(self) -> int:
        return COMMAND_BYTES + len(self.part.body.data)

    def quota_bytes(self) -> int | None:
        return self.part.size


class CompletePart(msgspec.Struct, frozen=True, array_like=True):
    """One entry of the part list in a CompleteMultipartUpload request."""

    number: int
    etag: str
    checksums: tuple[tuple[ChecksumAlgorithm, bytes], ...] = ()


class CompleteUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Complete a multipart upload (s3 rules 4.11.4 to 4.11.9, 3.5). Returns `CompletedUpload`.

    For seven days, a retry with the same upload ID and part list returns the first result.
    """

    fills_bucket = changes_history = True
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

    def quota_bytes(self) -> int | None:
        return 0  # The parts are already counted.

    def parts_visited(self) -> int:
        return len(self.parts)

    def new_version_id(self, *, is_versioned: bool) -> VersionId:
        if self.provenance is not None:
            return self.provenance.version_id
        return self.version_id if is_versioned else NULL_VERSION


class AbortUpload(Command, frozen=True, array_like=True, tag=True, kw_only=True):
    """Abort a multipart upload and free its parts. Raises `NoSuchUpload` unless the upload is open."""

    frees_space = True
    key: ObjectKey
    upload_id: UploadId

    def parts_visited(self) -> int:
        return PARTS_MAX


def _extents_in(*bodies: Body) -> list[Extent]:
    return [body.extent for body in bodies if body.extent is not None]
