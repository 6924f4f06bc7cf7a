"""Bucket snapshots in the S3 protocol, with the headers that Tigris defined for them.

AWS's SDKs can add a header to a request more easily than a subresource. CreateBucket, ListBuckets and DeleteBucket with such a
header are therefore separate operations, with their own permissions.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from objstore.model.buckets.snapshots import Pin, Snapshot
from objstore.model.errors import AccessDenied, InvalidArgument, NotImplementedByStore
from objstore.s3.encode.documents import xml_reply
from objstore.s3.objects.copy_source import SNAPSHOT_VERSION, selected_snapshot
from objstore.s3.operation import Access, BodyKind, Operation, Scope, row
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.xml import tag

__all__ = [
    "SNAPSHOT_HEADERS",
    "SNAPSHOT_OPERATIONS",
    "snapshot_to_read",
    "with_snapshot_headers",
]

_SNAPSHOT: Final = "x-tigris-snapshot"
_NO_SOFT_DELETE: Final = (
    "Soft delete is not implemented. Use versioning, snapshots or a restore window instead."
)
_NO_MIGRATION: Final = "Migration on demand is not implemented. Use `objstore-node import` instead."
_UNSUPPORTED: Final = {
    "x-tigris-fork-source-bucket": "Forks of buckets are not implemented. Copy the objects of a snapshot instead.",
    "x-tigris-fork-source-bucket-snapshot": "Forks of buckets are not implemented.",
    "x-tigris-fork": "Forks of buckets are not implemented.",
    "x-tigris-rename": "Renaming by CopyObject is not implemented, and nothing was copied. Use RenameObject.",
    "x-tigris-soft-delete": _NO_SOFT_DELETE,
    "x-tigris-restore-type": _NO_SOFT_DELETE,
    "x-tigris-list-source": _NO_MIGRATION,
    "x-tigris-schedule-migration": _NO_MIGRATION,
}
SNAPSHOT_HEADERS: Final = frozenset({_SNAPSHOT, SNAPSHOT_VERSION, *_UNSUPPORTED})
_CREATE: Final = re.compile(r"true(?:; *name=(.+))?", re.IGNORECASE)


def _invalid(message: str, name: str, value: str) -> InvalidArgument:
    return InvalidArgument(message, argument_name=name, argument_value=value[:200])


def _decode_creation(request: S3Request, _document: object) -> tuple[str, str]:
    """Return the name and the client token. AWS's SDKs repeat their invocation ID in each retry."""
    value = request.headers[_SNAPSHOT]
    if (found := _CREATE.fullmatch(value)) is None:
        raise _invalid(f"{_SNAPSHOT} must be `true` or `true; name=NAME`.", _SNAPSHOT, value)
    return found[1] or "", request.headers.get("amz-sdk-invocation-id", "")


def _encode_list(snapshots: Sequence[Snapshot], _request: S3Request) -> Reply:
    rows = "".join(
        f"<Bucket>{tag('Name', f'{one.id}; name={one.name}' if one.name else str(one.id))}"
        f"<CreationDate>{iso_date(one.created)}</CreationDate></Bucket>"
        for one in snapshots
    )
    return xml_reply("ListAllMyBucketsResult", f"<Buckets>{rows}</Buckets>")


def _requested(request: S3Request) -> str | None:
    in_query = request.query.get(SNAPSHOT_VERSION)
    text = request.headers.get(SNAPSHOT_VERSION, in_query)
    if in_query is not None and in_query != text:
        message = "The header and the query parameter select different snapshots."
        raise _invalid(message, SNAPSHOT_VERSION, in_query)
    return text


_CREATE_SNAPSHOT: Final = row(
    "CreateBucketSnapshot",
    "PUT /B",
    "s3:CreateBucketSnapshot",
    Access.OWNER,
    headers=(_SNAPSHOT,),
    body=BodyKind.XML,
    handler="create_bucket_snapshot",
    decode=_decode_creation,
    encode=lambda found, _: Reply(200, [(SNAPSHOT_VERSION.encode(), b"%d" % found)]),
)
_LIST_SNAPSHOTS: Final = row(
    "ListBucketSnapshots",
    "GET /B",
    "s3:ListBucketSnapshots",
    Access.OWNER,
    headers=(_SNAPSHOT,),
    handler="list_bucket_snapshots",
    decode=lambda *_: None,
    encode=_encode_list,
)
_DELETE_SNAPSHOT: Final = row(
    "DeleteBucketSnapshot",
    "DELETE /B",
    "s3:DeleteBucketSnapshot",
    Access.OWNER,
    headers=(SNAPSHOT_VERSION,),
    handler="delete_bucket_snapshot",
    decode=lambda request, _: selected_snapshot(_requested(request)),
    encode=lambda *_: Reply(204, []),
)
SNAPSHOT_OPERATIONS: Final = (_CREATE_SNAPSHOT, _LIST_SNAPSHOTS, _DELETE_SNAPSHOT)


def with_snapshot_headers(request: S3Request, operation: Operation) -> tuple[S3Request, Operation]:
    """Reject a snapshot header where it would be ignored, and turn ListBuckets into the listing of one bucket's snapshots."""
    headers, name = request.headers, operation.name
    if operation.access is Access.PUBLIC:
        return request, operation
    for header, message in _UNSUPPORTED.items():
        if header in headers:
            raise NotImplementedByStore(message, header=header)
    if _SNAPSHOT in headers and name == "ListBuckets":
        return replace(request, bucket=headers[_SNAPSHOT]), _LIST_SNAPSHOTS
    if _SNAPSHOT in headers and name not in {_CREATE_SNAPSHOT.name, _LIST_SNAPSHOTS.name}:
        message = f"{name} does not accept {_SNAPSHOT}. Select a snapshot with {SNAPSHOT_VERSION}."
        raise _invalid(message, _SNAPSHOT, headers[_SNAPSHOT])
    is_read = operation.method in {"GET", "HEAD"} and operation.scope is not Scope.SERVICE
    is_copy = operation.of_source is not None and SNAPSHOT_VERSION in headers
    is_accepted = is_read or is_copy or name == _DELETE_SNAPSHOT.name
    if (text := _requested(request)) is not None and not is_accepted:
        message = f"A snapshot cannot be changed, so {name} does not accept {SNAPSHOT_VERSION}."
        raise _invalid(message, SNAPSHOT_VERSION, text)
    return request, operation


def snapshot_to_read(request: S3Request, bucket: str, pin: Pin | None) -> int:
    """Return the ID of the snapshot in which a request sees its own bucket, or 0 for the live bucket."""
    if request.method not in {"GET", "HEAD"}:
        return 0  # A copy applies the header to its source.
    named = selected_snapshot(_requested(request))
    if pin is None or pin.bucket != bucket:
        return named
    if named not in {0, pin.snapshot}:
        raise AccessDenied("These credentials are pinned to another snapshot.")
    return pin.snapshot
