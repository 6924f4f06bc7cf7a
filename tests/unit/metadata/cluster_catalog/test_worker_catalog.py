"""The cluster catalog of a worker process."""

from __future__ import annotations

import asyncio

from objstore.metadata import partitioning
from objstore.metadata.cluster_catalog import worker_catalog
from objstore.metadata.cluster_catalog.settled_board import SETTLED
from objstore.metadata.cluster_catalog.worker_catalog import MainProcessNode, WorkerCatalog
from objstore.metadata.replicas.leaders_and_voters import leader_assignments as leader_names
from objstore.metadata.state_machine.commands import OpenShard
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.rpc.shared_page import SharedPage
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.node_group import PARTITIONS, Link, open_nodes
from tests.kit.fakes.followed import following

BUCKET = bucket_record(spread=PARTITIONS)


def test_worker_and_nodes_see_each_others_writes(tmp_path, monkeypatch):
    """This includes partitions that the worker's own node leads, before and after a leader change."""
    for module in (partitioning, leader_names):
        monkeypatch.setattr(module, "PARTITIONS_COUNT", PARTITIONS)

    monkeypatch.setattr(worker_catalog, "_FILES_POLL_S", 0.02)
    links = []

    async def play():
        async with open_nodes(tmp_path) as group, following(tmp_path, group.etcd) as control:
            owner, *others = group.nodes
            own = MainProcessNode(Link(owner), owner.name)
            links.extend(map(Link, others))
            page = SharedPage()
            owner.host.board.share(owner.router, page)
            beside = WorkerCatalog(control, own, links, page, WorkerReplicas(page, own))
            beside.catalog.retry_timeout_s = 600.0
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(beside.follow())
                await beside.map.loaded()
                await scenario(group, beside.catalog)
                task.cancel()
            await beside.close()
            page.close()

    async def scenario(group, catalog):
        kit = CommandKit(BUCKET.bucket_id)
        other = group.nodes[1].catalog
        await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
        keys = [b"key-%02d" % number for number in range(3 * PARTITIONS)]
        for key in keys:
            await catalog.submit(BUCKET, key, kit.put(key, key))
            assert (await other.find(BUCKET, key)).version.body.data == key
        async with asyncio.timeout(300):
            while True:
                for link in links:
                    link.calls.clear()
                assert (await catalog.usage(BUCKET)).objects == len(keys)
                if {call for link in links for call in link.calls} == {SETTLED.name}:
                    break  # The worker has read its node's file.
                await asyncio.sleep(0.02)
        group.nodes[2].cut()
        for key in keys:
            await other.submit(BUCKET, key, kit.put(key, b"new" + key))
            assert (await catalog.find(BUCKET, key)).version.body.data == b"new" + key
        page = await catalog.list_current(BUCKET, prefix=b"", delimiter=b"", after=b"", limit=99)
        assert [row[0] for row in page.rows] == keys

    asyncio.run(play())
