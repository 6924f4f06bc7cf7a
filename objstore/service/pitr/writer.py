"""The writes of a restore: a copy of an old version as the new current one, and a deletion.

A copy links the stored bytes, or else copies them, and has the same wrapped data key. It therefore needs no key and keeps the
ETag, the checksum and the part boundaries. Only plaintext in a bucket that now requires encryption is encrypted on the way.
Linked bytes are read too, so that a damaged version never replaces an intact one. Every commit is conditional on the current
version that the restore has seen.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Executor
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any, NamedTuple

import xxhash
from msgspec.structs import replace

from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import (
    AbortUpload,
    CompletePart,
    CompleteUpload,
    CopyVersion,
    CreateUpload,
    DeleteKey,
    PutPart,
    PutVersion,
)
from objstore.model.changes import Actor, Cause
from objstore.model.charges import Holders, charge_for_copy, charge_of
from objstore.model.errors import NoSuchSnapshot, NoSuchUpload, ObjstoreError, Unavailable
from objstore.model.instant import Clock, Instant
from objstore.model.limits import COPY_SOURCE_BYTES_MAX, PARTS_MAX
from objstore.model.names import NULL_VERSION, ObjectKey, UploadId, make_stamped_id
from objstore.model.objects import (
    Body,
    BucketRecord,
    Charge,
    Conditions,
    ExtentBody,
    Identity,
    ObjectAttributes,
    ObjectVersion,
    Part,
    PartsBody,
    new_upload,
    new_version,
)
from objstore.model.restore_window import parse_totals
from objstore.model.stored_form import Compression
from objstore.policy.source_ip import VIA
from objstore.service.object_data.encryption import DataKeys, stored_checksum, stored_part
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.linking import Linker, extents_of
from objstore.service.object_data.reading import ObjectReader
from objstore.service.objects.copying import StoredSource
from objstore.service.objects.listing import scan_uploads
from objstore.service.pitr.records import RestoreRun
from objstore.service.ports import Call, Ids
from objstore.service.snapshots.registry import SnapshotRegistry
from objstore.service.writes.path import WritePath
from objstore.service.writes.validation import validate

__all__ = ["Destination", "RestoreWriter"]


class Destination(NamedTuple):
    """The key that a restore changes."""

    run: RestoreRun
    call: Call
    """The authorization that the write path requires."""
    key: ObjectKey
    current: ObjectVersion | None
    checkpoint: Callable[[], Awaitable[None]]
    """Called before each part. It raises if the restore was cancelled."""
    before_commit: Callable[[], Awaitable[None]]
    """Called when the data is copied. It raises if the commit has become destructive meanwhile."""

    @property
    def bucket(self) -> BucketRecord:
        return self.call.bucket

    @property
    def conditions(self) -> Conditions:
        if self.current is None:
            return Conditions(if_none_match=True)
        return Conditions(if_sequence=self.current.sequence)

    def actor(self, cause: Cause | None = None) -> Actor:
        """Return the author for the change log. The ID of the restore takes the place of a request ID."""
        requester = self.run.requester
        return Actor(
            requester.access_key, requester.peer.removeprefix(VIA), self.run.id, cause=cause
        )


class _Copied(NamedTuple):
    """The new body of one write. `etag` and `salt` are set only if it was encrypted on the way."""

    body: Body
    compression: Compression | None
    etag: str = ""
    salt: bytes = b""


class RestoreWriter:
    """Submits the commands of restores."""

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        catalog: Catalog,
        writes: WritePath,
        ingest: Ingest,
        linker: Linker,
        keys: DataKeys,
        snapshots: SnapshotRegistry,
        hash_pool: Executor,
        ids: Ids,
        clock: Clock,
    ) -> None:
        self._catalog = catalog
        self._writes = writes
        self._ingest = ingest
        self._linker = linker
        self._keys = keys
        self.snapshots = snapshots
        self._reader = ObjectReader(catalog, ingest.data)
        self._hash_pool = hash_pool
        self._ids = ids
        self._clock = clock

    async def delete(self, to: Destination) -> None:
        header = self._header(to.run)
        marker = ObjectVersion(
            to.key, self._ids.version(), header["at"], to.bucket.owner, is_delete_marker=True
        )
        command = DeleteKey(
            **header, key=to.key, marker=marker, conditions=to.conditions, actor=to.actor()
        )
        await self._writes.commit(to.call, command)

    async def copy(self, to: Destination, source: ObjectVersion) -> None:
        """The copy gets the bucket's default retention instead of the source's lock, as with CopyObject."""
        source = replace(source, encryption=await self._keys.rewrapped(source.encryption))
        data_key = (
            None
            if source.encryption
            else await self._keys.create(to.bucket, None, to.call.identity)
        )
        attributes = ObjectAttributes(
            system=source.system,
            user=source.user,
            tags=source.tags,
            storage_class=source.storage_class,
            acl=source.acl,
            owner=source.owner,
            encryption=source.encryption if data_key is None else data_key.encryption,
        )
        if source.body.upload_id is not None:
            if data_key is None and await self._copy_in_one_commit(to, source, attributes):
                return
            try:
                await self._copy_parts(to, source, source.body, attributes)
            except ObjstoreError as error:
                if not isinstance(error, Unavailable):  # A retry continues the upload.
                    await self._abort(to.run, to.bucket, to.key)
                raise
            return
        async with self._copied(to, source, source.storage_class, data_key) as taken:
            await to.before_commit()
            etag = source.etag if data_key is None else taken.etag
            checksum = stored_checksum(source.checksum, data_key)
            content = replace(
                source, etag=etag, body=taken.body, compression=taken.compression, checksum=checksum
            )
            await self._writes.commit(to.call, PutVersion(**self._put(to, content, attributes)))

    def _put(
        self, to: Destination, content: ObjectVersion, attributes: ObjectAttributes
    ) -> dict[str, Any]:
        """Return the fields of the command that writes a copy."""
        header = self._header(to.run)
        version = new_version(
            to.key,
            self._ids.version(),
            header["at"],
            attributes,
            size=content.size,
            etag=content.etag,
            body=content.body,
            compression=content.compression,
            checksum=content.checksum,
        )
        return header | {
            "version": version,
            "conditions": to.conditions,
            "actor": to.actor(Cause.COPY),
        }

    async def _copy_in_one_commit(
        self, to: Destination, source: ObjectVersion, attributes: ObjectAttributes
    ) -> bool:
        """Copy a multipart object without an upload, whose parts a quota would count. Return False if it needs one."""
        parts = to.call.restores and await self._linker.parts_of(to.bucket, source)
        if not parts:
            return False
        extents, now, may_copy = (
            extents_of(source, parts),
            self._clock.now(),
            self._may_copy(to, source),
        )
        async with self._linker.duplicated(
            extents, source.storage_class, now, may_copy=may_copy
        ) as copy:
            if copy is None:
                return False
            copy.is_unused = True  # until the bytes are verified
            await self.read_through(to, source)
            await to.before_commit()
            copy.is_unused = False
            body, new_parts = copy.content(source, parts, self._ids, now)
            fields = self._put(to, replace(source, body=body), attributes)
            await self._writes.commit(to.call, CopyVersion(**fields, parts=new_parts))
        return True

    def _may_copy(self, to: Destination, source: ObjectVersion) -> bool:
        """An upload can continue after an interruption, so it is preferred for bytes that cannot be linked."""
        return self._writes.has_quota(to.bucket) and source.size <= COPY_SOURCE_BYTES_MAX

    async def shares_charges(self, run: RestoreRun, bucket: BucketRecord) -> bool:
        """Return whether quotas can count a copy together with its source. Under a quota, this raises the feature level."""
        charges = self._linker.charges
        return await charges.is_enabled() or (
            self._writes.has_quota(bucket) and await charges.try_enable(is_dry_run=run.is_dry_run)
        )

    async def predict_charge(
        self, to: Destination, source: ObjectVersion, *, can_link: bool
    ) -> Charge | None:
        """Return the quota charge that `copy` will share with its source, if any."""
        address = to.call.restores
        if address is None or not self._writes.has_quota(to.bucket):
            return None
        is_copied = self._may_copy(to, source) and not await self._encrypts(to.bucket, source)
        if source.body.upload_id is not None and not (can_link or is_copied):
            return None
        parts = await self._linker.parts_of(to.bucket, source) or ()
        is_linked = can_link and all(part.body.extent is not None for part in parts)
        holders = await self._holders(to.bucket, source)
        return charge_for_copy(
            source, holders, is_counted=not address.is_retired, is_linked=is_linked
        )

    async def is_shared(self, bucket: BucketRecord, version: ObjectVersion) -> bool:
        """Return whether a quota still counts the bytes of a version without it, because another one holds its charge."""
        return (
            self._writes.has_quota(bucket) and (await self._holders(bucket, version)).versions > 1
        )

    async def _holders(self, bucket: BucketRecord, version: ObjectVersion) -> Holders:
        row = (await self._catalog.find(bucket, charge_of(version).key, NULL_VERSION)).version
        return Holders() if row is None else Holders(*parse_totals(row.etag))

    async def _encrypts(self, bucket: BucketRecord, source: ObjectVersion) -> bool:
        return source.encryption is None and bool(await self._keys.choose(bucket, None))

    async def can_link(self, bucket: BucketRecord, source: ObjectVersion) -> bool:
        """Predict whether `copy` will need no space on the drives."""
        if await self._encrypts(bucket, source):
            return False
        extents = extents_of(source, await self._linker.parts_of(bucket, source) or ())
        return bool(extents) and await self._linker.can_link(extents, source.storage_class)

    def validate(self, to: Destination, source: ObjectVersion) -> None:
        """Raise the error with which the write path would reject the attributes of a copy."""
        validate(PutVersion(**self._header(to.run), version=replace(source, key=to.key)))

    async def read_through(self, to: Destination, source: ObjectVersion) -> None:
        """Read and verify the data that `copy` would read, and write nothing."""
        body = source.body
        if body.upload_id is None:
            await self._read_body(body)
            return
        for run in body.runs:
            for number in range(run.first_number, run.first_number + run.count):
                await to.checkpoint()
                (part,) = await self._catalog.find_parts(
                    to.bucket, to.key, body.upload_id, [number]
                )
                await self._read_body(part.body)

    async def _read_body(self, body: Body) -> None:
        if body.extent is not None:
            async with aclosing(self._ingest.data.read(body.extent, 0, body.extent.size)) as pieces:
                async for _ in pieces:
                    continue

    async def clean_up(self, run: RestoreRun, bucket: BucketRecord) -> None:
        """Abort the uploads that an ended restore has left unfinished, and delete an undo snapshot that keeps nothing for it."""
        if run.snapshot and (run.has_ended_unchanged or not run.undo_snapshot):
            with suppress(NoSuchSnapshot):
                undo = await self.snapshots.find(bucket, run.undo_name)
                await self.snapshots.delete(bucket, undo.id)
        async for upload in scan_uploads(self._catalog, bucket, run.prefix):
            if upload.upload_id == _upload_id(run, upload.key):
                await self._abort(run, bucket, upload.key)

    async def _copy_parts(
        self, to: Destination, source: ObjectVersion, body: PartsBody, attributes: ObjectAttributes
    ) -> None:
        catalog, bucket, key = self._catalog, to.bucket, to.key
        upload_id = _upload_id(to.run, key)
        parts = await catalog.list_parts(bucket, key, body.upload_id, after=0, limit=PARTS_MAX)
        has_algorithm = all(part.has_algorithm_of(source.checksum) for part in parts)
        checksum = source.checksum if has_algorithm else None
        upload = new_upload(
            key,
            upload_id,
            to.run.started,
            attributes,
            initiator=source.owner,
            checksum_algorithm=None if checksum is None else checksum.algorithm,
            checksum_type=None if checksum is None else checksum.type,
        )
        await self._writes.commit(to.call, CreateUpload(**self._header(to.run), upload=upload))
        data_key = None
        if source.encryption is None:  # An earlier attempt may have chosen the data key.
            upload = await catalog.find_upload(bucket, key, upload_id)
            data_key = await self._keys.of_upload(upload, None)
        present = await catalog.list_parts(bucket, key, upload_id, after=0, limit=PARTS_MAX)
        etags = {part.number: part.etag for part in present}
        listed = []
        for run in body.runs:
            for number in range(run.first_number, run.first_number + run.count):
                await to.checkpoint()
                (part,) = await catalog.find_parts(bucket, key, body.upload_id, [number])
                if etags.get(number) != part.etag:
                    part = await self._copy_part(to, part, source.storage_class, data_key)
                digest = part.checksum if checksum else None
                checksums = () if digest is None else ((digest.algorithm, digest.digest),)
                listed.append(CompletePart(number, part.etag, checksums))
        await to.before_commit()
        command = CompleteUpload(
            **self._header(to.run),
            key=key,
            upload_id=upload_id,
            parts=tuple(listed),
            version_id=self._ids.version(),
            conditions=to.conditions,
            checksum=stored_checksum(source.checksum, data_key),
            object_size=source.size,
            actor=to.actor(Cause.COPY),
        )
        await self._writes.commit(to.call, command)

    async def _copy_part(
        self, to: Destination, part: Part, storage_class: str, data_key: DataKey | None
    ) -> Part:
        async with self._copied(to, part, storage_class, data_key) as taken:
            header = self._header(to.run)
            part = replace(
                part, body=taken.body, compression=taken.compression, last_modified=header["at"]
            )
            if data_key is not None:
                part = stored_part(replace(part, etag=taken.etag, salt=taken.salt), data_key)
            upload_id = _upload_id(to.run, to.key)
            command = PutPart(**header, key=to.key, upload_id=upload_id, part=part)
            await self._writes.commit(to.call, command)
        return part

    @asynccontextmanager
    async def _copied(
        self,
        to: Destination,
        record: ObjectVersion | Part,
        storage_class: str,
        data_key: DataKey | None,
    ) -> AsyncIterator[_Copied]:
        """Link or store the bytes of one write again, for a block that commits them."""
        body = record.body
        if body.extent is None and data_key is None:
            yield _Copied(body, record.compression)
            return
        if body.extent is not None and data_key is None:
            now = self._clock.now()
            async with self._linker.duplicated(
                [body.extent], storage_class, now, may_copy=True
            ) as linked:
                if linked is not None:
                    linked.is_unused = True  # until the bytes are verified
                    await self._read_body(body)
                    linked.is_unused = False
                    yield _Copied(ExtentBody(linked.extents[0]), record.compression)
                    return
        pieces = self._reader.stream(record, 0, record.size, None)
        source = StoredSource(pieces, record.size, self._hash_pool)
        data_id = self._ids.data(self._clock.now())
        async with (
            aclosing(pieces),
            self._ingest.taken(
                to.bucket,
                source,
                data_id,
                record.form.part,
                storage_class=storage_class,
                key=data_key,
            ) as taken,
        ):
            yield _Copied(taken.body, taken.compression, taken.etag, taken.salt)

    async def _abort(self, run: RestoreRun, bucket: BucketRecord, key: ObjectKey) -> None:
        command = AbortUpload(**self._header(run), key=key, upload_id=_upload_id(run, key))
        owner = Identity("", "", bucket.owner, bucket.owner_account)
        call = Call(owner, command.at, bucket=bucket, is_from_server=True)
        with suppress(NoSuchUpload):
            await self._writes.commit(call, command)

    def _header(self, run: RestoreRun) -> dict[str, Any]:
        """Every change is dated after the start, so that a restore to that time undoes it."""
        at = Instant(max(self._clock.now(), run.started + 1))
        return {"op_id": self._ids.op(), "at": at, "bucket_id": run.bucket_id}


def _upload_id(run: RestoreRun, key: ObjectKey) -> UploadId:
    """The ID is derived from the restore and the key, so that a restart finds the parts that were already copied."""
    digest = xxhash.xxh3_128_digest(run.id.encode() + key)
    return UploadId(make_stamped_id(run.started, digest).hex())
