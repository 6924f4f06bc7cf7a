"""Compiled policy statements, and the principal and the authorization request that they are matched against."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

from msgspec import Struct

from objstore.policy.conditions import Condition, UnknownClaim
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
"""The maximum number of actions for which a policy caches the matching statements, so that bogus actions cannot fill memory."""


class Reach(IntEnum):
    """How specifically a resource policy's `Principal` matches the caller: from no match (`NOT`) to an exact match (`ITSELF`).

    The level decides which other policies must also allow the request (`docs/s3-rules.md` rule 7.4.2).
    """

    NOT = 0
    ACCOUNT = 1
    """The resource policy names only the caller's account, so an identity policy must allow the request as well."""
    EVERYONE = 2
    """The resource policy names `*` or the caller's role. The permissions boundary and session policies must also allow."""
    PARENT = 3
    """The resource policy names the user or account to which the caller's session belongs, not the session itself.

    The permissions boundary and the session policies must therefore allow the request too.
    """
    ITSELF = 4
    """The resource policy names exactly this caller, so only an explicit Deny can override its Allow."""


_NOT: Final = Reach.NOT
_ITSELF: Final = Reach.ITSELF


class Principal(Struct, frozen=True):
    """The principal of a request, in the form that policy statements are matched against."""

    account: str
    """Canonical ID of the principal's account; empty for an anonymous request, or for a client that has only an OIDC token."""
    names: Mapping[str, Reach]
    """Maps each name that matches this principal in a resource policy (an ARN, an ID or `*`) to how specific that match is."""
    is_account: bool = False
    """Whether the principal is its account's root user, which may access the account's resources without an Allow statement."""
    is_administrator: bool = False
    """Whether the principal is the server's administrator, which has full access to every account.

    A session policy can limit that access. Only policy evaluation reads this field; other code reads `Identity.is_root`.
    """
    has_boundary: bool = False
    """Whether the principal has a permissions boundary.

    If so, listing the principal under `NotPrincipal` does not exempt it from a Deny. AWS behaves the same way.
    """


class AuthorizationRequest(Struct, frozen=True):
    """An authorization request: a principal, one action, one resource and the request context."""

    principal: Principal
    action: str
    """The action in lower case, such as `s3:getobject`."""
    resource: str
    lookup: Lookup
    """A function that returns this request's values for a condition key, such as `aws:sourceip`."""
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
    """The patterns in the statement's `Action` that name MinIO's `admin:` actions, which are aliases for this server's actions.

    Always None if the statement uses `NotAction`, so that an Allow with `NotAction: iam:*` does not grant the IAM actions under
    their `admin:` names.
    """

    equivalents: frozenset[str] = frozenset()
    """Further actions that the statement covers in requests without an alias (`minio_actions.admin_equivalents`)."""

    def is_on(self, action: str, alias: str = "") -> bool:
        """Return whether the statement covers `action` (in lower case) or `alias`, which is MinIO's name for the same action."""
        if alias and self.aliases is not None and self.aliases.matches(alias, no_values):
            return True
        if not alias and action in self.equivalents:
            return True
        return self.actions.matches(action, no_values) != self.excludes_actions

    def reach(self, request: AuthorizationRequest) -> Reach:
        """Return how specifically the statement names the request's principal, such as by its own ARN or only by its account.

        Return `Reach.NOT` if the principal, the resource or a condition does not match. The action is not checked here.
        """
        lookup = request.lookup
        reach = _ITSELF if self.principals is None else self._match_principal(request.principal)
        if not reach:
            return reach
        try:
            if self.resources.matches(request.resource, lookup) == self.excludes_resources and (
                self.is_allow
                or self.excludes_resources
                or not self.resources.may_match(request.resource, lookup)
            ):
                return _NOT
            for condition in self.conditions:
                if not condition.holds(lookup):
                    return _NOT
        except UnknownClaim:
            may_apply = not self.is_allow and all(one.may_hold(lookup) for one in self.conditions)
            return reach if may_apply else _NOT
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
    """A message for each part of the policy that this server cannot enforce. Only policies saved by older releases have any."""
    _by_action: dict[str, tuple[Statement, ...]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )
    tests_object_tags: bool = field(init=False, repr=False, compare=False)
    """Whether a condition tests the tags of a stored object."""

    def __post_init__(self) -> None:
        keys = (condition.key for one in self.statements for condition in one.conditions)
        is_found = any(key.startswith("s3:existingobjecttag/") for key in keys)
        object.__setattr__(self, "tests_object_tags", is_found)

    def on(self, action: str, alias: str = "") -> tuple[Statement, ...]:
        """Return the policy's statements that apply to an action, given in lower case. The result is cached."""
        key = action + alias
        found = self._by_action.get(key)
        if found is None:
            found = tuple(one for one in self.statements if one.is_on(action, alias))
            if len(self._by_action) < _ACTIONS_MAX:
                self._by_action[key] = found
        return found
