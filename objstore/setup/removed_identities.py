"""The IAM records that a server's start has removed, kept so that the right file can bring them back.

A start cannot tell a deliberate removal from a truncated or wrong file. A file alone cannot rebuild a user's ID, which bucket
policies refer to, nor the secrets and service accounts that it does not declare. These items grant no access, and
`objstore-node apply` discards them (`docs/formats/control.md`).
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from functools import partial
from typing import Any, Final

from objstore.iam.state.record_store import CODECS, set_aside_key
from objstore.iam.state.records import Kind
from objstore.setup.plan import Stage, Step
from objstore.setup.store_services import StoreServices


class Section(Enum):
    """Why a record was removed, which decides when it returns."""

    POLICY = "policy"
    GROUP = "group"
    USER = "user"
    SERVICE_ACCOUNT = "service-account"
    """These four have left the file, and return when a file declares them again."""
    UNDECLARED = "undeclared-service-account"
    """It was removed with its user, and returns with it."""
    KEY = "key"
    """It has left the declaration of its user. The item is that user's record with only this key."""


_KINDS: Final = {Section.UNDECLARED: Kind.SERVICE_ACCOUNT, Section.KEY: Kind.USER}


def _kind_of(section: Section) -> Kind:
    return _KINDS.get(section) or Kind(section.value)


def _item_key(store: StoreServices, section: Section, name: str) -> str:
    """The access keys of users are case sensitive, and the names of records are not."""
    account = store.root.identity.canonical_id
    return set_aside_key(account, section.value, name if section is Section.KEY else name.lower())


class RemovedIdentities:
    """The stored items, and the steps that change them."""

    def __init__(self, store: StoreServices, items: dict[Section, dict[str, Any]]) -> None:
        self._store, self._control = store, store.control
        self.items = items
        """The records of each section, by their name or access key."""

    @classmethod
    async def read(cls, store: StoreServices) -> RemovedIdentities:
        items: dict[Section, dict[str, Any]] = {section: {} for section in Section}
        for section, records in items.items():
            for item in await store.control.list(_item_key(store, section, "")):
                record = CODECS[_kind_of(section)].decode(item.value)
                name = record.keys[0].access_key if section is Section.KEY else record.name
                records[name] = record
        return cls(store, items)

    def names(self) -> Iterator[tuple[Section, str]]:
        for section, records in self.items.items():
            yield from ((section, name) for name in records)

    def keep(self, section: Section, name: str, record: Any) -> Step:
        """The step precedes every removal, so that an interrupted run loses nothing."""
        value = CODECS[_kind_of(section)].encode(record)
        write = partial(self._control.put, _item_key(self._store, section, name), value)
        return Step(Stage.SET_ASIDE, f"the copy of {name}", write)

    def discard(self, section: Section, name: str) -> Step:
        """The step follows every grant, for the same reason."""
        write = partial(self._control.delete, _item_key(self._store, section, name))
        return Step(Stage.DISCARD, f"the copy of {name}", write)
