"""Typed inputs of the S3 operations: the validated arguments that a handler receives.

One class per operation. Decoders (`objstore.s3.decode`) build them from an `S3Request` and a document; services read
them and never see a header, a query or XML.
"""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.encryption import CustomerKey, EncryptionRequest
from objstore.model.merge import Provenance
from objstore.model.names import BucketName, ObjectKey, UploadId, VersionId
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import (
    Conditions,
    ObjectAttributes,
    Quota,
    Tags,
    Versioning,
)
from objstore.s3.cors import Question

__all__ = [
    "AbortMultipartUploadInput",
    "AclInput",
    "BucketInput",
    "CompleteMultipartUploadInput",
    "CompletedPart",
    "CopyDestination",
    "CopyObjectInput",
    "CopySource",
    "CreateBucketInput",
    "CreateMultipartUploadInput",
    "DeleteEntry",
    "DeleteObjectInput",
    "DeleteObjectsInput",
    "GetObjectAttributesInput",
    "GetObjectInput",
    "ListBucketsInput",
    "ListMultipartUploadsInput",
    "ListObjectVersionsInput",
    "ListObjectsInput",
    "ListPartsInput",
    "ListQuery",
    "NewObject",
    "ObjectInput",
    "PostObjectInput",
    "PreflightInput",
    "PutBucketPolicyInput",
    "PutBucketQuotaInput",
    "PutBucketTaggingInput",
    "PutBucketVersioningInput",
    "PutObjectInput",
    "PutObjectLockInput",
    "PutObjectTaggingInput",
    "RangeSpec",
    "ReadConditions",
    "UnsetSettingInput",
    "UpdateObjectEncryptionInput",
    "UploadPartCopyInput",
    "UploadPartInput",
]

_NO_CONDITIONS: Final = Conditions()


class ReadConditions(msgspec.Struct, frozen=True, gc=False):
    """Conditions of a read or of a copy source (s3 rule 4.1). ETags without quotes; `*` matches any; times in s."""

    if_match: tuple[str, ...] | None = None
    if_none_match: tuple[str, ...] | None = None
    if_modified_since_s: int | None = None
    if_unmodified_since_s: int | None = None


class RangeSpec(msgspec.Struct, frozen=True, gc=False):
    """A single byte range: `bytes=first-last`, `bytes=first-` (last None) or `bytes=-suffix` (first None)."""

    first: int | None
    last: int | None
    text: str


class NewObject(ObjectAttributes, frozen=True, gc=False):
    """The attributes that a request asks for (s3 rule 4.4.1). `owner` is empty, and so is an unspecified `storage_class`."""

    for_owner: str = ""
    """The permission that a canned ACL grants to the bucket owner if another account owns the object."""
    sse: EncryptionRequest | None = None


class BucketInput(msgspec.Struct, frozen=True, gc=False):
    """Input of operations that take only a bucket."""

    bucket: BucketName


class ObjectInput(msgspec.Struct, frozen=True, gc=False):
    """Input of operations that take only an object and an optional version ID."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None = None


class ListBucketsInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 5.6. `after` is the name that the continuation token carries; None = from the start."""

    max_buckets: int | None
    after: str | None
    prefix: str | None
    bucket_region: str | None
    of_all_accounts: bool = False
    """Set by the server where it authorizes each bucket itself."""


class CreateBucketInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 1.3."""

    bucket: BucketName
    location_constraint: str | None = None
    tags: Tags = ()
    object_lock_enabled: bool = False
    ownership: str = ""
    """The object ownership setting; empty if the request has none."""
    acl: str = ""
    is_imported: bool = False
    is_account_regional: bool = False


class PutBucketVersioningInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.15.1."""

    bucket: BucketName
    versioning: Versioning


class PutBucketTaggingInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.8.6."""

    bucket: BucketName
    tags: Tags


class UntagResourceInput(msgspec.Struct, frozen=True, gc=False):
    """The keys of the bucket tags to remove."""

    bucket: BucketName
    keys: frozenset[str]


class PutBucketPolicyInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 6.3.1. The text is stored as it came."""

    bucket: BucketName
    text: bytes
    confirms_removal: bool = False
    """The caller confirms that the policy may lock it out (s3 rule 6.3.12)."""


class PutObjectInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rules 4.4 to 4.8. The body is a separate stream that verifies its own digests."""

    bucket: BucketName
    key: ObjectKey
    new: NewObject
    conditions: Conditions = _NO_CONDITIONS
    provenance: Provenance | None = None


class PostObjectInput(msgspec.Struct, frozen=True, gc=False):
    """A browser form upload: the object to store, and the requested response (s3 rule 2.6.9)."""

    put: PutObjectInput
    status: int = 204
    redirect: str | None = None
    """The URL to which the browser is redirected on success."""

    @property
    def tags(self) -> Tags:
        """The object's tags, under the same attribute name as in inputs that have a Tagging document."""
        return self.put.new.tags


class GetObjectInput(msgspec.Struct, frozen=True, gc=False):
    """GetObject and HeadObject (s3 rules 4.1 to 4.3)."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None = None
    conditions: ReadConditions = ReadConditions()
    range: RangeSpec | None = None
    if_range: str | None = None
    part_number: int | None = None
    wants_checksum: bool = False
    overrides: tuple[tuple[str, str], ...] = ()
    """Response header names (lower case) with the value that replaces the stored one."""
    customer_key: CustomerKey | None = None


class GetObjectAttributesInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.13. `attributes` holds S3's names."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None
    attributes: tuple[str, ...]
    max_parts: int
    part_number_marker: int
    customer_key: CustomerKey | None = None


class PutObjectLockInput(msgspec.Struct, frozen=True, gc=False):
    """PutObjectRetention and PutObjectLegalHold, which each read their own part of `lock` (s3 rule 4.16.5)."""

    key: ObjectKey
    version_id: VersionId | None
    lock: ObjectLock
    bypass_governance: bool = False


class DeleteObjectInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rules 4.14.1 to 4.14.2."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None = None
    conditions: Conditions = _NO_CONDITIONS
    bypass_governance: bool | None = None
    """None without the header."""
    provenance: Provenance | None = None


class DeleteEntry(msgspec.Struct, frozen=True, gc=False):
    """One entry of DeleteObjects. The version ID is unvalidated, so that a malformed one fails only this entry."""

    key: ObjectKey
    version_id: str | None = None
    etag: str | None = None


class DeleteObjectsInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.14.3."""

    bucket: BucketName
    entries: tuple[DeleteEntry, ...]
    is_quiet: bool
    bypass_governance: bool = False


class CopySource(msgspec.Struct, frozen=True, gc=False):
    """`x-amz-copy-source` with its conditions (s3 rules 4.1.6 and 4.9.1)."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None
    conditions: ReadConditions
    expected_owner: str | None = None
    customer_key: CustomerKey | None = None
    snapshot: int = 0
    has_ambiguous_plus: bool = False
    """Whether the header has a `+` that is a plus sign if `key`, in which it is a space, does not exist."""


class CopyDestination(msgspec.Struct, frozen=True, gc=False):
    """What a copy takes from the request instead of from its source (s3 rule 4.9.3)."""

    new: NewObject
    replaces_metadata: bool
    replaces_tags: bool
    has_redirect: bool
    checksum_algorithm: ChecksumAlgorithm | None


class CopyObjectInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.9."""

    bucket: BucketName
    key: ObjectKey
    source: CopySource
    destination: CopyDestination
    conditions: Conditions = _NO_CONDITIONS


class CreateMultipartUploadInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rules 4.11.1 and 3.5.1. The checksum algorithm and type are compatible, or both None.

    `conditions` only allow an early rejection (s3 rule 4.5.5). Clients repeat them with CompleteMultipartUpload, which
    decides.
    """

    bucket: BucketName
    key: ObjectKey
    new: NewObject
    checksum_algorithm: ChecksumAlgorithm | None = None
    checksum_type: ChecksumType | None = None
    conditions: Conditions = _NO_CONDITIONS
    provenance: Provenance | None = None
    """Only permits a retention period that has ended. The completion names the identity again."""


class UploadPartInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.11.3."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    part_number: int
    sse: EncryptionRequest | None = None
    keeps_checksum: bool = False
    """Store the part's checksum even if the upload has no algorithm, so that the completion can repeat it."""


class UploadPartCopyInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.10. The range is inclusive on both ends; None = the whole source."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    part_number: int
    source: CopySource
    source_range: tuple[int, int] | None
    sse: EncryptionRequest | None = None


class CompletedPart(msgspec.Struct, frozen=True, gc=False):
    """One part listed in CompleteMultipartUpload. The ETag has no quotes."""

    number: int
    etag: str
    checksums: tuple[tuple[ChecksumAlgorithm, bytes], ...] = ()


class CompleteMultipartUploadInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rules 4.11.4 and 3.5.5 to 3.5.8."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    parts: tuple[CompletedPart, ...]
    conditions: Conditions = _NO_CONDITIONS
    checksum: Checksum | None = None
    checksum_type: ChecksumType | None = None
    object_size: int | None = None
    sse: EncryptionRequest | None = None
    provenance: Provenance | None = None


class AbortMultipartUploadInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.11.10."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    may_be_missing: bool = False


class ListQuery(msgspec.Struct, frozen=True, gc=False):
    """The parameters common to all listings (s3 rule 5.1). They are bytes, like keys."""

    prefix: bytes = b""
    delimiter: bytes = b""
    max_keys: int = 1000
    encodes_url: bool = False
    has_metadata: bool = False
    """MinIO's `metadata=true`."""


class ListObjectsInput(msgspec.Struct, frozen=True, gc=False):
    """ListObjects and ListObjectsV2 (s3 rules 5.2, 5.3).

    `after` is the exclusive start position, from the marker, `start-after` or the continuation token.
    """

    bucket: BucketName
    query: ListQuery
    is_v2: bool
    after: bytes = b""
    marker: bytes = b""
    start_after: bytes | None = None
    continuation_token: str | None = None
    fetch_owner: bool = True


class ListObjectVersionsInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 5.4. `version_id_marker` is None when absent."""

    bucket: BucketName
    query: ListQuery
    key_marker: bytes = b""
    version_id_marker: VersionId | None = None


class ListMultipartUploadsInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 5.5."""

    bucket: BucketName
    query: ListQuery
    key_marker: bytes = b""
    upload_id_marker: UploadId | None = None


class ListPartsInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.12."""

    bucket: BucketName
    key: ObjectKey
    upload_id: UploadId
    max_parts: int = 1000
    part_number_marker: int = 0
    sse: EncryptionRequest | None = None


class PutObjectTaggingInput(msgspec.Struct, frozen=True, gc=False):
    """s3 rule 4.8."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None
    tags: Tags


class UpdateObjectEncryptionInput(msgspec.Struct, frozen=True, gc=False):
    """The SSE-KMS key to which a version moves."""

    bucket: BucketName
    key: ObjectKey
    version_id: VersionId | None
    key_id: str
    bucket_key: bool


class UnsetSettingInput(msgspec.Struct, frozen=True, gc=False):
    """A Get or Delete of a bucket configuration that this store does not implement."""

    bucket: BucketName
    operation: str


class PutBucketQuotaInput(msgspec.Struct, frozen=True, gc=False):
    """The new quota of a bucket."""

    bucket: BucketName
    quota: Quota


class AclInput(msgspec.Struct, frozen=True, gc=False):
    """A new ACL for a bucket or an object.

    `grants` are pairs of a canonical ID or group URI and a permission. If it is None, `acl` has the ACL in its stored form,
    and `for_owner` is as in `NewObject`.
    """

    bucket: BucketName
    key: ObjectKey | None = None
    version_id: VersionId | None = None
    grants: tuple[tuple[str, str], ...] | None = None
    acl: str = ""
    for_owner: str = ""


class PreflightInput(msgspec.Struct, frozen=True, gc=False):
    """A CORS preflight request."""

    bucket: BucketName
    question: Question
    is_object: bool = False
    """Whether the request will be about an object."""
