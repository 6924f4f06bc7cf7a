"""Request routing: selects the row of the operations table for a request (s3 rules 1.4.1 to 1.4.5).

The row with the most matching discriminators wins. Above all, a request that names a subresource must never reach a row without
one: a `PUT /B/K?acl` that overwrote the object, or a `DELETE /B?lifecycle` that deleted the bucket, would destroy data.
Therefore:

- Every subresource of the service model is known, implemented or not. One that does not fit the method or the level is an error,
  and so are two in one request.
- A parameter that selects an operation (`uploadId`) is an error if the matched row does not accept it.
- A parameter of one of MinIO's extensions is rejected, also in a read (`minio_extensions`).
- A request that evidently means another operation is rejected (`misdirected`).
- A write with an unknown bare parameter (`PUT /B/K?foo`) is rejected as an unimplemented subresource. Reads ignore it. All
  requests ignore an unknown `name=value`, because cache busters, SDK labels and signature parameters have that form.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

from objstore.model.errors import (
    BadRequestError,
    InvalidArgument,
    MethodNotAllowed,
    NotImplementedByStore,
    ObjstoreError,
    PreconditionFailed,
)
from objstore.s3.minio_extensions import refuse_parameters
from objstore.s3.operation import Operation
from objstore.s3.request import Headers, Query, S3Request
from objstore.s3.routing.misdirected import require_level, require_named
from objstore.s3.routing.operations import OPERATIONS, OPERATIONS_BY_NAME, SUBRESOURCES
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["FOREIGN_SUBRESOURCES", "allowed_methods", "resolve"]

FOREIGN_SUBRESOURCES: Final = frozenset(
    {
        "append",
        "compose",
        "events",
        "metadata",
        "position",
        "snapshot",
        "symlink",
        "usage",
    }
)
"""Subresources of other object stores. A write with one is rejected, even if it has a value."""

_COPY_SOURCE: Final = "x-amz-copy-source"
_RENAME_SOURCE: Final = "x-amz-rename-source"
_SOURCES: Final = (_COPY_SOURCE, _RENAME_SOURCE)
_POST_CONDITION: Final = "Bucket POST must be of the enclosure-type multipart/form-data"
_WRITE_RESPONSE: Final = "WriteGetObjectResponse"

_METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE")
_READS: Final = frozenset({"GET", "HEAD"})
_SERVICE: Final = "SERVICE"
_BUCKET: Final = "BUCKET"
_OBJECT: Final = "OBJECT"

_SELECTORS: Final = frozenset(
    {"list-type", "select-type", "uploadId", "partNumber", "annotationName"}
)
"""Parameters that select an operation. `id` does too, but only together with a subresource."""

_VERSION: Final = "versionId"
_OPERATION: Final = "x-id"
"""The parameter in which some SDKs name the operation."""
_NEVER_TWICE: Final = SUBRESOURCES | _SELECTORS | {_VERSION}
_HARMLESS_PREFIXES: Final = ("x-amz-", "x-id", "response-")
_HARMLESS_NAMES: Final = frozenset(name for row in OPERATIONS for name in row.parameter_names) - {
    "part"
}

_RESOURCE_TYPES: Final[Mapping[str, str]] = {
    "policy": "BUCKETPOLICY",
    "uploads": "UPLOAD",
    "uploadId": "UPLOAD",
}
"""The error's `ResourceType` where it differs from the scope (s3 rule 1.4.5)."""

_Level: TypeAlias = str
_Slot: TypeAlias = tuple[str, _Level, str]
"""Method, level, sub-resource (empty = none)."""


def _by_slot() -> dict[_Slot, tuple[Operation, ...]]:
    """Group the active rows by method, scope and subresource, the most specific row first."""
    slots: dict[_Slot, list[Operation]] = {}
    for operation in OPERATIONS:
        if operation.superseded_by is None:
            flag = operation.flags[0] if operation.flags else ""
            slots.setdefault((operation.method, operation.scope.value, flag), []).append(operation)
    return {
        slot: tuple(sorted(rows, key=lambda row: -row.discriminators_count))
        for slot, rows in slots.items()
    }


_ROWS: Final = _by_slot()
_PLAIN_ROWS: Final = {
    (method, level): tuple(row for row in rows if not row.query and not row.values)
    for (method, level, flag), rows in _ROWS.items()
    if not flag
}
"""Rows for requests without a query."""
_DEFAULT_ROWS: Final = {
    method: rows[-1]
    for (method, level), rows in _PLAIN_ROWS.items()
    if level == _OBJECT and rows and not rows[-1].discriminators_count
}
"""By method, the object operation that a request selects unless a header or a parameter selects another."""
_SELECTING_HEADERS: Final = frozenset(_SOURCES).union(*(row.headers for row in OPERATIONS))
_NEUTRAL_PARAMETERS: Final = frozenset(
    {
        _OPERATION,
        *("X-Amz-Algorithm", "X-Amz-Content-Sha256", "X-Amz-Credential", "X-Amz-Date"),
        *("X-Amz-Expires", "X-Amz-Security-Token", "X-Amz-Signature", "X-Amz-SignedHeaders"),
    }
)
"""Common parameters that select no operation."""
_TAKEN: Final = {operation.name: operation.parameter_names for operation in OPERATIONS}
"""The query parameters that each row knows."""
_PREFLIGHT: Final = OPERATIONS_BY_NAME["PreflightRequest"]


def resolve(request: S3Request) -> Operation:
    """Return the operation that a request selects, whether or not it is implemented.

    Raises `MethodNotAllowed`, `InvalidArgument`, `BadRequestError` or `PreconditionFailed` for an invalid combination (s3
    rule 1.4.4), and `NotImplementedByStore` for a write to an unknown subresource.
    """
    parameters = request.query.first
    if (
        request.key is not None
        and _NEUTRAL_PARAMETERS.issuperset(parameters)
        and _SELECTING_HEADERS.isdisjoint(request.headers)
    ):
        default = _DEFAULT_ROWS.get(request.method)
        if default is not None and parameters.get(_OPERATION, default.name) == default.name:
            return default
    operation = _row_of(request)
    if request.key is None and request.is_host_open:
        require_level(request, operation)
    return operation


def _row_of(request: S3Request) -> Operation:
    method = request.method
    if method == "OPTIONS" and request.bucket is not None:
        return _PREFLIGHT
    level = _level_of(request)
    query = request.query
    headers = request.headers
    flag = ""
    if not query.first:
        rows = _PLAIN_ROWS.get((method, level), ())
    else:
        refuse_parameters(query.first)
        flag = _subresource(method, query)
        headers = _with_hoisted_sources(headers, query)
        rows = _ROWS.get((method, level, flag), ())
    for operation in rows:
        if _fits(operation, query, headers):
            break
    else:
        raise _no_row(request, level, flag)
    if query.first:
        _refuse_leftovers(operation, query, level, flag)
    if _COPY_SOURCE in headers or _RENAME_SOURCE in headers:
        _refuse_sources(operation, headers)
    if _OPERATION in query.first:
        require_named(query.first[_OPERATION], operation)
    return operation


def allowed_methods(request: S3Request) -> tuple[str, ...]:
    """Return the methods that the addressed resource takes, for the `Allow` header."""
    level = _level_of(request)
    flags = [name for name in request.query.first if name in SUBRESOURCES]
    flag = flags[0] if flags else ""
    if not flag:
        return tuple(
            method
            for method in _METHODS
            if any(not row.headers for row in _PLAIN_ROWS.get((method, level), ()))
        )
    return tuple(method for method in _METHODS if (method, level, flag) in _ROWS)


def _level_of(request: S3Request) -> _Level:
    if request.key is not None:
        return _OBJECT
    if request.bucket is None:
        return _SERVICE
    # Upper-case letters: no bucket has this name.
    if request.bucket == _WRITE_RESPONSE and request.method == "POST":
        return _SERVICE
    return _BUCKET


def _fits(operation: Operation, query: Query, headers: Headers) -> bool:
    """Return whether a request has the parameters and headers that a row requires."""
    first = query.first
    for name in operation.query:
        if name not in first:
            return False
    for name, value in operation.values:
        if first.get(name) != value:
            return False
    for name in operation.headers:
        if name not in headers:
            return False
    wanted = operation.content_type
    return not wanted or headers.get("content-type", "").lower().startswith(wanted)


def _with_hoisted_sources(headers: Headers, query: Query) -> Headers:
    """Treat a copy or rename source in a presigned URL's query as the corresponding header (s3 rule 2.3.8).

    Otherwise a presigned copy would be routed as a plain PUT, and overwrite the target with its empty body.
    """
    for name, value in query.first.items():
        lower = name.lower()
        if lower in _SOURCES and lower not in headers:
            headers = {**headers, lower: value}
    return headers


def _subresource(method: str, query: Query) -> str:
    """Return the query's subresource, or an empty string. Raises for two subresources, or an unknown one in a write."""
    if len(query.pairs) != len(query.first):
        _refuse_repetition(query)
    is_read = method in _READS
    found = ""
    for name, value in query.first.items():
        if name in SUBRESOURCES or (name == "part" and is_read and "uploadId" in query.first):
            if found:
                raise _conflict(found, name)
            found = name
        elif not is_read and (name in FOREIGN_SUBRESOURCES or _is_bare(name, value)):
            raise NotImplementedByStore(
                f"The sub-resource {name} is not implemented by this server.", operation=name
            )
    return found


def _is_bare(name: str, value: str) -> bool:
    """Return whether a parameter has no value and could be an unknown subresource."""
    if value or name in _HARMLESS_NAMES:
        return False
    return not name.lower().startswith(_HARMLESS_PREFIXES)


def _refuse_repetition(query: Query) -> None:
    """Reject a repeated parameter that affects routing."""
    seen: set[str] = set()
    for name, value in query.pairs:
        if name in seen and name in _NEVER_TWICE:
            raise invalid_argument(
                f"The query parameter {name} must not be repeated.", name=name, value=value
            )
        seen.add(name)


def _refuse_leftovers(operation: Operation, query: Query, level: _Level, flag: str) -> None:
    """Reject routing parameters that the selected operation does not accept."""
    taken = _TAKEN[operation.name]
    for name in query.first:
        if name in taken:
            continue
        if name == _VERSION and operation.method not in _READS:
            # Ignoring it would add a new version although the caller addressed an old one.
            raise invalid_argument(
                "This operation does not accept a version-id.", name=name, value=query.first[name]
            )
        if name not in _SELECTORS:
            continue
        if flag:
            raise _conflict(flag, name)
        takers = _takers_of(name, level)
        if takers or operation.method not in _READS:
            raise _misplaced(operation.method, name, query.first[name], takers)


def _takers_of(name: str, level: _Level) -> list[Operation]:
    """Return the rows of a scope that accept a routing parameter."""
    return [row for row in OPERATIONS if row.scope.value == level and name in _TAKEN[row.name]]


def _misplaced(method: str, name: str, value: str, takers: Iterable[Operation]) -> ObjstoreError:
    """Return the error for a routing parameter that does not fit the request."""
    argument = {"argument_name": name, "argument_value": value}
    rows = [row for row in takers if row.method == method]
    if not rows:
        methods = {row.method for row in takers}
        if not methods:
            return InvalidArgument(f"This operation does not accept {name}", **argument)
        return _not_allowed(
            method, _RESOURCE_TYPES.get(name, _OBJECT), [row for row in _METHODS if row in methods]
        )
    partners = [other for row in rows for other in (*row.flags, *row.query) if other != name]
    if not partners:
        return InvalidArgument(f"Invalid value for {name}", **argument)
    return InvalidArgument(
        f"This operation does not accept {name} without {partners[0]}", **argument
    )


def _refuse_sources(operation: Operation, headers: Headers) -> None:
    """Reject a copy or rename source header on any other operation."""
    for name, verb in ((_COPY_SOURCE, "copy"), (_RENAME_SOURCE, "rename")):
        if name in headers and name not in operation.headers:
            raise invalid_argument(
                f"You can only specify a {verb} source header for {verb} requests.",
                name=name,
                value=headers[name],
            )


def _conflict(one: str, other: str) -> InvalidArgument:
    return invalid_argument(
        f"Conflicting query string parameters: {one}, {other}", name="ResourceType", value=one
    )


def _not_allowed(method: str, resource_type: str, allowed: Iterable[str]) -> MethodNotAllowed:
    return MethodNotAllowed(
        method=method, resource_type=resource_type, header_allow=", ".join(allowed)
    )


def _no_row(request: S3Request, level: _Level, flag: str) -> ObjstoreError:
    method = request.method
    if not flag and (method, level) == ("POST", _BUCKET):
        return PreconditionFailed(condition=_POST_CONDITION)
    if flag:
        rows = _ROWS.get((method, level, flag))
        if rows:
            return _incomplete(rows[-1])
        if level == _OBJECT and (method, _BUCKET, flag) in _ROWS:
            return BadRequestError(_key_not_expected(method, flag))
        if level == _BUCKET and (method, _OBJECT, flag) in _ROWS:
            return BadRequestError("A key must be specified")
    kind = flag or ("uploadId" if "uploadId" in request.query else "")
    resource_type = level if level == _SERVICE else _RESOURCE_TYPES.get(kind, level)
    return _not_allowed(method, resource_type, allowed_methods(request))


def _key_not_expected(method: str, flag: str) -> str:
    if flag == "versions":
        return "There is no such thing as the ?versions sub-resource for a key"
    return f"Key is not expected for the {method} method ?{flag} subresource"


def _incomplete(operation: Operation) -> ObjstoreError:
    """Return the error for a request that lacks a parameter or header that its subresource requires."""
    for name in (*operation.query, *dict(operation.values)):
        return invalid_argument(
            f"Missing or invalid required parameter: {name}", name=name, value=""
        )
    return BadRequestError(
        f"Missing required header for this request: {', '.join(operation.headers)}"
    )
