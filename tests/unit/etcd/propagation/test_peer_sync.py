"""Revocations reach a node that is cut off from etcd, or it stops serving. etcd problems are named."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.lease import serving_check
from objstore.cluster.control.proxy_store import STATE_WORD, ControlStoreProxy
from objstore.model.errors import StorageFull, Unavailable
from objstore.s3.errors import error_reply
from tests.kit.fakes.mirror_cluster import mirror_cluster
from tests.kit.fakes.router_client import RouterClient
from tests.kit.fakes.virtual_time import run_in_virtual_time


def play(tmp_path, scenario):
    async def main():
        async with mirror_cluster(tmp_path) as cluster:
            await cluster.nodes[0].mirror.put("iam/ann", b"key")
            await asyncio.sleep(1)
            await scenario(cluster.etcd, *cluster.nodes)

    run_in_virtual_time(main())


def shown(error):
    return error_reply(error, resource="/", request_id="1", host_id="1")


def test_a_node_cut_off_from_etcd_follows_its_peers_and_forwards(tmp_path):
    async def scenario(etcd, first, second, cut):
        cut.route.is_cut = True
        await first.mirror.delete("iam/ann")
        await asyncio.sleep(2)
        assert cut.values() == {}
        revision = await cut.mirror.put("buckets/a", b"1", expected_revision=0)
        assert (await cut.mirror.list("buckets/"))[0].revision == revision
        await second.mirror.put("buckets/a", b"2")
        assert await cut.mirror.put("buckets/a", b"3", expected_revision=revision) is None
        assert cut.values() == {"buckets/a": b"2"}
        assert await cut.mirror.get("buckets/none") is None
        assert await cut.mirror.delete("buckets/a")
        await asyncio.sleep(20)
        assert cut.readiness.problems() == {}
        assert "firewall" in cut.readiness.notices()["etcd"]
        cut.route.is_cut = False
        await asyncio.sleep(15)
        assert cut.mirror.is_following
        assert cut.readiness.notices() == {}
        assert not any("repair" in key for key in etcd.items)

    play(tmp_path, scenario)


def test_a_node_that_cannot_catch_up_stops_serving_and_resumes(tmp_path):
    async def scenario(_etcd, first, second, cut):
        page = {}
        cut.mirror.publish_to(partial(page.__setitem__, STATE_WORD))
        worker = ControlStoreProxy(RouterClient(cut.router), page)
        cut.route.is_cut = first.drops_bulk = second.drops_bulk = True
        await first.mirror.delete("iam/ann")
        await asyncio.sleep(9)
        worker.require_current()
        await asyncio.sleep(2)
        assert "lacks changes" in cut.readiness.problems()["control"]
        for process in (cut.mirror, worker):
            with pytest.raises(Unavailable) as raised:
                await serving_check(process, None)()
            reply = shown(raised.value)
            assert reply.status == 503
            assert b"lacks changes" in reply.body
        second.drops_bulk = False
        await asyncio.sleep(3)
        worker.require_current()
        assert (cut.values(), cut.readiness.problems()) == ({}, {})

    play(tmp_path, scenario)


@pytest.mark.parametrize("is_blank", [False, True])
def test_a_stale_node_starts_without_etcd_and_never_serves_the_revoked_key(tmp_path, is_blank):
    async def scenario(_etcd, first, second, stale):
        await stale.stop()
        if is_blank:
            stale.path = stale.path.with_name("blank.sqlite")
        await first.mirror.delete("iam/ann")
        stale.route.is_cut = first.drops_bulk = second.drops_bulk = True
        await stale.start()
        for _ in range(30):
            assert stale.mirror.is_behind
            await asyncio.sleep(0.1)
        first.drops_bulk = False
        await asyncio.wait_for(stale.mirror.loaded.wait(), 5)
        await asyncio.sleep(1)
        assert (stale.values(), stale.readiness.problems()) == ({}, {})

    play(tmp_path, scenario)


def test_a_current_node_starts_without_etcd(tmp_path):
    async def scenario(_etcd, _first, _second, cut):
        await cut.stop()
        cut.route.is_cut = True
        await cut.start()
        await asyncio.wait_for(cut.mirror.loaded.wait(), 3)
        assert await cut.mirror.put("nodes/cut", b"1")

    play(tmp_path, scenario)


def test_all_nodes_serve_while_etcd_is_down_and_share_its_last_change(tmp_path):
    async def scenario(etcd, first, second, late):
        late.route.is_cut = True
        await first.mirror.delete("iam/ann")
        etcd.go()
        await asyncio.sleep(60)
        for node in (first, second, late):
            assert (node.values(), node.readiness.problems()) == ({}, {})
            assert "etcd is unreachable" in node.readiness.notices()["etcd"]
        with pytest.raises(Unavailable) as raised:
            await first.mirror.put("buckets/a", b"1")
        assert b"etcd is unreachable" in shown(raised.value).body

    play(tmp_path, scenario)


def test_a_full_etcd_is_named_and_still_takes_deletes(tmp_path):
    async def scenario(etcd, first, second, _third):
        etcd.is_full = True
        with pytest.raises(StorageFull) as raised:
            await first.mirror.put("buckets/a", b"1")
        assert b"etcd is full" in shown(raised.value).body
        assert await first.mirror.delete("iam/ann")
        await asyncio.sleep(35)
        assert all("etcd is full" in node.readiness.notices()["etcd"] for node in (first, second))
        etcd.is_full = False
        await asyncio.sleep(3)
        assert first.readiness.notices() == second.readiness.notices() == {}

    play(tmp_path, scenario)


def test_an_etcd_from_before_a_recovery_is_refused(tmp_path):
    async def scenario(etcd, first, second, missed):
        old = await etcd.dump()
        missed.route.is_cut = True
        etcd.restore(1, [])
        await etcd.put(RECOVERIES_KEY, b"1")
        await etcd.put("cluster/id", b"cluster")
        await asyncio.sleep(20)
        assert first.values() == second.values() == {}
        assert "control" in missed.readiness.problems()
        etcd.restore(old[0] + 100, old[1])
        await asyncio.sleep(20)
        assert (first.values(), first.readiness.problems()) == ({}, {})
        assert "before the last recovery" in first.readiness.notices()["etcd"]
        first.mirror.is_rebuilt_if_lost = lambda: True
        first.mirror.raise_fence(2)
        await asyncio.sleep(20)
        assert "the nodes are rebuilding it" in first.readiness.notices()["etcd"]

    play(tmp_path, scenario)
