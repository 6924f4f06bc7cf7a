"""The command `CompressInline`, which replaces inline data with its compressed form. Pure."""

from __future__ import annotations

import hashlib

import msgspec
from msgspec.structs import replace

from objstore.metadata.state_machine.commands import CompressInline, Done
from objstore.metadata.state_machine.records import (
    PART_CODEC,
    part_row,
    version_of,
    version_row,
)
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.objects import ObjectVersion, Part

__all__ = ["compress_inline", "fingerprint"]


def fingerprint(record: ObjectVersion | Part) -> bytes:
    """Identify one write of inline data, which has no data ID. New tags or locks keep the result, but a rewrap does not."""
    own = record.salt if isinstance(record, Part) else (record.sequence, record.encryption)
    values = own, record.last_modified, record.etag, record.checksum, record.compression
    return hashlib.sha256(msgspec.msgpack.encode(values)).digest()


def compress_inline(state: CatalogState, bucket: BucketPartition, command: CompressInline) -> Done:
    def stored_instead_of(inline_id: int) -> int:
        state.remove_inline(inline_id)
        return state.add_inline(command.body.data)

    if command.upload_id is not None:
        found = state.part(bucket, command.upload_id, command.part)
        if found is None or found.inline_id is None:
            return Done()
        if fingerprint(part := PART_CODEC.decode(found.record)) == command.fingerprint:
            part = replace(part, compression=command.compression)
            state.put_part(
                bucket, command.upload_id, part_row(part, stored_instead_of(found.inline_id))
            )
        return Done()
    row, put = state.current(bucket, command.key), state.put_current
    if row is None or row.version_id != command.version_id:
        row, put = state.noncurrent(bucket, command.key, command.version_id), state.put_noncurrent
    if row is None or row.inline_id is None:
        return Done()
    if fingerprint(version := version_of(row)) == command.fingerprint:
        version = replace(version, compression=command.compression)
        put(bucket, version_row(version, stored_instead_of(row.inline_id)))
    return Done()
