"""The writers for other S3 stores.

Plain S3 cannot name the ID or date of a new version, so the order of arrival decides which version is current. Its writer
therefore sends an earlier version only in log order, never in a scan or a retry. MinIO accepts both, and gets whole histories.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
import uuid
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from objstore.bucket_replication.transfer import Item, Uploader, object_headers
from objstore.bucket_replication.writer import Writer
from objstore.model.instant import MS_PER_SECOND, Clock
from objstore.model.merge import NO_ORIGIN
from objstore.model.names import NULL_VERSION
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import Query, content_md5
from objstore.s3 import xml
from objstore.s3.dates import parse_http_date
from objstore.s3.encryption import ALGORITHMS, SSE_HEADER
from objstore.s3.merge import STATUS_HEADER
from objstore.s3.object_lock import BYPASS_HEADER, date_text, status_text

__all__ = ["MinioWriter", "S3Writer"]

_UUID: Final = re.compile(r"[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.ASCII)


class S3Writer(Writer):
    """Sends changes as the ordinary requests that would cause them."""

    def __init__(
        self, uploader: Uploader, slots: asyncio.Semaphore, clock: Clock, *, is_minio: bool
    ) -> None:
        """MinIO rejects an encryption that it cannot provide, but does not confirm it when an upload opens."""
        super().__init__(uploader, slots)
        self._clock = clock
        self._encrypts = set(ALGORITHMS.values() if is_minio else ())

    async def probe(self) -> None:
        await self._client.request("HEAD", self._remote)

    async def send(self, items: Sequence[Item]) -> None:
        await self._each(items, self._send)

    async def _send(self, item: Item) -> None:
        version, uploader = item.version, self._uploader
        if item.is_delete:
            item.is_unsupported = True
            cause = "the destination has its own version IDs; disable DeleteReplication for it"
            raise OutboundError(cause, retryable=False)
        found = None
        if not item.is_new:
            catalog = uploader.source.catalog
            latest = (await catalog.find(uploader.bucket, version.key, with_data=False)).version
            if latest is None or latest.version_id != version.version_id:
                item.is_skipped = True
                return
            found = await self._head(version, {})
        if version.is_delete_marker:
            if item.is_new or found is not None:
                await self._client.request("DELETE", self._remote, version.key)
        elif found is not None and _is_copy(found, version):
            await self._update(item, {})
        else:
            await self._upload(item, {}, {})

    async def _head(self, version: ObjectVersion, query: Query) -> Mapping[str, str] | None:
        """Return the headers of an object, no headers for a delete marker that `query` names, or None."""
        try:
            return (
                await self._client.request("HEAD", self._remote, version.key, query=query)
            ).headers
        except OutboundError as error:
            if error.status not in {404, 405}:
                raise
            return None if error.status == 404 else {}

    def _lock(self, version: ObjectVersion) -> ObjectLock:
        """Return the lock without a retention that has ended, which S3 would reject."""
        lock = version.lock or ObjectLock()
        has_ended = lock.retention is not None and lock.retention.until <= self._clock.now()
        return replace(lock, retention=None) if has_ended else lock

    async def _upload(self, item: Item, identity: Mapping[str, str], query: Query) -> None:
        headers = object_headers(item, self._lock(item.version))
        if SSE_HEADER in headers and headers[SSE_HEADER] not in self._encrypts:
            await self._check_encryption(item.version.key, headers)
        await self._uploader.upload(item.version, headers, identity, query)

    async def _check_encryption(self, key: bytes, headers: Mapping[str, str]) -> None:
        """Open and abort an upload, because some stores ignore the encryption header and would store plaintext."""
        upload_id, confirmed = await self._client.create_upload(self._remote, key, headers)
        await self._uploader.abort(key, upload_id)
        if SSE_HEADER not in confirmed:
            cause = "the destination does not confirm server-side encryption, so the object was not sent"
            raise OutboundError(cause, retryable=False)
        self._encrypts.add(headers[SSE_HEADER])

    async def _update(self, item: Item, query: Query) -> None:
        """Send each attribute that has changed since the version was written."""
        version = item.version
        stamps, lock = (version.origin or NO_ORIGIN).stamps, self._lock(version)
        documents = {}
        if stamps.tags:
            tags = (f"<Tag>{xml.tag('Key', k)}{xml.tag('Value', v)}</Tag>" for k, v in version.tags)
            documents["tagging"] = xml.document("Tagging", f"<TagSet>{''.join(tags)}</TagSet>")
        if stamps.legal_hold:
            status = xml.tag("Status", status_text(bool(lock.legal_hold)))
            documents["legal-hold"] = xml.document("LegalHold", status)
        if stamps.retention:
            inner = ""
            if lock.retention is not None:
                inner = xml.tag("Mode", lock.retention.mode.value)
                inner += xml.tag("RetainUntilDate", date_text(lock.retention.until))
            documents["retention"] = xml.document("Retention", inner)
        for name, body in documents.items():
            await self._put_document(version.key, {name: "", **query}, body)

    async def _put_document(self, key: bytes, query: Query, body: bytes) -> None:
        """Ask to bypass governance retention only if needed, because that takes a further permission."""
        request, headers = self._client.request, content_md5(body)
        try:
            await request("PUT", self._remote, key, query=query, headers=headers, body=body)
        except OutboundError as error:
            if "retention" not in query or error.status not in {400, 403}:
                raise
            headers[BYPASS_HEADER] = "true"
            await request("PUT", self._remote, key, query=query, headers=headers, body=body)


class MinioWriter(S3Writer):
    """Keeps dates and ETags, and writes version IDs as UUIDs, with the headers that MinIO's own replication uses."""

    async def _send(self, item: Item) -> None:
        version = item.version
        query = {"versionId": _as_uuid(version)}
        if item.is_delete:
            await self._client.request("DELETE", self._remote, version.key, query=query)
            return
        identity = {
            STATUS_HEADER: "REPLICA",
            "x-minio-source-replication-request": "true",
            "x-minio-source-mtime": date_text(version.last_modified),
        }
        if version.is_delete_marker:
            # The same request would remove a marker that is already there.
            if await self._head(version, query) is None:
                headers = identity | {"x-minio-source-deletemarker": "true"}
                await self._client.request(
                    "DELETE", self._remote, version.key, query=query, headers=headers
                )
        elif item.is_new or await self._head(version, query) is None:
            await self._upload(item, identity, query)
        else:
            await self._update(item, query)


def _as_uuid(version: ObjectVersion) -> str:
    text: str = version.version_id
    if text == NULL_VERSION:
        text += version.key.hex()
    if _UUID.fullmatch(text) is None:
        text = hashlib.sha256(text.encode()).hexdigest()[:32]
    return str(uuid.UUID(text))


def _is_copy(headers: Mapping[str, str], version: ObjectVersion) -> bool:
    """Return whether the destination's current object is a copy of a version. Encryption makes ETags differ."""
    if headers.get("content-length") != str(version.size):
        return False
    if headers.get("etag", "").strip('"') == version.etag:
        return True
    written = parse_http_date(headers.get("last-modified", "")) or 0
    is_encrypted = version.encryption is not None or SSE_HEADER in headers
    return is_encrypted and (written + 1) * MS_PER_SECOND > version.last_modified
