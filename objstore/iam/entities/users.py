"""IAM actions on users, access keys and groups."""

from __future__ import annotations

import base64
import hmac
import re
import secrets
import string
from typing import Any, Final

import msgspec

from objstore.iam.call import Answer, IamCall, attachable, entities_of, entity_element, page_of
from objstore.iam.errors import (
    DeleteConflict,
    EntityAlreadyExists,
    InvalidSecretKey,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.lookup import find_user, load_entity
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import AccessKey, Account, Entity, Kind
from objstore.model.instant import Instant
from objstore.s3.syntax.dates import iso_date

__all__ = [
    "GROUPS_MAX",
    "KEYS_MAX",
    "UserActions",
    "check_access_key",
    "chosen_key",
    "named_key",
    "new_entity",
    "new_id",
    "new_key",
    "new_secret",
    "with_secret",
    "with_status",
]

KEYS_MAX: Final = 2
"""Per user. The second key allows rotation."""
GROUPS_MAX: Final = 10
_ID_LETTERS: Final = string.ascii_uppercase + "234567"
_SECRET_LETTERS: Final = string.ascii_letters + string.digits
_CHOSEN_KEY: Final = re.compile(r"[\w+=.@-]{3,128}", re.ASCII)
_SESSION_KEY: Final = re.compile(r"ASIA[A-Z2-7]{16}")
_DERIVED: Final = re.compile(r"iceberg-\S+ AKIA[A-Z2-7]{16} [0-9a-f]{40}")
_SECRET_LENGTHS: Final = range(8, 129)
_STATUS: Final = {"Active": True, "Inactive": False}


def new_id(prefix: str, length: int = 17) -> str:
    """Return a random ID in the format of AWS."""
    return prefix + "".join(secrets.choice(_ID_LETTERS) for _ in range(length))


def new_key(directory: Directory, now: Instant) -> tuple[AccessKey, str]:
    """Return a random access key and its plaintext secret."""
    access_key = new_id("AKIA", 16)
    secret = new_secret()
    return AccessKey(access_key, directory.sealer.seal(secret, access_key), now), secret


def new_secret() -> str:
    return "".join(secrets.choice(_SECRET_LETTERS) for _ in range(40))


def check_access_key(access_key: str) -> None:
    if _CHOSEN_KEY.fullmatch(access_key) is None:
        raise ValidationError("An access key must have 3 to 128 letters, digits or +=.@_-")
    if _SESSION_KEY.fullmatch(access_key):
        raise ValidationError("Access keys of this form are reserved for temporary credentials.")


def chosen_key(directory: Directory, access_key: str, secret: str, now: Instant) -> AccessKey:
    """Return a new key with the caller's ID and secret. Raises `ValidationError` or `EntityAlreadyExists`."""
    check_access_key(access_key)
    if directory.is_key_taken(access_key):
        raise EntityAlreadyExists(f"The access key {access_key} is already in use.")
    return with_secret(directory, AccessKey(access_key, b"", now), secret)


def with_secret(directory: Directory, key: AccessKey, secret: str) -> AccessKey:
    """Return a key with this secret. Another secret ends the key's sessions; the same one changes nothing."""
    if len(secret) not in _SECRET_LENGTHS or not secret.isprintable():
        raise InvalidSecretKey("A secret key must have 8 to 128 printable characters.")
    if hmac.compare_digest((directory.unsealed(key) or "").encode(), secret.encode()):
        return key
    return msgspec.structs.replace(key, secret=directory.sealer.seal(secret, key.access_key))


def with_status(directory: Directory, key: AccessKey, *, is_active: bool) -> AccessKey:
    secret = directory.unsealed(key)
    if is_active and secret is None:
        raise ValidationError(
            "The secret of this access key was lost with the store key. Delete the key and create a new one."
        )
    deactivations = key.deactivations + (not is_active)
    changed = msgspec.structs.replace(key, is_active=is_active, deactivations=deactivations)
    if secret is None or is_active == key.is_active:
        return changed
    # This changes the key's fingerprint. Doing it on activation too covers a deactivation by an older release.
    return msgspec.structs.replace(changed, secret=directory.sealer.seal(secret, key.access_key))


def named_key(call: IamCall, owner: Entity | Account) -> AccessKey:
    """Return the owner's key that `AccessKeyId` names. Raises `NoSuchEntity`."""
    name = call.parameters.text("AccessKeyId")
    for key in owner.keys:
        if key.access_key == name:
            return key
    raise NoSuchEntity(f"The Access Key with id {name} cannot be found.")


async def new_entity(
    directory: Directory, call: IamCall, kind: Kind, name: str, id_prefix: str
) -> Entity:
    """Return the unsaved user, group or role that a request creates. Raises `EntityAlreadyExists`."""
    if await directory.load(call.account, kind, name) is not None:
        raise EntityAlreadyExists(f"{kind.value.capitalize()} with name {name} already exists.")
    boundary = call.parameters.get("PermissionsBoundary") or ""
    if boundary:
        attachable(call, directory, boundary)
    path, tags = call.parameters.path(), call.parameters.tags()
    return Entity(name, new_id(id_prefix), call.now, path, tags=tags, boundary=boundary)


class UserActions:
    """The IAM actions on users, access keys and groups."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory

    async def _create(self, call: IamCall, kind: Kind, name: str, prefix: str) -> Answer:
        entity = await new_entity(self._directory, call, kind, name, prefix)
        await self._directory.save(call.account, kind, entity, 0)
        return {kind.value.capitalize(): entity_element(call, kind, entity)}

    # --- users

    async def create_user(self, call: IamCall) -> Answer:
        return await self._create(call, Kind.USER, call.parameters.new_name("UserName"), "AIDA")

    async def get_user(self, call: IamCall) -> Answer:
        """Without `UserName`, an account is described as its root user."""
        identity = call.caller.identity
        if call.caller.principal.is_account and not call.parameters.get("UserName"):
            arn = f"arn:aws:iam::{identity.account_id}:root"
            user_id = {"UserId": identity.account_id, "UserName": identity.name}
            return {"User": {"Path": "/", **user_id, "Arn": arn, "CreateDate": iso_date(call.now)}}
        user = (await find_user(self._directory, call)).record
        return {"User": entity_element(call, Kind.USER, user)}

    async def list_users(self, call: IamCall) -> Answer:
        return entities_of(call, Kind.USER, await self._directory.list(call.account, Kind.USER))

    async def delete_user(self, call: IamCall) -> Answer:
        name = call.parameters.name("UserName")
        held = await load_entity(self._directory, call, Kind.USER, name)
        user = held.record
        for what, left in {
            "access keys": user.keys,
            "policies": user.inline + user.attached,
            "groups": user.groups,
        }.items():
            if left:
                raise DeleteConflict(f"Cannot delete entity, must remove {what} first.")
        await self._directory.remove_service_accounts(call.account, user.entity_id)
        await self._directory.remove(call.account, Kind.USER, name, held.revision)
        return {}

    async def update_user(self, call: IamCall) -> Answer:
        return await self._rename(call, Kind.USER, "User")

    async def update_group(self, call: IamCall) -> Answer:
        return await self._rename(call, Kind.GROUP, "Group")

    async def _rename(self, call: IamCall, kind: Kind, word: str) -> Answer:
        held = await load_entity(self._directory, call, kind, call.parameters.name(f"{word}Name"))
        name = held.record.name
        if call.parameters.get(f"New{word}Name"):
            name = call.parameters.new_name(f"New{word}Name")
            other = await self._directory.load(call.account, kind, name)
            if other is not None and other.record.entity_id != held.record.entity_id:
                raise EntityAlreadyExists(f"{word} with name {name} already exists.")
        path = call.parameters.path("NewPath", held.record.path)
        changed = msgspec.structs.replace(held.record, name=name, path=path)
        await self._directory.rename(call.account, kind, held, changed)
        return {}

    # --- keys

    async def create_access_key(self, call: IamCall) -> Answer:
        """AWS lacks `Repeatable`: a caller who may create keys for the user gets such a key again by its `AccessKeyId`."""
        held = await self._key_holder(call)
        if call.parameters.get("Repeatable") == "true" and call.parameters.get("AccessKeyId"):
            key = named_key(call, held.record)
            if not key.is_active or self._origin(held.record, key) != "repeatable":
                raise ValidationError("The secret of this access key cannot be shown again.")
            shown = _key_element(held.record, key)
            return {"AccessKey": {**shown, "SecretAccessKey": self._directory.unsealed(key)}}
        if len(held.record.keys) >= KEYS_MAX:
            raise LimitExceeded(f"Cannot exceed quota for AccessKeysPerUser: {KEYS_MAX}")
        key, secret = self._new_key(call)
        await self._save_keys(call, held, (*held.record.keys, key))
        shown = _key_element(held.record, key)
        return {"AccessKey": {**shown, "SecretAccessKey": secret}}

    def _new_key(self, call: IamCall) -> tuple[AccessKey, str]:
        """Return a random key pair, or the one in `AccessKeyId` and `SecretAccessKey`, which AWS does not have."""
        parameters = call.parameters
        if parameters.get("Repeatable") == "true":
            secret = new_secret()
            return chosen_key(
                self._directory, self._repeatable_id(secret), secret, call.now
            ), secret
        if parameters.get("AccessKeyId") is None and parameters.get("SecretAccessKey") is None:
            return new_key(self._directory, call.now)
        access_key, secret = parameters.text("AccessKeyId"), parameters.text("SecretAccessKey")
        return chosen_key(self._directory, access_key, secret, call.now), secret

    def _repeatable_id(self, secret: str) -> str:
        """The ID of a repeatable key follows from its random secret, so no stored field has to mark it."""
        digest = self._directory.sealer.derive(f"repeatable key {secret}")
        return "AKIA" + base64.b32encode(bytes.fromhex(digest)).decode()[:16]

    def _origin(self, holder: Entity | Account, key: AccessKey) -> str | None:
        """`derived` is the form of the keys that `warehouse add` of 0.3.0 computed from its caller's secret key."""
        secret = self._directory.unsealed(key) or ""
        if key.access_key == self._repeatable_id(secret):
            return "repeatable"
        return "derived" if _DERIVED.fullmatch(f"{holder.name} {key.access_key} {secret}") else None

    async def list_access_keys(self, call: IamCall) -> Answer:
        holder = (await self._key_holder(call)).record
        keys = [
            (key.access_key, {**_key_element(holder, key), "Origin": self._origin(holder, key)})
            for key in holder.keys
        ]
        return page_of(call, "AccessKeyMetadata", keys)

    async def get_access_key_last_used(self, call: IamCall) -> Answer:
        """Tools use this to find the owner of a key. The time of last use is not recorded."""
        key = call.parameters.text("AccessKeyId")
        for user in await self._directory.list(call.account, Kind.USER):
            if any(one.access_key == key for one in user.keys):
                unknown = {"ServiceName": "N/A", "Region": "N/A"}
                return {"UserName": user.name, "AccessKeyLastUsed": unknown}
        raise NoSuchEntity(f"The Access Key with id {key} cannot be found.")

    async def update_access_key(self, call: IamCall) -> Answer:
        held = await self._key_holder(call)
        status = call.parameters.text("Status")
        if status not in _STATUS:
            raise ValidationError("Status must be Active or Inactive.")
        wanted = named_key(call, held.record)
        changed = with_status(self._directory, wanted, is_active=_STATUS[status])
        keys = tuple(changed if key is wanted else key for key in held.record.keys)
        await self._save_keys(call, held, keys)
        return {}

    async def delete_access_key(self, call: IamCall) -> Answer:
        held = await self._key_holder(call)
        gone = named_key(call, held.record)
        keys = tuple(key for key in held.record.keys if key is not gone)
        await self._save_keys(call, held, keys)
        return {}

    async def _key_holder(self, call: IamCall) -> LoadedEntity[Entity] | LoadedEntity[Account]:
        """Return the user that the request names, or else the calling user or account."""
        caller = call.caller
        if call.parameters.get("UserName") or not caller.principal.is_account:
            return await find_user(self._directory, call)
        name = caller.identity.name
        return await self._directory.load_account(name) or LoadedEntity(Account(name, call.now), 0)

    async def _save_keys(
        self, call: IamCall, held: LoadedEntity[Any], keys: tuple[AccessKey, ...]
    ) -> None:
        if isinstance(held.record, Entity):
            await self._directory.update(call.account, Kind.USER, held, keys=keys)
            return
        is_fixed = self._directory.fixed_account(held.record.name) is not None
        await self._directory.update(
            call.account, Kind.ACCOUNT, held, keys=keys, is_of_settings=is_fixed
        )

    # --- groups

    async def create_group(self, call: IamCall) -> Answer:
        return await self._create(call, Kind.GROUP, call.parameters.name("GroupName"), "AGPA")

    async def get_group(self, call: IamCall) -> Answer:
        group = await self._group(call)
        users = await self._members(call, group)
        members = [(user.name, entity_element(call, Kind.USER, user)) for user in users]
        return page_of(call, "Users", members, Group=entity_element(call, Kind.GROUP, group))

    async def list_groups(self, call: IamCall) -> Answer:
        return entities_of(call, Kind.GROUP, await self._directory.list(call.account, Kind.GROUP))

    async def list_groups_for_user(self, call: IamCall) -> Answer:
        user = (await find_user(self._directory, call)).record
        groups = await self._directory.list(call.account, Kind.GROUP)
        found = [group for group in groups if group.entity_id in user.groups]
        return entities_of(call, Kind.GROUP, found)

    async def delete_group(self, call: IamCall) -> Answer:
        name = call.parameters.name("GroupName")
        held = await load_entity(self._directory, call, Kind.GROUP, name)
        if held.record.inline or held.record.attached or await self._members(call, held.record):
            raise DeleteConflict("Cannot delete entity, must remove users and policies first.")
        await self._directory.remove(call.account, Kind.GROUP, name, held.revision)
        return {}

    async def add_user_to_group(self, call: IamCall) -> Answer:
        group, held = await self._group(call), await find_user(self._directory, call)
        if group.entity_id not in held.record.groups:
            if len(held.record.groups) >= GROUPS_MAX:
                raise LimitExceeded(f"Cannot exceed quota for GroupsPerUser: {GROUPS_MAX}")
            groups = (*held.record.groups, group.entity_id)
            await self._directory.update(call.account, Kind.USER, held, groups=groups)
        return {}

    async def remove_user_from_group(self, call: IamCall) -> Answer:
        gone, held = await self._group(call), await find_user(self._directory, call)
        if gone.entity_id not in held.record.groups:
            raise NoSuchEntity(f"User {held.record.name} is not in group {gone.name}.")
        groups = tuple(group for group in held.record.groups if group != gone.entity_id)
        await self._directory.update(call.account, Kind.USER, held, groups=groups)
        return {}

    async def _group(self, call: IamCall) -> Entity:
        name = call.parameters.name("GroupName")
        return (await load_entity(self._directory, call, Kind.GROUP, name)).record

    async def _members(self, call: IamCall, group: Entity) -> list[Entity]:
        users = await self._directory.list(call.account, Kind.USER)
        return [user for user in users if group.entity_id in user.groups]


def _key_element(user: Entity | Account, key: AccessKey) -> Answer:
    return {
        "UserName": user.name,
        "AccessKeyId": key.access_key,
        "Status": "Active" if key.is_active else "Inactive",
        "CreateDate": iso_date(key.created),
    }
