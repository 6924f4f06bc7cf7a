"""Decoders of what a bucket says about access: policy, public access block, ownership of objects."""

from __future__ import annotations

from typing import Final

from objstore.model.errors import MalformedXml
from objstore.model.objects import PublicAccessBlock
from objstore.policy.document import compile_bucket_policy, require_supported
from objstore.s3.acl import WITH_LISTS
from objstore.s3.decode.address import bucket_of, document_of, required
from objstore.s3.inputs import (
    PutBucketOwnershipInput,
    PutBucketPolicyInput,
    PutPublicAccessBlockInput,
)
from objstore.s3.request import S3Request
from objstore.s3.xml import Element

__all__ = ["OWNERSHIPS", "put_ownership", "put_policy", "put_public_access_block"]

_CONFIRMED: Final = "x-amz-confirm-remove-self-bucket-access"
_SWITCHES: Final = (
    "BlockPublicAcls",
    "IgnorePublicAcls",
    "BlockPublicPolicy",
    "RestrictPublicBuckets",
)
_BOOLEANS: Final = {"true": True, "false": False, None: False}

OWNERSHIPS: Final = WITH_LISTS | {"BucketOwnerEnforced"}


def put_policy(request: S3Request, document: bytes) -> PutBucketPolicyInput:
    """Read PutBucketPolicy. Raises `MalformedPolicy` for what could not be obeyed (s3 rule 6.3.1)."""
    bucket = bucket_of(request)
    require_supported(compile_bucket_policy(document, bucket))
    is_confirmed = request.headers.get(_CONFIRMED, "").lower() == "true"
    return PutBucketPolicyInput(bucket, document, is_confirmed)


def put_public_access_block(
    request: S3Request, document: Element | None
) -> PutPublicAccessBlockInput:
    """Read PutPublicAccessBlock; a missing switch is off (s3 rule 6.2.3)."""
    root = document_of(document, "PublicAccessBlockConfiguration")
    root.only(_SWITCHES)
    texts = [root.text_of(name) for name in _SWITCHES]
    switches = [None if text is None else text.strip().lower() for text in texts]
    if not _BOOLEANS.keys() >= set(switches):
        raise MalformedXml
    return PutPublicAccessBlockInput(
        bucket_of(request), PublicAccessBlock(*(_BOOLEANS[switch] for switch in switches))
    )


def put_ownership(request: S3Request, document: Element | None) -> PutBucketOwnershipInput:
    """Read PutBucketOwnershipControls: one rule with one of three values (s3 rule 6.2.2)."""
    root = document_of(document, "OwnershipControls")
    root.only(("Rule",))
    ownership = required(root.child("Rule")).text_of("ObjectOwnership")
    if ownership is None or ownership not in OWNERSHIPS:
        raise MalformedXml
    return PutBucketOwnershipInput(bucket_of(request), ownership)
