"""Public access to a bucket, derived from the compiled statements that authorize requests.

Each Allow of the bucket policy and the bucket ACL is evaluated on sample resources, for an anonymous caller and for an unrelated
account. A condition on the caller is evaluated. A condition on the request (address, referer, prefix, time) could go either way:
it makes a grant conditional and never hides one.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, Final, Literal, NamedTuple

import msgspec

from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import BucketRecord, Identity
from objstore.policy.caller import Caller, account_caller
from objstore.policy.condition_keys import actions_with, is_carried_by
from objstore.policy.conditions import Condition
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import BUCKET_ARN
from objstore.policy.enforceability import listed
from objstore.policy.statement import EVERYONE, AuthorizationRequest, Policy, Statement
from objstore.policy.vocabulary import BUCKET_ACTIONS, OBJECT_ACTIONS
from objstore.s3.authorization.access import rights_of
from objstore.s3.authorization.acl import takes_acls
from objstore.s3.routing.operations import OPERATIONS
from objstore.service.access.identities import NOBODY

__all__ = [
    "PublicGrant",
    "honors_public_object_acls",
    "public_grants",
    "with_public_read",
    "without_grants",
]

Audience = Literal["anonymous", "authenticated"]

_CALLERS: Final[dict[Audience, Caller]] = {
    "anonymous": NOBODY,
    "authenticated": account_caller(Identity("-", "-", CanonicalId("-"), AccountId("-"))),
}
_CALLER_KEYS: Final = (
    *("aws:principalaccount", "aws:principalarn", "aws:principaltag/", "aws:principaltype"),
    *("aws:userid", "aws:username", "aws:federatedprovider", "aws:multifactorauth", "ldap:"),
    "jwt:",
)
_MAIN_ACTIONS: Final = ("s3:GetObject", "s3:ListBucket", "s3:PutObject", "s3:DeleteObject")
_ACTIONS: Final = {
    action.lower(): action
    for action in (*_MAIN_ACTIONS, *sorted(one for row in OPERATIONS for one in row.actions))
}
"""The actions that this server has an operation for, by lower-case name, the most important first."""
_ANY: Final = "\ue000"
"""Stands for any character of a key. No real policy names this private-use character."""
_PLACEHOLDER: Final = re.compile(r"\$\{([^{}]*)\}|[*?]")


class PublicGrant(msgspec.Struct, frozen=True, kw_only=True):
    """Access that does not depend on who the caller is."""

    audience: Audience
    """`anonymous`: no credentials are needed. `authenticated`: the keys of any account of this store will do."""
    statement: int | None
    """The position in the bucket policy, from 0; null for the bucket ACL."""
    actions: list[str]
    resources: list[str]
    """As the statement names them."""
    is_limited: bool
    """A condition, a `NotResource` or a Deny may exclude some requests."""


class _Rule(NamedTuple):
    """A statement as it applies to one caller."""

    statement: Statement
    """Without its conditions."""
    actions: frozenset[str]
    is_conditional: bool


@lru_cache(maxsize=1024)
def public_grants(bucket: BucketRecord) -> tuple[PublicGrant, ...]:
    """Return the public access that the bucket policy and the bucket ACL grant, after Denies and the public access block."""
    if not (bucket.policy or bucket.acl):
        return ()
    found: dict[tuple[bool, int], PublicGrant] = {}
    for audience in _CALLERS:
        for position, grant in _Probe(bucket, audience).grants():
            found.setdefault(position, grant)
    return tuple(grant for _, grant in sorted(found.items()))


def honors_public_object_acls(bucket: BucketRecord) -> bool:
    """Tell whether an object can be public through its own ACL. Only reading every object would show whether one is."""
    block = bucket.public_access_block
    return takes_acls(bucket) and not (block is not None and block.ignore_public_acls)


class _Probe:
    """Evaluates one bucket for one audience."""

    def __init__(self, bucket: BucketRecord, audience: Audience) -> None:
        self._arn = BUCKET_ARN + bucket.name
        self._audience = audience
        self._caller = _CALLERS[audience]
        self._rights = rights_of(self._caller, bucket)
        self._written = _statements(json.loads(bucket.policy)) if bucket.policy else []
        policy = self._rights.resource
        self._rules = list(self._applicable(policy.statements if policy else ()))

    def grants(self) -> Iterator[tuple[tuple[bool, int], PublicGrant]]:
        """Yield each grant with a key that identifies its statement."""
        rights, everything = self._rights, [self._arn, f"{self._arn}/*"]
        for rule in self._rules:
            statement = rule.statement
            if statement.is_allow and rights.resource is not None:
                named = listed(self._written[statement.number].get("Resource", everything))
                alone = rights._replace(resource=_only(rights.resource, statement), lists=())
                if grant := self._grant(rule, alone, named, statement.number):
                    yield (False, statement.number), grant
        for acl in rights.lists:
            for rule in self._applicable(acl.statements):
                alone = rights._replace(resource=None, lists=(_only(acl, rule.statement),))
                if grant := self._grant(rule, alone, everything, None):
                    yield (True, rule.statement.number), grant

    def _applicable(self, statements: Iterable[Statement]) -> Iterator[_Rule]:
        """Skip the statements whose conditions this caller can never satisfy."""
        for statement in statements:
            is_conditional = False
            actions = frozenset(filter(statement.is_on, _ACTIONS))
            for condition in statement.conditions:
                asked: list[str] = []
                holds = condition.holds(partial(self._lookup, asked=asked))
                if asked:
                    is_conditional = True
                    actions = _able_to_satisfy(condition, actions)
                elif not holds:
                    break
            else:
                bare = msgspec.structs.replace(statement, conditions=())
                yield _Rule(bare, actions, is_conditional)

    def _lookup(self, key: str, asked: list[str] | None = None) -> tuple[str, ...] | None:
        """Return a fact about the caller. A key that depends on the request gets a sample value and is added to `asked`."""
        if key.startswith(_CALLER_KEYS) or actions_with(key) is None:
            return self._caller.facts.get(key)
        if asked is not None:
            asked.append(key)
        return (_ANY,)

    def _grant(
        self, allow: _Rule, alone: ApplicablePolicies, patterns: Sequence[str], number: int | None
    ) -> PublicGrant | None:
        """Return what is left of an Allow after the Denies that certainly apply."""
        denies = [rule for rule in self._rules if not rule.statement.is_allow]
        actions: set[str] = set()
        resources: dict[str, None] = {}
        is_limited = allow.is_conditional or allow.statement.excludes_resources
        for pattern in patterns:
            for resource in self._samples(pattern):
                left = allow.actions & (BUCKET_ACTIONS if resource == self._arn else OBJECT_ACTIONS)
                question = AuthorizationRequest(
                    self._caller.principal, min(left, default=""), resource, self._lookup
                )
                if not left or not decide(question, alone).is_allowed:
                    continue
                left = left.difference(
                    *(one.actions for one in denies if self._blocks(one, question))
                )
                if left:
                    actions |= left
                    resources[pattern] = None
        if not actions:
            return None
        return PublicGrant(
            audience=self._audience,
            statement=number,
            actions=[name for action, name in _ACTIONS.items() if action in actions],
            resources=list(resources),
            is_limited=is_limited or any(not one.actions.isdisjoint(actions) for one in denies),
        )

    def _blocks(self, deny: _Rule, question: AuthorizationRequest) -> bool:
        """A Deny with `NotResource` may spare keys that no sample has, so it never counts as certain for objects."""
        has_exceptions = deny.statement.excludes_resources and question.resource != self._arn
        return not (deny.is_conditional or has_exceptions) and bool(deny.statement.reach(question))

    def _samples(self, pattern: str) -> set[str]:
        """Return resources of the bucket that a pattern may match, with short and long expansions of its wildcards."""
        name, slash, key = pattern.partition("/")
        keys = [key] if slash else []
        if "*" in name:  # this wildcard can also match the start of a key
            keys.append(pattern[name.rindex("*") :])
        expanded = {self._expand(key, _ANY * length) for key in keys for length in (0, 1, 64)}
        expanded.update(key for key in keys if "${" in key)  # literal text in a 2008 policy
        return {self._arn, *(f"{self._arn}/{key}" for key in expanded if key)}

    def _expand(self, pattern: str, filler: str) -> str:
        def value(found: re.Match[str]) -> str:
            if found[1] is None:
                return filler if found[0] == "*" else _ANY
            name, _, default = found[1].partition(",")
            if name in {"*", "?", "$"}:
                return name
            return (self._lookup(name.strip().lower()) or (default.strip().strip("'"),))[0]

        return _PLACEHOLDER.sub(value, pattern)


def _able_to_satisfy(condition: Condition, actions: frozenset[str]) -> frozenset[str]:
    """Drop the actions whose requests never have a key that the condition needs, such as `s3:prefix` for `s3:GetObject`."""
    if condition.key == "s3:versionid" or condition.holds(lambda _: None):
        return actions
    return frozenset(action for action in actions if is_carried_by(condition.key, action))


def _only(policy: Policy, statement: Statement) -> Policy:
    return replace(policy, statements=(statement,))


def _statements(document: dict[str, Any]) -> list[dict[str, Any]]:
    return listed(document["Statement"])


def without_grants(text: str, grants: Iterable[PublicGrant]) -> str:
    """Return a bucket policy without these grants, or an empty string if nothing is left.

    A statement that also names specific principals keeps them.
    """
    public = {grant.statement for grant in grants} - {None}
    if not public:
        return text
    document = json.loads(text)
    kept = []
    for number, statement in enumerate(_statements(document)):
        if number not in public:
            kept.append(statement)
        elif named := _named_principals(statement):
            kept.append(statement | {"Principal": named})
    return _text(document | {"Statement": kept}) if kept else ""


def _named_principals(statement: dict[str, Any]) -> dict[str, list[str]]:
    principals = statement.get("Principal")
    if not isinstance(principals, dict):
        return {}
    named = {
        kind: [n for n in listed(names) if n != EVERYONE] for kind, names in principals.items()
    }
    return {kind: names for kind, names in named.items() if names}


def with_public_read(text: str, bucket: str) -> str:
    """Return a bucket policy that also allows anyone to read every object. `Version` is kept, because it changes the meaning."""
    document = json.loads(text) if text else {"Version": "2012-10-17", "Statement": []}
    statements = _statements(document)
    added = {
        "Effect": "Allow",
        "Principal": EVERYONE,
        "Action": "s3:GetObject",
        "Resource": f"{BUCKET_ARN}{bucket}/*",
    }
    named = {"Sid": "PublicRead", **added}
    if named in statements or added in statements:
        return text
    is_taken = any(statement.get("Sid") == named["Sid"] for statement in statements)
    return _text(document | {"Statement": [*statements, added if is_taken else named]})


def _text(document: dict[str, Any]) -> str:
    """Write compactly: whitespace counts toward the size limit."""
    return json.dumps(document, separators=(",", ":"))
