"""Dispatch tables of the IAM and STS actions, with the account summary and the stubs for unsupported features."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

from objstore.iam.access_keys.oidc_keys import OidcKeys
from objstore.iam.authorization.simulation import SimulationActions
from objstore.iam.call import Answer, Handler, IamCall
from objstore.iam.entities.attachments import ATTACHED_MAX, AttachmentActions
from objstore.iam.entities.managed_policies import CHARACTERS_MAX, VERSIONS_MAX, PolicyActions
from objstore.iam.entities.roles import RoleActions
from objstore.iam.entities.tagging import TagActions
from objstore.iam.entities.users import GROUPS_MAX, KEYS_MAX, UserActions
from objstore.iam.errors import NoSuchEntity, QueryRefusal
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.lookup import find_policy, find_role, find_user
from objstore.iam.oidc.issuer_keys import IssuerKeys
from objstore.iam.oidc.providers import ProviderActions
from objstore.iam.oidc.web_identity import WebIdentities
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Kind
from objstore.iam.sts.actions import StsOptions, TokenActions
from objstore.iam.sts.sessions import Sessions
from objstore.model.names import CanonicalId

__all__ = [
    "UNSIGNED",
    "UnknownAction",
    "account_summary",
    "actions_of_iam",
    "actions_of_sts",
    "unsupported_actions",
]


class UnknownAction(QueryRefusal):
    """The action is not implemented."""

    code = "InvalidAction"


UNSIGNED: Final = frozenset(
    {"AssumeRoleWithClientGrants", "AssumeRoleWithLDAPIdentity", "AssumeRoleWithWebIdentity"}
)
"""Actions that carry a token or a password instead of a signature."""
_COUNTED: Final = {"Users": Kind.USER, "Groups": Kind.GROUP, "Roles": Kind.ROLE}
_LIMITS: Final = {
    "AccessKeysPerUserQuota": KEYS_MAX,
    "AttachedPoliciesPerGroupQuota": ATTACHED_MAX,
    "AttachedPoliciesPerRoleQuota": ATTACHED_MAX,
    "AttachedPoliciesPerUserQuota": ATTACHED_MAX,
    "GroupsPerUserQuota": GROUPS_MAX,
    "PolicySizeQuota": CHARACTERS_MAX,
    "VersionsPerPolicyQuota": VERSIONS_MAX,
}
_UNLIMITED: Final = 2**31 - 1
"""The quota that is reported where there is no limit."""
_LISTS: Final = {
    "ListAccountAliases": "AccountAliases",
    "ListInstanceProfiles": "InstanceProfiles",
    "ListInstanceProfilesForRole": "InstanceProfiles",
    "ListMFADevices": "MFADevices",
    "ListSSHPublicKeys": "SSHPublicKeys",
    "ListServiceSpecificCredentials": "ServiceSpecificCredentials",
    "ListSigningCertificates": "Certificates",
    "ListVirtualMFADevices": "VirtualMFADevices",
}
"""The list actions of unsupported features, each with its response element."""


def actions_of_iam(
    directory: Directory, simulation: SimulationActions, home: CanonicalId
) -> Mapping[str, Handler]:
    """Return the IAM handlers by action name. `home` is the root account."""
    users, policies = UserActions(directory), PolicyActions(directory)
    roles = RoleActions(directory)
    named: list[Handler] = [
        *(users.create_user, users.get_user, users.list_users, users.delete_user),
        *(users.update_user, users.update_group, roles.update_role),
        *(users.create_access_key, users.list_access_keys, users.get_access_key_last_used),
        *(users.update_access_key, users.delete_access_key),
        *(users.create_group, users.get_group, users.list_groups, users.delete_group),
        *(users.add_user_to_group, users.remove_user_from_group, users.list_groups_for_user),
        *(policies.create_policy, policies.get_policy, policies.list_policies),
        *(policies.delete_policy, policies.list_entities_for_policy),
        *(policies.create_policy_version, policies.get_policy_version),
        *(policies.list_policy_versions, policies.delete_policy_version),
        policies.set_default_policy_version,
        simulation.simulate_principal_policy,
        *(roles.create_role, roles.get_role, roles.list_roles, roles.delete_role),
        *(roles.update_assume_role_policy, roles.update_role_description),
    ]
    handlers = {_name_of(handler): handler for handler in named}
    return {
        **handlers,
        **OidcKeys(directory).actions(handlers),
        **AttachmentActions(directory, Kind.USER).actions(),
        **AttachmentActions(directory, Kind.GROUP).actions(),
        **AttachmentActions(directory, Kind.ROLE).actions(),
        **TagActions(directory, Kind.USER, "User", partial(find_user, directory)).actions(),
        **TagActions(directory, Kind.ROLE, "Role", partial(find_role, directory)).actions(),
        **TagActions(directory, Kind.POLICY, "Policy", partial(find_policy, directory)).actions(),
        "GetAccountSummary": account_summary(directory),
        **unsupported_actions(),
        **ProviderActions(directory, home).actions(),
    }


def actions_of_sts(
    directory: Directory,
    sessions: Sessions,
    keys: IssuerKeys,
    ldap: LdapAccess,
    options: StsOptions,
) -> Mapping[str, Handler]:
    tokens = TokenActions(directory, sessions, WebIdentities(directory, keys), ldap, options)
    named: list[Handler] = [
        *(tokens.get_caller_identity, tokens.get_session_token),
        *(tokens.assume_role, tokens.assume_role_with_web_identity),
        tokens.assume_role_with_client_grants,
    ]
    return {
        **{_name_of(handler): handler for handler in named},
        "AssumeRoleWithLDAPIdentity": tokens.assume_role_with_ldap_identity,
    }


def account_summary(directory: Directory) -> Handler:

    async def answer(call: IamCall) -> Answer:
        found = {"Policies": len(await directory.list_policies(call.account))}
        for name, kind in _COUNTED.items():
            found[name] = len(await directory.list(call.account, kind))
        quotas = {f"{name}Quota": _UNLIMITED for name in found}
        entries = {**found, **quotas, **_LIMITS}.items()
        return {"SummaryMap": {"entry": tuple({"key": k, "value": v} for k, v in entries)}}

    return answer


def unsupported_actions() -> Mapping[str, Handler]:
    """Return stubs for passwords, MFA devices, certificates and instance profiles.

    Tools query all of them before deleting a user or a role, and continue if there are none.
    """
    lists = {action: _list_of_nothing(element) for action, element in _LISTS.items()}
    return {**lists, "GetLoginProfile": _no_password, "DeleteLoginProfile": _no_password}


def _list_of_nothing(element: str) -> Handler:
    async def answer(_: IamCall) -> Answer:
        return {element: [], "IsTruncated": False}

    return answer


async def _no_password(call: IamCall) -> Answer:
    name = call.parameters.get("UserName") or call.caller.identity.name
    raise NoSuchEntity(f"Login Profile for User {name} cannot be found.")


def _name_of(handler: Handler) -> str:
    """Return `CreateUser` for `create_user`."""
    return "".join(word.capitalize() for word in handler.__name__.split("_"))
