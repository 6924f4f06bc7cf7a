"""Parsing of S3 listings and of version attributes. Pure."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple
from urllib.parse import parse_qsl, quote, unquote_to_bytes, urlencode

from objstore.importer.records import NULL, Version
from objstore.model.names import is_version_id
from objstore.outbound.errors import OutboundError
from objstore.s3.syntax.xml import Element

__all__ = [
    "ARCHIVED",
    "CUSTOMER_KEY",
    "INVALID_ENTRY",
    "Page",
    "etag_of",
    "lock_of",
    "parse_page",
    "tags_of",
    "without_user_metadata",
]

ARCHIVED: Final = "it is archived; restore it at the source, then import again"
CUSTOMER_KEY: Final = "it is encrypted with a customer key (SSE-C); copy it with a client that has the key"  # fmt: skip
INVALID_ENTRY: Final = (
    "the source lists it with an invalid date or size; write it again at the source"
)

_USER_METADATA: Final = re.compile(rb"<X-Amz-Meta-[^<>]*>[^<]*</X-Amz-Meta-[^<>]*>")
_ETAG: Final = re.compile(r"[0-9a-f]{32}(-[1-9][0-9]{0,3}|-10000)?")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
_ENTRIES: Final = ("Version", "DeleteMarker", "Contents")


class Page(NamedTuple):
    """One response of ListObjectVersions or ListObjectsV2."""

    versions: list[Version]
    following: dict[str, str | bytes]
    """The parameters of the next page; empty after the last page."""


def without_user_metadata(listing: bytes) -> bytes:
    """Remove the elements that are named after user metadata. Their names can be too many for the parser, or invalid in XML."""
    return _USER_METADATA.sub(b"", listing)


def parse_page(document: Element, *, has_locks: bool) -> Page:
    """Parse a listing. `has_locks` says that metadata in it includes object lock. Raises `OutboundError`."""
    fields = {child.name: child.text for child in document.children}
    is_encoded = fields.get("EncodingType") == "url"
    try:
        versions = [
            _version(child, is_encoded=is_encoded, has_locks=has_locks)
            for child in document.children
            if child.name in _ENTRIES
        ]
    except (KeyError, ValueError) as error:
        cause = f"the listing has an invalid entry ({str(error)[:100]})"
        raise OutboundError(cause, retryable=True) from error
    truncated = fields.get("IsTruncated", "").lower()
    following: dict[str, str | bytes] = {}
    if truncated == "false":
        return Page(versions, following)
    if token := fields.get("NextContinuationToken"):
        following["continuation-token"] = token
    elif marker := fields.get("NextKeyMarker"):
        following["key-marker"] = _key(marker, is_encoded=is_encoded)
        if version_marker := fields.get("NextVersionIdMarker"):
            following["version-id-marker"] = version_marker
    else:
        raise OutboundError("the listing is truncated and has no marker", retryable=True)
    return Page(versions, following)


def etag_of(text: str) -> str:
    """Return an ETag as objstore stores it. Another format is mapped to one that does not look like an MD5 digest."""
    etag = text.strip('"').lower()
    return etag if _ETAG.fullmatch(etag) else f"{_digest(etag)}-1"


def tags_of(pairs: Iterable[tuple[str, str]]) -> str:
    return urlencode(sorted(pairs), quote_via=quote)


def lock_of(headers: Mapping[str, str]) -> str:
    """Return `Attributes.lock` for response headers. Raises `ValueError` for an invalid date."""
    mode = headers.get("x-amz-object-lock-mode", "").upper()
    until = headers.get("x-amz-object-lock-retain-until-date", "")
    hold = "ON" if headers.get("x-amz-object-lock-legal-hold", "").upper() == "ON" else ""
    if mode and until:
        return f"{mode}/{_milliseconds(until) // 1000}/{hold}"
    return f"//{hold}" if hold else ""


def _version(entry: Element, *, is_encoded: bool, has_locks: bool) -> Version:
    fields = {child.name: child.text for child in entry.children}
    source_id = fields.get("VersionId") or NULL
    listed = Version(
        _key(fields["Key"], is_encoded=is_encoded),
        source_id if is_version_id(source_id) else _digest(source_id),
        0,
        is_marker=entry.name == "DeleteMarker",
        source_id=source_id,
        is_latest=fields.get("IsLatest", "true") == "true",
    )
    if not listed.key:
        raise ValueError("empty key")
    try:
        return _described(listed, entry, fields, has_locks=has_locks)
    except (KeyError, ValueError):
        return listed._replace(obstacle=INVALID_ENTRY)


def _described(
    listed: Version, entry: Element, fields: Mapping[str, str], *, has_locks: bool
) -> Version:
    mtime = _milliseconds(fields["LastModified"])
    size = 0 if listed.is_marker else int(fields["Size"])
    if not 0 <= size < 2**50:
        raise ValueError("impossible size")
    if listed.is_marker:
        return listed._replace(mtime=mtime)
    tags = lock = None
    obstacle = ARCHIVED if fields.get("StorageClass") in ("GLACIER", "DEEP_ARCHIVE") else ""
    if "UserMetadata" in fields:
        found = entry.children_named("UserMetadata")[0]
        metadata = {child.name.lower(): child.text for child in found.children}
        text = fields.get("UserTags")
        tags = tags_of(parse_qsl(text, keep_blank_values=True)) if text else ""
        lock = lock_of(metadata) if has_locks else None
        if "x-amz-server-side-encryption-customer-algorithm" in metadata:
            obstacle = CUSTOMER_KEY
    etag = etag_of(fields.get("ETag", ""))
    return listed._replace(
        mtime=mtime, size=size, etag=etag, tags=tags, lock=lock, obstacle=obstacle
    )


def _key(text: str, *, is_encoded: bool) -> bytes:
    return unquote_to_bytes(text.replace("+", " ")) if is_encoded else text.encode()


def _milliseconds(text: str) -> int:
    moment = datetime.fromisoformat(text)
    return ((moment if moment.tzinfo else moment.replace(tzinfo=UTC)) - _EPOCH) // _MILLISECOND


def _digest(text: str) -> str:
    return hashlib.md5(text.encode(errors="replace"), usedforsecurity=False).hexdigest()
