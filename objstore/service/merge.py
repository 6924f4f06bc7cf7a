"""Writes that keep the version ID and date of another store: the receiving side of import and bucket replication."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from io import BytesIO
from typing import Any, Final, TypeAlias

from msgspec.structs import astuple, replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import DeleteVersion, MergeVersion, Written
from objstore.model.changes import Actor
from objstore.model.checksum import Checksum, ChecksumAlgorithm
from objstore.model.digests import digest_of
from objstore.model.errors import (
    AccessDenied,
    BadDigest,
    BadRequestError,
    InvariantError,
    ObjstoreError,
)
from objstore.model.instant import MS_PER_DAY
from objstore.model.merge import NO_STAMPS, REPLICA_ORIGIN, Origin, Provenance, Stamps
from objstore.model.names import ObjectKey
from objstore.model.objects import ObjectVersion, new_version, with_provenance
from objstore.s3.decode import unsupported
from objstore.s3.decode.new_object import new_object
from objstore.s3.errors import error_code
from objstore.s3.inputs import DeleteObjectInput, NewObject, PutObjectInput
from objstore.s3.merge import provenance_of
from objstore.s3.merge_batch import EntryKind, MergeBatch, MergeEntry, MergeOutcome
from objstore.s3.outputs import DeleteObjectOutput, PutObjectOutput
from objstore.service.attributes import resolve_attributes
from objstore.service.copying import StoredSource
from objstore.service.encryption import DataKeys, stored_version
from objstore.service.ingest import Ingest
from objstore.service.ports import BodyDigests, BodySource, Call, Ids, Permission
from objstore.service.quota import judge_room
from objstore.service.reading import one_piece
from objstore.service.versions import shown_id

__all__ = ["MergeService"]

_Handler: TypeAlias = Callable[[Call, Any], Awaitable[Any]]

_MERGED: Final = MergeOutcome()
_STAMP_ACTIONS: Final = ("s3:putobjecttagging", "s3:putobjectretention", "s3:putobjectlegalhold")
"""In the order of `Stamps`. A removal has no header that would ask for these permissions."""
_LARGE_AT_ONCE: Final = 16
"""The number of bodies of one batch that are written to the drives at the same time."""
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

    async def finish(self) -> BodyDigests:
        return BodyDigests(self.size, digest_of(ChecksumAlgorithm.MD5, self._data), self._values)


class MergeService:
    """PutObject and DeleteObject with merge headers, and MergeVersions."""

    def __init__(
        self, catalog: Catalog, ingest: Ingest, ids: Ids, keys: DataKeys, hash_pool: Executor
    ) -> None:
        self._catalog = catalog
        self._ingest = ingest
        self._ids = ids
        self._keys = keys
        self._hash_pool = hash_pool

    def with_merges(self, handlers: dict[str, _Handler]) -> dict[str, _Handler]:
        """Return the handlers, with requests that have merge headers diverted to this service."""
        return handlers | {
            "put_object": _diverted(handlers["put_object"], self._merge_object),
            "delete_object": _diverted(handlers["delete_object"], self._merge_marker),
        }

    async def _merge_object(
        self, call: Call, request: PutObjectInput, provenance: Provenance
    ) -> PutObjectOutput:
        if call.bucket.quota is not None:
            known = await self._catalog.find(
                call.bucket, request.key, provenance.version_id, with_data=False
            )
            if known.version is None:
                await judge_room(self._catalog, call.bucket, request.key, call.body.size)
        version, written = await self._write(call, request.key, request.new, call.body, provenance)
        shown = shown_id(written.versioning, written.version_id)
        return PutObjectOutput(version.etag, version.checksum, shown, encryption=version.encryption)

    async def _merge_marker(
        self, call: Call, request: DeleteObjectInput, provenance: Provenance
    ) -> DeleteObjectOutput:
        if request.version_id is not None:
            raise BadRequestError("Merge headers store a delete marker. Remove versionId.")
        await self._submit(call, _bare(call, request.key, provenance, is_delete_marker=True))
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
                    if len(entry.body) <= self._ingest.inline_bytes_max:
                        await self._apply(call, entry)
                        continue
                    async with drives:
                        await self._apply(call, entry)
                except ObjstoreError as error:
                    row = error_code(error)
                    message = row.message if row.is_internal else error.message or row.message
                    outcomes[index] = MergeOutcome(row.status, row.code, message)

        async with asyncio.TaskGroup() as group:
            for indexes in by_key.values():
                group.create_task(run(indexes))
        return outcomes

    async def _apply(self, call: Call, entry: MergeEntry) -> None:
        key, kind = ObjectKey(entry.key.encode()), entry.kind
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
        if kind is EntryKind.MARKER:
            await self._submit(call, _bare(call, key, provenance, is_delete_marker=True))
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
            await self._catalog.submit(call.bucket, key, command)
        else:
            await self._apply_object(call, entry, provenance, permission)

    async def _apply_object(
        self, call: Call, entry: MergeEntry, provenance: Provenance, permission: Permission
    ) -> None:
        key = ObjectKey(entry.key.encode())
        unsupported.refuse(entry.headers, unsupported.WRITE_HEADERS)
        new = new_object(entry.headers)
        if new.sse is not None and new.sse.customer_key is not None:
            raise BadRequestError("A batch cannot carry customer keys. Use PutObject.")
        bypasses = entry.stamps != NO_STAMPS and await _check_stamps(call, permission, entry.stamps)
        if entry.kind is EntryKind.UPDATE:
            version = replace(
                _bare(call, key, provenance, is_delete_marker=False),
                tags=new.tags,
                lock=new.lock,
                origin=Origin(provenance.is_replica, entry.stamps),
            )
            await self._submit(call, version, is_update=True, bypasses=bypasses)
            return
        source: BodySource = _SmallBody(entry.body)
        if len(entry.body) > _SMALL_BYTES_MAX:
            source = StoredSource(one_piece(entry.body), len(entry.body), self._hash_pool)
        await self._write(
            call,
            key,
            new,
            source,
            provenance,
            expected=entry.checksum,
            stamps=entry.stamps,
            bypasses=bypasses,
        )

    async def _write(  # noqa: PLR0913 - the parts of one version
        self,
        call: Call,
        key: ObjectKey,
        new: NewObject,
        source: BodySource,
        provenance: Provenance,
        *,
        expected: Checksum | None = None,
        stamps: Stamps = NO_STAMPS,
        bypasses: bool = False,
    ) -> tuple[ObjectVersion, Written]:
        bucket, ingest = call.bucket, self._ingest
        writer = call.identity.canonical_id
        attributes = resolve_attributes(new, bucket, writer, ingest.default_class)
        data_key = await self._keys.create(bucket, new.sse)
        if data_key is not None:
            attributes = replace(attributes, encryption=data_key.encryption)
        algorithm = (
            expected.algorithm if expected else source.claimed or ChecksumAlgorithm.CRC64NVME
        )
        source.require(algorithm)
        async with ingest.taken(
            source, self._ids.data(call.now), storage_class=attributes.storage_class, key=data_key
        ) as taken:
            checksum = taken.digests.full_object(algorithm)
            if expected is not None and expected.digest != checksum.digest:
                raise BadDigest(f"The {algorithm.value} of the entry does not match its body.")
            version = new_version(
                key,
                provenance.version_id,
                provenance.last_modified,
                attributes,
                size=taken.digests.size,
                etag=provenance.etag or taken.etag,
                body=taken.body,
                checksum=checksum,
            )
            version = replace(version, origin=Origin(provenance.is_replica, stamps))
            stored = stored_version(version, data_key)
            return version, await self._submit(call, stored, bypasses=bypasses)

    async def _submit(
        self, call: Call, version: ObjectVersion, *, is_update: bool = False, bypasses: bool = False
    ) -> Written:
        command = MergeVersion(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            version=version,
            quota=None if is_update or version.is_delete_marker else call.bucket.quota,
            is_update=is_update,
            bypass_governance=bypasses,
            actor=call.actor(),
        )
        result = await self._catalog.submit(call.bucket, version.key, command)
        if not isinstance(result, Written):
            raise InvariantError("MergeVersion returned an unexpected result")
        return result


def _diverted(plain: _Handler, merge: Callable[..., Awaitable[Any]]) -> _Handler:
    def handle(call: Call, request: PutObjectInput | DeleteObjectInput) -> Awaitable[Any]:
        provenance = request.provenance
        return plain(call, request) if provenance is None else merge(call, request, provenance)

    return handle


def _bare(
    call: Call, key: ObjectKey, provenance: Provenance, *, is_delete_marker: bool
) -> ObjectVersion:
    """Return a version without data."""
    version = ObjectVersion(
        key, provenance.version_id, call.now, call.bucket.owner, is_delete_marker
    )
    return with_provenance(version, provenance)


async def _check_stamps(call: Call, permission: Permission, stamps: Stamps) -> bool:
    """Authorize the changed attributes, and return whether the caller may shorten a governance retention."""
    for stamp, action in zip(astuple(stamps), _STAMP_ACTIONS, strict=True):
        if not 0 <= stamp <= call.now + MS_PER_DAY:
            raise BadRequestError("A change is dated more than a day ahead. Check the clocks.")
        if stamp:
            await permission.to_perform(action)
    if stamps.retention:
        with suppress(AccessDenied):
            await permission.to_perform("s3:bypassgovernanceretention")
            return True
    return False
