"""The verdicts on the loss of one more node: they never promise more than the cluster survives."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import DRAINED, REMOVED, NodeRecord, record_node
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import BALANCED_RING, METADATA_RINGS, newest_ring
from objstore.health.fault_tolerance import ToleranceHandler
from objstore.health.layout_change_drawbacks import Rings
from objstore.health.node_loss_verdict import SAFETY, Redundancy, RedundancyHandler, line_of
from objstore.health.voter_survey import ClusterSurvey
from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.metadata.cluster_catalog.replication_status import Holders, ReplicationStatus
from objstore.model.errors import InvalidArgument, Unavailable
from objstore.model.objects import Extent, Misplaced, Scheme
from objstore.node_management.changes.risks import change_warnings, require_catalog_quorum
from objstore.placement import Member, Ring
from objstore.replication import data_rings
from objstore.replication import erasure_code_choice as layouts
from objstore.replication.data_rings import open_rings, read_rings, update_ring
from objstore.replication.locations import located
from objstore.replication.ring_publishing import publish_ring
from objstore.storage.drive import DriveUsage
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.router_client import RouterClient, router_with
from tests.unit.node_management.conftest import add_node, addresses

ANY_ONE = "Any one machine can be lost."


class Room:
    """A drive in service."""

    def __init__(self, free_bytes=100, drive_id="drive"):
        self._free_bytes, self.drive_id = free_bytes, drive_id

    async def usage(self):
        return DriveUsage(1_000, self._free_bytes, 10, 0, 0, 0)


async def no_etcd_missing():
    return ()


class Cluster:
    """The handlers of node n0, which leads every partition. Tests change what the other nodes and the catalog report."""

    def __init__(self, control, nodes_count, *, is_reduced=False):
        self.control, self.node_id, self.queue, self.lagging = control, "n0", [], {}
        self.electorate = [f"n{number}" for number in range(nodes_count)]
        self.drives = {f"d{number}": Room() for number in range(nodes_count)}
        self.cut = dict.fromkeys(self.electorate, ())
        survey = ClusterSurvey(control, self, self, [], self.etcd_members)
        self.tolerance = ToleranceHandler(
            control=control,
            drives=self.drives,
            survey=survey.run,
            domain="nodes",
            is_reduced=is_reduced,
        )
        self.verdicts = RedundancyHandler(self.tolerance, no_etcd_missing)

    async def collect(self):
        build = partial(cluster_metadata_ring, self.control, listed=addresses(len(self.cut)))
        if (ring := await newest_ring(self.control, METADATA_RINGS)) is None:
            (ring,) = (await publish_ring(self.control, METADATA_RINGS, build)).values()
        homes = {p: ring.homes(p) for p in range(ring.partitions_count)}
        led = {p: Holders(on, on[self.lagging.get(p, 0) :]) for p, on in homes.items()}
        return {
            node: ReplicationStatus((f"d{node[1:]}",), led if node == "n0" else {}, down)
            for node, down in self.cut.items()
        }

    async def etcd_members(self):
        return {}

    async def repairs(self, *, limit):
        return [(0, SimpleNamespace(extent=extent)) for extent in self.queue[:limit]]

    async def add_drives(self, count, goal):
        """Give each node more drives, which hold no catalog replicas, and convert the data."""
        await self.collect()
        for node in self.electorate:
            for drive in (f"{node}.{number}" for number in range(count)):
                await self.control.put(
                    DRIVES + drive, msgspec.json.encode(DriveRecord(drive, "/d", node=node))
                )
                self.drives[drive] = Room()
        await update_ring(self.control, goal)
        return await self.balance()

    async def balance(self):
        rings = await read_rings(self.control)
        await self.control.put(BALANCED_RING, b"%d" % rings.version)
        return rings

    def lose(self, drive):
        self.drives[drive] = OfflineDrive(drive, "broken")

    async def verdict(self):
        return line_of(await self.verdicts.redundancy()), await self.verdicts.next_loss()


@pytest.fixture(autouse=True)
def _few_partitions(monkeypatch):
    for builder in (data_rings, layouts):
        monkeypatch.setattr(builder, "DATA_PARTITIONS", 64)


def test_a_lagging_replica_lowers_the_share_of_the_catalog(play):
    """An older node calls each leader for its own part, and adds that up."""

    async def scenario(control):
        cluster = Cluster(control, 3)
        node = RouterClient(router_with(cluster.verdicts.register))
        assert await node.call("catalogue.surviving", deadline_s=1) == b"256"
        cluster.lagging = dict.fromkeys(range(64), 1)
        assert (await SAFETY.call(node, None)).catalogue == 0.75
        assert await node.call("catalogue.surviving", deadline_s=1) == b"192"

    play(scenario, 3)


@pytest.mark.parametrize(
    ("nodes_count", "words", "cost"),
    [
        (1, "only one node stores data", "data"),
        (2, "needs both data nodes", "pause"),
        (3, ANY_ONE, "nothing"),
    ],
)
def test_healthy_clusters(play, nodes_count, words, cost):
    async def scenario(control):
        line, found = await Cluster(control, nodes_count).verdict()
        assert (words in line, found) == (True, cost)

    play(scenario, nodes_count)


@pytest.mark.parametrize("fault", ["cut link", "offline node", "small electorate"])
def test_the_catalog_needs_three_connected_nodes_and_a_coordinator(play, fault):
    async def scenario(control):
        cluster = Cluster(control, 3)
        await cluster.collect()
        if fault == "cut link":
            cluster.cut["n1"] = ("n2",)
        elif fault == "offline node":
            del cluster.cut["n2"]
            cluster.lose("d2")
        else:
            cluster.electorate.append("n3")
        line, cost = await cluster.verdict()
        assert ("up to 100% of the keys" in line, cost) == (True, "pause")

    play(scenario, 3)


@pytest.mark.parametrize("fault", ["offline", "full", "drained"])
def test_two_usable_nodes_need_each_other_for_uploads(play, fault):
    async def scenario(control):
        cluster = Cluster(control, 3)
        await cluster.collect()
        if fault == "offline":
            cluster.lose("d1")
        elif fault == "full":
            cluster.drives["d1"] = Room(free_bytes=0)
        else:
            await record_node(control, "n1", partial(msgspec.structs.replace, out=DRAINED))
            await open_rings(control, ())
        line, cost = await cluster.verdict()
        assert ("some objects cannot be written" in line, cost) == (True, "writes")

    play(scenario, 3)


@pytest.mark.parametrize(
    ("is_reduced", "words"),
    [
        (
            False,
            "Any one more machine can be lost, except that REDUCED_REDUNDANCY objects may become unreadable.",
        ),
        (True, "The cluster cannot tolerate the loss of a node"),
    ],
)
def test_reduced_data_does_not_survive_a_second_loss(play, is_reduced, words):
    async def scenario(control):
        cluster = Cluster(control, 4, is_reduced=is_reduced)
        assert await cluster.verdict() == (ANY_ONE, "nothing")
        cluster.lose("d0")
        assert (await cluster.verdict())[0].startswith(words)

    play(scenario, 4)


def test_a_catalog_without_a_majority_is_not_reported_as_lost_data(play):
    async def scenario(control):
        cluster = Cluster(control, 3)
        await cluster.collect()
        cluster.cut, cluster.lagging = {"n0": ()}, dict.fromkeys(range(256), 3)
        cluster.lose("d1")
        cluster.lose("d2")
        report = await cluster.tolerance.report()
        assert report.no_data_loss.nodes.count == -1
        assert "The risk is in the catalog" in report.notes[0]

    play(scenario, 3)


def test_a_little_less_than_all_is_not_all():
    """An operator switches a machine off because of this line."""
    assert "up to 1% of the keys" in line_of(Redundancy(catalogue=0.999, data=1))
    assert line_of(Redundancy(catalogue=1, data=1)) == ANY_ONE


def test_the_loss_of_a_machine_is_too_much_where_etcd_lacks_one_already():
    safety = Redundancy(catalogue=1, data=1, etcd_missing=("10.0.0.2:9002",))
    assert not safety.is_whole
    assert "etcd is not running on 10.0.0.2:9002" in line_of(safety)
    assert "Start that node" in line_of(safety, {"10.0.0.1:9002"})
    assert "Start that node" not in line_of(safety, {"10.0.0.1:9002", "10.0.0.2:9002"})


def test_the_removal_of_a_node_is_not_advised_while_two_are_offline():
    safety = Redundancy(catalogue=0, data=1, etcd_missing=("n2", "n3"))
    assert "cluster remove" in line_of(safety, {"n1", "n2"})
    assert "cluster remove" not in line_of(safety, {"n1"})


def test_no_node_can_be_lost_while_a_drive_is_rebuilt(play):
    """An operator who replaces one drive after the other would otherwise destroy the last copies."""

    async def scenario(control):
        cluster = Cluster(control, 3)
        await mark_for_rebuild(control, "a slot that left the ring")
        assert await cluster.verdict() == (ANY_ONE, "nothing")
        await mark_for_rebuild(control, "d1")
        line, cost = await cluster.verdict()
        assert ("a drive of 10.0.0.1:1 is being rebuilt" in line, cost) == (True, "pause")

    play(scenario, 3)


def test_no_node_can_be_lost_while_etcd_accepts_no_writes(play, monkeypatch):
    async def full(*_, **__):
        raise Unavailable("etcd is full")

    async def scenario(control):
        cluster = Cluster(control, 3)
        await cluster.collect()
        before = await control.revision()
        assert await cluster.verdict() == (ANY_ONE, "nothing")
        assert await control.revision() == before
        monkeypatch.setattr(control, "put", full)
        line, cost = await cluster.verdict()
        assert line.endswith("failover needs etcd, which accepts no writes: etcd is full")
        assert cost == "pause"

    play(scenario, 3)


def test_data_of_a_single_node_depends_on_it_until_the_rebalance_has_finished(play):
    async def scenario(control):
        await open_rings(control, [await add_node(control, number) for number in (1, 2)])
        cluster = Cluster(control, 3)
        line, cost = await cluster.verdict()
        assert ("until the rebalance" in line, cost) == (True, "data")
        await cluster.balance()
        assert await cluster.verdict() == (ANY_ONE, "nothing")

    play(scenario, 1)


@pytest.mark.parametrize("nodes_count", [3, 4])
def test_coded_data_survives_a_node_and_then_a_drive(play, nodes_count):
    async def scenario(control):
        cluster = Cluster(control, nodes_count)
        await cluster.add_drives(3, "node+drive")
        assert await cluster.verdict() == (ANY_ONE, "nothing")
        report = await cluster.tolerance.report()
        heading, columns, kept, _, reads, _, parts, _, note, remedy = report.lines()
        assert heading.startswith("Tolerance 1, data node+drive. The store survives this many more")
        assert "the catalog (object metadata)" in parts
        assert columns.endswith("DRIVES AFTER A NODE")
        assert (kept.endswith("  1 (catalog, data)"), reads.endswith("  0 (catalog)")) == (
            True,
            True,
        )
        assert note == "Erasure-coded data does not survive the loss of two nodes."
        assert "`objstore-node tolerance --drives 2`" in remedy
        before = (await read_rings(control)).current
        plan = await cluster.tolerance.choose(1, drives=2)
        assert (plan.catalog_replicas, plan.new_feature_level) == (5, 5)
        assert (plan.rewrites_data, plan.rewrites_large_objects) == (True, False)
        after = (await read_rings(control)).current
        assert (after.drive_tolerance, after.wide_table) == (2, before.wide_table)
        assert "--drives" not in "".join((await cluster.tolerance.report()).notes)

    play(scenario, nodes_count)


def test_a_dead_drive_and_a_short_repair_queue_leave_a_node_to_spare(play):
    async def scenario(control):
        cluster = Cluster(control, 4)
        rings = await cluster.add_drives(3, "node+drive")
        extent = Extent(bytes(16), 0, 1, 1, Scheme(8, 4), rings.version)
        homes = located(rings, extent, 0)
        cluster.lose(dead := next(drive for drive in homes if "." in drive))

        async def nodes_survived(missing, times=1):
            misplaced = (Misplaced(0, homes.index(missing), None),)
            cluster.queue = [msgspec.structs.replace(extent, misplaced=misplaced)] * times
            return (await cluster.tolerance.report()).no_data_loss.nodes.count

        assert await nodes_survived(dead) == 1
        assert await nodes_survived(next(drive for drive in homes if drive != dead)) == 0
        assert await nodes_survived(dead, times=1000) == 0

    play(scenario, 4)


def test_a_removal_counts_every_catalog_replica_of_the_offline_nodes():
    members = tuple(Member(f"d{number}", node, "zone") for number, node in enumerate("aabbc"))
    ring = Ring(1, 1, 5, members, b"".join(number.to_bytes(2, "little") for number in range(5)))
    node = NodeRecord("a", "a:1")
    require_catalog_quorum([ring], {}, node, {"a": "a:1"})
    with pytest.raises(InvalidArgument, match="no quorum without a:1 and c:1"):
        require_catalog_quorum([ring], {}, node, {"a": "a:1", "c": "c:1"})


def test_a_removal_that_misses_the_goal_is_reported_with_its_remedy(play):
    async def scenario(control):
        cluster = Cluster(control, 4)
        before = (await cluster.add_drives(3, "node+drive")).current
        await record_node(control, "n3", partial(msgspec.structs.replace, out=REMOVED))
        await update_ring(control)
        assert (await cluster.tolerance.report()).is_redundancy_lowered
        after = (await cluster.balance()).current
        assert not (await cluster.tolerance.report()).is_redundancy_lowered
        (warning,) = change_warnings(Rings(before, None), Rings(after, None), {})
        assert "after the loss of a node, data survives 0 further drives instead of 1" in warning
        assert (
            "`objstore-node tolerance --survive node+drive`"
            in (await cluster.tolerance.report()).notes[0]
        )
        await cluster.tolerance.choose(1, "node+drive")
        assert "does not meet" not in "".join((await cluster.tolerance.report()).notes)

    play(scenario, 4)
