"""Name and ID types for buckets, keys, versions, uploads and drives.

A key is opaque UTF-8 and stays bytes from the request line to the catalog row. S3 orders keys by their bytes, and the store must
never interpret one as a path. Generated IDs are ULID-shaped: a 48-bit millisecond timestamp and 80 random bits. They therefore
sort by creation time and carry the timestamp that the garbage-collection fence compares.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NewType

from objstore.model.instant import Instant

__all__ = [
    "BUCKET_NAME",
    "FORBIDDEN_PARTS",
    "NULL_VERSION",
    "AccountId",
    "BucketId",
    "BucketName",
    "CanonicalId",
    "DataId",
    "DriveId",
    "NodeId",
    "ObjectKey",
    "OpId",
    "PartitionId",
    "UploadId",
    "VersionId",
    "Zone",
    "is_bucket_name",
    "is_legacy_bucket_name",
    "is_upload_id",
    "is_version_id",
    "linked_data_id",
    "make_stamped_id",
    "origin_of",
    "shared_prefix",
    "stamp_of",
]

BucketName = NewType("BucketName", str)
BucketId = NewType("BucketId", bytes)
"""16 random bytes. A bucket that is recreated under the same name gets a new ID."""
ObjectKey = NewType("ObjectKey", bytes)
"""1 to 1,024 bytes of valid UTF-8, never normalised (s3 rules 1.2.4 to 1.2.8)."""
VersionId = NewType("VersionId", str)
"""32 hex digits, or `NULL_VERSION` for what was written while versioning was not enabled.

Imported versions keep the IDs of other stores: UUIDs (MinIO), or 31 to 32 URL-safe characters (AWS, Ceph).
"""
UploadId = NewType("UploadId", str)
"""The hex form of a `DataId`. It sorts by initiation time, as ListMultipartUploads requires (s3 rule 5.5.1)."""
DataId = NewType("DataId", bytes)
"""16 bytes that identify the data of one write, or 36 from `linked_data_id`. Never reused or shared between objects."""
OpId = NewType("OpId", bytes)
"""16 bytes that identify one mutation, so that a retry gets the first result."""
CanonicalId = NewType("CanonicalId", str)
"""S3's canonical user ID: 64 hex digits."""
AccountId = NewType("AccountId", str)
"""12 digits, as `x-amz-expected-bucket-owner` carries it."""
NodeId = NewType("NodeId", str)
DriveId = NewType("DriveId", str)
Zone = NewType("Zone", str)
PartitionId = NewType("PartitionId", int)

NULL_VERSION = VersionId("null")

BUCKET_NAME = re.compile(r"[a-z0-9](?:[a-z0-9.-]{1,61})[a-z0-9]", re.ASCII)
_IPV4 = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}", re.ASCII)
FORBIDDEN_PARTS: tuple[str, ...] = ("..", ".-", "-.")
_RESERVED_PREFIXES = ("xn--", "sthree-", "amzn-s3-demo-")
_RESERVED_SUFFIXES = ("-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3")

_UPLOAD_ID = re.compile(r"[0-9a-f]{32}", re.ASCII)
_VERSION_ID = re.compile(
    rf"{NULL_VERSION}|[\w.-]{{31,32}}|[0-9a-f]{{8}}(?:-[0-9a-f]{{4}}){{3}}-[0-9a-f]{{12}}", re.ASCII
)

_STAMP_BYTES = 6
_ID_BYTES = 16


def is_bucket_name(name: str) -> bool:
    """Return whether a name is valid for a new bucket (s3 rules 1.3.1 and 1.3.2)."""
    return (
        BUCKET_NAME.fullmatch(name) is not None
        and _IPV4.fullmatch(name) is None
        and not any(part in name for part in FORBIDDEN_PARTS)
        and not name.startswith(_RESERVED_PREFIXES)
        and not name.endswith(_RESERVED_SUFFIXES)
    )


def is_legacy_bucket_name(name: str) -> bool:
    """Return whether an imported bucket can keep this name. MinIO and early S3 permitted capitals and underscores."""
    return name.isascii() and name[:1] != "_" and is_bucket_name(name.lower().replace("_", "a"))


def shared_prefix(keys: Collection[str]) -> str:
    """Return the longest text that all keys start with. It is empty if there are no keys."""
    first, last = min(keys, default=""), max(keys, default="")
    for index, (one, other) in enumerate(zip(first, last, strict=False)):
        if one != other:
            return first[:index]
    return first


def is_upload_id(text: str) -> bool:
    """Check only the syntax; the upload need not exist."""
    return _UPLOAD_ID.fullmatch(text) is not None


def is_version_id(text: str) -> bool:
    """Check only the syntax; the version need not exist."""
    return _VERSION_ID.fullmatch(text) is not None


def make_stamped_id(now: Instant, entropy: bytes) -> bytes:
    """Build a 16-byte id from a time and 10 random bytes; ids of later milliseconds sort later."""
    return int(now).to_bytes(_STAMP_BYTES, "big") + entropy[:10]


def stamp_of(stamped_id: bytes) -> Instant:
    return Instant(int.from_bytes(stamped_id[:_STAMP_BYTES], "big"))


def linked_data_id(fresh: DataId, source: DataId, part: int) -> DataId:
    """Return the ID for hard links to the shards of an extent: a fresh ID, followed by the extent's origin.

    The part number splits the origin's ID, because the catalog finds the owner of an ID by searching undecoded records for it.
    """
    origin, part = origin_of(source, part)
    return DataId(fresh + origin[:_STAMP_BYTES] + part.to_bytes(4, "big") + origin[_STAMP_BYTES:])


def origin_of(data_id: DataId, part: int) -> tuple[DataId, int]:
    """Return the data ID and part number under which an extent's bytes were first written."""
    if len(data_id) <= _ID_BYTES:
        return data_id, part
    rest = data_id[_ID_BYTES:]
    stamp, number, entropy = rest[:_STAMP_BYTES], rest[_STAMP_BYTES:-10], rest[-10:]
    return DataId(stamp + entropy), int.from_bytes(number, "big")
