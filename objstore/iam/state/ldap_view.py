"""The in-memory view of LDAP users and of the policies attached to DNs. Requests use it and never contact an LDAP server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

from objstore.iam.state.records import LdapIdentity, LdapMapping, account_id_of, account_named
from objstore.model.distinguished_names import dn_key, is_dn
from objstore.model.objects import Identity
from objstore.policy.caller import Caller, ldap_caller
from objstore.policy.patterns import UncertainValues
from objstore.policy.statement import Policy

__all__ = [
    "LDAP_ACCOUNT",
    "LDAP_ID_PREFIX",
    "LDAP_NAME_PREFIX",
    "LdapView",
    "groups_note",
    "mapping_name",
]

LDAP_ACCOUNT: Final = account_named("root")
"""The account to which all LDAP users belong."""
LDAP_ID_PREFIX: Final = "AIDL"
LDAP_NAME_PREFIX: Final = "ldap:"
"""Starts the name of an LDAP caller. No local name has a colon, so the two are never confused."""
_GROUPS_SHOWN: Final = 10


@lru_cache(maxsize=8192)
def mapping_name(dn: str, *, is_group: bool) -> str:
    """Return the name of the `LdapMapping` of a DN. Raises `ValueError`."""
    return f"{'group' if is_group else 'user'}/{dn_key(dn)}"


def groups_note(caller: Caller) -> str:
    """Return the end of an explanation that lists an LDAP caller's groups; empty for other callers."""
    if "ldap:user" not in caller.facts:
        return ""
    groups = caller.facts.get("ldap:groups", ())
    more = f" and {len(groups) - _GROUPS_SHOWN} more" if len(groups) > _GROUPS_SHOWN else ""
    return f", LDAP groups: {'; '.join(groups[:_GROUPS_SHOWN]) or 'none'}{more}"


class LdapView:
    """The LDAP records of the IAM directory, which keeps this view up to date."""

    def __init__(
        self,
        policy_text: Callable[[str], str | None],
        compile_policy: Callable[[str], Policy],
        *,
        is_enabled: bool,
    ) -> None:
        self._policy_text = policy_text
        self._compile = compile_policy
        self.is_enabled = is_enabled
        """Without LDAP settings no removal would be noticed, so no LDAP user has access."""
        self.identities: dict[str, LdapIdentity] = {}
        """By ID."""
        self._by_name: dict[str, LdapIdentity] = {}
        self.mappings: dict[str, LdapMapping] = {}
        """By name."""
        self._callers: dict[str, Caller] = {}

    def remove(self, before: object) -> None:
        """Forget the old state of any IAM record. Any change can affect permissions."""
        self._callers.clear()
        if isinstance(before, LdapIdentity):
            self.identities.pop(before.identity_id, None)
            self._by_name.pop(before.name, None)
        if isinstance(before, LdapMapping):
            self.mappings.pop(before.name, None)

    def add(self, after: object) -> None:
        if isinstance(after, LdapIdentity):
            self.identities[after.identity_id] = self._by_name[after.name] = after
        if isinstance(after, LdapMapping):
            self.mappings[after.name] = after

    def attached(self, account: str) -> list[str]:
        """Return the ARN of the policy of each attachment in an account."""
        mappings = self.mappings.values() if account == LDAP_ACCOUNT else ()
        return [arn for mapping in mappings for arn in mapping.attached]

    def active(self, identity_id: str) -> LdapIdentity | None:
        """Return a user who may make requests."""
        user = self.identities.get(identity_id)
        return user if self.is_enabled and user is not None and user.is_active else None

    def of_caller(self, caller: Caller) -> LdapIdentity | None:
        """Return the LDAP user behind a session or an access key."""
        return self.identities.get(caller.facts.get("aws:userid", ("",))[0])

    def with_dn(self, dn: str) -> LdapIdentity | None:
        return self._by_name.get(dn_key(dn))

    def named(self, name: str) -> LdapIdentity | None:
        """Return the user with a user name or a DN, preferring an active one."""
        name = name.removeprefix(LDAP_NAME_PREFIX)
        key = dn_key(name) if is_dn(name) else name.lower()
        users = (one for one in self.identities.values() if key in (one.username.lower(), one.name))
        return max(users, key=lambda one: one.is_active, default=None)

    def caller(self, identity_id: str) -> Caller | None:
        """Return an active user with its present permissions."""
        caller = self._callers.get(identity_id)
        if caller is None and (user := self.active(identity_id)) is not None:
            name, names = LDAP_NAME_PREFIX + user.username, (user.username, *user.other_names)
            granting = [text for _, text in self._texts(user.dn, user.groups)]
            denying = [text for _, text in self.policies(user) if text not in granting]
            caller = self._callers[identity_id] = ldap_caller(
                Identity(name, "", LDAP_ACCOUNT, account_id_of(LDAP_ACCOUNT)),
                user_id=identity_id,
                username=UncertainValues(
                    [user.username], [*names, *map(str.lower, names), user.dn]
                ),
                dn=user.dn,
                groups=UncertainValues(user.groups, user.deny_only_groups),
                policies=tuple(map(self._compile, granting)) + tuple(map(self._denials, denying)),
            )
        return caller

    def mappings_of(self, dn: str, groups: tuple[str, ...]) -> list[LdapMapping]:
        """Return the mappings of a user and of its groups."""
        names = [mapping_name(dn, is_group=False)]
        names += [mapping_name(group, is_group=True) for group in groups]
        return [self.mappings[name] for name in names if name in self.mappings]

    def policies(self, user: LdapIdentity) -> Iterator[tuple[str, str]]:
        """Yield the name and text of each policy of a user. The name says to which DN it is attached."""
        return self._texts(user.dn, user.groups + user.deny_only_groups)

    def _denials(self, text: str) -> Policy:
        return Policy(tuple(one for one in self._compile(text).statements if not one.is_allow))

    def _texts(self, dn: str, groups: tuple[str, ...]) -> Iterator[tuple[str, str]]:
        for mapping in self.mappings_of(dn, groups):
            for arn in mapping.attached:
                if (text := self._policy_text(arn)) is not None:
                    yield f"{arn} of the LDAP {mapping.kind} {mapping.dn}", text
