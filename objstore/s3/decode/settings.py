"""Decoders of ACLs and of the bucket configurations that this store does not implement."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from objstore.model.errors import (
    MalformedAcl,
    MalformedXml,
    MissingSecurityHeader,
    UnexpectedContent,
)
from objstore.model.names import ObjectKey
from objstore.s3.acl import FOR_OWNER_OF_BUCKET, GRANT_HEADERS, acl_of
from objstore.s3.decode import unsupported as refusals
from objstore.s3.decode.address import bucket_of, document_of, required, version_of
from objstore.s3.inputs import AclInput, UnsetSettingInput
from objstore.s3.request import S3Request
from objstore.s3.unset import DELETES_OF_NOTHING, UNSET_SETTINGS
from objstore.s3.xml import Element

__all__ = ["UNSET_DECODERS", "put_acl"]

_ACL: Final = "x-amz-acl"
_PERMISSIONS: Final = frozenset({"FULL_CONTROL", "READ", "READ_ACP", "WRITE", "WRITE_ACP"})


def _unset(request: S3Request, _document: Element | None, *, operation: str) -> UnsetSettingInput:
    return UnsetSettingInput(bucket_of(request), operation)


UNSET_DECODERS: Final[Mapping[str, Callable[[S3Request, Any], UnsetSettingInput]]] = {
    name: partial(_unset, operation=name)
    for name in (*(row.get for row in UNSET_SETTINGS), *sorted(DELETES_OF_NOTHING))
}
"""For every operation of `objstore.s3.unset`."""


# --- access control lists -----------------------------------------------------------------------------------------


def put_acl(request: S3Request, document: Element | None) -> AclInput:
    """Read PutBucketAcl or PutObjectAcl: one canned list, or one document (s3 rule 4.18.3)."""
    headers = request.headers
    refusals.refuse(headers, refusals.ACCESS_HEADERS)
    is_canned = _ACL in headers or any(header in headers for header in GRANT_HEADERS)
    if is_canned and document is not None:
        raise UnexpectedContent("This request does not support content")
    if not is_canned and document is None:
        raise MissingSecurityHeader(
            "Your request was missing a required header", missing_header_name=_ACL
        )
    key = None if request.key is None else ObjectKey(request.key)
    return AclInput(
        bucket_of(request),
        key,
        None if key is None else version_of(request),
        None if document is None else _grants(document),
        "" if document is not None else acl_of(headers),
        FOR_OWNER_OF_BUCKET.get(headers.get(_ACL, ""), ""),
    )


def _grants(document: Element) -> tuple[tuple[str, str], ...]:
    """Return who shall have which permission; raises `MalformedAcl` for a document of another form."""
    try:
        required(
            required(document_of(document, "AccessControlPolicy").child("Owner")).text_of("ID")
        )
        grants = required(document.child("AccessControlList"))
        grants.only(("Grant",))
        return tuple(_grant(grant) for grant in grants.children)
    except MalformedXml as error:
        raise MalformedAcl from error


def _grant(grant: Element) -> tuple[str, str]:
    permission = required(grant.text_of("Permission"))
    if permission not in _PERMISSIONS:
        raise MalformedXml
    grantee = required(grant.child("Grantee"))
    group = grantee.text_of("URI") or ""
    # What is neither an id nor the address of a group is nobody, and so never the owner.
    return grantee.text_of("ID") or (group if group.startswith("http://") else ""), permission
