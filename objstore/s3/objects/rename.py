"""The request of RenameObject (s3 rule 4.19), and the bucket tag that makes it possible in a cluster."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote

import msgspec

from objstore.model.errors import BadRequestError, KeyTooLong
from objstore.model.limits import KEY_BYTES_MAX
from objstore.model.names import BucketName, ObjectKey
from objstore.model.objects import Tags
from objstore.s3.inputs import ReadConditions
from objstore.s3.objects.conditional import parse_write_conditions
from objstore.s3.request import Headers
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "PARTITIONS_TAG",
    "RENAME_SOURCE",
    "RenameObjectInput",
    "parse_rename",
    "wants_one_partition",
]

RENAME_SOURCE: Final = "x-amz-rename-source"
PARTITIONS_TAG: Final = "objstore:partitions"
_TOKEN: Final = "x-amz-client-token"  # noqa: S105 - the name of a header
_VALID_TOKEN: Final = re.compile(r"[!-~]{1,64}")


class RenameObjectInput(msgspec.Struct, frozen=True):
    """The catalog stores a digest of these fields to recognize retries."""

    bucket: BucketName
    key: ObjectKey
    source: ObjectKey
    other_reading: ObjectKey | None
    """The key that the header names if its leading slash, bucket name or percent signs are part of the key."""
    source_conditions: ReadConditions
    conditions: ReadConditions
    token: str


def parse_rename(bucket: BucketName, key: ObjectKey, headers: Headers) -> RenameObjectInput:
    """Parse the source `[/][BUCKET/]KEY`, the conditions and the client token. AWS's own examples use all four forms."""
    value = headers.get(RENAME_SOURCE, "")
    try:
        path = unquote(value, errors="strict").encode()
    except UnicodeError as error:
        message = "The rename source must be URL-encoded UTF-8."
        raise invalid_argument(message, name=RENAME_SOURCE, value=value) from error
    own = bucket.encode() + b"/"
    source = ObjectKey(path.removeprefix(b"/").removeprefix(own))
    if len(source) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(source), max_size_allowed=KEY_BYTES_MAX)
    if not source or 0 in source or "?versionId=" in value:
        message = "The rename source must be a key of the same bucket, without a version ID."
        raise invalid_argument(message, name=RENAME_SOURCE, value=value)
    if source == key:
        raise BadRequestError("The source and the destination of a rename must differ.")
    token = headers.get(_TOKEN)
    if token is not None and not _VALID_TOKEN.fullmatch(token):
        message = "The client token must have 1 to 64 printable ASCII characters, without spaces."
        raise invalid_argument(message, name=_TOKEN, value=token)
    other_reading = None if path == source or path.startswith(b"/" + own) else ObjectKey(path)
    if key in {path, value.encode(errors="surrogateescape")}:
        other_reading = key  # The client may be renaming the destination to itself.
    return RenameObjectInput(
        bucket,
        key,
        source,
        other_reading,
        parse_write_conditions(headers, f"{RENAME_SOURCE}-"),
        parse_write_conditions(headers),
        token or "",
    )


def wants_one_partition(tags: Tags) -> bool:
    """Return whether the tags of CreateBucket ask for a single catalog partition."""
    value = dict(tags).get(PARTITIONS_TAG)
    if value not in {None, "1"}:
        message = "The only supported value is 1. Omit the tag to get the default."
        raise invalid_argument(message, name=PARTITIONS_TAG, value=value or "")
    return value is not None
