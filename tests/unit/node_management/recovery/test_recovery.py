"""The choice of the mirror from which etcd is rebuilt."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.cluster.nodes import STORAGE, NodeRecord, record_node
from objstore.etcd.mirror.messages import Position
from objstore.etcd.recovery.rebuild import (
    PLAN_REBUILD,
    RECOVER,
    LocalEtcd,
    Recovery,
)
from objstore.etcd.recovery.rebuild_rules import RecoveryState, check_operator_rebuild
from objstore.model.errors import CorruptRecord, InvalidArgument
from objstore.operating_system.clock import SystemClock
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.router_client import RouterClient, router_with


def standing(number, revision, **about):
    return RecoveryState(address=f"n{number}", **{"cluster": "c", "revision": revision} | about)


@pytest.mark.parametrize(
    ("told", "silent", "lost", "why"),
    [
        ([standing(1, 7)], {"n2"}, [], "no response from n2, .* --without n2"),
        ([standing(1, 7), standing(2, 7)], {}, ["n2"], "n2 responds"),
        ([standing(1, 7)], {"n2"}, ["n3"], "n3 is not a node .* n1, n2"),
        ([standing(1, 7, has_etcd=True), standing(2, 7, has_etcd=True)], {}, [], "a majority"),
        ([standing(1, 7), standing(2, 7, cluster="d")], {}, [], "several clusters, c and d"),
        ([standing(1, 0, cluster="")], {}, [], "cluster control-store load FILE DIR"),
    ],
)
def test_nothing_is_given_up_that_can_be_had(told, silent, lost, why):
    """A second control store beside the old one, or an old copy in the place of a new one, would lose what clients were told."""
    with pytest.raises(InvalidArgument, match=why):
        check_operator_rebuild(told, silent, lost, members_count=3)


def test_nodes_without_drives_stop_a_rebuild_only_if_they_may_be_most_voters():
    failed = standing(1, 7, awaits_drives=True, fence=1)
    check_operator_rebuild(
        [failed, standing(2, 7, has_etcd=True, member_generation=1)], [], [], members_count=3
    )
    for other in (standing(2, 7), standing(2, 7, has_etcd=True, member_generation=0)):
        with pytest.raises(InvalidArgument, match=r"no drive of n1 works.* --without n1"):
            check_operator_rebuild([failed, other], [], [], members_count=3)


def node(address, etcd, revision, peers=(), recoveries=0, more=()):
    """Return a client for a node whose mirror is at `revision`, beside an external etcd."""
    items = [Item(CLUSTER_KEY, b"c", 1), Item("key", b"%d" % revision, revision), *more]

    async def list_items(_prefix):
        if None in items:
            raise CorruptRecord("a record does not match its checksum")
        return items

    mirror = SimpleNamespace(
        cluster="c",
        position=Position(recoveries, 0, revision),
        is_following=False,
        is_rebuilt_if_lost=bool,
        reconnect=lambda: None,
        fence=recoveries,
        reach=lambda _: asyncio.sleep(0),
        revision=lambda: asyncio.sleep(0, revision),
        list=list_items,
    )
    home = SimpleNamespace(control=mirror, join=lambda: None, member_folder=None)
    local_etcd = LocalEtcd(
        address,
        None,
        lambda: asyncio.sleep(0, 3),
        lambda: nullcontext(etcd),
        lambda: False,
        address,
    )
    recovery = Recovery(home, etcd, peers, SystemClock(), local_etcd)
    client = RouterClient(router_with(recovery.register), address)
    client.is_connected = True
    client.control_position = mirror.position
    return client


def test_a_mirror_from_before_an_earlier_recovery_is_not_the_newest():
    async def scenario():
        etcd = MemoryEtcd()
        lost = node("n4:1", etcd, 0)
        lost.is_connected = False
        peers = [node("n2", etcd, 7, recoveries=1), node("n3", etcd, 9, recoveries=1), lost]
        return await PLAN_REBUILD.call(node("n1", etcd, 500, peers), ["n4"])

    plan = asyncio.run(scenario())
    assert (plan.source, plan.not_heard) == ("n3", ("n4:1",))


def test_a_rebuild_without_a_node_outranks_those_that_it_may_know():
    etcd, before = MemoryEtcd(), SystemClock().now()
    lost = node("n2", etcd, 9, recoveries=3)
    lost.is_connected = False
    asyncio.run(RECOVER.call(node("n1", etcd, 5, [lost]), ["n2"]))
    assert int(etcd.items[RECOVERIES_KEY].value) >= before


@pytest.mark.parametrize(("recorded", "is_given_up"), [("n1", False), ("n2", False), ("old", True)])
def test_a_rebuild_outranks_the_recorded_node_of_an_address(recorded, is_given_up):
    etcd = MemoryEtcd()
    record = NodeRecord(recorded, "n2", roles=(STORAGE,))
    asyncio.run(record_node(records := MemoryEtcd(), recorded, lambda _: record))
    called = node("n1", etcd, 5, [node("n2", etcd, 4)], more=records.items.values())
    asyncio.run(RECOVER.call(called, []))
    assert (int(etcd.items[RECOVERIES_KEY].value) > 1) == is_given_up


def test_a_damaged_mirror_gives_way_only_to_one_that_is_as_new():
    def plan(revision):
        called = node("n1", etcd, 9, [node("n2", etcd, revision)], more=[None])
        return asyncio.run(PLAN_REBUILD.call(called, []))

    etcd = MemoryEtcd()
    assert plan(9).source == "n2"
    with pytest.raises(InvalidArgument, match="on n1 is damaged, and no other node has"):
        plan(8)


def test_an_empty_etcd_is_filled_from_the_newest_mirror_as_planned():
    async def scenario():
        etcd = MemoryEtcd()
        called = node("n1", etcd, 5, [node("n2", etcd, 9)])
        plan = await PLAN_REBUILD.call(called, [])
        assert (plan.source, etcd.items) == ("n2", {})
        assert await RECOVER.call(called, []) == plan
        values = {key: item.value for key, item in etcd.items.items()}
        assert values.items() >= {CLUSTER_KEY: b"c", RECOVERIES_KEY: b"1", "key": b"9"}.items()
        assert await PLAN_REBUILD.call(called, []) is None
        with pytest.raises(InvalidArgument, match="nothing to recover"):
            await RECOVER.call(called, [])

    asyncio.run(scenario())
