"""Key partitioning: maps an object key to its partition of the metadata ring. Pure.

The hash space is divided into `PARTITIONS_COUNT` equal ranges, fixed when the cluster is created. Each range is a partition. A
bucket uses `BucketRecord.spread` partitions (a power of two), called its slots, and the hash of an object key selects one of
them. The slots are evenly spaced around the ring, starting at the hash of the bucket ID, so no two slots of a bucket share a
partition. Hashes are xxh3-64, never Python's `hash`, which differs between processes.
"""

from __future__ import annotations

from typing import Final

import xxhash

from objstore.model.errors import check
from objstore.model.names import BucketId, ObjectKey, PartitionId
from objstore.model.restore_window import object_key_of

__all__ = [
    "CLUSTER_SPREAD",
    "PARTITIONS_COUNT",
    "STANDALONE_SPREAD",
    "partition_of",
    "partitions_of",
]

PARTITIONS_COUNT: Final = 256
STANDALONE_SPREAD: Final = 1
CLUSTER_SPREAD: Final = 32
"""The number of partitions over which a cluster spreads the keys of a new bucket.

Fewer partitions balance worse: with 16, one node in a six-node cluster can hold 1.75 times its fair share of a bucket. More
partitions make listings, CreateBucket and DeleteBucket proportionally slower.
"""


def partition_of(bucket_id: BucketId, spread: int, key: ObjectKey) -> PartitionId:
    """Return the partition that holds a key of a bucket."""
    position = xxhash.xxh3_64_intdigest(bucket_id)
    if spread > 1:
        slot = xxhash.xxh3_64_intdigest(object_key_of(key)) & (spread - 1)
        position += slot * (PARTITIONS_COUNT // spread)
    return PartitionId(position % PARTITIONS_COUNT)


def partitions_of(bucket_id: BucketId, spread: int) -> tuple[PartitionId, ...]:
    """Return all partitions that hold keys of a bucket, in the order in which key hashes select them."""
    check(
        0 < spread <= PARTITIONS_COUNT and spread & (spread - 1) == 0,
        "the spread of a bucket is a power of two",
    )
    first = xxhash.xxh3_64_intdigest(bucket_id) % PARTITIONS_COUNT
    slots = range(first, first + PARTITIONS_COUNT, PARTITIONS_COUNT // spread)
    return tuple([PartitionId(slot % PARTITIONS_COUNT) for slot in slots])
