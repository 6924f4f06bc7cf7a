"""Copies of the IAM records that a server's start has removed, kept so that the right file can restore them.

A start cannot tell a deliberate removal from a truncated or wrong file. A file alone cannot rebuild a user's ID, which bucket
policies refer to, nor the secrets and service accounts that it does not declare. The copies grant no access, and
`objstore-node apply` discards them (`docs/formats/control.md`).

This module stores the copies. `identity_restoration.py` decides which ones a run saves, restores and discards.
"""

from __future__ import annotations

from enum import Enum
from functools import partial
from typing import Any

from objstore.iam.state.record_store import CODECS, set_aside_key
from objstore.iam.state.records import Kind
from objstore.setup.plan import Stage, Step
from objstore.setup.store_services import StoreServices


class CopyKind(Enum):
    """What a copy holds, which decides when it is restored. The value is part of its control-store key.

    The first four have left the file, and are restored when a file declares them again. They have the values of IAM's `Kind`.
    """

    POLICY = "policy"
    GROUP = "group"
    USER = "user"
    SERVICE_ACCOUNT = "service-account"
    UNDECLARED_SERVICE_ACCOUNT = "undeclared-service-account"
    """A service account that no file declared. It was removed with its user, and is restored with it."""
    KEY = "key"
    """An access key that has left the declaration of its user. The copy is that user's record with only this key."""

    @property
    def record_kind(self) -> Kind:
        """The kind of IAM record that such a copy holds."""
        if self is CopyKind.UNDECLARED_SERVICE_ACCOUNT:
            return Kind.SERVICE_ACCOUNT
        if self is CopyKind.KEY:
            return Kind.USER
        return Kind(self.value)


def _item_key(store: StoreServices, kind: CopyKind, name: str) -> str:
    """Return the control-store key of a copy, or for an empty name the prefix of all copies of its kind."""
    # The access keys of users are case sensitive, and the names of records are not.
    if kind is not CopyKind.KEY:
        name = name.lower()
    return set_aside_key(store.root.identity.canonical_id, kind.value, name)


class RemovedIdentities:
    """The stored copies of removed IAM records, and the steps that save and discard them."""

    def __init__(self, store: StoreServices, copies: dict[CopyKind, dict[str, Any]]) -> None:
        self._store = store
        self.copies = copies
        """The IAM records of each kind by their name. Those of `CopyKind.KEY` are listed by their access key."""

    @classmethod
    async def read(cls, store: StoreServices) -> RemovedIdentities:
        """Read all copies from the control store."""
        copies: dict[CopyKind, dict[str, Any]] = {}
        for kind in CopyKind:
            copies[kind] = {}
            for item in await store.control.list(_item_key(store, kind, "")):
                record = CODECS[kind.record_kind].decode(item.value)
                name = record.keys[0].access_key if kind is CopyKind.KEY else record.name
                copies[kind][name] = record
        return cls(store, copies)

    def step_to_save(self, kind: CopyKind, name: str, record: Any) -> Step:
        """Return a step that stores a copy of the record. It runs before every removal, so an interrupted run loses nothing."""
        value = CODECS[kind.record_kind].encode(record)
        write = partial(self._store.control.put, _item_key(self._store, kind, name), value)
        return Step(Stage.SET_ASIDE, f"the copy of {name}", write)

    def step_to_discard(self, kind: CopyKind, name: str) -> Step:
        """Return a step that deletes a copy. It runs after every restoration, so an interrupted run loses nothing."""
        delete = partial(self._store.control.delete, _item_key(self._store, kind, name))
        return Step(Stage.DISCARD, f"the copy of {name}", delete)
