"""ACLs: validation, stored form, and their grants as S3 shows them and as policy statements (s3 rule 4.18).

A canned ACL is stored by name, any other as `READ=<grantee>,WRITE=<grantee>`. An empty ACL grants access to the owner only. A
bucket accepts ACLs while its object ownership is `BucketOwnerPreferred` or `ObjectWriter`. It accepts none under
`BucketOwnerEnforced`, which is the default.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

import msgspec

from objstore.model.errors import (
    AccessControlListNotSupported,
    AccessDenied,
    UnresolvableGrantByEmailAddress,
)
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.policy.document import compile_bucket_policy
from objstore.policy.statement import Policy
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "CANNED",
    "FOR_OWNER_OF_BUCKET",
    "GRANTED",
    "GRANT_HEADERS",
    "OWNERSHIPS",
    "WITHOUT_OWNER",
    "WITH_LISTS",
    "acl_of",
    "for_others",
    "grants_of",
    "judge_headers",
    "judge_list",
    "kept_acl",
    "lists_of",
    "owner_of",
    "takes_acls",
    "without_canned_acl",
]

WITH_LISTS: Final = frozenset({"BucketOwnerPreferred", "ObjectWriter"})
"""The object ownership settings under which ACLs are enabled."""
OWNERSHIPS: Final = WITH_LISTS | {"BucketOwnerEnforced"}

WITHOUT_OWNER: Final = "-"
"""Prefix of a stored ACL that omits the owner's FULL_CONTROL. The owner keeps full access regardless (s3 rule 4.18.8)."""

_GROUPS: Final = "http://acs.amazonaws.com/groups/global/"
_EVERYBODY: Final = f"{_GROUPS}AllUsers"
_WITH_KEY: Final = f"{_GROUPS}AuthenticatedUsers"

GRANTED: Final[Mapping[str, tuple[tuple[str, str], ...]]] = {
    "": (),
    "public-read": ((_EVERYBODY, "READ"),),
    "public-read-write": ((_EVERYBODY, "READ"), (_EVERYBODY, "WRITE")),
    "authenticated-read": ((_WITH_KEY, "READ"),),
}
"""The group grants of each stored canned ACL name."""
CANNED: Final[Mapping[str, str]] = {
    **{name: name for name in GRANTED if name},
    **dict.fromkeys(("private", "aws-exec-read"), ""),
    **dict.fromkeys(("bucket-owner-full-control", "bucket-owner-read"), ""),
}
"""The stored form of each canned ACL. Grants to the bucket owner are dropped, because the owner has full access."""
FOR_OWNER_OF_BUCKET: Final = {
    "bucket-owner-full-control": "FULL_CONTROL",
    "bucket-owner-read": "READ",
}
"""The permission that these canned ACLs grant to the bucket owner on an object that another account owns."""
_TAKEN_ANYWHERE: Final = frozenset({"private", "bucket-owner-full-control"})

GRANT_HEADERS: Final = {
    f"x-amz-grant-{permission.lower().replace('_', '-')}": permission
    for permission in ("FULL_CONTROL", "READ", "READ_ACP", "WRITE", "WRITE_ACP")
}
"""The permission that each grant header gives."""
_HEADERS: Final = frozenset({"x-amz-acl", *GRANT_HEADERS})
_NOBODY: Final = {"id": "Invalid id", "uri": "Invalid group uri"}
_GRANTEES_MAX: Final = 100
_GRANTEE: Final = re.compile(r'\s*(id|uri|emailAddress)\s*=\s*+"?+([^",]*+)"?\s*', re.ASCII)
_CANONICAL_ID: Final = re.compile(r"[0-9a-f]{64}", re.ASCII)

_PARTS: Final = ("READ", "WRITE", "READ_ACP", "WRITE_ACP")
"""The permissions that make up FULL_CONTROL."""
_ON_BUCKET: Final = {
    "READ": ("s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"),
    "WRITE": ("s3:PutObject", "s3:DeleteObject"),
    "READ_ACP": ("s3:GetBucketAcl",),
    "WRITE_ACP": ("s3:PutBucketAcl",),
}
_WITH_NEW_OBJECT: Final = {
    "Action": ("s3:PutObjectAcl", "s3:PutObjectTagging"),
    "Condition": {"Null": {"s3:ObjectCreationOperation": "false"}},
}
"""WRITE also allows setting the ACL and tags of a new object, but not those of an existing one."""
_ON_OBJECT: Final = {
    "READ": ("s3:GetObject", "s3:GetObjectVersion"),
    "WRITE": (),
    "READ_ACP": ("s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
    "WRITE_ACP": ("s3:PutObjectAcl", "s3:PutObjectVersionAcl"),
}
"""The policy actions of each ACL permission (s3 rule 6.4.1). WRITE has no meaning on an object."""


def takes_acls(bucket: BucketRecord) -> bool:
    """Return whether ACLs are enabled on a bucket. Objects can then belong to the accounts that wrote them."""
    return bucket.ownership in WITH_LISTS


def owner_of(bucket: BucketRecord, version: ObjectVersion) -> CanonicalId:
    """Return an object's owner: the bucket owner, unless ACLs are enabled."""
    return version.owner if takes_acls(bucket) else bucket.owner


def judge_headers(headers: Mapping[str, str], bucket: BucketRecord) -> None:
    """Reject ACL headers that the bucket does not accept (s3 rules 4.18.1, 6.2.3)."""
    if _HEADERS.isdisjoint(headers):
        return
    name = headers.get("x-amz-acl")
    if name is not None and (name in _TAKEN_ANYWHERE or name not in CANNED):
        return  # the decoder rejects unknown names
    if takes_acls(bucket):
        judge_list(acl_of(headers), bucket)
    elif name is not None or for_others(acl_of(headers), bucket.owner):
        raise AccessControlListNotSupported("The bucket does not allow ACLs")


def without_canned_acl(
    request: S3Request, operation: str, bucket: BucketRecord | None
) -> S3Request:
    """Drop an ACL that would be rejected because ACLs are disabled (the setting `ignore_canned_acls`).

    PutBucketAcl and PutObjectAcl keep it: they must not report success without effect.
    """
    headers = request.headers
    if _HEADERS.isdisjoint(headers) or operation.endswith("Acl"):
        return request
    ownership = headers.get("x-amz-object-ownership") if bucket is None else bucket.ownership
    if ownership in WITH_LISTS:
        return request
    kept = {
        name: value
        for name, value in headers.items()
        if name not in _HEADERS or value in _TAKEN_ANYWHERE
    }
    return msgspec.structs.replace(request, headers=kept)


def judge_list(acl: str, bucket: BucketRecord) -> None:
    """Reject any ACL if ACLs are disabled, and a public one if public ACLs are blocked."""
    if not takes_acls(bucket):
        raise AccessControlListNotSupported("The bucket does not allow ACLs")
    block = bucket.public_access_block
    if block is not None and block.block_public_acls and _lets_in_groups(acl):
        raise AccessDenied


def acl_of(headers: Mapping[str, str]) -> str:
    """Return the stored form of the ACL in a request's headers. Raises `InvalidArgument` for an invalid grantee.

    An ACL from `x-amz-grant-*` headers contains only those grants (s3 rule 4.18.8).
    """
    if _HEADERS.isdisjoint(headers):
        return ""
    grants = [
        (_grantee(header, text), permission)
        for header, permission in GRANT_HEADERS.items()
        for text in headers.get(header, "").split(",")
        if header in headers
    ]
    if grants:
        return f"{WITHOUT_OWNER}{kept_acl(grants)}"
    return CANNED.get(headers.get("x-amz-acl", ""), "")


def _grantee(header: str, text: str) -> str:
    found = _GRANTEE.fullmatch(text)
    if found is None:
        raise invalid_argument("Argument format not recognized", name=header, value=text)
    kind, value = found.groups()
    if kind == "emailAddress":
        raise UnresolvableGrantByEmailAddress(email_address=value)
    if (kind == "uri") != value.startswith("http://"):
        raise invalid_argument(_NOBODY[kind], name=kind, value=value)
    return value


def kept_acl(grants: Iterable[tuple[str, str]]) -> str:
    """Return the stored form of an ACL with exactly these grants. Raises `InvalidArgument` for an invalid grantee."""
    wanted = sorted(set(grants))
    if len(wanted) > _GRANTEES_MAX:
        raise invalid_argument("Too many grants", name="Grant", value=str(len(wanted)))
    for grantee, _ in wanted:
        is_group = grantee.startswith("http://")
        if is_group and grantee not in {_EVERYBODY, _WITH_KEY}:
            raise invalid_argument(_NOBODY["uri"], name="uri", value=grantee)
        if not is_group and _CANONICAL_ID.fullmatch(grantee) is None:
            raise invalid_argument(_NOBODY["id"], name="id", value=grantee)
    for name, granted in GRANTED.items():
        if sorted(granted) == wanted:
            return name
    return ",".join(f"{permission}={grantee}" for grantee, permission in wanted)


@lru_cache(maxsize=1024)
def grants_of(acl: str) -> tuple[tuple[str, str], ...]:
    """Return the (grantee, permission) pairs of a stored ACL. A grantee is a canonical ID or a group URI."""
    acl = acl.removeprefix(WITHOUT_OWNER)
    if acl in GRANTED:
        return GRANTED[acl]
    pairs = (grant.partition("=") for grant in acl.split(","))
    return tuple((grantee, permission) for permission, _, grantee in pairs)


def for_others(acl: str, owner: str) -> str:
    """Remove the owner's grants from an ACL, if they include FULL_CONTROL."""
    grants = grants_of(acl)
    if (owner, "FULL_CONTROL") not in grants:
        return acl
    return kept_acl(grant for grant in grants if grant[0] != owner)


def _lets_in_groups(acl: str) -> bool:
    return any(grantee.startswith("http://") for grantee, _ in grants_of(acl))


def lists_of(bucket: BucketRecord, object_acl: str) -> tuple[Policy, ...]:
    """Return the policies equivalent to the ACLs of a bucket and of one of its objects."""
    if not takes_acls(bucket):
        return ()
    block = bucket.public_access_block
    ignores_groups = block is not None and block.ignore_public_acls
    lists = ((bucket.acl, False), (object_acl, True))
    policies = (
        _as_policy(acl, bucket.name, of_object, ignores_groups) for acl, of_object in lists if acl
    )
    return tuple(policy for policy in policies if policy is not None)


@lru_cache(maxsize=1024)
def _as_policy(
    acl: str,
    bucket: str,
    of_object: bool,  # noqa: FBT001 - a key of the cache
    ignores_groups: bool,  # noqa: FBT001 - the same
) -> Policy | None:
    statements: list[dict[str, object]] = []
    for grantee, granted in grants_of(acl):
        if ignores_groups and grantee.startswith("http://"):
            continue
        for permission in _PARTS if granted == "FULL_CONTROL" else (granted,):
            statements += _statements(grantee, permission, bucket, of_object=of_object)
    if not statements:
        return None
    text = json.dumps({"Version": "2012-10-17", "Id": "ACL", "Statement": statements})
    return compile_bucket_policy(text.encode(), bucket, is_list=True)


def _statements(
    grantee: str, permission: str, bucket: str, *, of_object: bool
) -> Iterator[dict[str, object]]:
    """Yield the policy statements equivalent to one ACL grant."""
    actions = (_ON_OBJECT if of_object else _ON_BUCKET)[permission]
    if not actions:
        return
    is_on_keys = of_object or permission == "WRITE"
    statement: dict[str, object] = {
        "Effect": "Allow",
        "Principal": "*" if grantee.startswith("http://") else {"CanonicalUser": grantee},
        "Action": actions,
        "Resource": f"arn:aws:s3:::{bucket}{'/*' if is_on_keys else ''}",
    }
    if grantee == _WITH_KEY:
        statement["Condition"] = {"Null": {"aws:PrincipalAccount": "false"}}
    yield statement
    if permission == "WRITE":
        yield statement | _WITH_NEW_OBJECT
