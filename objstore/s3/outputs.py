"""Typed outputs of the S3 operations, which handlers return and encoders (`objstore.s3.encode`) render.

`version_id` is the value of the `x-amz-version-id` header; None omits the header.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

import msgspec

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.encryption import Encryption
from objstore.model.instant import Instant
from objstore.model.names import BucketName, CanonicalId, ObjectKey, UploadId, VersionId
from objstore.model.objects import (
    BucketRecord,
    ObjectVersion,
    Part,
    Quota,
    SystemMetadata,
    Tags,
    Upload,
    UserMetadata,
    Versioning,
)
from objstore.s3.inputs import (
    ListMultipartUploadsInput,
    ListObjectsInput,
    ListObjectVersionsInput,
    PostObjectInput,
)

__all__ = [
    "AclOutput",
    "CompleteMultipartUploadOutput",
    "CopyObjectOutput",
    "CopyPartOutput",
    "CreateBucketOutput",
    "CreateMultipartUploadOutput",
    "DeleteObjectOutput",
    "DeleteObjectsOutput",
    "DeleteResult",
    "EmptyOutput",
    "GetBucketLocationOutput",
    "GetBucketVersioningOutput",
    "GetObjectAttributesOutput",
    "HeadBucketOutput",
    "ListBucketsOutput",
    "ListMultipartUploadsOutput",
    "ListObjectVersionsOutput",
    "ListObjectsOutput",
    "ListPartsOutput",
    "ListRow",
    "ListedMetadata",
    "ObjectHead",
    "PolicyOutput",
    "PolicyStatusOutput",
    "PostObjectOutput",
    "PutObjectOutput",
    "QuotaOutput",
    "TaggingOutput",
    "UnsetSettingOutput",
    "UploadPartOutput",
    "VersionRow",
]

ListRow: TypeAlias = tuple[bytes, int, str, int, str, str | None, str | None, str]
"""key, last modified (ms), ETag, size, storage class, checksum algorithm, checksum type, owner - as the index has it."""

VersionRow: TypeAlias = tuple[
    bytes, int, str, int, str, str | None, str | None, str, str, bool, bool
]
"""A `ListRow` followed by version id, is latest, is delete marker."""


class EmptyOutput(msgspec.Struct, frozen=True, gc=False):
    """A response with only the success status and an optional version ID."""

    version_id: VersionId | None = None


class ListBucketsOutput(msgspec.Struct, frozen=True, gc=False):
    """`next_after` is the last name of a truncated page."""

    buckets: Sequence[BucketRecord]
    owner: str
    prefix: str | None = None
    next_after: str | None = None


class CreateBucketOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 1.3.6."""

    bucket: BucketName


class HeadBucketOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 1.3.10."""

    bucket: BucketName


class GetBucketLocationOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 1.7.13."""

    region: str


class GetBucketVersioningOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.15.1."""

    versioning: Versioning


class PutObjectOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.4.6."""

    etag: str
    checksum: Checksum | None
    version_id: VersionId | None
    encryption: Encryption | None = None
    size: int = 0


class PostObjectOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 2.6.9."""

    put: PutObjectOutput
    request: PostObjectInput
    location: str
    """The URL of the object."""


class ObjectHead(msgspec.Struct, frozen=True, gc=False):
    """A GetObject or HeadObject response without the data. `start` and `length` give the range; `is_partial` makes it a 206."""

    version: ObjectVersion
    version_id: VersionId | None
    start: int
    length: int
    is_partial: bool
    checksum: Checksum | None
    parts_count: int | None
    overrides: tuple[tuple[str, str], ...]
    is_not_modified: bool = False
    """Respond with 304, the validators and no body (s3 rule 4.1.5)."""


class GetObjectAttributesOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.13.2. `parts` is None where no part details are shown."""

    version: ObjectVersion
    version_id: VersionId | None
    attributes: tuple[str, ...]
    parts_count: int | None
    parts: Sequence[Part] | None
    max_parts: int
    part_number_marker: int
    is_truncated: bool


class DeleteObjectOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rules 4.14, 4.15.3 and 4.15.4."""

    is_delete_marker: bool
    version_id: VersionId | None


class DeleteResult(msgspec.Struct, frozen=True, gc=False):
    """Outcome for one key: `error` is (code, message) or None."""

    key: ObjectKey
    version_id: str | None = None
    is_delete_marker: bool = False
    delete_marker_version_id: VersionId | None = None
    error: tuple[str, str] | None = None


class DeleteObjectsOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.14.4; results in the order of the request."""

    results: Sequence[DeleteResult]
    is_quiet: bool


class CopyObjectOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.9.6."""

    etag: str
    last_modified: Instant
    checksum: Checksum | None
    version_id: VersionId | None
    source_version_id: VersionId | None
    encryption: Encryption | None = None
    size: int = 0


class CopyPartOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.10.2."""

    etag: str
    last_modified: Instant
    checksum: Checksum | None
    source_version_id: VersionId | None
    encryption: Encryption | None = None
    size: int = 0


class CreateMultipartUploadOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.11.1."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    checksum_algorithm: ChecksumAlgorithm | None
    checksum_type: ChecksumType | None
    encryption: Encryption | None = None


class UploadPartOutput(msgspec.Struct, frozen=True, gc=False):
    """The checksum is the upload's, or the one that the client sent (s3 rule 3.5.3)."""

    etag: str
    checksum: Checksum | None
    encryption: Encryption | None = None
    size: int = 0


class CompleteMultipartUploadOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.11.6."""

    bucket: BucketName
    key: ObjectKey
    etag: str
    checksum: Checksum | None
    version_id: VersionId | None
    location: str
    encryption: Encryption | None = None
    size: int = 0
    is_checksum_asked: bool = True
    """False if the checksum is the default of s3 rule 3.5.9."""


class ListedMetadata(msgspec.Struct, frozen=True):
    """The metadata and tags of a listed object, as far as the caller may read them."""

    system: SystemMetadata | None = None
    user: UserMetadata = ()
    tags: Tags = ()


class ListObjectsOutput(msgspec.Struct, frozen=True, gc=False):
    """A page. `next_after` is the last key or common prefix of a truncated page, else None."""

    request: ListObjectsInput
    rows: Sequence[ListRow]
    common_prefixes: Sequence[bytes]
    next_after: bytes | None
    now: Instant
    """Last-modified times are capped at this time."""
    metadata: Sequence[ListedMetadata] = ()
    """One for each row, if the request asked for it."""


class ListObjectVersionsOutput(msgspec.Struct, frozen=True, gc=False):
    """A page; `next_marker` is (key or prefix, version id or None)."""

    request: ListObjectVersionsInput
    rows: Sequence[VersionRow]
    common_prefixes: Sequence[bytes]
    next_marker: tuple[bytes, VersionId | None] | None
    now: Instant
    """Last-modified times are capped at this time."""
    metadata: Sequence[ListedMetadata] = ()
    """One for each row, if the request asked for it."""


class ListMultipartUploadsOutput(msgspec.Struct, frozen=True, gc=False):
    """A page; the next markers are those of the last item even when nothing remains (s3 rule 5.5.2)."""

    request: ListMultipartUploadsInput
    uploads: Sequence[Upload]
    common_prefixes: Sequence[bytes]
    is_truncated: bool
    next_marker: tuple[bytes, UploadId | None] | None


class ListPartsOutput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.12."""

    bucket: BucketName
    upload: Upload
    parts: Sequence[Part]
    max_parts: int
    part_number_marker: int
    is_truncated: bool


class TaggingOutput(msgspec.Struct, frozen=True, gc=False):
    """Tags of an object or a bucket."""

    tags: Tags
    version_id: VersionId | None = None


class UnsetSettingOutput(msgspec.Struct, frozen=True, gc=False):
    """An unconfigured setting. The operation determines the response document."""

    operation: str


class QuotaOutput(msgspec.Struct, frozen=True, gc=False):
    """The quota and the usage of a bucket."""

    quota: Quota
    used_bytes: int
    used_objects: int
    snapshot_bytes: int = 0
    shared_bytes: int = 0


class AclOutput(msgspec.Struct, frozen=True, gc=False):
    """The owner, and the ACL in its stored form."""

    owner: CanonicalId
    version_id: VersionId | None = None
    acl: str = ""


class PolicyOutput(msgspec.Struct, frozen=True, gc=False):
    """The policy of a bucket, as it was sent."""

    text: bytes


class PolicyStatusOutput(msgspec.Struct, frozen=True, gc=False):
    """Whether the bucket policy is public."""

    is_public: bool
