"""Decoders of the operations on buckets: create, list, versioning, and CORS preflight (s3 rule 6.5.2)."""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import (
    IllegalVersioningConfiguration,
    InsufficientPreflight,
    InvalidBucketName,
    MalformedXml,
    NotImplementedByStore,
)
from objstore.model.limits import BUCKETS_PER_PAGE_MAX
from objstore.model.names import is_bucket_name, is_legacy_bucket_name
from objstore.model.objects import Tags, Versioning
from objstore.s3.authorization.acl import OWNERSHIPS, acl_of
from objstore.s3.cors import Question, asked_names
from objstore.s3.decode import unsupported as refusals
from objstore.s3.decode.address import bucket_of, document_of
from objstore.s3.inputs import (
    BucketInput,
    CreateBucketInput,
    ListBucketsInput,
    PreflightInput,
    PutBucketVersioningInput,
)
from objstore.s3.minio_extensions import without_extensions
from objstore.s3.objects.merge import LEGACY_NAME_HEADER
from objstore.s3.objects.tagging import tag_set_of
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.tokens import bucket_listing, decode_token
from objstore.s3.syntax.xml import Element

__all__ = ["bucket_input", "create_bucket", "list_buckets", "preflight", "put_bucket_versioning"]

_DIGITS: Final = re.compile(r"[0-9]{1,9}", re.ASCII)
_OWNERSHIP: Final = "x-amz-object-ownership"
_LOCK_ENABLED: Final = "x-amz-bucket-object-lock-enabled"
_NAMESPACE: Final = "x-amz-bucket-namespace"


def bucket_input(request: S3Request, _document: Element | None) -> BucketInput:
    return BucketInput(bucket_of(request))


def list_buckets(request: S3Request, _document: Element | None) -> ListBucketsInput:
    """Read ListBuckets; an empty token means the first page (s3 rule 5.6.2)."""
    query = request.query
    prefix, token = query.get("prefix"), query.get("continuation-token")
    after = None
    if token:
        after = decode_token(token, context=bucket_listing(prefix)).decode()
    return ListBucketsInput(
        max_buckets=_max_buckets(query.get("max-buckets")),
        after=after,
        prefix=prefix,
        bucket_region=query.get("bucket-region"),
    )


def _max_buckets(text: str | None) -> int | None:
    if text is None:
        return None
    if _DIGITS.fullmatch(text) is None or not 1 <= int(text) <= BUCKETS_PER_PAGE_MAX:
        raise invalid_argument(
            f"Argument max-buckets must be an integer between 1 and {BUCKETS_PER_PAGE_MAX}.",
            name="max-buckets",
            value=text,
        )
    return int(text)


def create_bucket(request: S3Request, document: Element | None) -> CreateBucketInput:
    """Read CreateBucket (s3 rule 1.3); the document is optional and any region's name is taken."""
    name = bucket_of(request)
    is_imported = LEGACY_NAME_HEADER in request.headers and is_legacy_bucket_name(name)
    if not (is_imported or is_bucket_name(name)):
        raise InvalidBucketName(bucket_name=name)
    headers = request.headers
    refusals.refuse(headers, refusals.ACCESS_HEADERS)
    has_lock = _is_lock_enabled(headers)
    ownership = _ownership(headers)
    namespace = headers.get(_NAMESPACE, "global")
    if namespace not in {"global", "account-regional"}:
        raise invalid_argument(
            f"Invalid {_NAMESPACE} header: {namespace}", name=_NAMESPACE, value=namespace
        )
    acl = acl_of(headers)
    location, tags = _configuration(document)
    return CreateBucketInput(
        name,
        location,
        tags,
        has_lock,
        ownership,
        acl,
        is_imported,
        is_account_regional=namespace != "global",
    )


def _is_lock_enabled(headers: Headers) -> bool:
    value = headers.get(_LOCK_ENABLED, "false")
    if value.lower() in {"true", "false"}:
        return value.lower() == "true"
    raise invalid_argument(
        f"Invalid {_LOCK_ENABLED} header: {value}", name=_LOCK_ENABLED, value=value
    )


def _ownership(headers: Headers) -> str:
    """Read whose objects shall be (s3 rule 1.3.8); empty where nothing is said."""
    value = headers.get(_OWNERSHIP)
    if value is None:
        return ""
    if value in OWNERSHIPS:
        return value
    raise invalid_argument(f"Invalid {_OWNERSHIP} header: {value}", name=_OWNERSHIP, value=value)


def _configuration(document: Element | None) -> tuple[str | None, Tags]:
    """Read CreateBucketConfiguration: location and tags. Directory buckets are not offered (s3 rule 1.3.7)."""
    if document is None:
        return None, ()
    document_of(document, "CreateBucketConfiguration")
    if document.child("Location") is not None or document.child("Bucket") is not None:
        raise NotImplementedByStore(operation="CreateBucket of a directory bucket")
    tags = document.child("Tags")
    location = document.text_of("LocationConstraint")
    return (location or "").strip() or None, () if tags is None else tag_set_of(tags)


def put_bucket_versioning(request: S3Request, document: Element | None) -> PutBucketVersioningInput:
    """Read PutBucketVersioning (s3 rule 4.15.1). Deletes guarded by a device (`MfaDelete`) are not offered."""
    root = without_extensions(document_of(document, "VersioningConfiguration"))
    root.only(("Status", "MfaDelete", "MFADelete"))
    for name in ("MfaDelete", "MFADelete"):
        if root.text_of(name) not in {None, "Disabled"}:
            raise NotImplementedByStore(operation=name)
    status = root.text_of("Status")
    if not status:
        raise IllegalVersioningConfiguration("The Versioning element must be specified")
    if status not in {Versioning.ENABLED.value, Versioning.SUSPENDED.value}:
        raise MalformedXml
    return PutBucketVersioningInput(bucket_of(request), Versioning(status))


def preflight(request: S3Request, _document: Element | None) -> PreflightInput:
    """Raises `InsufficientPreflight` without an origin or a method, whether the bucket exists or not."""
    headers = request.headers
    origin, method = headers.get("origin"), headers.get("access-control-request-method")
    if not origin:
        raise InsufficientPreflight
    if not method:
        raise InsufficientPreflight("Invalid Access-Control-Request-Method: null")
    question = Question(origin, method, asked_names(headers))
    return PreflightInput(bucket_of(request), question, is_object=request.key is not None)
