"""The record of a root key rotation: the current pair, and the fingerprints of all revoked pairs.

The record is one control store item, so a rotation is atomic and as durable as any other change. Its key is below `iam/`, so
every process applies it before the rotation returns, and backups include it. A store that was never rotated has no record.

See `docs/formats/control.md`.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from objstore.cluster.control.keys import IAM
from objstore.cluster.control.store import ControlStore
from objstore.config.root_keys import KeyOrigin, KeyPair, RootKeys
from objstore.config.settings import Secret
from objstore.iam.state.records import account_named
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import CorruptRecord

__all__ = ["ROTATION_KEY", "Rotation", "open_rotation", "pair_fingerprint", "read_rotation"]

ROTATION_KEY: Final = f"{IAM}{account_named('root')}/root-keys/current"


class _Record(msgspec.Struct, frozen=True):
    access_key: str
    secret_key: str
    revoked: tuple[str, ...]


class Rotation(NamedTuple):
    """The result of all rotations so far."""

    pair: KeyPair
    revoked: frozenset[str]
    """The fingerprints of the pairs that must never be accepted again."""

    @classmethod
    def to(cls, pair: KeyPair, revoking: Iterable[str]) -> Rotation:
        return cls(pair, frozenset(revoking) - {pair_fingerprint(pair)})

    def has_revoked(self, pair: KeyPair) -> bool:
        return pair_fingerprint(pair) in self.revoked

    def apply(self, keys: RootKeys) -> RootKeys:
        """Return the keys that a process with `keys` must accept. Keys in the settings stay unless they are revoked."""
        if keys.is_configured and not self.has_revoked(keys.pair):
            return keys
        access_key, secret_key = self.pair
        return replace(keys, access_key=access_key, secret_key=secret_key, origin=KeyOrigin.STORED)

    def seal(self, store_key: Secret) -> bytes:
        access_key, secret_key = self.pair
        record = _Record(access_key, secret_key.reveal(), tuple(sorted(self.revoked)))
        return _sealer(store_key).seal(msgspec.json.encode(record).decode(), ROTATION_KEY)


def pair_fingerprint(pair: KeyPair) -> str:
    text = f"objstore root keys\0{pair.access_key}\0{pair.secret_key.reveal()}"
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()


def open_rotation(value: bytes | None, store_key: Secret) -> Rotation | None:
    """Decode the value of the item. Return None if there is none, or if it was sealed with a store key that has been lost."""
    if value is None:
        return None
    try:
        text = _sealer(store_key).open(value, ROTATION_KEY)
    except CorruptRecord:
        return None
    record = msgspec.json.decode(text, type=_Record)
    pair = KeyPair(record.access_key, Secret(record.secret_key))
    return Rotation(pair, frozenset(record.revoked))


async def read_rotation(control: ControlStore, store_key: Secret) -> Rotation | None:
    """Uses `list`, which reads the node's own copy of the control store, whereas `get` may need etcd."""
    items = await control.list(ROTATION_KEY)
    return open_rotation(items[0].value if items else None, store_key)


def _sealer(store_key: Secret) -> Sealer:
    return Sealer(bytes.fromhex(store_key.reveal()), os.urandom)
