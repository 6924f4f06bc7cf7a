"""Commands that remove rows in batches, where a single older command would remove any number in one transaction. Pure.

A bucket without objects can still have open uploads, tombstones, a change log and the stored results of completed uploads.
Each batch leaves a consistent bucket partition, because a concurrent, failed DeleteBucket can reopen a closed one.
"""

from __future__ import annotations

from typing import Final

from objstore.metadata.state_machine.bucket_partitions import check_fenced
from objstore.metadata.state_machine.changes import trim_log
from objstore.metadata.state_machine.commands import Purged, PurgeShard, PurgeTombstones
from objstore.metadata.state_machine.due import UPLOAD
from objstore.metadata.state_machine.retired import drop_totals
from objstore.metadata.state_machine.state import BucketPartition, CatalogState
from objstore.model.instant import Instant

__all__ = ["PURGED_ROWS_MAX", "purge_bucket", "purge_tombstones"]

PURGED_ROWS_MAX: Final = 500
"""The rows that one command removes; the parts of its last upload can exceed that. All replicas must use the same value."""
_ANY_TIME: Final = Instant(2**63 - 1)


def purge_bucket(state: CatalogState, command: PurgeShard) -> Purged:
    bucket = state.bucket(command.bucket_id)
    if bucket is None:
        return Purged(is_complete=True)
    check_fenced(bucket, command.deletion)
    bucket.is_open, bucket.deletion = False, 0
    state.save_bucket(bucket)
    if (
        _abort_uploads(state, bucket, command.at)
        or _remove_tombstones(state, bucket)
        or _remove_changes(state, bucket)
        or state.remove_finished(bucket, PURGED_ROWS_MAX) == PURGED_ROWS_MAX
    ):
        return Purged(is_complete=False)
    drop_totals(state, bucket)
    state.drop_bucket(bucket)
    return Purged(is_complete=True)


def purge_tombstones(state: CatalogState, command: PurgeTombstones) -> Purged:
    bucket = state.bucket(command.bucket_id)
    if bucket is None or bucket.settings is None or bucket.settings.revision >= command.revision:
        return Purged(is_complete=True)
    return Purged(is_complete=not _remove_tombstones(state, bucket))


def _abort_uploads(state: CatalogState, bucket: BucketPartition, at: Instant) -> bool:
    """Like the two functions below, return whether the batch was full."""
    rows = 0
    for key, upload_id in state.scan_uploads(bucket, (b"", ""), PURGED_ROWS_MAX):
        parts = state.part_heads(bucket, upload_id)
        state.remove_parts(bucket, upload_id, numbers=None, since=at)
        state.remove_upload(bucket, key, upload_id)
        state.remove_due(bucket, key, UPLOAD, upload_id)
        bucket.usage.uploads -= 1
        bucket.usage.part_bytes = max(0, bucket.usage.part_bytes - sum(one.size for one in parts))
        rows += 1 + len(parts)
        if rows >= PURGED_ROWS_MAX:
            return True
    return False


def _remove_tombstones(state: CatalogState, bucket: BucketPartition) -> bool:
    rows = state.due_tombstones(bucket, _ANY_TIME, PURGED_ROWS_MAX)
    for row in rows:
        state.remove_tombstone(bucket, row.key, row.version_id)
    return len(rows) == PURGED_ROWS_MAX


def _remove_changes(state: CatalogState, bucket: BucketPartition) -> bool:
    """A rest that is smaller than a batch is removed with the bucket partition."""
    log = bucket.log
    if log is None or log.end - log.state.trimmed < PURGED_ROWS_MAX:
        return False
    trim_log(state, bucket, log, log.state.trimmed + PURGED_ROWS_MAX)
    return True
