"""The permissions of "one bucket", for `user add --bucket`, the console's presets and restricted access keys.

They cover what applications do with objects. They cannot change a bucket's settings, delete versions or make data public.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

__all__ = ["bucket_of", "bucket_permissions", "earlier_presets"]

_ARN: Final = "arn:aws:s3:::"
_READING: Final = (
    *("s3:ListBucket", "s3:ListBucketVersions", "s3:GetBucketLocation", "s3:GetBucketVersioning"),
    "s3:GetObject*",  # Clients also read the tags and the ACL of an object or version before they copy it.
)
_WRITING: Final = (
    *("s3:PutObject", "s3:PutObjectTagging", "s3:DeleteObject", "s3:AbortMultipartUpload"),
    *("s3:DeleteObjectTagging", "s3:ListMultipartUploadParts", "s3:ListBucketMultipartUploads"),
)


def bucket_permissions(buckets: Sequence[str], *, may_write: bool) -> str:
    """Return a policy for the objects of some buckets."""
    actions = _READING + _WRITING if may_write else _READING
    resources = [f"{_ARN}{name}{keys}" for name in buckets for keys in ("", "/*")]
    statements: list[object] = [{"Effect": "Allow", "Action": actions, "Resource": resources}]
    if may_write:  # Many clients send one of these ACLs with every upload.
        private = {"StringEquals": {"s3:x-amz-acl": ["private", "bucket-owner-full-control"]}}
        statements.append(
            {
                "Effect": "Allow",
                "Action": "s3:PutObjectAcl",
                "Resource": resources[1::2],
                "Condition": private,
            }
        )
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=2)


def bucket_of(policy: str) -> tuple[str, bool] | None:
    """If a valid policy is that of one bucket, return the bucket and whether the policy allows writing."""
    match document := json.loads(policy):
        case {"Statement": [{"Resource": [str(arn), _]}, *more]} if not {*"*?$/"} & {*arn}:
            bucket, may_write = arn.removeprefix(_ARN), bool(more)
            if document == json.loads(bucket_permissions([bucket], may_write=may_write)):
                return bucket, may_write
    return None


def earlier_presets(bucket: str) -> list[str]:
    """Return the exact texts that the console wrote up to release 0.5.0. It recognizes them to replace them."""
    listing = "ListBucket GetBucketLocation GetBucketVersioning ListBucketVersions"
    reading = "GetObject GetObjectTagging GetObjectVersion"
    writing = (
        "PutObject DeleteObject PutObjectTagging AbortMultipartUpload ListMultipartUploadParts"
    )

    def text(on_objects: str) -> str:
        statements = [
            {"Effect": "Allow", "Action": [f"s3:{one}" for one in names.split()], "Resource": arn}
            for names, arn in ((listing, f"{_ARN}{bucket}"), (on_objects, f"{_ARN}{bucket}/*"))
        ]
        return json.dumps({"Version": "2012-10-17", "Statement": statements}, separators=(",", ":"))

    return [text(reading), text(f"{reading} {writing}")]
