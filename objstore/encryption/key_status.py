"""The state of the master keys as one server sees it, for its monitor and the admin API."""

from __future__ import annotations

from typing import Literal, NamedTuple

from objstore.encryption.key_service import KeyService
from objstore.model.errors import KmsUnavailable, MasterKeyUnavailable

__all__ = ["KeyStatus", "Protection", "key_status"]

Protection = Literal["none", "key-file", "vault"]


class KeyStatus(NamedTuple):
    """The result of `key_status`. An error is empty if there is none."""

    protection: Protection = "none"
    """What the server is configured with."""
    is_beside_data: bool = True
    """Whether the drives alone are enough to decrypt some new objects."""
    needs_protect: bool = False
    """Whether some keys do not use the configured protection yet."""
    key_error: str = ""
    vault_error: str = ""


async def key_status(keys: KeyService) -> KeyStatus:
    """Read the secret key file and call Vault, if they are configured."""
    records, seals = await keys.keys(), await keys.ring.seals()
    has_local = any(not key.vault_check for key in records)
    protection: Protection = "key-file" if keys.ring.has_secret_key else "none"
    status = KeyStatus(
        "vault" if keys.transit else protection,
        needs_protect=has_local and keys.transit is not None,
        vault_error=await _vault_error(keys),
    )
    is_beside_data = has_local and b"" in seals if records else status.protection == "none"
    status = status._replace(is_beside_data=is_beside_data)
    # After a move to Vault, the ring's secret key matters only if an object turns out to need it.
    needed = seals & keys.ring.requested_seals if records and not has_local else seals
    try:
        for seal in needed - {b""}:
            await keys.ring.require_secret(seal)
        if keys.ring.has_secret_key and seals - {await keys.ring.configured_seal()}:
            status = status._replace(needs_protect=True)
        for key in records:
            is_default = key.name == keys.settings.kms_default_key
            if key.vault_check and (is_default or not keys.transit) and not status.vault_error:
                await keys.current_version(key)
    except MasterKeyUnavailable as error:
        return status._replace(key_error=error.message)
    except KmsUnavailable as error:
        return status._replace(vault_error=error.message)
    return status


async def _vault_error(keys: KeyService) -> str:
    try:
        if keys.transit is not None:
            await keys.transit.latest_version(keys.settings.kms_default_key)
    except (KmsUnavailable, MasterKeyUnavailable) as error:
        return error.message
    return ""
