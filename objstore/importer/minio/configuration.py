"""The bucket configurations and server settings that MinIO keeps below `.minio.sys`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, Final, Protocol, TypeVar

import msgspec

from objstore.config.minio.variables import SWITCHES
from objstore.importer.bucket_settings import LOCK_ENABLED
from objstore.importer.minio.encryption import decrypt_config
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError, ItemError
from objstore.model.stored_form import CompressionSetting
from objstore.s3.xml import document, tag

__all__ = [
    "SystemFiles",
    "bucket_documents",
    "decode_json",
    "server_settings",
    "server_warnings",
    "stored_compression",
]

_T = TypeVar("_T")
_INVALID: Final = (msgspec.DecodeError, ValueError, RecursionError)
_JSON_BYTES_MAX: Final = 16 * 1024 * 1024
_DOCUMENTS: Final = {
    "versioning": ("VersioningConfigXML", "versioning.xml"),
    "object-lock": ("ObjectLockConfigXML", "object-lock.xml"),
    "policy": ("PolicyConfigJSON", "policy.json"),
    "lifecycle": ("LifecycleConfigXML", "lifecycle.xml"),
    "encryption": ("EncryptionConfigXML", "bucket-encryption.xml"),
    "tagging": ("TaggingConfigXML", "tagging.xml"),
    "notification": ("NotificationConfigXML", "notification.xml"),
    "replication": ("ReplicationConfigXML", "replication.xml"),
    "quota": ("QuotaConfigJSON", "quota.json"),
}
"""The field of `.metadata.bin`, and the file of releases before it."""
_LOCKED: Final = {
    "versioning": document("VersioningConfiguration", tag("Status", "Enabled")),
    "object-lock": LOCK_ENABLED,
}
_SETTINGS_PATH: Final = "config/config.json"
_DEFAULTS: Final = {
    "api": {"root_access": "on", "cors_allow_origin": "*"},
    "etcd": {"endpoints": ""},
    "identity_ldap": {"server_addr": ""},
    "identity_openid": {"config_url": "", "jwks_url": ""},
    "identity_plugin": {"url": ""},
    "policy_opa": {"url": ""},
    "policy_plugin": {"url": ""},
    "region": {"name": "us-east-1"},
    "site": {"region": "us-east-1"},
}
"""The keys that show whether a subsystem is configured. Other subsystems have `enable=on`."""


class SystemFiles(Protocol):
    """The objects below `.minio.sys`."""

    @property
    def secrets(self) -> Secrets: ...

    def read(self, path: str) -> bytes | None:
        """Return verified content, which may be encrypted, or None if it is absent. Raises `ItemError` if it is damaged."""
        ...

    def paths(self, prefix: str) -> Iterator[str]:
        """List recursively. A listed path may be absent. Raises `ItemError` if the listing is incomplete."""
        ...


class _Pair(msgspec.Struct):
    key: str
    value: str


_SUBSYSTEMS: Final = dict[str, dict[str, list[_Pair] | None] | None]


def decode_json(text: bytes, form: type[_T]) -> _T:
    """Raises `DamageError`, whose message has none of the text, because that can contain secrets."""
    try:
        return msgspec.json.decode(text[:_JSON_BYTES_MAX], type=form)
    except _INVALID as error:
        raise DamageError("its record is damaged or has an unknown format") from error


def bucket_documents(files: SystemFiles, bucket: str) -> dict[str, bytes]:
    """Return the configurations that a bucket has, by S3 subresource, and its `quota`. Raises `ItemError`."""
    folder = f"buckets/{bucket}/"
    if (record := files.read(folder + ".metadata.bin")) is not None:
        stored, is_locked = _decode_bucket(record)
    else:
        stored = {name: files.read(folder + file) for name, (_, file) in _DOCUMENTS.items()}
        is_locked = b"true" in (files.read(folder + "object-lock-enabled.json") or b"")
    found = (_LOCKED if is_locked else {}) | {name: one for name, one in stored.items() if one}
    if rules := found.get("lifecycle"):
        found["lifecycle"] = re.sub(rb"<ExpiryUpdatedAt>[^<]*</ExpiryUpdatedAt>", b"", rules)
    if not re.search(rb'"(quota|size)"\s*:\s*[1-9]', found.get("quota", b"")):
        found.pop("quota", None)
    return found


def _decode_bucket(record: bytes) -> tuple[dict[str, bytes | None], bool]:
    """Return the documents, and the flag with which old releases enabled object lock."""
    reason = "its .metadata.bin is damaged or has an unknown format"
    try:
        fields = msgspec.msgpack.decode(record[4:], type=dict[str, msgspec.Raw])
        stored = {
            name: msgspec.msgpack.decode(fields[field], type=bytes | None)
            for name, (field, _) in _DOCUMENTS.items()
            if field in fields
        }
    except _INVALID as error:
        raise DamageError(reason) from error
    if record[:4] != b"\1\0\1\0" or "policy" not in stored:
        raise DamageError(reason)
    return stored, bytes(fields.get("LockEnabled", b"")) == b"\xc3"  # true


def server_settings(files: SystemFiles) -> set[str]:
    """Return the names of stored settings that affect clients, such as `identity_ldap` or `site region`. Raises `ItemError`."""
    if (data := files.read(_SETTINGS_PATH)) is None:
        return set()
    text = decrypt_config(files.secrets, _SETTINGS_PATH, data)
    if "version" in decode_json(text, dict[str, Any]):  # the format until 2019
        return {"policy_opa"} if re.search(rb'"opa":\s*\{\s*"url":\s*"[^"]', text) else set()
    names = set()
    for name, targets in decode_json(text, _SUBSYSTEMS).items():
        for target, pairs in (targets or {}).items():
            values = {pair.key: pair.value for pair in pairs or ()}
            for key, default in _DEFAULTS.get(name, {"enable": "off"}).items():
                if values.get(key, "") not in ("", default) and values.get("enable") != "off":
                    subsystem = name if target == "_" else f"{name}:{target}"
                    names.add(f"{name} {key}" if name in ("api", "site") else subsystem)
    return names


def stored_compression(files: SystemFiles) -> CompressionSetting:
    """Return what `mc admin config set compression` has stored. `server_warnings` reports a file that cannot be read."""
    values = {}
    with suppress(ItemError):
        text = decrypt_config(files.secrets, _SETTINGS_PATH, files.read(_SETTINGS_PATH) or b"{}")
        pairs = (decode_json(text, _SUBSYSTEMS).get("compression") or {}).get("_") or ()
        values = {pair.key: SWITCHES.get(pair.value.lower()) for pair in pairs}
    return CompressionSetting(bool(values.get("enable")), bool(values.get("allow_encryption")))


def server_warnings(files: SystemFiles, adopted: Collection[str] = ()) -> list[str]:
    subject = "the settings made with `mc admin config set` are not imported"
    try:
        names = ", ".join(sorted(server_settings(files).difference(adopted)))
    except ItemError as error:
        return [f"{subject}, and their file cannot be read: {error}"]
    return [f"{subject}: {names}"] if names else []
