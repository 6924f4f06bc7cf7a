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

__all__ = [
    "EVERYONE",
    "AuthorizationRequest",
    "Policy",
    "Principal",
    "Reach",
    "Statement",
    "UnknownClaim",
]

EVERYONE: Final = "*"


_ACTIONS_MAX: Final = 256
"""Size limit of a policy's per-action cache. It exceeds the number of S3 actions, and bounds memory for invented ones."""


class UnknownClaim(AccessDenied):
    """A policy needs a claim whose value is not known. Treating it as absent could skip a Deny."""


class Reach(IntEnum):
    """How directly a resource policy names a principal (`docs/s3-rules.md` rule 7.4.2)."""

    NOT = 0
    ACCOUNT = 1
    """The policy names the principal's account. An identity policy must allow the request as well."""
    EVERYONE = 2
    """The policy names everyone, or the session's role. The permissions boundary and the session policy still apply."""
    PARENT = 3
    """The policy names the user or account that created the session. The permissions boundary and session policy still apply."""
    ITSELF = 4
    """The policy names the principal itself. Only an explicit Deny overrides such an Allow."""


_NOT: Final = Reach.NOT
_ITSELF: Final = Reach.ITSELF


class Principal(Struct, frozen=True):
    """The principal of a request, in the form that policy statements are matched against."""

    account: str
    """Canonical ID of the principal's account; empty for an anonymous request."""
    names: Mapping[str, Reach]
    """The names by which a resource policy can refer to the principal, and how directly each one does."""
    is_account: bool = False
    """The principal is the account's root user, which has full access to the account's resources."""
    is_administrator: bool = False
    """The principal is the server's administrator, which has full access to every account."""
    has_boundary: bool = False
    """As on AWS, `NotPrincipal` never exempts a principal with a permissions boundary from a Deny."""


class AuthorizationRequest(Struct, frozen=True):
    """An authorization request: a principal, one action, one resource and the request context."""

    principal: Principal
    action: str
    """The action in lower case, such as `s3:getobject`."""
    resource: str
    lookup: Lookup
    """Provides the values of the request's condition keys."""
    alias: str = ""
    """MinIO's name for the action, such as `admin:createuser`. A statement applies if it names either this or `action`."""


class Statement(Struct, frozen=True, kw_only=True):
    """A compiled policy statement."""

    number: int
    """Zero-based position of the statement in its policy."""
    sid: str
    is_allow: bool
    principals: frozenset[str] | None
    """The principals that the statement names. None in an identity policy, which applies to the principal it is attached to."""
    excludes_principals: bool
    actions: Patterns
    excludes_actions: bool
    resources: Patterns
    excludes_resources: bool
    conditions: tuple[Condition, ...]
    aliases: Patterns | None = None
    """The MinIO `admin:` patterns in `Action`. None for `NotAction`: excluding `iam:*` must not allow its MinIO equivalents."""

    def is_on(self, action: str, alias: str = "") -> bool:
        """Return whether the statement covers a lower-case action or its MinIO alias."""
        if alias and self.aliases is not None and self.aliases.matches(alias, no_values):
            return True
        return self.actions.matches(action, no_values) != self.excludes_actions

    def reach(self, request: AuthorizationRequest) -> Reach:
        """Match the principal, resource and conditions. Return how directly the principal is named, or `NOT` for no match."""
        lookup = request.lookup
        reach = _ITSELF if self.principals is None else self._match_principal(request.principal)
        if not reach:
            return reach
        try:
            if self.resources.matches(request.resource, lookup) == self.excludes_resources:
                return _NOT
            for condition in self.conditions:
                if not condition.holds(lookup):
                    return _NOT
        except UnknownClaim:
            return _NOT if self.is_allow else reach
        return reach

    def _match_principal(self, principal: Principal) -> Reach:
        reach = _NOT
        for name in self.principals or ():
            found = principal.names.get(name)
            if found is not None and found > reach:
                reach = found
        if not self.excludes_principals:
            return reach
        if self.is_allow or EVERYONE in (self.principals or ()):
            return _NOT if reach else Reach.EVERYONE
        # Naming an account or a role does not exempt its users or sessions from a Deny.
        is_exempt = reach >= Reach.PARENT and not principal.has_boundary
        return _NOT if is_exempt else Reach.EVERYONE


@dataclass(frozen=True, slots=True)
class Policy:
    """A compiled policy document."""

    statements: tuple[Statement, ...]
    is_public: bool = False
    """Whether this is a bucket policy that grants public access (`docs/s3-rules.md` rule 6.2.4)."""
    unsupported: tuple[str, ...] = ()
    """One message for each part that this server cannot evaluate. Only policies stored by older versions have any."""
    _by_action: dict[str, tuple[Statement, ...]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def on(self, action: str, alias: str = "") -> tuple[Statement, ...]:
        """Return the statements that cover a lower-case action. The result is cached."""
        key = action + alias
        found = self._by_action.get(key)
        if found is None:
            found = tuple(one for one in self.statements if one.is_on(action, alias))
            if len(self._by_action) < _ACTIONS_MAX:
                self._by_action[key] = found
        return found
