"""The reference walk: lists, in slices, all references to data on drives, which the sweep must keep (trap T9).

    for each bucket partition, by bucket ID:   objects and versions by key, then parts of open and finished uploads
    then the GC queue

A walk is many short reads with concurrent writers, so it would miss a reference that moved from the unvisited part to the visited
part. That cannot happen. A version moves only between `objects` and `versions` *under the same key*, and one slice reads both
tables over the same key range in one snapshot. Parts do not move, and a retired version moves to a later key.
Anything that leaves these tables goes to the GC queue, which
is read last. So every reference that exists during the whole walk is returned at least once; some are returned twice.

Positions hold IDs and keys but no row numbers, so they are valid in every replica's file.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from objstore.metadata.sqlite import statements as sql
from objstore.metadata.state_machine.records import EXTENT_CODEC, PART_CODEC, VERSION_CODEC
from objstore.model.names import BucketId, ObjectKey, PartitionId, UploadId, VersionId
from objstore.model.objects import Extent, ExtentBody

__all__ = ["Reference", "ReferencePosition", "read_references"]

_LAST: Final = 2**62
"""Larger than every sequence and every time."""
_KEYS_END: Final = b"\xff\xff"
"""Behind every object key, which is UTF-8, and behind the keys of retired versions."""
_VERSIONS, _PARTS, _GARBAGE = range(3)

_Execute = Callable[..., Any]


class ReferencePosition(NamedTuple):
    """Where a walk stands: everything before it was returned."""

    table: int = _VERSIONS
    bucket_id: bytes = b""
    key: bytes | str = b""
    sub: int = _LAST


class Reference(NamedTuple):
    """An extent, and the record that refers to it: a version, a part of an upload, or the GC queue."""

    extent: Extent
    bucket_id: BucketId | None = None
    key: ObjectKey = ObjectKey(b"")
    version_id: VersionId | None = None
    upload_id: UploadId | None = None


_Step = tuple[list[Reference], int, ReferencePosition | None]
"""References, number of rows looked at, where to go on."""


def read_references(
    execute: _Execute,
    partition: PartitionId,
    after: ReferencePosition | None,
    limit: int,
    *,
    with_garbage: bool = True,
) -> tuple[list[Reference], ReferencePosition | None]:
    """Return the references of a slice of at most `limit` rows a table, and where to go on; None at the end.

    Without garbage it is a walk over what can still be read; an extent that is given up meanwhile may be left out.
    """
    position: ReferencePosition | None = after or ReferencePosition()
    found: list[Reference] = []
    left = limit
    execute("SAVEPOINT walk")
    try:
        while left > 0 and position is not None:
            references, rows_count, position = _STEPS[position.table](
                execute, partition, position, left
            )
            found += references
            if not with_garbage and position is not None and position.table == _GARBAGE:
                position = None
            # Shards without rows cost a little, too.
            left -= max(1, rows_count)
    finally:
        execute("RELEASE walk")
    return found, position


def _of_versions(
    execute: _Execute, partition: PartitionId, position: ReferencePosition, limit: int
) -> _Step:
    """Read objects and versions of one span of keys.

    Behind version `sub` of a key the object of that key is read again: a version behind it may have become the object.
    """
    row = execute(sql.WALK_NEXT_SHARD, (partition, position.bucket_id)).fetchone()
    if row is None:
        return [], 0, ReferencePosition(_GARBAGE, sub=-1)
    shard, bucket_id = row
    key, sub = (position.key, position.sub) if bucket_id == position.bucket_id else (b"", _LAST)
    objects = execute(sql.WALK_CURRENT_FROM, (shard, key, limit)).fetchall()
    is_cut = len(objects) == limit
    last_key = objects[-1][0] if is_cut else _KEYS_END
    versions = execute(sql.WALK_VERSIONS_OF_KEY, (shard, key, sub, limit)).fetchall()
    if len(versions) < limit:
        rest = (shard, key, last_key, limit - len(versions))
        versions += execute(sql.WALK_VERSIONS_BETWEEN, rest).fetchall()
    found = [
        Reference(body.extent, bucket_id, row[0], row[3])
        for row in objects + versions
        if row[2] and type(body := VERSION_CODEC.decode(row[2]).body) is ExtentBody
    ]
    if len(versions) == limit:
        following = ReferencePosition(_VERSIONS, bucket_id, *versions[-1][:2])
    elif is_cut:
        following = ReferencePosition(_VERSIONS, bucket_id, last_key + b"\x00", _LAST)
    else:
        following = ReferencePosition(_PARTS, bucket_id, "", -1)
    return found, len(objects) + len(versions), following


def _of_parts(
    execute: _Execute, partition: PartitionId, position: ReferencePosition, limit: int
) -> _Step:
    _, bucket_id, upload_id, number = position
    terms = (bucket_id, partition, upload_id, number, limit)
    rows = execute(sql.WALK_PARTS_OF_SHARD, terms).fetchall()
    found = [
        Reference(body.extent, BucketId(bucket_id), upload_id=row[0])
        for row in rows
        if row[2] and type(body := PART_CODEC.decode(row[2]).body) is ExtentBody
    ]
    if len(rows) == limit:
        return found, limit, ReferencePosition(_PARTS, bucket_id, *rows[-1][:2])
    return found, len(rows), ReferencePosition(_VERSIONS, bucket_id + b"\x00")


def _of_garbage(
    execute: _Execute, partition: PartitionId, position: ReferencePosition, limit: int
) -> _Step:
    rows = execute(sql.READ_GARBAGE, (partition, _LAST, position.sub, limit)).fetchall()
    found = [Reference(EXTENT_CODEC.decode(row[3])) for row in rows if not row[2]]
    bodies = (PART_CODEC.decode(row[3]).body for row in rows if row[2])
    found += [Reference(body.extent) for body in bodies if type(body) is ExtentBody]
    if len(rows) == limit:
        return found, limit, ReferencePosition(_GARBAGE, sub=rows[-1][0])
    return found, len(rows), None


_STEPS: Final[tuple[Callable[[_Execute, PartitionId, ReferencePosition, int], _Step], ...]] = (
    _of_versions,
    _of_parts,
    _of_garbage,
)
