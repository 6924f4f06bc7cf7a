"""The settings that a standalone server records at startup, so that a command on the stopped store writes as the server would.

The record is advisory and holds no secret. Older releases ignore it. See `docs/formats/server-settings.md`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Final

import msgspec

from objstore.cluster.control.keys import SETTINGS_KEY
from objstore.cluster.control.store import ControlStore
from objstore.config.settings import KmsSettings, Settings
from objstore.encryption.key_service import NAMES, decode_key
from objstore.model.errors import Corrupt, Unavailable
from objstore.model.versioned import RecordCodec

__all__ = ["missing_key_protection", "record_settings", "with_recorded_settings"]

_NAMES: Final = {
    "s3": (
        "region",
        "takes_acls",
        "default_storage_class",
        "lifecycle_day_s",
        "lifecycle_min_transition_bytes",
    ),
    "storage": ("scrub_interval_s", "backup_interval_s", "compression", "compress_encrypted"),
    "kms": ("kms_default_key", "kms_keys", "auto_encryption"),
}
"""By group, the settings that affect what an admin command writes or reports."""
_NEXT_STEP: Final = "Run the command while the server is running, or pass its settings with --config or the environment."


class _Record(msgspec.Struct, frozen=True, array_like=True):
    values: dict[str, bool | int | float | str | tuple[str, ...]]
    protections: tuple[str, ...]
    """The names of the configured settings that protect master keys."""


_CODEC: Final = RecordCodec(_Record, version=1)


async def record_settings(control: ControlStore, settings: Settings) -> None:
    """Write the record if it has changed. A store that cannot be written still starts."""
    values = {
        name: getattr(getattr(settings, group), name)
        for group, names in _NAMES.items()
        for name in names
    }
    record = _Record(values, _protections(settings.kms))
    if record != await _read(control):
        with suppress(Unavailable):
            await control.put(SETTINGS_KEY, _CODEC.encode(record))


async def with_recorded_settings(control: ControlStore, settings: Settings) -> Settings:
    """Replace the defaults in a command's settings with the values of the last server."""
    record, defaults = await _read(control), Settings()
    if record is None:
        return settings
    for group, names in _NAMES.items():
        own, default = getattr(settings, group), getattr(defaults, group)
        values = {
            name: record.values[name]
            for name in names
            if name in record.values and getattr(own, name) == getattr(default, name)
        }
        settings = replace(settings, **{group: replace(own, **values)})
    return settings


async def missing_key_protection(control: ControlStore, kms: KmsSettings) -> str:
    """Return why a command with these settings must not create master keys, or an empty string if it may."""
    record, own = await _read(control), _protections(kms)
    if record is not None:
        missing = " and ".join(name for name in record.protections if name not in own)
        cause = f"The server protects master keys with {missing}, which this command lacks."
        return f"{cause} {_NEXT_STEP}" if missing else ""
    keys = [decode_key(item.value) for item in await control.list(NAMES)]
    if own or (keys and not any(key.vault_check for key in keys)):
        return ""
    return f"The store does not record how its server protects master keys. {_NEXT_STEP}"


def _protections(kms: KmsSettings) -> tuple[str, ...]:
    configured = {
        "kms_secret_key_file": kms.kms_secret_key_file or kms.kms_secret_key,
        "vault_address": kms.vault_address,
    }
    return tuple(name for name, value in configured.items() if value)


async def _read(control: ControlStore) -> _Record | None:
    try:
        item = await control.get(SETTINGS_KEY)
        return None if item is None else _CODEC.decode(item.value)
    except Corrupt:
        return None
