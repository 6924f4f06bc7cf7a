"""Routes for service accounts, which `mc` also calls access keys. Their rules are in `iam/access_keys/service_accounts.py`."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime
from functools import partial
from typing import Any, Final, TypeAlias, cast

import msgspec
from msgspec.structs import replace

from objstore.api.minio.request import AdminError, AdminRequest, Route, is_enabled
from objstore.iam.access_keys import service_accounts
from objstore.iam.access_keys.oidc_keys import OidcKeys, subject_of
from objstore.iam.access_keys.service_accounts import (
    KeyChange,
    Owner,
    account_name,
    find_owner,
    ldap_owner,
    require_on_key,
    user_of,
)
from objstore.iam.authorization.permission import require_on_oidc_keys
from objstore.iam.entities.users import new_id, new_secret
from objstore.iam.errors import Denied
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.state.ldap_view import LDAP_ID_PREFIX
from objstore.iam.state.oidc_view import owner_id_of
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, LdapIdentity, OidcSignIn, ServiceAccount
from objstore.model.instant import Instant
from objstore.observability import audit
from objstore.policy.enforceability import listed
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES"]

_EVERYTHING: Final = {"Effect": "Allow", "Action": ["*"], "Resource": ["*"]}


class _Creation(msgspec.Struct, rename="camel"):
    target_user: str | None = None
    access_key: str | None = None
    secret_key: str | None = None
    policy: msgspec.Raw = msgspec.Raw()
    name: str | None = None
    description: str | None = None
    expiration: datetime | None = None
    status: str | None = None


class _Update(msgspec.Struct, rename="camel"):
    """An absent or empty member keeps its value."""

    new_secret_key: str | None = None
    new_policy: msgspec.Raw = msgspec.Raw()
    new_name: str | None = None
    new_description: str | None = None
    new_expiration: datetime | None = None
    new_status: str | None = None


_FindOwner: TypeAlias = Callable[[AdminRequest, str | None, str], Awaitable[Owner]]


async def _load(request: AdminRequest) -> LoadedEntity[ServiceAccount]:
    return await service_accounts.load(request, request.required("accessKey"))


def _change(update: _Update) -> KeyChange:
    policy = bytes(update.new_policy).decode(errors="replace")
    audit.note_parameters({"Status": update.new_status}.get)
    return KeyChange(
        secret=update.new_secret_key or None,
        policy=None if policy in {"", "null"} else policy,
        expires=update.new_expiration,
        label=update.new_name or None,
        description=update.new_description or None,
        is_active=is_enabled(update.new_status) if update.new_status else None,
    )


async def _add(request: AdminRequest, find_owner: _FindOwner = find_owner) -> dict[str, Any]:
    wanted = request.document(_Creation)
    name, secret = wanted.access_key or new_id("AKIA", 16), wanted.secret_key or new_secret()
    audit.note_parameters({"AccessKeyId": name, "Status": wanted.status}.get)
    owner = await find_owner(request, wanted.target_user, "CreateAccessKey")
    settings = _Update(
        None, wanted.policy, wanted.name, wanted.description, wanted.expiration, wanted.status
    )
    record = await service_accounts.create(request, owner, (name, secret), _change(settings))
    return {
        "credentials": {"accessKey": name, "secretKey": secret, "expiration": _expiration(record)}
    }


async def _update(request: AdminRequest) -> None:
    change = _change(request.document(_Update))
    await service_accounts.update(request, await _load(request), change)


async def _delete(request: AdminRequest) -> None:
    await service_accounts.delete(request, await _load(request))


def _expiration(record: ServiceAccount) -> str:
    return iso_date(record.expires or Instant(0))


def _described(request: AdminRequest, record: ServiceAccount) -> dict[str, Any]:
    return {
        "accessKey": record.name,
        "parentUser": user_of(request, record) or account_name(request),
        "accountStatus": "on" if record.keys[0].is_active else "off",
        "impliedPolicy": not record.policy,
        "name": record.label,
        "description": record.description,
        "expiration": _expiration(record),
    }


async def _info(request: AdminRequest) -> dict[str, Any]:
    record = (await _load(request)).record
    await require_on_key(request, "ListAccessKeys", record)
    provider: dict[str, Any] = {"userType": "Service Account", "userProvider": "builtin"}
    if record.owner_id.startswith(LDAP_ID_PREFIX):
        user = request.directory.ldap.identities.get(record.owner_id)
        provider |= {
            "userProvider": "ldap",
            "ldapSpecificInfo": {"username": user and user.username},
        }
        policy = record.policy or _ldap_policy(request, user)
    elif record.oidc is not None:
        about = {
            "configName": "_",
            "userID": subject_of(record.oidc),
            "userIDClaim": "sub",
            "displayName": record.oidc.name,
        }
        provider |= {"userProvider": "openid", "openIDSpecificInfo": about}
        may_read = (
            record.owner_id == owner_id_of(request.call.caller)
            or request.call.caller.identity.is_root
        )
        policy = record.policy or (
            _merged(request.directory.oidc.policies(record.oidc.role_id).items())
            if may_read
            else ""
        )
    else:
        policy = record.policy or await _implied_policy(request, user_of(request, record))
    return {**_described(request, record), "policy": policy, **provider}


async def _implied_policy(request: AdminRequest, user: str | None) -> str:
    """Return the owner's policies as one document, or nothing if the caller may not read them."""
    if user is None:
        return _merged([("", json.dumps({"Statement": _EVERYTHING}))])
    if not await request.as_self_service(user).may("GetUserPolicy", UserName=user):
        return ""
    return _merged(request.directory.policies_of(request.call.account, user))


def _ldap_policy(request: AdminRequest, user: LdapIdentity | None) -> str:
    view = request.directory.ldap
    call = replace(request.call, is_self_service=user == view.of_caller(request.call.caller))
    try:
        request.backend.ldap.require(call, "GetUserPolicy")
    except Denied:
        return ""
    return _merged(() if user is None else view.policies(user))


def _merged(policies: Iterable[tuple[str, str]]) -> str:
    statements = [one for _, text in policies for one in listed(json.loads(text)["Statement"])]
    return json.dumps({"Version": "2012-10-17", "Statement": statements}, indent=1)


async def _by_owner(request: AdminRequest) -> dict[str, list[dict[str, Any]]]:
    found: dict[str, list[dict[str, Any]]] = {}
    for record, _ in await request.directory.list_service_accounts(request.call.account):
        found.setdefault(record.owner_id, []).append(_described(request, record))
    return found


async def _list(request: AdminRequest) -> dict[str, Any]:
    owner = await find_owner(request, request.optional("user"), "ListAccessKeys")
    return {"accounts": (await _by_owner(request)).get(owner.user_id, [])}


async def _list_by_user(request: AdminRequest) -> dict[str, Any]:
    """List the service accounts of several users. Temporary credentials are not stored, so they cannot be listed."""
    names, wanted = list(request.query.get("users", [""])), _list_type(request)
    if request.optional("all") == "true":
        await request.named("ListUsers").require("ListUsers")
        names = [user.name for user in await request.entities(Kind.USER)]
        names += [""] if request.call.caller.principal.is_account else []
    owners = [await find_owner(request, name, "ListAccessKeys") for name in names]
    if request.optional("all") == "true" and (
        keys := await OidcKeys(request.directory).named(request.call, "*")
    ):
        require_on_oidc_keys(request.call, "ListAccessKeys", is_own=False)
        owners += [Owner(one.owner, one.owner_id) for one, _ in keys]
    found = {} if wanted == "users-only" else await _by_owner(request)
    by_name: dict[str, list[dict[str, Any]]] = {}
    for owner in dict.fromkeys(owners):
        name = owner.name if owner.user_id else account_name(request)
        by_name.setdefault(name, []).extend(found.get(owner.user_id, ()))
    return {
        name: {"serviceAccounts": keys or None, "stsKeys": None} for name, keys in by_name.items()
    }


async def _list_ldap(request: AdminRequest) -> dict[str, Any]:
    owner = await ldap_owner(request, request.optional("userDN"), "ListAccessKeys")
    found = {} if request.optional("listType") == "sts-only" else await _by_owner(request)
    return {"serviceAccounts": found.get(owner.user_id), "stsKeys": None}


async def _list_ldap_by_user(request: AdminRequest) -> dict[str, Any]:
    """List the service accounts of several LDAP users; with `all`, of those who have signed in or own keys."""
    wanted = _list_type(request)
    if request.optional("all") == "true":
        request.backend.ldap.require(request.named("ListUsers").call, "ListUsers")
        request.backend.ldap.require(request.call, "ListAccessKeys")
        users = request.directory.ldap.identities.values()
        owners = [Owner(user.dn, user.identity_id) for user in users]
    else:
        names = request.query.get("userDNs", [""])
        owners = [await ldap_owner(request, name, "ListAccessKeys") for name in names]
    found = {} if wanted == "users-only" else await _by_owner(request)
    return {
        one.name: {"serviceAccounts": found.get(one.user_id), "stsKeys": None} for one in owners
    }


async def _list_oidc(request: AdminRequest) -> list[dict[str, Any]]:
    """List the keys of OIDC users. Providers have no names here, so all appear as the default one."""
    names, call = (
        [OIDC_NAME_PREFIX + name for name in request.query.get("users", ())] or [""],
        request.call,
    )
    users: dict[str, dict[str, Any]] = {}
    wanted = _list_type(request)
    for name in ["*"] if request.optional("all") == "true" else names:
        require_on_oidc_keys(call, "ListAccessKeys", is_own=bool(owner_id_of(call.caller, name)))
        for record, _ in await OidcKeys(request.directory).named(call, name):
            oidc = cast("OidcSignIn", record.oidc)
            about = {
                "minioAccessKey": record.owner,
                "ID": subject_of(oidc),
                "readableName": oidc.name,
                "stsKeys": None,
            }
            keys = users.setdefault(record.owner_id, about).setdefault("serviceAccounts", [])
            keys += [] if wanted == "users-only" else [_described(request, record)]
    return [{"configName": "_", "users": list(users.values())}]


def _list_type(request: AdminRequest) -> str:
    if (wanted := request.optional("listType")) == "sts-only":
        raise AdminError(501, "NotImplemented", "Listing temporary credentials is not implemented.")
    return wanted


ROUTES: Final = (
    Route(
        "GET", "idp/openid/list-access-keys-bulk", "ListServiceAccounts", _list_oidc, encrypts=True
    ),
    Route(
        "PUT",
        "idp/ldap/add-service-account",
        "CreateServiceAccount",
        partial(_add, find_owner=ldap_owner),
        decrypts=True,
        encrypts=True,
    ),
    Route("GET", "idp/ldap/list-access-keys", "ListServiceAccounts", _list_ldap, encrypts=True),
    Route(
        "GET",
        "idp/ldap/list-access-keys-bulk",
        "ListServiceAccounts",
        _list_ldap_by_user,
        encrypts=True,
    ),
    Route("PUT", "add-service-account", "CreateServiceAccount", _add, decrypts=True, encrypts=True),
    Route(
        "POST", "update-service-account", "UpdateServiceAccount", _update, decrypts=True, status=204
    ),
    Route("DELETE", "delete-service-account", "RemoveServiceAccount", _delete, status=204),
    Route("GET", "info-service-account", "ListServiceAccounts", _info, encrypts=True),
    Route("GET", "info-access-key", "ListServiceAccounts", _info, encrypts=True),
    Route("GET", "list-service-accounts", "ListServiceAccounts", _list, encrypts=True),
    Route("GET", "list-access-keys-bulk", "ListServiceAccounts", _list_by_user, encrypts=True),
)
