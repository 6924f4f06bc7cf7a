"""Compiled policy statements, and the principal and the authorization request that they are matched against."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

from msgspec import Struct

from objstore.model.errors import AccessDenied
from objstore.policy.conditions import Condition
from objstore.policy.patterns import Lookup, Patterns, no_values

__all__ = ["ANYBODY", "Policy", "Principal", "Question", "Reach", "Statement", "UnknownClaim"]

ANYBODY: Final = "*"


_ACTIONS_MAX: Final = 256
"""More than S3 has: whoever asks for made-up ones takes no memory."""


class UnknownClaim(AccessDenied):
    """A policy needs a claim whose value is not known. Treating it as absent could skip a Deny."""


class Reach(IntEnum):
    """How directly a resource policy names a principal (s3 rule 7.4.2)."""

    NOT = 0
    ACCOUNT = 1
    """It names the account. An identity policy must allow the request as well."""
    ANYBODY = 2
    """It names everyone, or the role of a session. The boundary and the session policy apply."""
    PARENT = 3
    """It names the user or account that a scoped session was made from. The boundary and the session policy apply."""
    ITSELF = 4
    """It names the principal itself. Only an explicit Deny overrides it."""


_NOT: Final = Reach.NOT
_ITSELF: Final = Reach.ITSELF


class Principal(Struct, frozen=True):
    """Who asks."""

    account: str
    """Whose are the resources that it makes; empty for somebody who did not sign."""
    names: Mapping[str, Reach]
    """What policies may call it, and what that means."""
    is_account: bool = False
    """It is the account itself, which may do everything with what is its own."""
    is_administrator: bool = False
    """It may do everything in every account."""
    has_boundary: bool = False
    """As on AWS, `NotPrincipal` never exempts a principal with a permissions boundary from a Deny."""


class Question(Struct, frozen=True):
    """One action on one resource."""

    principal: Principal
    action: str
    """In lower case: `s3:getobject`."""
    resource: str
    """Its ARN."""
    lookup: Lookup
    """What conditions ask about the request."""
    alias: str = ""
    """MinIO's name for the request, such as `admin:createuser`. A statement that names it applies like one on `action`."""


class Statement(Struct, frozen=True, kw_only=True):
    """One statement of a policy, ready to be asked."""

    number: int
    """Position in its policy, from 0."""
    sid: str
    is_allow: bool
    principals: frozenset[str] | None
    """None in a policy of a user, a group or a role: it speaks of whoever has it."""
    excludes_principals: bool
    actions: Patterns
    excludes_actions: bool
    resources: Patterns
    excludes_resources: bool
    conditions: tuple[Condition, ...]
    aliases: Patterns | None = None
    """The `admin:` patterns in `Action`. `NotAction` has none: excluding `iam:*` must not leave its aliases allowed."""

    def is_on(self, action: str, alias: str = "") -> bool:
        """Tell whether it applies to an action or its alias, given in lower case."""
        if alias and self.aliases is not None and self.aliases.matches(alias, no_values):
            return True
        return self.actions.matches(action, no_values) != self.excludes_actions

    def reach(self, question: Question) -> Reach:
        """Tell whether a statement on the action is about the question, and how closely it means the one who asks."""
        lookup = question.lookup
        reach = _ITSELF if self.principals is None else self._means(question.principal)
        if not reach:
            return reach
        try:
            if self.resources.matches(question.resource, lookup) == self.excludes_resources:
                return _NOT
            for condition in self.conditions:
                if not condition.holds(lookup):
                    return _NOT
        except UnknownClaim:
            return _NOT if self.is_allow else reach
        return reach

    def _means(self, principal: Principal) -> Reach:
        reach = _NOT
        for name in self.principals or ():
            found = principal.names.get(name)
            if found is not None and found > reach:
                reach = found
        if not self.excludes_principals:
            return reach
        if self.is_allow or ANYBODY in (self.principals or ()):
            return _NOT if reach else Reach.ANYBODY
        # Naming an account or a role does not exempt its users or sessions from a Deny.
        is_exempt = reach >= Reach.PARENT and not principal.has_boundary
        return _NOT if is_exempt else Reach.ANYBODY


@dataclass(frozen=True, slots=True)
class Policy:
    """A compiled document."""

    statements: tuple[Statement, ...]
    is_public: bool = False
    """A policy of a bucket that lets in everybody (s3 rule 6.2.4)."""
    unsupported: tuple[str, ...] = ()
    """One sentence for each part that this server cannot evaluate. Only policies stored by older versions have any."""
    _by_action: dict[str, tuple[Statement, ...]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def on(self, action: str, alias: str = "") -> tuple[Statement, ...]:
        """Return the statements on an action, given in lower case: the same few are asked about again and again."""
        key = action + alias
        found = self._by_action.get(key)
        if found is None:
            found = tuple(one for one in self.statements if one.is_on(action, alias))
            if len(self._by_action) < _ACTIONS_MAX:
                self._by_action[key] = found
        return found
