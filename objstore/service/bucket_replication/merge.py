"""Writes that keep the version ID and date of another store: the receiving side of import and bucket replication."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from io import BytesIO
from typing import Any, Final

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import DeleteVersion, MergeVersion, Written
from objstore.model.buckets.warehouse import ICEBERG_CATALOG_KEY
from objstore.model.changes import Actor
from objstore.model.checksums.algorithms import ChecksumAlgorithm
from objstore.model.checksums.digests import digest_of
from objstore.model.errors import (
    BadDigest,
    BadRequestError,
    CorruptRecord,
    ObjstoreError,
)
from objstore.model.merge import REPLICA_ORIGIN, Provenance
from objstore.model.names import NULL_VERSION, ObjectKey
from objstore.model.objects import ObjectVersion, with_provenance
from objstore.s3.decode import unsupported
from objstore.s3.decode.new_object import new_object
from objstore.s3.errors import error_code
from objstore.s3.inputs import DeleteObjectInput, NewObject, PutObjectInput
from objstore.s3.objects.merge import provenance_of
from objstore.s3.objects.merge_batch import (
    EntryKind,
    MergeBatch,
    MergeEntry,
    MergeOutcome,
    check_headers,
)
from objstore.s3.outputs import DeleteObjectOutput, PutObjectOutput
from objstore.scheduling.costs import KEY_S, KEYS_PER_REQUEST, REQUEST_S
from objstore.scheduling.ticket import CURRENT
from objstore.service.bucket_replication.replica_check import require_same_version
from objstore.service.bucket_replication.warehouse_replica import replacement_conditions
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.reading import one_piece
from objstore.service.objects.copying import StoredSource
from objstore.service.ports import BodyDigests, BodySource, Call, Handler, Ids
from objstore.service.quotas.bucket_quota import judge_room
from objstore.service.versions import shown_id
from objstore.service.writes.new_objects import Merge, ObjectWriter, Replica
from objstore.service.writes.path import WritePath

__all__ = ["MergeService"]

_MERGED: Final = MergeOutcome()
_SUPERSEDED: Final = MergeOutcome(message="The destination has a later null version.")
_LARGE_AT_ONCE: Final = 16
"""The number of bodies of one batch that are written to the drives concurrently."""
_SMALL_BYTES_MAX: Final = 16 * 1024


class _SmallBody:
    """A `BodySource` in memory that is digested on the event loop, at a fraction of the cost of a stream."""

    claimed: Final = None

    def __init__(self, data: bytes) -> None:
        self.size = len(data)
        self._data = data
        self._stream = BytesIO(data)
        self._values: dict[ChecksumAlgorithm, bytes] = {}

    def require(self, algorithm: ChecksumAlgorithm) -> None:
        self._values[algorithm] = digest_of(algorithm, self._data)

    async def read(self, size: int) -> bytes:
        return self._stream.read(size)

    async def read_into(self, buffer: memoryview) -> int:
        return self._stream.readinto(buffer)

    async def release_buffers(self) -> None:
        """Nothing is hashed from the caller's buffers."""

    async def finish(self) -> BodyDigests:
        return BodyDigests(self.size, digest_of(ChecksumAlgorithm.MD5, self._data), self._values)


class MergeService:
    """PutObject and DeleteObject with merge headers, and MergeVersions."""

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        catalog: Catalog,
        writes: WritePath,
        ingest: Ingest,
        ids: Ids,
        keys: DataKeys,
        hash_pool: Executor,
        check_catalog: Callable[[bytes, str], Awaitable[None]],
    ) -> None:
        """`check_catalog` raises unless the data is a valid Iceberg catalog object for the named bucket."""
        self._check_catalog = check_catalog
        self._catalog = catalog
        self._ingest = ingest
        self._ids = ids
        self._keys = keys
        self._writes = writes
        self._writer = ObjectWriter(writes, ingest, ids, keys)
        self._hash_pool = hash_pool

    def with_merges(self, handlers: dict[str, Handler]) -> dict[str, Handler]:
        """Return the handlers, with requests that have merge headers diverted to this service."""
        return handlers | {
            "put_object": _diverted(handlers["put_object"], self._merge_object),
            "delete_object": _diverted(handlers["delete_object"], self._merge_marker),
        }

    async def _merge_object(
        self, call: Call, request: PutObjectInput, provenance: Provenance
    ) -> PutObjectOutput:
        key, body = request.key, call.body

        async def write(call: Call) -> tuple[ObjectVersion, Written]:
            if call.bucket.quota is not None:
                with suppress(CorruptRecord):
                    known = await self._catalog.find(
                        call.bucket, key, provenance.version_id, with_data=False
                    )
                    if known.version is None:
                        await judge_room(self._catalog, call.bucket, key, body.size)
            algorithm = body.claimed or ChecksumAlgorithm.CRC64NVME
            return await self._writer.write(
                call, key, request.new, body, algorithm, Merge(provenance)
            )

        version, written = await self._writes.holding_quota(call, body.size, write)
        shown = shown_id(written.versioning, written.version_id)
        return PutObjectOutput(version.etag, version.checksum, shown, encryption=version.encryption)

    async def _merge_marker(
        self, call: Call, request: DeleteObjectInput, provenance: Provenance
    ) -> DeleteObjectOutput:
        if request.version_id is not None:
            raise BadRequestError("Merge headers store a delete marker. Remove versionId.")
        await self._put_marker(call, request.key, provenance)
        return DeleteObjectOutput(is_delete_marker=True, version_id=provenance.version_id)

    async def merge_versions(self, call: Call, request: MergeBatch) -> list[MergeOutcome]:
        """Carry out the entries of each key in order, and different keys concurrently so that they share commits."""
        outcomes = [_MERGED] * len(request.entries)
        by_key: dict[str, list[int]] = {}
        for index, entry in enumerate(request.entries):
            by_key.setdefault(entry.key, []).append(index)
        drives = asyncio.Semaphore(_LARGE_AT_ONCE)

        async def run(indexes: list[int]) -> None:
            for index in indexes:
                entry = request.entries[index]
                try:
                    request.check_key(entry)
                    if len(entry.body) <= self._ingest.inline_bytes_max:
                        outcomes[index] = await self._apply(call, entry)
                        continue
                    async with drives:
                        outcomes[index] = await self._apply(call, entry)
                except ObjstoreError as error:
                    if call.report_entry is not None:
                        call.report_entry(error)
                    row = error_code(error)
                    message = row.message if row.is_internal else error.message or row.message
                    outcomes[index] = MergeOutcome(row.status, row.code, message)

        ticket = CURRENT.get()
        is_stale = await ticket.admit(len(outcomes) // KEYS_PER_REQUEST)
        if await ticket.begin(len(outcomes) * KEY_S + REQUEST_S, is_large=True) or is_stale:
            await call.permission.renew()
        async with asyncio.TaskGroup() as group:
            for indexes in by_key.values():
                group.create_task(run(indexes))
        return outcomes

    async def _apply(self, call: Call, entry: MergeEntry) -> MergeOutcome:
        key, kind = ObjectKey(entry.key.encode()), entry.kind
        check_headers(entry)
        provenance = provenance_of(entry.headers)
        if provenance is None:
            raise BadRequestError("The entry has no merge headers.")
        is_deletion = kind in {EntryKind.MARKER, EntryKind.DELETE}
        permission = await call.permission.to_run(
            "DeleteObject" if is_deletion else "PutObject",
            key,
            provenance.version_id if kind is EntryKind.DELETE else None,
            entry.headers,
        )
        call = replace(call, permission=permission)
        if kind in {EntryKind.FIRST_CATALOG, EntryKind.CATALOG}:
            await self._apply_catalog(call, key, entry)
            return _MERGED
        if provenance.is_replica and not await self._admits_replica(call, key, entry, provenance):
            return _SUPERSEDED
        if kind is EntryKind.MARKER:
            await self._put_marker(call, key, provenance)
        elif kind is EntryKind.DELETE:
            command = DeleteVersion(
                op_id=self._ids.op(),
                at=call.now,
                bucket_id=call.bucket.bucket_id,
                key=key,
                version_id=provenance.version_id,
                actor=replace(
                    call.actor() or Actor(), origin=REPLICA_ORIGIN if provenance.is_replica else ""
                ),
            )
            await self._writes.commit(call, command)
        else:
            await self._apply_object(call, entry, provenance)
        return _MERGED

    async def _admits_replica(
        self, call: Call, key: ObjectKey, entry: MergeEntry, provenance: Provenance
    ) -> bool:
        """Return False if a later null version is stored. Raise if the ID belongs to other content."""
        is_delete, is_null = entry.kind is EntryKind.DELETE, provenance.version_id == NULL_VERSION
        if is_delete and not (is_null and provenance.last_modified):
            return True
        found = await self._catalog.find(call.bucket, key, provenance.version_id, with_data=False)
        if (stored := found.version) is None:
            return True
        theirs = provenance.last_modified, provenance.etag or stored.etag
        ours = stored.last_modified, stored.etag
        if is_delete or (is_null and theirs != ours):
            return theirs >= ours
        await require_same_version(stored, entry, provenance.etag, self._keys)
        return True

    async def _apply_object(self, call: Call, entry: MergeEntry, provenance: Provenance) -> None:
        key = ObjectKey(entry.key.encode())
        new = _new_object(entry)
        merge = Merge(provenance, entry.stamps, entry.checksum)
        if entry.kind is EntryKind.UPDATE:
            version = ObjectVersion(
                key,
                provenance.version_id,
                call.now,
                call.bucket.owner,
                tags=new.tags,
                lock=new.lock,
            )
            await self._commit(call, merge.applied_to(version), is_update=True)
            return
        algorithm = entry.checksum.algorithm if entry.checksum else ChecksumAlgorithm.CRC64NVME
        await self._writer.write(call, key, new, self._body(entry), algorithm, merge)

    async def _apply_catalog(self, call: Call, key: ObjectKey, entry: MergeEntry) -> None:
        if key != ICEBERG_CATALOG_KEY:
            raise BadRequestError(
                f"A catalog entry must have the key {ICEBERG_CATALOG_KEY.decode()}."
            )
        if (sent := entry.checksum) and sent.digest != digest_of(sent.algorithm, entry.body):
            raise BadDigest("The checksum of the entry does not match its body.")
        new, may_create = _new_object(entry), entry.kind is EntryKind.FIRST_CATALOG
        current = (await self._catalog.find(call.bucket, key, with_data=False)).version
        if how := replacement_conditions(call.bucket, current, new.user, may_create=may_create):
            await self._check_catalog(entry.body, call.bucket.name)
            call, algorithm = replace(call, may_write_reserved=True), ChecksumAlgorithm.CRC64NVME
            await self._writer.write(call, key, new, self._body(entry), algorithm, Replica(how))

    def _body(self, entry: MergeEntry) -> BodySource:
        if len(entry.body) > _SMALL_BYTES_MAX:
            return StoredSource(one_piece(entry.body), len(entry.body), self._hash_pool)
        return _SmallBody(entry.body)

    async def _put_marker(self, call: Call, key: ObjectKey, provenance: Provenance) -> None:
        marker = ObjectVersion(
            key, provenance.version_id, call.now, call.bucket.owner, is_delete_marker=True
        )
        await self._commit(call, with_provenance(marker, provenance), is_update=False)

    async def _commit(self, call: Call, version: ObjectVersion, *, is_update: bool) -> None:
        command = MergeVersion(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            version=version,
            is_update=is_update,
            actor=call.actor(),
        )
        await self._writes.commit(call, command)


def _new_object(entry: MergeEntry) -> NewObject:
    unsupported.refuse(entry.headers, unsupported.WRITE_HEADERS)
    new = new_object(entry.headers)
    if new.sse is not None and new.sse.customer_key is not None:
        raise BadRequestError("A batch cannot carry customer keys. Use PutObject.")
    return new


def _diverted(plain: Handler, merge: Callable[..., Awaitable[Any]]) -> Handler:
    def handle(call: Call, request: PutObjectInput | DeleteObjectInput) -> Awaitable[Any]:
        provenance = request.provenance
        return plain(call, request) if provenance is None else merge(call, request, provenance)

    return handle
