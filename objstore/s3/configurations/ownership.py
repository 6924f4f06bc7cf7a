"""The ownership controls of a bucket (s3 rule 6.2.2)."""

from __future__ import annotations

from typing import Final

from objstore.model.errors import (
    InvalidBucketAclWithObjectOwnership,
    MalformedXml,
    NoSuchOwnershipControls,
)
from objstore.model.objects import BucketRecord
from objstore.s3.authorization.acl import OWNERSHIPS, grants_of
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.syntax.xml import Element, tag

__all__ = ["OWNERSHIP_CONTROLS"]


def _parse(root: Element) -> str:
    root.only(("Rule",))
    ownership = required(required(root.child("Rule")).text_of("ObjectOwnership"))
    if ownership not in OWNERSHIPS:
        raise MalformedXml
    return ownership


def _render(ownership: str) -> str:
    return f"<Rule>{tag('ObjectOwnership', ownership)}</Rule>"


def _validate(ownership: str, bucket: BucketRecord) -> None:
    """ACLs cannot be disabled while the bucket's ACL grants access to other accounts (s3 rule 4.18.7)."""
    others = {grantee for grantee, _ in grants_of(bucket.acl)} - {bucket.owner}
    if ownership == "BucketOwnerEnforced" and others:
        raise InvalidBucketAclWithObjectOwnership


OWNERSHIP_CONTROLS: Final = ConfigurationKind(
    subresource="ownershipControls",
    root="OwnershipControls",
    parse=_parse,
    render=_render,
    missing=NoSuchOwnershipControls,
    validate=_validate,
    field="ownership",
)
