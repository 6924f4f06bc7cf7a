"""The bucket configurations that MinIO keeps below `.minio.sys`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, Protocol, TypeVar

import msgspec

from objstore.importer.bucket_settings import LOCK_ENABLED
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError
from objstore.s3.syntax.xml import document, tag

__all__ = ["SystemFiles", "bucket_documents", "decode_json"]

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
