"""Decoders of the settings of buckets and objects: ACL, policy, quota, tags, lock, encryption and unimplemented ones."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from objstore.model.errors import (
    BadRequestError,
    MalformedAcl,
    MalformedXml,
    MissingSecurityHeader,
    UnexpectedContent,
)
from objstore.model.key_ids import key_name
from objstore.model.names import ObjectKey
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import Quota
from objstore.policy.document import compile_bucket_policy, require_supported
from objstore.s3.authorization.acl import FOR_OWNER_OF_BUCKET, GRANT_HEADERS, acl_of
from objstore.s3.decode import unsupported as refusals
from objstore.s3.decode.address import bucket_of, document_of, key_of, required, version_of
from objstore.s3.inputs import (
    AclInput,
    PutBucketPolicyInput,
    PutBucketQuotaInput,
    PutBucketTaggingInput,
    PutObjectLockInput,
    PutObjectTaggingInput,
    UnsetSettingInput,
    UntagResourceInput,
    UpdateObjectEncryptionInput,
)
from objstore.s3.objects.object_lock import bypass_of, parse_legal_hold, parse_retention
from objstore.s3.objects.tagging import bucket_tags, object_tags, tag_set_of
from objstore.s3.request import S3Request
from objstore.s3.syntax.xml import Element
from objstore.s3.unset import DELETES_OF_NOTHING, UNSET_SETTINGS

__all__ = [
    "UNSET_DECODERS",
    "put_acl",
    "put_bucket_tagging",
    "put_object_legal_hold",
    "put_object_retention",
    "put_object_tagging",
    "put_policy",
    "put_quota",
    "tag_resource",
    "untag_resource",
    "update_object_encryption",
]

_ACL: Final = "x-amz-acl"
_PERMISSIONS: Final = frozenset({"FULL_CONTROL", "READ", "READ_ACP", "WRITE", "WRITE_ACP"})
_CONFIRMED: Final = "x-amz-confirm-remove-self-bucket-access"
_NUMBER: Final = re.compile(r"[0-9]{1,18}", re.ASCII)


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


def put_policy(request: S3Request, document: bytes) -> PutBucketPolicyInput:
    """Read PutBucketPolicy. Raises `MalformedPolicy` for what could not be obeyed (s3 rule 6.3.1)."""
    bucket = bucket_of(request)
    require_supported(compile_bucket_policy(document, bucket))
    is_confirmed = request.headers.get(_CONFIRMED, "").lower() == "true"
    return PutBucketPolicyInput(bucket, document, is_confirmed)


def put_quota(request: S3Request, document: Element | None) -> PutBucketQuotaInput:
    """Read PutBucketQuota, an objstore extension. A missing limit means no limit."""
    root = document_of(document, "QuotaConfiguration")
    root.only(("Bytes", "Objects"))
    limits = [_limit(root.text_of(name)) for name in ("Bytes", "Objects")]
    return PutBucketQuotaInput(bucket_of(request), Quota(*limits))


def _limit(text: str | None) -> int | None:
    if text is None:
        return None
    if _NUMBER.fullmatch(text) is None:
        raise MalformedXml
    return int(text)


def put_bucket_tagging(request: S3Request, document: Element | None) -> PutBucketTaggingInput:
    return PutBucketTaggingInput(bucket_of(request), bucket_tags(document_of(document, "Tagging")))


def tag_resource(request: S3Request, document: Element | None) -> PutBucketTaggingInput:
    tags = required(document_of(document, "TagResourceRequest").child("Tags"))
    return PutBucketTaggingInput(bucket_of(request), tag_set_of(tags))


def untag_resource(request: S3Request, _: Element | None) -> UntagResourceInput:
    keys = frozenset(value for name, value in request.query.pairs if name == "tagKeys")
    return UntagResourceInput(bucket_of(request), keys)


def put_object_tagging(request: S3Request, document: Element | None) -> PutObjectTaggingInput:
    return PutObjectTaggingInput(
        bucket_of(request),
        key_of(request),
        version_of(request),
        object_tags(document_of(document, "Tagging")),
    )


def put_object_retention(request: S3Request, document: Element | None) -> PutObjectLockInput:
    version_id = version_of(request)
    lock = ObjectLock(retention=parse_retention(document_of(document, "Retention")))
    bypasses = bool(bypass_of(request.headers))
    return PutObjectLockInput(key_of(request), version_id, lock, bypasses)


def put_object_legal_hold(request: S3Request, document: Element | None) -> PutObjectLockInput:
    version_id = version_of(request)
    lock = ObjectLock(legal_hold=parse_legal_hold(document_of(document, "LegalHold")))
    return PutObjectLockInput(key_of(request), version_id, lock)


def update_object_encryption(
    request: S3Request, document: Element | None
) -> UpdateObjectEncryptionInput:
    root = document_of(document, "ObjectEncryption")
    kms = root.child("SSE-KMS")
    if kms is None:
        raise BadRequestError(
            "Requests that modify an object encryption configuration require a valid new encryption type. "
            "Valid values are SSEKMS."
        )
    root.only({"SSE-KMS"})
    kms.only({"KMSKeyArn", "BucketKeyEnabled"})
    arn, bucket_key = kms.text_of("KMSKeyArn") or "", kms.text_of("BucketKeyEnabled")
    if ":key/" not in arn or key_name(arn) is None:
        raise BadRequestError(
            "Requests that modify an object's encryption type to SSE-KMS require a valid KMS key ARN."
        )
    if bucket_key not in {None, "true", "false"}:
        raise BadRequestError(
            "The BucketKeyEnabled value isn't valid. Valid values are true or false."
        )
    return UpdateObjectEncryptionInput(
        bucket_of(request), key_of(request), version_of(request), arn, bucket_key == "true"
    )
