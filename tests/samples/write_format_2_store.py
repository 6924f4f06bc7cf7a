"""Generator of a sample store in catalog format 2, with object lock, lifecycle rules and every kind of encryption.

    .venv/bin/python -m tests.samples.write_format_2_store

The archive also holds `expected.json`, the result of `state_of`. Its master keys protect nothing else.
`tests/compatibility/test_format_2_store.py` opens the store. Do not regenerate it after a release has written this format.
"""

import hashlib
import json
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from tests.samples.write_full_stores import WRITTEN_AT, deployment, pack
from tests.samples.write_stores import LARGE

ARCHIVE = Path(__file__).with_name("store-format-2.tar.xz")
FUTURE = datetime(2200, 1, 1, tzinfo=UTC)
RULES = [
    {
        "ID": "all-actions",
        "Status": "Enabled",
        "Filter": {"Prefix": ""},
        "Expiration": {"Days": 400},
        "Transitions": [{"Days": 30, "StorageClass": "STANDARD_IA"}],
        "NoncurrentVersionExpiration": {"NoncurrentDays": 90, "NewerNoncurrentVersions": 2},
        "NoncurrentVersionTransitions": [{"NoncurrentDays": 30, "StorageClass": "STANDARD_IA"}],
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 7},
    },
    {
        "ID": "all-filters",
        "Status": "Disabled",
        "Filter": {
            "And": {
                "Prefix": "logs/",
                "Tags": [{"Key": "a", "Value": "b"}],
                "ObjectSizeGreaterThan": 1,
                "ObjectSizeLessThan": 1000,
            }
        },
        "Expiration": {"Date": FUTURE},
    },
]
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "0123456789abcdef" * 2}
BUCKET = {"Bucket": "services"}
OBJECTS = {
    "default": (b"inline", {}),
    "empty": (b"", {}),
    "kms": (b"kms", {"ServerSideEncryption": "aws:kms"}),
    "customer": (b"customer", CUSTOMER),
    "held": (b"held", {"ObjectLockLegalHoldStatus": "ON"}),
    "compliance": (b"kept", {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": FUTURE}),
}


def begin_upload(s3, key, body):
    upload = {**BUCKET, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    s3.upload_part(**upload, PartNumber=1, Body=body)


def complete_upload(s3, key):
    (found,) = s3.list_multipart_uploads(**BUCKET, Prefix=key)["Uploads"]
    upload = {**BUCKET, "Key": key, "UploadId": found["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": part["ETag"]} for part in s3.list_parts(**upload)["Parts"]]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def fill(s3):
    s3.create_bucket(**BUCKET, ObjectLockEnabledForBucket=True)
    retention = {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 1}}
    s3.put_object_lock_configuration(
        **BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": retention}
    )
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(**BUCKET, ServerSideEncryptionConfiguration={"Rules": [default]})
    s3.put_bucket_lifecycle_configuration(**BUCKET, LifecycleConfiguration={"Rules": RULES})
    for key, (body, options) in OBJECTS.items():
        s3.put_object(**BUCKET, Key=key, Body=body, **options)
    begin_upload(s3, "parts", LARGE[: 2**17 + 1])  # just above the inline limit
    complete_upload(s3, "parts")
    begin_upload(s3, "open", b"part")


def state_of(s3):
    """Return what a client reads, in JSON types."""
    reads = (
        "get_object_lock_configuration",
        "get_bucket_encryption",
        "get_bucket_lifecycle_configuration",
        "get_bucket_versioning",
    )
    state = {name: getattr(s3, name)(**BUCKET) for name in reads}
    for key in (*OBJECTS, "parts"):
        state[key] = s3.get_object(**BUCKET, Key=key, **(CUSTOMER if key == "customer" else {}))
        state[key]["Body"] = hashlib.sha256(state[key]["Body"].read()).hexdigest()
    for response in state.values():
        del response["ResponseMetadata"]
    return json.loads(json.dumps(state, default=datetime.timestamp))


def write():
    with tempfile.TemporaryDirectory() as folder:
        with deployment("single", Path(folder), WRITTEN_AT) as server:
            server.start_all()
            fill(server.client(0))
            expected = state_of(server.client(0))
            server.stop(0)
        Path(folder, "expected.json").write_text(json.dumps(expected), encoding="utf-8")
        pack(Path(folder), ARCHIVE)


if __name__ == "__main__":
    write()
