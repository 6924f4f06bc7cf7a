"""Ten ways in which a copy at an objstore server can differ from its source, for tests of verification."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from objstore.s3.objects.merge import ETAG_HEADER, MTIME_HEADER, VERSION_ID_HEADER
from objstore.testing import S3Server

__all__ = ["PLANTED", "forge", "plant_differences", "write_originals"]

PLANTED = {
    "lost-version": "missing",
    "lost-marker": "missing",
    "stray": "extra",
    "small-content": "content",
    "large-content": "content",
    "user-metadata": "metadata",
    "content-type": "metadata",
    "tags": "tags",
    "hold": "lock",
    "retention": "lock",
}
"""The kind of difference of each key."""
_ORIGINAL = {"Body": b"original", "ContentType": "text/plain", "Metadata": {"a": "b"}}
_LARGE = 300_000
_OPTIONS: dict[str, dict[str, Any]] = {
    "large-content": {"Body": bytes(_LARGE)},
    "tags": {"Tagging": "t=1"},
    "hold": {"ObjectLockLegalHoldStatus": "ON"},
    "retention": {
        "ObjectLockMode": "GOVERNANCE",
        "ObjectLockRetainUntilDate": datetime(2090, 1, 1, tzinfo=UTC),
    },
}


def write_originals(s3: Any, bucket: str) -> int:
    """Write to a source bucket with object lock. Return the number of versions and markers."""
    keys = [*(PLANTED.keys() - {"stray"}), "lost-version"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, **_ORIGINAL | _OPTIONS.get(key, {}))
    s3.delete_object(Bucket=bucket, Key="lost-marker")
    return len(keys) + 1


def plant_differences(server: S3Server, bucket: str) -> None:
    s3 = server.client()
    for key, kind in (("lost-version", "Versions"), ("lost-marker", "DeleteMarkers")):
        oldest = s3.list_object_versions(Bucket=bucket, Prefix=key)[kind][-1]
        s3.delete_object(Bucket=bucket, Key=key, VersionId=oldest["VersionId"])
    s3.put_object(Bucket=bucket, Key="stray")
    forge(s3, bucket, "small-content", Body=b"0riginal")
    forge(s3, bucket, "large-content", Body=bytes(_LARGE - 1) + b"x")
    forge(s3, bucket, "user-metadata", Metadata={"a": "c"})
    forge(s3, bucket, "content-type", ContentType="text/html")
    s3.put_object_tagging(
        Bucket=bucket, Key="tags", Tagging={"TagSet": [{"Key": "t", "Value": "2"}]}
    )
    s3.put_object_legal_hold(Bucket=bucket, Key="hold", LegalHold={"Status": "OFF"})
    shorter = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2089, 1, 1, tzinfo=UTC)}
    s3.put_object_retention(
        Bucket=bucket, Key="retention", Retention=shorter, BypassGovernanceRetention=True
    )


def forge(s3: Any, bucket: str, key: str, **changes: Any) -> None:
    """Replace the current version with one that has the same ID, date and ETag."""
    found = s3.head_object(Bucket=bucket, Key=key)
    s3.delete_object(Bucket=bucket, Key=key, VersionId=found["VersionId"])

    def add_identity(params: dict[str, Any], **_: object) -> None:
        params["headers"] |= {
            VERSION_ID_HEADER: found["VersionId"],
            MTIME_HEADER: str(int(found["LastModified"].timestamp() * 1000)),
            ETAG_HEADER: found["ETag"].strip('"'),
        }

    s3.meta.events.register("before-call.s3.PutObject", add_identity)
    s3.put_object(Bucket=bucket, Key=key, **_ORIGINAL | changes)
    s3.meta.events.unregister("before-call.s3.PutObject", add_identity)
