"""Dispatch tables of the implemented IAM and STS actions, by action name."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final

from objstore.iam.attachments import AttachmentActions
from objstore.iam.call import Handler
from objstore.iam.directory import Directory
from objstore.iam.errors import QueryRefusal
from objstore.iam.issuer_keys import IssuerKeys
from objstore.iam.lookup import find_policy, find_role, find_user
from objstore.iam.managed import PolicyActions
from objstore.iam.providers import ProviderActions
from objstore.iam.records import Kind
from objstore.iam.roles import RoleActions
from objstore.iam.sessions import Sessions
from objstore.iam.simulation import SimulationActions
from objstore.iam.summary import account_summary
from objstore.iam.tagging import TagActions
from objstore.iam.tokens import TokenActions
from objstore.iam.unsupported import unsupported_actions
from objstore.iam.users import UserActions
from objstore.iam.web_identity import WebIdentities
from objstore.model.names import CanonicalId

__all__ = ["UNSIGNED", "UnknownAction", "actions_of_iam", "actions_of_sts"]


class UnknownAction(QueryRefusal):
    """AWS may have it, this store has not."""

    code = "InvalidAction"


UNSIGNED: Final = frozenset({"AssumeRoleWithWebIdentity"})
"""Comes with a token instead."""


def actions_of_iam(
    directory: Directory, simulation: SimulationActions, home: CanonicalId
) -> Mapping[str, Handler]:
    """Return the handlers of IAM; `home` is the account of root."""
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
    return {
        **{_name_of(handler): handler for handler in named},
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
    *,
    ignores_unknown_roles: bool = False,
) -> Mapping[str, Handler]:
    """Return the handlers of STS."""
    tokens = TokenActions(
        directory,
        sessions,
        WebIdentities(directory, keys),
        ignores_unknown_roles=ignores_unknown_roles,
    )
    named: list[Handler] = [
        *(tokens.get_caller_identity, tokens.get_session_token),
        *(tokens.assume_role, tokens.assume_role_with_web_identity),
    ]
    return {_name_of(handler): handler for handler in named}


def _name_of(handler: Handler) -> str:
    """Return `CreateUser` for `create_user`."""
    return "".join(word.capitalize() for word in handler.__name__.split("_"))
