"""The IAM records of root's account, present or planned, and their notation in a setup file."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final, TypeAlias

import msgspec

from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.iam.state.directory import Directory
from objstore.iam.state.record_store import CODECS
from objstore.iam.state.records import (
    AccessKey,
    Entity,
    Kind,
    ManagedPolicy,
    ServiceAccount,
    item_key,
)
from objstore.model.instant import MS_PER_SECOND
from objstore.setup import schema
from objstore.setup.plan import KeyPair
from objstore.setup.problems import Conflict
from objstore.setup.quantities import show_limit
from objstore.setup.store_services import StoreServices

RecordKey: TypeAlias = tuple[Kind, str]
"""The kind of a record, and its name in lowercase. IAM names are case insensitive."""

SECTIONS: Final = {
    Kind.POLICY: "policies",
    Kind.GROUP: "groups",
    Kind.USER: "users",
    Kind.SERVICE_ACCOUNT: "service_accounts",
}
"""The section of a setup file that declares each kind of record. A kind refers only to those above it."""
KEY_HOLDERS: Final = (Kind.USER, Kind.SERVICE_ACCOUNT)
"""The kinds of record that have access keys."""
DENY_ALL: Final = '{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}'


def declarations_of(file: schema.SetupFile, kind: Kind) -> dict[str, Any]:
    """Return the file's declarations of one kind by name, such as `file.users` for `Kind.USER`."""
    declarations: dict[str, Any] = getattr(file, SECTIONS[kind])
    return declarations


def key_pair_of(directory: Directory, key: AccessKey) -> KeyPair:
    """Return the access key and its decrypted secret. The secret is empty if it cannot be decrypted."""
    return key.access_key, directory.unsealed(key) or ""


def key_states_of(directory: Directory, record: object) -> dict[KeyPair, bool]:
    """Return the key pairs of an IAM record, and whether each is active. A policy, a group and None have no keys."""
    if not isinstance(record, Entity | ServiceAccount):
        return {}
    return {key_pair_of(directory, key): key.is_active for key in record.keys}


class IamRecords:
    """One state of the policies, groups, users, service accounts and roles of root's account."""

    def __init__(self, store: StoreServices, items: dict[RecordKey, Any]) -> None:
        self._store = store
        self.items = items

    @classmethod
    async def read(cls, store: StoreServices) -> IamRecords:
        """Read the present records from the control store."""
        account = store.root.identity.canonical_id
        items = {}
        for kind in (*SECTIONS, Kind.ROLE):
            for item in await store.control.list(item_key(account, kind)):
                record = CODECS[kind].decode(item.value)
                items[kind, record.name.lower()] = record
        return cls(store, items)

    # --- lookups

    @cached_property
    def by_id(self) -> dict[str, Entity]:
        """The users, groups and roles by their ID. The first use builds the index, so they must not change afterwards."""
        entities = (record for record in self.items.values() if isinstance(record, Entity))
        return {entity.entity_id: entity for entity in entities}

    def find(self, kind: Kind, name: str) -> Any:
        """Return the record with exactly this name, or None. A name that differs in case does not match."""
        record = self.items.get((kind, name.lower()))
        if record is None or record.name != name:
            return None
        return record

    def require(self, kind: Kind, name: str) -> Any:
        """Return the record with exactly this name. Raises `Conflict` if there is none."""
        record = self.find(kind, name)
        if record is None:
            raise Conflict(f"it needs the {kind.value} {name}: declare it in {SECTIONS[kind]}")
        return record

    def service_accounts(self) -> list[ServiceAccount]:
        return [record for record in self.items.values() if isinstance(record, ServiceAccount)]

    def user_ids(self, names: Iterable[str]) -> set[str]:
        """Return the IDs of the users with these names. A name without a user is skipped."""
        users = (self.find(Kind.USER, name) for name in names)
        return {user.entity_id for user in users if user is not None}

    def access_keys(self) -> set[str]:
        """Return the access keys of all users and service accounts, active or not."""
        access_keys: set[str] = set()
        for record in self.items.values():
            if isinstance(record, Entity | ServiceAccount):
                access_keys.update(key.access_key for key in record.keys)
        return access_keys

    def policy_arn(self, name: str) -> str:
        """Return the ARN of the managed policy that a file names. Raises `Conflict` if there is no such policy.

        The account's own policy hides a built-in one of the same name. A file then names the built-in one by its ARN.
        """
        built_in_arn = READY_MADE_ARN + name.removeprefix(READY_MADE_ARN)
        if built_in_arn in READY_MADE and self.find(Kind.POLICY, name) is None:
            return built_in_arn
        policy = self.require(Kind.POLICY, name)
        return f"arn:aws:iam::{self._store.root.identity.account_id}:policy{policy.path}{name}"

    def policies_of(self, entity: Entity) -> Iterator[str]:
        """Yield the text of each policy that applies to a user or group: inline, attached, and those of a user's groups."""
        if entity.is_disabled:
            # A disabled group grants nothing. In MinIO's dialect, it also denies its members everything.
            if self._store.directory.has_minio_dialect:
                yield DENY_ALL
            return
        yield from dict(entity.inline).values()
        for arn in entity.attached:
            if arn in READY_MADE:  # A built-in policy.
                yield READY_MADE[arn]
            elif policy := self.find(Kind.POLICY, name_in_arn(arn)):
                yield policy.text
        for group in self._groups_of(entity):
            yield from self.policies_of(group)

    def _groups_of(self, user: Entity) -> list[Entity]:
        """Return the groups of a user, without those that no longer exist."""
        return [self.by_id[group_id] for group_id in user.groups if group_id in self.by_id]

    # --- the notation of a setup file

    def show(self, kind: Kind, record: Entity | ManagedPolicy | ServiceAccount | None) -> Any:
        """Return a record as the table that declares it in a file, without secrets and defaults. None becomes an empty table."""
        if record is None:
            return {}
        if isinstance(record, ManagedPolicy):
            return json.loads(record.text)
        if isinstance(record, ServiceAccount):
            return msgspec.to_builtins(self._show_service_account(record))
        # A user's declaration has all the members of a group's, and more.
        shared_members = msgspec.to_builtins(self._show_group(record))
        if kind is not Kind.USER:
            return shared_members
        return msgspec.to_builtins(self._show_user(record)) | shared_members

    def _show_group(self, entity: Entity) -> schema.Group:
        """Return the declaration of a group, or the part of a user's declaration that a group has too."""
        return schema.Group(
            policies=sorted(self._show_policy_name(arn) for arn in entity.attached),
            inline_policies={name: json.loads(text) for name, text in sorted(entity.inline)},
            path=entity.path,
            enabled=not entity.is_disabled,
        )

    def _show_user(self, user: Entity) -> schema.User:
        """Return the part of a user's declaration that a group does not have, such as its keys and groups."""

        def preference(key: AccessKey) -> tuple[bool, bool, str]:
            """Sort active keys first, and then the key that is named like the user. False sorts before True."""
            return not key.is_active, key.access_key != user.name, key.access_key

        keys = sorted(user.keys, key=preference)
        first_access_key = keys[0].access_key if keys else ""
        second_key = None
        if len(keys) > 1:
            second_key = schema.Key(keys[1].access_key, enabled=keys[1].is_active)
        return schema.User(
            access_key=None if first_access_key == user.name else first_access_key,
            second_key=second_key,
            groups=sorted(group.name for group in self._groups_of(user)),
            permissions_boundary=self._show_policy_name(user.boundary),
            tags=dict(sorted(user.tags)),
            limit=show_limit(user.rate_limit) if user.rate_limit else None,
            enabled=user.has_active_key or not keys,
        )

    def _show_service_account(self, account: ServiceAccount) -> schema.ServiceAccount:
        """Return the declaration of a service account, without its secret."""
        owner = self.by_id.get(account.owner_id)
        if owner is not None:
            user = owner.name
        elif account.owner_id:
            user = account.owner_id  # An LDAP or OIDC user has no record here.
        else:
            user = schema.ROOT_USER
        expires = None
        if account.expires:
            expires = datetime.fromtimestamp(account.expires // MS_PER_SECOND, UTC)
        return schema.ServiceAccount(
            user=user,
            policy=json.loads(account.policy) if account.policy else None,
            expires=expires,
            name=account.label,
            description=account.description,
            enabled=account.keys[0].is_active,
        )

    def _show_policy_name(self, arn: str) -> str:
        """Return the name by which a file refers to a managed policy. This is the inverse of `policy_arn`."""
        name = name_in_arn(arn)
        if arn in READY_MADE and self.find(Kind.POLICY, name):
            return arn  # The account's own policy hides the name of this built-in one.
        return name


def name_in_arn(arn: str) -> str:
    """Return the name at the end of the ARN of a policy or user, without its path."""
    return arn.rpartition("/")[2]
