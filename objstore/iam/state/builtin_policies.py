"""Built-in policies that every account has, under their AWS and MinIO names."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

__all__ = ["READY_MADE", "READY_MADE_ARN"]

READY_MADE_ARN: Final = "arn:aws:iam::aws:policy/"


def _allowing(*actions: str) -> str:
    statement = {"Effect": "Allow", "Action": list(actions), "Resource": "*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


READY_MADE: Final[Mapping[str, str]] = {
    f"{READY_MADE_ARN}{name}": text
    for name, text in {
        "AdministratorAccess": _allowing("*"),
        "IAMFullAccess": _allowing("iam:*"),
        "IAMReadOnlyAccess": _allowing("iam:Get*", "iam:List*"),
        "AmazonS3FullAccess": _allowing("s3:*"),
        "AmazonS3ReadOnlyAccess": _allowing("s3:Get*", "s3:List*"),
        "consoleAdmin": _allowing("s3:*", "iam:*", "sts:*", "objstore:*"),
        "diagnostics": _allowing(
            "objstore:GetCluster",
            "objstore:GetActivity",
            "objstore:GetMetrics",
            "objstore:TraceRequests",
        ),
        "readwrite": _allowing("s3:*"),
        "readonly": _allowing("s3:GetBucketLocation", "s3:GetObject"),
        "writeonly": _allowing("s3:PutObject"),
    }.items()
}
"""Texts by ARN."""
