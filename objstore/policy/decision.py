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
"""What no policy can take from the owner of a bucket (s3 rule 7.4.4)."""


class Source(Enum):
    """What decided."""

    OWNER = "resource owner"
    ADMINISTRATOR = "root user"
    IDENTITY = "identity policies"
    RESOURCE = "bucket policy"
    BOUNDARY = "permissions boundary"
    SESSION = "session policy"


class Rights(NamedTuple):
    """All that speaks about a principal and a resource."""

    owner_account: str | None = None
    """Whose the resource is; None for what nobody owns, such as the list of buckets."""
    identity: tuple[Policy, ...] = ()
    """Policies of the user and his groups, or of the role."""
    boundary: Policy | None = None
    session: tuple[Policy, ...] | None = None
    """Handed in when temporary credentials were made; one of them has to allow. None: no limit."""
    resource: Policy | None = None
    lists: tuple[Policy, ...] = ()
    """Access control lists of the resource, as policies that only allow (s3 rule 7.4.3)."""
    restricts_public: bool = False
    """A public policy of the resource lets in nobody from outside the account (s3 rule 6.2.3)."""


class Decision(NamedTuple):
    """Yes or no, and why."""

    is_allowed: bool
    source: Source
    statement: Statement | None
    """None where nothing was said: a right of the owner, or a refusal because nobody allows it."""


class _Opinion(Struct, frozen=True):
    """What policies of one kind say."""

    deny: Statement | None = None
    allow: Statement | None = None
    reach: Reach = Reach.NOT


_SILENCE: Final = _Opinion()


def decide(question: Question, rights: Rights) -> Decision:
    """Judge a question. Quick: it is asked for every request."""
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
    """Judge within one account."""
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
    """Judge somebody from another account, or from none."""
    principal = question.principal
    if resource.allow is None:
        return Decision(False, Source.RESOURCE, None)
    if principal.account and not (principal.is_account or identity.allow):
        return Decision(False, Source.IDENTITY, None)
    return limit or Decision(True, Source.RESOURCE, resource.allow)


def _limit(question: Question, rights: Rights) -> Decision | None:
    """Return the refusal of a boundary or a session; a statement in it is a Deny."""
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
    """Return the first Deny that applies, or else the Allow that means the principal most closely."""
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
