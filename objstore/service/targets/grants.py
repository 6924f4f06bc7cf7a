"""Authorization of the use of targets: who may name one in a rule, and which versions that rule may copy.

The same checks run when a rule is saved and, with the author's present policies, before each delivery.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from objstore.iam.state.directory import Directory
from objstore.iam.sts.sessions import limits_of, with_limits
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.model.targets import Target, mc_prefix
from objstore.policy.author import author_of
from objstore.policy.caller import Caller
from objstore.policy.decision import Decision, decide
from objstore.policy.grant import Grant
from objstore.policy.statement import AuthorizationRequest, Statement
from objstore.s3.authorization.access import about, decision_on, is_unrestricted, policy_of
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.request import Query, RawRequest, S3Request
from objstore.s3.routing.operations import OPERATIONS_BY_NAME
from objstore.service.reports.delivery import present_caller
from objstore.service.targets.registry import TargetRegistry, is_granted, serves

__all__ = [
    "Grants",
    "grant_of",
    "missing_read_permission",
    "notification_denial",
    "reads_everything",
    "replication_denial",
]

_VERSION_READS: Final = ("s3:getobjectversion", "s3:getobjectversionforreplication")
_READS: Final = ("s3:getobject", *_VERSION_READS)
_HEADERS: Final = ("referer", "user-agent")


class Grants:
    """Turns stored grants into authorization contexts."""

    def __init__(self, directory: Directory, targets: TargetRegistry, clock: Clock) -> None:
        self._directory = directory
        self._targets = targets
        self._clock = clock

    async def context(
        self, grant: Grant, bucket: BucketRecord, destination: str
    ) -> AuthorizationContext | str:
        """Return the context of the author's reads, or the reason why it may no longer use the destination."""
        caller = present_caller(self._directory, grant.author)
        if caller is not None and grant.session:
            caller = with_limits(self._directory, caller, grant.session)
        if caller is None:
            return "has been deleted or disabled"
        raw = RawRequest("GET", b"/", b"", (), grant.scheme, grant.tls_version)
        request = S3Request(raw, "GET", bucket.name, None, Query((), {}), dict(grant.headers))
        operation, now = OPERATIONS_BY_NAME["GetObject"], self._clock.now()
        context = AuthorizationContext(
            caller, operation, bucket, None, request, now, peer=grant.peer
        )
        target = await self._targets.find(destination.partition("/")[0])
        return (target and replication_denial(context, bucket, target)) or context


def grant_of(context: AuthorizationContext) -> Grant:
    caller, raw, sent = context.caller, context.request.raw, context.request.headers
    headers = tuple((name, sent[name]) for name in _HEADERS if name in sent)
    return Grant(
        author_of(caller), limits_of(caller), context.peer, raw.scheme, raw.tls_version, headers
    )


def replication_denial(context: AuthorizationContext, bucket: BucketRecord, target: Target) -> str:
    """Return why the caller may not replicate to a target, as a predicate, or an empty string."""
    caller = context.caller
    if denial := _account_denial(caller, bucket, target):
        return denial
    passes = _pass_role(context, bucket, target)
    if any(map(_is_deny, passes)) or not any(one.is_allowed for one in passes):
        return f"needs iam:PassRole on arn:aws:iam::*:role/{target.name}"
    reads = _statements(caller, bucket, _VERSION_READS)
    if not (caller.principal.is_account or any(one.is_allow for one in reads)):
        return "needs s3:GetObjectVersion, because a rule copies only what its author may read"
    return ""


def notification_denial(
    context: AuthorizationContext, bucket: BucketRecord, target: Target, prefix: str
) -> str:
    """Return why the caller may not send events to a target. As on AWS, it needs no further Allow, but a Deny applies."""
    if denial := _account_denial(context.caller, bucket, target):
        return denial
    if any(map(_is_deny, _pass_role(context, bucket, target))):
        return f"is denied iam:PassRole on arn:aws:iam::*:role/{target.name}"
    if _is_deny(decision_on(replace(context, prefix=prefix), "s3:listbucket")):
        return "is denied s3:ListBucket, and events contain object keys"
    return ""


def missing_read_permission(
    context: AuthorizationContext, bucket: BucketRecord, version: ObjectVersion
) -> str:
    """Return an action that the caller lacks to read all that a replica of the version would contain, or an empty string."""
    if version.is_delete_marker:  # It has no tags, so an Allow for tagged objects never covers it.
        listing = replace(context, prefix=version.key.decode())
        if decision_on(listing, "s3:listbucketversions").is_allowed:
            return ""
    read = about(replace(context, key=version.key, version_id=version.version_id), bucket, version)
    reads = [decision_on(read, action) for action in _VERSION_READS]
    if any(map(_is_deny, reads)) or not any(one.is_allowed for one in reads):
        return "s3:GetObjectVersion"
    # Any version can be the current one at the destination.
    current = replace(read, version_id=None)
    for action, applies in (("s3:GetObject", True), ("s3:GetObjectTagging", version.tags)):
        if applies and _is_deny(decision_on(current, action.lower())):
            return action
    lock = version.lock
    for action, is_needed in (
        ("s3:GetObjectVersionTagging", version.tags),
        ("s3:GetObjectRetention", lock and lock.retention),
        ("s3:GetObjectLegalHold", lock and lock.legal_hold is not None),
    ):
        if is_needed and not decision_on(read, action.lower()).is_allowed:
            return action
    return ""


def reads_everything(caller: Caller, bucket: BucketRecord) -> bool:
    """Return whether the caller can certainly read every version. Root and the owner count, because they control the policy."""
    if is_unrestricted(caller, replace(bucket, policy=b"", ownership="")):
        return True
    any_key = f"arn:aws:s3:::{bucket.name}/\0"
    return (
        caller.principal.account == bucket.owner
        and all(one.is_allow for one in _statements(caller, bucket, _READS))
        and any(caller.allows_unconditionally(action, any_key) for action in _VERSION_READS)
    )


def _account_denial(caller: Caller, bucket: BucketRecord, target: Target) -> str:
    if is_granted(target, caller.principal.account) and serves(target, bucket):
        return ""
    return f"has no grant for the target {target.name}, which an administrator gives with its options `accounts` and `buckets`"


def _pass_role(
    context: AuthorizationContext, bucket: BucketRecord, target: Target
) -> list[Decision]:
    """Decide for each spelling of the target's ARN, so that a rule cannot avoid a Deny by using another one."""
    caller = context.caller
    alias = "admin:setbuckettarget" if target.name.startswith(mc_prefix(bucket.bucket_id)) else ""
    accounts = ("0" * 12, caller.identity.account_id)
    arns = [f"arn:aws:iam::{account}:role/{target.name}" for account in accounts]
    requests = (
        AuthorizationRequest(caller.principal, "iam:passrole", arn, context.lookup, alias)
        for arn in arns
    )
    return [decide(request, caller.rights(None)) for request in requests]


def _statements(
    caller: Caller, bucket: BucketRecord, actions: tuple[str, ...]
) -> Iterator[Statement]:
    for policy in filter(None, (*caller.policies, policy_of(bucket, caller))):
        for action in actions:
            yield from policy.on(action)


def _is_deny(decision: Decision) -> bool:
    return not decision.is_allowed and decision.statement is not None
