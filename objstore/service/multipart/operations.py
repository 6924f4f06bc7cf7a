"""Multipart uploads: create, parts, complete, abort, list (s3 rules 4.10 to 4.12, 3.5)."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import (
    AbortUpload,
    CompletePart,
    CompleteUpload,
    CreateUpload,
    PutPart,
)
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.errors import BadRequestError, NoSuchUpload
from objstore.model.features import PART_CHECKSUMS
from objstore.model.objects import Conditions, Part, Upload, new_upload
from objstore.s3.inputs import (
    AbortMultipartUploadInput,
    CompleteMultipartUploadInput,
    CreateMultipartUploadInput,
    ListMultipartUploadsInput,
    ListPartsInput,
    UploadPartCopyInput,
    UploadPartInput,
)
from objstore.s3.objects.copy_source import check_source_range
from objstore.s3.outputs import (
    CompleteMultipartUploadOutput,
    CopyPartOutput,
    CreateMultipartUploadOutput,
    EmptyOutput,
    ListMultipartUploadsOutput,
    ListPartsOutput,
    UploadPartOutput,
)
from objstore.s3.syntax.uris import encode_key
from objstore.service.multipart.completing import UploadCompleter
from objstore.service.object_data.encryption import (
    DataKeys,
    require_signature,
    shown_part,
    stored_part,
)
from objstore.service.object_data.ingest import Ingest
from objstore.service.objects.copying import CopySources, check_source_size
from objstore.service.objects.linked_copies import LinkedCopies
from objstore.service.paging import scheduled_page
from objstore.service.ports import BodySource, Call, Ids
from objstore.service.quotas.bucket_quota import judge_room_for_part
from objstore.service.versions import written_id
from objstore.service.writes.attributes import resolve_attributes
from objstore.service.writes.new_objects import judge_early
from objstore.service.writes.path import WritePath

__all__ = ["MultipartService"]


class MultipartService:
    """The operations of multipart uploads."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        catalog: Catalog,
        writes: WritePath,
        ingest: Ingest,
        sources: CopySources,
        ids: Ids,
        keys: DataKeys,
        *,
        links: LinkedCopies,
        features: FeatureGate,
    ) -> None:
        self._features = features
        self._links = links
        self._keys = keys
        self._completer = UploadCompleter(catalog, writes, keys, ids)
        self._writes = writes
        self._catalog = catalog
        self._ingest = ingest
        self._sources = sources
        self._ids = ids

    async def create_multipart_upload(
        self, call: Call, request: CreateMultipartUploadInput
    ) -> CreateMultipartUploadOutput:
        """Start an upload. All attributes of the future object are fixed here (s3 rule 4.11.1)."""
        if request.conditions != Conditions():
            await judge_early(self._catalog, call.bucket, request.key, request.conditions)
        writer = call.identity.canonical_id
        attributes = resolve_attributes(
            request.new, call.bucket, writer, self._ingest.default_class
        )
        key = await self._keys.create(call.bucket, request.new.sse, call.identity)
        upload = new_upload(
            request.key,
            self._ids.upload(call.now),
            call.now,
            replace(attributes, encryption=key and key.encryption),
            initiator=writer,
            checksum_algorithm=request.checksum_algorithm,
            checksum_type=request.checksum_type,
        )
        command = CreateUpload(
            op_id=self._ids.op(), at=call.now, bucket_id=call.bucket.bucket_id, upload=upload
        )
        await self._writes.commit(call, command)
        return CreateMultipartUploadOutput(
            request.bucket,
            request.key,
            upload.upload_id,
            upload.checksum_algorithm,
            upload.checksum_type,
            encryption=upload.encryption,
        )

    async def upload_part(self, call: Call, request: UploadPartInput) -> UploadPartOutput:
        """Store a part, replacing any with the same number (s3 rules 4.11.3, 3.5.2, 3.5.3)."""
        upload = await self._catalog.find_upload(call.bucket, request.key, request.upload_id)
        key = await self._keys.of_upload(upload, request.sse)
        claimed = call.body.claimed
        _judge_part_checksum(upload, claimed)
        is_extra = request.keeps_checksum and claimed and upload.checksum_algorithm is None
        if is_extra and await self._features.is_available(PART_CHECKSUMS):
            upload = replace(upload, checksum_algorithm=claimed)
        part = await self._store_part(call, upload, request.part_number, call.body, key)
        shown = part.checksum
        if shown is None and claimed is not None:
            digests = await call.body.finish()
            shown = digests.full_object(claimed)
        return UploadPartOutput(part.etag, shown, encryption=upload.encryption, size=part.size)

    async def upload_part_copy(self, call: Call, request: UploadPartCopyInput) -> CopyPartOutput:
        """Copy a range of an object into a part (s3 rule 4.10)."""
        upload = await self._catalog.find_upload(call.bucket, request.key, request.upload_id)
        key = await self._keys.of_upload(upload, request.sse)
        opened = await self._sources.find(call, request.source)
        start, length = _copy_span(request, opened.version.size)
        part = await self._links.copy_part(
            call, upload, request.part_number, opened, (start, length)
        )
        if part is None:
            body = await self._sources.stream(call, opened, start, length)
            part = await self._store_part(call, upload, request.part_number, body, key)
        return CopyPartOutput(
            part.etag,
            part.last_modified,
            part.checksum,
            opened.version_id,
            encryption=upload.encryption,
            size=part.size,
        )

    async def complete_multipart_upload(
        self, call: Call, request: CompleteMultipartUploadInput
    ) -> CompleteMultipartUploadOutput:
        """Create the object from its parts. This changes only metadata, and is idempotent (s3 rules 4.11.4 to 4.11.9)."""
        upload = None
        with suppress(NoSuchUpload):
            upload = await self._catalog.find_upload(call.bucket, request.key, request.upload_id)
        # Conditions are checked early only while the upload is open: a retry must get its first result.
        if upload is not None and request.conditions != Conditions():
            await judge_early(self._catalog, call.bucket, request.key, request.conditions)
        command = CompleteUpload(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=request.key,
            upload_id=request.upload_id,
            parts=tuple(CompletePart(p.number, p.etag, p.checksums) for p in request.parts),
            version_id=self._ids.version(),
            conditions=request.conditions,
            checksum=request.checksum,
            checksum_type=request.checksum_type,
            object_size=request.object_size,
            provenance=request.provenance,
            actor=call.actor(),
        )
        done, encryption = await self._completer.complete(call, upload, command, request.sse)
        return CompleteMultipartUploadOutput(
            bucket=request.bucket,
            key=request.key,
            etag=done.etag,
            checksum=done.checksum,
            version_id=written_id(done.versioning, done.version_id),
            location=f"{call.bucket_url}/{encode_key(request.key)}",
            encryption=encryption,
            size=done.size,
            is_checksum_asked=_is_checksum_asked(request, upload, done.checksum),
        )

    async def abort_multipart_upload(
        self, call: Call, request: AbortMultipartUploadInput
    ) -> EmptyOutput:
        """Drop the upload and its parts (s3 rule 4.11.10)."""
        command = AbortUpload(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=request.key,
            upload_id=request.upload_id,
        )
        try:
            await self._writes.commit(call, command)
        except NoSuchUpload:
            if not request.may_be_missing:
                raise
        return EmptyOutput()

    async def list_parts(self, call: Call, request: ListPartsInput) -> ListPartsOutput:
        """List the parts of an open upload (s3 rule 4.12)."""
        upload = await self._catalog.find_upload(call.bucket, request.key, request.upload_id)
        has_checksums = upload.checksum_algorithm is not None
        key = await self._keys.of_upload(upload, request.sse, is_needed=has_checksums)
        limit = request.max_parts
        parts = await scheduled_page(
            call,
            lambda rows: self._catalog.list_parts(
                call.bucket,
                request.key,
                request.upload_id,
                after=request.part_number_marker,
                limit=rows,
            ),
            limit + 1,
            len,
        )
        return ListPartsOutput(
            bucket=request.bucket,
            upload=upload,
            parts=[shown_part(part, key) for part in parts[:limit]],
            max_parts=limit,
            part_number_marker=request.part_number_marker,
            is_truncated=0 < limit < len(parts),
        )

    async def list_multipart_uploads(
        self, call: Call, request: ListMultipartUploadsInput
    ) -> ListMultipartUploadsOutput:
        """List open uploads (s3 rule 5.5)."""
        page = await scheduled_page(
            call,
            lambda limit: self._catalog.list_uploads(
                call.bucket,
                prefix=request.query.prefix,
                delimiter=request.query.delimiter,
                after=(request.key_marker, request.upload_id_marker),
                limit=limit,
            ),
            request.query.max_keys,
            lambda page: len(page.uploads) + len(page.common_prefixes),
        )
        return ListMultipartUploadsOutput(
            request, page.uploads, page.common_prefixes, page.is_truncated, page.last_marker
        )

    async def _store_part(
        self, call: Call, upload: Upload, number: int, source: BodySource, key: DataKey | None
    ) -> Part:
        require_signature(call.identity, upload.encryption)
        write = partial(self._write_part, upload, number, source, key)
        return await self._writes.holding_quota(call, source.size, write)

    async def _write_part(
        self, upload: Upload, number: int, source: BodySource, key: DataKey | None, call: Call
    ) -> Part:
        await judge_room_for_part(self._catalog, call.bucket, upload, number, source.size)
        algorithm = upload.checksum_algorithm
        if algorithm is not None:
            source.require(algorithm)
        if algorithm is not ChecksumAlgorithm.CRC64NVME:
            source.require(ChecksumAlgorithm.CRC64NVME)
        # Each attempt gets a new data ID, so that a replaced part cannot be confused with its successor.
        data_id = self._ids.data(call.now)
        async with self._ingest.taken(
            call.bucket, source, data_id, number, storage_class=upload.storage_class, key=key
        ) as taken:
            part = Part(
                number=number,
                size=taken.digests.size,
                etag=taken.etag,
                last_modified=call.now,
                body=taken.body,
                checksum=None if algorithm is None else taken.digests.full_object(algorithm),
                crc64nvme=taken.digests.values[ChecksumAlgorithm.CRC64NVME],
                salt=taken.salt,
                compression=taken.compression,
            )
            command = PutPart(
                op_id=self._ids.op(),
                at=call.now,
                bucket_id=call.bucket.bucket_id,
                key=upload.key,
                upload_id=upload.upload_id,
                part=stored_part(part, key),
            )
            await self._writes.commit(call, command)
        return part


def _is_checksum_asked(
    request: CompleteMultipartUploadInput, upload: Upload | None, checksum: Checksum | None
) -> bool:
    """A repeated completion no longer finds the upload, and can judge only by its own fields and by the algorithm."""
    if upload is not None and upload.checksum_algorithm is not None:
        return True
    is_default = checksum is None or checksum.algorithm is ChecksumAlgorithm.CRC64NVME
    is_named = request.checksum or request.checksum_type or any(p.checksums for p in request.parts)
    return bool(is_named) or not is_default


def _judge_part_checksum(upload: Upload, claimed: ChecksumAlgorithm | None) -> None:
    """Reject a part whose checksum algorithm differs from the upload's (s3 rule 3.5.2)."""
    expected = upload.checksum_algorithm
    if expected is None or claimed is expected:
        return
    if claimed is None and upload.checksum_type is ChecksumType.FULL_OBJECT:
        return
    actual = "null" if claimed is None else claimed.value
    raise BadRequestError(
        f"Checksum Type mismatch occurred, expected checksum Type: {expected.value}, "
        f"actual checksum Type: {actual}"
    )


def _copy_span(request: UploadPartCopyInput, size: int) -> tuple[int, int]:
    """Return (start, length) of the source range. Unlike in a GET, it is not clipped to the object (s3 rule 4.10.1)."""
    if request.source_range is None:
        check_source_size(size)
        return 0, size
    check_source_range(request.source_range, size)
    first, last = request.source_range
    return first, last - first + 1
