"""Routes for users. A MinIO user is an IAM user with an access key whose ID is the user's name."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from objstore.api.minio.policies import policy_names
from objstore.api.minio.request import AdminError, AdminRequest, Route, is_enabled
from objstore.iam.entities.users import (
    KEYS_MAX,
    chosen_key,
    new_id,
    with_secret,
    with_status,
)
from objstore.iam.errors import (
    ConcurrentModification,
    EntityAlreadyExists,
    LimitExceeded,
)
from objstore.iam.state.records import AccessKey, Entity, Kind
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES"]


class _NewUser(msgspec.Struct, rename="camel"):
    secret_key: str
    status: str = ""
    policy: str = ""


async def _add(request: AdminRequest) -> None:
    """Create a user, or replace the secret of an existing one."""
    name, wanted = request.required("accessKey"), request.document(_NewUser)
    await request.as_self_service(name).require("CreateAccessKey", UserName=name)
    if wanted.policy:
        raise AdminError(
            501, "NotImplemented", "Setting a policy here is not implemented. Attach it afterwards."
        )
    is_active = is_enabled(wanted.status or "enabled")
    held, directory = await request.find(Kind.USER, name), request.directory
    if held is None:
        await request.require("CreateUser", UserName=name)
        request.with_parameters(UserName=name).parameters.new_name("UserName")
        key = with_status(
            directory, _new_key(request, name, wanted.secret_key), is_active=is_active
        )
        user = Entity(name, new_id("AIDA"), request.call.now, keys=(key,))
        await directory.save(request.call.account, Kind.USER, user, 0)
        return
    others = tuple(key for key in held.record.keys if key.access_key != name)
    present = next((key for key in held.record.keys if key.access_key == name), None)
    if present is not None:
        await request.as_self_service(name).require("UpdateAccessKey", UserName=name)
        key = with_secret(directory, present, wanted.secret_key)
    elif len(others) >= KEYS_MAX:
        raise LimitExceeded(
            f"The user {name} already has {KEYS_MAX} access keys. Delete one first."
        )
    else:
        key = _new_key(request, name, wanted.secret_key)
    await request.save(
        Kind.USER, held, keys=(*others, with_status(directory, key, is_active=is_active))
    )


def _new_key(request: AdminRequest, name: str, secret: str) -> AccessKey:
    try:
        return chosen_key(request.directory, name, secret, request.call.now)
    except EntityAlreadyExists as error:
        created = request.directory.user_caller(request.call.account, name)
        if created is not None and request.call.resolved[Kind.USER, name.lower()] is None:
            raise ConcurrentModification(f"Another request created the user {name}.") from error
        raise AdminError(403, "XMinioInvalidIAMCredentials", error.message) from error


async def _remove(request: AdminRequest) -> None:
    """Delete a user with its keys, policies, memberships and service accounts."""
    name = request.required("accessKey")
    await request.require("DeleteUser", UserName=name)
    user, revision = await request.load(Kind.USER, name)
    await request.require("DeleteAccessKey", UserName=name)
    for arn in user.attached:
        await request.require("DetachUserPolicy", UserName=name, PolicyArn=arn)
    if user.inline:
        await request.require("DeleteUserPolicy", UserName=name)
    for group in await request.entities(Kind.GROUP):
        if group.entity_id in user.groups:
            await request.require("RemoveUserFromGroup", GroupName=group.name)
    await request.directory.remove_service_accounts(request.call.account, user.entity_id)
    await request.directory.remove(request.call.account, Kind.USER, name, revision)


async def _set_status(request: AdminRequest) -> None:
    """Deactivate all keys of a user, or activate the one with its name; without such a key, all of them."""
    name, is_active = request.required("accessKey"), is_enabled(request.required("status"))
    request = request.named("EnableUser" if is_active else "DisableUser")
    await request.require("UpdateAccessKey", UserName=name)
    held = await request.load(Kind.USER, name)
    keys = held.record.keys
    if is_active and not keys:
        raise AdminError(
            400, "XMinioAdminInvalidArgument", f"The user {name} has no access key to enable."
        )
    named = [key for key in keys if is_active and key.access_key == name] or keys
    changed = tuple(
        with_status(request.directory, key, is_active=is_active) if key in named else key
        for key in keys
    )
    await request.save(Kind.USER, held, keys=changed)


async def _info(request: AdminRequest) -> dict[str, Any]:
    name = request.required("accessKey")
    for action in ("GetUser", "ListAttachedUserPolicies", "ListGroupsForUser"):
        await request.as_self_service(name).require(action, UserName=name)
    user = (await request.load(Kind.USER, name)).record
    return _described(user, await request.entities(Kind.GROUP))


async def _list(request: AdminRequest) -> dict[str, Any]:
    await request.require("ListUsers")
    groups, users = await request.entities(Kind.GROUP), await request.entities(Kind.USER)
    for user in users:
        for action in ("ListAttachedUserPolicies", "ListGroupsForUser"):
            await request.require(action, UserName=user.name)
    return {user.name: _described(user, groups) for user in users}


def _described(user: Entity, groups: Sequence[Entity]) -> dict[str, Any]:
    described = {
        "status": "enabled" if user.has_active_key else "disabled",
        "policyName": ",".join(policy_names(user)),
        "memberOf": [group.name for group in groups if group.entity_id in user.groups],
        "updatedAt": iso_date(user.created),
    }
    return {name: value for name, value in described.items() if value}


ROUTES: Final = (
    Route("PUT", "add-user", "CreateUser", _add, decrypts=True),
    Route("DELETE", "remove-user", "DeleteUser", _remove),
    Route("PUT", "set-user-status", "EnableUser", _set_status),
    Route("GET", "user-info", "GetUser", _info),
    Route("GET", "list-users", "ListUsers", _list, encrypts=True),
)
