"""Once a change is acknowledged, a node either has it or holds no lease. Offline nodes delay a change for one lease at most."""

from __future__ import annotations

import asyncio
import os
import random
from contextlib import suppress

import msgspec
import pytest

from objstore.cluster.control.keys import CLUSTER_KEY, RECOVERIES_KEY
from objstore.cluster.control.lease import serving_check
from objstore.cluster.control.store import Item
from objstore.cluster.control.view import ControlView, Write
from objstore.cluster.nodes import GATEWAY, STORAGE, record_node
from objstore.etcd.propagation.peer_sync import BEHIND_S
from objstore.etcd.propagation.serving_leases import LEASES
from objstore.model.errors import Unavailable
from objstore.rpc.router import Router
from objstore.runtime.tasks import background
from objstore.runtime.timeouts import Timeouts
from tests.kit.fakes.mirror_cluster import mirror_cluster
from tests.kit.fakes.virtual_time import run_in_virtual_time

LEASE_S = Timeouts().lease_s
KEY = "buckets/photos"
SLEW = 1 / 12
"""The highest rate at which chrony corrects a clock by default."""


def with_storage_role(record):
    return msgspec.structs.replace(record, roles=(GATEWAY, STORAGE))


def play(tmp_path, scenario, count=3):
    async def main():
        async with mirror_cluster(tmp_path, count, has_leases=True) as cluster:
            await cluster.nodes[0].store.put(KEY, b"public")
            await asyncio.sleep(2 * LEASE_S)
            await scenario(cluster, *cluster.nodes)

    run_in_virtual_time(main())


def serves(node):
    return node.is_running and node.leases.lease.is_held()


async def change(cluster, writer, value):
    """Write, check the guarantee at the moment of the response, and return the virtual seconds that it took."""
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    await writer.store.put(KEY, value)
    stale = [node.name for node in cluster.nodes if serves(node) and node.values()[KEY] != value]
    assert stale == []
    return loop.time() - started_s


def test_half_of_the_nodes_confirm_a_change_only_if_another_knows_the_voters(tmp_path):
    async def scenario(cluster, first, second, *others):
        first.mirror.is_rebuilt_if_lost = lambda: True
        for node in others:
            await node.stop()
        await change(cluster, first, b"private")
        await record_node(first.mirror, second.name, with_storage_role)
        with pytest.raises(Unavailable, match="too few nodes"):
            await first.store.put(KEY, b"public")

    play(tmp_path, scenario, 4)


def test_a_node_learns_before_the_next_heartbeat_that_the_others_know_the_voters(tmp_path):
    async def scenario(_cluster, first, second, *_others):
        changed = asyncio.Event()
        async with background(lambda: first.sync.poll_peers(changed)):
            await asyncio.sleep(0.1)
            await record_node(first.mirror, second.name, with_storage_role)
            await asyncio.sleep(0.1)
            assert not await first.leases.are_voters_known()
            changed.set()
            await asyncio.sleep(0.05)
            assert await first.leases.are_voters_known()

    play(tmp_path, scenario, 4)


@pytest.mark.parametrize(("level", "is_served"), [(4, True), (3, False)])
def test_nodes_without_data_count_only_beside_an_older_release(tmp_path, level, is_served):
    async def scenario(cluster, first, *waiting):
        for node in waiting:
            record = cluster.members[node.name]
            cluster.members[node.name] = msgspec.structs.replace(record, out="new", level=level)
            node.cut_from = {first}
        first.route.is_cut, first.cut_from = True, set(waiting)
        await asyncio.sleep(2 * LEASE_S)
        assert serves(first) == is_served

    play(tmp_path, scenario)


def test_a_change_waits_for_a_node_that_gets_it_late(tmp_path):
    async def scenario(cluster, first, _second, late):
        assert await change(cluster, first, b"1") < 0.1
        late.route.is_cut = True
        for value in (b"2", b"3", b"4", b"5", b"6"):
            await change(cluster, first, value)
            assert late.values()[KEY] == value

    play(tmp_path, scenario)


def test_an_isolated_node_delays_one_change_and_then_refuses_requests(tmp_path):
    async def scenario(cluster, first, second, isolated):
        isolated.route.is_cut, isolated.cut_from = True, {first, second}
        assert await change(cluster, second, b"private") < LEASE_S + 0.1
        assert await change(cluster, first, b"still private") < 0.1
        with pytest.raises(Unavailable, match="cannot confirm"):
            await serving_check(isolated.mirror, isolated.leases.lease)()
        assert "cluster status" in isolated.leases.problem()
        isolated.cut_from = set()
        await asyncio.sleep(10)
        await serving_check(isolated.mirror, isolated.leases.lease)()
        assert (isolated.values()[KEY], isolated.leases.problem()) == (b"still private", "")

    play(tmp_path, scenario)


def test_renewals_that_arrive_expired_still_serve_requests_with_every_earlier_change(tmp_path):
    async def scenario(cluster, first, _second, slow):
        slow.route.is_cut, slow.delay_s = True, 2.5 * LEASE_S
        await asyncio.sleep(20)
        assert not slow.leases.problem()
        for value in (b"1", b"2", b"3"):
            await change(cluster, first, value)
            assert not serves(slow)
            await slow.leases.lease.wait(lambda: None)
            assert slow.values()[KEY] == value

    play(tmp_path, scenario)


def test_a_lost_lease_is_blamed_on_the_network_only_without_connections(tmp_path):
    async def scenario(_cluster, first, *others):
        first.route.is_cut, first.delay_s = True, 60
        await asyncio.sleep(10)
        assert "CPU load" in first.leases.problem()
        assert "network" not in first.leases.problem()
        for node in others:
            await node.stop()
        assert "network" in first.leases.problem()

    play(tmp_path, scenario)


def test_a_node_whose_mirror_hangs_stops_delaying_changes(tmp_path):
    async def scenario(cluster, first, _second, hung):
        async with hung.mirror._writing:
            await change(cluster, first, b"private")
            await asyncio.sleep(2 * BEHIND_S)
            assert (hung.mirror.is_behind, hung.leases.problem()) == (True, "")
            assert await change(cluster, first, b"still private") < 0.1
        await asyncio.sleep(BEHIND_S)
        assert (serves(hung), hung.values()[KEY]) == (True, b"still private")

    play(tmp_path, scenario)


def test_a_node_that_shuts_down_delays_no_change(tmp_path):
    async def scenario(cluster, first, _second, leaving):
        await leaving.leases.release()
        assert not serves(leaving)
        await leaving.stop()
        assert await change(cluster, first, b"private") < 0.1

    play(tmp_path, scenario)


def test_a_restarted_node_remembers_that_it_may_have_granted_a_lease(tmp_path):
    async def scenario(cluster, first, second, cut):
        cut.route.is_cut, cut.cut_from = True, {first}
        await asyncio.sleep(5)
        assert serves(cut)
        cut.cut_from = {first, second}
        await second.stop()
        await second.start()
        await change(cluster, first, b"private")

    play(tmp_path, scenario)


def test_a_majority_serves_without_etcd_and_a_single_node_with_it(tmp_path):
    async def scenario(cluster, first, second, third):
        await third.stop()
        first.route.is_cut = second.route.is_cut = True
        await asyncio.sleep(20)
        assert (serves(first), serves(second)) == (True, True)
        assert not any(key.startswith(LEASES) for key in cluster.etcd.items)
        await second.stop()
        first.route.is_cut = False
        await asyncio.sleep(20)
        assert serves(first)
        assert await change(cluster, first, b"private") < 0.1

    play(tmp_path, scenario)


def test_a_lease_from_etcd_is_awaited_too(tmp_path):
    async def scenario(cluster, first, second, cut):
        cut.cut_from = {first, second}
        await asyncio.sleep(10)
        assert serves(cut)
        cut.route.is_cut = True
        await change(cluster, first, b"private")
        assert await change(cluster, first, b"still private") < 0.1

    play(tmp_path, scenario)


def set_level(cluster, node, level):
    cluster.members[node.name] = msgspec.structs.replace(cluster.members[node.name], level=level)


async def until_renewed(node):
    renewed = asyncio.Event()
    node.leases._publish = lambda _end_s: renewed.set()
    await renewed.wait()


@pytest.mark.parametrize("source", ["peers", "etcd"])
@pytest.mark.parametrize("others", ["current", "0.2.0"])
def test_a_slow_holder_stops_before_a_fast_writer_responds(tmp_path, set_timeouts, source, others):
    async def scenario(cluster, first, second, holder):
        holder.slew(1 - SLEW)
        for node in (first, second):
            node.slew(1 + SLEW)
            if others == "0.2.0":
                set_level(cluster, node, 3)
        if source == "etcd":
            holder.cut_from = {first, second}
        await asyncio.sleep(10)
        await until_renewed(holder)
        if others == "0.2.0":  # The holder has its lease, so this affects only the others.
            set_timeouts(lease_s=1.8)
        await asyncio.sleep(0.01)
        holder.route.is_cut, holder.cut_from = True, {first, second}
        assert serves(holder)
        assert await change(cluster, first, b"private") > 1

    play(tmp_path, scenario)


def test_a_fast_writer_outwaits_a_slow_holder_of_release_0_2_0(tmp_path):
    async def scenario(cluster, first, second, holder):
        first.slew(1 + SLEW)
        second.slew(1 + SLEW)
        await until_renewed(holder)
        holder.route.is_cut, holder.cut_from = True, {first, second}
        assert await change(cluster, first, b"private") > 0.95 * 1.8 / (1 - SLEW)

    play(tmp_path, scenario)


@pytest.mark.parametrize("level", [3, 4])
@pytest.mark.parametrize("trouble", ["slow calls", "one peer lost", "only etcd"])
def test_a_node_with_a_fast_clock_keeps_its_lease_without_a_gap(tmp_path, level, trouble):
    async def scenario(cluster, holder, second, third):
        set_level(cluster, third, level)
        holder.slew(1 + SLEW)
        if trouble == "only etcd":
            holder.cut_from = {second, third}
        await asyncio.sleep(5)
        if trouble == "slow calls":
            holder.delay_s = 0.45
        elif trouble == "one peer lost":
            holder.cut_from = {second}
        for _ in range(250):
            assert serves(holder)
            await asyncio.sleep(0.02)

    play(tmp_path, scenario)


@pytest.mark.parametrize("shift", [-10, 0, 10])
def test_a_node_that_missed_a_rebuild_never_serves_with_a_deleted_key(tmp_path, shift):
    async def scenario(cluster, first, second, away):
        view = ControlView(away.mirror, "iam/", jitter=random.Random(1), on_change=lambda _: None)
        away.leases._apply_iam = view.wait_for
        async with background(view.follow):
            cluster.etcd.revision = 50
            revision = await first.store.put("iam/ann", b"key")
            away.route.is_cut, away.cut_from = True, {first, second}
            await asyncio.sleep(2 * LEASE_S)
            items = [Item(RECOVERIES_KEY, b"1", 2), Item(CLUSTER_KEY, b"cluster", 3)]
            cluster.etcd.restore(revision + shift, items)
            await asyncio.sleep(LEASE_S)
            away.cut_from = set()
            await asyncio.sleep(LEASE_S)
            assert (view.get("iam/ann").value, serves(away)) == (b"key", False)
            away.route.is_cut = False
            await away.leases.lease.wait(lambda: None)
            assert view.get("iam/ann") is None

    play(tmp_path, scenario)


def test_a_node_confirms_and_renews_only_after_its_processes_have_an_iam_change(tmp_path):
    async def scenario(_cluster, first, _second, slow):
        applied, resume = [], asyncio.Event()

        async def apply_iam(write):
            applied.append(write)
            await resume.wait()

        slow.leases._apply_iam = apply_iam
        revision = await first.store.put("iam/ann", b"key")
        assert (applied[-1], serves(slow)) == (Write("iam/", revision), False)
        resume.set()
        await slow.leases.lease.wait(lambda: None)
        applied.clear()
        await first.store.put(KEY, b"private")
        assert applied == []

    play(tmp_path, scenario)


@pytest.mark.parametrize(("level", "is_serving"), [(2, True), (3, False)])
def test_only_an_older_release_may_grant_by_not_knowing_the_method(tmp_path, level, is_serving):
    async def scenario(cluster, new, *others):
        for node in others:
            node.router = Router()
            set_level(cluster, node, level)
        new.route.is_cut = True
        await asyncio.sleep(10)
        assert serves(new) == is_serving

    play(tmp_path, scenario)


def test_an_idle_node_asks_no_more_peers_than_a_majority_needs(tmp_path):
    async def scenario(_cluster, first, *_others):
        first.calls.clear()
        await asyncio.sleep(10)
        assert first.calls.count("control.lease") == 2 * 20

    play(tmp_path, scenario, count=5)


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBJSTORE_LEASE_RUNS", "4"))))
def test_no_node_serves_an_old_value_under_random_cuts(tmp_path, seed):  # noqa: C901 - one scenario
    """The writer keeps etcd and a majority. The other nodes lose and regain any of their links."""
    rng, acknowledged = random.Random(seed), [0]

    async def scenario(cluster, *nodes):
        minority = nodes[len(nodes) // 2 + 1 :]

        async def disturb():
            while True:
                node = rng.choice(minority)
                node.route.is_cut = rng.random() < 0.6
                node.cut_from = {other for other in nodes if rng.random() < 0.6}
                node.delay_s = rng.choice([0, 0, rng.uniform(0, 2 * LEASE_S)])
                await asyncio.sleep(rng.uniform(0, 3))

        async def read():
            while True:
                for node in filter(serves, nodes):
                    assert int((await node.mirror.list(KEY))[0].value) >= acknowledged[0]
                await asyncio.sleep(0.1)

        async def request():
            while True:
                node, oldest = rng.choice(minority), acknowledged[0]
                with suppress(Unavailable):
                    await node.leases.lease.wait(lambda: None)
                    assert int((await node.mirror.list(KEY))[0].value) >= oldest
                await asyncio.sleep(0.1)

        for node in nodes:
            node.slew(1 - SLEW if node in minority else 1 + SLEW)
        await change(cluster, nodes[0], b"0")
        async with background(disturb, read, request):
            for number in range(1, 20):
                writer = rng.choice(nodes[: -len(minority)])
                assert await change(cluster, writer, b"%d" % number) < 2 * LEASE_S
                acknowledged[0] = number
                await asyncio.sleep(rng.uniform(0, 2))

    play(tmp_path, scenario, count=3 + seed % 2 * 2)
