"""Leadership transfers and joins while one etcd member is dead."""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import entry_of, list_members, step_down
from objstore.etcd.client.messages import DeleteReply, StatusReply
from objstore.etcd.member import maintenance
from objstore.etcd.member.program import find_program
from tests.kit.machines.etcd_nodes import EtcdNodes
from tests.kit.waiting import until


async def leader_id(client):
    return (await client.read("/v3/maintenance/status", {}, StatusReply)).leader


async def write_until_dropped(client, transfer):
    """Write until etcd has dropped a write and the client has completed it. Return the revision of each write."""
    revisions = []
    with capture_logs() as logged:
        while not any(entry["event"] == "etcd_dropped_write" for entry in logged):
            assert not transfer.done()
            reply = await client.write("/v3/kv/put", {"key": b"a", "value": b"1"}, DeleteReply)
            revisions.append(reply.header.revision)
    return revisions


def test_leader_steps_down_although_its_first_choice_is_dead(etcd_program, tmp_path):
    """Until it abandons the transfer to that member, the leader drops every write."""

    async def scenario():
        async with EtcdNodes(await find_program(str(etcd_program.parent)), tmp_path, 3) as cluster:
            for member in [cluster.start(node) for node in cluster.nodes]:
                await member.serving.wait()
            with closing(EtcdClient(cluster.settings)) as client:
                members, leader = await list_members(client), await leader_id(client)
            nodes = {entry_of(members, node).id: node for node in cluster.nodes}
            dead, alive = (each.id for each in members if each.id != leader)
            await cluster.kill(nodes[dead])
            settings = replace(
                cluster.settings, endpoints=[nodes[leader].client_url], call_s=maintenance.CALL_S
            )
            with closing(EtcdClient(settings)) as client:
                async with asyncio.timeout(60), asyncio.TaskGroup() as group:
                    transfer = group.create_task(step_down(client))
                    revisions = await write_until_dropped(client, transfer)
                assert await leader_id(client) == alive
                assert revisions == list(range(revisions[0], revisions[-1] + 1))

    asyncio.run(scenario())


@pytest.mark.extended
def test_replaced_node_warns_that_a_dead_member_blocks_its_join(
    etcd_versions, tmp_path, monkeypatch
):
    # The kit's options switch off the check that refuses the join.
    monkeypatch.setattr("tests.kit.machines.etcd_nodes._BRISK", ())

    async def scenario():
        program = await find_program(str(etcd_versions[4].parent))
        async with EtcdNodes(program, tmp_path, 5) as cluster:
            for member in [cluster.start(node) for node in cluster.nodes]:
                await member.serving.wait()
            dead, replaced = cluster.nodes[-2:]
            await cluster.kill(dead)
            await cluster.kill(replaced)
            cluster.wipe(replaced)
            with capture_logs() as logged:
                member = cluster.start(replaced)
                found = await until(
                    lambda: [e for e in logged if "offline nodes" in e.get("next_step", "")],
                    lambda: str(logged),
                    60,
                )
            assert (found[0]["event"], found[0]["log_level"]) == ("etcd_cannot_join", "warning")
            cluster.start(dead)
            await asyncio.wait_for(member.serving.wait(), 120)

    asyncio.run(scenario())
