"""Routes for service accounts, which `mc` also calls access keys. They are authorized like the access keys of their owner."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias, cast

import msgspec
from msgspec.structs import replace

from objstore.api.minio.request import AdminError, AdminRequest, Route, is_enabled, not_found
from objstore.iam.errors import Denied, EntityAlreadyExists, LimitExceeded, ValidationError
from objstore.iam.ldap_view import LDAP_ID_PREFIX
from objstore.iam.lookup import own_user_name
from objstore.iam.managed import managed_policy_text
from objstore.iam.oidc_keys import OidcKeys, subject_of
from objstore.iam.oidc_view import owner_id_of
from objstore.iam.owner_guard import protect_owner
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.permission import require_on, require_on_oidc_keys
from objstore.iam.record_store import LoadedEntity
from objstore.iam.records import Kind, LdapIdentity, OidcSignIn, ServiceAccount
from objstore.iam.resources import Resource
from objstore.iam.users import chosen_key, new_id, new_secret, with_secret, with_status
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.observability import audit
from objstore.policy.enforceability import listed
from objstore.policy.minio import from_minio
from objstore.s3.dates import iso_date

__all__ = ["ROUTES"]

_PER_OWNER_MAX: Final = 1000
_LABEL_CHARACTERS_MAX: Final = 256
_OIDC_NAME_CHARACTERS: Final = 43
_ONLY_ITS_USER: Final = "Access Denied. Only its OIDC user can change the secret, policy or expiry. Remove the key instead."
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


class _Owner(NamedTuple):
    """A user, or the account itself if `user_id` is empty."""

    name: str
    user_id: str

    @property
    def is_local_user(self) -> bool:
        return bool(self.user_id) and not self.user_id.startswith((LDAP_ID_PREFIX, "oidc/"))


_FindOwner: TypeAlias = Callable[[AdminRequest, str | None, str], Awaitable[_Owner]]


def _account_name(request: AdminRequest) -> str:
    """Return the name under which a calling account knows itself: its access key in the settings, or else its name."""
    name = request.call.caller.identity.name
    fixed = request.directory.fixed_account(name)
    return name if fixed is None else fixed.identity.access_key


async def _require(request: AdminRequest, action: str, user: str | None) -> None:
    """Authorize an action on the keys of a user, or of the account itself for None."""
    if user is not None:
        await request.require(action, UserName=user)
        return
    arn = f"arn:aws:iam::{request.call.account_id}:root"
    require_on(request.call, f"iam:{action}", Resource(arn, arn))
    if not request.call.caller.principal.is_account:
        raise Denied("Only the account itself can manage its own service accounts.")
    await protect_owner(request.call, request.directory, action, Resource(arn, arn))


async def _owner(request: AdminRequest, name: str | None, action: str) -> _Owner:
    """Authorize an action on the service accounts of the named owner, by default the caller."""
    caller = request.call.caller
    if oidc := await _oidc_owner(request, name or "", action):
        return oidc
    is_own = not name or name == caller.identity.access_key
    if (is_own and request.directory.ldap.of_caller(caller)) or await request.is_ldap_dn(
        Kind.USER, name or ""
    ):
        return await _ldap_owner(request, name, action)
    own_names = {_account_name(request), caller.identity.access_key}
    is_own_account = caller.principal.is_account and name in own_names
    user = None if is_own_account else name or own_user_name(request.call)
    await _require(request.as_self_service(user or ""), action, user)
    if user is None:
        return _Owner(caller.identity.name, "")
    return _Owner(user, (await request.load(Kind.USER, user)).record.entity_id)


async def _oidc_owner(request: AdminRequest, name: str, action: str) -> _Owner | None:
    """Do the same if the name is an OIDC user's: the caller, or the `parentUser` of a key."""
    call = request.call
    if own := owner_id_of(call.caller, name):
        require_on_oidc_keys(call, action, is_own=True)
        return _Owner(call.caller.facts["aws:username"][0], own)
    if name.startswith(OIDC_NAME_PREFIX):  # Several users can have one name.
        require_on_oidc_keys(call, action, is_own=False)
        raise ValidationError(
            "To list an OIDC user's keys by name, use `mc idp openid accesskey ls`."
        )
    if len(name) == _OIDC_NAME_CHARACTERS:
        for record, _ in await OidcKeys(request.directory).named(call, name):
            if record.owner == name:
                require_on_oidc_keys(call, action, is_own=False)
                return _Owner(name, record.owner_id)
    return None


async def _ldap_owner(request: AdminRequest, name: str | None, action: str) -> _Owner:
    """Do the same for an LDAP user, by name or DN. Before another user gets a key, it is looked up again."""
    view, ldap, caller = request.directory.ldap, request.backend.ldap, request.call.caller
    own = view.of_caller(caller)
    user = view.named(name) if name and name != caller.identity.access_key else own
    is_own = own is not None and user == own
    ldap.require_on_keys(request.call, action, is_own=is_own)
    if not name and own is None:
        raise ValidationError("Name the LDAP user: the caller is not one.")
    if name and not is_own and (user is None or action == "CreateAccessKey"):
        found = await ldap.users.find(name)
        if found is not None and action != "CreateAccessKey":
            return _Owner(found.dn, LDAP_ID_PREFIX)  # It has no record, and so no keys.
        user = None if found is None else await ldap.users.admit(found)
        if own is not None and user is not None and user.identity_id == own.identity_id:
            # The directory accepts more spellings of a name than the view does.
            ldap.require_on_keys(request.call, action, is_own=True)
    if user is None:
        raise not_found(Kind.USER, name or "")
    return _Owner(user.dn, user.identity_id)


async def _require_on_key(request: AdminRequest, action: str, record: ServiceAccount) -> None:
    """Authorize an action on an existing service account."""
    if record.oidc is not None:
        require_on_oidc_keys(
            request.call, action, is_own=record.owner_id == owner_id_of(request.call.caller)
        )
        return
    if record.owner_id.startswith(LDAP_ID_PREFIX):
        is_own = record.owner_id == request.call.caller.facts["aws:userid"][0]
        request.backend.ldap.require_on_keys(request.call, action, is_own=is_own)
        return
    user = _user_of(request, record)
    needs_allow = action in {"CreateAccessKey", "UpdateAccessKey"}
    await _require(request if needs_allow else request.as_self_service(user or ""), action, user)


def _user_of(request: AdminRequest, record: ServiceAccount) -> str | None:
    """Return the owner's current name, or None for the account itself."""
    if not record.owner_id:
        return None
    user = request.directory.entity_with(record.owner_id)
    return record.owner if user is None else user.name


async def _load(request: AdminRequest) -> LoadedEntity[ServiceAccount]:
    name = request.required("accessKey")
    audit.note_parameters({"AccessKeyId": name}.get)
    held = await request.directory.load_service_account(request.call.account, name)
    if held is None or held.record.name != name:
        message = "The specified service account is not found."
        raise AdminError(404, "XMinioInvalidIAMCredentials", message)
    return held


async def _add(request: AdminRequest, find_owner: _FindOwner = _owner) -> dict[str, Any]:
    wanted, directory, call = request.document(_Creation), request.directory, request.call
    name, secret = wanted.access_key or new_id("AKIA", 16), wanted.secret_key or new_secret()
    audit.note_parameters({"AccessKeyId": name, "Status": wanted.status}.get)
    owner = await find_owner(request, wanted.target_user, "CreateAccessKey")
    if (
        owner.is_local_user
        and not (await request.load(Kind.USER, owner.name)).record.has_active_key
    ):
        raise _not_allowed(f"The user {owner.name} is disabled: it has no active access key.")
    present = [one.record for one in await directory.list_service_accounts(call.account)]
    if sum(one.owner_id == owner.user_id for one in present) >= _PER_OWNER_MAX:
        raise LimitExceeded(f"A user can have at most {_PER_OWNER_MAX} service accounts.")
    taken = _not_allowed(f"The service account access key is already taken: {name}")
    if any(one.name.lower() == name.lower() for one in present):
        raise taken
    try:
        key = chosen_key(directory, name, secret, call.now)
    except EntityAlreadyExists as error:
        raise taken from error
    if wanted.policy and _is_empty(bytes(wanted.policy).decode(errors="replace")):
        raise ValidationError(
            "The policy has no statements. Omit it to grant all permissions of the user."
        )
    settings = _Update(
        None, wanted.policy, wanted.name, wanted.description, wanted.expiration, wanted.status
    )
    record = ServiceAccount(name, call.now, owner.name, owner.user_id, (key,))
    record = _updated(request, record, settings)
    record = await OidcKeys(directory).save(call, record, 0)
    return {
        "credentials": {"accessKey": name, "secretKey": secret, "expiration": _expiration(record)}
    }


def _not_allowed(message: str) -> AdminError:
    return AdminError(400, "XMinioIAMServiceAccountNotAllowed", message)


async def _update(request: AdminRequest) -> None:
    change, (record, revision) = request.document(_Update), await _load(request)
    audit.note_parameters({"Status": change.new_status}.get)
    await _require_on_key(request, "UpdateAccessKey", record)
    if is_new := bool(change.new_secret_key or change.new_policy or change.new_expiration):
        if record.oidc and record.owner_id != owner_id_of(request.call.caller):
            raise AdminError(403, "AccessDenied", _ONLY_ITS_USER)
        await _require_on_key(request, "CreateAccessKey", record)  # the result amounts to a new key
    changed = _updated(request, record, change)
    grants = is_new or (changed.keys[0].is_active and not record.keys[0].is_active)
    await OidcKeys(request.directory).save(request.call, changed, revision, grants=grants)


def _updated(request: AdminRequest, record: ServiceAccount, change: _Update) -> ServiceAccount:
    key = record.keys[0]
    if change.new_secret_key:
        key = with_secret(request.directory, key, change.new_secret_key)
    if change.new_status:
        key = with_status(request.directory, key, is_active=is_enabled(change.new_status))
    if change.new_policy and bytes(change.new_policy) != b"null":
        record = replace(record, policy=_session_policy(request, bytes(change.new_policy)))
    if change.new_expiration is not None:
        record = replace(record, expires=_expiry(change.new_expiration, request.call.now))
    label, description = (
        change.new_name or record.label,
        change.new_description or record.description,
    )
    if max(len(label), len(description)) > _LABEL_CHARACTERS_MAX:
        raise ValidationError(
            f"A name or description can have at most {_LABEL_CHARACTERS_MAX} characters."
        )
    return replace(record, keys=(key,), label=label, description=description)


def _session_policy(request: AdminRequest, written: bytes) -> str:
    """Validate a policy. As on MinIO, an update to one without statements removes the limit."""
    text = written.decode(errors="replace")
    if _is_empty(text):
        return ""
    return managed_policy_text(request.with_parameters(PolicyDocument=from_minio(text)))


def _is_empty(text: str) -> bool:
    try:
        document = json.loads(text)
    except (ValueError, RecursionError):
        return False
    return (
        isinstance(document, dict)
        and document.keys() <= {"Version", "Statement"}
        and not document.get("Statement")
    )


def _expiry(moment: datetime, now: Instant) -> Instant | None:
    """MinIO's clients send the year 1970 or 1 for "never"."""
    expires = int(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()) * MS_PER_SECOND
    if expires == 0 or moment.year == 1:
        return None
    if expires <= now or moment.year >= datetime.max.year:  # noqa: DTZ901 - only its year
        raise ValidationError("The expiration must be in the future, and before the year 9999.")
    return Instant(expires)


def _expiration(record: ServiceAccount) -> str:
    return iso_date(record.expires or Instant(0))


async def _delete(request: AdminRequest) -> None:
    record, revision = await _load(request)
    await _require_on_key(request, "DeleteAccessKey", record)
    await request.directory.remove(
        request.call.account, Kind.SERVICE_ACCOUNT, record.name, revision
    )


def _described(request: AdminRequest, record: ServiceAccount) -> dict[str, Any]:
    return {
        "accessKey": record.name,
        "parentUser": _user_of(request, record) or _account_name(request),
        "accountStatus": "on" if record.keys[0].is_active else "off",
        "impliedPolicy": not record.policy,
        "name": record.label,
        "description": record.description,
        "expiration": _expiration(record),
    }


async def _info(request: AdminRequest) -> dict[str, Any]:
    record = (await _load(request)).record
    await _require_on_key(request, "ListAccessKeys", record)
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
        policy = record.policy or await _implied_policy(request, _user_of(request, record))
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
    owner = await _owner(request, request.optional("user"), "ListAccessKeys")
    return {"accounts": (await _by_owner(request)).get(owner.user_id, [])}


async def _list_by_user(request: AdminRequest) -> dict[str, Any]:
    """List the service accounts of several users. Temporary credentials are not stored, so they cannot be listed."""
    names, wanted = list(request.query.get("users", [""])), _list_type(request)
    if request.optional("all") == "true":
        await request.named("ListUsers").require("ListUsers")
        names = [user.name for user in await request.entities(Kind.USER)]
        names += [""] if request.call.caller.principal.is_account else []
    owners = [await _owner(request, name, "ListAccessKeys") for name in names]
    if request.optional("all") == "true" and (
        keys := await OidcKeys(request.directory).named(request.call, "*")
    ):
        require_on_oidc_keys(request.call, "ListAccessKeys", is_own=False)
        owners += [_Owner(one.owner, one.owner_id) for one, _ in keys]
    found = {} if wanted == "users-only" else await _by_owner(request)
    by_name: dict[str, list[dict[str, Any]]] = {}
    for owner in dict.fromkeys(owners):
        name = owner.name if owner.user_id else _account_name(request)
        by_name.setdefault(name, []).extend(found.get(owner.user_id, ()))
    return {
        name: {"serviceAccounts": keys or None, "stsKeys": None} for name, keys in by_name.items()
    }


async def _list_ldap(request: AdminRequest) -> dict[str, Any]:
    owner = await _ldap_owner(request, request.optional("userDN"), "ListAccessKeys")
    found = {} if request.optional("listType") == "sts-only" else await _by_owner(request)
    return {"serviceAccounts": found.get(owner.user_id), "stsKeys": None}


async def _list_ldap_by_user(request: AdminRequest) -> dict[str, Any]:
    """List the service accounts of several LDAP users; with `all`, of those who have signed in or own keys."""
    wanted = _list_type(request)
    if request.optional("all") == "true":
        request.backend.ldap.require(request.named("ListUsers").call, "ListUsers")
        request.backend.ldap.require(request.call, "ListAccessKeys")
        users = request.directory.ldap.identities.values()
        owners = [_Owner(user.dn, user.identity_id) for user in users]
    else:
        names = request.query.get("userDNs", [""])
        owners = [await _ldap_owner(request, name, "ListAccessKeys") for name in names]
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
        partial(_add, find_owner=_ldap_owner),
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
