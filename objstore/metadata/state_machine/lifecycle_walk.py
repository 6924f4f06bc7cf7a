"""The walk that rebuilds a bucket partition's lifecycle schedule (the due index) after a rule change. Pure.

The walk stores its progress in a special entry of that schedule. It therefore continues after a restart or a leader change, and a
further rule change restarts it. A version that is written during the walk is scheduled under the new rules by its own write
command.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from objstore.metadata.state_machine.commands import Done, WalkBucket
from objstore.metadata.state_machine.due import WALK_START, KeySchedule
from objstore.metadata.state_machine.retired import schedule_retired
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.restore_window import RESERVED, RETIRED

__all__ = ["WALK_ROWS", "walk_bucket"]

WALK_ROWS: Final = 200
"""The maximum number of rows that one `WalkBucket` command reads from each table while it rebuilds the lifecycle schedule."""


class _Position(msgspec.Struct, frozen=True, array_like=True):
    """The last row that a rebuild of the lifecycle schedule has visited. An empty `key` means the start of the table."""

    table: int = 0
    key: bytes = b""
    sequence: int = 0
    upload_id: str = ""


_Step = Callable[[CatalogState, BucketPartition, _Position, Instant], _Position | None]
"""Schedules lifecycle checks for one batch of a table's rows. Returns the new position, or None at the table's end."""


def walk_bucket(state: CatalogState, command: WalkBucket) -> Done:
    """Advance the rebuild of a bucket's lifecycle schedule by one batch of rows, if a rebuild is in progress."""
    bucket = state.bucket(command.bucket_id)
    entry = None if bucket is None else state.due(bucket, *WALK_START[:3])
    if bucket is None or entry is None:
        return Done()
    position = _decoded(entry.position)
    for table in range(position.table, len(_STEPS)):
        reached = _STEPS[table](state, bucket, position, command.now)
        if reached is not None:
            encoded = msgspec.msgpack.encode(reached)
            state.put_due(bucket, entry._replace(at=command.now, position=encoded))
            return Done()
        position = _Position(table + 1)
    state.remove_due(bucket, *WALK_START[:3])
    return Done()


def _decoded(position: bytes) -> _Position:
    try:
        found = msgspec.msgpack.decode(position, type=_Position)
    except ValueError:  # Empty at the start. A damaged position restarts the walk.
        return _Position()
    return found if 0 <= found.table < len(_STEPS) else _Position()


def _noncurrent(
    state: CatalogState, bucket: BucketPartition, at: _Position, now: Instant
) -> _Position | None:
    rows = state.scan_noncurrent(bucket, (at.key, at.sequence) if at.key else None, WALK_ROWS)
    for row in rows:
        if row.key.startswith(RETIRED):
            schedule_retired(state, bucket, row)
        elif not row.key.startswith(RESERVED):
            KeySchedule(state, bucket, ObjectKey(row.key), now).schedule_version(row)
    return _Position(at.table, rows[-1].key, rows[-1].sequence) if len(rows) == WALK_ROWS else None


def _current(
    state: CatalogState, bucket: BucketPartition, at: _Position, now: Instant
) -> _Position | None:
    rows = state.scan_current(bucket, at.key, WALK_ROWS)
    for row in rows:
        KeySchedule(state, bucket, ObjectKey(row.key), now).schedule_version(row)
    return _Position(at.table, rows[-1].key) if len(rows) == WALK_ROWS else None


def _uploads(
    state: CatalogState, bucket: BucketPartition, at: _Position, now: Instant
) -> _Position | None:
    rows = state.scan_uploads(bucket, (at.key, at.upload_id), WALK_ROWS)
    for key, upload_id in rows:
        KeySchedule(state, bucket, key, now).schedule_upload(upload_id)
    if len(rows) < WALK_ROWS:
        return None
    return _Position(at.table, rows[-1][0], upload_id=rows[-1][1])


_STEPS: Final[tuple[_Step, ...]] = (_noncurrent, _current, _uploads)
