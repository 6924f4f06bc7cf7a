"""`mc admin config` for the subsystem `compression`, which is the store's default."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from objstore.api.minio.config_line import ConfigLine
from objstore.api.minio.request import AdminRequest
from objstore.config.minio.variables import SWITCHES
from objstore.iam.errors import ValidationError
from objstore.model.stored_form import CompressionSetting

__all__ = ["change", "changed_setting", "reset", "show"]

_FIELDS: Final = {"enable": "is_enabled", "allow_encryption": "allows_encrypted"}
_IGNORED: Final = ("extensions", "mime_types", "comment")


def changed_setting(old: CompressionSetting, pairs: Mapping[str, str]) -> CompressionSetting:
    """Apply the settings of a line. As on MinIO, a line without `enable` switches compression on."""
    changes = {"is_enabled": True}
    for key, value in pairs.items():
        if key in _FIELDS and (is_on := SWITCHES.get(value.lower())) is not None:
            changes[_FIELDS[key]] = is_on
        elif key not in _IGNORED:
            raise ValidationError(f"{key} is invalid. Set {' or '.join(_FIELDS)} to `on` or `off`.")
    return replace(old, **changes)


async def show(request: AdminRequest, _line: ConfigLine) -> str:
    request.require_on_store("objstore:GetCompression")
    setting = await request.backend.compression.default()
    pairs = (f"{key}={'on' if getattr(setting, name) else 'off'}" for key, name in _FIELDS.items())
    return f"compression {' '.join(pairs)} extensions= mime_types= \n"


async def change(request: AdminRequest, line: ConfigLine) -> None:
    request.require_on_store("objstore:ManageCompression")
    policy = request.backend.compression
    await policy.set_default(changed_setting(await policy.default(), line.pairs()))


async def reset(request: AdminRequest, line: ConfigLine) -> None:
    request.require_on_store("objstore:ManageCompression")
    policy, keys = request.backend.compression, line.keys() or _FIELDS
    if unknown := {*keys} - {*_FIELDS, *_IGNORED}:
        raise ValidationError(f"{min(unknown)} is not a key of `compression`.")
    changes = {name: False for key, name in _FIELDS.items() if key in keys}
    await policy.set_default(replace(await policy.default(), **changes))
