"""Commands of background jobs: record moved shards and replaced extents, trim the GC queue, prepare the orphan sweep. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import msgspec

from objstore.metadata.state_machine.commands import (
    Done,
    ForgetGarbage,
    MoveShards,
    RaiseFence,
    ReplaceExtent,
)
from objstore.metadata.state_machine.objects import check_fence, has_lost_shards, is_same_write
from objstore.metadata.state_machine.records import (
    PART_CODEC,
    RepairItem,
    VersionRow,
    part_row,
    version_of,
    version_row,
)
from objstore.metadata.state_machine.retired import retired_owner
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.errors import OperationAborted
from objstore.model.objects import Body, Extent, ExtentBody, ObjectVersion, Part

__all__ = ["forget_garbage", "move_shards", "raise_fence", "replace_extent"]

_Record = TypeVar("_Record", ObjectVersion, Part)

DONE = Done()
replace = msgspec.structs.replace


def forget_garbage(state: CatalogState, command: ForgetGarbage) -> Done:
    state.remove_garbage(command.sequences)
    return DONE


def raise_fence(state: CatalogState, command: RaiseFence) -> Done:
    """From now on, reject commits of data created before `command.stamp`, because the orphan sweep may delete such data."""
    if command.stamp > state.fence:
        state.raise_fence(command.stamp)
    return DONE


def move_shards(state: CatalogState, bucket: BucketPartition, command: MoveShards) -> Done:
    """Record an extent's shard locations, and remove it from the repair queue if no shard is missing."""

    def moved(extent: Extent) -> Extent:
        if command.placed_by not in {0, extent.ring_version}:
            raise OperationAborted(
                "the data has since been placed by another ring", version=extent.ring_version
            )
        version = command.ring_version or extent.ring_version
        return replace(extent, misplaced=command.misplaced, ring_version=version)

    _change(state, bucket, command, moved)
    return DONE


def replace_extent(state: CatalogState, bucket: BucketPartition, command: ReplaceExtent) -> Done:
    """Replace an extent of an object version or a multipart part, and queue the old extent for GC.

    If the version or part no longer has the old extent, the new one is not needed and is queued instead. A repeated command finds
    the new extent already in place, and queues nothing.
    """
    check_fence(state, command.extent)
    if _refers_to_new_extent(state, bucket, command):
        # Release fadf873 consumes a sequence number here. Do the same, because replicas compare results that contain them.
        state.next_sequence()
        return DONE
    old = _change(state, bucket, command, lambda _extent: command.extent)
    if old is not None:
        state.remove_repair(command.data_id, command.part)
    state.add_garbage(command.extent if old is None else old, command.at)
    return DONE


def _refers_to_new_extent(
    state: CatalogState, bucket: BucketPartition, command: ReplaceExtent
) -> bool:
    row = (
        _version_of_command(state, bucket, command)[0]
        if command.upload_id is None
        else state.part(bucket, command.upload_id, command.part)
    )
    return row is not None and is_same_write(row.record, ExtentBody(command.extent))


def _version_of_command(
    state: CatalogState, bucket: BucketPartition, command: MoveShards | ReplaceExtent
) -> tuple[VersionRow | None, bool]:
    current = state.current(bucket, command.key)
    if command.version_id is None or (
        current is not None and current.version_id == command.version_id
    ):
        row, is_current = current, True
    else:
        row, is_current = state.noncurrent(bucket, command.key, command.version_id), False
    # A replay of `ReplaceExtent` finds the new extent.
    data_ids = [command.data_id]
    data_ids += [command.extent.data_id] if type(command) is ReplaceExtent else []
    retired = retired_owner(state, bucket, command.key, data_ids, row)
    return (row, is_current) if retired is None else (retired, False)


def _change(
    state: CatalogState,
    bucket: BucketPartition,
    command: MoveShards | ReplaceExtent,
    change: Callable[[Extent], Extent],
) -> Extent | None:
    """Apply `change` to a command's extent, and update the repair queue. Return the old extent, or None if it is gone."""
    found = (
        _change_in_version(state, bucket, command, change)
        if command.upload_id is None
        else _change_in_part(state, bucket, command, change)
    )
    if found is None:
        return None
    old, extent = found
    if has_lost_shards(extent):
        state.put_repair(
            bucket,
            RepairItem(
                command.at,
                bucket.bucket_id,
                command.key,
                command.version_id,
                command.upload_id,
                extent,
            ),
        )
    else:
        state.remove_repair(extent.data_id, extent.part)
    return old


def _change_in_version(
    state: CatalogState,
    bucket: BucketPartition,
    command: MoveShards | ReplaceExtent,
    change: Callable[[Extent], Extent],
) -> tuple[Extent, Extent] | None:
    row, is_current = _version_of_command(state, bucket, command)
    if row is None or row.is_delete_marker:
        return None
    version = version_of(row)
    old = _named(version.body, command)
    if old is None:
        return None
    extent = change(old)
    changed = version_row(_with_extent(version, extent, command), row.inline_id)
    if is_current:
        state.put_current(bucket, changed)
    else:
        state.put_noncurrent(bucket, changed)
    return old, extent


def _change_in_part(
    state: CatalogState,
    bucket: BucketPartition,
    command: MoveShards | ReplaceExtent,
    change: Callable[[Extent], Extent],
) -> tuple[Extent, Extent] | None:
    if command.upload_id is None:
        return None
    row = state.part(bucket, command.upload_id, command.part)
    if row is None:
        return None
    part = PART_CODEC.decode(row.record)
    old = _named(part.body, command)
    if old is None:
        return None
    extent = change(old)
    state.put_part(
        bucket, command.upload_id, part_row(_with_extent(part, extent, command), row.inline_id)
    )
    return old, extent


def _with_extent(record: _Record, extent: Extent, command: MoveShards | ReplaceExtent) -> _Record:
    compression = command.compression if type(command) is ReplaceExtent else None
    return replace(record, body=ExtentBody(extent), compression=compression or record.compression)


def _named(body: Body, command: MoveShards | ReplaceExtent) -> Extent | None:
    if body.extent is None:
        return None
    extent = body.extent
    return extent if (extent.data_id, extent.part) == (command.data_id, command.part) else None
