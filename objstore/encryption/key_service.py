"""The key service: wraps and unwraps data keys under named, versioned master keys.

A record in the control store says where each name lives: in the local key ring or in Vault. A server that cannot use that key
fails the request. It never falls back to another key, and never creates a key for a name that has a record.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from objstore.cluster.control.keys import MASTER_KEYS
from objstore.cluster.control.store import ControlStore
from objstore.config.settings import KmsSettings
from objstore.encryption.key_ring import KeyRing, version_of
from objstore.encryption.key_wrap import KEY_BYTES
from objstore.model.encryption import WrappedKey
from objstore.model.errors import (
    InvalidArgument,
    KmsKeyExists,
    KmsKeyNotFound,
    MasterKeyUnavailable,
)
from objstore.model.instant import Clock, Instant
from objstore.model.key_ids import KEY_NAME_RULE, is_key_name, key_arn, key_name, names_default_key
from objstore.model.versioned import RecordCodec
from objstore.operating_system.clock import SystemClock

if TYPE_CHECKING:
    from objstore.encryption.transit import Transit

__all__ = ["NAMES", "KeyService", "MasterKeyRecord", "decode_key"]

NAMES: Final = f"{MASTER_KEYS}names/"
_DEFAULTS: Final = KmsSettings()

_log = structlog.get_logger("objstore.keys")


class MasterKeyRecord(msgspec.Struct, frozen=True, array_like=True):
    """A named master key. It holds no secret."""

    name: str
    created: Instant
    versions: tuple[bytes, ...] = ()
    """The fingerprints of its versions in the local key ring, oldest first."""
    vault_check: bytes = b""
    """Random bytes that Vault encrypted, which identify its key. If set, new data keys are wrapped in Vault."""


_RECORD: Final = RecordCodec(MasterKeyRecord, version=1)


def decode_key(value: bytes) -> MasterKeyRecord:
    return _RECORD.decode(value)


class KeyService:
    """Methods raise `KmsKeyNotFound`, `MasterKeyUnavailable` and `Unavailable`."""

    def __init__(
        self,
        control: ControlStore,
        settings: KmsSettings = _DEFAULTS,
        *,
        clock: Clock | None = None,
        region: str = "us-east-1",
        has_auto_encryption: Callable[[], bool] | None = None,
        creation_error: str = "",
    ) -> None:
        self.settings = settings
        self.ring = KeyRing(control, settings)
        self.region = region
        self.default_key_id = key_arn(settings.kms_default_key, region)
        self.has_auto_encryption = has_auto_encryption or (lambda: settings.auto_encryption)
        """In a cluster, the setting of another node also counts."""
        self._creation_error = creation_error
        """If set, no key or version is created, because this process lacks the server's protection for it."""
        self._control = control
        self._clock = clock or SystemClock()
        self._creating = asyncio.Lock()

    @cached_property
    def transit(self) -> Transit | None:
        """The Vault of this server, if one is configured."""
        if not self.settings.vault_address:
            return None
        from objstore.encryption.transit import Transit  # noqa: PLC0415 - most servers have no Vault
        from objstore.encryption.vault_client import VaultClient  # noqa: PLC0415 - likewise

        return Transit(VaultClient(self.settings), self.settings.vault_mount)

    def close(self) -> None:
        if self.transit is not None:
            self.transit.client.close()

    # --- data keys

    async def wrap(self, data_key: bytes, key_id: str, context: bytes) -> WrappedKey:
        """Wrap a data key under the current version of a key. An empty ID selects the default key."""
        if names_default_key(key_id):
            key_id = self.default_key_id if key_id else self.settings.kms_default_key
        key = await self._resolve(key_id)
        if key.vault_check:
            transit = self._transit_for(key.name)
            wrapped = WrappedKey(key_id, *await transit.wrap(key.name, data_key, context))
            # Vault's response does not identify its key. If another key has taken the name, restoring the original would
            # make this object unreadable, so the check follows every wrap and is never cached.
            await transit.verify(key.name, key.vault_check)
            return wrapped
        ciphertext = await self.ring.wrap(key.versions[-1], data_key, context)
        return WrappedKey(key_id, len(key.versions), ciphertext)

    async def unwrap(self, wrapped: WrappedKey, context: bytes) -> bytes:
        """Return the data key. Raises `CorruptRecord` if it was wrapped for another context."""
        if (version := version_of(wrapped.ciphertext)) is not None:
            return await self.ring.unwrap(version, wrapped.ciphertext, context)
        name = _name_in(wrapped.key_id)
        return await self._transit_for(name).unwrap(name, wrapped.ciphertext, context)

    async def rewrap(self, wrapped: WrappedKey, key_id: str, context: bytes) -> WrappedKey:
        return await self.wrap(await self.unwrap(wrapped, context), key_id, context)

    async def check(self, key_id: str) -> WrappedKey:
        """Wrap a dummy data key, which raises if the master key cannot be used."""
        return await self.wrap(bytes(KEY_BYTES), key_id, b"")

    # --- administration

    async def keys(self) -> list[MasterKeyRecord]:
        """Return the keys that this store has created or used."""
        return [decode_key(item.value) for item in await self._control.list(NAMES)]

    async def current_version(self, key: MasterKeyRecord) -> int:
        """Return the version that `wrap` uses, after checking that this server can use it."""
        if not key.vault_check:
            await self.ring.open(key.versions[-1])
            return len(key.versions)
        transit = self._transit_for(key.name)
        await transit.verify(key.name, key.vault_check)
        return await transit.latest_version(key.name) or 0

    async def create(self, name: str) -> MasterKeyRecord:
        """Create a key: in Vault if one is configured, which may have it already, and otherwise in the local ring."""
        if not is_key_name(name):
            raise InvalidArgument(f"A key name has {KEY_NAME_RULE}.")
        if await self._control.get(NAMES + name) is None:
            key = await self._new_key(name, may_create=True)
            if await self._publish(key):
                return key
        raise KmsKeyExists(f"The master key {name} already exists.")

    async def rotate(self, key_id: str) -> MasterKeyRecord:
        """Add a version, which wraps all new data keys. Older versions stay."""
        key = await self._resolve(self.default_key_id if names_default_key(key_id) else key_id)
        key = await self._update(key.name, self._rotated)
        _log.info("master_key_rotated", key=key.name)
        return key

    async def protect(self) -> None:
        """Move the keys to the configured secret key and Vault. An interrupted call can be repeated.

        Every local key gets a new version, because the old ones may survive in backups and in free space on the drives.
        """
        self._require_protection()
        if self.ring.has_secret_key:
            await self.ring.reseal()
        elif self.transit is None:
            raise InvalidArgument(
                "This server has nothing to protect the keys with: set kms_secret_key_file or vault_address, and restart it."
            )
        for key in await self.keys():
            if not key.vault_check:
                await self._update(key.name, self._moved if self.transit else self._rotated)
        _log.info("master_keys_protected")

    # --- records

    async def _resolve(self, key_id: str) -> MasterKeyRecord:
        """Return the record of a key. The first use of a declared key, or of one that exists in Vault, writes it."""
        name = _name_in(key_id)
        is_declared = name == self.settings.kms_default_key or name in self.settings.kms_keys
        while (item := await self._control.get(NAMES + name)) is None:
            if not is_declared:
                await self._publish(await self._new_key(name, may_create=False))
                continue
            async with self._creating:
                if await self._control.get(NAMES + name) is None:
                    await self._publish(await self._new_key(name, may_create=True))
        return decode_key(item.value)

    def _require_protection(self) -> None:
        if self._creation_error:
            raise MasterKeyUnavailable(self._creation_error)

    async def _new_key(self, name: str, *, may_create: bool) -> MasterKeyRecord:
        key = MasterKeyRecord(name, self._clock.now())
        if self.transit is None and may_create:
            return await self._rotated(key)
        if self.transit is not None and (may_create or await self.transit.latest_version(name)):
            return await self._moved(key)
        raise KmsKeyNotFound(f"Invalid keyId '{name}': there is no such master key.")

    async def _publish(self, key: MasterKeyRecord) -> bool:
        """Return False if another gateway was first. The version of the loser stays in the ring, unused."""
        value = _RECORD.encode(key)
        if await self._control.put(NAMES + key.name, value, expected_revision=0) is None:
            return False
        _log.info("master_key_created", key=key.name, is_in_vault=bool(key.vault_check))
        return True

    async def _update(
        self, name: str, change: Callable[[MasterKeyRecord], Awaitable[MasterKeyRecord]]
    ) -> MasterKeyRecord:
        while item := await self._control.get(NAMES + name):
            key = await change(decode_key(item.value))
            value = _RECORD.encode(key)
            if await self._control.put(item.key, value, expected_revision=item.revision):
                return key
        raise KmsKeyNotFound(f"Invalid keyId '{name}': there is no such master key.")

    async def _rotated(self, key: MasterKeyRecord) -> MasterKeyRecord:
        self._require_protection()
        if not key.vault_check:
            return replace(key, versions=(*key.versions, await self.ring.add_version()))
        transit = self._transit_for(key.name)
        await transit.verify(key.name, key.vault_check)
        await transit.rotate(key.name)
        return await self._with_check(key)

    async def _moved(self, key: MasterKeyRecord) -> MasterKeyRecord:
        if key.vault_check:
            return key
        transit = self._transit_for(key.name)
        if await transit.latest_version(key.name) is None:
            await transit.create(key.name)
        return await self._with_check(key)

    async def _with_check(self, key: MasterKeyRecord) -> MasterKeyRecord:
        _, ciphertext = await self._transit_for(key.name).wrap(key.name, os.urandom(8), b"")
        return replace(key, vault_check=ciphertext)

    def _transit_for(self, name: str) -> Transit:
        if self.transit is None:
            raise MasterKeyUnavailable(
                f"The master key {name} is in Vault, but this server has no Vault configured. "
                "An administrator must set vault_address and its credentials."
            )
        return self.transit


def _name_in(key_id: str) -> str:
    name = key_name(key_id)
    if name is None:
        raise KmsKeyNotFound("Invalid keyId: it is not the name, alias or ARN of a master key.")
    return name
