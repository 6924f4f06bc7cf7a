"""Policy evaluation: allow or deny one action on one resource, and name the statement that decided (`docs/s3-rules.md` rule 7.4).

1. An explicit Deny in any policy denies. The bucket owner can still read, replace and delete the bucket policy, unless
   a session policy limits it.
2. Within the account that owns the resource, an Allow in an identity policy or in the resource policy is enough. Between
   accounts both must allow.
3. The permissions boundary and the session policy must allow the request too. The exception is a resource policy of the same
   account that names the principal itself: a user without a session policy, or the ARN of a role session.
4. Everything else is denied.

An anonymous request has no identity policies, so only the resource policy can allow it.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

from msgspec import Struct

from objstore.policy.statement import AuthorizationRequest, Policy, Reach, Statement

__all__ = ["ApplicablePolicies", "Decision", "Source", "decide"]

_POLICY_ACTIONS: Final = frozenset(
    {"s3:getbucketpolicy", "s3:putbucketpolicy", "s3:deletebucketpolicy"}
)
"""Actions that no bucket policy can deny to the bucket owner (`docs/s3-rules.md` rule 7.4.4)."""


class Source(Enum):
    """The reason why a request was allowed or denied: a kind of policy, or the caller's status as owner or administrator."""

    OWNER = "resource owner"
    ADMINISTRATOR = "root user"
    IDENTITY = "identity policies"
    RESOURCE = "bucket policy"
    BOUNDARY = "permissions boundary"
    SESSION = "session policy"


class ApplicablePolicies(NamedTuple):
    """All policies that apply to one principal's request for one resource."""

    owner_account: str | None = None
    """The account that owns the requested resource; None if the request has no owned resource, as in `ListBuckets`."""
    identity: tuple[Policy, ...] = ()
    """The policies attached to the calling user and its groups, or to the assumed role."""
    boundary: Policy | None = None
    session: tuple[Policy, ...] | None = None
    """The session policies, one of which must allow the request; None if the session is unrestricted."""
    resource: Policy | None = None
    lists: tuple[Policy, ...] = ()
    """The resource's ACLs, converted to policies with only Allow statements (`docs/s3-rules.md` rule 7.4.3)."""
    restricts_public: bool = False
    """Whether the bucket's `RestrictPublicBuckets` setting is on (`docs/s3-rules.md` rule 6.2.3).

    If it is on and the bucket policy is public, only the owning account and the server's administrator can get access.
    """


class Decision(NamedTuple):
    """The result of policy evaluation: allow or deny, and what decided it."""

    is_allowed: bool
    source: Source
    statement: Statement | None
    """The statement that decided the request; None if none did, as in an implicit deny or a root user's default access."""


class _Match(Struct, frozen=True):
    """The Deny or Allow statement, if any, that matches a request in one group of policies, such as the identity policies."""

    deny: Statement | None = None
    allow: Statement | None = None
    reach: Reach = Reach.NOT


_NO_MATCH: Final = _Match()


def decide(request: AuthorizationRequest, rights: ApplicablePolicies) -> Decision:
    """Evaluate the applicable policies and return whether they allow the request. This is a hot path."""
    principal = request.principal
    of_resource = rights.lists if rights.resource is None else (rights.resource, *rights.lists)
    resource = _match(of_resource, request) if of_resource else _NO_MATCH
    is_owner = principal.is_account and principal.account == rights.owner_account
    if resource.deny and not (
        request.action in _POLICY_ACTIONS
        and (is_owner or principal.is_administrator)
        and rights.session is None
    ):
        return Decision(False, Source.RESOURCE, resource.deny)
    identity = _match(rights.identity, request) if rights.identity else _NO_MATCH
    if identity.deny:
        return Decision(False, Source.IDENTITY, identity.deny)
    is_limited = rights.boundary is not None or rights.session is not None
    limit = _limit(request, rights) if is_limited else None
    if limit is not None and limit.statement is not None:
        return limit
    if principal.is_administrator:
        return limit or Decision(True, Source.ADMINISTRATOR, None)
    if rights.owner_account in (None, principal.account):
        return _same_account(request, resource, identity, limit)
    if rights.restricts_public and rights.resource is not None and rights.resource.is_public:
        return Decision(False, Source.RESOURCE, None)
    return _cross_account(request, resource, identity, limit)


def _same_account(
    request: AuthorizationRequest, resource: _Match, identity: _Match, limit: Decision | None
) -> Decision:
    if resource.reach is Reach.ITSELF:
        return Decision(True, Source.RESOURCE, resource.allow)
    if request.principal.is_account:
        return limit or Decision(True, Source.OWNER, None)
    if identity.allow:
        return limit or Decision(True, Source.IDENTITY, identity.allow)
    if resource.reach >= Reach.EVERYONE:
        return limit or Decision(True, Source.RESOURCE, resource.allow)
    return Decision(False, Source.IDENTITY, None)


def _cross_account(
    request: AuthorizationRequest, resource: _Match, identity: _Match, limit: Decision | None
) -> Decision:
    """Evaluate a cross-account or anonymous request that no statement explicitly denies.

    `limit` is None if the permissions boundary and the session policies allow the request. Otherwise it is their denial.
    """
    principal = request.principal
    if resource.allow is None:
        return Decision(False, Source.RESOURCE, None)
    if principal.account and not (principal.is_account or identity.allow):
        return Decision(False, Source.IDENTITY, None)
    return limit or Decision(True, Source.RESOURCE, resource.allow)


def _limit(request: AuthorizationRequest, rights: ApplicablePolicies) -> Decision | None:
    """Return a denial if the permissions boundary or session policies deny the request or fail to allow it; otherwise None."""
    denial = None
    for source, policies in (
        (Source.BOUNDARY, None if rights.boundary is None else (rights.boundary,)),
        (Source.SESSION, rights.session),
    ):
        if policies is None:
            continue
        match = _match(policies, request)
        if match.deny:
            return Decision(False, source, match.deny)
        if match.allow is None and denial is None:
            denial = Decision(False, source, None)
    return denial


def _match(policies: Iterable[Policy], request: AuthorizationRequest) -> _Match:
    """Return the first Deny statement that matches the request, or else the Allow that names the caller most directly."""
    allow: Statement | None = None
    closest = _NO_MATCH.reach
    for policy in policies:
        for statement in policy.on(request.action, request.alias):
            reach = statement.reach(request)
            if not reach:
                continue
            if not statement.is_allow:
                return _Match(deny=statement)
            if reach > closest:
                allow, closest = statement, reach
    return _NO_MATCH if allow is None else _Match(None, allow, closest)
