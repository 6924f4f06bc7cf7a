"""Attributes of new objects: the request's values, completed with the defaults of the bucket and the server."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, ObjectAttributes
from objstore.s3.acl import takes_acls
from objstore.s3.inputs import NewObject

__all__ = ["resolve_attributes"]

_ANONYMOUS: Final = CanonicalId("65a011a29cdf8ec533ec3d1ccaae921c")
"""Owner of objects that unsigned requests write (s3 rule 6.12.2)."""


def resolve_attributes(
    new: NewObject, bucket: BucketRecord, writer: CanonicalId, default_class: str
) -> ObjectAttributes:
    """Return the attributes to store. PUT, form upload, copy and multipart upload all call this.

    The bucket owner owns the object unless ACLs are enabled. With `BucketOwnerPreferred` it also owns what other accounts
    write with `bucket-owner-full-control` (s3 rule 4.18.2).
    """
    owner, acl = bucket.owner, new.acl
    if writer != owner and takes_acls(bucket) and not _is_given_to_owner(new, bucket):
        owner = writer or _ANONYMOUS
        if new.for_owner:
            acl = f"{new.for_owner}={bucket.owner}"
    return replace(new, owner=owner, acl=acl, storage_class=new.storage_class or default_class)


def _is_given_to_owner(new: NewObject, bucket: BucketRecord) -> bool:
    return bucket.ownership == "BucketOwnerPreferred" and new.for_owner == "FULL_CONTROL"
