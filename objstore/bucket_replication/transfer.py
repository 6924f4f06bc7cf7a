"""One change on its way to a destination, and the upload of a stored version that all kinds of destination share."""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple, cast
from urllib.parse import quote, urlencode

from msgspec.structs import replace

from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.model.bucket_replication import ReplicationRule
from objstore.model.checksum import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.digests import encode_digest
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import BadRequestError, UnreadableData
from objstore.model.limits import PARTS_MAX
from objstore.model.merge import SMALL_BYTES_MAX
from objstore.model.object_lock import ObjectLock
from objstore.model.objects import BucketRecord, ObjectVersion, Part, PartsBody
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import Body, Query, S3Client, Stream, content_md5
from objstore.s3 import xml
from objstore.s3.encryption import ALGORITHMS, SSE_HEADER
from objstore.s3.metadata import DEFAULT_CONTENT_TYPE, encode_words
from objstore.s3.object_lock import lock_headers
from objstore.s3.storage_class import STANDARD
from objstore.service.encryption import DataKeys, shown_checksum, shown_part
from objstore.service.reading import ObjectReader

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
    "x-amz-website-redirect-location",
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
    error: str = ""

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
        headers["x-amz-tagging"] = urlencode(version.tags, quote_via=quote)
    if (storage_class := item.rule.storage_class or version.storage_class) != STANDARD:
        headers["x-amz-storage-class"] = storage_class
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
    """Copies versions of one bucket to another. Every body carries a digest, and multipart objects keep their parts."""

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
    ) -> Receipt:
        """`identity` and `query` name the version that the upload creates."""
        key = await self.source.key_of(version)
        headers = {**headers, **identity}
        if version.body.upload_id is not None:
            return await self._upload_parts(version, version.body, key, headers, identity, query)
        checksum = shown_checksum(version.checksum, key)
        body, digest = await self._body(version, 0, version.size, key, checksum)
        done = await self.client.request(
            "PUT", self.remote, version.key, query=query, headers=headers | digest, body=body
        )
        return _receipt(done.headers, is_md5=_is_md5(done.headers.get("etag", ""), digest))

    async def abort(self, key: bytes, upload_id: str) -> None:
        with suppress(OutboundError, TimeoutError):
            async with asyncio.timeout(_ABORT_S):
                await self.client.abort_upload(self.remote, key, upload_id)

    async def _upload_parts(
        self,
        version: ObjectVersion,
        body: PartsBody,
        key: DataKey | None,
        headers: dict[str, str],
        identity: Mapping[str, str],
        query: Query,
    ) -> Receipt:
        stored = await self.source.catalog.list_parts(
            self.bucket, version.key, body.upload_id, after=0, limit=PARTS_MAX
        )
        if len(stored) != body.parts_count:
            raise UnreadableData("a part has no record")
        parts = [shown_part(part, key) for part in stored]
        if not all(part.has_algorithm_of(version.checksum) for part in parts):
            parts = [replace(part, checksum=None) for part in parts]
        if self.takes_checksums and version.checksum and parts[0].checksum:
            headers["x-amz-checksum-algorithm"] = version.checksum.algorithm.name
            headers["x-amz-checksum-type"] = version.checksum.type.name
        upload_id, opened = await self.client.create_upload(
            self.remote, version.key, headers, query
        )
        try:
            listed, start = [], 0
            for part in parts:
                listed.append(await self._upload_part(version, upload_id, part, start, key))
                start += part.size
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
        self, version: ObjectVersion, upload_id: str, part: Part, start: int, key: DataKey | None
    ) -> tuple[str, bool]:
        """Return the part's element for the completion, and whether its ETag is the digest that was sent."""
        checksum = part.checksum
        if checksum is None and part.crc64nvme:
            checksum = Checksum(
                ChecksumAlgorithm.CRC64NVME, ChecksumType.FULL_OBJECT, part.crc64nvme
            )
        body, digest = await self._body(version, start, part.size, key, checksum)
        etag = await self.client.upload_part(
            self.remote, version.key, upload_id, part.number, body, digest
        )
        inner = xml.tag("PartNumber", part.number) + xml.tag("ETag", etag)
        if self.takes_checksums and part.checksum:
            name = f"Checksum{part.checksum.algorithm.name}"
            inner += xml.tag(name, encode_digest(part.checksum.digest))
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


def _is_md5(etag: str, digest: Mapping[str, str]) -> bool:
    sent = digest.get("content-md5")
    return sent is not None and etag.strip('"').lower() == base64.b64decode(sent).hex()


def _receipt(headers: Mapping[str, str], *, is_md5: bool) -> Receipt:
    """The ETag of an SSE-KMS object is never a digest of its content."""
    is_kms = headers.get(SSE_HEADER, "").startswith("aws:kms")
    return Receipt(headers.get(VERSION_HEADER, ""), is_md5 or is_kms)
