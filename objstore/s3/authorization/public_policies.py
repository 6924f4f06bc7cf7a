"""Bucket policies for the anonymous access levels of `mc anonymous set`, which the setting `buckets` accepts."""

from __future__ import annotations

import json
from typing import Final

__all__ = ["ACCESS_LEVELS", "public_policy"]

_READ: Final = (("s3:ListBucket",), ("s3:GetObject",))
_WRITE: Final = (
    ("s3:ListBucketMultipartUploads",),
    ("s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
)
ACCESS_LEVELS: Final = {
    "none": (),
    "private": (),
    "download": (_READ,),
    "upload": (_WRITE,),
    "public": (_READ, _WRITE),
}
"""For each level: the actions on the bucket and on its objects."""


def public_policy(bucket: str, level: str) -> bytes:
    """Return the policy for an access level; empty for a private bucket."""
    grants = ACCESS_LEVELS[level]
    if not grants:
        return b""
    actions = {
        bucket: ["s3:GetBucketLocation", *(action for own, _ in grants for action in own)],
        f"{bucket}/*": [action for _, objects in grants for action in objects],
    }
    statements = [
        {
            "Effect": "Allow",
            "Principal": {"AWS": ["*"]},
            "Action": allowed,
            "Resource": [f"arn:aws:s3:::{resource}"],
        }
        for resource, allowed in actions.items()
    ]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()
