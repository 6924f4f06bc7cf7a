"""The transfer of one version. A body is verified before the destination commits it."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import math
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from objstore.importer.journal import Journal
from objstore.importer.listing import lock_of
from objstore.importer.records import Attributes, Claim, Content, ItemError, Piece, Source, Version
from objstore.importer.report import Report
from objstore.importer.retry import Retry, Throttle
from objstore.model.instant import Instant
from objstore.model.limits import GIB, MIB
from objstore.model.merge import Provenance
from objstore.model.names import VersionId
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import Body, S3Client, Stream
from objstore.s3.checksums import object_checksum
from objstore.s3.merge import merge_headers
from objstore.s3.merge_batch import EntryKind, MergeEntry
from objstore.tasks import gather

__all__ = ["PARTS_AT_ONCE", "MergeBatcher", "Transfer", "metadata_of"]

PARTS_AT_ONCE: Final = 4
_BUFFERED_MAX: Final = MIB
_PART_BYTES: Final = 64 * MIB
_SSE: Final = "x-amz-server-side-encryption"
_METADATA: Final = (
    *("cache-control", "content-disposition", "content-encoding", "content-language"),
    *("content-type", "expires", "x-amz-website-redirect-location"),
)
_LOCK: Final = ("x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date")
_CHECKSUMS: Final = tuple(
    f"x-amz-checksum-{name}" for name in ("crc32", "crc32c", "crc64nvme", "sha1", "sha256")
)
_MISMATCH: Final = "the body does not match its ETag or checksum; if the source's ETags are not MD5 digests, use --ignore-etags"
_BATCHED_BYTES_MAX: Final = 64 * 1024
_ENTRIES_MAX: Final = 64


def metadata_of(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that are an object's metadata."""
    return {
        name: value
        for name, value in headers.items()
        if name in _METADATA or name.startswith("x-amz-meta-")
    }


@dataclass(slots=True)
class _Waiting:
    entry: MergeEntry
    is_sent: bool = False
    error: OutboundError | None = None


class MergeBatcher:
    """Combines small versions into MergeVersions requests, which cost both sides much less than one PUT each.

    It sends one request at a time, with the entries that arrived during the previous one.
    """

    def __init__(self, client: S3Client, bucket: str) -> None:
        self._client, self._bucket = client, bucket
        self._waiting: list[_Waiting] = []
        self._sending = asyncio.Lock()

    async def merge(self, entry: MergeEntry) -> None:
        """Return when the destination has stored the entry. Raises `OutboundError`."""
        own = _Waiting(entry)
        self._waiting.append(own)
        async with self._sending:
            while not own.is_sent:
                batch = self._waiting[:_ENTRIES_MAX]
                for one, error in zip(batch, await self._send(batch), strict=True):
                    one.is_sent, one.error = True, error
                del self._waiting[: len(batch)]
        if own.error is not None:
            raise own.error

    async def _send(self, batch: list[_Waiting]) -> list[OutboundError | None]:
        try:
            return await self._client.merge_versions(self._bucket, [one.entry for one in batch])
        except OutboundError as error:
            return [error] * len(batch)


@dataclass(slots=True)
class Transfer:
    """Copies versions from a source into one bucket."""

    source: Source
    client: S3Client
    bucket: str
    journal: Journal
    report: Report
    retry: Retry
    throttle: Throttle
    trusts_etags: bool
    _batcher: MergeBatcher = field(init=False)

    def __post_init__(self) -> None:
        self._batcher = MergeBatcher(self.client, self.bucket)

    async def copy(self, claim: Claim, version_id: str) -> Claim:
        """Store a version under an ID, with retries, and return the finished claim."""
        version = claim.version
        merge = merge_headers(
            Provenance(VersionId(version_id), Instant(claim.stored_mtime), version.etag)
        )
        if version.is_marker:
            request = partial(
                self.client.request, "DELETE", self.bucket, version.key, headers=merge
            )
            await self.retry(request)
            return claim._replace(is_done=True)
        has_parts = "-" in version.etag and version.size > 0
        result = None
        try:
            if not has_parts and version.size <= (5 * GIB if version.etag else _PART_BYTES):
                result = await self.retry(partial(self._put, version, merge))
            etag, attributes = result or await self._put_parts(version, merge)
        except OutboundError as error:
            if error.code == "BadDigest":
                raise ItemError(_MISMATCH) from error
            raise
        return Claim(version, claim.stored_mtime, version.etag or etag, attributes, is_done=True)

    async def _put(self, version: Version, merge: dict[str, str]) -> tuple[str, Attributes] | None:
        """Copy with one request. Return None if the body is large and no digest of it is known in advance."""
        async with self.source.open(version) as content:
            digests = {
                name: content.headers[name]
                for name in _CHECKSUMS
                if "-" not in content.headers.get(name, "-")
            }
            etag = version.etag or content.headers.get("etag", "")
            is_md5 = len(etag) == 32 and (not version.etag or self._is_md5(content.headers))
            is_size_only = not (digests or is_md5) and bool(version.etag)
            body: Body = Stream(self._chunks(content), content.size)
            if content.size <= _BUFFERED_MAX:
                body = b"".join([chunk async for chunk in self._chunks(content)])
                if not is_md5:
                    etag, is_md5 = _md5(body).hexdigest(), True
            elif not (digests or is_md5):
                return None
            headers, attributes = await self._headers(version, content.headers)
            if isinstance(body, bytes) and len(body) <= _BATCHED_BYTES_MAX and version.etag:
                if _md5(body).hexdigest() != etag:
                    raise OutboundError(_MISMATCH, retryable=True, status=400)
                checksum = object_checksum(digests) if digests else None
                key = version.key.decode()
                await self._batcher.merge(
                    MergeEntry(EntryKind.OBJECT, key, headers | merge, body, checksum)
                )
            else:
                if is_md5:  # The destination compares the body with it, and with the checksum.
                    digests["content-md5"] = base64.b64encode(bytes.fromhex(etag)).decode()
                response = await self.client.request(
                    "PUT", self.bucket, version.key, headers=headers | digests | merge, body=body
                )
                etag = response.headers.get("etag", "").strip('"')
        self.report.size_only += is_size_only
        return etag, attributes

    async def _put_parts(self, version: Version, merge: dict[str, str]) -> tuple[str, Attributes]:
        described, count = await self.retry(partial(self.source.describe, version))
        try:
            return await self._upload(version, merge, described, count)
        except OutboundError as error:
            if error.status != 416 or not count:
                raise
        # MinIO cannot serve parts by number if their numbers have gaps.
        return await self._upload(version, merge, described, 0)

    async def _upload(
        self, version: Version, merge: dict[str, str], described: Mapping[str, str], count: int
    ) -> tuple[str, Attributes]:
        """Upload the source's `count` parts, or ranges if that is 0. The upload is completed only after verification."""
        headers, attributes = await self.retry(partial(self._headers, version, described))
        pieces = [Piece(number + 1) for number in range(count)] or _ranges(version.size)
        target = self.bucket, version.key
        # The merge headers permit a retention that has ended.
        create = partial(self.client.create_upload, *target, headers | merge)
        upload, created = await self.retry(create)
        is_checked = count > 0 and self._is_md5(described)
        # If the destination's part ETags add up to the source's ETag, hashing here would add nothing.
        send = partial(
            self._part, version, upload, hashes=not (is_checked and _has_md5_etag(created))
        )
        self.journal.add_upload(*target, upload)
        waiting, parts = iter(pieces), dict[int, tuple[str, bytes, int]]()

        async def work() -> None:
            for piece in waiting:
                parts[piece.number] = await self.retry(partial(send, piece))

        try:
            await gather(work() for _ in range(PARTS_AT_ONCE))
            etags, digests, sizes = zip(*(parts[piece.number] for piece in pieces), strict=True)
            computed = f"{_md5(b''.join(digests)).hexdigest()}-{count}"
            if sum(sizes) != version.size or (is_checked and computed != version.etag):
                raise ItemError(_MISMATCH)  # noqa: TRY301 - the upload must be aborted
            listed = list(enumerate(etags, 1))
            complete = partial(self.client.complete_upload, *target, upload, listed, merge)
            response = await self.retry(complete)
        except (ItemError, OutboundError):
            with suppress(OutboundError):  # The next pass tries again.
                await self.client.abort_upload(*target, upload)
                self.journal.remove_upload(upload)
            raise
        self.journal.remove_upload(upload)
        self.report.size_only += not is_checked and bool(version.etag)
        return response.headers["etag"].strip('"'), attributes

    async def _part(
        self, version: Version, upload: str, piece: Piece, *, hashes: bool
    ) -> tuple[str, bytes, int]:
        """Return the part's ETag, MD5 digest and size."""
        digest = _md5(b"")
        query = {"partNumber": str(piece.number), "uploadId": upload}
        async with self.source.open(version, piece) as content:
            body = Stream(self._chunks(content, digest if hashes else None), content.size)
            response = await self.client.request(
                "PUT", self.bucket, version.key, query=query, body=body
            )
        etag = response.headers.get("etag", "")
        if not hashes:
            return etag, bytes.fromhex(etag.strip('"')), content.size
        if _has_md5_etag(response.headers) and etag.strip('"') != digest.hexdigest():
            raise OutboundError(
                f"part {piece.number} was damaged in transit", retryable=True, status=400
            )
        return etag, digest.digest(), content.size

    async def _chunks(self, content: Content, digest: Any = None) -> AsyncIterator[bytes]:
        size = 0
        async for chunk in content.chunks:
            size += len(chunk)
            if size > content.size:
                break
            if digest is not None:
                digest.update(chunk)
            await self.throttle.take(len(chunk))
            yield chunk
        if size != content.size:
            raise ItemError(f"the source did not send the {content.size} bytes that it announced")

    async def _headers(
        self, version: Version, read: Mapping[str, str]
    ) -> tuple[dict[str, str], Attributes]:
        """Return the headers that recreate a version, and its attributes."""
        headers, tags = metadata_of(read), version.tags or ""
        count = read.get("x-amz-tagging-count")
        if count not in (None, "0") and not tags:
            tags = await self.source.tags(version)
        elif version.tags is None and "-" in version.etag:
            tags = await self.source.tags(version)  # A HEAD response may lack the count.
        if tags:
            headers["x-amz-tagging"] = tags
        lock = lock_of(read)
        if lock and not lock.startswith("/"):
            headers |= {name: read[name] for name in _LOCK}
        if lock.endswith("/ON"):
            headers["x-amz-object-lock-legal-hold"] = "ON"
        if _SSE in read:
            headers[_SSE] = "AES256"  # The source's master keys do not exist here.
        if read.get("x-amz-storage-class") == "REDUCED_REDUNDANCY":
            headers["x-amz-storage-class"] = "REDUCED_REDUNDANCY"
        return headers, Attributes(tags, lock)

    def _is_md5(self, headers: Mapping[str, str]) -> bool:
        # MinIO's ETags are not always MD5 digests under SSE-S3 either.
        return self.trusts_etags and _SSE not in headers


def _has_md5_etag(headers: Mapping[str, str]) -> bool:
    return not headers.get(_SSE, "").startswith("aws:kms")


def _md5(data: bytes) -> Any:
    return hashlib.md5(data, usedforsecurity=False)


def _ranges(size: int) -> list[Piece]:
    step = max(_PART_BYTES, math.ceil(size / 10_000))
    starts = range(0, size, step)
    return [Piece(n, start, min(step, size - start)) for n, start in enumerate(starts, 1)]
