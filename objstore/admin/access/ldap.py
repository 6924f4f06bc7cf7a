"""The admin API operations for LDAP: the test of the settings, and the policies attached to DNs."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Annotated

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.iam.errors import ValidationError
from objstore.iam.ldap.administration import LdapAccess, policy_name
from objstore.iam.ldap.check import LdapStep, check_server
from objstore.iam.state.ldap_view import LdapView
from objstore.model.distinguished_names import readable_dn

__all__ = ["LdapApi"]


class LdapTestRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The user to look up. Without one, only the servers are tested."""

    user: Annotated[str, msgspec.Meta(max_length=256)] = ""


class LdapTestResult(msgspec.Struct, frozen=True):
    """For each server, the steps up to the first that failed."""

    steps: list[LdapStep]


class LdapPolicies(msgspec.Struct, frozen=True):
    """The policies attached to a DN."""

    kind: str
    """`user` or `group`."""
    dn: str
    policies: list[str]


class LdapPolicyList(msgspec.Struct, frozen=True):
    """All DNs that have policies."""

    attachments: list[LdapPolicies]


class LdapPolicyChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Policy names for either a user, by name or DN, or a group, by DN."""

    user: str = ""
    group: str = ""
    attach: list[str] = []
    detach: list[str] = []


class LdapPolicyChanged(msgspec.Struct, frozen=True):
    """The policies that a change has added and removed."""

    dn: str
    attached: list[str]
    detached: list[str]


class LdapApi:
    """The handlers below `ldap/`."""

    def __init__(self, access: LdapAccess, view: LdapView) -> None:
        self._access = access
        self._view = view

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="POST",
            path="ldap/test",
            summary="Test the LDAP settings step by step, on each server.",
            serve=self._test,
        )
        yield Operation(
            method="GET",
            path="ldap/policies",
            summary="List the policies attached to LDAP users and groups.",
            serve=self._list,
        )
        yield Operation(
            method="POST",
            path="ldap/policies",
            summary="Attach policies to an LDAP user or group, or detach them.",
            serve=self._change,
        )

    async def _test(self, principal: AdminPrincipal, request: LdapTestRequest) -> LdapTestResult:
        self._access.require(principal.to_iam(), "GetUser")
        users, steps = self._access.users, []
        async with users.connection():
            for server in users.settings.ldap_servers:
                check = partial(check_server, users, self._view, server, request.user)
                steps += await users.in_thread(check)
        return LdapTestResult(steps)

    async def _list(self, principal: AdminPrincipal, _: Nothing) -> LdapPolicyList:
        mappings = self._access.mappings(principal.to_iam())
        return LdapPolicyList(
            [
                LdapPolicies(m.kind, readable_dn(m.dn), sorted(map(policy_name, m.attached)))
                for m in mappings
            ]
        )

    async def _change(
        self, principal: AdminPrincipal, change: LdapPolicyChange
    ) -> LdapPolicyChanged:
        if bool(change.user) == bool(change.group) or not (change.attach or change.detach):
            self._access.require(principal.to_iam(), "AttachUserPolicy")
            raise ValidationError("Name at least one policy, and either a user or a group.")
        result = await self._access.change(
            principal.to_iam(),
            change.user or change.group,
            is_group=bool(change.group),
            attach=change.attach,
            detach=change.detach,
        )
        return LdapPolicyChanged(*result)
