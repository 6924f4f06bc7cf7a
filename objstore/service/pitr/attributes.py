"""Comparison of two versions, by their content and by every attribute that a restore copies."""

from __future__ import annotations

from objstore.model.encryption import EncryptionMode
from objstore.model.objects import ObjectVersion

__all__ = ["has_same_content", "is_copy_of"]


def has_same_content(one: ObjectVersion, other: ObjectVersion) -> bool:
    """Checksums are compared too where possible, because different content can have the same MD5."""
    if (one.size, one.etag) != (other.size, other.etag):
        return False
    first, second = one.checksum, other.checksum
    if first is None or second is None or one.encryption or other.encryption:
        return True
    return (first.algorithm, first.type) != (second.algorithm, second.type) or first == second


def is_copy_of(source: ObjectVersion, version: ObjectVersion) -> bool:
    """Return whether restoring `source` in place of `version` would change only the version ID, the date and the lock."""
    # The copy of a multipart object gains a checksum if the source has none and its parts allow one.
    may_gain_checksum = source.checksum is None and source.body.upload_id is not None
    return (
        has_same_content(source, version)
        and _attributes(source) == _attributes(version)
        and _encryption(source) == _encryption(version)
        and (may_gain_checksum or _checksum_kind(source) == _checksum_kind(version))
    )


def _attributes(version: ObjectVersion) -> tuple[object, ...]:
    parts = version.body.runs if version.body.upload_id is not None else None
    return (
        *(version.system, version.user, version.tags, version.storage_class),
        *(version.acl, version.owner, parts),
    )


def _encryption(version: ObjectVersion) -> object:
    """The wrapped key is left out, because a rotation changes it. With SSE-C, the ETag already depends on the key."""
    found = version.encryption
    if found is None or found.mode is not EncryptionMode.KMS:
        return found and found.mode
    return found.key.key_id, found.context, found.bucket_key


def _checksum_kind(version: ObjectVersion) -> object:
    return version.checksum and (version.checksum.algorithm, version.checksum.type)
