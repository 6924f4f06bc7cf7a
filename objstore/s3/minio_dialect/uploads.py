"""The differences in uploads: by PUT, with a presigned URL, from a form, and in parts."""

from __future__ import annotations

import mimetypes
import re
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.objects import Conditions
from objstore.s3.authorization.acl import GRANT_HEADERS
from objstore.s3.minio_dialect.difference import Difference, without
from objstore.s3.operation import Decoder, Operation
from objstore.s3.request import S3Request

__all__ = ["IN_UPLOADS"]

_ACL: Final = "x-amz-acl"
_CREATIONS: Final = ("PutObject", "CopyObject", "CreateMultipartUpload")
_PASSIVE_TYPES: Final = {
    extension[1:].encode(): kind
    for extension, kind in (mimetypes.common_types | mimetypes.types_map).items()
    if re.fullmatch(
        r"(?:image|audio|video)/[^+]+|text/(?:plain|csv)|application/(?:pdf|json)", kind
    )
}
"""Without HTML, SVG and XML, in which a browser would run an uploader's scripts."""


def _without_unsigned_acl(request: S3Request) -> S3Request:
    query = request.query.first
    if "X-Amz-SignedHeaders" not in query or "X-Amz-Signature" not in query:
        return request  # Signature Version 2 does not cover the query.
    signed = {name.lower(): value for name, value in query.items()}
    if _ACL not in request.headers or _ACL in signed["x-amz-signedheaders"].lower():
        return request
    raw = replace(
        request.raw, headers=[pair for pair in request.raw.headers if pair[0] != _ACL.encode()]
    )
    return replace(
        request,
        raw=raw,
        headers=request.headers if _ACL in signed else without(request.headers, _ACL),
    )


def _empty_folder(request: S3Request) -> S3Request:
    headers = request.headers
    if (
        "content-length" in headers
        or "transfer-encoding" in headers
        or (request.key or b"")[-1:] != b"/"
    ):
        return request
    return replace(request, headers={**headers, "content-length": "0"})


def _is_private(request: S3Request) -> bool:
    headers = request.headers
    return headers.get(_ACL) == "private" and headers.keys().isdisjoint(GRANT_HEADERS)


def _without_acl_permission(row: Operation) -> Operation:
    """The header stays, because a policy condition can require it."""
    return replace(row, further=tuple(one for one in row.further if _ACL not in one.headers))


def _wildcard_conditions(decode: Decoder, request: S3Request, document: Any) -> Any:
    headers = request.headers
    if headers.get("if-none-match") == '"*"':
        request = replace(request, headers={**headers, "if-none-match": "*"})
    elif headers.get("if-match") in {"*", '"*"'}:
        typed = decode(replace(request, headers={**headers, "if-match": "any"}), document)
        return replace(typed, conditions=Conditions(if_match="*"))
    return decode(request, document)


def _type_from_extension(decode: Decoder, request: S3Request, document: None) -> Any:
    _, dot, extension = (request.key or b"").lower().rpartition(b".")
    if dot and extension in _PASSIVE_TYPES and not request.headers.get("content-type"):
        request = replace(
            request, headers={**request.headers, "content-type": _PASSIVE_TYPES[extension]}
        )
    return decode(request, document)


def _with_fields(decode: Decoder, request: S3Request, document: Any, **fields: object) -> Any:
    return replace(decode(request, document), **fields)


IN_UPLOADS: Final = (
    Difference(
        (*_CREATIONS, "UploadPart"),
        "a presigned URL rejects an unsigned `x-amz-acl`",
        "it ignores that header",
        "MinIO's SDKs sign parameters, but no headers",
        request=_without_unsigned_acl,
    ),
    Difference(
        _CREATIONS,
        "`x-amz-acl: private` needs `s3:PutObjectAcl`",
        "it needs no permission",
        "MinIO's policies do not have that action",
        row=_without_acl_permission,
        when=_is_private,
    ),
    Difference(
        ("PutObject",),
        "a request without a length gets 411",
        "it creates a folder if the key ends with a slash",
        "`curl -X PUT` sends no length",
        request=_empty_folder,
    ),
    Difference(
        ("PutObject", "CreateMultipartUpload", "CompleteMultipartUpload"),
        '`If-Match: *` and `If-None-Match: "*"` get 501',
        "they are evaluated",
        "minio-go sends them",
        decode=_wildcard_conditions,
    ),
    Difference(
        ("PostObject",),
        "the default content type is `binary/octet-stream`, and the policy needs UTC and integers",
        "media, PDF and plain text files get the type of their extension. The policy can have a time zone and fractions",
        "browsers should display the file",
        decode=_type_from_extension,  # and `forms.policy.parse_policy`
    ),
    Difference(
        ("CreateMultipartUpload",),
        "an anonymous caller gets 403",
        "the bucket policy decides",
        "clients upload large files to public buckets in parts",
        row=lambda row: replace(row, allows_anonymous_initiator=True),
    ),
    Difference(
        ("AbortMultipartUpload",),
        "an upload that is not open gets 404",
        "it gets 204",
        "clients retry",
        decode=partial(_with_fields, may_be_missing=True),
    ),
    Difference(
        ("UploadPart",),
        "the completion can list part checksums only if the upload named their algorithm",
        "it can list those that the parts were sent with. They are verified. This needs feature level 5",
        "AWS's SDKs add a CRC32 to each part",
        decode=partial(_with_fields, keeps_checksum=True),
    ),
)
