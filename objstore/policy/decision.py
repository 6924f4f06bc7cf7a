"""Policy evaluation: allow or deny one action on one resource, and name the statement that decided (s3 rule 7.4).

1. An explicit Deny in any policy denies. The bucket owner can still read, replace and delete the bucket policy.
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

from objstore.policy.statement import Policy, Question, Reach, Statement

__all__ = ["Decision", "Rights", "Source", "decide"]

_MENDING: Final = frozenset({"s3:getbucketpolicy", "s3:putbucketpolicy", "s3:deletebucketpolicy"})
"""Actions that no bucket policy can deny to the bucket owner (s3 rule 7.4.4)."""


class Source(Enum):
    """The kind of policy or implicit permission that decided a request."""

    OWNER = "resource owner"
    ADMINISTRATOR = "root user"
    IDENTITY = "identity policies"
    RESOURCE = "bucket policy"
    BOUNDARY = "permissions boundary"
    SESSION = "session policy"


class Rights(NamedTuple):
    """All policies that apply to one principal's request for one resource."""

    owner_account: str | None = None
    """The account that owns the resource; None for resources without an owner, such as the bucket list."""
    identity: tuple[Policy, ...] = ()
    """The identity policies of the user and its groups, or of the role."""
    boundary: Policy | None = None
    session: tuple[Policy, ...] | None = None
    """The session policies, one of which must allow the request; None if the session is unrestricted."""
    resource: Policy | None = None
    lists: tuple[Policy, ...] = ()
    """The resource's ACLs, converted to policies with only Allow statements (s3 rule 7.4.3)."""
    restricts_public: bool = False
    """`RestrictPublicBuckets`: a public bucket policy grants nothing to principals outside the account (s3 rule 6.2.3)."""


class Decision(NamedTuple):
    """The result of policy evaluation: allow or deny, and what decided it."""

    is_allowed: bool
    source: Source
    statement: Statement | None
    """The deciding statement; None for an implicit deny, or an implicit permission of the owner or administrator."""


class _Opinion(Struct, frozen=True):
    """The matching Deny or Allow statement among the policies of one kind."""

    deny: Statement | None = None
    allow: Statement | None = None
    reach: Reach = Reach.NOT


_SILENCE: Final = _Opinion()


def decide(question: Question, rights: Rights) -> Decision:
    """Allow or deny a request. This runs for every request, so it must be fast."""
    principal = question.principal
    of_resource = rights.lists if rights.resource is None else (rights.resource, *rights.lists)
    resource = _ask(of_resource, question) if of_resource else _SILENCE
    is_owner = principal.is_account and principal.account == rights.owner_account
    if resource.deny and not (
        question.action in _MENDING and (is_owner or principal.is_administrator)
    ):
        return Decision(False, Source.RESOURCE, resource.deny)
    identity = _ask(rights.identity, question) if rights.identity else _SILENCE
    if identity.deny:
        return Decision(False, Source.IDENTITY, identity.deny)
    is_limited = rights.boundary is not None or rights.session is not None
    limit = _limit(question, rights) if is_limited else None
    if limit is not None and limit.statement is not None:
        return limit
    if principal.is_administrator:
        return limit or Decision(True, Source.ADMINISTRATOR, None)
    if rights.owner_account in (None, principal.account):
        return _within(question, resource, identity, limit)
    if rights.restricts_public and rights.resource is not None and rights.resource.is_public:
        return Decision(False, Source.RESOURCE, None)
    return _between(question, resource, identity, limit)


def _within(
    question: Question, resource: _Opinion, identity: _Opinion, limit: Decision | None
) -> Decision:
    """Evaluate a same-account request that no statement explicitly denies."""
    if resource.reach is Reach.ITSELF:
        return Decision(True, Source.RESOURCE, resource.allow)
    if question.principal.is_account:
        return limit or Decision(True, Source.OWNER, None)
    if identity.allow:
        return limit or Decision(True, Source.IDENTITY, identity.allow)
    if resource.reach >= Reach.ANYBODY:
        return limit or Decision(True, Source.RESOURCE, resource.allow)
    return Decision(False, Source.IDENTITY, None)


def _between(
    question: Question, resource: _Opinion, identity: _Opinion, limit: Decision | None
) -> Decision:
    """Evaluate a cross-account or anonymous request that no statement explicitly denies."""
    principal = question.principal
    if resource.allow is None:
        return Decision(False, Source.RESOURCE, None)
    if principal.account and not (principal.is_account or identity.allow):
        return Decision(False, Source.IDENTITY, None)
    return limit or Decision(True, Source.RESOURCE, resource.allow)


def _limit(question: Question, rights: Rights) -> Decision | None:
    """Return the denial by the permissions boundary or the session policies, if any. Only an explicit Deny has a statement."""
    refusal = None
    for source, policies in (
        (Source.BOUNDARY, None if rights.boundary is None else (rights.boundary,)),
        (Source.SESSION, rights.session),
    ):
        if policies is None:
            continue
        opinion = _ask(policies, question)
        if opinion.deny:
            return Decision(False, source, opinion.deny)
        if opinion.allow is None and refusal is None:
            refusal = Decision(False, source, None)
    return refusal


def _ask(policies: Iterable[Policy], question: Question) -> _Opinion:
    """Return the first matching Deny, or else the matching Allow that names the principal most directly."""
    allow: Statement | None = None
    closest = _SILENCE.reach
    for policy in policies:
        for statement in policy.on(question.action, question.alias):
            reach = statement.reach(question)
            if not reach:
                continue
            if not statement.is_allow:
                return _Opinion(deny=statement)
            if reach > closest:
                allow, closest = statement, reach
    return _SILENCE if allow is None else _Opinion(None, allow, closest)
