"""Every page of a spread bucket equals the page of an unspread bucket with the same contents."""

from __future__ import annotations

import asyncio
import random

import pytest
from msgspec.structs import replace

from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.page_merge import CURRENT_PAGES, UPLOAD_PAGES, VERSION_PAGES, merged_page
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.sqlite import statements
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.state_machine.commands import OpenShard, SetVersioning
from objstore.model.objects import Versioning
from tests.kit.catalogues.commands import CommandKit, bucket_record

WHOLE, SPREAD, WIDE = (bucket_record(n, spread=spread) for n, spread in enumerate((1, 32, 256)))
PARTITIONS = partitions_of(SPREAD.bucket_id, SPREAD.spread)
NODES = [PARTITIONS[:1], PARTITIONS[1:8], PARTITIONS[8:20], PARTITIONS[20:]]
LISTINGS = {
    "list_current": (CURRENT_PAGES, b"", lambda page: page.next_after),
    "list_versions": (VERSION_PAGES, (b"", None), lambda page: page.next_marker),
    "list_uploads": (
        UPLOAD_PAGES,
        (b"", None),
        lambda page: page.last_marker if page.is_truncated else None,
    ),
}


def commands(draw):
    """Yield keys and commands. A run of keys in one partition and a key with many versions force follow-up requests."""
    kit = CommandKit(WHOLE.bucket_id)
    keys = sorted({bytes(draw.choices(b"ab/", k=draw.randint(1, 5))) for _ in range(120)})
    candidates = (b"c%d%s" % (number, b"/x" * (number % 2)) for number in range(1000))
    keys += [key for key in candidates if partition_of(SPREAD.bucket_id, 32, key) in NODES[0]]
    for key in [*keys, *draw.sample(keys, 30), *[b"ab"] * 40]:
        yield key, kit.put(key, b"")
    for key in draw.sample(keys, 20):
        yield key, kit.delete(key)
    for key in [*draw.choices(keys, k=90), *[b"ab"] * 20]:
        yield key, kit.create_upload(key)


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    path = tmp_path_factory.mktemp("pages") / "catalog.sqlite"

    async def fill():
        async with CatalogStore(path, on_fatal=lambda _error: None) as store:
            catalog, draw = SqlCatalog([store]), random.Random(7)
            history = list(commands(draw))
            for bucket in (WHOLE, SPREAD, WIDE):
                await catalog.submit_all(bucket, OpenShard, op_id=draw.randbytes(16), at=1)
                enabled = {"op_id": draw.randbytes(16), "at": 1, "versioning": Versioning.ENABLED}
                await catalog.submit_all(bucket, SetVersioning, **enabled)
                target = {"bucket_id": bucket.bucket_id}
                await asyncio.gather(
                    *(
                        catalog.submit(
                            bucket, key, replace(command, op_id=draw.randbytes(16), **target)
                        )
                        for key, command in history
                    )
                )

    asyncio.run(fill())
    return path


async def from_nodes(store, name, rounds, *, after, limit, **query):
    async def fetch(requests):
        rounds.append(requests)
        return [
            await getattr(SqlCatalog([store], among=NODES[one.source]), name)(
                SPREAD, after=one.after, limit=one.limit, **query
            )
            for one in requests
        ]

    return await merged_page(LISTINGS[name][0], [*map(len, NODES)], fetch, after, limit)


@pytest.mark.parametrize("name", LISTINGS)
@pytest.mark.parametrize("delimiter", [b"", b"/"])
def test_listing_of_a_multi_partition_bucket_equals_that_of_a_single_partition(
    path, name, delimiter
):
    _, start, end_of = LISTINGS[name]

    async def story():
        round_counts = set()
        async with CatalogStore(path, on_fatal=lambda _error: None) as store:
            read = getattr(SqlCatalog([store]), name)
            for limit in (0, 1, 2, 7, 25, 1000):
                for prefix in (b"", b"a", b"ab/", b"z"):
                    query, after = {"prefix": prefix, "delimiter": delimiter, "limit": limit}, start
                    while after is not None:
                        expected, rounds = await read(WHOLE, after=after, **query), []
                        assert await read(SPREAD, after=after, **query) == expected
                        assert limit < 7 or await read(WIDE, after=after, **query) == expected
                        merged = await from_nodes(store, name, rounds, after=after, **query)
                        assert merged == expected
                        round_counts.add(len(rounds))
                        after = end_of(expected)
        assert round_counts == {1, 2}

    asyncio.run(story())


def test_first_round_of_a_multi_node_listing_requests_less_than_120_percent_of_the_page_size(
    path,
):
    async def story():
        rounds = []
        async with CatalogStore(path, on_fatal=lambda _error: None) as store:
            query = {"prefix": b"", "delimiter": b"", "after": b"", "limit": 1000}
            await from_nodes(store, "list_current", rounds, **query)
        assert 1000 < sum(request.limit for request in rounds[0]) < 1200

    asyncio.run(story())


@pytest.mark.parametrize("shards", [1, statements.MERGED_PARTITIONS_MAX])
@pytest.mark.parametrize("name", [*LISTINGS, "list_versions_of_key"])
def test_multi_partition_listing_queries_need_no_sql_sort_step(path, name, shards):
    """A sort would read the whole bucket for every page."""
    connection = open_catalog_reader(path)
    query = "EXPLAIN QUERY PLAN " + getattr(statements, name)(shards)
    steps = [row[3] for row in connection.execute(query, (b"", 1, b"z", 1, *range(shards)))]
    connection.close()
    steps = [step for step in steps if "group_concat" not in step]  # the pieces of one record
    assert [step for step in steps if "TEMP B-TREE" in step or step.startswith("SCAN")] == []
