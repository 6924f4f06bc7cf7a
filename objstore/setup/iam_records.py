"""The IAM records of root's account, present or planned, and their notation in a setup file."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final

import msgspec

from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.iam.state.record_store import CODECS
from objstore.iam.state.records import Entity, Kind, ManagedPolicy, ServiceAccount, item_key
from objstore.model.instant import MS_PER_SECOND
from objstore.setup import schema
from objstore.setup.problems import Conflict
from objstore.setup.quantities import show_limit
from objstore.setup.store_services import StoreServices

SECTIONS: Final = {
    Kind.POLICY: "policies",
    Kind.GROUP: "groups",
    Kind.USER: "users",
    Kind.SERVICE_ACCOUNT: "service_accounts",
}
"""Each kind refers only to earlier ones."""
DENY_ALL: Final = '{"Statement":{"Effect":"Deny","Action":"*","Resource":"*"}}'


class IamRecords:
    """`items` has the records by kind and lowercase name. They must be complete before any is shown."""

    def __init__(self, store: StoreServices, items: dict[tuple[Kind, str], Any]) -> None:
        self._store = store
        self.items = items

    @classmethod
    async def read(cls, store: StoreServices) -> IamRecords:
        items = {}
        for kind in (*SECTIONS, Kind.ROLE):
            for item in await store.control.list(item_key(store.root.identity.canonical_id, kind)):
                record = CODECS[kind].decode(item.value)
                items[kind, record.name.lower()] = record
        return cls(store, items)

    @cached_property
    def by_id(self) -> dict[str, Entity]:
        return {one.entity_id: one for one in self.items.values() if isinstance(one, Entity)}

    def find(self, kind: Kind, name: str) -> Any:
        record = self.items.get((kind, name.lower()))
        return record if record and record.name == name else None

    def require(self, kind: Kind, name: str) -> Any:
        if (record := self.find(kind, name)) is None:
            raise Conflict(f"it needs the {kind.value} {name}: declare it in {SECTIONS[kind]}")
        return record

    def arn(self, policy: str) -> str:
        """The account's own policy hides a built-in one of the same name, which then needs its ARN."""
        built_in = READY_MADE_ARN + policy.removeprefix(READY_MADE_ARN)
        if built_in in READY_MADE and not self.find(Kind.POLICY, policy):
            return built_in
        path = self.require(Kind.POLICY, policy).path
        return f"arn:aws:iam::{self._store.root.identity.account_id}:policy{path}{policy}"

    def policies_of(self, entity: Entity) -> Iterator[str]:
        """Yield the documents that apply through a group, or to a user."""
        if entity.is_disabled:
            yield from [DENY_ALL] * self._store.directory.has_minio_dialect
            return
        yield from dict(entity.inline).values()
        for arn in entity.attached:
            if arn in READY_MADE:
                yield READY_MADE[arn]
            elif policy := self.find(Kind.POLICY, arn.rpartition("/")[2]):
                yield policy.text
        for group in filter(None, map(self.by_id.get, entity.groups)):
            yield from self.policies_of(group)

    def show(self, kind: Kind, record: Entity | ManagedPolicy | ServiceAccount | None) -> Any:
        """Return a record as a file declares it, without secrets and defaults."""
        if record is None:
            return {}
        if isinstance(record, ManagedPolicy):
            return json.loads(record.text)
        if isinstance(record, ServiceAccount):
            return msgspec.to_builtins(self._service_account(record))
        shown = schema.Group(
            policies=sorted(map(self._policy_name, record.attached)),
            inline_policies={name: json.loads(text) for name, text in sorted(record.inline)},
            path=record.path,
            enabled=not record.is_disabled,
        )
        own: object = self._user(record) if kind is Kind.USER else {}
        return msgspec.to_builtins(own) | msgspec.to_builtins(shown)

    def _user(self, user: Entity) -> schema.User:
        keys = sorted(
            user.keys,
            key=lambda key: (not key.is_active, key.access_key != user.name, key.access_key),
        )
        first = keys[0].access_key if keys else ""
        second = (schema.Key(key.access_key, enabled=key.is_active) for key in keys[1:])
        return schema.User(
            access_key=None if first == user.name else first,
            second_key=next(second, None),
            groups=sorted(self.by_id[one].name for one in user.groups if one in self.by_id),
            permissions_boundary=self._policy_name(user.boundary),
            tags=dict(sorted(user.tags)),
            limit=show_limit(user.rate_limit) if user.rate_limit else None,
            enabled=user.has_active_key or not keys,
        )

    def _service_account(self, record: ServiceAccount) -> schema.ServiceAccount:
        owner, expires = self.by_id.get(record.owner_id), record.expires
        return schema.ServiceAccount(
            user=owner.name if owner else record.owner_id or schema.ROOT_USER,
            policy=json.loads(record.policy) if record.policy else None,
            expires=datetime.fromtimestamp(expires // MS_PER_SECOND, UTC) if expires else None,
            name=record.label,
            description=record.description,
            enabled=record.keys[0].is_active,
        )

    def _policy_name(self, arn: str) -> str:
        name = arn.rpartition("/")[2]
        return arn if arn in READY_MADE and self.find(Kind.POLICY, name) else name
