"""The resource that each IAM action is authorized on.

Every action has one row, which reads only the parameter that the action itself reads. Other parameters in the request cannot
change which resource is authorized.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from objstore.iam.call import IamCall
from objstore.iam.lookup import own_user_name, resolve_entity, resolve_policy
from objstore.iam.oidc.issuer_keys import issuer_name
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Entity, Kind, provider_arn
from objstore.model.objects import Tags

__all__ = ["ANY_RESOURCE", "RESOLVERS", "Resource"]


class Resource(NamedTuple):
    """A resource, with what conditions can ask about it."""

    arn: str
    shown: str
    """What a denial calls it: the request's own words, which reveal neither its path nor whether it exists."""
    tags: Tags = ()
    boundary: str = ""
    entity_id: str = ""
    """The ID of an existing user, group or role."""


_Resolver: TypeAlias = Callable[[Directory, IamCall], Awaitable[list[Resource]]]
ANY_RESOURCE: Final = Resource("*", "*")


def _name_parameter(kind: Kind) -> str:
    return f"{kind.value.capitalize()}Name"


def _of_entity(call: IamCall, kind: Kind, entity: Entity, shown: str) -> Resource:
    arn = call.arn(kind, entity.path, entity.name)
    return Resource(arn, shown, entity.tags, entity.boundary, entity.entity_id)


async def _named(directory: Directory, call: IamCall, kind: Kind, name: str) -> Resource:
    held, shown = await resolve_entity(directory, call, kind, name), f"{kind.value} {name}"
    if held is None:
        return Resource(call.arn(kind, "/", name), shown)
    return _of_entity(call, kind, held.record, shown)


async def _account(_directory: Directory, _call: IamCall) -> list[Resource]:
    return [ANY_RESOURCE]


async def _existing(kind: Kind, directory: Directory, call: IamCall) -> list[Resource]:
    return [await _named(directory, call, kind, call.parameters.name(_name_parameter(kind)))]


async def _user_or_caller(directory: Directory, call: IamCall) -> list[Resource]:
    name = call.parameters.get("UserName") or own_user_name(call)
    if name is None:
        arn = call.caller.facts["aws:principalarn"][0]
        return [Resource(arn, arn)]
    return [await _named(directory, call, Kind.USER, name)]


async def _new(kind: Kind, _directory: Directory, call: IamCall) -> list[Resource]:
    arn = call.arn(kind, call.parameters.path(), call.parameters.name(_name_parameter(kind)))
    boundary = (
        call.parameters.get("PermissionsBoundary") if kind in {Kind.USER, Kind.ROLE} else None
    )
    return [Resource(arn, arn, boundary=boundary or "")]


async def _renamed(kind: Kind, directory: Directory, call: IamCall) -> list[Resource]:
    """A rename needs the permission on the old and on the new ARN."""
    parameters, parameter = call.parameters, _name_parameter(kind)
    name = parameters.name(parameter)
    old = await _named(directory, call, kind, name)
    held = await resolve_entity(directory, call, kind, name)
    path = parameters.path("NewPath", "/" if held is None else held.record.path)
    new_name = parameters.get(f"New{parameter}") or (name if held is None else held.record.name)
    return [old, old._replace(arn=call.arn(kind, path, new_name))]


async def _policy(directory: Directory, call: IamCall) -> list[Resource]:
    arn, held = call.parameters.text("PolicyArn"), await resolve_policy(directory, call)
    return [Resource(arn, arn, () if held is None else held.record.tags)]


async def _new_provider(_directory: Directory, call: IamCall) -> list[Resource]:
    arn = provider_arn(call.account_id, issuer_name(call.parameters.text("Url")))
    return [Resource(arn, arn)]


async def _provider(directory: Directory, call: IamCall) -> list[Resource]:
    arn = call.parameters.text("OpenIDConnectProviderArn")
    name = arn.removeprefix(provider_arn(call.account_id, ""))
    held = await directory.load_provider(call.account, name)
    if held is None:
        return [Resource(arn, arn)]
    return [Resource(provider_arn(call.account_id, held.record.name), arn, held.record.tags)]


async def _key_owner(directory: Directory, call: IamCall) -> list[Resource]:
    key = call.parameters.text("AccessKeyId")
    shown = f"access key {key}"
    for user in await directory.list(call.account, Kind.USER):
        if any(one.access_key == key for one in user.keys):
            return [_of_entity(call, Kind.USER, user, shown)]
    return [Resource("*", shown)]


async def _simulated(directory: Directory, call: IamCall) -> list[Resource]:
    name = call.parameters.text("PolicySourceArn").rpartition("/")[2]
    return [await _named(directory, call, Kind.USER, name)]


def _rows(resolver: _Resolver, actions: str) -> dict[str, _Resolver]:
    return dict.fromkeys(actions.split(), resolver)


def _of_kind(kind: Kind, actions: str) -> dict[str, _Resolver]:
    """Return the rows that users, groups and roles have in common, and further ones on an existing entity of the kind."""
    word = kind.value.capitalize()
    common = f"""
        Delete{word} Put{word}Policy Get{word}Policy Delete{word}Policy List{word}Policies Attach{word}Policy
        Detach{word}Policy ListAttached{word}Policies
    """
    return {
        f"Create{word}": partial(_new, kind),
        **_rows(partial(_existing, kind), f"{common} {actions}"),
    }


RESOLVERS: Final[Mapping[str, _Resolver]] = {
    **_of_kind(Kind.USER, "PutUserPermissionsBoundary DeleteUserPermissionsBoundary"),
    **_of_kind(Kind.GROUP, "GetGroup AddUserToGroup RemoveUserFromGroup"),
    **_of_kind(
        Kind.ROLE,
        """
        GetRole UpdateRole UpdateRoleDescription UpdateAssumeRolePolicy TagRole UntagRole ListRoleTags
        PutRolePermissionsBoundary DeleteRolePermissionsBoundary ListInstanceProfilesForRole
        """,
    ),
    "UpdateUser": partial(_renamed, Kind.USER),
    "UpdateGroup": partial(_renamed, Kind.GROUP),
    **_rows(
        _user_or_caller,
        """
        GetUser ListGroupsForUser TagUser UntagUser ListUserTags CreateAccessKey ListAccessKeys UpdateAccessKey
        DeleteAccessKey GetLoginProfile DeleteLoginProfile ListMFADevices ListSSHPublicKeys
        ListServiceSpecificCredentials ListSigningCertificates
        """,
    ),
    "GetAccessKeyLastUsed": _key_owner,
    "SimulatePrincipalPolicy": _simulated,
    "CreatePolicy": partial(_new, Kind.POLICY),
    **_rows(
        _policy,
        """
        GetPolicy DeletePolicy ListEntitiesForPolicy CreatePolicyVersion GetPolicyVersion ListPolicyVersions
        DeletePolicyVersion SetDefaultPolicyVersion TagPolicy UntagPolicy ListPolicyTags
        """,
    ),
    "CreateOpenIDConnectProvider": _new_provider,
    **_rows(
        _provider,
        """
        GetOpenIDConnectProvider DeleteOpenIDConnectProvider AddClientIDToOpenIDConnectProvider
        RemoveClientIDFromOpenIDConnectProvider UpdateOpenIDConnectProviderThumbprint TagOpenIDConnectProvider
        UntagOpenIDConnectProvider ListOpenIDConnectProviderTags
        """,
    ),
    **_rows(
        _account,
        """
        ListUsers ListGroups ListRoles ListPolicies ListOpenIDConnectProviders ListAccountAliases ListInstanceProfiles
        ListVirtualMFADevices GetAccountSummary ListRefusedRequests CreateAccount ListAccounts DeleteAccount
        CreateAccountKey DeleteAccountKey GetAccountQuota PutAccountQuota
        """,
    ),
}
"""By action name. An action without a row cannot be called."""
