"""The choice of an erasure code for a goal, and when a cluster chooses it again."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace as replace_in
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import BUCKETS, CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import NEW_CLUSTER_KEY, FeatureGate
from objstore.cluster.nodes import ABSENT, DRAINED, REMOVED, STORAGE, record_node
from objstore.model.errors import UpgradeIncomplete
from objstore.model.objects import Scheme
from objstore.placement import Member, Ring, sort_members
from objstore.replication import erasure_code_choice as layouts
from objstore.replication.data_rings import RingChange, open_rings, update_ring, wanted_ring
from objstore.replication.erasure_code_choice import choose_layout, coded_ring
from objstore.replication.erasure_code_goals import founding_item
from objstore.replication.scheme import describe_ring, schemes_of

SAMPLE = Path(__file__).parents[2] / "samples" / "ring-v4.bin"
COPIES = Scheme(1, 2)


@pytest.fixture(autouse=True)
def few_partitions(monkeypatch):
    monkeypatch.setattr(layouts, "DATA_PARTITIONS", 64)
    monkeypatch.setattr("objstore.replication.data_rings.DATA_PARTITIONS", 64)


def members_of(drives, zones="", weights=()):
    return sort_members(
        Member(f"n{n}d{d}", f"n{n}", zones[n] if zones else "z", weights[n] if weights else 1)
        for n, count in enumerate(drives)
        for d in range(count)
    )


def ring_of(members, goal="node+drive"):
    return coded_ring(None, members, goal, choose_layout(members, goal))


@pytest.mark.parametrize(
    ("drives", "node_and_drive", "node"),
    [
        ([4] * 3, (5, 4), (4, 2)),
        ([4] * 4, (8, 4), (6, 2)),
        ([4] * 5, (7, 3), (8, 2)),
        ([12] * 4, (8, 4), (6, 2)),
        ([2] * 4, (5, 3), (6, 2)),
        ([1] * 3, (1, 2), (2, 1)),
        ([1] * 4, (2, 2), (3, 1)),
        ([1] * 5, (3, 2), (4, 1)),
    ],
)
def test_equal_nodes_get_the_codes_of_the_manual(drives, node_and_drive, node):
    members = members_of(drives)
    assert choose_layout(members, "node+drive").code == Scheme(*node_and_drive)
    assert choose_layout(members, "node").code == Scheme(*node)


def test_two_nodes_have_no_layout():
    assert choose_layout(members_of([8, 8]), "node") is None


def test_a_small_node_gets_fewer_shards_of_each_block():
    """With 8+4 it would hold a quarter of all data, and be full first."""
    ring = ring_of(members_of([4] * 4, weights=[3, 3, 3, 1]))
    assert schemes_of(ring).large == Scheme(6, 4)


@pytest.mark.parametrize("zones", ["aabc", "aabb", "aabbc", "aaabb"])
def test_every_scheme_survives_the_loss_of_a_zone(zones):
    ring = ring_of(members_of([4] * len(zones), zones))
    for scheme in schemes_of(ring)[:3]:
        for row in ring.table_for(scheme.width).rows():
            in_zone = Counter(ring.members[at].zone for at in row[: scheme.width])
            assert max(in_zone.values()) <= scheme.m


def test_the_description_says_that_two_nodes_are_not_survived():
    text = describe_ring(ring_of(members_of([4] * 4)), "nodes")
    assert text.startswith("8+4 erasure coding")
    assert text.endswith("any one node and then 1 further drive, but not of two nodes")


def test_the_stored_sample_of_a_ring_with_a_goal_decodes():
    ring = Ring.decode(SAMPLE.read_bytes())
    assert (ring.goal, ring.width, ring.wide.width) == ("node+drive", 4, 12)
    assert schemes_of(ring)[:4] == (COPIES, Scheme(2, 2), Scheme(8, 4), Scheme(3, 1))
    assert ring.encode() == SAMPLE.read_bytes()
    assert replace_in(ring, goal="", parity=0, wide_table=b"").encode()[0] == 1


class Cluster:
    """The control store of a cluster whose nodes register one after the other."""

    def __init__(self, control):
        self.control = control

    async def found(self, founders, choice="auto"):
        items = {CLUSTER_KEY: b"id", NEW_CLUSTER_KEY: b"", **founding_item(choice, founders)}
        for key, value in items.items():
            await self.control.put(key, value)

    async def join(self, *nodes, drives=4, level=4):
        for node in nodes:
            await self.change(node, address=f"{node}:1", roles=(STORAGE,), level=level)
            for drive in (f"{node}{number}" for number in range(drives)):
                record = DriveRecord(drive, f"/{drive}", node=node)
                await self.control.put(DRIVES + drive, msgspec.json.encode(record))
            rings = await self.rings()
        return rings

    async def change(self, node, **fields):
        await record_node(self.control, node, lambda record: replace(record, **fields))

    async def rings(self):
        return await open_rings(self.control, ())

    async def create_bucket(self):
        await self.control.put(BUCKETS + "box", b"")


@pytest.fixture
def run(tmp_path):
    async def main(story):
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await story(Cluster(control))

    return lambda story: asyncio.run(main(story))


def moved_share(before, after):
    pairs = [
        pair
        for partition in range(before.partitions_count)
        for pair in zip(before.homes(partition), after.homes(partition), strict=True)
    ]
    return sum(old != new for old, new in pairs) / len(pairs)


def test_a_late_founder_widens_the_code_and_later_nodes_and_drives_do_not(run):
    async def story(cluster):
        await cluster.found(4)
        assert (await cluster.join(*"abc")).scheme == Scheme(5, 4)
        await cluster.create_bucket()
        founded = await cluster.join("d")
        assert founded.scheme == Scheme(8, 4)
        grown = await cluster.join("e")
        assert grown.schemes == founded.schemes
        for table in (lambda ring: ring, lambda ring: ring.wide):
            assert moved_share(table(founded.current), table(grown.current)) < 0.25
        assert (await cluster.join(*"fa", drives=6)).schemes == founded.schemes
        await update_ring(cluster.control, "node+drive")
        assert (await cluster.rings()).scheme == Scheme(6, 3)

    run(story)


@pytest.mark.parametrize(
    ("nodes", "drives", "choice", "scheme"),
    [
        ("abcd", 1, "auto", COPIES),
        ("abcdef", 4, "auto", Scheme(4, 2)),
        ("abcd", 4, "two-nodes", COPIES),
        ("abcd", 1, "node+drive", Scheme(2, 2)),
        ("abcd", 4, "node", Scheme(6, 2)),
    ],
)
def test_the_initial_choice_decides_the_scheme(run, nodes, drives, choice, scheme):
    async def story(cluster):
        await cluster.found(len(nodes), choice)
        assert (await cluster.join(*nodes, drives=drives)).scheme == scheme

    run(story)


def test_a_cluster_with_an_older_node_keeps_copies_until_it_is_upgraded_and_asked(run):
    async def story(cluster):
        await cluster.found(4)
        await cluster.join("a", level=3)
        await cluster.join(*"bcd")
        await cluster.create_bucket()
        with pytest.raises(UpgradeIncomplete):
            await update_ring(cluster.control, "node+drive")
        await cluster.change("a", level=4)
        before = await cluster.rings()
        assert before.scheme == COPIES
        planned = await wanted_ring(cluster.control, before.current, RingChange(goal="node+drive"))
        assert await FeatureGate(cluster.control).level() == 1
        await update_ring(cluster.control, "node+drive")
        after = await cluster.rings()
        assert (after.current, after.scheme) == (planned, Scheme(8, 4))
        assert await FeatureGate(cluster.control).level() == 4
        # Small objects stay where they are.
        assert [row[:3] for row in after.current.rows()] == before.current.rows()

    run(story)


@pytest.mark.parametrize(
    ("out", "scheme"), [(ABSENT, Scheme(8, 4)), (REMOVED, Scheme(8, 4)), (DRAINED, Scheme(5, 4))]
)
def test_only_a_planned_shrink_rewrites_data_to_keep_the_goal(run, out, scheme):
    async def story(cluster):
        await cluster.found(4)
        await cluster.join(*"abcd")
        await cluster.create_bucket()
        await cluster.change("d", out=out)
        shrunk = await cluster.rings()
        assert shrunk.scheme == scheme
        assert (await cluster.rings()).version == shrunk.version
        grown = await cluster.join("e")
        assert grown.scheme == scheme
        # The new node gets its share of the copies too.
        held = Counter(
            grown.current.members[at].node for row in grown.current.rows() for at in row[:3]
        )
        assert held["e"] == 64 * 3 // 4

    run(story)


def test_a_goal_outlasts_a_time_with_two_nodes(run):
    async def story(cluster):
        await cluster.found(3)
        await cluster.join(*"abc")
        await cluster.create_bucket()
        await cluster.change("c", out=REMOVED)
        assert (await cluster.rings()).scheme == Scheme(1, 1)
        assert (await cluster.join("d")).scheme == Scheme(5, 4)

    run(story)
