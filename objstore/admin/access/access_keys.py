"""Admin API operations for access keys and passwords. They allow what `mc` allows; IAM keys are changed through `iam/`."""

from __future__ import annotations

import hmac
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Literal

import msgspec

from objstore.admin.access.key_listing import FoundKey, KeyListing, ShownKey, require_on_iam_keys
from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.permissions import passes
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.keys import SETUP_KEY
from objstore.cluster.control.store import ControlStore
from objstore.iam.access_keys import service_accounts
from objstore.iam.access_keys.service_accounts import KeyChange, Owner, find_owner, local_owner
from objstore.iam.entities.users import KEYS_MAX, new_id, new_secret, with_secret
from objstore.iam.errors import Denied, InvalidSecretKey, ValidationError
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.lookup import own_user_name
from objstore.iam.request import IamRequest
from objstore.iam.state.directory import Directory
from objstore.iam.state.oidc_view import owner_id_of
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import AccessKey, Entity, Kind
from objstore.observability import audit
from objstore.service.access.identities import Identities
from objstore.setup.ledger import decode_run

__all__ = ["AccessKeysApi"]


class KeysAsked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whose keys to list: by default the caller's."""

    user: str = ""
    """The name of an IAM user."""
    is_all: bool = False
    """All keys that the caller may list. Requires `iam:ListUsers`."""
    find: str = ""
    """A part of the access key, the owner, the name or the description."""
    after: str = ""
    limit: Annotated[int, msgspec.Meta(ge=1, le=200)] = 100


class ShownKeys(msgspec.Struct, frozen=True, kw_only=True):
    """A page of keys, in the order of their IDs."""

    keys: list[ShownKey]
    total: int
    """The number of keys on all pages."""
    active: int
    """How many of them work."""
    is_partial: bool
    """The caller may list only some kinds or owners of keys."""
    next: str | None


class KeyOwner(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An IAM user, or by default the caller."""

    user: str = ""


class KeyOptions(msgspec.Struct, frozen=True, kw_only=True):
    """What the caller can do for an owner of keys."""

    has_keys: bool
    """False for the session of an IAM role."""
    may_create_service_account: bool
    may_create_iam_key: bool
    has_all_iam_keys: bool
    """Only the limit of two keys prevents another one."""
    may_change_password: bool
    lifetime_s_max: int | None
    """Set if new keys must expire."""


class KeySettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An absent member keeps its value."""

    name: str | None = None
    description: str | None = None
    expires: datetime | None = None
    """The start of 1970 means never."""
    policy: str | None = None
    """Limits the owner's permissions. An empty string removes the limit."""
    status: Literal["active", "inactive"] | None = None

    def change(self) -> KeyChange:
        audit.note_parameters({"Status": self.status}.get)
        return KeyChange(
            policy=self.policy,
            expires=self.expires,
            label=self.name,
            description=self.description,
            is_active=None if self.status is None else self.status == "active",
        )


class NewServiceAccount(KeySettings, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A service account for an IAM user, or by default for the caller."""

    user: str = ""


class ServiceAccountChange(KeySettings, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An absent member keeps its value."""

    access_key: str


class ServiceAccountName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A service account."""

    access_key: str


class NewCredentials(msgspec.Struct, frozen=True):
    """The secret key is returned only once."""

    access_key: str
    secret_key: str


class PasswordChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The secret of the access key that is the caller's user name."""

    current: str = ""
    new: str = ""


@dataclass(frozen=True)
class AccessKeysApi:
    """The handlers of `access-keys`, `service-accounts` and `password`."""

    directory: Directory
    ldap: LdapAccess
    identities: Identities
    control: ControlStore

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="access-keys",
            summary="List the access keys of every kind, of one owner or of all.",
            serve=self._list,
        )
        yield Operation(
            method="GET",
            path="access-keys/options",
            summary="Check which keys the caller can create, and whether it can change its password.",
            serve=self._options,
        )
        yield Operation(
            method="POST",
            path="service-accounts",
            summary="Create a service account.",
            serve=self._create,
        )
        yield Operation(
            method="PUT",
            path="service-accounts",
            summary="Change the name, description, expiry, policy or status of a service account.",
            serve=self._update,
        )
        yield Operation(
            method="DELETE",
            path="service-accounts",
            summary="Delete a service account.",
            serve=self._delete,
        )
        yield Operation(
            method="PUT",
            path="password",
            summary="Change the caller's password. This ends the sessions and share links that were made with it.",
            serve=self._change_password,
        )

    async def _list(self, principal: AdminPrincipal, asked: KeysAsked) -> ShownKeys:
        request = IamRequest(self, principal.to_iam())
        runs = [decode_run(item) for item in await self.control.list(SETUP_KEY)]
        listing = KeyListing(request, self.identities.fixed(), runs[0].owned if runs else {})
        if asked.is_all:
            await request.named("ListUsers").require("ListUsers")
            is_root = principal.caller.identity.is_root
            found = [
                one for one in listing.find_all() if is_root or one.account == request.call.account
            ]
        else:
            owner = request.call.account, await _listed_owner(request, asked.user)
            found = [one for one in listing.find_all() if (one.account, one.owner_id) == owner]
        visible = [one for one in found if await listing.may("ListAccessKeys", one)]
        matches = [one for one in visible if one.matches(asked.find)]
        left = sorted((one for one in matches if one.access_key > asked.after), key=_id_of)
        page = left[: asked.limit]
        return ShownKeys(
            keys=[await listing.shown(one) for one in page],
            total=len(matches),
            active=sum(listing.status(one) == "active" for one in matches),
            is_partial=len(visible) < len(found),
            next=page[-1].access_key if len(left) > len(page) else None,
        )

    async def _options(self, principal: AdminPrincipal, asked: KeyOwner) -> KeyOptions:
        request, caller = IamRequest(self, principal.to_iam()), principal.caller
        is_oidc = not asked.user and bool(owner_id_of(caller))
        is_local = _is_local(request, asked.user)
        user = asked.user or own_user_name(request.call)
        may_create = is_local and await passes(
            require_on_iam_keys(request, "CreateAccessKey", user)
        )
        has_room = may_create and len(await _iam_keys(request, user)) < KEYS_MAX
        return KeyOptions(
            has_keys=is_local or is_oidc or self.directory.ldap.of_caller(caller) is not None,
            may_create_service_account=await passes(_new_owner(request, asked.user)),
            may_create_iam_key=has_room,
            has_all_iam_keys=may_create and not has_room,
            may_change_password=asked.user in {"", own_user_name(request.call)}
            and await passes(_password_key(request)),
            lifetime_s_max=int(self.directory.oidc.key_s_max) if is_oidc else None,
        )

    async def _create(self, principal: AdminPrincipal, wanted: NewServiceAccount) -> NewCredentials:
        request, pair = IamRequest(self, principal.to_iam()), (new_id("AKIA", 16), new_secret())
        audit.note_parameters({"AccessKeyId": pair[0]}.get)
        owner = await _new_owner(request, wanted.user)
        settings = wanted.change()._replace(policy=wanted.policy or None)
        await service_accounts.create(request, owner, pair, settings)
        return NewCredentials(*pair)

    async def _update(self, principal: AdminPrincipal, wanted: ServiceAccountChange) -> Nothing:
        request = IamRequest(self, principal.to_iam()).named("UpdateServiceAccount")
        held = await service_accounts.load(request, wanted.access_key)
        await service_accounts.update(request, held, _removing_policy(wanted.change()))
        return Nothing()

    async def _delete(self, principal: AdminPrincipal, wanted: ServiceAccountName) -> Nothing:
        request = IamRequest(self, principal.to_iam()).named("RemoveServiceAccount")
        await service_accounts.delete(
            request, await service_accounts.load(request, wanted.access_key)
        )
        return Nothing()

    async def _change_password(self, principal: AdminPrincipal, change: PasswordChange) -> Nothing:
        request = IamRequest(self, principal.to_iam())
        held, key = await _password_key(request)
        current = self.directory.unsealed(key) or ""
        if not hmac.compare_digest(current.encode(), change.current.encode(errors="replace")):
            raise ConsoleError(403, "WrongPassword", "The current password is incorrect.")
        if change.new != change.new.strip():  # The sign-in form removes such spaces.
            raise InvalidSecretKey("A password cannot start or end with a space.")
        changed = with_secret(self.directory, key, change.new)
        keys = tuple(changed if one is key else one for one in held.record.keys)
        await request.save(Kind.USER, held, keys=keys)
        return Nothing()


def _id_of(found: FoundKey) -> str:
    return found.access_key


def _removing_policy(change: KeyChange) -> KeyChange:
    """Only an empty string removes the limit. A policy without statements looks as if it allowed nothing."""
    if change.policy and service_accounts.is_empty(change.policy):
        raise ValidationError("The policy has no statements.")
    return change._replace(policy="{}") if change.policy == "" else change


def _is_local(request: IamRequest, user: str) -> bool:
    """Tell whether the owner is an IAM user or an account, which are the only ones that have IAM keys."""
    caller = request.call.caller
    is_user = own_user_name(request.call) and not request.directory.ldap.of_caller(caller)
    return bool(user or is_user or caller.principal.is_account)


async def _owner(request: IamRequest, user: str, action: str) -> Owner:
    """Unlike in `mc`, a name always means an IAM user, even if it is also the access key of the account."""
    return await (local_owner(request, user, action) if user else find_owner(request, None, action))


async def _new_owner(request: IamRequest, user: str) -> Owner:
    owner = await _owner(request.named("CreateServiceAccount"), user, "CreateAccessKey")
    await service_accounts.require_enabled(request, owner)
    return owner


async def _listed_owner(request: IamRequest, user: str) -> str:
    """Return the ID of an owner whose service accounts or IAM keys the caller may list."""
    as_mc = request.named("ListServiceAccounts")
    if not _is_local(request, user) or await passes(_owner(as_mc, user, "ListAccessKeys")):
        return (await _owner(as_mc, user, "ListAccessKeys")).user_id
    name = user or own_user_name(request.call)
    await require_on_iam_keys(request, "ListAccessKeys", name)
    return "" if name is None else (await request.load(Kind.USER, name)).record.entity_id


async def _iam_keys(request: IamRequest, user: str | None) -> tuple[AccessKey, ...]:
    if user is not None:
        return (await request.load(Kind.USER, user)).record.keys
    account = await request.directory.load_account(request.call.caller.identity.name)
    return () if account is None else account.record.keys


async def _password_key(request: IamRequest) -> tuple[LoadedEntity[Entity], AccessKey]:
    """Authorize a change of the caller's password as `mc admin user add` does, and return the user and the key."""
    name = own_user_name(request.call)
    if name is not None and _is_local(request, ""):
        for action in ("UpdateAccessKey", "CreateAccessKey"):
            await request.named("CreateUser").as_self_service(name).require(action, UserName=name)
        held = await request.load(Kind.USER, name)
        for key in held.record.keys:
            if key.access_key == name and request.directory.secret_of(name):
                return held, key
    raise Denied("Only an IAM user whose access key is its name has a password here.")
