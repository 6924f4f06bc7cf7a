"""Commands on a bucket partition: creation, deletion and versioning. Pure.

A bucket in one partition is deleted by close and drop. A bucket that is spread over several partitions uses fences with a
deletion ID, because its partitions have to agree (`objstore.service.spread_deletion`).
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
from objstore.model.objects import Versioning

__all__ = [
    "advance_versioning",
    "close_shard",
    "drop_fenced_shard",
    "drop_shard",
    "fence_shard",
    "open_shard",
    "reopen_shard",
    "set_versioning",
    "unfence_shard",
    "versioning_rank",
]

DONE = Done()


def open_shard(state: CatalogState, command: OpenShard) -> Done:
    """Create a bucket partition. An existing one is left unchanged, even if it is closed."""
    if state.shard(command.bucket_id) is None:
        state.add_shard(command.bucket_id)
    return DONE


def close_shard(state: CatalogState, command: CloseShard) -> Done:
    """Close an empty bucket partition to writes, and abort its open uploads."""
    shard = state.shard(command.bucket_id)
    if shard is None:
        raise NoSuchBucket
    usage = shard.usage
    if usage.versions or usage.delete_markers or (usage.uploads and command.spares_uploads):
        raise BucketNotEmpty
    check_delivered(shard)
    release_all(state, shard, command.at)
    if usage.uploads:
        state.remove_uploads(shard, command.at)
        usage.uploads = 0
        usage.part_bytes = 0
    shard.is_open = False
    state.save_shard(shard)
    return DONE


def reopen_shard(state: CatalogState, command: ReopenShard) -> Done:
    """Reopen a closed bucket partition. Does nothing if it is open or does not exist."""
    shard = state.shard(command.bucket_id)
    if shard is not None and not shard.is_open:
        shard.is_open = True
        state.save_shard(shard)
    return DONE


def drop_shard(state: CatalogState, command: DropShard) -> Done:
    """Remove a closed bucket partition. Does nothing if it does not exist."""
    shard = state.shard(command.bucket_id)
    if shard is not None:
        if shard.is_open:
            raise OperationAborted("the shard is not closed")
        drop_totals(state, shard)
        state.drop_shard(shard)
    return DONE


def set_versioning(state: CatalogState, shard: BucketPartition, command: SetVersioning) -> Done:
    """Enable or suspend versioning. A bucket can never return to the unversioned state (s3 rule 4.15.1)."""
    if command.versioning is Versioning.UNSET and shard.versioning is not Versioning.UNSET:
        raise IllegalVersioningConfiguration
    if command.versioning is not Versioning.ENABLED and has_object_lock(shard):
        raise InvalidBucketState
    shard.versioning = command.versioning
    state.save_shard(shard)
    return DONE


def fence_shard(state: CatalogState, shard: BucketPartition, command: FenceShard) -> Done:
    """Fence an empty bucket partition for one DeleteBucket attempt."""
    usage = shard.usage
    if usage.versions or usage.delete_markers or (usage.uploads and command.spares_uploads):
        raise BucketNotEmpty
    check_delivered(shard)
    if shard.deletion not in {0, command.deletion}:
        raise OperationAborted(deletion=shard.deletion)
    release_all(state, shard, command.at)
    shard.deletion = command.deletion
    state.save_shard(shard)
    return DONE


def unfence_shard(state: CatalogState, shard: BucketPartition, command: UnfenceShard) -> Done:
    """Remove the fence of one DeleteBucket attempt. Another attempt's fence stays."""
    if shard.deletion == command.deletion:
        shard.deletion = 0
        state.save_shard(shard)
    return DONE


def drop_fenced_shard(state: CatalogState, command: DropFencedShard) -> Done:
    """Remove a fenced bucket partition. Repeating this changes nothing."""
    shard = state.shard(command.bucket_id)
    if shard is None:
        return DONE
    if not shard.deletion or command.deletion not in {None, shard.deletion}:
        raise OperationAborted
    if shard.usage.uploads:
        state.remove_uploads(shard, command.at)
    drop_totals(state, shard)
    state.drop_shard(shard)
    return DONE


def versioning_rank(generation: int, versioning: Versioning) -> tuple[int, bool]:
    """Return the sort key of a versioning change. Of two concurrent changes, enabling wins because it loses no data."""
    return generation, versioning is Versioning.ENABLED


def advance_versioning(
    state: CatalogState, shard: BucketPartition, command: AdvanceVersioning
) -> Done:
    """Keep the later of two versioning states, so that all partitions converge whatever the order of arrival.

    Under object lock, versioning stays enabled. That state then outranks the suspension in the other partitions.
    """
    versioning = Versioning.ENABLED if has_object_lock(shard) else command.versioning
    wanted = versioning_rank(command.generation, versioning)
    if wanted > versioning_rank(shard.generation, shard.versioning):
        shard.generation, shard.versioning = command.generation, versioning
        state.save_shard(shard)
    return DONE
