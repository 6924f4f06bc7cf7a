"""Key partitioning, which must be the same in every process and release."""

from __future__ import annotations

from collections import Counter

from objstore.metadata.partitioning import PARTITIONS_COUNT, partition_of, partitions_of
from tests.kit.catalogues.commands import bucket_record

BUCKET_ID = bucket_record().bucket_id
KNOWN = [171, 171, 107]


def test_key_to_partition_mapping_matches_recorded_values():
    """A change of the function would lose every stored key."""
    assert partitions_of(BUCKET_ID, 1) == (partition_of(BUCKET_ID, 1, b"any"),)
    assert [partition_of(BUCKET_ID, 16, key) for key in (b"a", b"b", b"c")] == KNOWN


def test_partition_list_of_a_bucket_has_no_duplicates():
    """A partition that held two slots of a bucket would list its keys twice."""
    for spread in (1, 2, 16, PARTITIONS_COUNT):
        assert len(set(partitions_of(BUCKET_ID, spread))) == spread


def test_keys_spread_evenly_over_the_partitions_of_their_bucket():
    """One node must not limit a bucket's throughput."""
    count = Counter(partition_of(BUCKET_ID, 16, b"%d" % number) for number in range(16_000))
    assert set(count) == set(partitions_of(BUCKET_ID, 16))
    assert max(count.values()) < 1_150
