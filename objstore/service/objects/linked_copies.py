"""CopyObject and UploadPartCopy without reading the source (s3 rules 4.9.8 and 4.10.4).

A linked copy takes its ETag and checksum from the source's records. If the request needs a digest or a ciphertext that the source
does not have, the methods return None and the caller copies the bytes.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Sequence
from typing import Final, cast

from msgspec import Struct
from msgspec.structs import replace

from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import CopyVersion, PutPart, Written
from objstore.model.charges import SourceAddress
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.checksums.digests import combine_full
from objstore.model.encryption import EncryptionRequest
from objstore.model.errors import InvalidPart
from objstore.model.limits import MIB
from objstore.model.names import VersionId
from objstore.model.objects import (
    BucketRecord,
    ExtentBody,
    ObjectVersion,
    Part,
    Upload,
    new_version,
)
from objstore.s3.inputs import CopyObjectInput, CopySource, NewObject
from objstore.s3.objects.storage_class import REDUCED
from objstore.service.object_data.encryption import DataKeys, shown_checksum, stored_version
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.linking import Linker, extents_of
from objstore.service.object_data.reading import slices
from objstore.service.ports import Call, Ids
from objstore.service.writes.attributes import resolve_attributes
from objstore.service.writes.path import WritePath

__all__ = ["LinkedCopies", "OpenedSource"]

MERGED_BYTES_MAX: Final = 32 * MIB
"""CopyObject rewrites a multipart object up to this size, so that the copy has one part and an MD5 ETag as on AWS."""
_CRCS: Final = (ChecksumAlgorithm.CRC32, ChecksumAlgorithm.CRC32C, ChecksumAlgorithm.CRC64NVME)
_MD5: Final = re.compile(r"[0-9a-f]{32}")


class OpenedSource(Struct, frozen=True):
    """A copy source that exists, is authorized and meets its preconditions."""

    bucket: BucketRecord
    version: ObjectVersion
    version_id: VersionId | None
    """The version ID for the response header."""
    key: DataKey | None
    source: CopySource


class LinkedCopies:
    """Commits copies whose shard files are hard links to those of the source."""

    def __init__(
        self,
        catalog: Catalog,
        writes: WritePath,
        linker: Linker,
        ids: Ids,
        keys: DataKeys,
        ingest: Ingest,
    ) -> None:
        self._catalog = catalog
        self._writes = writes
        self._linker = linker
        self._ids = ids
        self._keys = keys
        self._ingest = ingest

    async def source_address(
        self, call: Call, request: CopyObjectInput, opened: OpenedSource
    ) -> SourceAddress | None:
        """Return the source if quotas can count the copy with it: a version of the same key, with the same encryption."""
        source = opened.version
        if (opened.bucket.bucket_id, source.key) != (call.bucket.bucket_id, request.key):
            return None
        wanted = await self._keys.choose(call.bucket, request.destination.new.sse)
        if not (
            _keeps_ciphertext(request, source, wanted) and await self._linker.charges.is_enabled()
        ):
            return None
        return SourceAddress(source.version_id, snapshot=opened.bucket.snapshot)

    async def copy_object(
        self,
        call: Call,
        request: CopyObjectInput,
        opened: OpenedSource,
        new: NewObject,
        algorithm: ChecksumAlgorithm,
    ) -> tuple[ObjectVersion, Written] | None:
        """Return the proposed version and the catalog's result."""
        source, bucket, ids = opened.version, call.bucket, self._ids
        is_multipart = source.body.upload_id is not None or "-" in source.etag
        if is_multipart and source.size <= MERGED_BYTES_MAX:
            return None
        if not _keeps_ciphertext(request, source, await self._keys.choose(bucket, new.sse)):
            return None
        parts = await self._linker.parts_of(opened.bucket, source)
        if parts is None or not (extents := extents_of(source, parts)):
            return None
        is_compressed = source.compression or any(part.compression for part in parts)
        if (
            is_compressed
            and opened.key
            and not await self._ingest.compression.covers(bucket, is_encrypted=True)
        ):
            return None
        checksum = _full_checksum(opened, parts, algorithm)
        writer = call.identity.canonical_id
        attributes = resolve_attributes(new, bucket, writer, self._ingest.default_class)
        if checksum is None or not await self._linker.is_enabled():
            return None
        key = opened.key and await self._keys.create(bucket, new.sse, call.identity, opened.key)
        if _key_id(key) != _key_id(opened.key):
            return None
        may_copy = _keeps_redundancy(source, attributes.storage_class)
        async with self._linker.duplicated(
            extents, attributes.storage_class, call.now, may_copy=may_copy
        ) as linked:
            if linked is None:
                return None
            body, new_parts = linked.content(source, parts, ids, call.now)
            version = new_version(
                request.key,
                ids.version(),
                call.now,
                replace(attributes, encryption=key and key.encryption),
                size=source.size,
                etag=source.etag,
                body=body,
                compression=source.compression,
                checksum=checksum,
            )
            command = CopyVersion(
                op_id=ids.op(),
                at=call.now,
                bucket_id=bucket.bucket_id,
                version=stored_version(version, key),
                conditions=request.conditions,
                actor=call.actor(),
                parts=new_parts,
            )
            return version, cast("Written", await self._writes.commit(call, command))

    async def copy_part(
        self, call: Call, upload: Upload, number: int, opened: OpenedSource, span: tuple[int, int]
    ) -> Part | None:
        """Link a range that is exactly one stored part. Encrypted parts never qualify: each upload has its own data key."""
        if upload.encryption is not None or opened.version.encryption is not None:
            return None
        part = await self._whole_part(opened, *span)
        if part is None or part.body.extent is None or not part.crc64nvme:
            return None
        algorithm, checksum = upload.checksum_algorithm, None
        if algorithm is ChecksumAlgorithm.CRC64NVME:
            checksum = Checksum(algorithm, ChecksumType.FULL_OBJECT, part.crc64nvme)
        elif algorithm is not None:
            checksum = part.checksum
            if checksum is None or checksum.algorithm is not algorithm:
                return None
        may_copy = _keeps_redundancy(opened.version, upload.storage_class)
        async with self._linker.duplicated(
            [part.body.extent], upload.storage_class, call.now, part=number, may_copy=may_copy
        ) as linked:
            if linked is None:
                return None
            body = ExtentBody(linked.extents[0])
            part = replace(
                part, number=number, last_modified=call.now, body=body, checksum=checksum
            )
            command = PutPart(
                op_id=self._ids.op(),
                at=call.now,
                bucket_id=call.bucket.bucket_id,
                key=upload.key,
                upload_id=upload.upload_id,
                part=part,
            )
            await self._writes.commit(call, command)
        return part

    async def _whole_part(self, opened: OpenedSource, start: int, length: int) -> Part | None:
        """An object without parts counts as one part."""
        source, body = opened.version, opened.version.body
        if body.upload_id is None:
            checksum = source.checksum
            if length != source.size or checksum is None or not _MD5.fullmatch(source.etag):
                return None
            crc = checksum.digest if checksum.algorithm is ChecksumAlgorithm.CRC64NVME else b""
            return Part(
                0,
                length,
                source.etag,
                source.last_modified,
                body,
                checksum,
                crc,
                b"",
                source.compression,
            )
        first = next(slices(body, start, length), None)
        if first is None or first.start or first.length != length:
            return None
        try:
            (part,) = await self._catalog.find_parts(
                opened.bucket, source.key, body.upload_id, [first.number]
            )
        except InvalidPart:
            return None
        return part if part.size == length else None


def _keeps_ciphertext(
    request: CopyObjectInput, source: ObjectVersion, wanted: EncryptionRequest | None
) -> bool:
    """Return whether the copy may have the data key of its source. A request for other encryption gets a new one."""
    if source.encryption is None or wanted is None:
        return source.encryption is None and wanted is None
    is_self = (request.bucket, request.key) == (request.source.bucket, request.source.key)
    is_current = request.source.version_id is None and not request.source.snapshot
    if is_self and is_current and not request.destination.replaces_metadata:
        return False  # This is how a client asks for a new data key.
    old, new = request.source.customer_key, wanted.customer_key
    is_same_customer = old is None or new is None or hmac.compare_digest(old.secret, new.secret)
    return wanted.mode is source.encryption.mode and is_same_customer


def _keeps_redundancy(source: ObjectVersion, storage_class: str) -> bool:
    return (source.storage_class == REDUCED) == (storage_class == REDUCED)


def _key_id(key: DataKey | None) -> str | None:
    return None if key is None else key.encryption.key.key_id


def _full_checksum(
    opened: OpenedSource, parts: Sequence[Part], algorithm: ChecksumAlgorithm
) -> Checksum | None:
    """Return the source's full-object checksum (s3 rule 3.5.11), if it is stored or follows from the CRCs of the parts."""
    checksum = shown_checksum(opened.version.checksum, opened.key)
    if checksum is None or checksum.algorithm is not algorithm:
        return None
    if checksum.type is ChecksumType.FULL_OBJECT:
        return checksum
    found = [(shown_checksum(part.checksum, opened.key), part.size) for part in parts]
    digests = [(one.digest, size) for one, size in found if one and one.algorithm is algorithm]
    if algorithm not in _CRCS or not parts or len(digests) < len(parts):
        return None
    return Checksum(algorithm, ChecksumType.FULL_OBJECT, combine_full(algorithm, digests))
