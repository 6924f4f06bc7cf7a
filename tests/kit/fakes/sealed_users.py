"""Users whose secrets are sealed with a chosen key, as earlier versions left them after a copy of the store key changed."""

from __future__ import annotations

import os

from objstore.cluster.control.store import ControlStore
from objstore.iam.state.records import ENTITIES, AccessKey, Entity, Kind, account_named, item_key
from objstore.iam.state.sealing import Sealer
from objstore.model.instant import Instant

__all__ = ["add_user", "secret_of"]


async def add_user(control: ControlStore, name: str, store_key: bytes) -> None:
    """Store a user with one access key of the same name, whose secret is `of <name>`."""
    key = AccessKey(name, Sealer(store_key, os.urandom).seal(f"of {name}", name), Instant(1))
    await control.put(_item(name), ENTITIES.encode(Entity(name, name, Instant(1), keys=(key,))))


async def secret_of(control: ControlStore, name: str, store_key: bytes) -> str:
    """Return the secret of such a user. Raises `CorruptRecord` if another key has sealed it."""
    item = await control.get(_item(name))
    assert item is not None
    return Sealer(store_key, os.urandom).open(ENTITIES.decode(item.value).keys[0].secret, name)


def _item(name: str) -> str:
    return item_key(account_named("root"), Kind.USER, name)
