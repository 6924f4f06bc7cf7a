"""Authorization of S3 requests: policies and ACLs decide where they exist; otherwise an account can access only its own buckets.

The default is to deny. A request for another account's bucket or from an anonymous caller ends in `AccessDenied` unless a policy
or an ACL allows it. A bucket operation that arrives without a bucket is for the administrator only. CORS preflight needs no
identity, because browsers never sign it (s3 rule 6.5.2).
"""

from __future__ import annotations

import dataclasses
import re
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from objstore.model.buckets.snapshots import PINNED_ACTIONS
from objstore.model.errors import AccessDenied, InvalidBucketOwnerAccountId
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.policy.caller import Caller
from objstore.policy.decision import ApplicablePolicies, Decision, Source, decide
from objstore.policy.document import compile_bucket_policy, widened
from objstore.policy.minio_statements import Widening, minio_restrictions, wider_deny
from objstore.policy.principals import bind_principals
from objstore.policy.statement import AuthorizationRequest, Policy, Statement
from objstore.s3.authorization.acl import WITH_LISTS, lists_of, owner_of, takes_acls
from objstore.s3.authorization.auth_context import (
    AuthorizationContext,
    Fact,
    FactAway,
    actions_of,
    resource_of,
)
from objstore.s3.operation import Access
from objstore.s3.request import S3Request

__all__ = [
    "Refusal",
    "about",
    "authorise",
    "check_expected_owner",
    "decision_on",
    "is_unrestricted",
    "may_read_tags",
    "policies_for",
    "policy_of",
    "require",
    "require_implied",
    "rights_of",
    "rights_on",
    "tests_object_tags",
    "with_current",
]

_PUBLIC: Final = Access.PUBLIC
_BATCHES: Final = ("DeleteObjects", "MergeVersions")
_ACCOUNT_ID: Final = re.compile(r"[0-9]{12}", re.ASCII)
_PAYER: Final = "x-amz-request-payer"
_ON_MINIO: Final = {"GetObjectAcl": "s3:getbucketpolicy", "PutObjectAcl": "s3:putbucketpolicy"}
"""Operations on objects that MinIO authorizes on their bucket. Pinned credentials have a Deny of both that no author wrote."""
_PAIRS: Final = (
    ("s3:ListBucket", "s3:ListBucketVersions"),
    *(
        (f"s3:GetObject{part}", f"s3:GetObjectVersion{part}")
        for part in ("", "Acl", "Attributes", "Tagging")
    ),
)
_FOR_SNAPSHOTS: Final = {one.lower(): other for pair in _PAIRS for one, other in (pair, pair[::-1])}
"""A snapshot shows deleted and overwritten objects, so a read of it needs both the ordinary and the version permission."""


class Refusal(Exception):
    """Why policies refuse: the cause of an `AccessDenied`, for those who run the store. Clients are not told."""

    def __init__(self, asked: AuthorizationContext, action: str, decision: Decision) -> None:
        super().__init__(action)
        self.asked = asked
        self.action = action
        self.decision = decision


def authorise(asked: AuthorizationContext) -> None:
    """Let the request through or raise `AccessDenied`. Raises `FactAway` where a policy asks for what is not at hand."""
    access = asked.operation.access
    if access is _PUBLIC:
        return
    if asked.bucket is None and access is not Access.ACCOUNT:
        _require_administrator(asked.caller)
    if is_unrestricted(asked.caller, asked.bucket):
        return
    is_judged_by_key = asked.operation.name in _BATCHES and asked.key is None
    if is_judged_by_key and (asked.caller.has_limits or _may_let_in(asked.bucket)):
        return  # later (s3 rule 7.4.7), unless nothing could let the caller in anyway
    for action in actions_of(asked):
        _require(asked, action)
    if asked.operation.name in _ON_MINIO and asked.caller.has_minio_denies and not asked.caller.pin:
        _require_no_deny(replace(asked, key=None), _ON_MINIO[asked.operation.name])


def _require_no_deny(asked: AuthorizationContext, action: str) -> None:
    decision = decision_on(asked, action)
    if not decision.is_allowed and decision.statement is not None:
        raise AccessDenied from Refusal(asked, action, decision)


def _is_surely_allowed(asked: AuthorizationContext, action: str) -> bool:
    """Tell whether the caller's own policies suffice, and neither a bucket policy nor an ACL could contradict them."""
    caller, bucket = asked.caller, asked.bucket
    if bucket is None or bucket.policy or bucket.owner != caller.principal.account:
        return False
    if bucket.snapshot:
        return False
    return bucket.ownership not in WITH_LISTS and caller.allows_unconditionally(
        action, resource_of(asked)
    )


def require(asked: AuthorizationContext, action: str) -> None:
    """Raise `AccessDenied` unless the caller has one permission, given in lower case."""
    if not is_unrestricted(asked.caller, asked.bucket):
        _require(asked, action)


def require_implied(asked: AuthorizationContext, needs: str) -> None:
    """Raise `AccessDenied` if a Deny names the operation, with or without a version ID, or if `needs` is not allowed."""
    operation = asked.operation
    actions = [operation.version_action or operation.action]
    if operation.name != "DeleteObject":  # Without a version ID, that one removes nothing.
        actions.append(operation.action)
    for action in map(str.lower, dict.fromkeys(actions)):
        _require_no_deny(asked, action)
    if needs:
        _require(asked, needs)


def _require(asked: AuthorizationContext, action: str) -> None:
    if _is_surely_allowed(asked, action):
        return
    decision = decision_on(asked, action)
    if not decision.is_allowed:
        raise AccessDenied(_hint(asked, action)) from Refusal(asked, action, decision)
    if asked.bucket is not None and asked.bucket.configurations:
        require_payer(asked.bucket, asked.caller, asked.request)


def about(
    asked: AuthorizationContext, bucket: BucketRecord, version: ObjectVersion | None
) -> AuthorizationContext:
    """Add the tags, ACL, owner and version ID of the addressed object, or of a missing one."""
    if version is None:
        return replace(
            asked, object_tags=(), object_acl="", object_owner=bucket.owner, object_version_id=""
        )
    owner = owner_of(bucket, version)
    return replace(
        asked,
        object_tags=version.tags,
        object_acl=version.acl,
        object_owner=owner,
        object_version_id=version.version_id,
    )


def may_read_tags(
    asked: AuthorizationContext, bucket: BucketRecord, version: ObjectVersion
) -> bool:
    """Tell whether a caller who reads an object may also see its tags."""
    action = "s3:getobjecttagging" if asked.version_id is None else "s3:getobjectversiontagging"
    try:
        return (
            is_unrestricted(asked.caller, bucket)
            or decision_on(about(asked, bucket, version), action).is_allowed
        )
    except FactAway:
        return False


def with_current(
    asked: AuthorizationContext, current: ObjectVersion | None
) -> AuthorizationContext:
    """Add the current version of the key that a request reads in a snapshot."""
    if current is None or current.is_delete_marker:
        return replace(asked, is_deleted=True)
    return replace(asked, current_tags=current.tags)


def tests_object_tags(asked: AuthorizationContext) -> bool:
    """Tell whether any policy that applies to a request has a condition on the tags of a stored object."""
    return any(policy.tests_object_tags for policy in policies_for(asked))


def policies_for(asked: AuthorizationContext) -> list[Policy]:
    caller, of_bucket = asked.caller, asked.bucket and policy_of(asked.bucket, asked.caller)
    return [
        one
        for one in (*caller.policies, *(caller.session or ()), caller.boundary, of_bucket)
        if one
    ]


def decision_on(asked: AuthorizationContext, action: str) -> Decision:
    """Decide on one permission, given in lower case."""
    bucket = asked.bucket
    if bucket is None or not (asked.caller.pin or bucket.snapshot):
        return _decision_on(asked, action)
    return _snapshot_decision(asked, bucket, action)[0]


def _snapshot_decision(
    asked: AuthorizationContext, bucket: BucketRecord, action: str
) -> tuple[Decision, str]:
    """Decide on a request that involves a snapshot. The text is the cause of a denial if the live bucket has no such rule."""
    pin, denied = asked.caller.pin, Decision(False, Source.SESSION, None)
    if asked.caller.identity.is_anonymous:
        return denied, "A snapshot cannot be read anonymously."
    if pin is not None and (
        pin != (bucket.name, bucket.snapshot)
        or not any(fnmatchcase(action, one.lower()) for one in PINNED_ACTIONS)
    ):
        return denied, f"These credentials can only read a snapshot of the bucket {pin.bucket}."
    checks = [(asked, action, "")]
    if other := _FOR_SNAPSHOTS.get(action):
        checks.append((asked, other.lower(), f"Reading a snapshot also needs {other}."))
    if not asked.is_deleted and asked.current_tags != asked.object_tags:
        today = replace(asked, object_tags=asked.current_tags)
        cause = "The tags of the key's current version also apply to a snapshot."
        checks += [(today, needed, cause) for _, needed, _ in checks]
    for context, needed, cause in checks:
        decision = _decision_on(context, needed)
        if not decision.is_allowed:
            return decision, cause
    return decision, ""


def _hint(asked: AuthorizationContext, action: str) -> str:
    """Return the message of a denial that a rule for snapshots caused, or an empty string for S3's own message."""
    bucket = asked.bucket
    if bucket is None or not (asked.caller.pin or bucket.snapshot):
        return ""
    cause = _snapshot_decision(asked, bucket, action)[1]
    return cause and f"Access Denied. {cause}"


def _decision_on(asked: AuthorizationContext, action: str) -> Decision:
    question = AuthorizationRequest(
        asked.caller.principal, action, resource_of(asked), asked.lookup
    )
    rights = rights_of(asked.caller, asked.bucket, _effective_acl(asked))
    if asked.bucket is not None and takes_acls(asked.bucket) and _is_on_object(asked, action):
        if asked.object_owner is None:
            raise FactAway(Fact.OBJECT_OWNER)
        if asked.object_owner != asked.bucket.owner:
            rights = _of_writer(rights, asked.object_owner)
    return decide(question, rights)


def _effective_acl(asked: AuthorizationContext) -> str:
    """The ACL of a deleted object cannot be revoked, so a snapshot ignores object ACLs.

    The exception is the bucket's account, which has no other way to read the objects of another owner.
    """
    bucket = asked.bucket
    if bucket is not None and bucket.snapshot:
        is_own_object = asked.object_owner == bucket.owner
        if is_own_object or asked.caller.principal.account != bucket.owner:
            return ""
    return asked.object_acl or ""


def _is_on_object(asked: AuthorizationContext, action: str) -> bool:
    """Tell whether a permission is the object's owner's to give: on what is there, not on what is put or removed."""
    if asked.key is None:
        return False
    return action.startswith("s3:getobject") or asked.operation.name in _CHANGES_OF_OBJECTS


_ACTIONS_ON_OBJECTS: Final = (
    *("s3:getobject", "s3:putobjectacl", "s3:putobjectversionacl"),
    *("s3:putobjecttagging", "s3:putobjectversiontagging"),
    *("s3:deleteobjecttagging", "s3:deleteobjectversiontagging"),
)
_CHANGES_OF_OBJECTS: Final = frozenset({"PutObjectAcl", "PutObjectTagging", "DeleteObjectTagging"})


def _of_writer(rights: ApplicablePolicies, owner: CanonicalId) -> ApplicablePolicies:
    """Return what speaks of an object that belongs to its writer: a bucket's policy only refuses there (s3 rule 6.2.2)."""
    policy = rights.resource
    denials = None if policy is None else dataclasses.replace(policy, statements=_denials(policy))
    return rights._replace(owner_account=owner, resource=denials)


def _denials(policy: Policy) -> tuple[Statement, ...]:
    return tuple(statement for statement in policy.statements if not statement.is_allow)


def rights_of(
    caller: Caller, bucket: BucketRecord | None, object_acl: str = ""
) -> ApplicablePolicies:
    """Gather everything that speaks about a caller and a bucket."""
    if bucket is None:
        return caller.rights(None)
    block = bucket.public_access_block
    return ApplicablePolicies(
        bucket.owner,
        caller.policies,
        caller.boundary,
        caller.session,
        policy_of(bucket, caller),
        lists_of(bucket, object_acl),
        block is not None and block.restrict_public_buckets,
    )


def rights_on(
    caller: Caller, bucket: BucketRecord, action: str, version: ObjectVersion
) -> ApplicablePolicies:
    """Gather the same about an object that is there; the action is in lower case."""
    rights, owner = rights_of(caller, bucket, version.acl), owner_of(bucket, version)
    is_of_owner = owner == bucket.owner or not action.startswith(_ACTIONS_ON_OBJECTS)
    return rights if is_of_owner else _of_writer(rights, owner)


def policy_of(bucket: BucketRecord, caller: Caller | None = None) -> Policy | None:
    """Return the policy of a bucket, ready to decide; None without one."""
    if not bucket.policy:
        return None
    widen = None
    if caller is not None and caller.has_minio_denies:
        # MinIO applies a bucket policy only to anonymous requests.
        widen = wider_deny if caller.principal.account else minio_restrictions
    return _compiled(bucket.policy, bucket.name, bucket.policy_ids, widen)


def _may_let_in(bucket: BucketRecord | None) -> bool:
    """Tell whether a bucket says anything about others than its owner."""
    return bucket is not None and bool(bucket.policy or takes_acls(bucket))


def _require_administrator(caller: Caller) -> None:
    """Refuse what is done with a bucket, and yet with none: no owner could allow it."""
    if not caller.identity.is_root:
        raise AccessDenied


@lru_cache(maxsize=1024)
def _compiled(
    text: bytes, bucket: str, ids: tuple[tuple[str, str], ...], widen: Widening | None
) -> Policy:
    """Compile what is stored: it was judged when it came."""
    return bind_principals(widened(compile_bucket_policy(text, bucket), text, widen), ids)


def is_unrestricted(caller: Caller, bucket: BucketRecord | None) -> bool:
    """Tell whether the caller may do everything with the bucket: it is the owner or root, and no policy applies."""
    principal = caller.principal
    if not principal.is_account or caller.has_limits:
        return False
    if bucket is None:
        return True
    if bucket.policy or bucket.ownership in WITH_LISTS:
        return caller.identity.is_root and not bucket.policy
    return caller.identity.is_root or bucket.owner == principal.account


def check_expected_owner(expected: str | None, bucket: BucketRecord) -> None:
    """Hold `x-amz-expected-bucket-owner` against the bucket (s3 rule 1.4.6); None = header absent.

    Raises `InvalidBucketOwnerAccountId` unless it is 12 digits, `AccessDenied` if it is another's.
    """
    if expected is None:
        return
    if _ACCOUNT_ID.fullmatch(expected) is None:
        raise InvalidBucketOwnerAccountId
    if expected != bucket.owner_account:
        raise AccessDenied


def require_payer(bucket: BucketRecord, caller: Caller, request: S3Request) -> None:
    """Requester Pays: deny anonymous callers, and other accounts unless they accept the charges. Nothing is billed."""
    principal = caller.principal
    if principal.account == bucket.owner or caller.identity.is_root:
        return
    if not bucket.has_configuration("requestPayment"):
        return
    if not principal.account:
        raise AccessDenied("Anonymous access to a Requester Pays bucket is not allowed.")
    payer = request.headers.get(_PAYER) or request.query.get(_PAYER) or ""
    if payer.lower() != "requester":
        raise AccessDenied(f"This is a Requester Pays bucket. Send the header {_PAYER}: requester.")
