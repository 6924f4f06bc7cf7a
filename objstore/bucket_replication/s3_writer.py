"""The writers for other S3 stores.

Plain S3 cannot name the ID or date of a new version, so the order of arrival decides which version is current. Its writer
therefore sends an earlier version only in log order, never in a scan or a retry. MinIO accepts both, and gets whole histories.

Optional headers and calls fall back (`objstore.bucket_replication.extras`), and the item records what it was sent without.

An object that is already there counts as the replica only if its content and metadata match. Otherwise the version is sent again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from objstore.bucket_replication import extras
from objstore.bucket_replication.keys import is_unusual, keeps_key
from objstore.bucket_replication.negotiation import Negotiation
from objstore.bucket_replication.part_layout import equal_spans, is_portable, renumbered
from objstore.bucket_replication.replicas import (
    Headers,
    Replicas,
    has_tags,
    metadata_differences,
    minio_version_id,
)
from objstore.bucket_replication.transfer import (
    Item,
    Receipt,
    Uploader,
    metadata_headers,
    object_headers,
)
from objstore.bucket_replication.writer import BUCKET_DENIED, Writer, is_outage, probe_bucket
from objstore.model.buckets.replication import is_small
from objstore.model.instant import MS_PER_SECOND, Clock
from objstore.model.merge import NO_ORIGIN
from objstore.model.object_lock import ObjectLock, Retention
from objstore.model.objects import ObjectVersion
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_denied, is_final
from objstore.outbound.s3 import Query, content_md5
from objstore.outbound.s3_response import Response
from objstore.s3.objects.encryption import SSE_HEADER
from objstore.s3.objects.merge import STATUS_HEADER
from objstore.s3.objects.object_lock import (
    BYPASS_HEADER,
    LEGAL_HOLD_HEADER,
    MODE_HEADER,
    UNTIL_HEADER,
    date_text,
    lock_headers,
    parse_date,
    status_text,
)
from objstore.s3.syntax import xml

__all__ = ["MinioWriter", "S3Writer"]

_OTHER_KEY: Final = (
    "the destination does not confirm that it keeps this key as sent, and could replace another object; "
    "copy the object to a key without a leading slash, `//`, dot segments or the suffix `__XLDIR__`"
)
_DROPPED_BY_MINIO: Final = ("expires", "x-amz-website-redirect-location")
"""MinIO keeps an `Expires` header only if it is an HTTP date."""


class S3Writer(Writer):
    """Sends changes as the ordinary requests that would cause them."""

    def __init__(
        self,
        uploader: Uploader,
        slots: asyncio.Semaphore,
        clock: Clock,
        may_drop: Collection[str],
        *,
        is_minio: bool,
    ) -> None:
        super().__init__(uploader, slots)
        self._clock = clock
        self._is_minio = is_minio
        self._replicas = Replicas(uploader)
        self._negotiation = Negotiation(self._client, self._remote, may_drop, is_minio=is_minio)
        self._fallbacks = self._negotiation.fallbacks

    async def probe(self) -> None:
        await probe_bucket(self._client, self._remote)

    async def send(self, items: Sequence[Item]) -> None:
        await self._each(items, self._send_if_due)

    async def _send_if_due(self, item: Item) -> None:
        if await self._is_superseded(item):
            item.is_skipped = True
        elif item.refusal:
            item.error, item.is_final = item.refusal, True
        else:
            try:
                await self._send(item)
            except OutboundError as error:
                item.is_final |= is_final(error)
                if is_denied(error) and not await probe_bucket(self._client, self._remote):
                    error.code = BUCKET_DENIED  # Only the success of other objects can tell.
                raise

    async def _is_superseded(self, item: Item) -> bool:
        if item.is_new or item.is_delete:
            return False
        uploader, version = self._uploader, item.version
        found = await uploader.source.catalog.find(uploader.bucket, version.key, with_data=False)
        return found.version is None or found.version.version_id != version.version_id

    async def _send(self, item: Item) -> None:
        if item.is_delete:
            item.is_unsupported = True
            cause = "the destination has its own version IDs; disable DeleteReplication for it"
            raise OutboundError(cause, retryable=False)
        await self._require_key(item)
        if not item.version.is_delete_marker:
            await self._copy(item, {}, {})
        elif item.is_new or await self._look(item, {}) is not None:
            try:
                await self._client.request("DELETE", self._remote, item.version.key)
            except OutboundError as error:
                if error.status != 404 or is_outage(error):
                    raise

    async def _keeps_key(self, item: Item) -> bool:
        key, headers = item.version.key, object_headers(item, None)
        if is_unusual(key) and extras.extras_of(headers, self._negotiation.may_drop):
            with suppress(OutboundError):  # The check itself meets the same error.
                headers = extras.without(headers, await self._negotiation.trial(key, headers))
        return await keeps_key(self._uploader, key, headers, is_minio=self._is_minio)

    async def _require_key(self, item: Item) -> None:
        if not await self._keeps_key(item):
            raise OutboundError(_OTHER_KEY, retryable=False)

    async def _look(self, item: Item, query: Query) -> Headers | None:
        """Like `Replicas.head`, but with no headers if the keys may only write."""
        try:
            return await self._replicas.head(item.version.key, query)
        except OutboundError as error:
            if query or not is_denied(error):
                raise
            item.dropped[extras.READS] = str(error)
            return {}

    async def _copy(self, item: Item, identity: Mapping[str, str], query: Query) -> None:
        found = None if item.is_new else await self._look(item, query)
        if found and await self._is_copy(item.version, found, query):
            await self._update(item, found, query)
            lock = {n.decode(): v.decode() for n, v in lock_headers(self._lock(item.version))}
            await self._check_kept(item, {} if extras.LOCK_CHANGES in item.dropped else lock)
        else:
            await self._upload(item, identity, query)

    def _differences(self, version: ObjectVersion, found: Headers) -> list[str]:
        """Return the headers that differ, except those that another upload may lose too."""
        lost = {
            SSE_HEADER: extras.ENCRYPTION.name in self._negotiation.may_drop,
            extras.REDIRECT_HEADER: bool(self._fallbacks.rejected([extras.REDIRECT])),
        }
        names = metadata_differences(version, found)
        return [name for name in names if name in found or not lost.get(name)]

    def _metadata_differs(self, version: ObjectVersion, found: Headers) -> bool:
        return bool(self._differences(version, found))

    async def _is_copy(self, version: ObjectVersion, found: Headers, query: Query) -> bool:
        if found.get("content-length") != str(version.size) or self._metadata_differs(
            version, found
        ):
            return False
        if await self._replicas.has_same_digest(version, found):
            return True
        return bool(await self._read_back(version, query))

    async def _read_back(self, version: ObjectVersion, query: Query) -> bool | None:
        """Return whether the destination has the content, or None if it is archived or may not be read."""
        try:
            return (await self._replicas.read(version, query))[1]
        except OutboundError as error:
            if error.status != 403:
                raise
            return None

    def _lock(self, version: ObjectVersion) -> ObjectLock:
        """Return the lock without a retention that has ended, which S3 would reject."""
        lock = version.lock or ObjectLock()
        has_ended = lock.retention is not None and lock.retention.until <= self._clock.now()
        return replace(lock, retention=None) if has_ended else lock

    async def _upload(self, item: Item, identity: Mapping[str, str], query: Query) -> None:
        version, lock = item.version, self._lock(item.version)
        # A legal hold that is off protects nothing, and a store without locks would reject its header.
        headers = object_headers(item, replace(lock, legal_hold=lock.legal_hold or None))
        if not is_small(version):
            headers = await self._after_trial(item, headers)
        upload = partial(self._upload_body, item, identity, query)
        # A large body gets one more chance, because a trial has just shown that the keys may write.
        is_last = not is_small(version) and _has_failed(version)
        try:
            receipt, omitted = await self._negotiation.send(
                version.key, headers, upload, is_cheap=is_small(version)
            )
        except OutboundError as error:
            item.is_final = is_last and not (error.retryable or is_outage(error))
            raise
        item.note(omitted)
        if query and receipt.version_id != query["versionId"]:
            await self._require_version(version.key, query)
        if not receipt.has_expected_etags and await self._read_back(version, query) is False:
            cause = "the destination acknowledged the object, but returns other content"
            item.is_final = is_last
            raise OutboundError(cause, retryable=True)
        await self._check_kept(item, extras.without(headers, omitted))

    async def _after_trial(self, item: Item, headers: dict[str, str]) -> dict[str, str]:
        """Return the headers that the store accepts, so that a large body is not sent in vain."""
        if self._negotiation.is_settled(headers) and not _has_failed(item.version):
            return headers
        try:
            omitted = await self._negotiation.trial(item.version.key, headers)
        except OutboundError as error:
            # A store without multipart uploads can still take a single write.
            if error.status not in {405, 501} or SSE_HEADER in headers or extras.has_lock(headers):
                raise
            return headers
        item.note(omitted)
        return extras.without(headers, omitted)

    async def _upload_body(
        self, item: Item, identity: Mapping[str, str], query: Query, headers: dict[str, str]
    ) -> Receipt:
        version = item.version
        upload = partial(self._uploader.upload, version, headers, identity, query)
        if self._is_minio:
            return await upload()
        own = renumbered(await self._uploader.spans(version))
        if is_portable(own, version.size):
            return await upload(own)
        receipt, omitted = await self._fallbacks.attempt(
            [extras.PARTS], lambda omitted: upload(equal_spans(version.size) if omitted else own)
        )
        item.note(omitted)
        return receipt

    async def _check_kept(self, item: Item, headers: Mapping[str, str]) -> None:
        key = item.version.key
        ignored = [] if self._is_minio else await self._negotiation.ignored(key, headers)
        if extras.LOCK in ignored and extras.LOCK.name not in self._negotiation.may_drop:
            cause = "the destination has the content, but ignores its object lock"
            error = OutboundError(cause, retryable=False, status=501)
            extras.advise(error, headers, self._negotiation.may_drop)
            raise error
        item.dropped |= dict.fromkeys(ignored, "the destination accepts it, but does not keep it")

    async def _require_version(self, key: bytes, query: Query) -> None:
        if await self._replicas.head(key, query) is None:
            cause = (
                "the destination did not keep the version ID; enable its versioning for this key"
            )
            raise OutboundError(cause, retryable=False)

    async def _update(self, item: Item, found: Headers, query: Query) -> None:
        """Send the tags and the lock. A lock that only the destination has set stays."""
        version = item.version
        stamps, lock = (version.origin or NO_ORIGIN).stamps, self._lock(version)
        documents = {}
        if stamps.tags or version.tags or has_tags(found):
            tags = (f"<Tag>{xml.tag('Key', k)}{xml.tag('Value', v)}</Tag>" for k, v in version.tags)
            documents["tagging"] = xml.document("Tagging", f"<TagSet>{''.join(tags)}</TagSet>")
        if stamps.legal_hold or (lock.legal_hold and found.get(LEGAL_HOLD_HEADER) != "ON"):
            status = xml.tag("Status", status_text(bool(lock.legal_hold)))
            documents["legal-hold"] = xml.document("LegalHold", status)
        if stamps.retention or (lock.retention and _is_weaker(found, lock.retention)):
            inner = ""
            if lock.retention is not None:
                inner = xml.tag("Mode", lock.retention.mode.value)
                inner += xml.tag("RetainUntilDate", date_text(lock.retention.until))
            documents["retention"] = xml.document("Retention", inner)
        for name, body in documents.items():
            put = partial(self._put_document, version.key, {name: "", **query}, body)
            is_tags = name == "tagging"
            extra = extras.TAG_CHANGES if is_tags else extras.LOCK_CHANGES
            # If neither side has a lock, a store without locks loses nothing.
            is_empty = not (lock.retention or lock.legal_hold or extras.has_lock(found))
            if not (is_tags or is_empty or extras.LOCK.name in self._negotiation.may_drop):
                await put()
            # Tags that never changed went with the upload, which has reported them if they were dropped.
            elif not await self._fallbacks.call(extra, put) and (stamps.tags or not is_tags):
                item.dropped[extra] = self._fallbacks.used[extra]

    async def _put_document(self, key: bytes, query: Query, body: bytes) -> Response:
        """Ask to bypass governance retention only if needed, because that takes a further permission."""
        request, headers = self._client.request, content_md5(body)
        try:
            return await request("PUT", self._remote, key, query=query, headers=headers, body=body)
        except OutboundError as error:
            if "retention" not in query or error.status not in {400, 403}:
                raise
            headers[BYPASS_HEADER] = "true"
            return await request("PUT", self._remote, key, query=query, headers=headers, body=body)


class MinioWriter(S3Writer):
    """Keeps dates and ETags, and writes version IDs as UUIDs, with the headers that MinIO's own replication uses."""

    async def _is_superseded(self, item: Item) -> bool:  # noqa: ARG002 - MinIO takes every version
        return False

    async def _send(self, item: Item) -> None:
        version = item.version
        query = {"versionId": minio_version_id(version.key, version.version_id)}
        if item.is_delete:
            if await self._keeps_key(item):  # Otherwise the version was never sent.
                await self._delete(item, query)
            return
        await self._require_key(item)
        identity = {
            STATUS_HEADER: "REPLICA",
            "x-minio-source-replication-request": "true",
            "x-minio-source-mtime": date_text(version.last_modified),
        }
        if not version.is_delete_marker:
            await self._copy(item, identity, query)
            await self._require_headers(version, query)
        # The same request would remove a marker that is already there.
        elif (found := await self._replicas.head(version.key, query)) is None:
            headers = identity | {"x-minio-source-deletemarker": "true"}
            await self._client.request(
                "DELETE", self._remote, version.key, query=query, headers=headers
            )
            await self._require_version(version.key, query)
        elif found:
            cause = "the destination has an object with the ID of this delete marker; delete that version there"
            raise OutboundError(cause, retryable=False)

    def _metadata_differs(self, version: ObjectVersion, found: Headers) -> bool:
        """Ignore the headers that MinIO has dropped, because another upload would lose them too."""
        return any(
            name in found or name not in _DROPPED_BY_MINIO
            for name in self._differences(version, found)
        )

    async def _require_headers(self, version: ObjectVersion, query: Query) -> None:
        if metadata_headers(version).keys().isdisjoint(_DROPPED_BY_MINIO):
            return
        found = await self._replicas.head(version.key, query)
        if names := ", ".join(self._differences(version, found or {})):
            cause = f"the destination has the content, but does not keep {names}; write a version without it, and delete this one"
            raise OutboundError(cause, retryable=False)

    async def _delete(self, item: Item, query: Query) -> None:
        """First send the last state of the lock, which may have been released just before the deletion."""
        stamps = (item.version.origin or NO_ORIGIN).stamps
        try:
            if stamps.legal_hold or stamps.retention:
                await self._update(item, {}, query)
        except OutboundError as error:
            if is_outage(error):
                raise
        await self._client.request("DELETE", self._remote, item.version.key, query=query)


def _has_failed(version: ObjectVersion) -> bool:
    return bool((version.origin or NO_ORIGIN).failed)


def _is_weaker(found: Headers, retention: Retention) -> bool:
    """Return whether a replica is protected less than its source. Some stores drop the milliseconds."""
    until = parse_date(found.get(UNTIL_HEADER, "")) or 0
    is_shorter = until // MS_PER_SECOND < retention.until // MS_PER_SECOND
    return is_shorter or found.get(MODE_HEADER) not in {retention.mode.value, "COMPLIANCE"}
