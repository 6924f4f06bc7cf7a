"""Lookup of the users, groups, roles and policies that an IAM request names.

A request reads each record from the control store once. Authorization sees that record, and the action saves it with its
revision, so a concurrent rename or replacement fails the request instead of redirecting it.
"""

from __future__ import annotations

from objstore.iam.call import IamCall
from objstore.iam.errors import NoSuchEntity, ValidationError
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Entity, Kind, ManagedPolicy

__all__ = [
    "find_policy",
    "find_role",
    "find_user",
    "load_entity",
    "own_user_name",
    "resolve_entity",
    "resolve_policy",
]


async def resolve_entity(
    directory: Directory, call: IamCall, kind: Kind, name: str
) -> LoadedEntity[Entity] | None:
    """Return a user, group or role of the caller's account, or None."""
    key = kind, name.lower()
    if key not in call.resolved:
        call.resolved[key] = await directory.load(call.account, kind, name)
    return call.resolved[key]


async def resolve_policy(directory: Directory, call: IamCall) -> LoadedEntity[ManagedPolicy] | None:
    """Return the customer managed policy whose ARN is exactly `PolicyArn`, or None."""
    arn = call.parameters.text("PolicyArn")
    key = Kind.POLICY, arn
    if key not in call.resolved:
        held = await directory.load_policy(call.account, arn.rpartition("/")[2])
        is_it = held and arn == call.arn(Kind.POLICY, held.record.path, held.record.name)
        call.resolved[key] = held if is_it else None
    return call.resolved[key]


async def load_entity(
    directory: Directory, call: IamCall, kind: Kind, name: str
) -> LoadedEntity[Entity]:
    """Return a user, group or role of the caller's account. Raises `NoSuchEntity`."""
    held = await resolve_entity(directory, call, kind, name)
    if held is None:
        raise NoSuchEntity(f"The {kind.value} with name {name} cannot be found.")
    return held


def own_user_name(call: IamCall) -> str | None:
    """Return the caller's user name; None for an account or a role, which may share its name with a user."""
    is_user = call.caller.facts["aws:principaltype"] == ("User",)
    return call.caller.identity.name if is_user else None


async def find_user(directory: Directory, call: IamCall) -> LoadedEntity[Entity]:
    """Return the user that `UserName` names, or else the calling user. Raises `NoSuchEntity`."""
    name = call.parameters.get("UserName") or own_user_name(call)
    if name is None:
        raise ValidationError("Must specify userName when calling with non-User credentials")
    return await load_entity(directory, call, Kind.USER, name)


async def find_role(directory: Directory, call: IamCall) -> LoadedEntity[Entity]:
    """Return the role that a request names. Raises `NoSuchEntity`."""
    return await load_entity(directory, call, Kind.ROLE, call.parameters.name("RoleName"))


async def find_policy(directory: Directory, call: IamCall) -> LoadedEntity[ManagedPolicy]:
    """Return the policy that a request names. Raises `NoSuchEntity`."""
    held = await resolve_policy(directory, call)
    if held is None:
        raise NoSuchEntity(f"Policy {call.parameters.text('PolicyArn')} was not found.")
    return held
