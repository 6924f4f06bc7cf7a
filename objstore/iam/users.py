"""IAM actions on users, access keys and groups."""

from __future__ import annotations

import hmac
import re
import secrets
import string
from typing import Final

import msgspec

from objstore.iam.call import Answer, IamCall, attachable, group_element, user_element
from objstore.iam.directory import Directory, LoadedEntity
from objstore.iam.errors import (
    DeleteConflict,
    EntityAlreadyExists,
    InvalidSecretKey,
    LimitExceeded,
    NoSuchEntity,
    ValidationError,
)
from objstore.iam.lookup import find_user, load_entity
from objstore.iam.paging import entities_of, page_of
from objstore.iam.records import AccessKey, Account, Entity, Kind
from objstore.model.instant import Instant
from objstore.s3.dates import iso_date

__all__ = [
    "GROUPS_MAX",
    "KEYS_MAX",
    "UserActions",
    "chosen_key",
    "new_id",
    "new_key",
    "new_secret",
    "with_secret",
    "with_status",
]

KEYS_MAX: Final = 2
"""Of a user: the second one is there to change the first."""
GROUPS_MAX: Final = 10
_ID_LETTERS: Final = string.ascii_uppercase + "234567"
_SECRET_LETTERS: Final = string.ascii_letters + string.digits
_CHOSEN_KEY: Final = re.compile(r"[\w+=.@-]{3,128}", re.ASCII)
_SESSION_KEY: Final = re.compile(r"ASIA[A-Z2-7]{16}")
_SECRET_LENGTHS: Final = range(8, 129)
_STATUS: Final = {"Active": True, "Inactive": False}


def new_id(prefix: str, length: int = 17) -> str:
    """Return a fresh id in the form of AWS."""
    return prefix + "".join(secrets.choice(_ID_LETTERS) for _ in range(length))


def new_key(directory: Directory, now: Instant) -> tuple[AccessKey, str]:
    """Return a fresh key, and the secret that is shown this once."""
    access_key = new_id("AKIA", 16)
    secret = new_secret()
    return AccessKey(access_key, directory.sealer.seal(secret, access_key), now), secret


def new_secret() -> str:
    """Return a random secret key."""
    return "".join(secrets.choice(_SECRET_LETTERS) for _ in range(40))


def chosen_key(directory: Directory, access_key: str, secret: str, now: Instant) -> AccessKey:
    """Return a new key with the caller's ID and secret. Raises `ValidationError` or `EntityAlreadyExists`."""
    if _CHOSEN_KEY.fullmatch(access_key) is None:
        raise ValidationError("An access key must have 3 to 128 letters, digits or +=.@_-")
    if _SESSION_KEY.fullmatch(access_key):
        raise ValidationError("Access keys of this form are reserved for temporary credentials.")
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
    """Return a key that is activated or deactivated."""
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


class UserActions:
    """The actions of IAM whose subject is a user, a key or a group."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory

    async def _save(
        self, call: IamCall, kind: Kind, held: LoadedEntity[Entity], **changes: object
    ) -> None:
        record = msgspec.structs.replace(held.record, **changes)
        await self._directory.save(call.account, kind, record, held.revision)

    async def _create(self, call: IamCall, kind: Kind, name: str, prefix: str) -> Entity:
        if await self._directory.load(call.account, kind, name) is not None:
            raise EntityAlreadyExists(f"{kind.value.capitalize()} with name {name} already exists.")
        boundary = call.parameters.get("PermissionsBoundary") or ""
        if boundary:
            attachable(call, self._directory, boundary)
        entity = Entity(
            name=name,
            entity_id=new_id(prefix),
            created=call.now,
            path=call.parameters.path(),
            tags=call.parameters.tags(),
            boundary=boundary,
        )
        await self._directory.save(call.account, kind, entity, 0)
        return entity

    # --- users

    async def create_user(self, call: IamCall) -> Answer:
        """Make a user, who may nothing."""
        name = call.parameters.new_name("UserName")
        return {"User": user_element(call, await self._create(call, Kind.USER, name, "AIDA"))}

    async def get_user(self, call: IamCall) -> Answer:
        """Describe a user; an account that asks for itself is shown as its root."""
        identity = call.caller.identity
        if call.caller.principal.is_account and not call.parameters.get("UserName"):
            arn = f"arn:aws:iam::{identity.account_id}:root"
            user_id = {"UserId": identity.account_id, "UserName": identity.name}
            return {"User": {"Path": "/", **user_id, "Arn": arn, "CreateDate": iso_date(call.now)}}
        return {"User": user_element(call, (await find_user(self._directory, call)).record)}

    async def list_users(self, call: IamCall) -> Answer:
        """List the users of the account."""
        users = await self._directory.list(call.account, Kind.USER)
        return entities_of(call, "Users", users, user_element)

    async def delete_user(self, call: IamCall) -> Answer:
        """Remove a user of whom nothing is left."""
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
        """Give a user another name or path."""
        return await self._rename(call, Kind.USER, "User")

    async def update_group(self, call: IamCall) -> Answer:
        """Give a group another name or path; its members stay."""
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
        """Make a key pair, and show its secret this once."""
        held = await self._key_holder(call)
        if len(held.record.keys) >= KEYS_MAX:
            raise LimitExceeded(f"Cannot exceed quota for AccessKeysPerUser: {KEYS_MAX}")
        key, secret = self._new_key(call)
        await self._save_keys(call, held, (*held.record.keys, key))
        shown = _key_element(held.record, key)
        return {"AccessKey": {**shown, "SecretAccessKey": secret}}

    def _new_key(self, call: IamCall) -> tuple[AccessKey, str]:
        """Return a random key pair, or the one in `AccessKeyId` and `SecretAccessKey`, which AWS does not have."""
        parameters = call.parameters
        if parameters.get("AccessKeyId") is None and parameters.get("SecretAccessKey") is None:
            return new_key(self._directory, call.now)
        access_key, secret = parameters.text("AccessKeyId"), parameters.text("SecretAccessKey")
        return chosen_key(self._directory, access_key, secret, call.now), secret

    async def list_access_keys(self, call: IamCall) -> Answer:
        """List the keys of a user, without their secrets."""
        holder = (await self._key_holder(call)).record
        keys = [(key.access_key, _key_element(holder, key)) for key in holder.keys]
        return page_of(call, "AccessKeyMetadata", keys)

    async def get_access_key_last_used(self, call: IamCall) -> Answer:
        """Tell whose a key is; tools look it up so. When it was used is not kept."""
        key = call.parameters.text("AccessKeyId")
        for user in await self._directory.list(call.account, Kind.USER):
            if any(one.access_key == key for one in user.keys):
                unknown = {"ServiceName": "N/A", "Region": "N/A"}
                return {"UserName": user.name, "AccessKeyLastUsed": unknown}
        raise NoSuchEntity(f"The Access Key with id {key} cannot be found.")

    async def update_access_key(self, call: IamCall) -> Answer:
        """Switch a key off, or on again."""
        held = await self._key_holder(call)
        status = call.parameters.text("Status")
        if status not in _STATUS:
            raise ValidationError("Status must be Active or Inactive.")
        wanted = self._named_key(call, held.record)
        changed = with_status(self._directory, wanted, is_active=_STATUS[status])
        keys = tuple(changed if key is wanted else key for key in held.record.keys)
        await self._save_keys(call, held, keys)
        return {}

    async def delete_access_key(self, call: IamCall) -> Answer:
        """Take a key away."""
        held = await self._key_holder(call)
        gone = self._named_key(call, held.record)
        keys = tuple(key for key in held.record.keys if key is not gone)
        await self._save_keys(call, held, keys)
        return {}

    async def _key_holder(self, call: IamCall) -> LoadedEntity[Entity] | LoadedEntity[Account]:
        """Return the user that is named, or the caller: an account has keys of its own, too."""
        caller = call.caller
        if call.parameters.get("UserName") or not caller.principal.is_account:
            return await find_user(self._directory, call)
        name = caller.identity.name
        return await self._directory.load_account(name) or LoadedEntity(Account(name, call.now), 0)

    async def _save_keys(
        self,
        call: IamCall,
        held: LoadedEntity[Entity] | LoadedEntity[Account],
        keys: tuple[AccessKey, ...],
    ) -> None:
        record = msgspec.structs.replace(held.record, keys=keys)
        kind = Kind.USER
        if isinstance(record, Account):
            is_of_settings = self._directory.fixed_account(record.name) is not None
            kind = Kind.ACCOUNT
            record = msgspec.structs.replace(record, is_of_settings=is_of_settings)
        await self._directory.save(call.account, kind, record, held.revision)

    @staticmethod
    def _named_key(call: IamCall, user: Entity | Account) -> AccessKey:
        name = call.parameters.text("AccessKeyId")
        for key in user.keys:
            if key.access_key == name:
                return key
        raise NoSuchEntity(f"The Access Key with id {name} cannot be found.")

    # --- groups

    async def create_group(self, call: IamCall) -> Answer:
        """Make a group without members."""
        name = call.parameters.name("GroupName")
        return {"Group": group_element(call, await self._create(call, Kind.GROUP, name, "AGPA"))}

    async def get_group(self, call: IamCall) -> Answer:
        """Describe a group and list its members."""
        group = await self._group(call)
        members = [
            (user.name, user_element(call, user)) for user in await self._members(call, group)
        ]
        return page_of(call, "Users", members, Group=group_element(call, group))

    async def list_groups(self, call: IamCall) -> Answer:
        """List the groups of the account."""
        groups = await self._directory.list(call.account, Kind.GROUP)
        return entities_of(call, "Groups", groups, group_element)

    async def list_groups_for_user(self, call: IamCall) -> Answer:
        """List the groups that a user is in."""
        user = (await find_user(self._directory, call)).record
        groups = await self._directory.list(call.account, Kind.GROUP)
        found = [group for group in groups if group.entity_id in user.groups]
        return entities_of(call, "Groups", found, group_element)

    async def delete_group(self, call: IamCall) -> Answer:
        """Remove a group without members and policies."""
        name = call.parameters.name("GroupName")
        held = await load_entity(self._directory, call, Kind.GROUP, name)
        if held.record.inline or held.record.attached or await self._members(call, held.record):
            raise DeleteConflict("Cannot delete entity, must remove users and policies first.")
        await self._directory.remove(call.account, Kind.GROUP, name, held.revision)
        return {}

    async def add_user_to_group(self, call: IamCall) -> Answer:
        """Let a user have what a group has."""
        group, held = await self._group(call), await find_user(self._directory, call)
        if group.entity_id not in held.record.groups:
            if len(held.record.groups) >= GROUPS_MAX:
                raise LimitExceeded(f"Cannot exceed quota for GroupsPerUser: {GROUPS_MAX}")
            groups = (*held.record.groups, group.entity_id)
            await self._save(call, Kind.USER, held, groups=groups)
        return {}

    async def remove_user_from_group(self, call: IamCall) -> Answer:
        """Take a user out of a group."""
        gone, held = await self._group(call), await find_user(self._directory, call)
        if gone.entity_id not in held.record.groups:
            raise NoSuchEntity(f"User {held.record.name} is not in group {gone.name}.")
        groups = tuple(group for group in held.record.groups if group != gone.entity_id)
        await self._save(call, Kind.USER, held, groups=groups)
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
