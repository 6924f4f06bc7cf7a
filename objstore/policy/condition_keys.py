"""The supported policy condition keys, and the actions for which each has a value (`docs/s3-rules.md` rules 6.3.7, 6.3.8).

Policy validation and request evaluation read the same table. A key that is not in it is rejected when a policy is saved. A key
has a value only for the actions listed with it, so a client cannot satisfy a condition with a parameter that the operation
ignores.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS, SERVED_ACTIONS, actions_named

__all__ = [
    "GLOBAL_KEYS",
    "JWT_KEYS",
    "MULTIVALUED_KEYS",
    "actions_with",
    "claim_prefixes",
    "is_carried_by",
    "is_claim",
]


def _keys(names: str, actions: frozenset[str]) -> dict[str, frozenset[str]]:
    return dict.fromkeys(names.lower().split(), actions)


def _of_service(service: str) -> frozenset[str]:
    return frozenset(action for action in SERVED_ACTIONS if action.startswith(f"{service}:"))


_S3: Final = _of_service("s3") | actions_named("objstore", "GetBucketQuota PutBucketQuota")
_IAM: Final = _of_service("iam")
_STS: Final = _of_service("sts")
_WRITES: Final = actions_named("s3", "PutObject")
_OBJECT_TAGGING: Final = _WRITES | actions_named("s3", "PutObjectTagging PutObjectVersionTagging")
_TAGGING: Final = frozenset().union(
    _OBJECT_TAGGING,
    actions_named("s3", "CreateBucket PutBucketTagging TagResource"),
    actions_named("iam", "CreateUser CreateRole CreatePolicy CreateOpenIDConnectProvider"),
    actions_named("iam", "TagUser TagRole TagPolicy TagOpenIDConnectProvider"),
    actions_named("sts", "AssumeRole AssumeRoleWithWebIdentity TagSession"),
)
_UNTAGGING: Final = actions_named("s3", "UntagResource") | actions_named(
    "iam", "UntagUser UntagRole UntagPolicy UntagOpenIDConnectProvider"
)

GLOBAL_KEYS: Final = _keys(
    """
    aws:CurrentTime aws:EpochTime aws:FederatedProvider aws:MultiFactorAuthPresent aws:PrincipalAccount aws:PrincipalArn
    aws:PrincipalIsAWSService aws:PrincipalTag/ aws:PrincipalType aws:Referer aws:RequestedRegion aws:ResourceAccount
    aws:SecureTransport aws:SourceIp aws:TokenIssueTime aws:UserAgent aws:userid aws:username aws:ViaAWSService
    """,
    SERVED_ACTIONS,
)
"""The condition keys that apply to every action. A key that ends in `/` takes a tag name, as in `aws:PrincipalTag/team`."""

JWT_KEYS: Final = _keys(
    """
    jwt:address jwt:aud jwt:birthdate jwt:client_id jwt:email jwt:family_name jwt:gender jwt:given_name jwt:groups jwt:iss
    jwt:jti jwt:middle_name jwt:name jwt:nickname jwt:phone_number jwt:picture jwt:preferred_username jwt:profile jwt:scope
    jwt:sub jwt:upn jwt:website
    """,
    SERVED_ACTIONS,
)
"""MinIO's names for the claims of the OIDC providers in the settings."""

_KEYS: Final[Mapping[str, frozenset[str]]] = {
    **GLOBAL_KEYS,
    **JWT_KEYS,
    **_keys("ldap:groups ldap:user ldap:username", SERVED_ACTIONS),
    **_keys("aws:RequestTag/", _TAGGING),
    **_keys("aws:TagKeys", _TAGGING | _UNTAGGING),
    **_keys("aws:ResourceTag/", OBJECT_ACTIONS | BUCKET_ACTIONS | _IAM | _STS),
    **_keys("s3:BucketTag/", OBJECT_ACTIONS | BUCKET_ACTIONS),
    **_keys(
        "s3:authType s3:ResourceAccount s3:signatureAge s3:signatureversion s3:TlsVersion s3:x-amz-content-sha256",
        _S3,
    ),
    **_keys(
        "s3:delimiter s3:max-keys s3:prefix",
        actions_named("s3", "ListBucket ListBucketVersions ListBucketMultipartUploads"),
    ),
    **_keys("s3:ExistingObjectTag/", OBJECT_ACTIONS),
    **_keys("s3:versionid", OBJECT_ACTIONS - actions_named("s3", "GetObject DeleteObject")),
    **_keys("s3:RequestObjectTag/ s3:RequestObjectTagKeys", _OBJECT_TAGGING),
    **_keys("s3:if-match", actions_named("s3", "GetObject PutObject DeleteObject")),
    **_keys("s3:if-none-match", actions_named("s3", "GetObject PutObject")),
    **_keys(
        "aws:SourceAccount aws:SourceArn", _WRITES
    ),  # for writing access logs and inventory reports
    **_keys("s3:LocationConstraint", actions_named("s3", "CreateBucket")),
    **_keys("s3:x-amz-object-ownership", actions_named("s3", "CreateBucket")),
    **_keys(
        """
        s3:x-amz-acl s3:x-amz-grant-full-control s3:x-amz-grant-read s3:x-amz-grant-read-acp s3:x-amz-grant-write
        s3:x-amz-grant-write-acp
        """,
        actions_named("s3", "CreateBucket PutBucketAcl PutObject PutObjectAcl PutObjectVersionAcl"),
    ),
    **_keys(
        """
        s3:ObjectCreationOperation s3:x-amz-copy-source s3:x-amz-metadata-directive
        s3:x-amz-server-side-encryption-customer-algorithm s3:x-amz-storage-class s3:x-amz-website-redirect-location
        """,
        _WRITES,
    ),
    **_keys(
        "s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-aws-kms-key-id",
        _WRITES | actions_named("s3", "UpdateObjectEncryption"),
    ),
    **_keys(
        """
        s3:object-lock-legal-hold s3:object-lock-mode s3:object-lock-remaining-retention-days s3:object-lock-retain-until-date
        """,
        actions_named("s3", "PutObject PutObjectLegalHold PutObjectRetention"),
    ),
    **_keys("iam:PermissionsBoundary", _IAM),
    **_keys("iam:ResourceTag/", _IAM | _STS),
    **_keys(
        "iam:PolicyARN",
        actions_named("iam", "AttachUserPolicy AttachGroupPolicy AttachRolePolicy")
        | actions_named("iam", "DetachUserPolicy DetachGroupPolicy DetachRolePolicy"),
    ),
    **_keys("sts:ExternalId", actions_named("sts", "AssumeRole TagSession")),
    **_keys(
        "sts:RoleSessionName sts:TransitiveTagKeys",
        actions_named("sts", "AssumeRole AssumeRoleWithWebIdentity TagSession"),
    ),
}
MULTIVALUED_KEYS: Final = frozenset(
    {"aws:tagkeys", "jwt:groups", "ldap:groups", "s3:requestobjecttagkeys", "sts:transitivetagkeys"}
)
"""Condition keys that can have several values in one request, and therefore cannot be used as policy variables."""

_CLAIM: Final = re.compile(
    r"(?:[^:/.]*[./][^:]*|localhost|[^:/]+:[0-9]+(?:/.*)?|\[[0-9a-f:]+\].*):.+"
)
"""Matches a condition key that names an OIDC claim, `<issuer>:<claim>`.

An issuer is `localhost` or has a dot, port or path, which distinguishes it from a service prefix such as `s3`.
"""


def actions_with(key: str) -> frozenset[str] | None:
    """Return the actions for which a condition key (in lower case) can have a value, or None if the key is not supported."""
    group, slash, tag = key.partition("/")
    found = _KEYS.get(group + slash)
    if found is not None:
        return None if slash and not tag else found
    return SERVED_ACTIONS if is_claim(key) else None


def is_claim(key: str) -> bool:
    return _CLAIM.fullmatch(key) is not None


@lru_cache(maxsize=256)
def claim_prefixes(issuer: str) -> tuple[str, ...]:
    """Return what the condition keys of an issuer's claims start with. `issuer` is its URL without the scheme.

    A final slash is optional, or a Deny with the other spelling would never apply. Both URLs have the same signing keys.
    """
    bare = issuer.lower().rstrip("/")
    spellings = (f"{bare}:", f"{bare}/:") if is_claim(f"{bare}:sub") else ()
    return tuple(dict.fromkeys((f"{issuer.lower()}:", *spellings)))


def is_carried_by(key: str, action: str) -> bool:
    """Return whether the condition key `key` can have a value in requests for `action`. Both names must be in lower case."""
    actions = actions_with(key)
    return actions is SERVED_ACTIONS or (actions is not None and action in actions)
