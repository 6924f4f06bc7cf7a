"""The plan of `cluster recover`: which replica continues a partition, and when nothing may be overruled."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.cluster.control.keys import EXPELLED, PENDING_KEY
from objstore.cluster.drive_records import DRIVES, RUNS, DriveRecord, Runs
from objstore.cluster.nodes import DRAINED, GATEWAY, REMOVED, STORAGE, NodeRecord, record_node
from objstore.cluster.stored_rings import BALANCED_RING, DATA_RINGS, METADATA_RINGS, ring_key
from objstore.consensus import Membership
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.metadata.replicas.log import LogEnd
from objstore.model.errors import InvalidArgument
from objstore.node_management.recovery.catalog_plan import EPOCH_STEP, Restart, plan_catalog
from objstore.node_management.recovery.drained import DrainedNode, require_no_data
from objstore.node_management.recovery.plan import (
    CatalogFile,
    NodeSurvey,
    RecoveryPlan,
    emptied_nodes,
    plan_recovery,
)
from objstore.node_management.recovery.report import RecoveryReport, ShardLoss
from objstore.placement import Member, assign
from tests.kit.fakes.memory_etcd import MemoryEtcd

RING = assign(
    [Member(x, f"node-{x}", "z") for x in "abc"], None, partitions_count=1, width=3, version=1
)


def log(voters, epoch=1, entry=5):
    return {0: LogEnd(epoch, entry, Membership(tuple(voters)))}


@pytest.mark.parametrize(
    ("logs", "assigned", "restart"),
    [
        ({"a": log("abc"), "b": log("abc", entry=2)}, 1, None),
        ({"a": log("abc")}, 7, Restart("a", EPOCH_STEP)),
        # The later epoch ranks before the longer log.
        ({"a": log("abcd", 1, 9), "d": log("abcd", 2, 6)}, 2, Restart("d", EPOCH_STEP)),
        # The membership of an outdated replica does not count.
        ({"a": log("adb", 1, 3), "d": log("dbc", 1, 8)}, 1, Restart("d", EPOCH_STEP)),
        # A voter that has no log of the partition is no part of a majority.
        ({"a": log("abc"), "b": {}}, 1, Restart("a", EPOCH_STEP)),
        # An interrupted recovery, a finished one, and a second disaster.
        ({"a": log("a", EPOCH_STEP)}, 1, Restart("a", EPOCH_STEP)),
        ({"a": log("a", EPOCH_STEP + 1)}, EPOCH_STEP + 1, None),
        ({"a": log("abc", EPOCH_STEP + 1)}, 1, Restart("a", 2 * EPOCH_STEP)),
    ],
)
def test_the_most_advanced_survivor_continues_a_partition_without_majority(logs, assigned, restart):
    plan = plan_catalog(logs, [RING], {0: assigned})
    assert (plan.restarts.get(0), plan.empty) == (restart, set())


def test_a_partition_without_a_replica_restarts_empty_on_a_drive_that_stays():
    plan = plan_catalog({"d": {}, "e": log("")}, [RING], {}, leaving=["d"])
    assert (plan.restarts, plan.empty) == ({0: Restart("e", EPOCH_STEP)}, {0})
    assert plan.overruled == {x: f"node-{x}" for x in "abc"}


def control(*, names="abc", removed="", drained=""):
    """Return a control store in which each node has the drive of the same name. `g` is a gateway."""

    async def fill():
        etcd = MemoryEtcd()
        for name in f"{names}g":
            roles = (GATEWAY,) if name == "g" else (STORAGE,)
            out = REMOVED * (name in removed) or DRAINED * (name in drained)
            record = NodeRecord(f"node-{name}", f"{name}:1", roles=roles, out=out)
            await record_node(etcd, record.node_id, lambda _, record=record: record)
        return {item.key: item.value for item in (await etcd.dump())[1]}

    drives = {
        DRIVES + x: msgspec.json.encode(DriveRecord(x, "/mnt", node=f"node-{x}")) for x in names
    }
    return (
        asyncio.run(fill()) | drives | {FOUNDED: b"1", ring_key(METADATA_RINGS, 1): RING.encode()}
    )


A = NodeSurvey("a:1", "node-a", {"a": log("abc")})
BLANK_B = NodeSurvey("b:1", "new", {})


@pytest.mark.parametrize(
    ("store", "surveys", "without", "removed"),
    [
        ({}, [A], ["b", "c:1", "g"], ["b:1", "c:1", "g:1"]),
        ({"removed": "b"}, [A], ["c"], ["c:1"]),
        ({}, [A, BLANK_B], ["b", "c"], ["c:1"]),
        ({"names": "a"}, [A], [], []),
    ],
    ids=["named", "already removed", "blank replacement", "records already replaced"],
)
def test_lost_nodes_with_drives_are_expelled(store, surveys, without, removed):
    plan = plan_recovery(control(**store), surveys, [], without)
    assert [record.address for record in plan.removed] == removed
    assert ([*plan.expelled], plan.obstacle) == (["node-b", "node-c"], "")
    assert plan.catalog.restarts == {0: Restart("a", EPOCH_STEP)}


@pytest.mark.parametrize(
    ("surveys", "obstacle"),
    [
        ([A], "--without b:1"),
        ([A, BLANK_B], "--without b:1"),
        ([A, NodeSurvey("b:1", "node-b", {})], "b:1 /mnt cannot be read"),
        ([BLANK_B], "no responding node has a catalog"),
    ],
)
def test_a_replica_that_may_come_back_is_not_overruled(surveys, obstacle):
    plan = plan_recovery(control(), surveys, [], ["c"])
    assert obstacle in plan.obstacle
    assert plan == RecoveryPlan(obstacle=plan.obstacle)


def test_a_node_on_empty_volumes_does_not_stand_for_the_recorded_one():
    assert emptied_nodes(control(), [A, BLANK_B]) == {"node-b": "b:1"}
    assert not emptied_nodes(control(removed="b"), [A, BLANK_B])
    assert not emptied_nodes(control(), [A, BLANK_B, NodeSurvey("moved:1", "node-b", {})])


def test_a_learner_with_the_latest_log_continues_a_partition():
    members = Membership(tuple("abc"), tuple("de"))
    logs = {"c": {0: LogEnd(1, 4, members)}, "d": {0: LogEnd(1, 5, members)}}
    assert plan_catalog(logs, [RING], {}).restarts == {0: Restart("d", EPOCH_STEP)}


def test_a_blank_filesystem_has_replaced_its_drive_but_a_bare_mount_point_has_not():
    """While etcd is down, a node cannot record the replacement."""
    for inode, is_replaced in ((0, True), (77, False)):
        waiting = NodeSurvey("b:1", "node-b", {}, vacant={"/mnt": inode})
        plan = plan_recovery(control(), [A, waiting], [], ["c"])
        assert (plan.is_settling, not plan.obstacle) == (is_replaced, is_replaced)


def test_an_outdated_copy_is_no_part_of_a_majority_but_may_be_the_best_log():
    file = CatalogFile("/mnt/catalog", "b", 6, log("abc", entry=9))
    store = control() | {RUNS: msgspec.json.encode(Runs(7, {"b": 7}))}
    plan = plan_recovery(store, [A, NodeSurvey("b:1", "node-b", {}, [file])], [], ["c"])
    assert plan.catalog.restarts == {0: Restart("b:1 /mnt/catalog", EPOCH_STEP)}
    assert plan.to_set_aside == [("b:1", file)]


def test_a_lost_minority_is_neither_removed_nor_expelled():
    plan = plan_recovery(control(), [A, NodeSurvey("b:1", "node-b", {"b": log("abc")})], [], ["c"])
    assert plan == RecoveryPlan(spared=["c:1"])


@pytest.mark.parametrize(("name", "error"), [("a", "a:1 responds"), ("x", "x is not a node")])
def test_a_wrong_name_is_refused(name, error):
    with pytest.raises(InvalidArgument, match=error):
        plan_recovery(control(), [A], [], [name])


@pytest.mark.parametrize(
    ("voters", "learners", "refusal"),
    [
        ("", "", "no other node has a replica of 1 metadata partition"),
        ("b", "a", "it may have the latest writes of 1 metadata partition"),
        ("abc", "", "it may have the latest writes"),
        # The leader may have promoted `b`, and then committed without `a`.
        ("ac", "b", "it may have the latest writes"),
        ("ab", "", ""),
        ("a", "b", ""),
        # Only the node that is really lost can be ahead.
        ("c", "a", ""),
    ],
)
def test_a_drained_node_is_needed_if_it_may_have_acknowledged_more(voters, learners, refusal):
    end = LogEnd(1, 5, Membership(tuple(voters), tuple(learners)))
    survivor = NodeSurvey("a:1", "node-a", {"a": {0: end}})
    for without in (["b", "c"], ["b"]):  # An obstacle must not hide the drained node.
        plan = plan_recovery(control(drained="b"), [survivor], [], without)
        if refusal:
            with pytest.raises(InvalidArgument, match=f"b:1 is drained.*{refusal}"):
                require_no_data(plan.drained, None)
        else:
            require_no_data(plan.drained, None)


def test_the_shards_of_a_drained_node_are_counted_although_the_catalog_has_left_it():
    survivor = NodeSurvey("a:1", "node-a", {"a": log("a")})
    plan = plan_recovery(control(drained="b"), [survivor], [], ["b", "c"])
    assert (plan.lost_slots, [*plan.sources]) == ({"b": "b:1", "c": ""}, [0])
    assert (plan.expelled, plan.spared) == ({"node-b": "b:1"}, ["c:1"])


@pytest.mark.parametrize(
    ("loss", "is_rebalanced", "refusal"),
    [
        (ShardLoss(objects=3, by_node={"b": 3}), True, "its shards are needed for 3 objects"),
        (ShardLoss(is_estimate=True), False, "the rebalance has not ended"),
        (ShardLoss(uncounted_partitions=1), False, "the rebalance has not ended"),
        (ShardLoss(is_estimate=True), True, ""),
        (ShardLoss(objects=3, by_node={"b": 0, "c": 3}), False, ""),
    ],
)
def test_a_drained_node_is_needed_for_its_shards(loss, is_rebalanced, refusal):
    nodes = [DrainedNode("b", 0, 0, is_rebalanced)]
    if refusal:
        with pytest.raises(InvalidArgument, match=f"{refusal}.*--discard-drained-data"):
            require_no_data(nodes, loss)
    else:
        require_no_data(nodes, loss)


@pytest.mark.parametrize(
    ("is_draining", "balanced", "expected"), [(True, 2, True), (True, 1, False), (False, 2, False)]
)
def test_a_drain_has_ended_when_its_ring_is_balanced(is_draining, balanced, expected):
    members = [Member("a", "node-a", "z"), Member("b", "node-b", "z", is_draining=is_draining)]
    ring = assign(members, None, partitions_count=1, width=1, version=2)
    rings = {ring_key(DATA_RINGS, 2): ring.encode(), BALANCED_RING: b"%d" % balanced}
    (node,) = plan_recovery(control(drained="b") | rings, [A], [], ["b", "c"]).drained
    assert node.is_rebalanced == expected


def pending(**nodes):
    expelled = {node.replace("_", "-"): address for node, address in nodes.items()}
    report = RecoveryReport(source="", items=0, not_heard=(), expelled_nodes=expelled)
    return {PENDING_KEY: msgspec.json.encode(report)}


def test_a_repeated_recovery_spares_a_replacement_that_is_restarting():
    plan = plan_recovery(control(names="abcd") | pending(old="d:1"), [A], [], ["b", "c", "d"])
    assert [*plan.expelled] == ["node-b", "node-c", "old"]
    assert [record.address for record in plan.removed] == ["b:1", "c:1"]


def test_a_pending_recovery_stands_for_the_names_only_of_expelled_nodes():
    store = control() | pending(node_b="b:1", node_c="c:1")
    assert "--without b:1" in plan_recovery(store, [A], [], []).obstacle
    store |= {EXPELLED + "node-b": b"", EXPELLED + "node-c": b""}
    plan = plan_recovery(store, [A], [], [])
    assert [record.address for record in plan.removed] == ["b:1", "c:1"]
