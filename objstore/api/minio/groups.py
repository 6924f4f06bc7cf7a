"""Routes for groups."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import msgspec

from objstore.api.minio.policies import policy_names
from objstore.api.minio.request import AdminError, AdminRequest, Route, is_enabled
from objstore.iam.errors import EntityAlreadyExists
from objstore.iam.state.records import Entity, Kind
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES"]


class _Members(msgspec.Struct, rename="camel"):
    group: str
    members: list[str] | None = None
    group_status: str = ""
    is_remove: bool = False


async def _update(request: AdminRequest) -> None:
    """Add members to a new or existing group, remove members, or delete an empty group."""
    change = request.document(_Members)
    name, members = change.group, change.members or []
    if change.is_remove:
        request = request.named("RemoveUserFromGroup")
        await (_remove_members(request, name, members) if members else _delete(request, name))
        return
    await request.require("AddUserToGroup", GroupName=name)
    for member in members:
        await request.load(Kind.USER, member)
    if await request.find(Kind.GROUP, name) is None:
        with suppress(EntityAlreadyExists):  # created by a concurrent request
            await request.perform("CreateGroup", GroupName=name)
    if change.group_status and not is_enabled(change.group_status):
        await _change_status(request, name, is_active=False)
    for member in members:
        await request.perform("AddUserToGroup", GroupName=name, UserName=member)


async def _remove_members(request: AdminRequest, name: str, members: list[str]) -> None:
    await request.require("RemoveUserFromGroup", GroupName=name)
    group = (await request.load(Kind.GROUP, name)).record
    users = [(await request.load(Kind.USER, member)).record for member in dict.fromkeys(members)]
    for user in users:
        if group.entity_id in user.groups:
            await request.perform("RemoveUserFromGroup", GroupName=name, UserName=user.name)


async def _delete(request: AdminRequest, name: str) -> None:
    await request.require("DeleteGroup", GroupName=name)
    group, revision = await request.load(Kind.GROUP, name)
    await _require_policy_changes(request, group, is_added=False)
    if await _members(request, group):
        message = f"The group {name} is not empty. Remove its members first."
        raise AdminError(400, "XMinioAdminGroupNotEmpty", message)
    await request.directory.remove(request.call.account, Kind.GROUP, name, revision)


async def _set_status(request: AdminRequest) -> None:
    is_active = is_enabled(request.required("status"))
    await _change_status(request, request.required("group"), is_active=is_active)


async def _change_status(request: AdminRequest, name: str, *, is_active: bool) -> None:
    request = request.named("EnableGroup" if is_active else "DisableGroup")
    await request.require("UpdateGroup", GroupName=name)
    held = await request.load(Kind.GROUP, name)
    await _require_policy_changes(request, held.record, is_added=is_active)
    await request.save(Kind.GROUP, held, is_disabled=not is_active)


async def _require_policy_changes(request: AdminRequest, group: Entity, *, is_added: bool) -> None:
    """Authorize adding or removing all policies of a group."""
    for arn in group.attached:
        action = "AttachGroupPolicy" if is_added else "DetachGroupPolicy"
        await request.require(action, GroupName=group.name, PolicyArn=arn)
    if group.inline:
        action = "PutGroupPolicy" if is_added else "DeleteGroupPolicy"
        await request.require(action, GroupName=group.name)


async def _info(request: AdminRequest) -> dict[str, Any]:
    name = request.required("group")
    for action in ("GetGroup", "ListAttachedGroupPolicies"):
        await request.require(action, GroupName=name)
    group = (await request.load(Kind.GROUP, name)).record
    return {
        "name": name,
        "status": "disabled" if group.is_disabled else "enabled",
        "members": await _members(request, group),
        "policy": ",".join(policy_names(group)),
        "updatedAt": iso_date(group.created),
    }


async def _list(request: AdminRequest) -> list[str]:
    await request.require("ListGroups")
    return [group.name for group in await request.entities(Kind.GROUP)]


async def _members(request: AdminRequest, group: Entity) -> list[str]:
    users = await request.entities(Kind.USER)
    return [user.name for user in users if group.entity_id in user.groups]


ROUTES: Final = (
    Route("PUT", "update-group-members", "AddUserToGroup", _update),
    Route("PUT", "set-group-status", "EnableGroup", _set_status),
    Route("GET", "group", "GetGroup", _info),
    Route("GET", "groups", "ListGroups", _list),
)
