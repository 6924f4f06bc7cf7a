"""The admin API operations on the master keys of server-side encryption. None of them returns or deletes key material."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Literal

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.control.store import ControlStore
from objstore.encryption.key_service import KeyService, MasterKeyRecord
from objstore.encryption.key_status import Protection, key_status
from objstore.jobs.security.rewrap import last_rewrap, start_rewrap
from objstore.model.errors import KmsUnavailable, MasterKeyUnavailable
from objstore.model.key_ids import key_arn
from objstore.s3.syntax.dates import iso_date

__all__ = ["MasterKeysApi"]

_ROTATE: Final = "objstore:RotateMasterKey"


class MasterKeyName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a master key."""

    name: str


class MasterKey(msgspec.Struct, frozen=True):
    """A master key."""

    name: str
    arn: str
    provider: Literal["local", "vault"]
    version: int | None
    """The version that wraps new data keys; null if this node cannot use the key."""
    created: str
    """For a key in Vault, the time of its first use by this store."""
    is_default: bool
    error: str
    """Why this node cannot use the key; empty if it can."""


class VaultStatus(msgspec.Struct, frozen=True):
    """The Vault of the node that responds."""

    address: str
    error: str
    """Empty if Vault is reachable and unsealed."""


class RewrapStatus(msgspec.Struct, frozen=True):
    """The current or last run of the rewrap job."""

    is_running: bool
    rewrapped: int
    failed: int
    error: str
    """The cause of the last failure."""
    ended: str | None


class MasterKeys(msgspec.Struct, frozen=True):
    """The master keys, as the node that responds sees them."""

    keys: list[MasterKey]
    default_key: str
    """It is absent from `keys` until its first use."""
    protection: Protection
    """What this node is configured with."""
    is_beside_data: bool
    """Whether the drives alone are enough to decrypt some new objects."""
    needs_protect: bool
    """Whether some keys do not use the configured protection yet."""
    vault: VaultStatus | None
    rewrap: RewrapStatus
    error: str = ""
    """Why this node cannot use some keys or their older versions."""


class MasterKeysApi:
    """The handlers and their rows in the operation table."""

    def __init__(self, keys: KeyService, control: ControlStore) -> None:
        self._keys = keys
        self._control = control

    def operations(self) -> Iterator[Operation]:
        yield Operation(
            method="GET",
            path="master-keys",
            summary="List the master keys, with the state of Vault and of the rewrap job.",
            serve=self._list,
            action="objstore:ListMasterKeys",
        )
        yield Operation(
            method="POST",
            path="master-keys",
            summary="Create a master key.",
            serve=self._create,
            action="objstore:CreateMasterKey",
        )
        yield Operation(
            method="POST",
            path="master-keys/{name}/rotate",
            summary="Add a version to a master key, and start the rewrap job.",
            serve=self._rotate,
            action=_ROTATE,
        )
        yield Operation(
            method="POST",
            path="master-keys/rewrap",
            summary="Start the job that wraps all data keys under the current master key versions.",
            serve=self._rewrap,
            action=_ROTATE,
        )
        yield Operation(
            method="POST",
            path="master-keys/protect",
            summary="Move the master keys to the configured secret key or Vault, and start the rewrap job.",
            serve=self._protect,
            action=_ROTATE,
        )

    async def _list(self, _principal: AdminPrincipal, _: Nothing) -> MasterKeys:
        settings, status = self._keys.settings, await key_status(self._keys)
        run, address = await last_rewrap(self._control), settings.vault_address
        ended = iso_date(run.ended) if run.ended else None
        return MasterKeys(
            [await self._shown(key, status.vault_error) for key in await self._keys.keys()],
            settings.kms_default_key,
            status.protection,
            status.is_beside_data,
            status.needs_protect,
            VaultStatus(address, status.vault_error) if address else None,
            RewrapStatus(run.is_running, run.rewrapped, run.failed, run.error, ended),
            status.key_error,
        )

    async def _create(self, _principal: AdminPrincipal, request: MasterKeyName) -> MasterKey:
        return await self._shown(await self._keys.create(request.name))

    async def _rotate(self, _principal: AdminPrincipal, request: MasterKeyName) -> MasterKey:
        key = await self._keys.rotate(request.name)
        await start_rewrap(self._control)
        return await self._shown(key)

    async def _rewrap(self, _principal: AdminPrincipal, _: Nothing) -> Nothing:
        await start_rewrap(self._control)
        return Nothing()

    async def _protect(self, principal: AdminPrincipal, request: Nothing) -> MasterKeys:
        await self._keys.protect()
        await start_rewrap(self._control)
        return await self._list(principal, request)

    async def _shown(self, key: MasterKeyRecord, vault_error: str = "") -> MasterKey:
        """With `vault_error`, Vault is not called again: each call could wait for its deadline."""
        version, problem = None, vault_error if key.vault_check else ""
        try:
            version = None if problem else await self._keys.current_version(key)
        except (KmsUnavailable, MasterKeyUnavailable) as error:
            problem = error.message
        return MasterKey(
            key.name,
            key_arn(key.name, self._keys.region),
            "vault" if key.vault_check else "local",
            version,
            iso_date(key.created),
            key.name == self._keys.settings.kms_default_key,
            problem,
        )
