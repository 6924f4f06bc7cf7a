"""Object operations: put, get, head, delete and attributes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Sequence
from functools import partial
from itertools import islice
from time import monotonic
from urllib.parse import quote

import msgspec

from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import partition_of
from objstore.metadata.state_machine.commands import (
    Deleted,
    DeleteKey,
    DeleteVersion,
)
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm, ChecksumType
from objstore.model.errors import (
    InvalidPartNumber,
    InvariantError,
    NoSuchVersion,
    NotModified,
    ObjstoreError,
    Unavailable,
)
from objstore.model.instant import Instant
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId, is_version_id
from objstore.model.objects import (
    BucketRecord,
    Conditions,
    ObjectVersion,
    Part,
)
from objstore.runtime.tasks import gather
from objstore.s3.configurations.object_lock import has_object_lock
from objstore.s3.errors import error_code
from objstore.s3.inputs import (
    DeleteEntry,
    DeleteObjectInput,
    DeleteObjectsInput,
    GetObjectAttributesInput,
    GetObjectInput,
    PostObjectInput,
    PutObjectInput,
    RangeSpec,
    ReadConditions,
)
from objstore.s3.objects import conditional, ranges
from objstore.s3.outputs import (
    DeleteObjectOutput,
    DeleteObjectsOutput,
    DeleteResult,
    GetObjectAttributesOutput,
    ObjectHead,
    PostObjectOutput,
    PutObjectOutput,
)
from objstore.scheduling.costs import KEY_S, KEYS_PER_REQUEST, SMALL_S_MAX
from objstore.scheduling.ticket import CURRENT
from objstore.service.object_data.encryption import (
    DataKeys,
    require_signature,
    shown_checksum,
    shown_part,
    shown_version,
)
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.reading import ObjectReader, part_span
from objstore.service.objects.object_lock import with_readable_lock
from objstore.service.ports import Buffer, Call, Ids
from objstore.service.quotas.bucket_quota import judge_room
from objstore.service.versions import shown_id, visible, written_id
from objstore.service.writes.new_objects import ObjectWriter, judge_early
from objstore.service.writes.path import WritePath

__all__ = ["ObjectService", "ObjectStream"]

_DELETES_AT_ONCE = 64
_PACED_S_MAX = 20.0
"""Under a very low rate limit, a batch goes on at full speed after this time, before its client times out."""
_SINGLE_PART = 1
_ANY_WRITE = Conditions()
_ANY_READ = ReadConditions()
_WITH_CHECKSUMS = frozenset({"Checksum", "ObjectParts"})


class ObjectStream(msgspec.Struct, frozen=True):
    """A GetObject response. The data is either complete in `inline` or streamed from `chunks`."""

    head: ObjectHead
    inline: Buffer | None
    chunks: AsyncGenerator[Buffer, None] | None = None


class ObjectService:
    """The handlers of object operations."""

    def __init__(
        self,
        catalog: Catalog,
        writes: WritePath,
        ingest: Ingest,
        reader: ObjectReader,
        ids: Ids,
        keys: DataKeys,
    ) -> None:
        self._keys = keys
        self._catalog = catalog
        self._writes = writes
        self._writer = ObjectWriter(writes, ingest, ids, keys)
        self._reader = reader
        self._ids = ids

    async def put_object(self, call: Call, request: PutObjectInput) -> PutObjectOutput:
        """Store an object (s3 rules 4.4 to 4.8, 3.4.1)."""
        return await self._writes.holding_quota(call, call.body.size, partial(self._put, request))

    async def _put(self, request: PutObjectInput, call: Call) -> PutObjectOutput:
        if request.conditions != _ANY_WRITE:
            await judge_early(self._catalog, call.bucket, request.key, request.conditions)
        if call.bucket.quota is not None:
            await judge_room(self._catalog, call.bucket, request.key, call.body.size)
        algorithm = call.body.claimed or ChecksumAlgorithm.CRC64NVME
        version, result = await self._writer.write(
            call, request.key, request.new, call.body, algorithm, request.conditions
        )
        shown = written_id(result.versioning, result.version_id)
        return PutObjectOutput(
            version.etag, version.checksum, shown, version.encryption, version.size
        )

    async def post_object(self, call: Call, request: PostObjectInput) -> PostObjectOutput:
        """Store the file of a browser form upload (s3 rule 2.6)."""
        put = await self.put_object(call, request.put)
        location = f"{call.bucket_url}/{quote(request.put.key, safe='')}"
        return PostObjectOutput(put, request, location)

    async def get_object(self, call: Call, request: GetObjectInput) -> ObjectStream:
        """Return an object, a range or a part of it (s3 rules 4.1 to 4.4)."""
        head, key = await self._head(call, request, method="GET")
        if not head.is_not_modified and await self._reader.admit(head.version, head.length):
            await call.permission.renew()
            head, key = await self._head(call, request, method="GET")
        if head.is_not_modified:
            return ObjectStream(head, b"")
        inline = await self._reader.at_once(head.version, head.start, head.length, key)
        if inline is not None:
            return ObjectStream(head, inline)

        async def authorize() -> None:
            await call.permission.renew()
            call.permission.to_use(head.version)

        chunks = await self._reader.open(
            call.bucket, head.version, head.start, head.length, key, authorize=authorize
        )
        return ObjectStream(head, None, chunks)

    async def head_object(self, call: Call, request: GetObjectInput) -> ObjectHead:
        """Return the headers of GetObject without the data (s3 rule 4.2.4)."""
        head, _ = await self._head(call, request, method="HEAD")
        return head

    async def delete_object(self, call: Call, request: DeleteObjectInput) -> DeleteObjectOutput:
        """Delete the key or one version of it (s3 rules 4.14.1, 4.14.2, 4.15.3, 4.15.4)."""
        if request.version_id is None:
            deleted = await self._delete_key(call, request.key, request.conditions)
        else:
            deleted = await self._delete_version(
                call,
                request.key,
                request.version_id,
                None,
                bypasses=bool(request.bypass_governance),
            )
        named = None if request.version_id == NULL_VERSION else request.version_id
        return DeleteObjectOutput(deleted.is_delete_marker, deleted.version_id or named)

    async def delete_objects(self, call: Call, request: DeleteObjectsInput) -> DeleteObjectsOutput:
        """Delete many keys; each has its own outcome, in the order of the request (s3 rule 4.14.4)."""
        entries = request.entries
        bypasses = request.bypass_governance and has_object_lock(call.bucket)
        results: list[DeleteResult | None] = [None] * len(entries)
        # In this order, the keys of one step share a few log entries and commits.
        partition = partial(partition_of, call.bucket.bucket_id, call.bucket.spread)
        left = iter(sorted(_in_order(entries), key=lambda one: partition(entries[one[0]].key)))
        ticket = CURRENT.get()

        async def delete(indexes: Sequence[int]) -> None:
            for index in indexes:
                if index != indexes[0]:
                    await ticket.turn(KEY_S)
                results[index] = await self._delete_entry(call, entries[index], bypasses=bypasses)

        if len(entries) * KEY_S > SMALL_S_MAX and await ticket.begin(SMALL_S_MAX, is_large=True):
            await call.permission.renew()
        # Each partition commits its own batch, so a spread bucket needs more deletes in flight to fill them.
        at_once = _DELETES_AT_ONCE * min(call.bucket.spread, 8)
        if ticket.meter is not None and ticket.meter.is_limited:
            at_once = KEYS_PER_REQUEST
        paced_until = monotonic() + _PACED_S_MAX
        while groups := list(islice(left, ticket.batch_size(KEY_S, at_once))):
            if monotonic() < paced_until:
                await ticket.throttle(sum(map(len, groups)) / KEYS_PER_REQUEST)
            await ticket.turn(len(groups) * KEY_S)
            if ticket.is_abandoned():
                raise Unavailable("the client closed the connection before all keys were deleted")
            await gather(map(delete, groups))
        return DeleteObjectsOutput([r for r in results if r is not None], request.is_quiet)

    async def get_object_attributes(
        self, call: Call, request: GetObjectAttributesInput
    ) -> GetObjectAttributesOutput:
        """Describe an object (s3 rule 4.13)."""
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        call.permission.to_use(state.version)
        version = visible(state, request.key, request.version_id, method="GET", now=call.now)
        require_signature(call.identity, version.encryption)
        is_needed = not _WITH_CHECKSUMS.isdisjoint(request.attributes)
        key = await self._keys.of_version(version, request.customer_key, is_needed=is_needed)
        parts: Sequence[Part] | None = None
        is_truncated = False
        body = version.body
        if body.upload_id is not None:
            found = await self._catalog.list_parts(
                call.bucket,
                request.key,
                body.upload_id,
                after=request.part_number_marker,
                limit=request.max_parts + 1,
            )
            if not found or _shows_parts(version):
                is_truncated = len(found) > request.max_parts
                parts = [shown_part(part, key) for part in found[: request.max_parts]]
        return GetObjectAttributesOutput(
            version=shown_version(version, key),
            version_id=shown_id(state.versioning, version.version_id),
            attributes=request.attributes,
            parts_count=body.parts_count or None,
            parts=parts,
            max_parts=request.max_parts,
            part_number_marker=request.part_number_marker,
            is_truncated=is_truncated,
        )

    async def _head(
        self, call: Call, request: GetObjectInput, *, method: str
    ) -> tuple[ObjectHead, DataKey | None]:
        state = await self._catalog.find(
            call.bucket, request.key, request.version_id, with_data=method == "GET"
        )
        call.permission.to_use(state.version)
        version = visible(state, request.key, request.version_id, method=method, now=call.now)
        key = None
        if version.encryption is not None or request.customer_key is not None:
            require_signature(call.identity, version.encryption)
            is_needed = method == "GET" or request.wants_checksum
            key = await self._keys.of_version(version, request.customer_key, is_needed=is_needed)
        if version.tags and not call.permission.may_read_tags(version):
            version = msgspec.structs.replace(version, tags=())
        if version.lock is not None:
            version = with_readable_lock(
                version, call.permission, is_named=request.version_id is not None
            )
        is_not_modified = request.conditions != _ANY_READ and _is_not_modified(
            request.conditions, version, call.now
        )
        if request.part_number is not None and not is_not_modified:
            span = await self._part_span(call.bucket, request.part_number, version)
        elif request.range is not None and not is_not_modified:
            span = _range_span(request.range, request.if_range, version)
        else:
            span = _Span(0, version.size, is_partial=False, checksum=version.checksum)
        head = ObjectHead(
            version=version,
            version_id=shown_id(state.versioning, version.version_id),
            start=span.start,
            length=span.length,
            is_partial=span.is_partial,
            checksum=shown_checksum(span.checksum, key) if request.wants_checksum else None,
            parts_count=span.parts_count,
            overrides=request.overrides,
            is_not_modified=is_not_modified,
        )
        return head, key

    async def _part_span(
        self, bucket: BucketRecord, position: int, version: ObjectVersion
    ) -> _Span:
        """Find a part by its position (s3 rules 4.2.5 to 4.2.7, 3.4.4)."""
        body = version.body
        count = body.parts_count or _SINGLE_PART
        if position > count:
            raise InvalidPartNumber(actual_part_count=count, part_number_requested=position)
        if body.upload_id is None:
            return _Span(0, version.size, is_partial=True, checksum=version.checksum)
        start, size, number = part_span(body, position)
        rows = await self._catalog.find_parts(bucket, version.key, body.upload_id, [number])
        checksum = rows[0].checksum if rows else None
        if checksum is not None and version.checksum is not None:
            # A part reports the object's checksum type.
            checksum = Checksum(checksum.algorithm, version.checksum.type, checksum.digest)
        return _Span(start, size, is_partial=True, checksum=checksum, parts_count=count)

    async def _delete_key(self, call: Call, key: ObjectKey, conditions: Conditions) -> Deleted:
        marker = ObjectVersion(
            key=key,
            version_id=self._ids.version(),
            last_modified=call.now,
            owner=call.bucket.owner,
            is_delete_marker=True,
        )
        command = DeleteKey(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=key,
            marker=marker,
            conditions=conditions,
            actor=call.actor(),
        )
        return _deleted(await self._writes.commit(call, command))

    async def _delete_version(
        self, call: Call, key: ObjectKey, version_id: VersionId, etag: str | None, *, bypasses: bool
    ) -> Deleted:
        command = DeleteVersion(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=key,
            version_id=version_id,
            etag=etag,
            bypass_governance=bypasses,
            actor=call.actor(),
        )
        return _deleted(await self._writes.commit(call, command))

    async def _delete_entry(
        self, call: Call, entry: DeleteEntry, *, bypasses: bool
    ) -> DeleteResult:
        try:
            permission = await call.permission.to_touch(entry.key, entry.version_id, entry.etag)
            call = msgspec.structs.replace(call, permission=permission)
            if entry.version_id is None:
                deleted = await self._delete_key(call, entry.key, Conditions(if_match=entry.etag))
                version_id = deleted.version_id
            else:
                version_id = VersionId(entry.version_id)
                deleted = await self._delete_entry_version(
                    call, entry, version_id, bypasses=bypasses
                )
        except ObjstoreError as error:
            if call.report_entry is not None:
                call.report_entry(error)
            row = error_code(error)
            message = row.message if row.is_internal else error.message or row.message
            return DeleteResult(entry.key, entry.version_id, error=(row.code, message))
        return DeleteResult(
            entry.key,
            entry.version_id,
            is_delete_marker=deleted.is_delete_marker,
            delete_marker_version_id=version_id if deleted.is_delete_marker else None,
        )

    async def _delete_entry_version(
        self, call: Call, entry: DeleteEntry, version_id: VersionId, *, bypasses: bool
    ) -> Deleted:
        if not is_version_id(version_id):
            # The version that the caller meant may still exist.
            raise NoSuchVersion
        return await self._delete_version(
            call, entry.key, version_id, entry.etag, bypasses=bypasses
        )


def _shows_parts(version: ObjectVersion) -> bool:
    """Return whether GetObjectAttributes lists the parts. Without a composite checksum, S3 only counts them (s3 rule 4.13.3)."""
    return version.checksum is not None and version.checksum.type is ChecksumType.COMPOSITE


class _Span(msgspec.Struct, frozen=True, gc=False):
    start: int
    length: int
    is_partial: bool
    checksum: Checksum | None
    parts_count: int | None = None


def _is_not_modified(conditions: ReadConditions, version: ObjectVersion, now: Instant) -> bool:
    """Return whether the response is 304. Raises `PreconditionFailed`."""
    try:
        conditional.evaluate_read(
            conditions, etag=version.etag, last_modified=version.last_modified, now=now
        )
    except NotModified:
        return True
    return False


def _range_span(wanted: RangeSpec, if_range: str | None, version: ObjectVersion) -> _Span:
    if not conditional.range_applies(
        if_range, etag=version.etag, last_modified=version.last_modified
    ):
        return _Span(0, version.size, is_partial=False, checksum=version.checksum)
    start, length = ranges.apply(wanted, version.size)
    checksum = version.checksum if length == version.size else None
    return _Span(start, length, is_partial=True, checksum=checksum)


def _in_order(entries: Sequence[DeleteEntry]) -> Iterable[Sequence[int]]:
    """Group entry indexes that must run in order. Entries for distinct versions of one key can run concurrently."""
    of_key: dict[ObjectKey, list[int]] = {}
    for index, entry in enumerate(entries):
        of_key.setdefault(entry.key, []).append(index)
    for indexes in of_key.values():
        versions = {entries[index].version_id for index in indexes}
        if None in versions or len(versions) < len(indexes):
            yield indexes
        else:
            yield from ([index] for index in indexes)


def _deleted(result: object) -> Deleted:
    if not isinstance(result, Deleted):
        raise InvariantError("a delete was answered with something else")
    return result
