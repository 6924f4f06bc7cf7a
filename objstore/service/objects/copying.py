"""Server-side copies: a stored object as the source of a new object or of a part (s3 rules 4.9 and 4.10).

This module reads the source and writes its bytes again. That is the fallback of `objstore.service.objects.linked_copies`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from concurrent.futures import Executor
from functools import partial

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.checksums.digests import DigestSet
from objstore.model.errors import (
    BadRequestError,
    NoSuchBucket,
    NoSuchKey,
    NoSuchVersion,
    UnreadableData,
)
from objstore.model.limits import COPY_SOURCE_BYTES_MAX
from objstore.model.names import NULL_VERSION
from objstore.model.objects import BucketRecord, Conditions, ObjectVersion, Versioning
from objstore.s3.authorization.access import check_expected_owner
from objstore.s3.inputs import CopyDestination, CopyObjectInput, CopySource, NewObject
from objstore.s3.objects import conditional
from objstore.s3.objects.copy_source import copy_source, with_literal_plus
from objstore.s3.outputs import CopyObjectOutput
from objstore.service.object_data.encryption import DataKeys, require_signature
from objstore.service.object_data.hashing import RunningDigests
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.reading import ObjectReader, one_piece
from objstore.service.objects.linked_copies import LinkedCopies, OpenedSource
from objstore.service.ports import BodyDigests, Buffer, Call, Ids
from objstore.service.quotas.bucket_quota import judge_room
from objstore.service.registry import BucketRegistry
from objstore.service.versions import dated, key_text
from objstore.service.writes.new_objects import ObjectWriter, judge_early
from objstore.service.writes.path import WritePath

__all__ = ["CopyService", "CopySources", "StoredSource", "check_source_size"]

_SELF_COPY = (
    "This copy request is illegal because it is trying to copy an object to itself without changing "
    "the object's metadata, storage class, website redirect location or encryption attributes."
)


class StoredSource:
    """A stored object, or a range of one, as a body to be ingested."""

    def __init__(self, chunks: AsyncIterator[Buffer], size: int, pool: Executor) -> None:
        self._chunks = chunks
        self._size = size
        self._pool = pool
        self._algorithms: list[ChecksumAlgorithm] = []
        self._running: RunningDigests | None = None
        self._result: BodyDigests | None = None
        self._pending: Buffer = b""
        self._read_bytes = 0

    @property
    def size(self) -> int | None:
        return self._size

    @property
    def claimed(self) -> ChecksumAlgorithm | None:
        """Always None: no client sends a checksum for stored data."""
        return None

    def require(self, algorithm: ChecksumAlgorithm) -> None:
        self._algorithms.append(algorithm)

    async def read(self, size: int) -> Buffer:
        running = self._digests()
        gathered: list[Buffer] = []
        missing = size
        while missing:
            piece = self._pending or await anext(self._chunks, b"")
            if not piece:
                break
            head = piece if len(piece) <= missing else memoryview(piece)[:missing]
            self._pending = b"" if len(piece) <= missing else memoryview(piece)[missing:]
            await running.add(head)
            gathered.append(head)
            missing -= len(head)
        self._read_bytes += size - missing
        return gathered[0] if len(gathered) == 1 else b"".join(gathered)

    async def read_into(self, buffer: memoryview) -> int:
        running = self._digests()
        filled = 0
        while filled < len(buffer):
            piece = self._pending or await anext(self._chunks, b"")
            if not piece:
                break
            head = memoryview(piece)[: len(buffer) - filled]
            self._pending = memoryview(piece)[len(head) :]
            part = buffer[filled : filled + len(head)]
            part[:] = head
            await running.add(part)
            filled += len(head)
        self._read_bytes += filled
        return filled

    async def release_buffers(self) -> None:
        if self._running is not None:
            await self._running.end()

    async def finish(self) -> BodyDigests:
        """Return the digests. Raises `UnreadableData` if the source ended early."""
        if self._result is None:
            if self._read_bytes != self._size:
                raise UnreadableData(
                    "source ended early", size=self._size, read_bytes=self._read_bytes
                )
            digests = await self._digests().end()
            values = {algorithm: digests.digest(algorithm) for algorithm in self._algorithms}
            self._result = BodyDigests(self._size, digests.md5_digest(), values)
        return self._result

    def _digests(self) -> RunningDigests:
        if self._running is None:
            digests = DigestSet(md5=True, algorithms=tuple(self._algorithms))
            self._running = RunningDigests(digests, self._pool)
        return self._running


class CopySources:
    """Looks up and authorizes the object in `x-amz-copy-source`."""

    def __init__(
        self,
        registry: BucketRegistry,
        catalog: Catalog,
        reader: ObjectReader,
        hash_pool: Executor,
        keys: DataKeys,
    ) -> None:
        self._keys = keys
        self._registry = registry
        self._catalog = catalog
        self._reader = reader
        self._hash_pool = hash_pool

    async def find(self, call: Call, source: CopySource) -> OpenedSource:
        """Return the source (s3 rules 4.1.6 and 4.9.2)."""
        try:
            return await self._find(call, source)
        except (NoSuchKey, NoSuchVersion):
            if not source.has_ambiguous_plus:
                raise
        request = with_literal_plus(call.permission.context.request)
        await call.permission.renew(request)  # A policy can have a condition on the source.
        return await self._find(call, copy_source(request.headers))

    async def _authorized_bucket(self, call: Call, source: CopySource) -> BucketRecord:
        bucket = await self._registry.find(source.bucket)
        if bucket is None:
            raise NoSuchBucket(bucket_name=source.bucket)
        check_expected_owner(source.expected_owner, bucket)
        bucket = replace(bucket, snapshot=source.snapshot)
        await call.permission.to_copy(bucket, source.key, source.version_id)
        return bucket

    async def _find(self, call: Call, source: CopySource) -> OpenedSource:
        bucket = await self._authorized_bucket(call, source)
        state = await self._catalog.find(bucket, source.key, source.version_id)
        call.permission.to_use(state.version)
        version = state.version
        if version is None:
            if source.version_id is None:
                raise NoSuchKey(key=key_text(source.key))
            raise NoSuchVersion(key=key_text(source.key), version_id=source.version_id)
        if version.is_delete_marker:
            if source.version_id is None:
                raise NoSuchKey(key=key_text(source.key))
            raise BadRequestError(
                "The source of a copy request may not specifically refer to a delete marker "
                "by version id."
            )
        version = dated(version, call.now)
        require_signature(call.identity, version.encryption)
        key = await self._keys.of_version(version, source.customer_key)
        conditional.evaluate_copy_source(
            source.conditions, etag=version.etag, last_modified=version.last_modified, now=call.now
        )
        # The response never shows a null source version (s3 rule 4.9.6).
        is_null = version.version_id == NULL_VERSION
        return OpenedSource(bucket, version, None if is_null else version.version_id, key, source)

    async def stream(
        self, call: Call, opened: OpenedSource, start: int, length: int
    ) -> StoredSource:
        async def authorize() -> None:
            await call.permission.renew()
            await self._authorized_bucket(call, opened.source)
            call.permission.to_use(opened.version)

        if await self._reader.admit(opened.version, length):
            await authorize()
        data = await self._reader.at_once(opened.version, start, length, opened.key)
        if data is not None:
            return StoredSource(one_piece(data), length, self._hash_pool)
        chunks = await self._reader.open(
            opened.bucket, opened.version, start, length, opened.key, authorize=authorize
        )
        return StoredSource(chunks, length, self._hash_pool)


class CopyService:
    """CopyObject."""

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
    ) -> None:
        self._links = links
        self._keys = keys
        self._catalog = catalog
        self._writes = writes
        self._writer = ObjectWriter(writes, ingest, ids, keys)
        self._sources = sources

    async def copy_object(self, call: Call, request: CopyObjectInput) -> CopyObjectOutput:
        """Copy an object (s3 rule 4.9)."""
        opened = await self._sources.find(call, request.source)
        request = replace(request, source=replace(request.source, key=opened.version.key))
        copy = partial(self._copy, request, opened)
        return await self._writes.holding_quota(call, opened.version.size, copy)

    async def _copy(
        self, request: CopyObjectInput, opened: OpenedSource, call: Call
    ) -> CopyObjectOutput:
        source = opened.version
        encryption = await self._keys.choose(call.bucket, request.destination.new.sse)
        _judge_source(request, source, encrypts=encryption is not None)
        if source.tags and not request.destination.replaces_tags:
            await call.permission.to_copy_tags(source)
        if request.conditions != Conditions():
            await judge_early(self._catalog, call.bucket, request.key, request.conditions)
        call = replace(call, restores=await self._links.source_address(call, request, opened))
        if call.restores is None:
            await judge_room(self._catalog, call.bucket, request.key, source.size)
        algorithm = _algorithm(request, source)
        new = _copied_attributes(request.destination, source)
        copied = await self._links.copy_object(call, request, opened, new, algorithm)
        if copied is None:
            body = await self._sources.stream(call, opened, 0, source.size)
            copied = await self._writer.write(
                call, request.key, new, body, algorithm, request.conditions
            )
        version, result = copied
        # A suspended bucket shows `null` here although PutObject shows nothing (s3 rule 4.9.6).
        is_shown = result.versioning is not Versioning.UNSET
        return CopyObjectOutput(
            etag=version.etag,
            last_modified=min(result.last_modified, call.now),
            checksum=version.checksum,
            version_id=result.version_id if is_shown else None,
            source_version_id=opened.version_id,
            encryption=version.encryption,
            size=version.size,
        )


def check_source_size(size: int) -> None:
    """Raise `BadRequestError` if an object is too large to be copied in one request."""
    if size > COPY_SOURCE_BYTES_MAX:
        raise BadRequestError(
            "The specified copy source is larger than the maximum allowable size for a copy "
            f"source: {COPY_SOURCE_BYTES_MAX}"
        )


def _judge_source(
    request: CopyObjectInput, source: ObjectVersion, *, encrypts: bool = False
) -> None:
    """Reject a source that is too large, and a self-copy that changes nothing (s3 rules 1.6.3, 4.9.5)."""
    check_source_size(source.size)
    is_self = (request.bucket, request.key) == (request.source.bucket, request.source.key)
    if not is_self or request.source.version_id is not None or request.source.snapshot:
        return
    wanted = request.destination
    changes = (
        wanted.replaces_metadata
        or encrypts
        or source.encryption is not None
        or wanted.has_redirect
        or wanted.new.storage_class
        or (
            wanted.checksum_algorithm is not None
            and source.checksum is not None
            and wanted.checksum_algorithm is not source.checksum.algorithm
        )
    )
    if not changes:
        raise BadRequestError(_SELF_COPY)


def _algorithm(request: CopyObjectInput, source: ObjectVersion) -> ChecksumAlgorithm:
    """Choose the checksum of the copy (s3 rule 3.5.11)."""
    if request.destination.checksum_algorithm is not None:
        return request.destination.checksum_algorithm
    if source.checksum is not None:
        return source.checksum.algorithm
    return ChecksumAlgorithm.CRC64NVME


def _copied_attributes(destination: CopyDestination, source: ObjectVersion) -> NewObject:
    """Take metadata and tags from the source unless a directive replaces them (s3 rule 4.9.4).

    All other attributes, including the website redirect, come from the request.
    """
    new = destination.new
    if not destination.replaces_metadata:
        redirect = new.system.website_redirect_location
        system = replace(source.system, website_redirect_location=redirect)
        new = replace(new, system=system, user=source.user)
    return new if destination.replaces_tags else replace(new, tags=source.tags)
