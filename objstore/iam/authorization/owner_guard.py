"""The rule that a session or service account cannot change its owner, whatever its policies allow.

A key of the owner would lack the credential's policy and expiry, so no such credential creates, changes or deletes one. A
credential that has a policy of its own also cannot change what determines its permissions: the owner, the owner's groups, and
the managed policies that apply to it. `permission.require` applies the rule to the IAM API, the admin API and MinIO's admin API.
"""

from __future__ import annotations

from typing import Final

from objstore.iam.authorization.resources import Resource
from objstore.iam.call import IamCall
from objstore.iam.errors import Denied
from objstore.iam.lookup import resolve_entity
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Kind, account_named

__all__ = ["protect_owner"]

_ON_KEYS: Final = frozenset({"CreateAccessKey", "UpdateAccessKey", "DeleteAccessKey"})
_ON_ACCOUNT_KEYS: Final = frozenset({"CreateAccountKey", "DeleteAccountKey"})
_ON_MEMBERS: Final = frozenset({"AddUserToGroup", "RemoveUserFromGroup"})
_READING: Final = ("Get", "List", "Simulate")


async def protect_owner(call: IamCall, directory: Directory, name: str, resource: Resource) -> None:
    """Raise `Denied` if the IAM action with this name, on this resource, breaks the rule."""
    caller = call.caller
    if caller.temporary is None or name.startswith(_READING):
        return
    if await _changes_keys(call, directory, name, resource):
        raise Denied(
            "Temporary credentials and service accounts cannot create, change or delete keys of their owner. "
            "Use a long-term access key."
        )
    if caller.session is not None and await _changes_permissions(call, directory, name, resource):
        raise Denied(
            "A session or service account with a policy of its own cannot change its owner, or the groups and policies that "
            "apply to it. Use a long-term access key."
        )


def _owner_id(call: IamCall) -> str:
    """Return the ID of the user or role. For an account, it is a number that no entity has."""
    return call.caller.facts["aws:userid"][0].partition(":")[0]


async def _changes_keys(call: IamCall, directory: Directory, name: str, resource: Resource) -> bool:
    if name in _ON_ACCOUNT_KEYS:
        held = await directory.load_account(call.parameters.name("AccountName"))
        return held is not None and account_named(held.record.name) == call.account
    is_account = resource.arn == f"arn:aws:iam::{call.account_id}:root"
    return name in _ON_KEYS and (is_account or resource.entity_id == _owner_id(call))


async def _changes_permissions(
    call: IamCall, directory: Directory, name: str, resource: Resource
) -> bool:
    owner_id = _owner_id(call)
    if name in _ON_MEMBERS:
        user = call.parameters.get("UserName")
        held = await resolve_entity(directory, call, Kind.USER, user) if user else None
        return held is not None and held.record.entity_id == owner_id
    owner = directory.entity_with(owner_id)
    ids = () if owner is None else (owner_id, *owner.groups)
    entities = filter(None, map(directory.entity_with, ids))
    policies = {arn for entity in entities for arn in (*entity.attached, entity.boundary)}
    if (ldap_user := directory.ldap.of_caller(call.caller)) is not None:
        mappings = directory.ldap.mappings_of(
            ldap_user.dn, ldap_user.groups + ldap_user.deny_only_groups
        )
        policies |= {arn for mapping in mappings for arn in mapping.attached}
    policies |= directory.oidc.policies(owner_id).keys()
    anchors = () if call.caller.temporary is None else call.caller.temporary.anchors
    policies |= {anchor.split(" ", 2)[2] for anchor in anchors if anchor.startswith("policy ")}
    return resource.entity_id in ids or resource.arn in policies
