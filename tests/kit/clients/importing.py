"""Runs `objstore-node import`, and reads both sides independently of it."""

from __future__ import annotations

import hashlib
import sys
from pathlib import Path
from typing import Any

__all__ = ["PROGRAM", "bucket_state", "drive_import_environment", "import_environment", "put_parts"]

PROGRAM = Path(sys.executable).with_name("objstore-node")
_FIELDS = (
    *("ETag", "ContentType", "ContentEncoding", "CacheControl", "Metadata", "ObjectLockMode"),
    "ObjectLockRetainUntilDate",
)


def import_environment(source: Any, destination: Any, state: Path) -> dict[str, str]:
    """Return the variables for an import between two test servers, with its journal below `state`."""
    return {
        "SOURCE_ACCESS_KEY": source.access_key,
        "SOURCE_SECRET_KEY": source.secret_key,
        "DESTINATION_ACCESS_KEY": destination.access_key,
        "DESTINATION_SECRET_KEY": destination.secret_key,
        "XDG_STATE_HOME": str(state),
    }


def drive_import_environment(minio: Any, destination: Any, state: Path) -> dict[str, str]:
    """Return the variables for an import from the drives of a `MinioServer`."""
    variables = import_environment(minio, destination, state)
    del variables["SOURCE_ACCESS_KEY"], variables["SOURCE_SECRET_KEY"]
    names = ("MINIO_KMS_SECRET_KEY", "MINIO_ROOT_USER")
    return variables | {name: minio.environment[name] for name in names}


def put_parts(
    s3: Any, bucket: str, key: str, parts: list[bytes], step: int = 1, **more: Any
) -> None:
    target = {"Bucket": bucket, "Key": key}
    target["UploadId"] = s3.create_multipart_upload(**target, **more)["UploadId"]
    listed = [
        {"PartNumber": n, "ETag": s3.upload_part(**target, PartNumber=n, Body=body)["ETag"]}
        for n, body in zip(range(1, 10_000, step), parts, strict=False)
    ]
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": listed})


def bucket_state(s3: Any, bucket: str) -> dict[tuple[str, str], dict[str, Any]]:
    """Return everything that an import must preserve, by key and version ID."""
    state = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        for row in page.get("Versions", []) + page.get("DeleteMarkers", []):
            found = {"date": int(row["LastModified"].timestamp()), "is_latest": row["IsLatest"]}
            state[row["Key"], row["VersionId"]] = found
        for row in page.get("Versions", []):
            target = {"Bucket": bucket, "Key": row["Key"], "VersionId": row["VersionId"]}
            read = s3.get_object(**target)
            tags = s3.get_object_tagging(**target)["TagSet"]
            state[row["Key"], row["VersionId"]] |= {
                **{name: read.get(name) for name in _FIELDS},
                "is_held": read.get("ObjectLockLegalHoldStatus") == "ON",
                "body": hashlib.sha256(read["Body"].read()).hexdigest(),
                "tags": {tag["Key"]: tag["Value"] for tag in tags},
            }
    return state
