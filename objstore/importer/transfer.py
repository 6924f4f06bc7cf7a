"""The transfer of one version. A body is verified before the destination commits it."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import math
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from objstore.importer.bucket_settings import has_master_key
from objstore.importer.context import Context
from objstore.importer.default_retention import RetentionGuard
from objstore.importer.listing import lock_of
from objstore.importer.options import MinioDrives
from objstore.importer.records import (
    DAMAGED,
    VERIFIED,
    Attributes,
    Claim,
    Content,
    ItemError,
    Piece,
    Source,
    Version,
)
from objstore.importer.remote import RemoteBucket
from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.checksums.digests import DigestSet
from objstore.model.instant import Instant
from objstore.model.key_ids import key_name
from objstore.model.limits import GIB, MIB
from objstore.model.merge import Provenance
from objstore.model.names import VersionId
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_unsupported
from objstore.outbound.s3 import Body, S3Client, Stream
from objstore.runtime.tasks import gather
from objstore.s3.objects.checksums import object_checksum
from objstore.s3.objects.merge import merge_headers
from objstore.s3.objects.merge_batch import EntryKind, MergeEntry
from objstore.s3.objects.metadata import literal_words
from objstore.s3.syntax.xml import tag

__all__ = ["PARTS_AT_ONCE", "MergeBatcher", "Transfer"]

PARTS_AT_ONCE: Final = 4
_BUFFERED_MAX: Final = MIB
_PART_BYTES: Final = 64 * MIB
_SSE: Final = "x-amz-server-side-encryption"
_KEY_ID: Final = f"{_SSE}-aws-kms-key-id"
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


class _OpaqueEtagError(Exception):
    """A body does not match an ETag that need not be its MD5 digest."""


class _PartChecks(NamedTuple):
    """How the parts of an upload are verified."""

    must_match_etag: bool
    """The MD5 digests of the parts must add up to the source's ETag."""
    computes_md5: bool
    """The importer computes these digests, because the destination's part ETags are not digests."""
    trailer: ChecksumAlgorithm | None
    """The checksum that is sent after each part."""


class _SentPart(NamedTuple):
    etag: str
    md5: bytes
    size: int
    checksum: str
    """The XML element for the checksum in its trailer, if it had one."""


@dataclass(slots=True)
class _Waiting:
    entry: MergeEntry
    is_sent: bool = False
    error: OutboundError | None = None


class MergeBatcher:
    """Combines small versions into MergeVersions requests, which cost both sides much less than one PUT each.

    It sends one request at a time, with the entries that arrived during the previous one.
    """

    def __init__(self, client: S3Client, bucket: str, size_max: int = _ENTRIES_MAX) -> None:
        self._client, self._bucket, self._size_max = client, bucket, size_max
        self._waiting: list[_Waiting] = []
        self._idle = asyncio.Event()
        self._idle.set()

    async def merge(self, entry: MergeEntry) -> None:
        """Return when the destination has stored the entry. Raises `OutboundError`."""
        own = _Waiting(entry)
        self._waiting.append(own)
        while not own.is_sent:
            if not self._idle.is_set():
                await self._idle.wait()
                continue
            self._idle.clear()
            try:
                batch = self._waiting[: self._size_max]
                for one, error in zip(batch, await self._send(batch), strict=True):
                    one.is_sent, one.error = True, error
                del self._waiting[: len(batch)]
            finally:
                self._idle.set()
        if own.error is not None:
            raise own.error

    async def _send(self, batch: list[_Waiting]) -> list[OutboundError | None]:
        half = len(batch) // 2
        try:
            return await self._client.merge_versions(self._bucket, [one.entry for one in batch])
        except OutboundError as error:
            if not half or error.status not in (400, 413, 500):
                return [error] * len(batch)
        except ValueError as error:
            if not half:
                return [OutboundError(f"it cannot be encoded ({error})", retryable=False)]
        # One entry may be the cause, and it must fail alone.
        return await self._send(batch[:half]) + await self._send(batch[half:])


class Transfer:
    """Copies versions from a source into one bucket."""

    def __init__(self, context: Context, source: Source, destination: RemoteBucket) -> None:
        self._source, self._destination = source, destination
        self._client, self._bucket = destination.client, destination.name
        self._journal, self._report = context.journal, context.report
        self._retry, self._throttle = context.retry, context.throttle
        self._reads_drives = isinstance(context.options.source, MinioDrives)
        """Drives tell exactly which ETags are digests, return the same bytes in a retry, and serve ranges only in order."""
        self._trusts_etags = self._reads_drives or not context.options.ignore_etags
        # Reads from drives finish together. With half of them in a batch, the other half is read while it is stored.
        half = (context.options.parallel + 1) // 2 if self._reads_drives else _ENTRIES_MAX
        self._batcher = MergeBatcher(self._client, self._bucket, min(half, _ENTRIES_MAX))
        self._guard = RetentionGuard(context, destination, self._batcher.merge)
        self._has_key: dict[str, bool] = {}

    async def predict(self, version: Version) -> None:
        """Raise `ItemError` if `copy` would refuse a version because of the default retention. Writes nothing."""
        if self._destination.is_locked and not version.is_marker:
            try:
                await self._guard.require_no_default()
            except ItemError:
                await self._headers(version, (await self._source.describe(version))[0])

    async def copy(self, claim: Claim, version_id: str) -> Claim:
        """Store a version under an ID, with retries, and return the finished claim."""
        version = claim.version
        merge = merge_headers(
            Provenance(VersionId(version_id), Instant(claim.stored_mtime), version.etag)
        )
        if version.is_marker:
            request = partial(
                self._client.request, "DELETE", self._bucket, version.key, headers=merge
            )
            await self._retry(request)
            return claim._replace(is_done=True)
        has_parts = "-" in version.etag and (version.size > 0 or self._reads_drives)
        is_whole = not has_parts and version.size <= (5 * GIB if version.etag else _PART_BYTES)
        try:
            etag, attributes = await (self._put if is_whole else self._put_parts)(version, merge)
        except OutboundError as error:
            if error.code == "BadDigest":
                raise ItemError(_MISMATCH) from error
            raise
        return Claim(version, claim.stored_mtime, version.etag or etag, attributes, is_done=True)

    async def _put(self, version: Version, merge: dict[str, str]) -> tuple[str, Attributes]:
        attempt = partial(self._put_once, version, merge)
        try:
            return await self._retry(partial(attempt, uses_etag=len(version.etag) == 32))
        except _OpaqueEtagError:
            return await self._retry(partial(attempt, uses_etag=False))

    async def _put_once(
        self, version: Version, merge: dict[str, str], *, uses_etag: bool
    ) -> tuple[str, Attributes]:
        async with self._source.open(version) as content:
            read = content.headers
            digests = {name: read[name] for name in _CHECKSUMS if "-" not in read.get(name, "-")}
            md5 = version.etag if uses_etag and self._is_md5(read) else ""
            headers, attributes = await self._headers(version, read)
            try:
                etag = await self._send(version, content, headers | merge, digests, md5)
            except OutboundError as error:
                if error.code == "BadDigest" and self._reads_drives:
                    raise ItemError(DAMAGED) from error
                if error.code == "BadDigest" and md5 and _may_be_opaque(version, read):
                    raise _OpaqueEtagError from error
                raise
        await self._guard.remove_placeholder(version.key, headers | merge)
        if version.etag and not (digests or md5 or VERIFIED in read):
            self._report.add_unverified(self._bucket, version.key, version.source_id)
        return etag, attributes

    async def _send(
        self,
        version: Version,
        content: Content,
        headers: dict[str, str],
        checksums: dict[str, str],
        md5: str,
    ) -> str:
        """Store a body that must match the checksums and the MD5 digest, if there are any. Return its ETag."""
        body: Body
        chunks = self._chunks(content, is_unguarded=_LOCK[0] not in headers)
        if content.size > _BUFFERED_MAX:
            body = Stream(chunks, content.size)
            if not (checksums or md5):
                body, checksums, _ = _with_trailer(body, ChecksumAlgorithm.CRC64NVME)
        else:
            body = b"".join([chunk async for chunk in chunks])
            if len(body) <= _BATCHED_BYTES_MAX and version.etag:
                if md5 and _md5(body).hexdigest() != md5:
                    raise OutboundError(_MISMATCH, retryable=True, status=400, code="BadDigest")
                key, checksum = (
                    version.key.decode(),
                    object_checksum(checksums) if checksums else None,
                )
                await self._batcher.merge(
                    MergeEntry(EntryKind.OBJECT, key, headers, body, checksum)
                )
                return version.etag
            md5 = md5 or _md5(body).hexdigest()
        if md5:
            headers = headers | {"content-md5": base64.b64encode(bytes.fromhex(md5)).decode()}
        response = await self._client.request(
            "PUT", self._bucket, version.key, headers=headers | checksums, body=body
        )
        return response.headers.get("etag", "").strip('"')

    async def _put_parts(self, version: Version, merge: dict[str, str]) -> tuple[str, Attributes]:
        described, count = await self._retry(partial(self._source.describe, version))
        try:
            return await self._upload(version, merge, described, count)
        except OutboundError as error:
            # MinIO cannot serve parts by number if their numbers have gaps. Some stores take a number only in a HEAD.
            if not (count and (error.status == 416 or is_unsupported(error))):
                raise
        copied = await self._upload(version, merge, described, 0)
        reason = "the source does not serve some parts by number, so these objects lose their part boundaries"
        self._report.warn_once(self._bucket, reason, lasts=False)
        return copied

    async def _upload(
        self, version: Version, merge: dict[str, str], described: Mapping[str, str], count: int
    ) -> tuple[str, Attributes]:
        """Upload the source's `count` parts, or ranges if that is 0. The upload is completed only after verification."""
        headers, attributes = await self._retry(partial(self._headers, version, described))
        pieces = [Piece(number + 1) for number in range(count)] or _ranges(version.size)
        target = self._bucket, version.key
        _, announced = _upload_checksum(described)
        # The merge headers permit a retention that has ended.
        create = partial(self._client.create_upload, *target, headers | merge | announced)
        upload, created = await self._retry(create)
        checks = self._part_checks(version, count, described, created)
        send = partial(self._part, version, upload, checks)
        self._journal.add_upload(*target, upload)
        waiting, parts = iter(pieces), dict[int, _SentPart]()

        async def work() -> None:
            for piece in waiting:
                parts[piece.number] = await self._retry(partial(send, piece))

        try:
            workers = 1 if self._reads_drives and not count else PARTS_AT_ONCE
            await gather(work() for _ in range(workers))
            sent = [parts[piece.number] for piece in pieces]
            computed = f"{_md5(b''.join(one.md5 for one in sent)).hexdigest()}-{count}"
            is_whole = sum(one.size for one in sent) == version.size
            if not is_whole or (checks.must_match_etag and computed != version.etag):
                raise ItemError(DAMAGED if self._reads_drives else _MISMATCH)  # noqa: TRY301 - the upload must be aborted
            if _LOCK[0] not in headers:
                await self._guard.require_no_default(is_cached=False)
            listed = [
                (n, one.etag, one.checksum if announced else "") for n, one in enumerate(sent, 1)
            ]
            complete = partial(self._client.complete_upload, *target, upload, listed, merge)
            response = await self._retry(complete)
        except (ItemError, OutboundError):
            with suppress(OutboundError):  # The next pass tries again.
                await self._client.abort_upload(*target, upload)
                self._journal.remove_upload(upload)
            raise
        self._journal.remove_upload(upload)
        await self._guard.remove_placeholder(version.key, headers | merge)
        if version.etag not in ("", computed) and VERIFIED not in described:
            self._report.add_unverified(self._bucket, version.key, version.source_id)
        return response.headers["etag"].strip('"'), attributes

    def _part_checks(
        self, version: Version, count: int, described: Mapping[str, str], created: Mapping[str, str]
    ) -> _PartChecks:
        """Choose the checks from the headers of the source's version and of the destination's new upload."""
        algorithm, announced = _upload_checksum(described)
        if count <= 0 or not self._is_md5(described):
            return _PartChecks(must_match_etag=False, computes_md5=False, trailer=algorithm)
        must_match = not _may_be_opaque(version, described)
        if not _has_md5_etag(created):
            return _PartChecks(must_match, computes_md5=True, trailer=algorithm)
        # Matching ETags verify the whole transfer. Only object lock or the version's own checksum then needs a trailer.
        if must_match and not (announced or self._destination.is_locked):
            return _PartChecks(must_match, computes_md5=False, trailer=None)
        return _PartChecks(must_match, computes_md5=False, trailer=algorithm)

    async def _part(
        self, version: Version, upload: str, checks: _PartChecks, piece: Piece
    ) -> _SentPart:
        digest, trailer = _md5(b""), checks.trailer
        async with self._source.open(version, piece) as content:
            body = Stream(
                self._chunks(content, digest if checks.computes_md5 else None), content.size
            )
            body, headers, value = _with_trailer(body, trailer) if trailer else (body, {}, str)
            etag = await self._client.upload_part(
                self._bucket, version.key, upload, piece.number, body, headers
            )
        md5 = digest.digest() if checks.computes_md5 else bytes.fromhex(etag.strip('"'))
        checksum = tag(f"Checksum{trailer.name}", value()) if trailer else ""
        return _SentPart(etag, md5, content.size, checksum)

    async def _chunks(
        self, content: Content, digest: Any = None, *, is_unguarded: bool = False
    ) -> AsyncIterator[bytes]:
        size = 0
        async for chunk in content.chunks:
            size += len(chunk)
            if size > content.size:
                break
            if digest is not None:
                digest.update(chunk)
            await self._throttle.take(len(chunk))
            if is_unguarded and size == content.size:
                await self._guard.require_no_default(is_cached=size <= _BUFFERED_MAX)
            yield chunk
        if size != content.size:
            raise ItemError(f"the source did not send the {content.size} bytes that it announced")

    async def _headers(
        self, version: Version, read: Mapping[str, str]
    ) -> tuple[dict[str, str], Attributes]:
        """Return the headers that recreate a version, and its attributes."""
        headers, tags = _metadata(read), version.tags or ""
        # MinIO returns metadata as it was sent.
        headers |= literal_words(headers) if self._report.is_from_minio else {}
        count = read.get("x-amz-tagging-count")
        if count not in (None, "0") and not tags:
            tags = await self._source.tags(version)
        elif version.tags is None and "-" in version.etag:
            try:  # A HEAD response may lack the count.
                tags = await self._source.tags(version)
            except OutboundError as error:
                if error.code != "AccessDenied":
                    raise
                self._report.warn_of_tags(self._bucket)
        if tags:
            headers["x-amz-tagging"] = tags
        lock = lock_of(read)
        if lock and not lock.startswith("/"):
            headers |= {name: read[name] for name in _LOCK}
        if lock.endswith("/ON"):
            headers["x-amz-object-lock-legal-hold"] = "ON"
        if _SSE in read:
            headers |= await self._encryption(read)
        if read.get("x-amz-storage-class") == "REDUCED_REDUNDANCY":
            headers["x-amz-storage-class"] = "REDUCED_REDUNDANCY"
        headers |= await self._guard.headers(version.key, headers)
        return headers, Attributes(tags, lock)

    async def _encryption(self, read: Mapping[str, str]) -> dict[str, str]:
        """An SSE-KMS object keeps its key if the destination has one of that name. Any other gets SSE-S3."""
        name = key_name(read.get(_KEY_ID, ""))
        if name and name not in self._has_key:
            try:
                self._has_key[name] = await has_master_key(self._destination, name)
            except OutboundError as error:
                if error.status != 403:
                    raise
                self._has_key[name] = False
        if name and self._has_key[name]:
            return {_SSE: "aws:kms", _KEY_ID: name}
        return {_SSE: "AES256"}

    def _is_md5(self, headers: Mapping[str, str]) -> bool:
        return self._trusts_etags and _has_md5_etag(headers) and VERIFIED not in headers


def _metadata(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that are an object's metadata. Raises `ItemError` if the copy could not have the same."""
    found = {
        name: value
        for name, value in headers.items()
        if name in _METADATA or name.startswith("x-amz-meta-")
    }
    for name, value in found.items():
        if not value.isascii() and value.encode(errors="replace").decode() != value:
            raise ItemError(f"its {name} header is not valid UTF-8; correct it at the source")
    if headers.get("x-amz-missing-meta", "0") != "0":
        raise ItemError("the source cannot send all of its metadata; correct it at the source")
    return found


def _upload_checksum(described: Mapping[str, str]) -> tuple[ChecksumAlgorithm, dict[str, str]]:
    """Return the algorithm for the parts of an upload, and the headers that give it the original's kind of checksum."""
    for name in described.keys() & _CHECKSUMS:
        algorithm = ChecksumAlgorithm(name.rpartition("-")[2])
        is_composite = "-" in described[name] or algorithm.name.startswith("SHA")
        kind = "COMPOSITE" if is_composite else "FULL_OBJECT"
        return algorithm, {"x-amz-checksum-algorithm": algorithm.name, "x-amz-checksum-type": kind}
    return ChecksumAlgorithm.CRC64NVME, {}


def _with_trailer(
    body: Stream, algorithm: ChecksumAlgorithm
) -> tuple[Stream, dict[str, str], Callable[[], str]]:
    """Return a body in the aws-chunked encoding that ends with its checksum, its headers, and a getter of the checksum."""
    name = f"x-amz-checksum-{algorithm.value}"
    digests = DigestSet(md5=False, algorithms=[algorithm])
    start, end = (b"%x\r\n" % body.size, b"\r\n") if body.size else (b"", b"")

    def value() -> str:
        return base64.b64encode(digests.digest(algorithm)).decode()

    def trailer() -> bytes:
        return end + f"0\r\n{name}:{value()}\r\n\r\n".encode()

    async def chunks() -> AsyncIterator[bytes]:
        yield start
        async for chunk in body.chunks:
            digests.update(chunk)
            yield chunk
        yield trailer()

    headers = {
        "x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "x-amz-decoded-content-length": str(body.size),
        "x-amz-trailer": name,
    }
    return Stream(chunks(), len(start) + body.size + len(trailer())), headers, value


def _may_be_opaque(version: Version, headers: Mapping[str, str]) -> bool:
    """Return whether an ETag under SSE-S3 need not be an MD5 digest.

    On AWS it always is. MinIO and objstore, the only servers that list tags, also have others.
    """
    is_minio = headers.get("server", "").startswith("MinIO")
    return _SSE in headers and (is_minio or version.tags is not None)


def _has_md5_etag(headers: Mapping[str, str]) -> bool:
    return not headers.get(_SSE, "").startswith("aws:kms")


def _md5(data: bytes) -> Any:
    return hashlib.md5(data, usedforsecurity=False)


def _ranges(size: int) -> list[Piece]:
    step = max(_PART_BYTES, math.ceil(size / 10_000))
    starts = range(0, size, step)
    return [Piece(n, start, min(step, size - start)) for n, start in enumerate(starts, 1)]
