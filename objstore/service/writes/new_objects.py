"""The write of a whole object: stores a body and commits it, for PUT, form upload, copy and merge."""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import MergeVersion, PutVersion, Written
from objstore.model.checksums.algorithms import Checksum, ChecksumAlgorithm
from objstore.model.errors import (
    BadDigest,
    CorruptRecord,
    InvariantError,
    NoSuchKey,
    PreconditionFailed,
)
from objstore.model.merge import NO_STAMPS, Origin, Provenance, Stamps
from objstore.model.names import ObjectKey
from objstore.model.objects import (
    BucketRecord,
    Conditions,
    ObjectVersion,
    new_version,
    with_provenance,
)
from objstore.s3.inputs import NewObject
from objstore.service.object_data.encryption import DataKeys, stored_version
from objstore.service.object_data.ingest import Ingest
from objstore.service.ports import BodySource, Call, Ids
from objstore.service.versions import key_text
from objstore.service.writes.attributes import resolve_attributes
from objstore.service.writes.path import WritePath

__all__ = ["Merge", "ObjectWriter", "Replica", "judge_early"]


class Merge(NamedTuple):
    """The identity and history of a version that comes from another store."""

    provenance: Provenance
    stamps: Stamps = NO_STAMPS
    checksum: Checksum | None = None
    """The checksum that the body must have, if the body's source does not verify one."""

    def applied_to(self, version: ObjectVersion) -> ObjectVersion:
        expected, computed = self.checksum, version.checksum
        if expected is not None and computed is not None and expected.digest != computed.digest:
            raise BadDigest(f"The {expected.algorithm.value} of the entry does not match its body.")
        origin = Origin(self.provenance.is_replica, self.stamps)
        return replace(with_provenance(version, self.provenance), origin=origin)


class Replica(NamedTuple):
    """A conditional write of a replica, which gets a new version ID and date."""

    conditions: Conditions


class ObjectWriter:
    """Applies the default attributes and the default encryption to a new object."""

    def __init__(self, writes: WritePath, ingest: Ingest, ids: Ids, keys: DataKeys) -> None:
        self._keys = keys
        self._writes = writes
        self._ingest = ingest
        self._ids = ids

    async def write(
        self,
        call: Call,
        key: ObjectKey,
        new: NewObject,
        source: BodySource,
        algorithm: ChecksumAlgorithm,
        how: Conditions | Merge | Replica,
    ) -> tuple[ObjectVersion, Written]:
        """Return the proposed version and the catalog's result. A write has conditions or is a merge, never both."""
        bucket, ingest = call.bucket, self._ingest
        writer = call.identity.canonical_id
        attributes = resolve_attributes(new, bucket, writer, ingest.default_class)
        data_key = await self._keys.create(bucket, new.sse, call.identity)
        if data_key is not None:
            attributes = replace(attributes, encryption=data_key.encryption)
        source.require(algorithm)
        data_id = self._ids.data(call.now)
        async with ingest.taken(
            bucket, source, data_id, storage_class=attributes.storage_class, key=data_key
        ) as taken:
            version = new_version(
                key,
                self._ids.version(),
                call.now,
                attributes,
                size=taken.digests.size,
                etag=taken.etag,
                body=taken.body,
                compression=taken.compression,
                checksum=taken.digests.full_object(algorithm),
            )
            kind = PutVersion
            if isinstance(how, Replica):
                version, how = replace(version, origin=Origin(is_replica=True)), how.conditions
            if isinstance(how, Merge):
                kind, version, how = MergeVersion, how.applied_to(version), Conditions()
            command = kind(
                op_id=self._ids.op(),
                at=call.now,
                bucket_id=bucket.bucket_id,
                version=stored_version(version, data_key),
                conditions=how,
                actor=call.actor(),
            )
            result = await self._writes.commit(call, command)
        if not isinstance(result, Written):
            raise InvariantError("a write returned an unexpected result")
        return version, result


async def judge_early(
    catalog: Catalog, bucket: BucketRecord, key: ObjectKey, conditions: Conditions
) -> None:
    """Reject a write whose condition is already false, before its body is read (s3 rule 4.5.5).

    The catalog evaluates the condition again at the commit, and only that result counts.
    """
    try:
        version = (await catalog.find(bucket, key, with_data=False)).version
    except CorruptRecord:
        return  # A damaged record can be replaced, and the commit knows its ETag.
    current = None if version is None or version.is_delete_marker else version
    if conditions.if_none_match and current is not None:
        raise PreconditionFailed(condition="If-None-Match")
    if conditions.if_match is not None:
        if current is None:
            raise NoSuchKey(key=key_text(key))
        if conditions.if_match not in ("*", current.etag):
            raise PreconditionFailed(condition="If-Match")
