"""The operations table: one row for each S3 operation, with lookups and consistency checks over all rows.

The S3 service model has 119 operations. The table adds those outside the model, such as browser form upload and CORS preflight.
Routing, permission checks, metrics labels, audit names, body limits and the documentation's compatibility page all derive from
it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from objstore.model.errors import check
from objstore.s3.configurations import KINDS
from objstore.s3.configurations.inventory import with_inventory
from objstore.s3.control import CONTROL_OPERATIONS
from objstore.s3.decode import DECODERS
from objstore.s3.encode import ENCODERS
from objstore.s3.extensions.listen import LISTEN, LISTEN_TO_ALL
from objstore.s3.extensions.minio_replication import MINIO_REPLICATION
from objstore.s3.extensions.snapshots import SNAPSHOT_OPERATIONS
from objstore.s3.objects import merge_batch
from objstore.s3.operation import Access, BodyKind, Further, Operation, Scope, row
from objstore.s3.reply import Reply
from objstore.s3.routing.operations_bucket import BUCKET_OPERATIONS
from objstore.s3.routing.operations_object import OBJECT_OPERATIONS, WITH_NEW_OBJECT
from objstore.s3.unset import DELETES_OF_NOTHING, UNSET_SETTINGS

__all__ = [
    "OPERATIONS",
    "OPERATIONS_BY_NAME",
    "SUBRESOURCES",
    "check_table",
    "require_sound_table",
]

SERVICE_OPERATIONS: Final[tuple[Operation, ...]] = (
    row(
        "ListBuckets",
        "GET /",
        "s3:ListAllMyBuckets",
        Access.ACCOUNT,
        parameters="max-buckets continuation-token prefix bucket-region",
        handler="list_buckets",
    ),
    row(
        "ListDirectoryBuckets",
        "GET /?{max-directory-buckets}",
        "s3express:ListAllMyDirectoryBuckets",
        Access.ACCOUNT,
        parameters="continuation-token",
    ),
    # Its path is /WriteGetObjectResponse, which no bucket can be called.
    row(
        "WriteGetObjectResponse",
        "POST /",
        "s3-object-lambda:WriteGetObjectResponse",
        Access.ACCOUNT,
        headers=("x-amz-request-route", "x-amz-request-token"),
        body=BodyKind.STREAM,
    ),
)

OPERATIONS_BESIDE_THE_MODEL: Final[tuple[Operation, ...]] = (
    row(
        "PostObject",
        "POST /B",
        "s3:PutObject",
        Access.WRITE,
        further=(*WITH_NEW_OBJECT, Further("s3:PutObjectTagging", is_in_document=True)),
        content_type="multipart/form-data",
        body=BodyKind.STREAM,
        success_status=204,
        is_signed_in_form=True,
        handler="post_object",
    ),
    row(
        "GetBucketQuota",
        "GET /B?quota",
        "objstore:GetBucketQuota",
        Access.OWNER,
        handler="get_bucket_quota",
    ),
    row(
        "PutBucketQuota",
        "PUT /B?quota",
        "objstore:PutBucketQuota",
        Access.OWNER,
        body=BodyKind.XML,
        handler="put_bucket_quota",
    ),
    row(
        "MergeVersions",
        f"POST /B?{merge_batch.SUBRESOURCE}",
        "s3:ReplicateObject",
        Access.WRITE,
        body=BodyKind.TEXT,
        body_bytes_max=merge_batch.BATCH_BYTES_MAX,
        handler="merge_versions",
    ),
    LISTEN,
    LISTEN_TO_ALL,
    *MINIO_REPLICATION,
    *SNAPSHOT_OPERATIONS,
    # For `/B/K` as well; whatever the query says belongs to the request that will follow.
    row(
        "PreflightRequest",
        "OPTIONS /B",
        "s3:PreflightRequest",
        Access.PUBLIC,
        handler="preflight_request",
    ),
)


_HANDLERS_OF_UNSET: Final[Mapping[str, str]] = {
    **dict.fromkeys((row.get for row in UNSET_SETTINGS), "get_unset_setting"),
    **dict.fromkeys(DELETES_OF_NOTHING, "delete_unset_setting"),
}


def _with_configuration(operation: Operation) -> Operation:
    """Connect a row to the generic handlers if its subresource is a registered bucket configuration."""
    kind = KINDS.get(operation.flags[0]) if operation.flags else None
    if kind is None or operation.scope is not Scope.BUCKET or operation.superseded_by:
        return operation
    check(operation.handler is None, f"{operation.name}: has a handler and a configuration kind")
    check(not operation.query, f"{operation.name}: a kind has one configuration for each bucket")
    is_get = operation.method == "GET"
    return msgspec.structs.replace(
        operation,
        handler="get_bucket_configuration" if is_get else "set_bucket_configuration",
        decode=kind.decode,
        encode=kind.encode
        if is_get
        else lambda _output, _request: Reply(operation.success_status, []),
    )


def _wired(operation: Operation) -> Operation:
    """Complete a row with its decoder and encoder, and with a generic handler if one serves it."""
    operation = with_inventory(_with_configuration(operation))
    name = operation.name
    of_unset = _HANDLERS_OF_UNSET.get(name)
    check(of_unset is None or operation.handler is None, f"{name}: built, and said to be unset")
    return msgspec.structs.replace(
        operation,
        handler=operation.handler or of_unset,
        decode=DECODERS.get(name, operation.decode),
        encode=ENCODERS.get(name, operation.encode),
    )


OPERATIONS: Final[tuple[Operation, ...]] = tuple(
    _wired(operation)
    for operation in (
        *SERVICE_OPERATIONS,
        *BUCKET_OPERATIONS,
        *OBJECT_OPERATIONS,
        *OPERATIONS_BESIDE_THE_MODEL,
        *CONTROL_OPERATIONS,
    )
)
"""All rows, in the order of the service model."""

OPERATIONS_BY_NAME: Final[Mapping[str, Operation]] = {
    operation.name: operation for operation in OPERATIONS
}

SUBRESOURCES: Final[frozenset[str]] = frozenset(
    flag for operation in OPERATIONS for flag in operation.flags if flag != "part"
)
"""The subresources of the model. None of them may ever reach a row without flags.

`part` is one only in a read with `uploadId`, because applications also use that name in their own URLs.
"""


def check_table(operations: Sequence[Operation] = OPERATIONS) -> list[str]:
    """Return everything that is wrong with the table.

    A server must not start unless it is empty.
    """
    problems = _repeated(operations)
    by_name = {operation.name: operation for operation in operations}
    for operation in operations:
        problems += [f"{operation.name}: {text}" for text in _faults_of(operation)]
        problems += _faulty_succession(operation, by_name)
    return problems


def require_sound_table() -> None:
    """Raise `InvariantError` with all problems of the table, if there are any."""
    problems = check_table()
    check(not problems, "; ".join(problems))


def _repeated(operations: Sequence[Operation]) -> list[str]:
    """Find names that stand twice, and requests that two rows would answer."""
    problems = []
    names: set[str] = set()
    owners: dict[tuple[object, ...], str] = {}
    for operation in operations:
        if operation.name in names:
            problems.append(f"{operation.name}: two rows")
        names.add(operation.name)
        if operation.superseded_by is not None:
            continue
        other = owners.setdefault(operation.key, operation.name)
        if other != operation.name:
            problems.append(f"{operation.name}: same request as {other}")
    return problems


def _faults_of(operation: Operation) -> list[str]:
    """Return what a row must not be, by itself."""
    reads_whole = operation.body in (BodyKind.XML, BodyKind.TEXT)
    is_built = operation.handler is not None
    has_digest_without_body = operation.needs_checksum and operation.body is BodyKind.NONE
    faults = {
        "a body that is read whole and its limit go together": reads_whole
        != (operation.body_bytes_max > 0),
        "a checksum of no body": has_digest_without_body,
        "no success status": not 200 <= operation.success_status < 300,
        "a handler without decoder": is_built and operation.decode is None,
        "a handler without encoder": is_built and operation.encode is None,
        "a handler that can never be reached": is_built and operation.superseded_by is not None,
        "more than one sub-resource": len(operation.flags) > 1,
    }
    return [text for text, is_fault in faults.items() if is_fault]


def _faulty_succession(operation: Operation, by_name: Mapping[str, Operation]) -> list[str]:
    """A deprecated row must name one that takes exactly its requests."""
    if operation.superseded_by is None:
        return []
    successor = by_name.get(operation.superseded_by)
    if successor is None or successor.key != operation.key or successor.superseded_by is not None:
        return [f"{operation.name}: {operation.superseded_by} does not take its requests"]
    return []
