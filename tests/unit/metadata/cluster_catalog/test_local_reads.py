"""Reads from the replicas on the caller's own node: when they are used, and that they are never stale."""

from __future__ import annotations

import asyncio
import random
from types import SimpleNamespace

import pytest

from objstore.metadata.cluster_catalog import local_reads
from objstore.metadata.cluster_catalog.local_partitions import GATHER, READ
from objstore.metadata.cluster_catalog.settled_board import SETTLED, SettledBoard, unpack
from objstore.metadata.partitioning import partition_of, partitions_of
from objstore.metadata.replicas.writer.settled import SettledReplicas
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.workers.serving_board import SERVING_WORD
from objstore.model.errors import CorruptRecord, NotLeader, Unavailable
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import make_small, open_nodes
from tests.kit.waiting import until

BUCKET = bucket_record(spread=4)
KEY = b"key"


@pytest.fixture(autouse=True)
def small(monkeypatch):
    make_small(monkeypatch)
    monkeypatch.setattr(SETTLED, "timeout_s", 300.0)
    monkeypatch.setattr(local_reads, "AVOID_S", 0.0)


def run(tmp_path, scenario, count=3):
    async def play():
        async with asyncio.timeout(300), open_nodes(tmp_path, count, members_count=count) as group:
            kit, catalog = CommandKit(BUCKET.bucket_id), group.nodes[0].catalog
            await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            await catalog.submit(BUCKET, KEY, kit.put(KEY, b"0"))
            await settled(group.nodes)
            await scenario(group, kit)

    asyncio.run(play())


def key_partition():
    return partition_of(BUCKET.bucket_id, BUCKET.spread, KEY)


def indexes(node):
    return tuple(
        unpack(node.host.board.words[SERVING_WORD + p]).log_index
        for p in partitions_of(BUCKET.bucket_id, BUCKET.spread)
    )


async def settled(nodes):
    await until(lambda: all(indexes(nodes[0])) and len({indexes(node) for node in nodes}) == 1)


def reads_of(node):
    """Return and forget the RPCs that a node has made for reads."""
    calls = [call for link in node.links.values() for call in link.calls]
    for link in node.links.values():
        link.calls.clear()
    return [call for call in calls if call in {SETTLED.name, READ.name, GATHER.name}]


def follower_of(group):
    return next(node for node in group.nodes if node is not group.leader(key_partition()))


async def value_on(node):
    return (await node.catalog.find(BUCKET, KEY)).version.body.data


@pytest.mark.parametrize("count", [3, 5])
def test_concurrent_local_reads_share_one_freshness_rpc_to_each_peer_needed_for_a_majority(
    tmp_path, count
):
    async def scenario(group, _kit):
        for node in group.nodes:
            reads_of(node)
            *values, usage = await asyncio.gather(
                *(value_on(node) for _ in range(10)), node.catalog.usage(BUCKET)
            )
            assert (values, usage.objects) == ([b"0"] * 10, 1)
            assert reads_of(node) == [SETTLED.name] * (count // 2)

    run(tmp_path, scenario, count)


class SettledStore:
    """A catalog file whose replica of partition 0 is settled at this index."""

    def __init__(self, log_index, voters_count, replica="d0", others=()):
        voters = SimpleNamespace(voters=[replica, *others, *"abcd"][:voters_count])
        log = SimpleNamespace(is_settled=True, last_index=log_index, membership=voters)
        log.replica, log.applied_index = replica, log_index
        self.settled = SettledReplicas()
        self.settled.update(SimpleNamespace(partition=0, log=log, behind=()))


@pytest.mark.parametrize(
    ("voters_count", "local_indexes", "peers_needed"),
    [
        (4, (7, 7), 1),
        (4, (7, 6), 2),
        (5, (7, 7), 1),
        (3, (7, 7, 7), 0),
        (3, (6, 7, 6), 1),
        (2, (7,), 1),
    ],
)
def test_each_local_replica_at_the_newest_index_counts_for_the_majority(
    voters_count, local_indexes, peers_needed
):
    board = SettledBoard()
    board.show([SettledStore(index, voters_count) for index in local_indexes])
    local = unpack(board.words[SERVING_WORD])
    assert (local.log_index, local.peers_needed) == (7, peers_needed)
    assert board.file(local.file).settled.get(0).log_index == 7


def test_a_hard_disk_counts_for_the_majority_but_leaves_reads_to_a_catalog_drive():
    board, disk = SettledBoard(), SettledStore(7, 3, "d0", ["cat-1"])
    board.show([disk])
    assert board.words[SERVING_WORD] == 0
    board.show([disk, ssd := SettledStore(7, 3, "cat-1", ["d0"])])
    local = unpack(board.words[SERVING_WORD])
    assert (board.file(local.file), local.peers_needed) == (ssd, 0)


def test_a_local_replica_stops_counting_before_its_log_changes():
    board, stores = SettledBoard(), [SettledStore(7, 4), SettledStore(7, 4)]
    board.show(stores)
    stores[0].settled.withdraw(0)
    local = unpack(board.words[SERVING_WORD])
    assert (board.file(local.file), local.peers_needed) == (stores[1], 2)


def test_follower_that_missed_a_write_does_not_serve_stale_data_from_its_local_replica(tmp_path):
    async def scenario(group, kit):
        behind = follower_of(group)
        others = [node for node in group.nodes if node is not behind]
        behind.etcd.hears.clear()
        behind.cut()
        await others[0].catalog.submit(BUCKET, KEY, kit.put(KEY, b"1"))
        assert all(indexes(behind))
        behind.catalog.retry_timeout_s = 0.0
        with pytest.raises((NotLeader, Unavailable)):
            await value_on(behind)
        for link in behind.links.values():  # It can ask again, but still receives no entries.
            link.is_cut = False
        behind.etcd.hears.set()
        behind.catalog.retry_timeout_s = 600.0
        assert await value_on(behind) == b"1"

    run(tmp_path, scenario)


def test_followers_serve_reads_without_the_leader_if_the_partition_has_no_writes_in_flight(
    tmp_path,
):
    async def scenario(group, _kit):
        leader = group.leader(key_partition())
        others = [node for node in group.nodes if node is not leader]
        for node in others:
            node.etcd.hears.clear()
        await leader.end()
        for node in others:
            assert await value_on(node) == b"0"
            assert not node.host.is_serving(key_partition())

    run(tmp_path, scenario)


def test_damaged_row_in_a_follower_is_read_from_the_leader(tmp_path, monkeypatch):
    async def scenario(group, _kit):
        node, find = follower_of(group), CatalogReader.find

        def find_damage(reader, *args, **kwargs):
            if reader is node.host.stores[0].reader:
                raise CorruptRecord("a bit has flipped")
            return find(reader, *args, **kwargs)

        monkeypatch.setattr(CatalogReader, "find", find_damage)
        assert await value_on(node) == b"0"

    run(tmp_path, scenario)


def test_read_bypasses_a_local_catalog_file_that_the_scrub_marked_as_damaged(tmp_path):
    async def scenario(group, _kit):
        node = follower_of(group)
        node.host.condemn(node.replica)
        await until(lambda: not any(indexes(node)))
        reads_of(node)
        assert await value_on(node) == b"0"
        assert SETTLED.name not in reads_of(node)

    run(tmp_path, scenario)


def test_no_read_is_older_than_an_acknowledged_write_or_an_earlier_read(tmp_path):
    """The writer pauses at random, so reads meet settled, settling and busy replicas."""

    async def scenario(group, kit):
        choices, newest, is_over = random.Random(1), 0, False

        async def read(node):
            nonlocal newest
            while not is_over:
                before = newest
                value = int(await value_on(node))
                assert value >= before
                newest = max(newest, value)
                await asyncio.sleep(0.002)

        async with asyncio.TaskGroup() as tasks:
            for node in group.nodes:
                tasks.create_task(read(node))
            for value in range(1, 25):
                writer = choices.choice(group.nodes).catalog
                await writer.submit(BUCKET, KEY, kit.put(KEY, b"%d" % value))
                newest = max(newest, value)
                await (
                    settled(group.nodes) if value % 4 == 0 else asyncio.sleep(choices.random() / 20)
                )
            is_over = True
        calls = {call for node in group.nodes for call in reads_of(node)}
        assert calls == {SETTLED.name, READ.name}

    run(tmp_path, scenario)
