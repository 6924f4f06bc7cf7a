"""RenameObject (s3 rule 4.19): links the source's data, then writes the new key and deletes the old one in one command.

The gateway evaluates the request's conditions on the versions that it has read. The command succeeds only if those are still
current, and the gateway starts again otherwise.
"""

from __future__ import annotations

from typing import Final

import msgspec
import xxhash
from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import Done, RenameKey
from objstore.model.errors import (
    BadRequestError,
    ConditionalRequestConflict,
    NoSuchKey,
    NotImplementedByStore,
    ObjectLocked,
    ObjstoreError,
    PreconditionFailed,
    Unavailable,
)
from objstore.model.limits import COPY_SOURCE_BYTES_MAX
from objstore.model.names import NULL_VERSION, ObjectKey, UploadId
from objstore.model.object_lock import is_protected
from objstore.model.objects import Conditions, ObjectVersion
from objstore.s3.inputs import ReadConditions
from objstore.s3.objects.conditional import evaluate_rename
from objstore.s3.objects.rename import PARTITIONS_TAG, RENAME_SOURCE, RenameObjectInput
from objstore.s3.outputs import EmptyOutput
from objstore.s3.syntax.arguments import invalid_argument
from objstore.service.object_data.encryption import DataKeys, require_signature
from objstore.service.object_data.linking import Linker, extents_of
from objstore.service.ports import Call, Ids, Permission
from objstore.service.versions import dated, key_text
from objstore.service.writes.path import WritePath

__all__ = ["RenameService"]

_ATTEMPTS: Final = 5
_SPREAD: Final = (
    "RenameObject cannot be atomic in this bucket, because its keys are spread over {spread} catalog partitions. "
    "Use CopyObject and DeleteObject, which move no data either, or create a bucket with the tag {tag}=1."
)
_NO_SOURCE: Final = (
    "The rename source does not exist in the destination's bucket. "
    "Give it as KEY or /BUCKET/KEY, URL-encoded."
)
_PLAINTEXT: Final = (
    "The source is not encrypted, but new objects in this bucket must be. "
    "Use CopyObject, which encrypts it, and DeleteObject."
)
_TOO_LARGE: Final = (
    "The data of the source cannot be linked, and RenameObject copies at most 5 GiB. "
    "Try again when all drives are online and balanced, or use a multipart copy and DeleteObject."
)


class RenameService:
    """RenameObject."""

    def __init__(
        self, catalog: Catalog, writes: WritePath, linker: Linker, ids: Ids, keys: DataKeys
    ) -> None:
        self._catalog = catalog
        self._writes = writes
        self._linker = linker
        self._ids = ids
        self._keys = keys

    async def rename_object(self, call: Call, request: RenameObjectInput) -> EmptyOutput:
        if call.bucket.spread > 1:
            message = _SPREAD.format(spread=call.bucket.spread, tag=PARTITIONS_TAG)
            raise NotImplementedByStore(message, operation="RenameObject")
        if call.is_from_console and not await self._linker.is_enabled():
            # The console then copies and deletes, so that it does not end the chance to roll back an upgrade.
            raise NotImplementedByStore(operation="RenameObject")
        deletion = await call.permission.to_run("DeleteObject", request.source, None, {})
        try:
            await self._attempt(call, request, deletion)
        except Unavailable:
            raise
        except ObjstoreError:
            # Any check can fail for a retry, because its first request or a later one has changed the keys.
            if not await self._is_repeated(call, request, deletion):
                raise
        return EmptyOutput()

    async def _attempt(self, call: Call, request: RenameObjectInput, deletion: Permission) -> None:
        for _ in range(_ATTEMPTS):
            reading = await call.permission.to_run("GetObject", request.source, None, {})
            source = await self._source(call, request, reading, deletion)
            conditions = await self._destination(call, request)
            if request.other_reading == request.key:  # It would make the source ambiguous.
                conditions = Conditions(if_none_match=True)
            if await self._rename(call, request, source, conditions, deletion):
                return
        raise ConditionalRequestConflict(
            "Other requests keep changing the source or the destination. Try again.",
            key=key_text(request.key),
        )

    async def _source(
        self, call: Call, request: RenameObjectInput, reading: Permission, deletion: Permission
    ) -> ObjectVersion:
        """Return the source, if it meets its conditions and the caller may give its attributes to the destination."""
        if request.other_reading and await self._current(call, request.other_reading):
            raise invalid_argument(
                "The source is ambiguous, because it is also the name of another key. Use the form /BUCKET/KEY, URL-encoded.",
                name=RENAME_SOURCE,
                value=key_text(request.other_reading),
            )
        source = await self._current(call, request.source)
        reading.to_use(source)
        deletion.to_use(source)
        if source is None:
            raise NoSuchKey(_NO_SOURCE, key=key_text(request.source))
        require_signature(call.identity, source.encryption)
        await call.permission.to_write_like(source, reading)
        _evaluate(request.source_conditions, source, call, f"{RENAME_SOURCE}-")
        if source.encryption is None and await self._keys.choose(call.bucket, None):
            raise BadRequestError(_PLAINTEXT)
        return source

    async def _destination(self, call: Call, request: RenameObjectInput) -> Conditions:
        """Evaluate the destination's conditions, and return those under which the result still holds at the commit."""
        wanted = request.conditions
        if wanted == ReadConditions():
            return Conditions()
        current = await self._current(call, request.key)
        if current is not None:
            _evaluate(wanted, current, call, "")
            return Conditions(if_sequence=current.sequence)
        if wanted.if_match is not None:
            raise PreconditionFailed(condition="If-Match")
        if wanted.if_modified_since_s is not None:
            raise PreconditionFailed(condition="If-Modified-Since")
        return Conditions(if_none_match=True)

    async def _current(self, call: Call, key: ObjectKey) -> ObjectVersion | None:
        version = (await self._catalog.find(call.bucket, key)).version
        return None if version is None or version.is_delete_marker else version

    async def _rename(
        self,
        call: Call,
        request: RenameObjectInput,
        source: ObjectVersion,
        conditions: Conditions,
        deletion: Permission,
    ) -> bool:
        """Return False if the source or the destination has changed since it was read."""
        parts = await self._linker.parts_of(call.bucket, source)
        if parts is None:
            return False
        source = replace(source, encryption=await self._keys.rewrapped(source.encryption))
        if not await self._linker.is_enabled():
            # The level cannot be lowered again, so a rename that the catalog would reject must not raise it.
            if is_protected(source.lock, call.now, bypass_governance=False):
                raise ObjectLocked
            await self._linker.enable()
        shares_charge = await self._shares_charge(call, source)
        extents, may_copy = extents_of(source, parts), source.size <= COPY_SOURCE_BYTES_MAX
        try:
            async with self._linker.duplicated(
                extents, source.storage_class, call.now, may_copy=may_copy
            ) as duplicate:
                if duplicate is None:
                    raise BadRequestError(_TOO_LARGE)
                body, new_parts = duplicate.content(source, parts, self._ids, call.now)
                command = self._command(call, request, replace(source, body=body))
                command = replace(
                    command,
                    parts=new_parts,
                    conditions=conditions,
                    shares_charge=shares_charge,
                )
                result = await self._writes.commit(call, command, deletion)
                duplicate.is_unused = isinstance(result, Done)
        except PreconditionFailed:
            return False
        return True

    async def _shares_charge(self, call: Call, source: ObjectVersion) -> bool:
        """Under a quota, a client's rename raises the feature level if all nodes allow that."""
        charges = self._linker.charges
        may_raise = self._writes.has_quota(call.bucket) and not call.is_from_console
        return await charges.is_enabled() or (
            may_raise
            and not is_protected(source.lock, call.now, bypass_governance=False)
            and await charges.try_enable()
        )

    async def _is_repeated(
        self, call: Call, request: RenameObjectInput, deletion: Permission
    ) -> bool:
        """Return whether the request has succeeded before. No source matches this command, so it only looks up the token."""
        if not request.token or not await self._linker.is_enabled(is_fresh=True):
            return False
        absent = ObjectVersion(request.key, NULL_VERSION, call.now, call.bucket.owner)
        command = replace(self._command(call, request, absent), source_sequence=-(2**63))
        try:
            await self._writes.commit(call, command, deletion)
        except PreconditionFailed:
            return False
        return True

    def _command(self, call: Call, request: RenameObjectInput, source: ObjectVersion) -> RenameKey:
        """The new version is a new write for replication, lifecycle rules and the default retention."""
        ids = self._ids
        op_id = ids.op()
        token = (call.identity.canonical_id, request.token or op_id)
        return RenameKey(
            op_id=op_id,
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            version=replace(
                source, key=request.key, version_id=ids.version(), lock=None, origin=None
            ),
            actor=call.actor(),
            source=request.source,
            source_sequence=source.sequence,
            marker_id=ids.version(),
            token=UploadId(_digest(token).hex()),
            parameters=_digest(request),
        )


def _evaluate(conditions: ReadConditions, version: ObjectVersion, call: Call, prefix: str) -> None:
    modified = dated(version, call.now).last_modified
    evaluate_rename(conditions, etag=version.etag, last_modified=modified, prefix=prefix)


def _digest(value: object) -> bytes:
    return xxhash.xxh3_128_digest(msgspec.msgpack.encode(value))
