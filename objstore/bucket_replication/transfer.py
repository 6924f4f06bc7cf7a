"""One change on its way to a destination, and the upload of a stored version that all kinds of destination share."""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple, cast
from urllib.parse import quote, urlencode

from msgspec.structs import replace

from objstore.bucket_replication import extras
from objstore.bucket_replication.part_layout import Span
from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.model.buckets.replication import ReplicationRule
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import encode_digest
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import BadRequestError, UnreadableData
from objstore.model.limits import PARTS_MAX
from objstore.model.merge import SMALL_BYTES_MAX
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import BucketRecord, ObjectVersion, Part
from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra, Omitted
from objstore.outbound.s3 import Body, Query, S3Client, Stream, content_md5
from objstore.s3.objects.encryption import ALGORITHMS, SSE_HEADER
from objstore.s3.objects.metadata import DEFAULT_CONTENT_TYPE, encode_words
from objstore.s3.objects.object_lock import lock_headers
from objstore.s3.objects.storage_class import STANDARD
from objstore.s3.syntax import xml
from objstore.service.object_data.encryption import DataKeys, shown_checksum, shown_part
from objstore.service.object_data.reading import ObjectReader

__all__ = [
    "SMALL_BYTES_MAX",
    "SYSTEM_HEADERS",
    "VERSION_HEADER",
    "Item",
    "Receipt",
    "Source",
    "Uploader",
    "metadata_headers",
    "object_headers",
]

VERSION_HEADER: Final = "x-amz-version-id"
_ABORT_S: Final = 3.0
SYSTEM_HEADERS: Final = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
    extras.REDIRECT_HEADER,
)


@dataclass(slots=True)
class Item:
    """A version to send, as it is stored now. For a deletion, it is the tombstone."""

    version: ObjectVersion
    rule: ReplicationRule
    is_delete: bool = False
    is_new: bool = False
    """Whether it was just written. Otherwise the destination may have it, and later versions of its key."""
    may_create: bool = True
    """False if the destination may have deleted it on purpose."""
    is_done: bool = False
    is_skipped: bool = False
    """Whether the destination cannot take it, because it is no longer the current version."""
    is_unsupported: bool = False
    """Whether the destination can never carry out this deletion."""
    is_missing: bool = False
    """Whether the destination lacks it, and `may_create` is False."""
    refusal: str = ""
    """The cause of an earlier final rejection. It is then not sent."""
    is_final: bool = False
    """Whether the destination would reject it again."""
    dropped: dict[Extra, str] = field(default_factory=dict)
    """What it was sent without, and why."""
    error: str = ""

    def note(self, omitted: Omitted) -> None:
        self.dropped |= {extra: str(error) for extra, error in omitted.items()}

    def finish(self, error: object = "") -> None:
        self.is_done, self.error = True, str(error)


class Source(NamedTuple):
    """Read access to the versions of this store."""

    catalog: Catalog
    reader: ObjectReader
    keys: DataKeys

    async def key_of(self, version: ObjectVersion) -> DataKey | None:
        if version.encryption is None:
            return None
        if version.encryption.mode is EncryptionMode.CUSTOMER:
            raise BadRequestError(
                "SSE-C objects cannot be replicated, because the server lacks their key."
            )
        return await self.keys.of_version(version, None)

    async def read(
        self, bucket: BucketRecord, version: ObjectVersion, key: DataKey | None
    ) -> bytes:
        """Return the plaintext of a small version."""
        data = await self.reader.at_once(version, 0, version.size, key)
        if data is not None:
            return bytes(data)
        return b"".join(
            [piece async for piece in self.chunks(bucket, version, 0, version.size, key)]
        )

    async def chunks(
        self,
        bucket: BucketRecord,
        version: ObjectVersion,
        start: int,
        size: int,
        key: DataKey | None,
    ) -> AsyncIterator[bytes]:
        async with aclosing(await self.reader.open(bucket, version, start, size, key)) as pieces:
            async for piece in pieces:
                yield cast("bytes", piece)


class Receipt(NamedTuple):
    """A destination's acknowledgement of an upload."""

    version_id: str
    has_expected_etags: bool
    """False if an ETag is missing or is not the MD5 digest that was sent. Some stores do not verify Content-MD5."""


def metadata_headers(version: ObjectVersion) -> dict[str, str]:
    system = version.system
    headers = {"content-type": system.content_type or DEFAULT_CONTENT_TYPE}
    values = (
        system.cache_control,
        system.content_disposition,
        system.content_encoding,
        system.content_language,
        system.expires,
        system.website_redirect_location,
    )
    if any(values):
        headers |= {n: value for n, value in zip(SYSTEM_HEADERS, values, strict=True) if value}
    for name, value in version.user:
        headers[f"x-amz-meta-{name}"] = encode_words(value)
    return headers


def object_headers(item: Item, lock: ObjectLock | None) -> dict[str, str]:
    """Return the headers that give a new object the metadata, tags, class and encryption of a version, and a lock."""
    version = item.version
    headers = metadata_headers(version)
    if version.tags:
        headers[extras.TAGS_HEADER] = urlencode(version.tags, quote_via=quote)
    if (storage_class := item.rule.storage_class or version.storage_class) != STANDARD:
        headers[extras.CLASS_HEADER] = storage_class
    if lock is not None:
        headers |= {name.decode(): value.decode() for name, value in lock_headers(lock)}
    encryption = version.encryption
    if encryption is not None and encryption.mode is not EncryptionMode.CUSTOMER:
        headers[SSE_HEADER] = ALGORITHMS[encryption.mode]
        if encryption.mode is EncryptionMode.KMS and item.rule.kms_key_id:
            headers[f"{SSE_HEADER}-aws-kms-key-id"] = item.rule.kms_key_id
        if encryption.context:
            headers[f"{SSE_HEADER}-context"] = base64.b64encode(encryption.context).decode()
    return headers


@dataclass(frozen=True)
class Uploader:
    """Copies versions of one bucket to another. Every body carries a digest."""

    source: Source
    bucket: BucketRecord
    client: S3Client
    remote: str
    takes_checksums: bool
    """Whether the destination verifies every S3 checksum. Otherwise a large body is read twice, to compute its MD5."""

    async def upload(
        self,
        version: ObjectVersion,
        headers: Mapping[str, str],
        identity: Mapping[str, str],
        query: Query,
        spans: Sequence[Span] | None = None,
    ) -> Receipt:
        """`identity` and `query` name the version that the upload creates. `spans` replace its own parts."""
        key = await self.source.key_of(version)
        headers = {**headers, **identity}
        if spans := await self.spans(version) if spans is None else spans:
            return await self._upload_parts(version, spans, key, headers, identity, query)
        checksum = shown_checksum(version.checksum, key)
        body, digest = await self._body(version, 0, version.size, key, checksum)
        done = await self.client.request(
            "PUT", self.remote, version.key, query=query, headers=headers | digest, body=body
        )
        return _receipt(done.headers, is_md5=_is_md5(done.headers.get("etag", ""), digest))

    async def spans(self, version: ObjectVersion) -> list[Span]:
        """Return the parts of a version. It has none if it was written in one request."""
        body = version.body
        if body.upload_id is None:
            return []
        stored = await self.source.catalog.list_parts(
            self.bucket, version.key, body.upload_id, after=0, limit=PARTS_MAX
        )
        if len(stored) != body.parts_count:
            raise UnreadableData("a part has no record")
        key = await self.source.key_of(version)
        parts = [shown_part(part, key) for part in stored]
        if not all(part.has_algorithm_of(version.checksum) for part in parts):
            parts = [replace(part, checksum=None) for part in parts]
        return [Span(p.number, p.size, _checksum(p), p.checksum is not None) for p in parts]

    async def abort(self, key: bytes, upload_id: str) -> None:
        with suppress(OutboundError, TimeoutError):
            async with asyncio.timeout(_ABORT_S):
                await self.client.abort_upload(self.remote, key, upload_id)

    async def _upload_parts(
        self,
        version: ObjectVersion,
        spans: Sequence[Span],
        key: DataKey | None,
        headers: dict[str, str],
        identity: Mapping[str, str],
        query: Query,
    ) -> Receipt:
        if self.takes_checksums and version.checksum and spans[0].lists_checksum:
            headers["x-amz-checksum-algorithm"] = version.checksum.algorithm.name
            headers["x-amz-checksum-type"] = version.checksum.type.name
        upload_id, opened = await self.client.create_upload(
            self.remote, version.key, headers, query
        )
        try:
            listed, start = [], 0
            for span in spans:
                listed.append(await self._upload_part(version, upload_id, span, start, key))
                start += span.size
            document = xml.document("CompleteMultipartUpload", "".join(part for part, _ in listed))
            named = {"uploadId": upload_id, **query}
            done = await self.client.request(
                "POST", self.remote, version.key, query=named, headers=identity, body=document
            )
            done.document("CompleteMultipartUploadResult")
        except BaseException:
            await self.abort(version.key, upload_id)
            raise
        return _receipt({**opened, **done.headers}, is_md5=all(is_md5 for _, is_md5 in listed))

    async def _upload_part(
        self, version: ObjectVersion, upload_id: str, span: Span, start: int, key: DataKey | None
    ) -> tuple[str, bool]:
        """Return the part's element for the completion, and whether its ETag is the digest that was sent."""
        body, digest = await self._body(version, start, span.size, key, span.checksum)
        etag = await self.client.upload_part(
            self.remote, version.key, upload_id, span.number, body, digest
        )
        inner = xml.tag("PartNumber", span.number) + xml.tag("ETag", etag)
        if self.takes_checksums and span.checksum and span.lists_checksum:
            name = f"Checksum{span.checksum.algorithm.name}"
            inner += xml.tag(name, encode_digest(span.checksum.digest))
        return f"<Part>{inner}</Part>", _is_md5(etag, digest)

    async def _body(
        self,
        version: ObjectVersion,
        start: int,
        size: int,
        key: DataKey | None,
        checksum: Checksum | None,
    ) -> tuple[Body, dict[str, str]]:
        """Return a range of a version, and the header with its digest."""
        span = (self.bucket, version, start, size, key)
        if self.takes_checksums and checksum is not None:
            name = f"x-amz-checksum-{checksum.algorithm.name.lower()}"
            return Stream(self.source.chunks(*span), size), {name: encode_digest(checksum.digest)}
        if size <= SMALL_BYTES_MAX:
            data = b"".join([piece async for piece in self.source.chunks(*span)])
            return data, content_md5(data)
        md5 = hashlib.md5(usedforsecurity=False)
        async for piece in self.source.chunks(*span):
            await asyncio.to_thread(md5.update, piece)
        return Stream(self.source.chunks(*span), size), {"content-md5": encode_digest(md5.digest())}


def _checksum(part: Part) -> Checksum | None:
    if part.checksum is None and part.crc64nvme:
        return Checksum(ChecksumAlgorithm.CRC64NVME, ChecksumType.FULL_OBJECT, part.crc64nvme)
    return part.checksum


def _is_md5(etag: str, digest: Mapping[str, str]) -> bool:
    sent = digest.get("content-md5")
    return sent is not None and etag.strip('"').lower() == base64.b64decode(sent).hex()


def _receipt(headers: Mapping[str, str], *, is_md5: bool) -> Receipt:
    """The ETag of an SSE-KMS object is never a digest of its content."""
    is_kms = headers.get(SSE_HEADER, "").startswith("aws:kms")
    return Receipt(headers.get(VERSION_HEADER, ""), is_md5 or is_kms)
