"""Rings built from the records of a control store: capacities, zones, removed nodes, and the report for operators."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace

import msgspec
import pytest

from objstore.cluster import ring_builder
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import (
    DRAINED,
    GATEWAY,
    REMOVED,
    STORAGE,
    WITNESS,
    list_nodes,
    record_node,
)
from objstore.cluster.stored_rings import (
    BALANCED_RING,
    DATA_RINGS,
    METADATA_RINGS,
    InvalidRing,
    newest_ring,
)
from objstore.jobs.healing.data_ring import DataRingJob
from objstore.placement import ONE_ZONE, assign
from objstore.placement.ring import pack_table
from objstore.replication import data_rings
from objstore.replication.data_rings import open_rings, wanted_ring
from objstore.replication.placement_report import placement_report
from objstore.replication.ring_publishing import publish_ring

TIB = 1 << 40


class Cluster:
    """Nodes with one drive each. The drive of node `n0` is `d0`."""

    def __init__(self, control):
        self.control = control
        self.count = 0

    async def add(self, zone=ONE_ZONE, size=TIB, role=STORAGE):
        number, self.count = self.count, self.count + 1
        record = DriveRecord(f"d{number}", "/mnt", node=f"n{number}")
        await self.control.put(DRIVES + record.drive_id, msgspec.json.encode(record))
        if size:
            await self.resize(number, size)
        await self.change(number, address=f"host{number}:1", zone=zone, roles=(role,))

    async def resize(self, number, size):
        capacity = DriveCapacity(f"d{number}", size, 1)
        await record_capacity(self.control, f"d{number}", capacity, is_count_complete=True)

    async def change(self, number, **fields):
        await record_node(
            self.control, f"n{number}", lambda r: msgspec.structs.replace(r, **fields)
        )

    async def rings(self):
        """Publish as the coordinator does, and return the data ring and the metadata ring."""
        await DataRingJob(self.control).work()
        listed = [record.address for record in (await list_nodes(self.control)).values()]
        await publish_ring(
            self.control,
            METADATA_RINGS,
            lambda newest: ring_builder.cluster_metadata_ring(self.control, newest, listed),
        )
        return [await newest_ring(self.control, kind) for kind in (DATA_RINGS, METADATA_RINGS)]

    async def report(self, **options):
        data, _ = await self.rings()
        return await placement_report(self.control, data, **options)


@pytest.fixture
def play(tmp_path, monkeypatch):
    monkeypatch.setattr(data_rings, "DATA_PARTITIONS", 256)

    def play(story, zones):
        async def run():
            async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
                cluster = Cluster(control)
                for zone in zones:
                    await cluster.add(ONE_ZONE if zone == "-" else zone)
                await story(cluster)

        asyncio.run(run())

    return play


def loads(ring):
    return {member.drive: load for member, load in zip(ring.members, ring.loads(), strict=True)}


def spreads(ring, slots=None):
    """Return the distinct patterns of slots per zone."""
    zones = (Counter(ring.members[at].zone for at in row[:slots]) for row in ring.rows())
    return {tuple(sorted(counts.values())) for counts in zones}


def test_an_upgrade_reweights_once_when_the_last_node_reports(play):
    async def story(cluster):
        for _ in range(4):
            await cluster.add(size=0)
        for number in range(3):
            await cluster.resize(number, 2 * TIB)
            assert (await cluster.rings())[0].version == 1
        assert "a drive on host3:1 has not reported" in (await cluster.report()).lines[0]
        await cluster.resize(3, TIB)
        data, metadata = await cluster.rings()
        assert (data.version, metadata.version) == (2, 1)
        assert loads(data)["d3"] in {109, 110}
        assert (await open_rings(cluster.control, ["d0", "d3"])).version == 2
        assert (await cluster.report()).lines == ("Usable capacity: 2.3 TiB of 7.0 TiB raw.",)

    play(story, "")


def test_fluctuating_sizes_cause_no_ring_but_a_grown_drive_does(play):
    async def story(cluster):
        for factor in (1, 0.8, 1.04, 0.9, 1.08, 0.85):
            await cluster.resize(0, int(factor * TIB))
            assert (await cluster.rings())[0].version == 1
        await cluster.resize(0, 2 * TIB)
        assert loads((await cluster.rings())[0])["d0"] == 256

    play(story, "-----")


@pytest.mark.parametrize(
    ("zones", "data_spread", "catalog_spread"),
    [
        ("aabb", {(1, 2)}, {(1, 2)}),
        ("aaaab", {(1, 2)}, {(1, 2)}),
        ("aabbc", {(1, 1, 1)}, {(1, 1, 1)}),
        ("ab--", {(1, 1, 1)}, {(1, 1, 1)}),
        ("aabbcc", {(2, 2, 2)}, {(1, 1, 1)}),
        ("aaaabbcc", {(2, 2, 2)}, {(1, 1, 1)}),
    ],
)
def test_both_rings_spread_over_the_zones(play, zones, data_spread, catalog_spread):
    async def story(cluster):
        data, metadata = await cluster.rings()
        assert (spreads(data), spreads(metadata)) == (data_spread, catalog_spread)

    play(story, zones)


def test_small_objects_use_all_nodes_and_zones_of_a_cluster_that_grew_to_erasure_coding(play):
    async def story(cluster):
        await cluster.rings()
        for zone in "bcc":
            await cluster.add(zone)
        data, _ = await cluster.rings()
        assert spreads(data, slots=3) == {(1, 1, 1)}
        copies = Counter(at for row in data.rows() for at in row[:3])
        assert min(copies[at] for at in range(6)) > 100

    play(story, "aab")


def test_a_new_zone_of_a_node_changes_both_rings(play):
    async def story(cluster):
        await cluster.rings()
        await cluster.change(3, zone="c")
        for ring in await cluster.rings():
            assert (ring.version, spreads(ring)) == (2, {(1, 1, 1)})
        assert (await open_rings(cluster.control, ())).zones["d3"] == "c"

    play(story, "aabb")


def test_remove_then_add_on_three_nodes(play):
    async def story(cluster):
        await cluster.rings()
        await cluster.change(2, out=REMOVED)
        data, metadata = await cluster.rings()
        assert loads(data) == {"d0": 256, "d1": 256, "d2": 0}
        assert loads(metadata) == {"d0": 256, "d1": 256}
        await cluster.control.put(BALANCED_RING, b"2")
        assert (await cluster.rings())[0].version == 2
        await cluster.add()
        for ring in await cluster.rings():
            assert loads(ring) == {"d0": 256, "d1": 256, "d3": 256}
        restarted = await open_rings(cluster.control, ["d0", "d1", "d2", "d3"])
        assert (restarted.version, restarted.leaving) == (3, {"d2"})
        await cluster.change(2, out="")
        for ring in await cluster.rings():
            assert set(loads(ring).values()) == {192}

    play(story, "---")


def test_a_removed_node_stays_a_member_until_its_data_has_moved(play):
    async def story(cluster):
        await cluster.rings()
        await cluster.change(2, out=REMOVED)
        await cluster.rings()
        await cluster.add()
        assert loads((await cluster.rings())[0])["d2"] == 0

    play(story, "---")


def test_a_removed_gateway_does_not_lower_the_number_of_catalog_replicas(play):
    async def story(cluster):
        await cluster.rings()
        await cluster.change(9, address="gateway:1", roles=(GATEWAY,), out=REMOVED)
        await cluster.change(2, out=DRAINED)
        assert (await cluster.rings())[1].width == 3

    play(story, "---")


def test_drain_on_four_nodes_moves_only_the_slots_of_that_node(play):
    async def story(cluster):
        before = await cluster.rings()
        await cluster.change(3, out=DRAINED)
        for old, new in zip(before, await cluster.rings(), strict=True):
            assert loads(new).get("d3", 0) == 0
            for partition in range(256):
                slots = zip(old.homes(partition), new.homes(partition), strict=True)
                assert all(was in {now, "d3"} for was, now in slots)

    play(story, "----")


def test_an_invalid_ring_fails_the_job_and_the_dry_run_but_not_a_start(play, monkeypatch):
    def on_one_drive(*arguments, **options):
        return replace(assign(*arguments, **options), table=pack_table([(0, 0, 0)] * 256))

    async def story(cluster):
        await cluster.rings()
        await cluster.add()
        monkeypatch.setattr(ring_builder, "assign", on_one_drive)
        with pytest.raises(InvalidRing, match="drive d0 occupies 3 slots"):
            await DataRingJob(cluster.control).work()
        rings = await open_rings(cluster.control, ())
        assert rings.version == 1
        with pytest.raises(InvalidRing):
            await wanted_ring(cluster.control, rings.current)

    play(story, "---")


@pytest.mark.parametrize(
    ("zones", "broken", "line"),
    [
        # Zones whose loss breaks: data, recent writes, the catalog, new writes.
        ("aabc", ("", "", "", ""), "stay readable without any one zone (a, b, c)"),
        ("aabb", ("", "ab", "ab", ""), "Without zone a or b, the catalog would lose its majority"),
        ("aab", ("", "a", "a", "a"), "Without zone a, the catalog would lose its majority"),
        ("aabbcc", ("", "abc", "", "abc"), "too few nodes would remain to store large objects"),
        ("aaabbc", ("a", "ab", "", "ab"), "Without zone a, some objects would be unreadable"),
        ("abcdef", ("", "", "", ""), "stay readable without any one zone"),
        ("ab-", ("", "", "", ""), "The default zone zone-1 contains host2:1"),
    ],
)
def test_the_report_names_the_zones_that_cannot_be_lost(play, zones, broken, line):
    async def story(cluster):
        report = await cluster.report()
        found = report.zones
        assert (
            tuple(map("".join, (found.data, found.recent_writes, found.catalog, found.new_writes)))
            == broken
        )
        assert line in "\n".join(report.lines)

    play(story, zones)


def test_a_witness_in_a_third_zone_keeps_the_catalog_readable(play):
    async def story(cluster):
        await cluster.add("c", size=0, role=WITNESS)
        zones = (await cluster.report()).zones
        assert zones.is_readable
        assert zones.new_writes == ("a", "b")

    play(story, "ab")


def test_the_report_considers_etcd_members_and_the_storage_class(play):
    async def story(cluster):
        report = await cluster.report(etcd_addresses=["host0:1", "host1:1", "host2:1"])
        assert (report.zones.etcd, report.zones.is_readable) == (("a",), False)
        assert (await cluster.report(is_reduced=True)).zones.data == ("a", "b", "c")

    play(story, "aabbcc")


def test_the_report_warns_if_a_small_zone_limits_the_capacity(play):
    async def story(cluster):
        report = await cluster.report()
        assert (report.capacity.usable_bytes, report.capacity.first_full) == (TIB, ("d4",))
        assert "Drives on host4:1 will be full when 60% of the raw capacity" in report.lines[1]

    play(story, "aabbc")
