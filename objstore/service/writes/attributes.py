"""Attributes of new objects: the request's values, completed with the defaults of the bucket and the server."""

from __future__ import annotations

from typing import Final
from urllib.parse import urlencode

from msgspec.structs import replace

from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, ObjectAttributes, ObjectVersion
from objstore.s3.authorization.acl import judge_list, takes_acls
from objstore.s3.inputs import NewObject

__all__ = ["attribute_headers", "resolve_attributes"]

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


def attribute_headers(source: ObjectVersion, bucket: BucketRecord) -> dict[str, str]:
    """Return what policies would see of a PutObject with the attributes of `source`. Raises if the bucket forbids its ACL."""
    headers = {"x-amz-storage-class": source.storage_class}
    if source.system.website_redirect_location:
        headers["x-amz-website-redirect-location"] = source.system.website_redirect_location
    if source.tags:
        headers["x-amz-tagging"] = urlencode(source.tags)
    if source.acl and takes_acls(bucket):
        judge_list(source.acl, bucket)
        headers["x-amz-acl"] = source.acl
    return headers


def _is_given_to_owner(new: NewObject, bucket: BucketRecord) -> bool:
    return bucket.ownership == "BucketOwnerPreferred" and new.for_owner == "FULL_CONTROL"
