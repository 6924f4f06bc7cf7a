"""Account management. Root creates accounts, each with its own isolated keys, buckets, users and policies.

AWS has a separate service for this. Here the actions are sent like IAM actions.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import wraps
from typing import Final

from objstore.iam.call import Answer, Handler, IamCall, page_of
from objstore.iam.entities.users import KEYS_MAX, named_key, new_key
from objstore.iam.errors import (
    DeleteConflict,
    Denied,
    EntityAlreadyExists,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import AccessKey, Account, Kind, account_id_of, account_named
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord, Quota, Usage
from objstore.s3.syntax.dates import iso_date

__all__ = ["AccountActions"]


_DIGITS_MAX: Final = 18


class AccountActions:
    """The actions on accounts, which only root may call."""

    def __init__(
        self,
        directory: Directory,
        buckets_of: Callable[[CanonicalId], Awaitable[Sequence[BucketRecord]]],
        usage_of: Callable[[CanonicalId], Awaitable[Usage]],
        is_in_settings: Callable[[str], bool],
    ) -> None:
        """`is_in_settings` is true for an account whose keys are in the settings."""
        self._directory = directory
        self._usage_of = usage_of
        self._buckets_of = buckets_of
        self._is_in_settings = is_in_settings

    def actions(self) -> Mapping[str, Handler]:
        found = {
            "CreateAccount": self._create,
            "ListAccounts": self._list,
            "DeleteAccount": self._delete,
            "CreateAccountKey": self._create_key,
            "DeleteAccountKey": self._delete_key,
            "GetAccountQuota": self._get_quota,
            "PutAccountQuota": self._put_quota,
        }
        return {name: _for_root(handler) for name, handler in found.items()}

    async def _create(self, call: IamCall) -> Answer:
        """Create an account with an access key. The secret key is returned only once."""
        name = call.parameters.name("AccountName")
        if self._is_in_settings(name) or await self._directory.load_account(name) is not None:
            raise EntityAlreadyExists(f"Account with name {name} already exists.")
        key, secret = new_key(self._directory, call.now)
        account = Account(name, call.now, (key,))
        await self._directory.save(account_named(name), Kind.ACCOUNT, account, 0)
        return {"Account": _element(account), "AccessKey": _key_element(key, secret)}

    async def _list(self, call: IamCall) -> Answer:
        """List the accounts that were created through this API."""
        accounts = self._directory.accounts()
        return page_of(call, "Accounts", [(one.name, _element(one)) for one in accounts])

    async def _delete(self, call: IamCall) -> Answer:
        """The account must be empty, because a new account with the same name would inherit what is left."""
        held = await self._held(call)
        account = account_named(held.record.name)
        if await self._buckets_of(account) or not self._directory.is_empty(account):
            raise DeleteConflict(
                "Cannot delete entity, must delete buckets, users, groups, roles and policies first."
            )
        await self._directory.remove_service_accounts(account, "")
        await self._directory.remove(account, Kind.ACCOUNT, held.record.name, held.revision)
        return {}

    async def _create_key(self, call: IamCall) -> Answer:
        """Create another access key for an account."""
        held = await self._held(call)
        if len(held.record.keys) >= KEYS_MAX:
            raise LimitExceeded(f"Cannot exceed quota for AccessKeysPerAccount: {KEYS_MAX}")
        key, secret = new_key(self._directory, call.now)
        is_of_settings = self._is_in_settings(held.record.name)
        await self._save(held, keys=(*held.record.keys, key), is_of_settings=is_of_settings)
        return {"AccessKey": _key_element(key, secret)}

    async def _delete_key(self, call: IamCall) -> Answer:
        """Delete an access key of an account."""
        held = await self._held(call)
        gone = named_key(call, held.record)
        await self._save(held, keys=tuple(key for key in held.record.keys if key is not gone))
        return {}

    async def _get_quota(self, call: IamCall) -> Answer:
        """Return the total usage and the quota of the account's buckets."""
        name = call.parameters.name("AccountName")
        if not self._is_in_settings(name):
            await self._held(call)
        account = account_named(name)
        quota = self._directory.quota_of(account) or Quota()
        usage = await self._usage_of(account)
        limits = {"Bytes": quota.bytes_max, "Objects": quota.objects_max}
        shown = {limit: value for limit, value in limits.items() if value is not None}
        parts = {"SnapshotBytes": usage.snapshot_bytes, "SharedBytes": usage.shared_bytes}
        shown |= {part: size for part, size in parts.items() if size}
        return {"UsedBytes": usage.used_bytes, "UsedObjects": usage.versions, **shown}

    async def _put_quota(self, call: IamCall) -> Answer:
        """A request without limits removes the quota. Existing data is kept if it exceeds the new quota."""
        name = call.parameters.name("AccountName")
        limits = [_limit(call, parameter) for parameter in ("Bytes", "Objects")]
        quota = None if limits == [None, None] else Quota(*limits)
        held = await self._directory.load_account(name)
        if held is None and self._is_in_settings(name):
            held = LoadedEntity(Account(name, call.now), 0)
        await self._save(held or await self._held(call), quota=quota)
        return {}

    async def _held(self, call: IamCall) -> LoadedEntity[Account]:
        name = call.parameters.name("AccountName")
        held = await self._directory.load_account(name)
        if held is None:
            raise NoSuchEntity(f"The account with name {name} cannot be found.")
        return held

    async def _save(self, held: LoadedEntity[Account], **changes: object) -> None:
        await self._directory.update(account_named(held.record.name), Kind.ACCOUNT, held, **changes)


def _for_root(handler: Handler) -> Handler:
    @wraps(handler)  # Its docstring is the summary in the OpenAPI document.
    async def authorized(call: IamCall) -> Answer:
        if not call.caller.identity.is_root:
            raise Denied("Only root can manage accounts.")
        return await handler(call)

    return authorized


def _limit(call: IamCall, parameter: str) -> int | None:
    text = call.parameters.get(parameter)
    if text is None:
        return None
    if not (text.isascii() and text.isdecimal()) or len(text) > _DIGITS_MAX:
        raise ValidationError(f"{parameter} must be a number.")
    return int(text)


def _element(account: Account) -> Answer:
    owner = account_named(account.name)
    return {
        "Name": account.name,
        "Id": account_id_of(owner),
        "CanonicalId": owner,
        "CreateDate": iso_date(account.created),
        "AccessKeyIds": [key.access_key for key in account.keys],
    }


def _key_element(key: AccessKey, secret: str) -> Answer:
    return {
        "AccessKeyId": key.access_key,
        "SecretAccessKey": secret,
        "CreateDate": iso_date(key.created),
    }
