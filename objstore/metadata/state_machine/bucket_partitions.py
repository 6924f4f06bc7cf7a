"""Commands on a bucket partition: creation, deletion and versioning. Pure.

A bucket in one partition is deleted by `CloseShard` and `DropShard`. A bucket that is spread over several partitions must be
deleted in all of them or in none. `FenceShard` therefore first blocks writes in each partition, under an ID that identifies the
DeleteBucket attempt (`objstore.service.bucket_partitions.spread_deletion`). From feature level 4,
`objstore.metadata.state_machine.purge` takes the place of the commands that drop a bucket partition.
"""

from __future__ import annotations

from objstore.metadata.state_machine.changes import check_delivered
from objstore.metadata.state_machine.commands import (
    AdvanceVersioning,
    CloseShard,
    Done,
    DropFencedShard,
    DropShard,
    FenceShard,
    OpenShard,
    ReopenShard,
    SetVersioning,
    UnfenceShard,
)
from objstore.metadata.state_machine.object_lock import has_object_lock
from objstore.metadata.state_machine.retired import drop_totals, release_all
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.errors import (
    BucketNotEmpty,
    IllegalVersioningConfiguration,
    InvalidBucketState,
    NoSuchBucket,
    OperationAborted,
)
from objstore.model.instant import Instant
from objstore.model.objects import Versioning

__all__ = [
    "advance_versioning",
    "check_fenced",
    "close_bucket",
    "drop_bucket",
    "drop_fenced_bucket",
    "fence_bucket",
    "open_bucket",
    "reopen_bucket",
    "set_versioning",
    "unfence_bucket",
    "versioning_rank",
]

DONE = Done()


def open_bucket(state: CatalogState, command: OpenShard) -> Done:
    """Create a bucket's record in a metadata partition. An existing record stays unchanged, even if DeleteBucket closed it."""
    if state.bucket(command.bucket_id) is None:
        state.add_bucket(command.bucket_id)
    return DONE


def close_bucket(state: CatalogState, command: CloseShard) -> Done:
    bucket = state.bucket(command.bucket_id)
    if bucket is None:
        raise NoSuchBucket
    usage = bucket.usage
    # The uploads of a closed bucket partition are left from an interrupted purge.
    _check_empty(bucket, spares_uploads=command.spares_uploads and bucket.is_open)
    release_all(state, bucket, command.at)
    if usage.uploads and type(command) is CloseShard:
        state.remove_uploads(bucket, command.at)
        usage.uploads = 0
        usage.part_bytes = 0
    bucket.is_open = False
    state.save_bucket(bucket)
    return DONE


def _check_empty(bucket: BucketPartition, *, spares_uploads: bool) -> None:
    usage = bucket.usage
    if usage.versions or usage.delete_markers or (usage.uploads and spares_uploads):
        raise BucketNotEmpty
    if bucket.snapshots:
        raise BucketNotEmpty(snapshots=len(bucket.snapshots))
    check_delivered(bucket)


def reopen_bucket(state: CatalogState, command: ReopenShard) -> Done:
    """Accept requests again in a bucket partition that DeleteBucket has closed. Does nothing if it is open or missing."""
    bucket = state.bucket(command.bucket_id)
    if bucket is not None and not bucket.is_open:
        bucket.is_open = True
        state.save_bucket(bucket)
    return DONE


def drop_bucket(state: CatalogState, command: DropShard) -> Done:
    bucket = state.bucket(command.bucket_id)
    if bucket is not None:
        if bucket.is_open:
            raise OperationAborted("the shard is not closed")
        _drop(state, bucket, command.at)
    return DONE


def _drop(state: CatalogState, bucket: BucketPartition, at: Instant) -> None:
    if bucket.usage.uploads:
        state.remove_uploads(bucket, at)
    drop_totals(state, bucket)
    state.drop_bucket(bucket)


def set_versioning(state: CatalogState, bucket: BucketPartition, command: SetVersioning) -> Done:
    """Enable or suspend versioning. A bucket can never return to the unversioned state (s3 rule 4.15.1)."""
    if command.versioning is Versioning.UNSET and bucket.versioning is not Versioning.UNSET:
        raise IllegalVersioningConfiguration
    if command.versioning is not Versioning.ENABLED and has_object_lock(bucket):
        raise InvalidBucketState
    bucket.versioning = command.versioning
    state.save_bucket(bucket)
    return DONE


def fence_bucket(state: CatalogState, bucket: BucketPartition, command: FenceShard) -> Done:
    _check_empty(bucket, spares_uploads=command.spares_uploads)
    if bucket.deletion not in {0, command.deletion}:
        raise OperationAborted(deletion=bucket.deletion)
    release_all(state, bucket, command.at)
    bucket.deletion = command.deletion
    state.save_bucket(bucket)
    return DONE


def unfence_bucket(state: CatalogState, bucket: BucketPartition, command: UnfenceShard) -> Done:
    """Unblock writes to a bucket partition, but only if the command's DeleteBucket attempt is the one that blocked them."""
    if bucket.deletion == command.deletion:
        bucket.deletion = 0
        state.save_bucket(bucket)
    return DONE


def drop_fenced_bucket(state: CatalogState, command: DropFencedShard) -> Done:
    bucket = state.bucket(command.bucket_id)
    if bucket is None:
        return DONE
    check_fenced(bucket, command.deletion)
    _drop(state, bucket, command.at)
    return DONE


def check_fenced(bucket: BucketPartition, deletion: int | None) -> None:
    """Raise `OperationAborted` unless a bucket partition is closed, or fenced by the attempt `deletion` (None for any)."""
    if bucket.is_open and (not bucket.deletion or deletion not in {None, bucket.deletion}):
        raise OperationAborted


def versioning_rank(generation: int, versioning: Versioning) -> tuple[int, bool]:
    """Return the sort key that orders versioning changes. In a tie, enabling beats suspending, because it loses no data."""
    return generation, versioning is Versioning.ENABLED


def advance_versioning(
    state: CatalogState, bucket: BucketPartition, command: AdvanceVersioning
) -> Done:
    """Set a bucket partition's versioning state, unless the partition has already applied a later versioning change.

    Changes are ordered by `command.generation`, and in a tie "enabled" beats "suspended". So all partitions of the bucket
    converge, in whatever order the commands arrive. A partition with object lock stores "suspended" as "enabled", which then
    outranks the suspension in the other partitions.
    """
    versioning = Versioning.ENABLED if has_object_lock(bucket) else command.versioning
    rank = versioning_rank(command.generation, versioning)
    if rank > versioning_rank(bucket.generation, bucket.versioning):
        bucket.generation, bucket.versioning = command.generation, versioning
        state.save_bucket(bucket)
    return DONE
