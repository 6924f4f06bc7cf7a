"""The differences in the headers and query parameters that a request may have."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.objects import BucketRecord
from objstore.s3.configurations.object_lock import has_object_lock
from objstore.s3.minio_dialect.difference import Difference, without
from objstore.s3.objects.encryption import SSE_HEADER
from objstore.s3.objects.object_lock import BYPASS_HEADER, LEGAL_HOLD_HEADER, MODE_HEADER
from objstore.s3.operation import Decoder
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.header_plan import CHECKSUM_PREFIX, PLANS

__all__ = ["IN_REQUESTS"]

_SDK_ALGORITHM: Final = "x-amz-sdk-checksum-algorithm"
_OPTIONAL: Final = (
    *("versionId", "version-id-marker", "partNumber", "encoding-type", "max-buckets"),
    *("x-amz-acl", "x-amz-storage-class", "x-amz-object-ownership", "x-amz-mp-object-size"),
    *("x-amz-metadata-directive", "x-amz-tagging-directive", "x-amz-copy-source-range"),
    *("x-amz-bucket-object-lock-enabled", LEGAL_HOLD_HEADER, f"{SSE_HEADER}-bucket-key-enabled"),
    *(
        CHECKSUM_PREFIX + name
        for name in ("algorithm", "type", "crc32", "crc32c", "sha1", "sha256")
    ),
)
_CASES: Final[Mapping[str, Callable[[str], str]]] = {
    **dict.fromkeys((MODE_HEADER, LEGAL_HOLD_HEADER, "x-amz-storage-class"), str.upper),
    SSE_HEADER: lambda value: value.lower() if ":" in value else value.upper(),
    "encoding-type": str.lower,
}
_PAGE_SIZES: Final = ("max-keys", "max-uploads", "max-parts", "x-amz-max-parts")
_NUMBER: Final = re.compile(r"\+?[0-9]{1,19}")


def _without_empty(values: Mapping[str, str]) -> Mapping[str, str]:
    if "" not in values.values():
        return values
    return {name: value for name, value in values.items() if value or name not in _OPTIONAL}


def _in_usual_case(values: Mapping[str, str]) -> Mapping[str, str]:
    return {name: _CASES.get(name, str)(value) for name, value in values.items()}


def _capped(values: Mapping[str, str]) -> Mapping[str, str]:
    sizes = (name for name in _PAGE_SIZES if _NUMBER.fullmatch(values.get(name, "")))
    return {**values, **{name: str(min(int(values[name]), 2**31 - 1)) for name in sizes}}


def _without_needless_bypass(request: S3Request, bucket: BucketRecord | None) -> Headers:
    may_remove_version = request.key is None or "versionId" in request.query
    if may_remove_version and bucket is not None and has_object_lock(bucket):
        return request.headers
    return without(request.headers, BYPASS_HEADER)


def _with_ambiguous_plus(decode: Decoder, request: S3Request, document: Any) -> Any:
    copy: Any = decode(request, document)
    has_plus = "+" in request.headers["x-amz-copy-source"]
    return replace(copy, source=replace(copy.source, has_ambiguous_plus=has_plus))


def _without_empty_source_version(headers: Headers) -> Headers:
    source = headers.get("x-amz-copy-source", "")
    return {**headers, "x-amz-copy-source": source.removesuffix("?versionId=")}


def _without_lone_algorithm(headers: Headers) -> Headers:
    has_checksum = "x-amz-trailer" in headers or PLANS[tuple(headers)].checksums
    return headers if has_checksum else without(headers, _SDK_ALGORITHM)


def _default_preflight(request: S3Request) -> S3Request:
    """No bucket can have this name, so the default CORS rules apply."""
    is_for_service = request.method == "OPTIONS" and request.bucket is None
    return replace(request, bucket="_") if is_for_service else request


IN_REQUESTS: Final = (
    Difference(
        (),
        "an empty optional value, such as `versionId=`, gets 400",
        "it counts as absent",
        "applications pass empty strings for unset options",
        _OPTIONAL,
        headers=_without_empty,
        query=_without_empty,
    ),
    Difference(
        (),
        "lock modes, legal holds, storage classes, encryption methods and `encoding-type` are case-sensitive",
        "any case works",
        "applications pass `governance`",
        tuple(_CASES),
        headers=_in_usual_case,
        query=_in_usual_case,
    ),
    Difference(
        (),
        "a page size from 2³¹ gets 400",
        "it gives a full page",
        "applications pass their largest integer",
        _PAGE_SIZES,
        headers=_capped,
        query=_capped,
    ),
    Difference(
        (),
        f"`{_SDK_ALGORITHM}` without a checksum gets 400",
        "it is ignored",
        "applications remove their SDK's checksum",
        (_SDK_ALGORITHM,),
        headers=_without_lone_algorithm,
    ),
    Difference(
        (),
        "pages of other origins cannot call ListBuckets or STS",
        "`default_cors_origins` applies to them",
        "web applications exchange OIDC tokens",
        ("access-control-request-method",),
        request=_default_preflight,  # and `api.query_api`
    ),
    Difference(
        ("GetObject", "HeadObject", "GetBucketLocation"),
        "a version ID needs `s3:GetObjectVersion`, and the location needs a permission on `BUCKET`",
        "`s3:GetObject` covers the ID of the current version, and a user's permission on `BUCKET/*` covers the location",
        "mc and minio-py send these requests for ordinary transfers",
        row=lambda row: replace(row, accepts_minio_permission=True),
    ),
    Difference(
        ("DeleteObject", "DeleteObjects"),
        "the governance bypass needs object lock and its own permission",
        "it is ignored without object lock, and in DeleteObject without a version ID",
        "Go programs set `GovernanceBypass` on every deletion",
        (BYPASS_HEADER,),
        in_bucket=_without_needless_bypass,
    ),
    Difference(
        ("CopyObject", "UploadPartCopy"),
        "the source cannot end with `?versionId=`, and `+` in it is a space",
        "the empty ID counts as absent, and `+` is a plus sign if the key with spaces does not exist",
        "applications build the source by hand",
        headers=_without_empty_source_version,
        decode=_with_ambiguous_plus,
    ),
    Difference(  # `signature.verify.Trust.is_lenient`
        (),
        "a signature must cover all `x-amz-*` headers and a payload hash",
        "it can omit checksums, headers without effect, the SSE-C key of a presigned read, and the hash of an empty body. "
        "An empty session token is ignored, and so is an `Authorization` header for another service",
        "curl 7 sends no hash, and proxies add headers",
    ),
    Difference(  # `iam.sts.actions.StsOptions`
        ("AssumeRole",),
        "a session lasts up to 12 hours, and its name and policy must follow AWS's syntax",
        "without an IAM role, it lasts up to 365 days, can have any name, and its policy can be as loose as a bucket policy",
        "applications ask for days",
    ),
)
