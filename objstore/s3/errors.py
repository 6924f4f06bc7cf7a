"""S3 error responses: maps the store's errors to code, status, message, document and headers.

There is one row for each leaf class of `objstore.model.errors`. A leaf without a row falls back to its family, but a test
requires the row. Server faults (corruption, bugs, missing quorums) return a fixed message and no internal details. The
drive, node and bytes concerned go only to the log.

An error's details become child elements of the document, with Pascal-case names. Details whose names start with `header_` become
headers instead: `header_delete_marker` (a version ID), `header_last_modified` (an `Instant`), `header_allow`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from msgspec import Struct, structs

from objstore.model import errors as model
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.syntax.dates import http_date
from objstore.s3.syntax.xml import escape_text, tag

__all__ = ["ERROR_CODES", "S3ErrorCode", "error_code", "error_document", "error_reply"]

RETRY_AFTER_S: Final = 1
"""The value of `Retry-After`. This store's queues drain in less time."""


class S3ErrorCode(Struct, frozen=True):
    """The S3 representation of an error. `message` is the default for errors without their own."""

    code: str
    status: int
    message: str
    is_internal: bool = False
    """Hide the error's own message and details from clients."""
    retry_after_s: int | None = None


def _internal() -> S3ErrorCode:
    message = "We encountered an internal error. Please try again."
    return S3ErrorCode("InternalError", 500, message, is_internal=True)


def _unavailable(code: str, message: str) -> S3ErrorCode:
    return S3ErrorCode(code, 503, message, is_internal=True, retry_after_s=RETRY_AFTER_S)


_BUSY: Final = _unavailable("SlowDown", "Please reduce your request rate.")
_AWAY: Final = _unavailable("ServiceUnavailable", "Please try again.")
_DAMAGED: Final = S3ErrorCode(
    "InternalError",
    500,
    "The stored data is damaged and cannot be reconstructed. If the error persists, restore it from a backup or upload it again.",
    is_internal=True,
)

_BAD_REQUESTS: Final[dict[type[ObjstoreError], tuple[str, str]]] = {
    model.InvalidRequest: ("InvalidRequest", "Invalid Request"),
    model.UnresolvableGrantByEmailAddress: (
        "UnresolvableGrantByEmailAddress",
        "The email address you provided does not match any account on record.",
    ),
    model.AccessControlListNotSupported: (
        "AccessControlListNotSupported",
        "The bucket does not allow ACLs",
    ),
    model.InvalidBucketAclWithObjectOwnership: (
        "InvalidBucketAclWithObjectOwnership",
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting",
    ),
    model.AuthorizationHeaderMalformed: (
        "AuthorizationHeaderMalformed",
        "The authorization header that you provided is not valid.",
    ),
    model.AuthorizationQueryParametersError: (
        "AuthorizationQueryParametersError",
        "Query-string authentication requires valid parameters.",
    ),
    model.IdempotencyParameterMismatch: (
        "IdempotencyParameterMismatch",
        "This client token was used before with other parameters. Use a new token for each rename.",
    ),
    model.BadDigest: (
        "BadDigest",
        "The Content-MD5 you specified did not match what we received.",
    ),
    model.BadRequestError: ("InvalidRequest", "Invalid Request"),
    model.EntityTooLarge: (
        "EntityTooLarge",
        "Your proposed upload exceeds the maximum allowed size",
    ),
    model.EntityTooSmall: (
        "EntityTooSmall",
        "Your proposed upload is smaller than the minimum allowed size",
    ),
    model.ExpiredToken: ("ExpiredToken", "The provided token has expired."),
    model.HeaderSectionTooLarge: (
        "RequestHeaderSectionTooLarge",
        "Your request header section exceeds the maximum allowed size",
    ),
    model.IllegalVersioningConfiguration: (
        "IllegalVersioningConfigurationException",
        "The Versioning element must be specified",
    ),
    model.IncompleteBody: (
        "IncompleteBody",
        "The request body terminated unexpectedly",
    ),
    model.InsufficientPreflight: (
        "BadRequest",
        "Insufficient information. Origin request header needed.",
    ),
    model.InvalidArgument: ("InvalidArgument", "Invalid Argument"),
    model.InvalidBucketName: ("InvalidBucketName", "The specified bucket is not valid."),
    model.InvalidBucketOwnerAccountId: (
        "InvalidBucketOwnerAWSAccountID",
        "The value of the expected bucket owner parameter must be an AWS account ID",
    ),
    model.InvalidDigest: ("InvalidDigest", "The Content-MD5 you specified was invalid."),
    model.InvalidEncryptionAlgorithm: (
        "InvalidEncryptionAlgorithmError",
        "The encryption request you specified is not valid. Supported value: AES256.",
    ),
    model.InvalidLocationConstraint: (
        "InvalidLocationConstraint",
        "The specified location-constraint is not valid",
    ),
    model.InvalidNamespaceHeader: ("InvalidNamespaceHeader", "The bucket name lacks its suffix."),
    model.InvalidPart: (
        "InvalidPart",
        (
            "One or more of the specified parts could not be found.  The part may not have been "
            "uploaded, or the specified entity tag may not match the part's entity tag."
        ),
    ),
    model.InvalidPartOrder: (
        "InvalidPartOrder",
        "The list of parts was not in ascending order. Parts must be ordered by part number.",
    ),
    model.InvalidPolicyDocument: (
        "InvalidPolicyDocument",
        "The content of the form does not meet the conditions specified in the policy document.",
    ),
    model.InvalidRedirectLocation: (
        "InvalidRedirectLocation",
        "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.",
    ),
    model.InvalidStorageClass: (
        "InvalidStorageClass",
        "The storage class you specified is not valid",
    ),
    model.IdMismatch: ("IdMismatch", "Document ID does not match the specified configuration ID."),
    model.InvalidS3DestinationBucket: ("InvalidS3DestinationBucket", "Invalid bucket ARN."),
    model.InvalidTargetBucketForLogging: (
        "InvalidTargetBucketForLogging",
        "The target bucket for logging does not exist",
    ),
    model.TooManyConfigurations: (
        "TooManyConfigurations",
        "A bucket can have at most 1,000 inventory configurations.",
    ),
    model.InvalidTag: ("InvalidTag", "The tag provided was not a valid tag."),
    model.InvalidToken: ("InvalidToken", "The provided token is malformed or otherwise invalid."),
    model.InvalidUri: ("InvalidURI", "Couldn't parse the specified URI."),
    model.KeyTooLong: ("KeyTooLongError", "Your key is too long"),
    model.MalformedAcl: (
        "MalformedACLError",
        "The XML you provided was not well-formed or did not validate against our published schema",
    ),
    model.MalformedPostRequest: (
        "MalformedPOSTRequest",
        "The body of your POST request is not well-formed multipart/form-data.",
    ),
    model.MalformedPolicy: ("MalformedPolicy", "Invalid policy syntax."),
    model.MalformedTrailer: (
        "MalformedTrailerError",
        (
            "The request contained trailing data that was not well-formed or did not conform to our "
            "published schema."
        ),
    ),
    model.InvalidRetentionPeriod: (
        "InvalidRetentionPeriod",
        "Default retention period must be a positive integer value.",
    ),
    model.MalformedXml: (
        "MalformedXML",
        "The XML you provided was not well-formed or did not validate against our published schema",
    ),
    model.MaxMessageLengthExceeded: ("MaxMessageLengthExceeded", "Your request was too big."),
    model.MaxPostPreDataLengthExceeded: (
        "MaxPostPreDataLengthExceeded",
        "Your POST request fields preceeding the upload file was too large.",
    ),
    model.MetadataTooLarge: (
        "MetadataTooLarge",
        "Your metadata headers exceed the maximum allowed metadata size",
    ),
    model.MissingRequestBody: ("MissingRequestBodyError", "Request Body is empty"),
    model.MissingSecurityHeader: (
        "MissingSecurityHeader",
        "Your request was missing a required header",
    ),
    model.PayloadHashMismatch: (
        "XAmzContentSHA256Mismatch",
        "The provided 'x-amz-content-sha256' header does not match what was computed.",
    ),
    model.RequestTimeout: (
        "RequestTimeout",
        (
            "Your socket connection to the server was not read from or written to within the timeout "
            "period. Idle connections will be closed."
        ),
    ),
    model.TooManyTags: ("BadRequest", "Tags cannot be more than the allowed number"),
    model.UnexpectedContent: ("UnexpectedContent", "This request does not support content"),
}
"""The code and default message of errors with status 400."""

ERROR_CODES: Final[dict[type[ObjstoreError], S3ErrorCode]] = {
    kind: S3ErrorCode(code, 400, message) for kind, (code, message) in _BAD_REQUESTS.items()
} | {
    ObjstoreError: _internal(),
    # --- invalid requests with a status other than 400
    model.InvalidPartNumber: S3ErrorCode(
        "InvalidPartNumber", 416, "The requested partnumber is not satisfiable"
    ),
    model.InvalidRange: S3ErrorCode("InvalidRange", 416, "The requested range is not satisfiable"),
    model.MethodNotAllowed: S3ErrorCode(
        "MethodNotAllowed", 405, "The specified method is not allowed against this resource."
    ),
    model.MissingContentLength: S3ErrorCode(
        "MissingContentLength", 411, "You must provide the Content-Length HTTP header."
    ),
    # --- authentication and authorization
    model.Denied: S3ErrorCode("AccessDenied", 403, "Access Denied"),
    model.AccessDenied: S3ErrorCode("AccessDenied", 403, "Access Denied"),
    model.CrossLocationLoggingProhibited: S3ErrorCode(
        "CrossLocationLoggingProhibitted",  # S3's spelling
        403,
        "The target bucket for logging must be in the region of the source bucket.",
    ),
    model.ObjectLocked: S3ErrorCode(
        "AccessDenied", 403, "Access Denied because object protected by object lock."
    ),
    model.QuotaExceeded: S3ErrorCode(
        "QuotaExceeded", 403, "The request would exceed the bucket's quota."
    ),
    model.CorsForbidden: S3ErrorCode(
        "AccessForbidden", 403, "CORSResponse: This CORS request is not allowed."
    ),
    model.InvalidAccessKeyId: S3ErrorCode(
        "InvalidAccessKeyId",
        403,
        "The AWS Access Key Id you provided does not exist in our records.",
    ),
    model.SignatureDoesNotMatch: S3ErrorCode(
        "SignatureDoesNotMatch",
        403,
        "The request signature we calculated does not match the signature you provided. "
        "Check your key and signing method.",
    ),
    model.RequestTimeTooSkewed: S3ErrorCode(
        "RequestTimeTooSkewed",
        403,
        "The difference between the request time and the current time is too large.",
    ),
    # --- not found
    model.NotFound: S3ErrorCode("NoSuchKey", 404, "The specified key does not exist."),
    model.NoSuchBucket: S3ErrorCode("NoSuchBucket", 404, "The specified bucket does not exist"),
    model.NoSuchBucketPolicy: S3ErrorCode(
        "NoSuchBucketPolicy", 404, "The bucket policy does not exist"
    ),
    model.NoSuchConfiguration: S3ErrorCode(
        "NoSuchConfiguration", 404, "The specified configuration does not exist."
    ),
    model.NoSuchCorsConfiguration: S3ErrorCode(
        "NoSuchCORSConfiguration", 404, "The CORS configuration does not exist"
    ),
    model.NoSuchEncryptionConfiguration: S3ErrorCode(
        "ServerSideEncryptionConfigurationNotFoundError",
        404,
        "The server side encryption configuration was not found",
    ),
    model.NoSuchLifecycleConfiguration: S3ErrorCode(
        "NoSuchLifecycleConfiguration", 404, "The lifecycle configuration does not exist"
    ),
    model.NoSuchObjectLock: S3ErrorCode(
        "NoSuchObjectLockConfiguration",
        404,
        "The specified object does not have a ObjectLock configuration",
    ),
    model.NoSuchObjectLockConfiguration: S3ErrorCode(
        "ObjectLockConfigurationNotFoundError",
        404,
        "Object Lock configuration does not exist for this bucket",
    ),
    model.NoSuchOwnershipControls: S3ErrorCode(
        "OwnershipControlsNotFoundError", 404, "The bucket ownership controls were not found"
    ),
    model.NoSuchPublicAccessBlock: S3ErrorCode(
        "NoSuchPublicAccessBlockConfiguration",
        404,
        "The public access block configuration was not found",
    ),
    model.NoSuchReplicationConfiguration: S3ErrorCode(
        "ReplicationConfigurationNotFoundError",
        404,
        "The replication configuration was not found",
    ),
    model.NoSuchWebsiteConfiguration: S3ErrorCode(
        "NoSuchWebsiteConfiguration",
        404,
        "The specified bucket does not have a website configuration",
    ),
    model.NoSuchKey: S3ErrorCode("NoSuchKey", 404, "The specified key does not exist."),
    model.NoSuchPath: S3ErrorCode("NoSuchPath", 404, "The specified path does not exist."),
    model.NoSuchTagSet: S3ErrorCode("NoSuchTagSet", 404, "The TagSet does not exist"),
    model.NoSuchSnapshot: S3ErrorCode(
        "NoSuchSnapshot", 404, "The snapshot does not exist. It may have been deleted."
    ),
    model.SnapshotGone: S3ErrorCode(
        "NoSuchSnapshot", 410, "The snapshot does not exist. It may have been deleted."
    ),
    model.SnapshotAlreadyExists: S3ErrorCode(
        "SnapshotAlreadyExists", 409, "The bucket already has a snapshot with this name."
    ),
    model.RestoreInProgress: S3ErrorCode("RestoreInProgress", 409, "A restore uses the snapshot."),
    model.TooManySnapshots: S3ErrorCode(
        "TooManySnapshots", 400, "The bucket has the maximum number of snapshots. Delete one first."
    ),
    model.NoSuchUpload: S3ErrorCode(
        "NoSuchUpload",
        404,
        "The specified upload does not exist. The upload ID may be invalid, or the upload may "
        "have been aborted or completed.",
    ),
    model.NoSuchVersion: S3ErrorCode("NoSuchVersion", 404, "The specified version does not exist."),
    # --- conflicts with the current state
    model.Conflict: S3ErrorCode(
        "OperationAborted",
        409,
        "A conflicting conditional operation is currently in progress against this resource.",
    ),
    model.BucketAlreadyExists: S3ErrorCode(
        "BucketAlreadyExists",
        409,
        "The requested bucket name is not available. The bucket namespace is shared by all users "
        "of the system. Please select a different name and try again.",
    ),
    model.BucketAlreadyOwnedByYou: S3ErrorCode(
        "BucketAlreadyOwnedByYou",
        409,
        "Your previous request to create the named bucket succeeded and you already own it.",
    ),
    model.BucketNotEmpty: S3ErrorCode(
        "BucketNotEmpty", 409, "The bucket you tried to delete is not empty"
    ),
    model.ConditionalRequestConflict: S3ErrorCode(
        "ConditionalRequestConflict",
        409,
        "The conditional request cannot succeed due to a conflicting operation against this "
        "resource.",
    ),
    model.DeleteMarkerNotAllowed: S3ErrorCode(
        "MethodNotAllowed", 405, "The specified method is not allowed against this resource."
    ),
    model.InvalidBucketState: S3ErrorCode(
        "InvalidBucketState",
        409,
        "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.",
    ),
    model.InvalidObjectState: S3ErrorCode(
        "InvalidObjectState",
        403,
        "The operation is not valid for the object's storage class",
    ),
    model.KmsKeyExists: S3ErrorCode("KMS.AlreadyExistsException", 409, "The key already exists."),
    model.KmsKeyNotFound: S3ErrorCode("KMS.NotFoundException", 400, "Invalid keyId"),
    model.MasterKeyUnavailable: S3ErrorCode(
        "KMS.KMSInvalidStateException", 400, "The master key is not available."
    ),
    model.NotEnoughDrives: S3ErrorCode("NotEnoughDrives", 409, "Not enough drives are available."),
    model.NotModified: S3ErrorCode("NotModified", 304, "Not Modified"),
    model.OperationAborted: S3ErrorCode(
        "OperationAborted",
        409,
        "A conflicting conditional operation is currently in progress against this resource. "
        "Please try again.",
    ),
    model.PreconditionFailed: S3ErrorCode(
        "PreconditionFailed",
        412,
        "At least one of the pre-conditions you specified did not hold",
    ),
    model.EncryptionDefaultChanged: _unavailable(
        "ServiceUnavailable", "The default encryption of the bucket is changing. Please try again."
    ),
    model.UpgradeIncomplete: S3ErrorCode(
        "UpgradeIncomplete", 409, "This request needs a feature that some nodes do not support."
    ),
    # --- temporary failures
    model.Unavailable: _AWAY,
    model.ClientDisconnected: S3ErrorCode("RequestTimeout", 400, "The client disconnected."),
    model.ControlStoreUnfit: _AWAY,
    model.OtherCluster: _AWAY,
    model.Draining: _AWAY,
    model.HistoryForgotten: _AWAY,
    model.DriveUnavailable: _AWAY,
    model.NotLeader: _AWAY,
    model.QuorumNotReached: _AWAY,
    model.LevelTooHigh: _AWAY,
    model.KmsUnavailable: _AWAY,
    model.RingUnknown: _AWAY,
    model.SlowDown: _BUSY,
    # Not a 503, which clients would retry although waiting frees no space (s3 rule 1.7.8).
    model.StorageFull: S3ErrorCode(
        "InsufficientStorage",
        507,
        "There is not enough free space to store the data.",
        is_internal=True,
    ),
    # --- corruption, bugs and unimplemented features
    model.Corrupt: _internal(),
    model.CorruptRecord: _DAMAGED,
    model.CorruptShard: _internal(),
    model.ShardMissing: _internal(),
    model.UnknownFormat: _internal(),
    model.UnreadableData: _DAMAGED,
    model.InvariantError: _internal(),
    model.Unsupported: S3ErrorCode("NotImplemented", 501, "This is not implemented."),
    model.NotImplementedByStore: S3ErrorCode(
        "NotImplemented",
        501,
        "A header you provided implies functionality that is not implemented",
    ),
}
"""A row for every leaf error class, and for each family as a fallback."""


def error_code(error: ObjstoreError | type[ObjstoreError]) -> S3ErrorCode:
    """Return the row of an error: its own, or that of its nearest base class.

    An error with the detail `component` has a message that was written for clients, so it is shown.
    """
    kind = error if isinstance(error, type) else type(error)
    row = ERROR_CODES.get(kind) or _inherited_code(kind)
    if row.is_internal and not isinstance(error, type) and "component" in error.detail:
        return structs.replace(row, is_internal=False)
    return row


def _inherited_code(kind: type[ObjstoreError]) -> S3ErrorCode:
    return next(ERROR_CODES[ancestor] for ancestor in kind.__mro__ if ancestor in ERROR_CODES)


def error_reply(
    error: ObjstoreError, *, resource: str, request_id: str, host_id: str, is_head: bool = False
) -> Reply:
    """Return the response for an error, without the headers common to all responses.

    HEAD and 304 have no body (s3 rules 1.7.2 and 1.7.3).
    """
    row = error_code(error)
    headers = _headers(error, row)
    if row.status == 304:
        return Reply(row.status, headers)
    headers.append((b"Content-Type", b"application/xml"))
    if is_head:
        if row.status in {400, 403, 501}:
            # MinIO's clients read the error from these. Without them, `mc alias set` takes a wrong key for a missing permission.
            message = (row.status == 501 and error.message) or row.message
            headers.append((b"X-Minio-Error-Code", row.code.encode()))
            headers.append((b"X-Minio-Error-Desc", _header_value(f'"{message}"')))
        return Reply(row.status, headers)
    body = error_document(error, resource=resource, request_id=request_id, host_id=host_id)
    return Reply(row.status, headers, body)


def error_document(error: ObjstoreError, *, resource: str, request_id: str, host_id: str) -> bytes:
    """Return the XML error document, which can also follow a 200 status that was already sent.

    It has no namespace, because clients would then not find the code (s3 rule 1.7.5).
    """
    row = error_code(error)
    message = row.message if row.is_internal else error.message or row.message
    return (
        f'<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>{row.code}</Code>'
        f"<Message>{_shown(message)}</Message>{'' if row.is_internal else _details(error)}"
        f"<Resource>{_shown(resource)}</Resource><RequestId>{escape_text(request_id)}</RequestId>"
        f"<HostId>{escape_text(host_id)}</HostId></Error>"
    ).encode()


_HEADER_PREFIX: Final = "header_"
_ILLEGAL: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")

_ELEMENT_NAMES: Final = {
    "additional_message": "additionalMessage",
    "aws_access_key_id": "AWSAccessKeyId",
    "client_computed_content_sha256": "ClientComputedContentSHA256",
    "content_md5": "Content-MD5",
    "etag": "ETag",
    "s3_computed_content_sha256": "S3ComputedContentSHA256",
    "token_0": "Token-0",
    "uri": "URI",
    "x_amz_expires": "X-Amz-Expires",
}
"""Details whose element is not just the Pascal-case form."""


def _details(error: ObjstoreError) -> str:
    elements = ""
    for name, value in error.detail.items():
        if not name.startswith(_HEADER_PREFIX):
            element = _element_name(name)
            if isinstance(value, int):
                elements += tag(element, value)
            else:
                elements += f"<{element}>{_shown(value)}</{element}>"
    return elements


def _shown(text: str) -> str:
    """Escape text, and replace the characters that XML 1.0 forbids.

    Listings write them as character references for lenient parsers. Here they are only informative, and a strict parser that
    rejected the document would lose the error code. Quotation marks stay as they are, as on S3: clients search the raw text.
    """
    shown = escape_text(text if text.isprintable() else _ILLEGAL.sub("\ufffd", text))
    return shown.replace("&quot;", '"')


@lru_cache(maxsize=256)
def _element_name(detail: str) -> str:
    return _ELEMENT_NAMES.get(detail) or "".join(word.capitalize() for word in detail.split("_"))


def _headers(error: ObjstoreError, row: S3ErrorCode) -> HeaderPairs:
    headers: HeaderPairs = []
    if row.retry_after_s is not None:
        headers.append((b"Retry-After", b"%d" % row.retry_after_s))
        if row.code == "SlowDown":  # The AWS SDKs read this one, in milliseconds.
            headers.append((b"x-amz-retry-after", b"%d" % (1000 * row.retry_after_s)))
    if row.is_internal:
        return headers
    detail = error.detail
    if "header_delete_marker" in detail:
        headers.append((b"x-amz-delete-marker", b"true"))
        headers.append((b"x-amz-version-id", _header_value(detail["header_delete_marker"])))
    if "header_last_modified" in detail:
        moment = http_date(Instant(int(detail["header_last_modified"])))
        headers.append((b"Last-Modified", moment.encode("ascii")))
    if isinstance(error, model.DeleteMarkerNotAllowed):
        headers.append((b"Allow", b"DELETE"))
    elif "header_allow" in detail:
        headers.append((b"Allow", _header_value(detail["header_allow"])))
    if isinstance(error, model.InvalidRange) and "actual_object_size" in detail:
        # RFC 9110 section 14.4.
        headers.append((b"Content-Range", f"bytes */{detail['actual_object_size']}".encode()))
    return headers


def _header_value(value: str | int) -> bytes:
    """Encode a value without the control characters that could end the header."""
    return "".join(character for character in str(value) if character >= " ").encode()
