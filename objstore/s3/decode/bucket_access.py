"""Decoder of PutBucketPolicy."""

from __future__ import annotations

from typing import Final

from objstore.policy.document import compile_bucket_policy, require_supported
from objstore.s3.decode.address import bucket_of
from objstore.s3.inputs import PutBucketPolicyInput
from objstore.s3.request import S3Request

__all__ = ["put_policy"]

_CONFIRMED: Final = "x-amz-confirm-remove-self-bucket-access"


def put_policy(request: S3Request, document: bytes) -> PutBucketPolicyInput:
    """Read PutBucketPolicy. Raises `MalformedPolicy` for what could not be obeyed (s3 rule 6.3.1)."""
    bucket = bucket_of(request)
    require_supported(compile_bucket_policy(document, bucket))
    is_confirmed = request.headers.get(_CONFIRMED, "").lower() == "true"
    return PutBucketPolicyInput(bucket, document, is_confirmed)
