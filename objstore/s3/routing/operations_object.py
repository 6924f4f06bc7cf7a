"""Object rows of the operations table: all 30 object operations of the S3 service model, implemented or not."""

from __future__ import annotations

from typing import Final

from objstore.model.limits import COMPLETE_XML_BYTES_MAX
from objstore.s3.objects.merge import MERGE_HEADERS
from objstore.s3.operation import Access, BodyKind, Further, Operation, row

__all__ = ["BYPASS", "GRANTS", "OBJECT_OPERATIONS", "WITH_NEW_OBJECT"]

READ = Access.READ
WRITE = Access.WRITE
OWNER = Access.OWNER
XML = BodyKind.XML
STREAM = BodyKind.STREAM

GRANTS: Final = (
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
)
"""Headers that carry an access control list."""
BYPASS: Final = Further("s3:BypassGovernanceRetention", ("x-amz-bypass-governance-retention",))
WITH_NEW_OBJECT: Final = (
    Further("s3:PutObjectAcl", GRANTS),
    Further("s3:PutObjectTagging", ("x-amz-tagging",)),
    Further(
        "s3:PutObjectRetention", ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date")
    ),
    Further("s3:PutObjectLegalHold", ("x-amz-object-lock-legal-hold",)),
)
"""The additional permissions for options of a new object (s3 rule 6.3.10)."""
_IF_MATCH: Final = Further("s3:GetObject", ("if-match",))
"""The result of such a write reveals whether the object exists and has that ETag."""
_MERGE: Final = Further("s3:ReplicateObject", MERGE_HEADERS)
_READ: Final = Further("s3:GetObject", version_action="s3:GetObjectVersion")

_PARAMETERS_OF_READS = (
    "response-cache-control response-content-disposition response-content-encoding "
    "response-content-language response-content-type response-expires versionId partNumber"
)

OBJECT_OPERATIONS: Final[tuple[Operation, ...]] = (
    row(
        "AbortMultipartUpload",
        "DELETE /B/K?{uploadId}",
        "s3:AbortMultipartUpload",
        WRITE,
        handler="abort_multipart_upload",
    ),
    row(
        "DeleteObject",
        "DELETE /B/K",
        "s3:DeleteObject",
        WRITE,
        version_action="s3:DeleteObjectVersion",
        further=(BYPASS, Further("s3:ReplicateDelete", MERGE_HEADERS)),
        parameters="versionId",
        handler="delete_object",
    ),
    row(
        "GetObject",
        "GET /B/K",
        "s3:GetObject",
        READ,
        version_action="s3:GetObjectVersion",
        parameters=_PARAMETERS_OF_READS,
        handler="get_object",
    ),
    row(
        "ListParts",
        "GET /B/K?{uploadId}",
        "s3:ListMultipartUploadParts",
        READ,
        parameters="max-parts part-number-marker",
        handler="list_parts",
    ),
    row(
        "HeadObject",
        "HEAD /B/K",
        "s3:GetObject",
        READ,
        version_action="s3:GetObjectVersion",
        parameters=_PARAMETERS_OF_READS,
        handler="head_object",
    ),
    row(
        "CompleteMultipartUpload",
        "POST /B/K?{uploadId}",
        "s3:PutObject",
        WRITE,
        body=XML,
        body_bytes_max=COMPLETE_XML_BYTES_MAX,
        further=(_IF_MATCH, _MERGE),
        handler="complete_multipart_upload",
    ),
    row(
        "CopyObject",
        "PUT /B/K",
        "s3:PutObject",
        WRITE,
        further=(*WITH_NEW_OBJECT, _IF_MATCH),
        of_source=_READ,
        headers=("x-amz-copy-source",),
        handler="copy_object",
    ),
    row(
        "PutObject",
        "PUT /B/K",
        "s3:PutObject",
        WRITE,
        body=STREAM,
        handler="put_object",
        further=(*WITH_NEW_OBJECT, _IF_MATCH, _MERGE),
    ),
    row(
        "UploadPart",
        "PUT /B/K?{partNumber}&{uploadId}",
        "s3:PutObject",
        WRITE,
        body=STREAM,
        handler="upload_part",
    ),
    row(
        "UploadPartCopy",
        "PUT /B/K?{partNumber}&{uploadId}",
        "s3:PutObject",
        WRITE,
        of_source=_READ,
        headers=("x-amz-copy-source",),
        handler="upload_part_copy",
    ),
    row(
        "GetObjectAcl",
        "GET /B/K?acl",
        "s3:GetObjectAcl",
        OWNER,
        version_action="s3:GetObjectVersionAcl",
        parameters="versionId",
        handler="get_object_acl",
    ),
    row(
        "PutObjectAcl",
        "PUT /B/K?acl",
        "s3:PutObjectAcl",
        OWNER,
        version_action="s3:PutObjectVersionAcl",
        parameters="versionId",
        body=XML,
        needs_checksum=True,
        handler="put_object_acl",
    ),
    row(
        "DeleteObjectAnnotation",
        "DELETE /B/K?annotation&{annotationName}",
        "s3:DeleteObjectAnnotation",
        WRITE,
        parameters="versionId",
    ),
    row(
        "GetObjectAnnotation",
        "GET /B/K?annotation&{annotationName}",
        "s3:GetObjectAnnotation",
        READ,
        parameters="versionId",
    ),
    row(
        "ListObjectAnnotations",
        "GET /B/K?annotation",
        "s3:ListObjectAnnotations",
        READ,
        parameters="versionId max-annotation-results annotation-prefix continuation-token",
    ),
    row(
        "PutObjectAnnotation",
        "PUT /B/K?annotation&{annotationName}",
        "s3:PutObjectAnnotation",
        WRITE,
        parameters="versionId",
        body=STREAM,
    ),
    row(
        "GetObjectAttributes",
        "GET /B/K?attributes",
        "s3:GetObjectAttributes",
        READ,
        version_action="s3:GetObjectVersionAttributes",
        further=(_READ,),
        parameters="versionId",
        handler="get_object_attributes",
    ),
    row(
        "UpdateObjectEncryption",
        "PUT /B/K?encryption",
        "s3:UpdateObjectEncryption",
        WRITE,
        parameters="versionId",
        body=XML,
        needs_checksum=True,
        handler="update_object_encryption",
    ),
    row(
        "GetObjectLegalHold",
        "GET /B/K?legal-hold",
        "s3:GetObjectLegalHold",
        READ,
        parameters="versionId",
        handler="get_object_legal_hold",
    ),
    row(
        "PutObjectLegalHold",
        "PUT /B/K?legal-hold",
        "s3:PutObjectLegalHold",
        WRITE,
        parameters="versionId",
        body=XML,
        needs_checksum=True,
        handler="put_object_legal_hold",
    ),
    row("GetPart", "GET /B/K?part&{uploadId}&{partNumber}", "s3:GetObject", READ),
    row(
        "RenameObject",
        "PUT /B/K?renameObject",
        "s3:PutObject",
        WRITE,
        further=(
            Further("s3:GetObject", ("if-match", "if-modified-since", "if-unmodified-since")),
        ),
        headers=("x-amz-rename-source",),
        handler="rename_object",
    ),
    row(
        "RestoreObject",
        "POST /B/K?restore",
        "s3:RestoreObject",
        WRITE,
        parameters="versionId",
        body=XML,
        handler="restore_object",
    ),
    row(
        "GetObjectRetention",
        "GET /B/K?retention",
        "s3:GetObjectRetention",
        READ,
        parameters="versionId",
        handler="get_object_retention",
    ),
    row(
        "PutObjectRetention",
        "PUT /B/K?retention",
        "s3:PutObjectRetention",
        WRITE,
        further=(BYPASS,),
        parameters="versionId",
        body=XML,
        needs_checksum=True,
        handler="put_object_retention",
    ),
    row("SelectObjectContent", "POST /B/K?select&select-type=2", "s3:GetObject", READ, body=XML),
    row(
        "DeleteObjectTagging",
        "DELETE /B/K?tagging",
        "s3:DeleteObjectTagging",
        WRITE,
        version_action="s3:DeleteObjectVersionTagging",
        parameters="versionId",
        handler="delete_object_tagging",
    ),
    row(
        "GetObjectTagging",
        "GET /B/K?tagging",
        "s3:GetObjectTagging",
        READ,
        version_action="s3:GetObjectVersionTagging",
        parameters="versionId",
        handler="get_object_tagging",
    ),
    row(
        "PutObjectTagging",
        "PUT /B/K?tagging",
        "s3:PutObjectTagging",
        WRITE,
        version_action="s3:PutObjectVersionTagging",
        parameters="versionId",
        body=XML,
        needs_checksum=True,
        handler="put_object_tagging",
    ),
    row("GetObjectTorrent", "GET /B/K?torrent", "s3:GetObjectTorrent", READ),
    row(
        "CreateMultipartUpload",
        "POST /B/K?uploads",
        "s3:PutObject",
        WRITE,
        further=(*WITH_NEW_OBJECT, _MERGE),
        handler="create_multipart_upload",
    ),
)
