"""Rejection of misdirected requests, which evidently mean a different operation than the one they resolve to.

A virtual-hosted-style client sends `PUT /notes.txt` to upload an object. If the server does not know the domain after the bucket
name, the request resolves to creating a bucket called `notes.txt`. At such an ambiguous (*open*) host, a bucket is created or
deleted only if the request cannot be about an object. `docs/adr/0012-buckets-in-host-names.md` gives the rule.
"""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import (
    AccessDenied,
    BadRequestError,
    InvalidRequest,
    NoSuchBucket,
    ObjstoreError,
    PreconditionFailed,
)
from objstore.model.names import is_bucket_name
from objstore.s3.errors import error_code
from objstore.s3.operation import Operation, Scope
from objstore.s3.request import S3Request
from objstore.s3.routing.hosts import HostNames, is_told
from objstore.s3.routing.operations import OPERATIONS, OPERATIONS_BY_NAME

__all__ = [
    "buckets_in_doubt",
    "explained",
    "for_browser",
    "in_doubt",
    "missing_bucket",
    "require_level",
    "require_named",
]

_BELOW: Final = {Scope.SERVICE: Scope.BUCKET, Scope.BUCKET: Scope.OBJECT}
_OBJECT_HEADER: Final = re.compile(
    r"range|x-amz-(?:meta-|checksum-|sdk-checksum-|trailer|decoded-content-length|storage-class|tagging|server-side-encryption"
    r"|website-redirect-location|object-lock-|write-offset|mfa|bypass-governance|if-match).*"
)
"""Headers that only object operations use. No client sends them with a plain bucket operation."""
_FILE: Final = re.compile(
    r".+\.(?:avro|bin|bz2|css|csv|dat|docx?|gif|gz|html?|ini|jpe?g|js|jsonl?|log|mp[34]|orc|parquet|pdf|png|pptx?|svg|tar|tgz|tmp"
    r"|toml|txt|wav|webp|xlsx?|xml|ya?ml|zip|zst)"
)
"""Names with a file extension, which are unlikely to be buckets. Top-level domains are excluded, except `zip`."""
_CLEAR_CLIENT: Final = re.compile(r"otocore|aws-cli/|MinIO |rclone/|aws-sdk-js/3|aws-sdk-go-v2/")
"""Clients whose plain PUT or DELETE on a bucket is unambiguous. They either use path style with a custom endpoint, or name
the operation in every object request.
"""
_CHANGES: Final = frozenset({"PUT", "DELETE"})
_PORT: Final = re.compile(r":[0-9]+$")


def _parameters(scope: Scope, method: str) -> frozenset[str]:
    """Return the query parameters of a scope's operations that have no subresource."""
    return frozenset(
        name
        for row in OPERATIONS
        if (row.scope, row.method) == (scope, method) and not row.flags
        for name in row.parameter_names
    )


_PARAMETERS_BELOW: Final = {
    (scope, method): _parameters(below, method) - _parameters(scope, method)
    for scope, below in _BELOW.items()
    for method in ("GET", "HEAD", "PUT", "DELETE")
}
"""By scope and method, the query parameters that only operations of the next narrower scope use."""


def require_named(name: str, operation: Operation) -> None:
    """Raise `BadRequestError` if `x-id` names a different operation with the same HTTP method."""
    named = OPERATIONS_BY_NAME.get(name)
    if named is None or named.method != operation.method:
        return
    if operation.name not in (named.name, named.superseded_by):
        raise BadRequestError(
            f"The request has x-id={named.name}, but its method and URL select {operation.name}."
        )


def require_level(request: S3Request, operation: Operation) -> None:
    """Raise `BadRequestError` if a service or bucket request has a parameter or header of the next narrower scope."""
    if operation.flags:
        return
    below = _PARAMETERS_BELOW.get((operation.scope, operation.method), frozenset())
    signs = [name for name in request.query.first if name in below]
    if operation.scope is Scope.BUCKET:
        signs += [name for name in request.headers if _OBJECT_HEADER.fullmatch(name) is not None]
    if signs:
        raise BadRequestError(f"{operation.name} does not accept {signs[0]}.")


def buckets_in_doubt(request: S3Request, operation: Operation) -> list[str]:
    """For a bucket creation or deletion at an ambiguous host, return the bucket names that the host could begin with.

    If such a bucket exists, the request may be meant for an object in it. Raises `BadRequestError` if the name in the path
    looks like a file name.
    """
    is_plain = operation.scope is Scope.BUCKET and not operation.flags
    if not is_plain or operation.method not in _CHANGES:
        return []
    if _FILE.fullmatch(request.bucket or "") is not None:
        raise in_doubt(request, operation, "another bucket")
    if _CLEAR_CLIENT.search(request.headers.get("user-agent", "")) is not None:
        return []
    labels = request.host.lower().partition(":")[0].split(".")
    names = [".".join(labels[:count]) for count in range(1, len(labels))]
    return [name for name in names if is_bucket_name(name) and name != request.bucket]


def in_doubt(request: S3Request, operation: Operation, place: str) -> ObjstoreError:
    """Return the error for an ambiguous request. `place` describes the bucket that may have been meant."""
    text = f"The request is ambiguous: it may be {operation.name}, or refer to the object {request.bucket} in {place}."
    return BadRequestError(f"{text} {_as_server(request)}")


def explained(
    error: ObjstoreError, request: S3Request, operation: Operation | None
) -> ObjstoreError:
    """Add a `--domain` hint to an error that an unrecognized virtual-hosted-style request could have caused.

    These are `NoSuchBucket`, and rejections of plain bucket changes or unroutable requests. Other errors are returned
    unchanged.
    """
    if not request.is_host_open or not _may_be_misread(error, request, operation):
        return error
    text = error.message or error_code(error).message
    hint = f"If {request.host} begins with a bucket name, configure the rest as the server's domain: `serve --domain NAME`."
    return type(error)(f"{text} {hint}", **error.detail)


def for_browser(error: ObjstoreError, request: S3Request, console_url: str) -> ObjstoreError:
    """Add the console's URL to the error that a user sees on opening the S3 port in a browser.

    `{host}` in `console_url` is replaced by the request's host name.
    """
    is_visit = request.method == "GET" and request.bucket is None
    if not (console_url and is_visit and isinstance(error, AccessDenied)):
        return error
    if "text/html" not in request.headers.get("accept", ""):
        return error
    name = request.host[: request.host.rfind(":")] if _PORT.search(request.host) else request.host
    url = console_url.replace("{host}", name)
    text = error.message or error_code(error).message
    return AccessDenied(f"{text}. This is the S3 API port; the web console is at {url}")


def _may_be_misread(error: ObjstoreError, request: S3Request, operation: Operation | None) -> bool:
    if isinstance(error, NoSuchBucket):
        return True
    if request.key is not None or not isinstance(error, InvalidRequest | PreconditionFailed):
        return False
    return operation is None or (operation.method in _CHANGES and not operation.flags)


def missing_bucket(request: S3Request, names: HostNames) -> NoSuchBucket:
    """Return `NoSuchBucket`, with a hint if the host may be a proxy's name, such as `files.localhost`."""
    found = request.bucket or ""
    if not request.is_virtual_host or is_told(request.host, names):
        return NoSuchBucket(bucket_name=found)
    text = error_code(NoSuchBucket).message
    return NoSuchBucket(f"{text} {_as_server(request)}", bucket_name=found)


def _as_server(request: S3Request) -> str:
    return f"If {request.host} is the server's own host name, configure it without the port: `serve --domain NAME`."
