"""A catalog on three nodes: consistent results from every node, and the loss of any one."""

from __future__ import annotations

import asyncio
import time

import pytest

from objstore.metadata import partitioning
from objstore.metadata.cluster_catalog.coordination import REJOINED
from objstore.metadata.cluster_catalog.local_partitions import READ, SCAN
from objstore.metadata.reference_scan import ReferenceScan, ScanProgress
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.errors import NotLeader, Unavailable
from objstore.rpc.router import Router
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import make_small, open_nodes
from tests.kit.waiting import until
from tests.needs import require

BUCKET = bucket_record(spread=4)
DEADLINE_S = 300.0


@pytest.fixture(autouse=True)
def small(monkeypatch):
    make_small(monkeypatch)


def run(tmp_path, scenario, count=3):
    async def play():
        async with asyncio.timeout(DEADLINE_S), open_nodes(tmp_path, count) as group:
            kit = CommandKit(BUCKET.bucket_id)
            fields = {"op_id": kit.next_id(), "at": kit.at}
            await group.nodes[0].catalog.submit_all(BUCKET, OpenShard, **fields)
            await scenario(group, kit)

    asyncio.run(play())


def test_write_through_any_node_is_visible_on_all_nodes(tmp_path):

    async def scenario(group, kit):
        first, second, third = (node.catalog for node in group.nodes)
        for number in range(20):
            key = b"key-%02d" % number
            await first.submit(BUCKET, key, kit.put(key, b"%d" % number))
            found = await second.find(BUCKET, key)
            assert found.version.body.data == b"%d" % number
        page = await third.list_current(BUCKET, prefix=b"", delimiter=b"", after=b"", limit=7)
        assert [row[0] for row in page.rows] == [b"key-%02d" % number for number in range(7)]
        assert page.next_after == b"key-06"
        assert (await third.usage(BUCKET)).objects == 20
        command = kit.put_extent(b"large", 5_000_000)
        await first.submit(BUCKET, b"large", command)
        extent = command.version.body.extent
        partition = partitioning.partition_of(BUCKET.bucket_id, BUCKET.spread, b"large")
        for node in group.nodes:
            for walk in ("references", "extents"):
                assert await getattr(node.catalog, walk)(partition, None, limit=9) == (
                    [extent],
                    None,
                )
            found, _ = await node.catalog.readable(partition, None, limit=9)
            assert [(each.extent, each.key) for each in found] == [(extent, b"large")]
        leader = group.leader(partitioning.partition_of(BUCKET.bucket_id, BUCKET.spread, b"key-00"))
        asked = [call for link in leader.links.values() for call in link.calls].count(READ.name)
        await leader.catalog.find(BUCKET, b"key-00")
        assert [call for link in leader.links.values() for call in link.calls].count(
            READ.name
        ) == asked

    run(tmp_path, scenario)


@pytest.mark.parametrize("is_released", [False, True])
def test_any_node_scans_the_references_of_all_leaders(tmp_path, monkeypatch, is_released):
    """A node of release 0.5.0 lacks the method, and its partitions are walked by key."""
    require("descriptors")
    monkeypatch.setattr("objstore.metadata.sqlite.reference_scan_by_page.ROWS_MIN", 1)
    if is_released:
        register = Router.register
        monkeypatch.setattr(
            Router, "register", lambda *terms: None if terms[1] is SCAN else register(*terms)
        )

    async def scenario(group, kit):
        puts = [kit.put_extent(b"key-%d" % number, 9) for number in range(100)]
        catalog = group.nodes[0].catalog
        await asyncio.gather(*(catalog.submit(BUCKET, put.version.key, put) for put in puts))
        attempted = set()
        for node in group.nodes:
            progress, found = ScanProgress.start(range(partitioning.PARTITIONS_COUNT)), set()
            scan = ReferenceScan(node.catalog, progress)
            while scan.has_work:
                found |= {reference.extent for _, reference in await scan.read()}
                attempted |= {(node, partition) for partition in progress.attempts}
            assert found == {put.version.body.extent for put in puts}
        assert (len(attempted) == BUCKET.spread * len(group.nodes)) != is_released

    run(tmp_path, scenario)


def test_a_command_is_not_repeated_after_a_suspend(tmp_path, monkeypatch):
    """Its stored result may have expired, so that the leader would apply it a second time."""
    read_clock = time.clock_gettime

    async def scenario(group, kit):
        partition = partitioning.partition_of(BUCKET.bucket_id, BUCKET.spread, b"key")
        sender = next(node for node in group.nodes if node is not group.leader(partition))
        calls = []

        def suspend():
            monkeypatch.setattr(time, "clock_gettime", lambda clock: read_clock(clock) + 3_600)

        async def lose_response(_partitions, call):
            calls.append(await call)
            if len(calls) > 1:
                return calls[-1]
            asyncio.get_running_loop().call_soon(suspend)
            raise Unavailable("no response")

        monkeypatch.setattr(sender.catalog, "_unless_moved", lose_response)
        with pytest.raises(Unavailable):
            await sender.catalog.submit(BUCKET, b"key", kit.put(b"key", b"old"))
        assert len(calls) == 1

    run(tmp_path, scenario)


def test_restarted_node_catches_up_from_the_log(tmp_path):
    """A reboot delays clients briefly and needs no image."""

    async def scenario(group, kit):
        written = {}

        async def write(catalog, name):
            for number in range(12):
                key = b"%s-%02d" % (name, number)
                await catalog.submit(BUCKET, key, kit.put(key, name))
                written[key] = name

        await write(group.nodes[0].catalog, b"before")
        for gone in group.nodes:
            asked = group.nodes[(group.nodes.index(gone) + 1) % 3]
            writing = asyncio.gather(write(asked.catalog, gone.name.encode()))
            await gone.end()
            await writing
            await gone.start()
            await until(
                lambda gone=gone: all(REJOINED.name in link.calls for link in gone.links.values())
            )
            for key, data in written.items():
                found = (await gone.catalog.find(BUCKET, key)).version
                assert found is not None, key
                assert found.body.data == data
        page = await asked.catalog.list_current(
            BUCKET, prefix=b"", delimiter=b"-", after=b"", limit=100
        )
        assert list(page.common_prefixes) == [b"before-", b"n0-", b"n1-", b"n2-"]
        copied = [store.copies.copied_rows for node in group.nodes for store in node.host.stores]
        assert not any(copied)

    run(tmp_path, scenario)


def test_isolated_leader_serves_no_request(tmp_path):
    """It still considers itself the leader, but its state is stale."""

    async def scenario(group, kit):
        partition = partitioning.partition_of(BUCKET.bucket_id, BUCKET.spread, b"key")
        await group.nodes[0].catalog.submit(BUCKET, b"key", kit.put(b"key", b"old"))
        old = group.leader(partition)
        other = next(node for node in group.nodes if node is not old)
        old.etcd.hears.clear()
        old.cut()
        await other.catalog.submit(BUCKET, b"key", kit.put(b"key", b"new"))
        assert old.host.is_serving(partition)
        old.catalog.retry_timeout_s = 0.0
        with pytest.raises(NotLeader):
            await old.catalog.find(BUCKET, b"key")
        with pytest.raises(NotLeader):
            await old.catalog.usage(BUCKET)
        old.cut(is_cut=False)
        old.etcd.hears.set()
        old.catalog.retry_timeout_s = 600.0
        found = await old.catalog.find(BUCKET, b"key")
        assert found.version.body.data == b"new"

    run(tmp_path, scenario)


def test_ring_change_moves_replicas_and_leaders_to_the_new_node(tmp_path):
    """The cluster keeps running while the new node receives images."""

    async def scenario(group, kit):
        catalog = group.nodes[1].catalog
        for number in range(20):
            key = b"key-%02d" % number
            await catalog.submit(BUCKET, key, kit.put(key, b"%d" % number))
        group.members = group.nodes[1:]
        await until(lambda: group.is_settled(2))
        await group.nodes[0].end()
        await group.nodes[1].end()
        await group.nodes[1].start()
        for number in range(20):
            found = await group.nodes[3].catalog.find(BUCKET, b"key-%02d" % number)
            assert found.version.body.data == b"%d" % number

    run(tmp_path, scenario, count=4)
