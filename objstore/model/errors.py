"""The specific errors of the store: the leaves of the hierarchy in `error_kinds`, which this module also exports.

Leaf classes are specific and carry values, but nothing about HTTP. `objstore.s3.errors` maps every leaf to its S3 code, status
and message, and a test fails if one is missing. Values are snake-case keyword arguments, which the S3 error document shows in
Pascal case (`upload_id` as `UploadId`).

Self-explanatory leaves (`NoSuchKey`) need no message. Those that S3 uses as catch-alls (`InvalidArgument`, `BadRequestError`) are
raised with S3's own message.
"""

from __future__ import annotations

from objstore.model.error_kinds import (
    Conflict,
    Corrupt,
    Denied,
    Detail,
    InvalidRequest,
    InvariantError,
    NotFound,
    ObjstoreError,
    Unavailable,
    Unsupported,
    check,
)

__all__ = [
    "Conflict",
    "Corrupt",
    "Denied",
    "Detail",
    "InvalidRequest",
    "InvariantError",
    "NotFound",
    "ObjstoreError",
    "Unavailable",
    "Unsupported",
    "check",
    "error_from_parts",
]


def error_from_parts(name: str, message: str, detail: dict[str, Detail]) -> ObjstoreError:
    """Rebuild an error from `ObjstoreError.to_parts`; an unknown name becomes `InvariantError`."""
    kind = ObjstoreError.registry.get(name)
    if kind is None:
        return InvariantError(f"unknown error {name}: {message}", **detail)
    return kind(message, **detail)


# --- invalid requests


class InvalidArgument(InvalidRequest):
    """An argument has a value that S3 does not accept (`argument_name`, `argument_value`)."""


class BadRequestError(InvalidRequest):
    """S3's catch-all code `InvalidRequest`; always raised with a text."""


class TooManySnapshots(InvalidRequest):
    """The bucket has as many snapshots as it may have (`snapshots_max`)."""


class TooManyTags(InvalidRequest):
    """S3's code `BadRequest`, used for the number of tags."""


class InsufficientPreflight(InvalidRequest):
    """S3's code `BadRequest`, for a CORS preflight request that lacks a required header; raised with a text."""


class InvalidPolicyDocument(InvalidRequest):
    """The policy of a form upload is malformed; raised with a text."""


class MalformedPostRequest(InvalidRequest):
    """The body of a form upload is not valid `multipart/form-data`."""


class MaxPostPreDataLengthExceeded(InvalidRequest):
    """The fields before the file of a form are too long (`max_post_pre_data_length_bytes`)."""


class MalformedAcl(InvalidRequest):
    """The document of an access control list does not fit its schema."""


class MalformedPolicy(InvalidRequest):
    """A policy violates the policy grammar (`detail`: the element); always raised with a text."""


class InvalidUri(InvalidRequest):
    """The target cannot be parsed (`uri`)."""


class InvalidBucketName(InvalidRequest):
    """The name breaks the naming rules (`bucket_name`)."""


class KeyTooLong(InvalidRequest):
    """The key exceeds its limit (`size`, `max_size_allowed`)."""


class InvalidNamespaceHeader(InvalidRequest):
    """The name of an account-regional bucket lacks the suffix of its account and region."""


class InvalidLocationConstraint(InvalidRequest):
    """The region of a new bucket is not this one (`location_constraint`)."""


class IllegalVersioningConfiguration(InvalidRequest):
    """The versioning document carries no Status."""


class InvalidRetentionPeriod(InvalidRequest):
    """A default retention period is not positive (`argument_name`, `argument_value`)."""


class MalformedXml(InvalidRequest):
    """The document is not well formed or does not fit its schema."""


class MissingRequestBody(InvalidRequest):
    """The request lacks its required body."""


class MaxMessageLengthExceeded(InvalidRequest):
    """The document is larger than allowed (`max_message_length_bytes`)."""


class HeaderSectionTooLarge(InvalidRequest):
    """The headers exceed their limit (`max_size_allowed`)."""


class MetadataTooLarge(InvalidRequest):
    """User metadata exceeds its limit (`size`, `max_size_allowed`)."""


class InvalidTag(InvalidRequest):
    """A tag breaks the rules (`tag_key`, `tag_value`)."""


class IdMismatch(InvalidRequest):
    """The ID in a configuration document differs from the one in the query."""


class InvalidS3DestinationBucket(InvalidRequest):
    """The destination of an inventory configuration is unusable."""


class InvalidTargetBucketForLogging(InvalidRequest):
    """The target of an access log is missing or has another owner (`target_bucket`)."""


class TooManyConfigurations(InvalidRequest):
    """The bucket already has the maximum number of inventory configurations."""


class InvalidStorageClass(InvalidRequest):
    """Unknown storage class (`storage_class_requested`)."""


class InvalidRedirectLocation(InvalidRequest):
    """The website redirect is neither a path nor a URL."""


class InvalidEncryptionAlgorithm(InvalidRequest):
    """Unknown server-side encryption (`argument_name`, `argument_value`)."""


class UnresolvableGrantByEmailAddress(InvalidRequest):
    """An ACL names a grantee by email address (`email_address`), which accounts here do not have."""


class AccessControlListNotSupported(InvalidRequest):
    """ACLs are disabled on the bucket."""


class InvalidBucketAclWithObjectOwnership(InvalidRequest):
    """A bucket ACL that grants access to others conflicts with `BucketOwnerEnforced`."""


class InvalidBucketOwnerAccountId(InvalidRequest):
    """`x-amz-expected-bucket-owner` is not 12 digits."""


class EntityTooLarge(InvalidRequest):
    """The body exceeds its limit (`proposed_size`, `max_size_allowed`)."""


class EntityTooSmall(InvalidRequest):
    """A part other than the last is too small (`proposed_size`, `min_size_allowed`, `part_number`, `etag`)."""


class MissingContentLength(InvalidRequest):
    """A body was announced without any length."""


class IncompleteBody(InvalidRequest):
    """The body ended early, or its framing is broken."""


class RequestTimeout(InvalidRequest):
    """The client stopped sending."""


class InvalidDigest(InvalidRequest):
    """Content-MD5 is not a digest (`content_md5`)."""


class IdempotencyParameterMismatch(InvalidRequest):
    """A client token was used before with other parameters."""


class BadDigest(InvalidRequest):
    """A digest does not match the body (`expected_digest`, `calculated_digest`)."""


class PayloadHashMismatch(InvalidRequest):
    """`x-amz-content-sha256` does not match the body."""


class MalformedTrailer(InvalidRequest):
    """The trailer of an aws-chunked body is missing, misnamed or malformed."""


class InvalidPart(InvalidRequest):
    """A listed part is not there or has another ETag (`upload_id`, `part_number`, `etag`)."""


class InvalidPartOrder(InvalidRequest):
    """The part list is not ascending (`upload_id`)."""


class InvalidRange(InvalidRequest):
    """No byte of the object lies in the range (`range_requested`, `actual_object_size`)."""


class InvalidPartNumber(InvalidRequest):
    """The object has fewer parts (`actual_part_count`, `part_number_requested`)."""


class AuthorizationHeaderMalformed(InvalidRequest):
    """The Authorization header cannot be used (`region` where that is the fault)."""


class AuthorizationQueryParametersError(InvalidRequest):
    """The parameters of a presigned URL cannot be used."""


class InvalidToken(InvalidRequest):
    """The session token is malformed or belongs to another key."""


class ExpiredToken(InvalidRequest):
    """The temporary credentials have expired."""


class MethodNotAllowed(InvalidRequest):
    """The method does not fit the resource (`method`, `resource_type`)."""


class UnexpectedContent(InvalidRequest):
    """The request has a body that the operation does not accept."""


class MissingSecurityHeader(InvalidRequest):
    """A required header is absent (`missing_header_name`)."""


# --- authentication and authorization


class AccessDenied(Denied):
    """The request is denied (optional `headers_not_signed`, `expires`, `server_time`)."""


class CrossLocationLoggingProhibited(Denied):
    """The target of an access log is in another region (`source_bucket_location`, `target_bucket_location`)."""


class ObjectLocked(Denied):
    """A retention period or a legal hold protects the version."""


class InvalidAccessKeyId(Denied):
    """The access key is unknown (`aws_access_key_id`)."""


class SignatureDoesNotMatch(Denied):
    """The signature is wrong; the detail shows what the server computed."""


class RequestTimeTooSkewed(Denied):
    """The clocks differ too much (`request_time`, `server_time`, `max_allowed_skew_milliseconds`)."""


class QuotaExceeded(Denied):
    """The write would exceed a quota (`bytes_max` or `objects_max`)."""


class CorsForbidden(Denied):
    """No CORS rule allows the preflight request (`method`, `resource_type`); raised with S3's text."""


# --- not found


class NoSuchBucket(NotFound):
    """No bucket of that name (`bucket_name`)."""


class NoSuchKey(NotFound):
    """No object under that key, or its current version is a delete marker (`key`)."""


class NoSuchVersion(NotFound):
    """No such version of the key (`key`, `version_id`)."""


class NoSuchSnapshot(NotFound):
    """The bucket has no such snapshot."""


class SnapshotGone(NoSuchSnapshot):
    """`NoSuchSnapshot` in the response to HEAD, where only the status tells it from a missing key."""


class NoSuchUpload(NotFound):
    """No such multipart upload (`upload_id`)."""


class NoSuchTagSet(NotFound):
    """The bucket has no tags (`bucket_name`)."""


class NoSuchBucketPolicy(NotFound):
    """The bucket has no policy (`bucket_name`)."""


class NoSuchConfiguration(NotFound):
    """The bucket has no analytics, inventory, metrics or tiering configuration of that id (`bucket_name`)."""


class NoSuchCorsConfiguration(NotFound):
    """The bucket has no CORS rules (`bucket_name`)."""


class NoSuchEncryptionConfiguration(NotFound):
    """The bucket has no default encryption (`bucket_name`)."""


class NoSuchLifecycleConfiguration(NotFound):
    """The bucket has no lifecycle rules (`bucket_name`)."""


class NoSuchObjectLock(NotFound):
    """The version has no retention, or never had a legal hold."""


class NoSuchObjectLockConfiguration(NotFound):
    """The bucket has no object lock (`bucket_name`)."""


class NoSuchOwnershipControls(NotFound):
    """The bucket has no ownership controls (`bucket_name`)."""


class NoSuchPublicAccessBlock(NotFound):
    """The bucket has no public access block (`bucket_name`)."""


class NoSuchReplicationConfiguration(NotFound):
    """The bucket has no replication rules (`bucket_name`)."""


class NoSuchWebsiteConfiguration(NotFound):
    """The bucket has no website configuration (`bucket_name`)."""


class KmsKeyNotFound(NotFound):
    """No master key has the requested ID."""


class NoSuchPath(NotFound):
    """The path is not one of the server's own endpoints."""


# --- conflicts with the current state


class BucketAlreadyExists(Conflict):
    """Another account owns a bucket of that name (`bucket_name`)."""


class BucketAlreadyOwnedByYou(Conflict):
    """The caller owns a bucket of that name (`bucket_name`)."""


class BucketNotEmpty(Conflict):
    """Versions or delete markers are left (`bucket_name`)."""


class PreconditionFailed(Conflict):
    """A condition did not hold (`condition`)."""


class NotModified(Conflict):
    """A conditional read results in 304. This is not a failure."""


class ConditionalRequestConflict(Conflict):
    """The key changed while a conditional upload was open (`condition`, `key`)."""


class KmsKeyExists(Conflict):
    """A master key has that name already."""


class MasterKeyUnavailable(Conflict):
    """A master key, or the secret key that encrypts it, is missing or wrong. An administrator has to act."""


class NotEnoughDrives(Conflict):
    """Too few drives are left for the width of a ring (`drives`, `width`)."""


class InvalidBucketState(Conflict):
    """Object lock needs versioning to be enabled."""


class InvalidObjectState(Conflict):
    """The storage class of the object does not allow it (`storage_class`)."""


class SnapshotAlreadyExists(Conflict):
    """The bucket has a snapshot of that name (`snapshot_name`)."""


class RestoreInProgress(Conflict):
    """A running restore needs the snapshot."""


class OperationAborted(Conflict):
    """Another change of the same resource is in progress."""


class EncryptionDefaultChanged(Conflict):
    """A plaintext write reached a bucket that has a default encryption by now. A retry is encrypted."""


class UpgradeIncomplete(Conflict):
    """The request needs a cluster feature level that some node does not support."""


class DeleteMarkerNotAllowed(Conflict):
    """The named version is a delete marker (`method`, `resource_type`)."""


# --- temporary failures


class SlowDown(Unavailable):
    """A queue is full; the client should retry."""


class QuorumNotReached(Unavailable):
    """Not enough replicas or shards became durable in time."""


class NotLeader(Unavailable):
    """Another replica leads the partition (`leader`)."""


class LevelTooHigh(Unavailable):
    """The cluster feature level is above what a release supports. Only older releases raise this."""


class KmsUnavailable(Unavailable):
    """Vault is unreachable or sealed, or rejects the server's credentials."""


class RingUnknown(Unavailable):
    """The data was placed by a ring version that this process has not received yet."""


class DriveUnavailable(Unavailable):
    """A drive is offline, foreign or failing (`drive`)."""


class StorageFull(Unavailable):
    """No drive has free space for new data. Deletes still work."""


class Draining(Unavailable):
    """The server is shutting down and accepts no new requests."""


class HistoryForgotten(Unavailable):
    """A watch requested changes that have been compacted (`revision`). The caller must list the items again."""


class ControlStoreUnfit(Unavailable):
    """The control store's server must not be used until the operator acts (`endpoint`, `version`)."""


class OtherCluster(ControlStoreUnfit):
    """This node belongs to one cluster (`own`), but connected to another (`found`)."""


class ClientDisconnected(Unavailable):
    """The client disconnected before the response."""


# --- corruption and unimplemented features


class CorruptRecord(Corrupt):
    """A row or a file header does not match its checksum."""


class CorruptShard(Corrupt):
    """The bytes of a shard fail verification (`drive`, `shard`)."""


class ShardMissing(Corrupt):
    """A shard is not where it should be (`drive`, `shard`)."""


class UnreadableData(Corrupt):
    """Too few intact shards are left to rebuild a block."""


class UnknownFormat(Corrupt):
    """A record was written by a newer version (`version`)."""


class NotImplementedByStore(Unsupported):
    """An S3 operation or header that is not implemented (`header` or `operation`)."""
