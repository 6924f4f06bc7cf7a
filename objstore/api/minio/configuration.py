"""Routes of `mc admin config get`, `set` and `reset` for the subsystem `compression`, which is the store's default."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from objstore.api.minio.request import AdminError, AdminRequest, Route
from objstore.config.minio.variables import SWITCHES
from objstore.iam.errors import ValidationError
from objstore.model.stored_form import CompressionSetting

__all__ = ["ROUTES", "changed_setting"]

_FIELDS: Final = {"enable": "is_enabled", "allow_encryption": "allows_encrypted"}
_IGNORED: Final = ("extensions", "mime_types", "comment")
_APPLIED: Final = ((b"x-minio-config-applied", b"true"),)
"""Without it, `mc` asks for a restart."""


def _arguments(line: str) -> str:
    subsystem, _, rest = line.strip().partition(" ")
    if subsystem != "compression" or "\n" in rest:
        raise AdminError(
            501, "NotImplemented", "`mc admin config` is not implemented, except for `compression`."
        )
    return rest


def changed_setting(old: CompressionSetting, line: str) -> CompressionSetting:
    """Apply `compression KEY=VALUE ...`. As on MinIO, a line without `enable` switches compression on."""
    before, *words = re.split(r"(?:^| )(\w+)=", _arguments(line))
    if before.strip() or not words:
        raise ValidationError("Give the settings as KEY=VALUE.")
    changes = {"is_enabled": True}
    for key, value in zip(words[::2], words[1::2], strict=True):
        if key in _FIELDS and (is_on := SWITCHES.get(value.strip(" \"'").lower())) is not None:
            changes[_FIELDS[key]] = is_on
        elif key not in _IGNORED:
            raise ValidationError(f"{key} is invalid. Set {' or '.join(_FIELDS)} to `on` or `off`.")
    return replace(old, **changes)


async def _get(request: AdminRequest) -> bytes:
    _arguments(request.optional("key"))
    request.require_on_store("objstore:GetCompression")
    setting = await request.backend.compression.default()
    pairs = (f"{key}={'on' if getattr(setting, name) else 'off'}" for key, name in _FIELDS.items())
    return f"compression {' '.join(pairs)} extensions= mime_types= \n".encode()


async def _set(request: AdminRequest) -> None:
    request.require_on_store("objstore:ManageCompression")
    policy = request.backend.compression
    await policy.set_default(
        changed_setting(await policy.default(), request.body.decode(errors="replace"))
    )


async def _reset(request: AdminRequest) -> None:
    request.require_on_store("objstore:ManageCompression")
    policy, keys = (
        request.backend.compression,
        _arguments(request.body.decode(errors="replace")).split() or _FIELDS,
    )
    if unknown := {*keys} - {*_FIELDS, *_IGNORED}:
        raise ValidationError(f"{min(unknown)} is not a key of `compression`.")
    changes = {name: False for key, name in _FIELDS.items() if key in keys}
    await policy.set_default(replace(await policy.default(), **changes))


ROUTES: Final = (
    Route("GET", "get-config-kv", "ConfigUpdate", _get, encrypts=True),
    Route("PUT", "set-config-kv", "ConfigUpdate", _set, decrypts=True, headers=_APPLIED),
    Route("DELETE", "del-config-kv", "ConfigUpdate", _reset, decrypts=True, headers=_APPLIED),
)
