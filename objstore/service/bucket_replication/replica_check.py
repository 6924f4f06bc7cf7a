"""The comparison of an incoming replica with the stored version that has its ID.

The catalog keeps the stored version and acknowledges the merge. Without this check, the sender would take that for a copy.
"""

from __future__ import annotations

from msgspec.structs import astuple, replace

from objstore.model.checksums.algorithms import Checksum, ChecksumType
from objstore.model.checksums.digests import digest_of
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import BadRequestError
from objstore.model.objects import ObjectVersion, SystemMetadata, UserMetadata
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry
from objstore.s3.objects.metadata import (
    DEFAULT_CONTENT_TYPE,
    comparable_text,
    system_metadata,
    user_metadata,
)
from objstore.service.object_data.encryption import DataKeys, shown_checksum

__all__ = ["require_same_version"]


async def require_same_version(
    stored: ObjectVersion, entry: MergeEntry, etag: str, keys: DataKeys
) -> None:
    """Raise `BadRequestError` if the content or the metadata differs. An update without a checksum need not describe them."""
    is_same = stored.is_delete_marker == (entry.kind is EntryKind.MARKER)
    if entry.kind is EntryKind.UPDATE and entry.checksum is None:
        is_same = etag in {"", stored.etag}
    elif is_same and not stored.is_delete_marker:
        sent = _comparable(system_metadata(entry.headers), user_metadata(entry.headers))
        is_same = sent == _comparable(stored.system, stored.user) and _has_content(
            stored, await _checksum(stored, keys), entry, etag
        )
    if not is_same:
        raise BadRequestError(
            "The destination has this version ID with other content or metadata. "
            "Delete that version there, or copy the object to a new version."
        )


async def _checksum(stored: ObjectVersion, keys: DataKeys) -> Checksum | None:
    if stored.encryption is None:
        return stored.checksum
    if stored.encryption.mode is EncryptionMode.CUSTOMER:
        return None
    return shown_checksum(stored.checksum, await keys.of_version(stored, None))


def _has_content(
    stored: ObjectVersion, ours: Checksum | None, entry: MergeEntry, etag: str
) -> bool:
    """Prefer checksums, which each site computes itself. A merge can set any ETag."""
    theirs = entry.checksum
    if ours and entry.kind is EntryKind.OBJECT and ours.type is ChecksumType.FULL_OBJECT:
        return ours.digest == digest_of(ours.algorithm, entry.body)
    if ours and theirs and (ours.algorithm, ours.type) == (theirs.algorithm, theirs.type):
        return ours.digest == theirs.digest
    return stored.etag == etag


def _comparable(system: SystemMetadata, user: UserMetadata) -> object:
    """Return metadata as it is after a transfer in HTTP headers."""
    system = replace(system, content_type=system.content_type or DEFAULT_CONTENT_TYPE)
    values = {name: comparable_text(value) for name, value in user}
    return [(value or "").strip() for value in astuple(system)], values
