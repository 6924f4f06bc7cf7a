"""The root keys of a cluster. The first node creates them, and the others adopt them.

They are in the control store, encrypted with the cluster secret. Only nodes have that secret, and their drives hold the keys
anyway. The item is authenticated, so it determines the correct store key, and the copies in a node's directories are repaired
from it. A lost item is recreated from those copies. After a rotation, `objstore.iam.state.root_rotation` determines the root
keys, and the item follows it.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path

import msgspec

from objstore.cluster.control.keys import ROOT_KEYS_KEY, ROTATED_ROOT_KEYS
from objstore.cluster.control.store import ControlStore, Item
from objstore.cluster.nodes import record_node
from objstore.cluster.peers.credentials import secret_id
from objstore.cluster.peers.secret import ClusterSecret
from objstore.config.root_keys import (
    ROOT_KEYS_FILE,
    KeyOrigin,
    KeyPair,
    RootKeys,
    find_root_keys,
    new_key_pair,
    stored_root_keys,
)
from objstore.config.settings import AccessSettings, Secret
from objstore.drive_management.store_key import (
    RESET_FILE,
    adopt_store_key,
    find_store_key,
    is_reset_requested,
    open_store_key,
)
from objstore.iam.state.root_rotation import ROTATION_KEY, open_rotation, read_rotation
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import CorruptRecord, Unavailable
from objstore.model.names import NodeId
from objstore.model.startup import StartupError

__all__ = [
    "record_root_key",
    "replace_shared_pair",
    "seal_keys_of",
    "shared_root_keys",
    "unseal_root_keys",
]


class _Keys(msgspec.Struct, frozen=True):
    access_key: str
    secret_key: str
    store_key: str


async def shared_root_keys(
    control: ControlStore,
    secrets: Sequence[ClusterSecret],
    directories: Sequence[Path],
) -> RootKeys:
    """Return the stored root keys of the cluster, and give each directory the store key. Raises `StartupError`."""
    item = await control.get(ROOT_KEYS_KEY)
    if item is None or (
        is_reset_requested(directories) and not _opening(await _sealed(control, secrets), secrets)
    ):
        store_key = await find_store_key(control, directories)
        sealed = await asyncio.to_thread(_make, directories, store_key, secrets[0])
        await control.put(
            ROOT_KEYS_KEY, sealed, expected_revision=0 if item is None else item.revision
        )
    keys = await _opened(control, secrets)
    shared = RootKeys(
        keys.access_key,
        Secret(keys.secret_key),
        KeyOrigin.STORED,
        directories[0] / ROOT_KEYS_FILE if directories else None,
        Secret(keys.store_key),
    )
    await adopt_store_key(control, directories, shared.store_key)
    if rotation := await read_rotation(control, shared.store_key):
        shared = rotation.apply(shared)
        await replace_shared_pair(control, secrets, rotation.pair)
    return shared


async def replace_shared_pair(
    control: ControlStore, secrets: Sequence[ClusterSecret], pair: KeyPair
) -> None:
    """Remove revoked root keys from the items. The rotation overrides them, so a failure is left to the next start."""
    with suppress(Unavailable):
        for item, secret in product(await control.list(ROOT_KEYS_KEY), secrets):
            if text := _open(item.value, secret):
                keys = msgspec.json.decode(text, type=_Keys)
                if (keys.access_key, Secret(keys.secret_key)) != pair:
                    sealed = _seal_keys(pair, Secret(keys.store_key), secret)
                    await control.put(item.key, sealed, expected_revision=item.revision)


async def record_root_key(control: ControlStore, node: NodeId, access_key: str) -> None:
    """Store the root access key of a node in its record, where nodes of older releases compare it with their own."""
    await record_node(
        control, node, lambda record: msgspec.structs.replace(record, root_key=access_key)
    )


async def seal_keys_of(
    control: ControlStore, directories: Sequence[Path], secret: ClusterSecret
) -> bytes:
    """Return the item for the keys of a standalone store that becomes a cluster. Raises `StartupError`."""
    store_key = await open_store_key(control, directories)
    rotation = await read_rotation(control, store_key)
    root = await asyncio.to_thread(find_root_keys, directories) if rotation is None else rotation
    return _seal_keys(root.pair, store_key, secret)


def _make(directories: Sequence[Path], store_key: Secret, secret: ClusterSecret) -> bytes:
    """Return the item for the stored root keys, or for new ones. These are not stored yet: another node may be first."""
    stored = stored_root_keys(AccessSettings(), directories)
    return _seal_keys(stored[0].pair if stored else new_key_pair(), store_key, secret)


def _seal_keys(pair: KeyPair, store_key: Secret, secret: ClusterSecret) -> bytes:
    keys = _Keys(pair.access_key, pair.secret_key.reveal(), store_key.reveal())
    return _seal(msgspec.json.encode(keys).decode(), secret)


async def _opened(control: ControlStore, secrets: Sequence[ClusterSecret]) -> _Keys:
    """Decrypt the keys, and store a copy for each of `secrets`. With a single secret, delete the copies for all others."""
    items = await _sealed(control, secrets)
    opening = _opening(items, secrets)
    if not opening:
        raise StartupError(
            "the cluster's root keys were encrypted with a different cluster secret",
            next_step="add the previous secret to the secret file on all nodes, next to the new one, and start them once "
            f"with both. If that secret is lost, create the empty file {RESET_FILE} in a data directory of every "
            "node and start them all: they restore the keys from the copies in their directories",
        )
    text = next(iter(opening.values()))[1]
    for secret in secrets:
        if secret not in opening:
            await control.put(_name_for(secret), _seal(text, secret))
    if len(secrets) == 1:
        if opening[secrets[0]][0] != ROOT_KEYS_KEY:
            await control.put(ROOT_KEYS_KEY, _seal(text, secrets[0]))
        for item in items:
            if item.key != ROOT_KEYS_KEY:
                await control.delete(item.key)
    return msgspec.json.decode(text, type=_Keys)


def _opening(
    items: Collection[Item], secrets: Sequence[ClusterSecret]
) -> dict[ClusterSecret, tuple[str, str]]:
    """Return the item key and the plaintext for each secret that decrypts one of the items."""
    return {
        secret: (item.key, text)
        for item in items
        for secret in secrets
        if (text := _open(item.value, secret))
    }


async def _sealed(control: ControlStore, secrets: Sequence[ClusterSecret]) -> Collection[Item]:
    """Return the encrypted key items. Missing ones are looked up in etcd, because another node may have just written them."""
    found = {item.key: item for item in await control.list(ROOT_KEYS_KEY)}
    for name in (ROOT_KEYS_KEY, *(_name_for(secret) for secret in secrets)):
        if name not in found and (item := await control.get(name)) is not None:
            found[name] = item
    return found.values()


def _name_for(secret: ClusterSecret) -> str:
    return f"{ROTATED_ROOT_KEYS}{secret_id(secret).hex()}"


def _seal(text: str, secret: ClusterSecret) -> bytes:
    return Sealer(secret.value, os.urandom).seal(text, ROOT_KEYS_KEY)


def _open(sealed: bytes, secret: ClusterSecret) -> str:
    """Decrypt an item. Return an empty string if it was encrypted with another secret."""
    try:
        return Sealer(secret.value, os.urandom).open(sealed, ROOT_KEYS_KEY)
    except CorruptRecord:
        return ""


def unseal_root_keys(content: Mapping[str, bytes], secrets: Sequence[ClusterSecret]) -> RootKeys:
    """Return the stored root keys and the store key from an export of the control store. Raises `StartupError`."""
    items = [Item(key, value, 0) for key, value in content.items() if key.startswith(ROOT_KEYS_KEY)]
    for _, text in _opening(items, secrets).values():
        keys = msgspec.json.decode(text, type=_Keys)
        secret_key, store_key = Secret(keys.secret_key), Secret(keys.store_key)
        shared = RootKeys(
            keys.access_key, secret_key, KeyOrigin.STORED, Path(ROOT_KEYS_FILE), store_key
        )
        rotation = open_rotation(content.get(ROTATION_KEY), store_key)
        return shared if rotation is None else rotation.apply(shared)
    raise StartupError(
        "the cluster secret cannot decrypt the cluster's root keys",
        next_step="use the cluster secret file of a running node",
    )
