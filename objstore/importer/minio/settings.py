"""The settings that `mc admin config set` has stored, under the names of their variables."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final

import msgspec

from objstore.config.minio.classification import Effect, rule_for
from objstore.config.minio.variables import SWITCHES, MinioVariables, is_default
from objstore.importer.minio.configuration import SystemFiles, decode_json
from objstore.importer.minio.encryption import decrypt_config
from objstore.importer.records import ItemError

__all__ = ["feature_warnings", "server_warnings", "stored_settings"]

_PATH: Final = "config/config.json"
_ADDRESSES: Final = frozenset({"server_addr", "config_url", "jwks_url", "url", "endpoint", "endpoints"})  # fmt: skip
"""A subsystem that has such keys is in use only if one of them is set."""
_UNTIL_2019: Final = {
    "MINIO_POLICY_OPA_URL": r'"opa":\s*\{\s*"url":\s*"([^"]+)',
    "MINIO_IAM_JWKS_URL": r'"jwks":\s*\{\s*"url":\s*"([^"]+)',
    "MINIO_WORM": r'"worm":\s*"(on)',
    "MINIO_REGION_NAME": r'"region":\s*"([^"]+)',
}
_FEATURES: Final = {"config/tier-config.bin": b"", "config/site-replication/state.json": b"endpoint"}  # fmt: skip
"""Files, and what they contain if their feature is in use."""


class _Pair(msgspec.Struct):
    key: str
    value: str


_SUBSYSTEMS: Final = dict[str, dict[str, list[_Pair] | None] | None]


def stored_settings(files: SystemFiles, variables: MinioVariables | None = None) -> dict[str, str]:
    """Return the settings that matter and are in use. One of `variables` can enable a subsystem. Raises `ItemError`."""
    text = decrypt_config(files.secrets, _PATH, files.read(_PATH) or b"{}")
    if "version" in decode_json(text, dict[str, Any]):
        old = text.decode(errors="replace")
        return {name: one[1] for name, form in _UNTIL_2019.items() if (one := re.search(form, old))}
    found, given = dict[str, str](), (variables or MinioVariables({})).text
    for subsystem, targets in decode_json(text, _SUBSYSTEMS).items():
        for target, pairs in (targets or {}).items():
            values = {pair.key: pair.value for pair in pairs or () if pair.key != "comment"}
            prefix, suffix = f"MINIO_{subsystem.upper()}_", "" if target == "_" else f"_{target}"
            words = given(f"{prefix}ENABLE{suffix}"), values.get("enable") or "on"
            keys = values.keys() & _ADDRESSES
            addresses = [values[key] or given(prefix + key.upper() + suffix) for key in keys]
            if any(SWITCHES.get(word.lower()) for word in words) and any(addresses or [True]):
                if subsystem.startswith("audit_"):  # One switch decides for the whole target.
                    values = {"enable": values.get("enable", "")}
                found |= {prefix + key.upper() + suffix: one for key, one in values.items()}
    return {name: value for name, value in found.items() if _matters(name, value)}


def _matters(name: str, value: str) -> bool:
    rule = rule_for(name)
    return (rule.effect is Effect.CARRIED or bool(rule.note)) and not is_default(name, value)


def server_warnings(files: SystemFiles) -> list[str]:
    """Describe the settings for an import into a server that has its own."""
    subject = "the settings made with `mc admin config set` are not imported"
    try:
        names = sorted(stored_settings(files))
    except ItemError as error:
        return [f"{subject}, and their file cannot be read: {error}"]
    return [
        f"{subject}: {name.removeprefix('MINIO_').lower()} ({rule_for(name).note or f'set {name} at the destination'})"
        for name in names
    ]


def feature_warnings(files: SystemFiles) -> list[str]:
    warnings = []
    for path, sign in _FEATURES.items():
        with suppress(ItemError):
            if (content := files.read(path)) and sign in content:
                warnings.append(rule_for(path).note)
    return warnings
