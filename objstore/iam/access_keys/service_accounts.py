"""The rules for service accounts, shared by `mc` and the console. They are authorized like the access keys of their owner."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.iam.access_keys.oidc_keys import OidcKeys
from objstore.iam.authorization.owner_guard import protect_owner
from objstore.iam.authorization.permission import require_on, require_on_oidc_keys
from objstore.iam.authorization.resources import Resource
from objstore.iam.entities.managed_policies import managed_policy_text
from objstore.iam.entities.users import chosen_key, with_secret, with_status
from objstore.iam.errors import Denied, EntityAlreadyExists, LimitExceeded, ValidationError
from objstore.iam.lookup import own_user_name
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.request import AdminError, IamRequest, not_found
from objstore.iam.state.ldap_view import LDAP_ID_PREFIX
from objstore.iam.state.oidc_view import owner_id_of
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, ServiceAccount
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.observability import audit
from objstore.policy.minio import from_minio

__all__ = [
    "KeyChange",
    "Owner",
    "account_name",
    "create",
    "delete",
    "find_owner",
    "is_empty",
    "ldap_owner",
    "load",
    "local_owner",
    "require_enabled",
    "require_on_key",
    "require_to_replace",
    "update",
    "user_of",
]

_PER_OWNER_MAX: Final = 1000
_LABEL_CHARACTERS_MAX: Final = 256
_OIDC_NAME_CHARACTERS: Final = 43
_ONLY_ITS_USER: Final = "Access Denied. Only its OIDC user can change the secret, policy or expiry. Remove the key instead."


class KeyChange(NamedTuple):
    """None keeps a value."""

    secret: str | None = None
    policy: str | None = None
    expires: datetime | None = None
    label: str | None = None
    description: str | None = None
    is_active: bool | None = None


class Owner(NamedTuple):
    """A user, or the account itself if `user_id` is empty."""

    name: str
    user_id: str

    @property
    def is_local_user(self) -> bool:
        return bool(self.user_id) and not self.user_id.startswith((LDAP_ID_PREFIX, "oidc/"))


def account_name(request: IamRequest) -> str:
    """Return the name under which a calling account knows itself: its access key in the settings, or else its name."""
    name = request.call.caller.identity.name
    fixed = request.directory.fixed_account(name)
    return name if fixed is None else fixed.identity.access_key


async def _require(request: IamRequest, action: str, user: str | None) -> None:
    """Authorize an action on the keys of a user, or of the account itself for None."""
    if user is not None:
        await request.require(action, UserName=user)
        return
    arn = f"arn:aws:iam::{request.call.account_id}:root"
    require_on(request.call, f"iam:{action}", Resource(arn, arn))
    if not request.call.caller.principal.is_account:
        raise Denied("Only the account itself can manage its own service accounts.")
    await protect_owner(request.call, request.directory, action, Resource(arn, arn))


async def find_owner(request: IamRequest, name: str | None, action: str) -> Owner:
    """Authorize an action on the service accounts of the named owner, by default the caller."""
    caller = request.call.caller
    if oidc := await _oidc_owner(request, name or "", action):
        return oidc
    is_own = not name or name == caller.identity.access_key
    if (is_own and request.directory.ldap.of_caller(caller)) or await request.is_ldap_dn(
        Kind.USER, name or ""
    ):
        return await ldap_owner(request, name, action)
    own_names = {account_name(request), caller.identity.access_key}
    is_own_account = caller.principal.is_account and name in own_names
    user = None if is_own_account else name or own_user_name(request.call)
    return await local_owner(request, user, action)


async def local_owner(request: IamRequest, user: str | None, action: str) -> Owner:
    """Do the same for an IAM user, or for the account itself."""
    await _require(request.as_self_service(user or ""), action, user)
    if user is None:
        return Owner(request.call.caller.identity.name, "")
    return Owner(user, (await request.load(Kind.USER, user)).record.entity_id)


async def _oidc_owner(request: IamRequest, name: str, action: str) -> Owner | None:
    """Do the same if the name is an OIDC user's: the caller, or the `parentUser` of a key."""
    call = request.call
    if own := owner_id_of(call.caller, name):
        require_on_oidc_keys(call, action, is_own=True)
        return Owner(call.caller.facts["aws:username"][0], own)
    if name.startswith(OIDC_NAME_PREFIX):  # Several users can have one name.
        require_on_oidc_keys(call, action, is_own=False)
        raise ValidationError(
            "To list an OIDC user's keys by name, use `mc idp openid accesskey ls`."
        )
    if len(name) == _OIDC_NAME_CHARACTERS:
        for record, _ in await OidcKeys(request.directory).named(call, name):
            if record.owner == name:
                require_on_oidc_keys(call, action, is_own=False)
                return Owner(name, record.owner_id)
    return None


async def ldap_owner(request: IamRequest, name: str | None, action: str) -> Owner:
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
            return Owner(found.dn, LDAP_ID_PREFIX)  # It has no record, and so no keys.
        user = None if found is None else await ldap.users.admit(found)
        if own is not None and user is not None and user.identity_id == own.identity_id:
            # The directory accepts more spellings of a name than the view does.
            ldap.require_on_keys(request.call, action, is_own=True)
    if user is None:
        raise not_found(Kind.USER, name or "")
    return Owner(user.dn, user.identity_id)


async def require_on_key(request: IamRequest, action: str, record: ServiceAccount) -> None:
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
    user = user_of(request, record)
    needs_allow = action in {"CreateAccessKey", "UpdateAccessKey"}
    await _require(request if needs_allow else request.as_self_service(user or ""), action, user)


def user_of(request: IamRequest, record: ServiceAccount) -> str | None:
    """Return the owner's current name, or None for the account itself."""
    if not record.owner_id:
        return None
    user = request.directory.entity_with(record.owner_id)
    return record.owner if user is None else user.name


async def load(request: IamRequest, name: str) -> LoadedEntity[ServiceAccount]:
    audit.note_parameters({"AccessKeyId": name}.get)
    held = await request.directory.load_service_account(request.call.account, name)
    if held is None or held.record.name != name:
        message = "The specified service account is not found."
        raise AdminError(404, "XMinioInvalidIAMCredentials", message)
    return held


async def require_enabled(request: IamRequest, owner: Owner) -> None:
    """Raise `AdminError` for a user whose service accounts would not work."""
    if (
        owner.is_local_user
        and not (await request.load(Kind.USER, owner.name)).record.has_active_key
    ):
        raise _not_allowed(f"The user {owner.name} is disabled: it has no active access key.")


async def create(
    request: IamRequest, owner: Owner, pair: tuple[str, str], settings: KeyChange
) -> ServiceAccount:
    """Create a service account with this access key and secret. Finding `owner` for `CreateAccessKey` authorizes it."""
    (name, secret), directory, call = pair, request.directory, request.call
    await require_enabled(request, owner)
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
    if settings.policy is not None and is_empty(settings.policy):
        raise ValidationError(
            "The policy has no statements. Omit it to grant all permissions of the user."
        )
    record = ServiceAccount(name, call.now, owner.name, owner.user_id, (key,))
    return await OidcKeys(directory).save(call, _updated(request, record, settings), 0)


def _not_allowed(message: str) -> AdminError:
    return AdminError(400, "XMinioIAMServiceAccountNotAllowed", message)


async def require_to_replace(request: IamRequest, record: ServiceAccount) -> None:
    """Authorize another secret, policy or expiry. The result amounts to a new key."""
    if record.oidc and record.owner_id != owner_id_of(request.call.caller):
        raise AdminError(403, "AccessDenied", _ONLY_ITS_USER)
    await require_on_key(request, "CreateAccessKey", record)


async def update(
    request: IamRequest, held: LoadedEntity[ServiceAccount], change: KeyChange
) -> None:
    record, revision = held
    await require_on_key(request, "UpdateAccessKey", record)
    if is_new := (change.secret, change.policy, change.expires) != (None, None, None):
        await require_to_replace(request, record)
    changed = _updated(request, record, change)
    grants = is_new or (changed.keys[0].is_active and not record.keys[0].is_active)
    await OidcKeys(request.directory).save(request.call, changed, revision, grants=grants)


async def delete(request: IamRequest, held: LoadedEntity[ServiceAccount]) -> None:
    record, revision = held
    await require_on_key(request, "DeleteAccessKey", record)
    await request.directory.remove(
        request.call.account, Kind.SERVICE_ACCOUNT, record.name, revision
    )


def _updated(request: IamRequest, record: ServiceAccount, change: KeyChange) -> ServiceAccount:
    key = record.keys[0]
    if change.secret is not None:
        key = with_secret(request.directory, key, change.secret)
    if change.is_active is not None:
        key = with_status(request.directory, key, is_active=change.is_active)
    if change.policy is not None:
        record = replace(record, policy=_session_policy(request, change.policy))
    if change.expires is not None:
        record = replace(record, expires=_expiry(change.expires, request.call.now))
    label = record.label if change.label is None else change.label
    description = record.description if change.description is None else change.description
    if max(len(label), len(description)) > _LABEL_CHARACTERS_MAX:
        raise ValidationError(
            f"A name or description can have at most {_LABEL_CHARACTERS_MAX} characters."
        )
    return replace(record, keys=(key,), label=label, description=description)


def _session_policy(request: IamRequest, text: str) -> str:
    """Validate a policy. As on MinIO, an update to one without statements removes the limit."""
    if is_empty(text):
        return ""
    return managed_policy_text(request.with_parameters(PolicyDocument=from_minio(text)))


def is_empty(text: str) -> bool:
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
