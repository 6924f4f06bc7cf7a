"""Merging replica images that show different steps of a bucket operation."""

from __future__ import annotations

from contextlib import closing

from objstore.backup.catalog.merged_copy import CatalogCopy
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.partition_rows import Slice
from tests.kit.catalogues.commands import bucket_record

BUCKET = bucket_record(spread=2)
PARTITIONS = partitions_of(BUCKET.bucket_id, BUCKET.spread)


def bucket_partition(versioning, *, is_open=1):
    return Slice("shards", BUCKET.bucket_id, [(is_open, versioning, 0, 0, 0, 0, 0, 0)])


def merged(path, *images, unfinished=()):
    """Return the buckets that are kept, and the state of their partitions."""
    with closing(CatalogCopy(path)) as catalog:
        for partition, slices in zip(PARTITIONS, images, strict=True):
            catalog.begin(partition)
            catalog.add(partition, slices)
            catalog.install(partition)
        catalog.begin(PARTITIONS[0])
        catalog.add(PARTITIONS[0], unfinished)
        kept = catalog.keep_buckets([BUCKET])
        catalog.finish(lambda extent: extent)
    with closing(open_catalog_reader(path)) as connection:
        return kept, connection.execute("SELECT is_open, versioning FROM shards").fetchall()


def test_partitions_are_unfenced_and_take_the_latest_versioning_state(tmp_path):
    fenced = bucket_partition("Enabled/9", is_open=-7)
    kept, rows = merged(tmp_path / "catalog", [fenced], [bucket_partition("Suspended/10")])
    assert (kept, rows) == ({BUCKET.bucket_id}, [(1, "Suspended/10")] * 2)


def test_a_bucket_that_lacks_a_partition_is_removed(tmp_path):
    assert merged(tmp_path / "catalog", [bucket_partition("Enabled/1")], []) == (set(), [])


def test_an_unfinished_image_leaves_the_previous_one(tmp_path):
    old, new = [bucket_partition("Enabled/1")], [bucket_partition("Suspended/2")]
    _, rows = merged(tmp_path / "catalog", old, old, unfinished=new)
    assert rows == [(1, "Enabled/1")] * 2
