"""Reads of replicas at a destination, and their comparison with stored versions. The S3 writers and verification share them."""

from __future__ import annotations

import asyncio
import hashlib
import re
import uuid
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias
from urllib.parse import unquote_to_bytes

from objstore.bucket_replication.transfer import (
    SMALL_BYTES_MAX,
    SYSTEM_HEADERS,
    Uploader,
    metadata_headers,
)
from objstore.model.checksums.digests import encode_digest
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import NULL_VERSION
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_unsupported
from objstore.outbound.s3 import Query
from objstore.s3.objects.encryption import SSE_HEADER
from objstore.s3.objects.metadata import comparable_text
from objstore.s3.objects.object_lock import LEGAL_HOLD_HEADER, MODE_HEADER, UNTIL_HEADER, parse_date
from objstore.s3.syntax.dates import parse_http_date
from objstore.s3.syntax.xml import Element
from objstore.service.object_data.encryption import shown_checksum

__all__ = [
    "Headers",
    "Markers",
    "Replicas",
    "has_tags",
    "lock_differences",
    "metadata_differences",
    "minio_version_id",
    "parse_listing",
]

Headers: TypeAlias = Mapping[str, str]
Markers: TypeAlias = dict[Literal["key-marker", "version-id-marker", "continuation-token"], bytes]
"""The parameters of the next page of a listing; empty after the last page."""

_UUID: Final = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.ASCII)
_ENTRIES: Final = ("Version", "DeleteMarker", "Contents")
_METADATA: Final = frozenset({"content-type", *SYSTEM_HEADERS})


@dataclass(frozen=True)
class Replicas:
    """The objects of one destination bucket. `query` selects a version, or the current one if it is empty."""

    uploader: Uploader

    async def head(self, key: bytes, query: Query) -> Headers | None:
        """Return the headers of an object, no headers for a delete marker that `query` names, or None."""
        uploader = self.uploader
        # AWS needs a further permission to show the checksum of an SSE-KMS object.
        headers = {"x-amz-checksum-mode": "ENABLED"} if uploader.takes_checksums else {}
        try:
            response = await uploader.client.request(
                "HEAD", uploader.remote, key, query=query, headers=headers
            )
        except OutboundError as error:
            if error.status not in {404, 405}:
                raise
            return None if error.status == 404 else {}
        return response.headers

    async def tags(self, key: bytes, query: Query) -> list[tuple[str, str]]:
        """Return the sorted tags. A store that does not support tags has none."""
        client, remote = self.uploader.client, self.uploader.remote
        try:
            response = await client.request("GET", remote, key, query={"tagging": "", **query})
        except OutboundError as error:
            if not is_unsupported(error):
                raise
            return []
        tag_sets = response.document("Tagging").children
        tags = [_fields(tag) for tag_set in tag_sets for tag in tag_set.children]
        return sorted((tag.get("Key", ""), tag.get("Value", "")) for tag in tags)

    async def has_same_digest(self, version: ObjectVersion, headers: Headers) -> bool:
        """Return whether a digest that the destination computed matches. False proves nothing, because it may have none.

        objstore keeps the ETag that it is given, so only its checksum counts.
        """
        if not self.uploader.takes_checksums:
            return headers.get("etag", "").strip('"') == version.etag
        checksum = shown_checksum(version.checksum, await self.uploader.source.key_of(version))
        if checksum is None:
            return False
        theirs = headers.get(f"x-amz-checksum-{checksum.algorithm.name.lower()}", "")
        return theirs.partition("-")[0] == encode_digest(checksum.digest)

    async def read(
        self, version: ObjectVersion, query: Query, span: range | None = None
    ) -> tuple[Headers, bool]:
        """Read a version, or a span of it, from both sides. Return the replica's headers, and whether the bytes are equal."""
        uploader, whole = self.uploader, range(version.size)
        span = span or whole
        headers = {} if span == whole else {"range": f"bytes={span.start}-{span.stop - 1}"}
        async with uploader.client.download(
            uploader.remote, version.key, query=query, headers=headers, size=len(span)
        ) as download:
            span = span if "content-range" in download.headers else whole
            if download.headers.get("content-length", str(len(span))) != str(len(span)):
                return download.headers, False
            theirs = await _digest(download.chunks())
        key = await uploader.source.key_of(version)
        ours = uploader.source.chunks(uploader.bucket, version, span.start, len(span), key)
        return download.headers, theirs == await _digest(ours)

    async def page(
        self, prefix: bytes, after: Query, *, versions: bool
    ) -> tuple[list[tuple[bytes, str]], Markers]:
        """List keys with their version IDs. Without `versions`, list current objects, with empty IDs."""
        kind = {"versions": ""} if versions else {"list-type": "2"}
        query: Query = {**kind, "prefix": prefix, "encoding-type": "url", **after}
        response = await self.uploader.client.request("GET", self.uploader.remote, query=query)
        root = "ListVersionsResult" if versions else "ListBucketResult"
        rows, markers = parse_listing(response.document(root))
        if markers and markers.items() == after.items():
            raise OutboundError("the listing repeats the same page", retryable=True)
        return rows, markers


def parse_listing(document: Element) -> tuple[list[tuple[bytes, str]], Markers]:
    fields = _fields(document)

    def decoded(key: str) -> bytes:
        is_encoded = fields.get("EncodingType") == "url"
        return unquote_to_bytes(key.replace("+", " ")) if is_encoded else key.encode()

    entries = [_fields(child) for child in document.children if child.name in _ENTRIES]
    rows = [(decoded(entry.get("Key", "")), entry.get("VersionId", "")) for entry in entries]
    if not all(key for key, _ in rows):
        raise OutboundError("the listing has an entry without a key", retryable=True)
    if fields.get("IsTruncated", "").lower() == "false":
        return rows, {}
    markers: Markers = {
        "key-marker": decoded(fields.get("NextKeyMarker", "")),
        "version-id-marker": fields.get("NextVersionIdMarker", "").encode(),
        "continuation-token": fields.get("NextContinuationToken", "").encode(),
    }
    if not any(markers.values()):
        raise OutboundError("the listing is truncated and has no marker", retryable=True)
    return rows, {name: value for name, value in markers.items() if value}


def _fields(element: Element) -> dict[str, str]:
    return {child.name: child.text for child in element.children}


async def _digest(chunks: AsyncIterator[bytes]) -> bytes:
    digest = hashlib.sha256()
    async for chunk in chunks:
        if len(chunk) > SMALL_BYTES_MAX:
            await asyncio.to_thread(digest.update, chunk)
        else:
            digest.update(chunk)
    return digest.digest()


def minio_version_id(key: bytes, version_id: str) -> str:
    """Return the ID of a version at MinIO, which accepts only UUIDs."""
    text = version_id + key.hex() if version_id == NULL_VERSION else version_id
    if _UUID.fullmatch(text) is None:
        text = hashlib.sha256(text.encode()).hexdigest()[:32]
    return str(uuid.UUID(text))


def has_tags(headers: Headers) -> bool:
    return headers.get("x-amz-tagging-count", "0") != "0"


def metadata_differences(version: ObjectVersion, headers: Headers) -> list[str]:
    """Return the names of the headers that differ. The destination may add encryption, but not drop it."""
    ours, theirs = _comparable(metadata_headers(version)), _comparable(headers)
    names = sorted(name for name in ours | theirs if ours.get(name) != theirs.get(name))
    return [*names, SSE_HEADER] if version.encryption and SSE_HEADER not in headers else names


def _comparable(headers: Headers) -> dict[str, object]:
    """Stores differ in how they encode values and format dates, and in whether they return empty values."""
    found: dict[str, object] = {
        name: comparable_text(value)
        for name, value in headers.items()
        if value and (name in _METADATA or name.startswith("x-amz-meta-"))
    }
    if "expires" in found:
        found["expires"] = parse_http_date(headers["expires"]) or found["expires"]
    return found


def lock_differences(version: ObjectVersion, headers: Headers, now: Instant) -> list[str]:
    """Return which of `retention` and `legal-hold` differ. A retention that has ended counts as none."""
    lock = version.lock or ObjectLock()
    ours = theirs = None
    if lock.retention is not None and lock.retention.until > now:
        ours = lock.retention.mode.value, lock.retention.until // MS_PER_SECOND
    if (until := parse_date(headers.get(UNTIL_HEADER, "")) or 0) > now:
        theirs = headers.get(MODE_HEADER, "").upper(), until // MS_PER_SECOND
    is_held = headers.get(LEGAL_HOLD_HEADER, "").upper() == "ON"
    checks = {"retention": ours == theirs, "legal-hold": bool(lock.legal_hold) == is_held}
    return [name for name, is_equal in checks.items() if not is_equal]
