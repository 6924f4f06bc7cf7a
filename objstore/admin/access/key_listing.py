"""Access keys of every kind as the console lists them, each with what the caller may do with it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from objstore.admin.permissions import passes
from objstore.iam.access_keys.oidc_keys import OidcKeys
from objstore.iam.access_keys.service_accounts import require_on_key, require_to_replace, user_of
from objstore.iam.bucket_permissions import bucket_of
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.request import IamRequest
from objstore.iam.state.ldap_view import LDAP_ID_PREFIX, LDAP_NAME_PREFIX
from objstore.iam.state.oidc_view import owner_id_of
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import AccessKey, Entity, Kind, ServiceAccount, account_id_of
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Identity
from objstore.s3.syntax.dates import iso_date
from objstore.setup.iam_records import SECTIONS
from objstore.setup.plan import Owned

__all__ = ["FoundKey", "KeyListing", "ShownKey", "require_on_iam_keys"]

_KeyKind = Literal["configured", "iam", "service-account"]
_OwnerKind = Literal["account", "user", "ldap", "oidc"]
_Status = Literal["active", "inactive", "expired", "suspended"]
_MINIO_ACTIONS: Final = {
    "ListAccessKeys": "ListServiceAccounts",
    "UpdateAccessKey": "UpdateServiceAccount",
    "DeleteAccessKey": "RemoveServiceAccount",
}


class ShownKey(msgspec.Struct, frozen=True, kw_only=True):
    """An access key. The time of its last use is not recorded."""

    access_key: str
    kind: _KeyKind
    """A `configured` key is set in the server's settings."""
    owner: str
    owner_kind: _OwnerKind
    account_id: str
    name: str
    description: str
    status: _Status
    """A `suspended` key is active but does not work, for example because its owner is disabled."""
    created: str | None
    expires: str | None
    policy: str
    """Empty if the key has all permissions of its owner."""
    bucket: str
    """Set if `policy` is that of `GET bucket-permissions` for this bucket."""
    is_read_only: bool
    is_declared: bool
    """The setup file declares the service account, or the user of the IAM key."""
    is_last: bool
    """Without this key its owner is disabled, and the owner's service accounts stop working."""
    may_update: bool
    """The caller may deactivate the key, and change the name and description of a service account."""
    may_activate: bool
    may_restrict: bool
    """The caller may change the policy and the expiry."""
    may_delete: bool


class FoundKey(NamedTuple):
    """A key and its owner. `owner_id` is empty for an account."""

    access_key: str
    kind: _KeyKind
    account: CanonicalId
    owner: str
    owner_kind: _OwnerKind
    owner_id: str = ""
    key: AccessKey | None = None
    service_account: ServiceAccount | None = None
    is_last: bool = False

    def matches(self, text: str) -> bool:
        record = self.service_account
        labels = () if record is None else (record.label, record.description)
        return any(text.lower() in one.lower() for one in (self.access_key, self.owner, *labels))


async def require_on_iam_keys(request: IamRequest, action: str, user: str | None) -> None:
    """Authorize an action on the IAM keys of a user, by default the caller. Users who sign in by name may list their own."""
    if user is None:
        await request.require(action)
    elif action == "ListAccessKeys":
        await request.as_self_service(user).require(action, UserName=user)
    else:
        await request.require(action, UserName=user)


class KeyListing:
    """Serves one request from the directory's memory. Each permission is decided once per owner."""

    def __init__(self, request: IamRequest, fixed: Sequence[Identity], declared: Owned) -> None:
        self._request, self._directory, self._fixed = request, request.directory, fixed
        self._declared: Mapping[Kind, set[str]] = {
            kind: {name.lower() for name in declared.get(SECTIONS[kind], ())}
            for kind in (Kind.USER, Kind.SERVICE_ACCOUNT)
        }
        self._decided: dict[tuple[str, str, str], bool] = {}

    def find_all(self) -> Iterator[FoundKey]:
        """Yield the keys of all accounts."""
        for one in self._fixed:
            yield FoundKey(one.access_key, "configured", one.canonical_id, one.name, "account")
        for account, record in self._directory.key_records():
            if isinstance(record, ServiceAccount):
                owner = *self._owner_of(record), record.owner_id
                yield FoundKey(
                    record.name, "service-account", account, *owner, record.keys[0], record
                )
                continue
            user_id = record.entity_id if isinstance(record, Entity) else ""
            owner = record.name, "user" if user_id else "account", user_id
            active = [key for key in record.keys if key.is_active]
            is_needed = bool(user_id) or self._directory.fixed_account(record.name) is None
            for key in record.keys:
                is_last = is_needed and active == [key]
                yield FoundKey(key.access_key, "iam", account, *owner, key, is_last=is_last)

    def _owner_of(self, record: ServiceAccount) -> tuple[str, _OwnerKind]:
        if record.oidc is not None:
            return OIDC_NAME_PREFIX + record.oidc.name, "oidc"
        if record.owner_id.startswith(LDAP_ID_PREFIX):
            user = self._directory.ldap.identities.get(record.owner_id)
            return LDAP_NAME_PREFIX + (user.username if user else record.owner), "ldap"
        name = user_of(self._request, record)
        return (record.owner, "account") if name is None else (name, "user")

    async def may(self, action: str, found: FoundKey) -> bool:
        """Tell whether an IAM action on a key is allowed. Root can list the keys of other accounts, but not change them."""
        call = self._request.call
        if found.account != call.account:
            return action == "ListAccessKeys" and call.caller.identity.is_root
        question = action, found.kind, found.owner_id
        if question not in self._decided:
            self._decided[question] = await self._decide(action, found)
        return self._decided[question]

    async def _decide(self, action: str, found: FoundKey) -> bool:
        request, user = self._request, self._directory.entity_with(found.owner_id)
        if user is not None:  # This saves a read of the control store for each user.
            request.call.resolved[Kind.USER, user.name.lower()] = LoadedEntity(user, 0)
        if (record := found.service_account) is not None:
            if action == "CreateAccessKey":
                return await passes(
                    require_to_replace(request.named("UpdateServiceAccount"), record)
                )
            return await passes(
                require_on_key(request.named(_MINIO_ACTIONS[action]), action, record)
            )
        if found.owner_id:
            return await passes(require_on_iam_keys(request, action, found.owner))
        return (
            request.call.caller.principal.is_account
            and (found.kind == "iam" or action == "ListAccessKeys")
            and await passes(require_on_iam_keys(request, action, None))
        )

    def status(self, found: FoundKey) -> _Status:
        if found.key is None or self._directory.secret_of(found.access_key) is not None:
            return "active"
        record = found.service_account
        if record and record.expires is not None and record.expires <= self._request.call.now:
            return "expired"
        return "suspended" if found.key.is_active else "inactive"

    async def shown(self, found: FoundKey) -> ShownKey:
        record, status = found.service_account, self.status(found)
        bucket, may_write = (record and record.policy and bucket_of(record.policy)) or ("", True)
        may_update = await self.may("UpdateAccessKey", found)
        may_grant = may_update and (record is None or await passes(self._require_sign_in(record)))
        return ShownKey(
            access_key=found.access_key,
            kind=found.kind,
            owner=found.owner,
            owner_kind=found.owner_kind,
            account_id=account_id_of(found.account),
            name=record.label if record else "",
            description=record.description if record else "",
            status=status,
            created=_date(found.key.created if found.key else None),
            expires=_date(record.expires if record else None),
            policy=record.policy if record else "",
            bucket=bucket,
            is_read_only=not may_write,
            is_declared=self._is_declared(found),
            is_last=found.is_last,
            may_update=may_update,
            may_activate=may_grant and status == "inactive" and self._has_secret(found),
            may_restrict=may_grant
            and record is not None
            and await self.may("CreateAccessKey", found),
            may_delete=await self.may("DeleteAccessKey", found),
        )

    async def _require_sign_in(self, record: ServiceAccount) -> None:
        call = self._request.call
        if record.oidc and record.owner_id == owner_id_of(call.caller):
            OidcKeys(self._directory).sign_in_for(call, record)

    def _has_secret(self, found: FoundKey) -> bool:
        return found.key is not None and self._directory.unsealed(found.key) is not None

    def _is_declared(self, found: FoundKey) -> bool:
        if not any(one.is_root and one.canonical_id == found.account for one in self._fixed):
            return False
        if found.service_account is not None:
            return found.access_key.lower() in self._declared[Kind.SERVICE_ACCOUNT]
        return found.owner_kind == "user" and found.owner.lower() in self._declared[Kind.USER]


def _date(moment: Instant | None) -> str | None:
    return None if moment is None else iso_date(moment)
