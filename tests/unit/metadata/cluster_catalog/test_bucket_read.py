"""The caller's quorum read check for reads of a spread bucket."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.cluster_catalog.bucket_read import BucketRead
from objstore.metadata.cluster_catalog.local_partitions import GATHER, Votes
from objstore.metadata.cluster_catalog.quorum_read import CONFIRM, Claim
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.state_machine.commands import OpenShard
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import PARTITIONS, make_small, open_nodes

CLAIMS = [Claim(0, 1, "a"), Claim(1, 1, "b")]
VOTERS = ("a", "b", "c")


@pytest.mark.parametrize(
    ("confirmed_by_b", "expected"),
    [([0, 1], ["a unchecked", "b unchecked"]), ([1], ["a checked", "b unchecked"])],
)
def test_read_is_repeated_with_the_leaders_own_quorum_check_if_no_majority_confirms_that_leader(
    confirmed_by_b, expected
):
    """In the second case, node b has promised partition 0 to a later leader."""

    def node(name, partition, confirmed):
        async def read(_arguments, claims):
            if not claims:
                return f"{name} checked", Votes({}, {})
            return f"{name} unchecked", Votes({partition: VOTERS}, {name: confirmed})

        return read

    read = BucketRead([node("a", 0, [0, 1]), node("b", 1, confirmed_by_b)], CLAIMS)
    assert asyncio.run(read.call({0: {}, 1: {}})) == expected


def test_listing_takes_one_rpc_per_node_including_the_quorum_check(tmp_path, monkeypatch):
    make_small(monkeypatch)
    bucket = bucket_record(spread=PARTITIONS)
    keys = [b"key-%02d" % number for number in range(30)]

    async def story():
        async with asyncio.timeout(300), open_nodes(tmp_path) as group:
            node, kit = group.nodes[0], CommandKit(bucket.bucket_id)
            catalog = node.catalog
            await catalog.submit_all(bucket, OpenShard, op_id=kit.next_id(), at=kit.at)
            await asyncio.gather(*(catalog.submit(bucket, key, kit.put(key)) for key in keys))
            links = [link for each in group.nodes for link in each.links.values()]
            while True:  # A leadership transfer or a lagging follower causes further calls.
                for link in links:
                    link.calls.clear()
                page = await catalog.list_current(
                    bucket, prefix=b"", delimiter=b"", after=b"", limit=100
                )
                assert [row[0] for row in page.rows] == keys
                calls = [
                    c for link in links for c in link.calls if c in {GATHER.name, CONFIRM.name}
                ]
                if calls in ([GATHER.name], [GATHER.name] * 2):
                    break
            states = await catalog.partition_states(bucket)
            assert sorted(state.partition for state in states) == [*range(PARTITIONS)]
            assert sum(state.usage.objects for state in states) == len(keys)

            # A node checks for itself where the caller expects another leader than the real one.
            partitions = partitions_of(bucket.bucket_id, bucket.spread)
            node = next(each for each in group.nodes if each.host.is_serving(partitions[0]))
            led = [partition for partition in partitions if node.host.is_serving(partition)]
            outdated = [Claim(partition, 0, node.replica) for partition in partitions]
            _, votes = await node.catalog._local_partitions.gather(
                "usage", led, {"bucket": bucket}, outdated
            )
            assert votes == Votes({}, {node.replica: []})

    asyncio.run(story())
