"""Lookup of the users, groups, roles and policies that an IAM request names."""

from __future__ import annotations

from objstore.service.iam.call import IamCall
from objstore.service.iam.directory import Directory, Held
from objstore.service.iam.records import Entity, Kind, ManagedPolicy
from objstore.service.iam.refusals import NoSuchEntity

__all__ = ["find_policy", "find_role", "find_user", "load_entity"]


async def load_entity(directory: Directory, call: IamCall, kind: Kind, name: str) -> Held[Entity]:
    """Return a user or a group of the caller's account. Raises `NoSuchEntity`."""
    held = await directory.load(call.account, kind, name)
    if held is None:
        raise NoSuchEntity(f"The {kind.value} with name {name} cannot be found.")
    return held


async def find_user(directory: Directory, call: IamCall) -> Held[Entity]:
    """Return the user that is named, or the caller. Raises `NoSuchEntity`."""
    name = call.parameters.get("UserName") or call.caller.identity.name
    return await load_entity(directory, call, Kind.USER, name)


async def find_role(directory: Directory, call: IamCall) -> Held[Entity]:
    """Return the role that a request names. Raises `NoSuchEntity`."""
    return await load_entity(directory, call, Kind.ROLE, call.parameters.name("RoleName"))


async def find_policy(directory: Directory, call: IamCall) -> Held[ManagedPolicy]:
    """Return the policy that a request names. Raises `NoSuchEntity`."""
    arn = call.parameters.text("PolicyArn")
    name = arn.rpartition("/")[2]
    held = await directory.load_policy(call.account, name)
    if held is None or arn != call.arn(Kind.POLICY, held.record.path, name):
        raise NoSuchEntity(f"Policy {arn} was not found.")
    return held
