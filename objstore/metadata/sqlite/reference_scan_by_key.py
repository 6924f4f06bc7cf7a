"""The reference walk: a batched scan of all extents that the catalog refers to. The orphan sweep must keep those extents.

    for each bucket partition, by bucket ID:   objects and versions by key, then parts of open and finished uploads
    then the GC queue

A walk consists of many short reads while writes continue, so it would miss a reference that moved from an unvisited row to a
visited one. No reference moves that way, for these reasons. A version moves only between `objects` and `versions` *under the same
key*, and one batch reads both tables over the same key range in one transaction. Parts do not move, and a version kept for
point-in-time restore moves to a key that sorts later. Anything that leaves these tables goes to the GC queue, which is read last.
So every reference that exists during the whole walk is returned at least once; some are returned twice.

A record that is damaged beyond repair normally yields no reference. For the orphan sweep, the walk decodes it without verifying
its checksum and returns the extent that it appears to name, so that this data is kept. If the record is that of a current object,
the sweep fails instead, until the operator has replaced or deleted the object.

Positions hold IDs and keys but no row numbers, so they are valid in every replica's file.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.final_damage import decode_unless_lost
from objstore.metadata.state_machine.records import EXTENT_CODEC, PART_CODEC, VERSION_CODEC
from objstore.model.names import BucketId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import Extent
from objstore.model.versioned import ENVELOPE_BYTES, RecordCodec, is_sealed

__all__ = [
    "GARBAGE",
    "KEYS_END",
    "PARTS",
    "VERSIONS",
    "Reference",
    "ReferencePosition",
    "garbage_extent",
    "read_references",
]

_LAST: Final = 2**62
KEYS_END: Final = b"\xff\xff"
"""An upper bound for key scans. It also sorts after the internal keys of versions that are kept for point-in-time restore."""
VERSIONS, PARTS, GARBAGE = range(3)

_Execute = Callable[..., Any]


class ReferencePosition(NamedTuple):
    """The position of a scan over all extent references of a partition. All references before it have been returned."""

    table: int = VERSIONS
    bucket_id: bytes = b""
    key: bytes | str = b""
    sub: int = _LAST


class Reference(NamedTuple):
    """An extent, and the record that refers to it. The record is an object version, an upload's part or a GC queue entry."""

    extent: Extent
    bucket_id: BucketId | None = None
    key: ObjectKey = ObjectKey(b"")
    version_id: VersionId | None = None
    upload_id: UploadId | None = None


_Step = tuple[list[Reference], int, ReferencePosition | None]


def read_references(
    execute: _Execute,
    partition: PartitionId,
    after: ReferencePosition | None,
    limit: int,
    *,
    with_garbage: bool = True,
) -> tuple[list[Reference], ReferencePosition | None]:
    """Read the next batch of a partition's extent references. Return them and the next position (None at the end).

    A batch covers at most twice `limit` rows. If `with_garbage` is False, the GC queue is skipped, so the extent of an object
    that is deleted during the scan may be omitted.
    """
    position: ReferencePosition | None = after or ReferencePosition()
    found: list[Reference] = []
    left = limit
    execute("SAVEPOINT walk")
    try:
        while left > 0 and position is not None:
            references, rows_count, position = _STEPS[position.table](
                execute, partition, position, left, with_garbage
            )
            found += references
            if not with_garbage and position is not None and position.table == GARBAGE:
                position = None
            # Empty bucket partitions also count toward the limit.
            left -= max(1, rows_count)
    finally:
        execute("RELEASE walk")
    return found, position


def _of_versions(
    execute: _Execute,
    partition: PartitionId,
    position: ReferencePosition,
    limit: int,
    is_sweep: bool,  # noqa: FBT001 - see `_STEPS`
) -> _Step:
    """Read the extent references of the current and noncurrent versions in one key range.

    If the scan resumes in the middle of a key's versions, it reads that key's current object again, because a version that the
    scan had not yet reached may have become current in the meantime.
    """
    row = execute(sql.WALK_NEXT_BUCKET, (partition, position.bucket_id)).fetchone()
    if row is None:
        return [], 0, ReferencePosition(GARBAGE, sub=-1)
    number, bucket_id = row
    key, sub = (position.key, position.sub) if bucket_id == position.bucket_id else (b"", _LAST)
    objects = execute(sql.WALK_CURRENT_FROM, (number, key, limit)).fetchall()
    is_cut = len(objects) == limit
    last_key = objects[-1][0] if is_cut else KEYS_END
    versions = execute(sql.WALK_VERSIONS_OF_KEY, (number, key, sub, limit)).fetchall()
    if len(versions) < limit:
        rest = (number, key, last_key, limit - len(versions))
        versions += execute(sql.WALK_VERSIONS_BETWEEN, rest).fetchall()
    found = [
        Reference(extent, bucket_id, row[0], row[3])
        for rows, if_lost in ((objects, _fail), (versions, _guess))
        for row in rows
        if row[2]
        and (extent := _extent(execute, VERSION_CODEC, row[2], if_lost if is_sweep else None))
    ]
    if len(versions) == limit:
        following = ReferencePosition(VERSIONS, bucket_id, *versions[-1][:2])
    elif is_cut:
        following = ReferencePosition(VERSIONS, bucket_id, last_key + b"\x00", _LAST)
    else:
        following = ReferencePosition(PARTS, bucket_id, "", -1)
    return found, len(objects) + len(versions), following


def _of_parts(
    execute: _Execute,
    partition: PartitionId,
    position: ReferencePosition,
    limit: int,
    is_sweep: bool,  # noqa: FBT001 - see `_STEPS`
) -> _Step:
    _, bucket_id, upload_id, number = position
    terms = (bucket_id, partition, upload_id, number, limit)
    rows = execute(sql.WALK_PARTS_OF_BUCKET, terms).fetchall()
    found = [
        Reference(extent, BucketId(bucket_id), upload_id=row[0])
        for row in rows
        if row[2] and (extent := _extent(execute, PART_CODEC, row[2], _guess if is_sweep else None))
    ]
    if len(rows) == limit:
        return found, limit, ReferencePosition(PARTS, bucket_id, *rows[-1][:2])
    return found, len(rows), ReferencePosition(VERSIONS, bucket_id + b"\x00")


def _of_garbage(
    execute: _Execute,
    partition: PartitionId,
    position: ReferencePosition,
    limit: int,
    _is_sweep: bool,  # noqa: FBT001 - see `_STEPS`
) -> _Step:
    rows = execute(sql.READ_GARBAGE, (partition, _LAST, position.sub, limit)).fetchall()
    found = [Reference(extent) for row in rows if (extent := garbage_extent(execute, *row[2:]))]
    if len(rows) == limit:
        return found, limit, ReferencePosition(GARBAGE, sub=rows[-1][0])
    return found, len(rows), None


def garbage_extent(execute: _Execute, is_part: int, record: bytes) -> Extent | None:
    """Return the extent in a row of the GC queue, or None if its record is damaged beyond repair."""
    if is_part:
        return _extent(execute, PART_CODEC, record, None)
    return decode_unless_lost(execute, EXTENT_CODEC, record)


def _extent(
    execute: _Execute,
    codec: RecordCodec[Any],
    record: bytes,
    if_lost: Callable[[RecordCodec[Any], bytes], Any] | None,
) -> Extent | None:
    value = decode_unless_lost(execute, codec, record)
    if value is None and if_lost is not None:
        value = if_lost(codec, record)
    return None if value is None else value.body.extent


def _fail(codec: RecordCodec[Any], record: bytes) -> Any:
    return codec.decode(record)


def _guess(codec: RecordCodec[Any], record: bytes) -> Any:
    return codec.decode_unverified(record[ENVELOPE_BYTES:] if is_sealed(record) else record)


_STEPS: Final[
    tuple[Callable[[_Execute, PartitionId, ReferencePosition, int, bool], _Step], ...]
] = (
    _of_versions,
    _of_parts,
    _of_garbage,
)
