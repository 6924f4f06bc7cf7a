"""Generator of sample stores that use feature level 5: five catalog replicas, compressed objects and rate limits.

They also contain everything that `write_coded_stores.py` writes, including its backups. Run it as `write_service_stores.py`
describes, with the commit a60ea06e. `tests/compatibility/test_compressed_stores.py` opens the stores with the current code.
"""

import sys
from pathlib import Path

from tests.kit.waiting import wait_until
from tests.samples import write_coded_stores as coded
from tests.samples import write_full_stores as full

NAMES = ("six-drives", *full.SIX_DRIVE_CLUSTER)
BUCKET = "compressed"
OBJECTS = {
    f"{origin}/{size}": coded.body_of(size)
    for origin in ("job", "upload", "encrypted", "multipart")
    for size in ("inline", "medium")
}
"""The objects below `job/` were compressed after their upload. The size `medium` has two frames."""
RATE_LIMITS = [
    {"kind": "bucket", "name": BUCKET, "requests_per_s": 5_000, "bytes_per_s": 10**9},
    {"kind": "user", "name": "limited", "requests_per_s": 100, "bytes_per_s": None},
]


def put(s3, key):
    target = {"Bucket": BUCKET, "Key": key}
    if key.startswith("multipart/"):
        target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
        etag = s3.upload_part(**target, PartNumber=1, Body=OBJECTS[key])["ETag"]
        parts = [{"PartNumber": 1, "ETag": etag}]
        s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})
    else:
        encryption = {"ServerSideEncryption": "AES256"} if key.startswith("encrypted/") else {}
        s3.put_object(**target, Body=OBJECTS[key], **encryption)


def compression_of(cluster):
    return cluster.admin(0, f"compression/bucket?bucket={BUCKET}")


def savings_of(cluster):
    return cluster.admin(0, f"compression/savings?bucket={BUCKET}")


def compress_objects(cluster, s3):
    s3.create_bucket(Bucket=BUCKET)
    existing = [key for key in OBJECTS if key.startswith("job/")]
    for key in existing:
        put(s3, key)
    setting = {"bucket": BUCKET, "mode": "on", "allows_encrypted": True}
    cluster.admin(0, "compression/bucket", "PUT", setting)
    cluster.admin(0, "compression/job", "POST", {"bucket": BUCKET})
    wait_until(lambda: not compression_of(cluster)["job"]["is_running"], "the compression job")
    for key in sorted(OBJECTS.keys() - existing):
        put(s3, key)


def populate(cluster, release):
    """Fill and back up a running store, and return the contents of `expected.json`."""
    compress_objects(cluster, cluster.client(0, attempts=5))
    cluster.client(0, "iam").create_user(UserName="limited")
    for limit in RATE_LIMITS:
        cluster.admin(0, "rate-limits", "PUT", limit)
    return coded.populate(cluster, release) | {
        "compression": compression_of(cluster),
        "savings": savings_of(cluster),
    }


if __name__ == "__main__":
    coded.write(Path(sys.argv[1]), NAMES, populate)
