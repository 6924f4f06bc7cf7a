"""The source of a copy: `x-amz-copy-source`, its conditions and its range (s3 rules 4.9.1, 4.10.1)."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote_plus

from msgspec.structs import replace

from objstore.model.buckets.snapshots import parse_snapshot_id
from objstore.model.errors import BadRequestError, InvalidArgument, KeyTooLong
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.names import BucketName, ObjectKey, VersionId, is_legacy_bucket_name
from objstore.s3.inputs import CopySource
from objstore.s3.objects.conditional import parse_write_conditions
from objstore.s3.objects.encryption import source_customer_key
from objstore.s3.request import Headers, S3Request
from objstore.s3.syntax.arguments import invalid_argument, parse_version_id

__all__ = [
    "SNAPSHOT_VERSION",
    "check_source_range",
    "copy_source",
    "parse_source",
    "parse_source_range",
    "selected_snapshot",
    "with_literal_plus",
]

SNAPSHOT_VERSION: Final = "x-tigris-snapshot-version"
"""Selects a bucket snapshot by ID. A read can have it as a query parameter instead."""
_HEADER: Final = "x-amz-copy-source"
_RANGE_HEADER: Final = "x-amz-copy-source-range"
_VERSION_MARK: Final = "?versionId="
_RANGE: Final = re.compile(r"bytes=([0-9]{1,19})-([0-9]{1,19})", re.ASCII)


def copy_source(headers: Headers) -> CopySource:
    """Parse the source of a copy and its conditions. Raises `InvalidArgument` or `KeyTooLong`."""
    bucket, key, version_id = parse_source(headers.get(_HEADER, ""))
    conditions = parse_write_conditions(headers, f"{_HEADER}-", allow_empty=True)
    owner = headers.get("x-amz-source-expected-bucket-owner")
    snapshot = selected_snapshot(headers.get(SNAPSHOT_VERSION))
    customer_key = source_customer_key(headers)
    return CopySource(bucket, key, version_id, conditions, owner, customer_key, snapshot)


def with_literal_plus(request: S3Request) -> S3Request:
    """Return a copy request in whose source `+` is a plus sign."""
    source = request.headers.get(_HEADER, "").replace("+", "%2B")
    return replace(request, headers={**request.headers, _HEADER: source})


def selected_snapshot(text: str | None) -> int:
    """Parse the value of `SNAPSHOT_VERSION`, or return 0 for None. Raises `InvalidArgument`."""
    snapshot_id = 0 if text is None else parse_snapshot_id(text)
    if snapshot_id is None:
        raise invalid_argument(
            f"{SNAPSHOT_VERSION} must be the ID of a snapshot, as its creation or listing gives it.",
            name=SNAPSHOT_VERSION,
            value=(text or "")[:200],
        )
    return snapshot_id


def parse_source(value: str) -> tuple[BucketName, ObjectKey, VersionId | None]:
    """Parse `[/]bucket/key[?versionId=id]`, which may be percent-encoded fully, partly or not at all.

    The version ID is split off before decoding, because an encoded question mark belongs to the key.
    """
    path, mark, version = value.partition(_VERSION_MARK)
    text = _decoded(path, value).removeprefix("/")
    bucket, _, key = text.partition("/")
    if not is_legacy_bucket_name(bucket):
        raise _refused("Invalid copy source bucket name", value)
    if not key:
        raise _refused("Invalid copy source object key", value)
    raw_key = key.encode()
    if len(raw_key) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(raw_key), max_size_allowed=KEY_BYTES_MAX)
    version_id = parse_version_id(_decoded(version, value)) if mark else None
    return BucketName(bucket), ObjectKey(raw_key), version_id


def parse_source_range(text: str | None) -> tuple[int, int] | None:
    """Parse `x-amz-copy-source-range` into inclusive bounds, or None if it is absent.

    Unlike a malformed Range header, a malformed value raises `InvalidArgument` (s3 rule 4.10.1).
    """
    if text is None:
        return None
    match = _RANGE.fullmatch(text)
    if match is None or int(match[2]) < int(match[1]):
        raise invalid_argument(
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first "
            "and last are the zero-based offsets of the first and last bytes to copy",
            name=_RANGE_HEADER,
            value=text,
        )
    return int(match[1]), int(match[2])


def check_source_range(source_range: tuple[int, int], size: int) -> None:
    """Raise `BadRequestError` if the range starts past the end of the source, or `InvalidArgument` if it ends past it."""
    first, last = source_range
    if first >= size:
        raise BadRequestError("The specified copy range is invalid for the source object size")
    if last >= size:
        raise invalid_argument(
            f"Range specified is not valid for source object of size: {size}",
            name=_RANGE_HEADER,
            value=f"bytes={first}-{last}",
        )


def _decoded(text: str, value: str) -> str:
    # As in S3, a raw plus is a space here, unlike in a path. A plus in a key is sent as %2B.
    try:
        return unquote_plus(text, errors="strict")
    except UnicodeDecodeError as error:
        raise _refused("Invalid copy source encoding.", value) from error


def _refused(text: str, value: str) -> InvalidArgument:
    return invalid_argument(text, name=_HEADER, value=value)
