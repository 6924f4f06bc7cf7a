"""Reads and compare-and-set writes of IAM records in the control store."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Generic, NamedTuple, TypeAlias, TypeVar

import msgspec

from objstore.cluster.control.keys import SETUP_SET_ASIDE
from objstore.cluster.control.store import VALUE_BYTES_MAX, Change, ControlStore, Item
from objstore.cluster.control.view import ControlView
from objstore.cluster.feature_level import FeatureGate
from objstore.iam.errors import ConcurrentModification, LimitExceeded
from objstore.iam.state.ldap_view import LDAP_ACCOUNT
from objstore.iam.state.records import (
    ACCOUNTS,
    ENTITIES,
    LDAP_IDENTITIES,
    LDAP_MAPPINGS,
    POLICIES,
    PROVIDERS,
    SERVICE_ACCOUNTS,
    SHARES,
    Account,
    Entity,
    Kind,
    LdapIdentity,
    LdapMapping,
    ManagedPolicy,
    Provider,
    ServiceAccount,
    Share,
    account_named,
    item_key,
)
from objstore.model.features import Feature
from objstore.model.names import CanonicalId
from objstore.model.versioned import RecordCodec
from objstore.policy.document import compile_identity_policy

__all__ = ["CODECS", "LoadedEntity", "Record", "RecordStore"]

Record: TypeAlias = (
    Entity
    | ManagedPolicy
    | Provider
    | Account
    | Share
    | ServiceAccount
    | LdapIdentity
    | LdapMapping
)
Thing = TypeVar("Thing", bound=Record)

CODECS: Final[Mapping[Kind, RecordCodec[Any]]] = {
    **dict.fromkeys((Kind.USER, Kind.GROUP, Kind.ROLE), ENTITIES),
    Kind.POLICY: POLICIES,
    Kind.PROVIDER: PROVIDERS,
    Kind.ACCOUNT: ACCOUNTS,
    Kind.SHARE: SHARES,
    Kind.SERVICE_ACCOUNT: SERVICE_ACCOUNTS,
    Kind.LDAP_IDENTITY: LDAP_IDENTITIES,
    Kind.LDAP_MAPPING: LDAP_MAPPINGS,
}


class LoadedEntity(NamedTuple, Generic[Thing]):
    """An IAM record as read from the control store, with its revision."""

    record: Thing
    revision: int


class RecordStore:
    """Reads never come from a cache. Each write is passed to `view`, so this process sees it at once."""

    def __init__(self, control: ControlStore, view: ControlView) -> None:
        self._control = control
        self._view = view

    async def load(
        self, account: CanonicalId, kind: Kind, name: str
    ) -> LoadedEntity[Entity] | None:
        """Read a user, group or role."""
        return await self._load(ENTITIES, item_key(account, kind, name))

    async def load_policy(
        self, account: CanonicalId, name: str
    ) -> LoadedEntity[ManagedPolicy] | None:
        return await self._load(POLICIES, item_key(account, Kind.POLICY, name))

    async def load_account(self, name: str) -> LoadedEntity[Account] | None:
        return await self._load(ACCOUNTS, item_key(account_named(name), Kind.ACCOUNT, name))

    async def load_provider(self, account: CanonicalId, name: str) -> LoadedEntity[Provider] | None:
        return await self._load(PROVIDERS, item_key(account, Kind.PROVIDER, name))

    async def load_share(self, account: CanonicalId, name: str) -> LoadedEntity[Share] | None:
        return await self._load(SHARES, item_key(account, Kind.SHARE, name))

    async def load_service_account(
        self, account: CanonicalId, access_key: str
    ) -> LoadedEntity[ServiceAccount] | None:
        """Read a service account, ignoring the case of its access key."""
        return await self._load(
            SERVICE_ACCOUNTS, item_key(account, Kind.SERVICE_ACCOUNT, access_key)
        )

    async def load_ldap_identity(self, name: str) -> LoadedEntity[LdapIdentity] | None:
        return await self._load(LDAP_IDENTITIES, item_key(LDAP_ACCOUNT, Kind.LDAP_IDENTITY, name))

    async def load_ldap_mapping(self, name: str) -> LoadedEntity[LdapMapping] | None:
        return await self._load(LDAP_MAPPINGS, item_key(LDAP_ACCOUNT, Kind.LDAP_MAPPING, name))

    async def list_ldap_identities(self) -> Sequence[LoadedEntity[LdapIdentity]]:
        items = await self._items(LDAP_ACCOUNT, Kind.LDAP_IDENTITY)
        return [LoadedEntity(LDAP_IDENTITIES.decode(one.value), one.revision) for one in items]

    async def _load(self, codec: RecordCodec[Thing], key: str) -> LoadedEntity[Thing] | None:
        item = await self._control.get(key)
        return None if item is None else LoadedEntity(codec.decode(item.value), item.revision)

    async def list_service_accounts(
        self, account: CanonicalId
    ) -> Sequence[LoadedEntity[ServiceAccount]]:
        items = await self._items(account, Kind.SERVICE_ACCOUNT)
        return [LoadedEntity(SERVICE_ACCOUNTS.decode(one.value), one.revision) for one in items]

    async def remove_service_accounts(self, account: CanonicalId, owner_id: str) -> None:
        """Remove the service accounts of a user, or of the account itself if `owner_id` is empty."""
        for record, revision in await self.list_service_accounts(account):
            if record.owner_id == owner_id:
                await self.remove(account, Kind.SERVICE_ACCOUNT, record.name, revision)

    async def list(self, account: CanonicalId, kind: Kind) -> Sequence[Entity]:
        """Return all users, groups or roles of an account, in order of name."""
        return [ENTITIES.decode(item.value) for item in await self._items(account, kind)]

    async def list_policies(self, account: CanonicalId) -> Sequence[ManagedPolicy]:
        return [POLICIES.decode(item.value) for item in await self._items(account, Kind.POLICY)]

    async def denials_set_aside(self, account: CanonicalId) -> set[str]:
        """Return the names of the policies with a Deny that a server's start has removed, and that a file can bring back."""
        items = await self._control.list(set_aside_key(account, Kind.POLICY.value, ""))
        return {
            policy.name
            for policy in (POLICIES.decode(item.value) for item in items)
            if not all(
                one.is_allow for one in compile_identity_policy(policy.text.encode()).statements
            )
        }

    async def list_providers(self, account: CanonicalId) -> Sequence[Provider]:
        return [PROVIDERS.decode(item.value) for item in await self._items(account, Kind.PROVIDER)]

    async def save(self, account: CanonicalId, kind: Kind, record: Record, revision: int) -> None:
        """Write a record if it still has this revision, which is 0 for a new one. Raises `ConcurrentModification`."""
        key = item_key(account, kind, record.name)
        value = CODECS[kind].encode(record)
        if len(value) > VALUE_BYTES_MAX:
            raise LimitExceeded(f"The {kind.value} {record.name} would exceed 1 MiB of storage.")
        await FeatureGate(self._control).admit(record)
        written = await self._control.put(key, value, expected_revision=revision)
        if written is None:
            raise _changed(record.name)
        self._view.learn(Change(key, value, written))

    async def is_available(self, feature: Feature) -> bool:
        """Return whether records can use an optional feature without ending the possibility of a downgrade."""
        return await FeatureGate(self._control).is_available(feature)

    async def update(
        self, account: CanonicalId, kind: Kind, held: LoadedEntity[Thing], **changes: object
    ) -> Thing:
        """Change fields of a loaded record and return the result. Raises `ConcurrentModification`."""
        changed = msgspec.structs.replace(held.record, **changes)
        await self.save(account, kind, changed, held.revision)
        return changed

    async def remove(
        self, account: CanonicalId, kind: Kind, name: str, revision: int, *, is_final: bool = True
    ) -> None:
        """Remove a record if it still has this revision. Raises `ConcurrentModification`.

        A final removal also deletes the copy from which a setup file could restore the record.
        """
        key, copy = item_key(account, kind, name), set_aside_key(account, kind.value, name.lower())
        if is_final and await self._control.get(copy):
            await self._control.delete(copy)
        if not await self._control.delete(key, expected_revision=revision):
            raise _changed(name)
        self._view.learn(Change(key, None, revision + 1))

    async def rename(
        self, account: CanonicalId, kind: Kind, held: LoadedEntity[Entity], changed: Entity
    ) -> None:
        """Write a record under its new name, then remove the old one."""
        if item_key(account, kind, held.record.name) == item_key(account, kind, changed.name):
            await self.save(account, kind, changed, held.revision)
            return
        await self.save(account, kind, changed, 0)
        await self.remove(account, kind, held.record.name, held.revision)

    async def _items(self, account: CanonicalId, kind: Kind) -> Iterable[Item]:
        return await self._control.list(item_key(account, kind))


def set_aside_key(account: CanonicalId, section: str, name: str) -> str:
    """Return the key of a record that a server's start has removed (`objstore/setup/removed_identities.py`)."""
    return f"{SETUP_SET_ASIDE}{account}/{section}/{name}"


def _changed(name: str) -> ConcurrentModification:
    return ConcurrentModification(
        f"The request was rejected because multiple requests to change {name} were submitted simultaneously."
    )
