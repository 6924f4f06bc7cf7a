"""Which drives hold the catalogue of a cluster."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

from objstore.cluster.nodes import list_nodes
from objstore.cluster.ring_builder import migrated_metadata_ring, ring_of_nodes
from objstore.cluster.stored_rings import METADATA_RINGS, read_rings
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED, FOUNDERS
from objstore.node_management.local.catalog import publisher, startup_step
from objstore.placement import Member, assign
from tests.unit.node_management.conftest import add_node, addresses


def members(*nodes):
    return tuple(Member(f"d{number}", node, "zone") for number, node in enumerate(nodes))


def test_a_catalogue_begins_when_three_nodes_are_there():
    """With one or two it would have to be copied at once, and would be lost with the first until then."""
    assert ring_of_nodes(None, members("a", "a", "a", "b"), nodes_min=3) is None
    ring = ring_of_nodes(None, members("a", "a", "b", "c"), nodes_min=3)
    homes = {member.drive: member.node for member in ring.members}
    for partition in range(ring.partitions_count):
        assert len({homes[drive] for drive in ring.homes(partition)}) == 3
    assert ring_of_nodes(ring, members("a", "a", "b", "c"), nodes_min=3) is None


def test_a_new_node_gets_its_share():
    """A ring changes when drives come or go for good, and moves no more than it has to."""
    before = ring_of_nodes(None, members("a", "b", "c"), nodes_min=3)
    after = ring_of_nodes(before, members("a", "b", "c", "d"), nodes_min=3)
    assert after.version == 2
    held = Counter(
        drive for number in range(after.partitions_count) for drive in after.homes(number)
    )
    assert max(held.values()) - min(held.values()) <= 1


def test_a_node_that_is_drained_gives_its_part_away_if_enough_are_left():
    """With two left there is nobody to give it to."""
    four, three = members("a", "b", "c", "d"), members("a", "b", "c")
    before = ring_of_nodes(None, four, nodes_min=3)
    after = ring_of_nodes(before, four, nodes_min=3, out={"d"})
    assert [member.node for member in after.members] == ["a", "b", "c"]
    assert ring_of_nodes(after, three, nodes_min=3, out={"a"}) is None


def test_a_node_of_a_new_cluster_names_the_nodes_that_it_waits_for(play):
    async def scenario(control):
        *present, late = (await list_nodes(control)).values()
        peers = [SimpleNamespace(address=address) for address in (late.address, "unseen:9100")]
        assert "for unseen:9100 to create" in await startup_step(control, None, peers)
        await publisher(lambda: addresses(3))(control)
        ring = (await read_rings(control, METADATA_RINGS))[1]
        for record in present:
            await control.put(FOUNDERS + record.node_id, b"1")
        assert f"for {late.address} to create" in await startup_step(control, ring, peers)
        await control.put(FOUNDED, b"1")
        assert "for the coordinator" in await startup_step(control, ring, peers)

    play(scenario, 3)


def test_a_store_of_one_machine_goes_on_where_it_is():
    """Its replicas are where they were, on a node that has a name now; the next ring spreads them."""
    alone = tuple(Member(f"d{number}", f"site/d{number}", "zone-1") for number in range(4))
    before = assign(alone, None, partitions_count=256, width=3, version=7)
    first = migrated_metadata_ring(before, "", "a")
    assert first.version == 7
    assert [first.homes(p) for p in range(256)] == [before.homes(p) for p in range(256)]
    assert {member.node for member in first.members} == {"a"}
    after = ring_of_nodes(first, members("a", "a", "a", "a", "b", "c"), nodes_min=3)
    assert all(len(set(after.homes(p)) & set(first.homes(p))) == 1 for p in range(256))
    assert migrated_metadata_ring(None, "d0", "a").homes(0) == ("d0",)


def test_no_other_ring_follows_before_the_first_one_has_its_replicas(play):
    """A node that founds by the second one would not know who votes beside it."""

    async def scenario(control):
        publish = publisher(lambda: addresses(3))
        await publish(control)
        await add_node(control, 3)
        await publish(control)
        assert list(await read_rings(control, METADATA_RINGS)) == [1]
        await control.put(FOUNDED, b"1")
        await publish(control)
        assert list(await read_rings(control, METADATA_RINGS)) == [1, 2]

    play(scenario, 3)
