"""The cluster catalog of a worker process."""

from __future__ import annotations

import asyncio

from objstore.metadata import partitioning
from objstore.metadata.nodes.worker_catalog import MainProcessNode, WorkerCatalog
from objstore.metadata.replicas import leader_assignments as leader_names
from objstore.metadata.state_machine.commands import OpenShard
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import PARTITIONS, Link, open_nodes
from tests.kit.fakes.followed import following

BUCKET = bucket_record(spread=PARTITIONS)


def test_worker_and_nodes_see_each_others_writes(tmp_path, monkeypatch):
    """This includes partitions that the worker's own node leads, before and after a leader change."""
    for module in (partitioning, leader_names):
        monkeypatch.setattr(module, "PARTITIONS_COUNT", PARTITIONS)

    async def play():
        async with open_nodes(tmp_path) as group, following(tmp_path, group.etcd) as control:
            owner, *others = group.nodes
            own = MainProcessNode(Link(owner), owner.name)
            beside = WorkerCatalog(control, [own, *map(Link, others)])
            beside.catalog.retry_timeout_s = 600.0
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(beside.map.follow())
                await beside.map.loaded()
                await scenario(group, beside.catalog)
                task.cancel()
            beside.close()

    async def scenario(group, catalog):
        kit = CommandKit(BUCKET.bucket_id)
        other = group.nodes[1].catalog
        await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
        keys = [b"key-%02d" % number for number in range(3 * PARTITIONS)]
        for key in keys:
            await catalog.submit(BUCKET, key, kit.put(key, key))
            assert (await other.find(BUCKET, key)).version.body.data == key
        group.nodes[2].cut()
        for key in keys:
            await other.submit(BUCKET, key, kit.put(key, b"new" + key))
            assert (await catalog.find(BUCKET, key)).version.body.data == b"new" + key
        page = await catalog.list_current(BUCKET, prefix=b"", delimiter=b"", after=b"", limit=99)
        assert [row[0] for row in page.rows] == keys

    asyncio.run(play())
