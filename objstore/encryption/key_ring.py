"""The local key ring: versions of master keys in the control store, optionally encrypted with an external secret key.

A version is stored under its own fingerprint and is never deleted. No write can therefore replace one, and the merge after a
rollback of etcd keeps the versions of both histories. The ring does not depend on the root keys, the store key or the cluster
secret. See `docs/formats/key-ring.md`.
"""

from __future__ import annotations

import asyncio
import os
from typing import Final

import msgspec

from objstore.cluster.control.keys import MASTER_KEYS
from objstore.cluster.control.store import ControlStore
from objstore.config.kms import read_secret_keys
from objstore.config.settings import KmsSettings
from objstore.encryption.key_wrap import (
    FINGERPRINT_BYTES,
    KEY_BYTES,
    fingerprint,
    unwrap_key,
    wrap_key,
)
from objstore.model.errors import CorruptRecord, MasterKeyUnavailable, check
from objstore.model.versioned import RecordCodec

__all__ = ["KeyRing", "StoredVersion", "decode_version", "version_of"]

VERSIONS: Final = f"{MASTER_KEYS}versions/"
_SEAL: Final = f"{MASTER_KEYS}seal"
"""The fingerprint of the secret key that encrypts new versions; empty if there is none."""
_FORMAT: Final = b"\x01"


class StoredVersion(msgspec.Struct, frozen=True, array_like=True):
    """One version of a master key."""

    seal: bytes
    """The fingerprint of the secret key that encrypts `material`; empty if it is not encrypted."""
    material: bytes


_VERSION: Final = RecordCodec(StoredVersion, version=1)
_FINGERPRINT: Final = RecordCodec(bytes, version=1)


def decode_version(value: bytes) -> StoredVersion:
    return _VERSION.decode(value)


def version_of(ciphertext: bytes) -> bytes | None:
    """Return the fingerprint of the version that wrapped a data key, or None if the local ring did not wrap it."""
    return ciphertext[1 : 1 + FINGERPRINT_BYTES] if ciphertext.startswith(_FORMAT) else None


class KeyRing:
    """Wraps data keys under versions, which it identifies by fingerprint. Methods raise `MasterKeyUnavailable`."""

    def __init__(self, control: ControlStore, settings: KmsSettings) -> None:
        self._control = control
        self._settings = settings
        self._secrets: dict[bytes, bytes] = {}
        self._opened: dict[bytes, bytes] = {}
        self.requested_seals: set[bytes] = set()
        """The seals of the versions that this process has tried to open."""

    @property
    def has_secret_key(self) -> bool:
        return bool(self._settings.kms_secret_key or self._settings.kms_secret_key_file)

    async def wrap(self, version: bytes, data_key: bytes, context: bytes) -> bytes:
        return _FORMAT + version + wrap_key(await self.open(version), data_key, context)

    async def unwrap(self, version: bytes, ciphertext: bytes, context: bytes) -> bytes:
        return unwrap_key(await self.open(version), ciphertext[1 + FINGERPRINT_BYTES :], context)

    async def open(self, version: bytes) -> bytes:
        """Return the key material of a version."""
        if version not in self._opened:
            item = await self._control.get(VERSIONS + version.hex())
            if item is None:
                raise MasterKeyUnavailable(
                    f"The key ring lacks the master key version {version.hex()}. "
                    "An administrator must restore the store from a backup that contains it."
                )
            stored = decode_version(item.value)
            self.requested_seals.add(stored.seal)
            self._opened[version] = await self._unsealed(version, stored)
        return self._opened[version]

    async def add_version(self) -> bytes:
        """Generate a version, and return its fingerprint when it is durable."""
        item = await self._control.get(_SEAL)
        if item is None:
            first = _FINGERPRINT.encode(await self.configured_seal())
            await self._control.put(_SEAL, first, expected_revision=0)
            item = await self._control.get(_SEAL)
        if item is None:
            raise CorruptRecord("the control store lost the seal of the key ring")
        material = os.urandom(KEY_BYTES)
        version = fingerprint(material)
        stored = await self._sealed(version, material, _FINGERPRINT.decode(item.value))
        await self._control.put(VERSIONS + version.hex(), _VERSION.encode(stored))
        return version

    async def seals(self) -> set[bytes]:
        """Return the fingerprints of the secret keys that the stored versions need. An empty one stands for no key."""
        return {decode_version(item.value).seal for item in await self._control.list(VERSIONS)}

    async def configured_seal(self) -> bytes:
        """Return the fingerprint of the first configured secret key, or nothing."""
        await self._load_secrets()
        return next(iter(self._secrets), b"")

    async def require_secret(self, seal: bytes) -> bytes:
        """Return the configured secret key with a fingerprint."""
        if seal not in self._secrets:
            await self._load_secrets()
        if seal in self._secrets:
            return self._secrets[seal]
        found = ", ".join(other.hex() for other in self._secrets)
        state = f"has a different one ({found})" if found else "has none"
        raise MasterKeyUnavailable(
            f"The key ring is encrypted with the secret key that has the fingerprint {seal.hex()}, but this server {state}. "
            "An administrator must set kms_secret_key_file to the file with that key."
        )

    async def reseal(self) -> None:
        """Encrypt all versions with the first configured secret key. An interrupted call can be repeated."""
        seal = await self.configured_seal()
        check(seal, "the key ring cannot be encrypted without a secret key")
        for other in await self.seals() - {b""}:
            await self.require_secret(other)
        await self._control.put(_SEAL, _FINGERPRINT.encode(seal))
        for item in await self._control.list(VERSIONS):
            version, stored = bytes.fromhex(item.key[len(VERSIONS) :]), decode_version(item.value)
            if stored.seal != seal:
                stored = await self._sealed(version, await self._unsealed(version, stored), seal)
                await self._control.put(item.key, _VERSION.encode(stored))

    async def _sealed(self, version: bytes, material: bytes, seal: bytes) -> StoredVersion:
        if seal:
            material = wrap_key(await self.require_secret(seal), material, version)
        return StoredVersion(seal, material)

    async def _unsealed(self, version: bytes, stored: StoredVersion) -> bytes:
        material = stored.material
        if stored.seal:
            material = unwrap_key(await self.require_secret(stored.seal), material, version)
        if fingerprint(material) != version:
            raise CorruptRecord("a master key does not match its fingerprint")
        return material

    async def _load_secrets(self) -> None:
        if not self.has_secret_key:
            return
        try:
            keys = await asyncio.to_thread(read_secret_keys, self._settings)
        except ValueError as error:
            raise MasterKeyUnavailable(
                "The server cannot read the secret key of its key ring. "
                "An administrator must restore the file that kms_secret_key_file names."
            ) from error
        self._secrets = {fingerprint(key): key for key in keys}
