"""The encoding of the columns `is_open` and `versioning` of a bucket partition.

The columns of a table are part of the replica image format, which older nodes must read during a rolling upgrade. The extra state
of a multi-partition bucket is therefore encoded in two existing columns instead of new ones. Single-partition buckets never use
the extra values.

    is_open      1 open (in use), 0 closed for deletion, -N open, but the DeleteBucket attempt with ID N blocks writes
    versioning   the versioning state, followed by "/N" if N, the counter that orders versioning changes, is 1 or more
"""

from __future__ import annotations

from functools import lru_cache

from objstore.metadata.state_machine.state import BucketPartition
from objstore.model.objects import Versioning

__all__ = ["deletion_in", "state_columns", "versioning_in"]


def state_columns(bucket: BucketPartition) -> tuple[int, str]:
    text = bucket.versioning.value
    return (
        -bucket.deletion if bucket.deletion else int(bucket.is_open),
        f"{text}/{bucket.generation}" if bucket.generation else text,
    )


def deletion_in(is_open: int) -> int:
    """Decode the `is_open` column: return the ID of the DeleteBucket attempt that blocks writes to the bucket, or 0 for none."""
    return max(0, -is_open)


@lru_cache(maxsize=64)
def versioning_in(text: str) -> tuple[Versioning, int]:
    """Decode the `versioning` column into the versioning state and the counter that orders its changes."""
    state, _, generation = text.partition("/")
    return Versioning(state), int(generation or 0)
