"""Nodes that look after an etcd of their own: founding, kills, a new drive, a member that does not come back."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import threading
from contextlib import closing
from dataclasses import replace
from functools import partial

import pytest
from structlog.testing import capture_logs

from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import list_members
from objstore.etcd.client.messages import DeleteReply, MembersReply, StatusReply
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.initial_members import MemberState, NodeAddress
from objstore.etcd.member import local_member, maintenance
from objstore.etcd.member import ports as member_ports
from objstore.etcd.member import process as etcd_process
from objstore.etcd.member.program import EtcdProgram, find_program
from objstore.etcd.member.stored_state import read_state
from objstore.etcd.member.version_check import running_versions
from objstore.etcd.removal import EtcdMembership
from objstore.model.errors import InvalidArgument, StorageFull, Unavailable
from objstore.operating_system import machine
from tests.kit.machines.etcd_nodes import EtcdNodes
from tests.kit.machines.etcd_versions import MINORS
from tests.kit.waiting import until


@pytest.fixture
def program(etcd_program):
    """Give what a node finds on PATH."""
    return asyncio.run(find_program(str(etcd_program.parent)))


async def patiently(call):
    """Repeat what may be repeated, until a majority answers; bounded by the test's own time-out."""
    while True:
        try:
            return await call()
        except (Unavailable, InvalidArgument):
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("lose", [EtcdNodes.wipe, EtcdNodes.wipe_in_founding, EtcdNodes.damage])
def test_a_member_without_its_data_joins_the_others(program, tmp_path, lose):
    """It must come back as a new member of the old cluster: not as the old one without its memory, nor as a second cluster."""

    async def scenario(cluster):
        first, second, third = cluster.nodes
        for member in [cluster.start(node) for node in cluster.nodes]:
            await member.serving.wait()
        async with EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store:
            await patiently(lambda: store.put("a", b"1"))
            await cluster.kill(first)
            lose(cluster, first)
            member = cluster.start(first)
            await member.serving.wait()
            assert (await member.report()).standing is MemberState.MEMBER
            await cluster.kill(second)  # from now on the new one is needed
            assert (await patiently(lambda: store.get("a"))).value == b"1"
        client = EtcdClient(cluster.settings)
        found = await patiently(lambda: list_members(client))
        assert sorted(each.name for each in found) == sorted(map(str, cluster.nodes))
        client.close()
        assert third

    async def inside():
        async with EtcdNodes(program, tmp_path, 3) as cluster:
            await scenario(cluster)

    asyncio.run(inside())


async def voters_and_learners(cluster):
    with closing(EtcdClient(cluster.settings)) as client:
        found = await patiently(lambda: list_members(client))
    learners = sum(each.is_learner for each in found)
    return len(found) - learners, learners


def test_failed_joins_leave_a_single_member_alone_and_later_ones_succeed(
    program, tmp_path, monkeypatch, set_timeouts
):
    """As a voter, either of the failing members would end the quorum. Once they work, both join at the same moment."""
    set_timeouts(etcd_join_s=1.0)
    monkeypatch.setattr(local_member, "RETRY_MAX_S", 0.5)
    monkeypatch.setattr(etcd_process, "STOP_TIMEOUT_S", 0.1)
    broken = tmp_path / "etcd"

    def install(start):
        script = f'#!/bin/sh\n[ "$1" = --version ] && exec {program.path} "$1"\n{start}\n'
        (tmp_path / "new").write_text(script)
        (tmp_path / "new").chmod(0o755)
        (tmp_path / "new").replace(broken)

    async def scenario(cluster, store):
        first, *new = cluster.nodes
        await cluster.start(first, [first]).serving.wait()
        cluster.program = EtcdProgram(broken, program.version)
        install("exit 1")
        members = [cluster.start(node) for node in new]
        await until(lambda: all("exits when it joins" in each.problem for each in members))
        await store.put("a", b"1")
        install("exec sleep 60")
        await until(lambda: any("did not catch up" in each.problem for each in members))
        await store.put("a", b"2")
        assert (await voters_and_learners(cluster))[0] == 1
        install(f'exec {program.path} "$@"')
        for member in members:
            await member.serving.wait()
        assert await voters_and_learners(cluster) == (3, 0)
        assert not any(each.problem for each in members)

    async def inside():
        async with (
            EtcdNodes(program, tmp_path, 3) as cluster,
            EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store,
        ):
            await scenario(cluster, store)

    asyncio.run(inside())


@pytest.mark.parametrize("loses_responses", [False, True])
def test_the_last_member_survives_a_crash_just_after_the_others_were_removed(
    program, tmp_path, monkeypatch, loses_responses
):
    async def write_without_response(client, path, *arguments, write=EtcdClient.write):
        response = await write(client, path, *arguments)
        if path.endswith("/member/remove"):
            raise Unavailable("the outcome is unknown")
        return response

    if loses_responses:
        monkeypatch.setattr(EtcdClient, "write", write_without_response)

    async def scenario():
        async with EtcdNodes(program, tmp_path, 3) as cluster:
            last, *others = cluster.nodes
            for member in [cluster.start(node) for node in cluster.nodes]:
                await member.serving.wait()
            cluster.removed.update(others)
            for node in others:
                membership = EtcdMembership(cluster.settings)
                try:
                    await membership.resign(node)
                except (Unavailable, InvalidArgument):  # A removed member cannot step down again.
                    await patiently(partial(membership.remove, str(node)))
                await cluster.kill(node)
            await cluster.kill(last)
            await asyncio.wait_for(cluster.start(last).serving.wait(), 60)

    asyncio.run(scenario())


def test_a_full_member_frees_its_space_and_clears_the_alarm(program, tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "QUOTA_BYTES_MIN", 1_000_000)
    monkeypatch.setattr(local_member, "_CHECK_S", 1.0)

    async def fill(store):
        while True:
            await store.put("a", os.urandom(100_000))

    async def scenario():
        async with (
            EtcdNodes(program, tmp_path, 1) as cluster,
            EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store,
        ):
            await cluster.start(cluster.nodes[0]).serving.wait()
            with capture_logs() as logged:
                with pytest.raises(StorageFull):
                    await fill(store)
                await until(lambda: any(each["event"] == "etcd_alarm_cleared" for each in logged))
            await store.put("a", os.urandom(100_000))
            assert next(tmp_path.glob("*/data/member/snap/db")).stat().st_size < 1_000_000

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "minor", [5, *(pytest.param(m, marks=pytest.mark.extended) for m in (4, 6, 7))]
)
def test_members_shrink_their_files_under_steady_writes(
    etcd_versions, tmp_path, monkeypatch, minor
):
    monkeypatch.setattr(maintenance, "GROWTH_BYTES", 1_000_000)
    monkeypatch.setattr(maintenance, "_DEFRAGMENT_CHANCE", 0.3)
    monkeypatch.setattr(local_member, "_CHECK_S", 0.2)

    def sizes():
        return [path.stat().st_size for path in tmp_path.glob("*/data/member/snap/db")]

    async def scenario():
        program = await find_program(str(etcd_versions[minor].parent))
        async with (
            EtcdNodes(program, tmp_path, 3) as cluster,
            EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store,
        ):
            for member in [cluster.start(node) for node in cluster.nodes]:
                await member.serving.wait()
            for _ in range(60):
                await patiently(lambda: store.put("a", os.urandom(100_000)))
            # A member that compacted during these writes does so again only after another `GROWTH_BYTES`.
            while max(sizes()) > 3_000_000:
                await patiently(lambda: store.put("b", os.urandom(10_000)))
                await asyncio.sleep(0.05)
            assert len((await patiently(lambda: store.get("a"))).value) == 100_000

    asyncio.run(scenario())


@pytest.mark.parametrize("minor", MINORS)
def test_the_database_of_a_stopped_member_reveals_version_and_members(
    etcd_versions, tmp_path, minor
):
    async def scenario():
        program = await find_program(str(etcd_versions[minor].parent))
        async with EtcdNodes(program, tmp_path, 1) as cluster:
            (node,) = cluster.nodes
            await cluster.start(node).serving.wait()
            data = tmp_path / str(node.port) / "data"
            await until(lambda: read_state(data).cluster_version == f"3.{minor}.0")
            await cluster.kill(node)
        assert [each.urls for each in read_state(data).members] == [(node.member_url,)]

    asyncio.run(scenario())


def test_a_member_is_looked_for_where_its_machine_is_now(program, tmp_path):
    """It keeps its data with another address. Looked for at the old one it is lost with the next end of its process, unseen."""

    async def scenario(cluster):
        *stay, moved, there = cluster.nodes
        for member in [cluster.start(node) for node in (*stay, moved)]:
            await member.serving.wait()
        await cluster.kill(moved)
        cluster.move(moved, there)
        await cluster.start(there, [*stay, there]).serving.wait()
        client = EtcdClient(cluster.settings)
        found = await patiently(lambda: list_members(client))
        client.close()
        assert {url for each in found for url in each.urls} == {
            node.member_url for node in (*stay, there)
        }

    async def inside():
        async with EtcdNodes(program, tmp_path, 4) as cluster:
            await scenario(cluster)

    asyncio.run(inside())


async def make_leader(cluster, node):
    """Transfer the leadership from the first node, unless the node has it already."""
    urls = (node.client_url, cluster.nodes[0].client_url)
    target, first = (EtcdClient(replace(cluster.settings, endpoints=(url,))) for url in urls)
    with closing(target), closing(first):
        own = (await target.read("/v3/cluster/member/list", {}, MembersReply)).header.member_id
        if (await target.read("/v3/maintenance/status", {}, StatusReply)).leader != own:
            await first.write(
                "/v3/maintenance/transfer-leadership", {"targetID": str(own)}, DeleteReply
            )


def test_two_members_swap_their_addresses(program, tmp_path):
    async def scenario(cluster):
        first, second, third = cluster.nodes
        for member in [cluster.start(node) for node in cluster.nodes]:
            await member.serving.wait()
        await cluster.kill(second)
        await cluster.kill(third)
        aside = NodeAddress(first.host, 0)
        for source, target in ((second, aside), (third, second), (aside, third)):
            cluster.move(source, target)
        moved = [cluster.start(second)]
        await patiently(
            lambda: make_leader(cluster, second)
        )  # The other moved member cannot reach it.
        for member in [*moved, cluster.start(third)]:
            await member.serving.wait()
        client = EtcdClient(cluster.settings)
        wanted = {(node.member_url, node.client_url) for node in cluster.nodes}
        while True:
            found = await patiently(lambda: list_members(client))
            if {(*each.urls, *each.client_urls) for each in found} == wanted:
                break
            await asyncio.sleep(0.1)
        client.close()
        await cluster.kill(first)
        async with EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store:
            assert await patiently(lambda: store.put("a", b"1"))

    async def inside():
        async with EtcdNodes(program, tmp_path, 3) as cluster, asyncio.timeout(120):
            await scenario(cluster)

    asyncio.run(inside())


def test_another_node_takes_the_place_of_a_dead_member_when_that_is_removed(program, tmp_path):
    """Whoever knows that a machine is gone for good says so. If it comes back it has no vote, and waits to be wanted."""

    async def scenario(cluster):
        *old, dead, spare = cluster.nodes
        members = [cluster.start(node) for node in cluster.nodes]
        async with EtcdControlStore(cluster.settings, jitter=random.Random(1)) as store:
            await patiently(lambda: store.put("a", b"1"))
        await cluster.kill(dead)
        assert not members[-1].serving.is_set()
        membership = EtcdMembership(cluster.settings)
        left = await patiently(lambda: membership.remove(str(dead)))
        assert left == tuple(sorted(map(str, old)))
        cluster.removed.add(dead)
        await members[-1].serving.wait()
        with capture_logs() as told:
            returned = cluster.start(dead)
            while not any(each["event"] == "etcd_was_removed" for each in told):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        assert not returned.serving.is_set()
        assert await patiently(lambda: membership.remove(str(dead))) == tuple(
            sorted(map(str, [*old, spare]))
        )

    async def inside():
        async with EtcdNodes(program, tmp_path, 4) as cluster:
            await scenario(cluster)

    asyncio.run(inside())


@pytest.mark.parametrize("minor", MINORS)
def test_under_seccomp_a_member_starts_beside_a_process_that_cannot_exit(
    etcd_versions, tmp_path, monkeypatch, minor
):
    """A stopped process keeps its listeners, like one on a hung drive. With etcd 3.4, the member waits and says why."""
    blocked = []

    async def block(process):
        os.kill(process.pid, signal.SIGSTOP)
        blocked.append(process)

    async def scenario():
        program = await find_program(str(etcd_versions[minor].parent))
        async with EtcdNodes(program, tmp_path, 1) as cluster:
            (node,) = cluster.nodes
            member = cluster.start(node)
            await member.serving.wait()
            assert not member_ports.MemberPorts(node).options(program.version), "not its process"
            with monkeypatch.context() as patch:
                patch.setattr(etcd_process, "_stop", block)
                member.pid = 0
                await cluster.kill(node)
            try:
                cluster.wipe(node)
                member = cluster.start(node)
                if minor == 4:
                    await until(lambda: "detach that drive" in member.problem)
                    blocked[0].kill()
                await member.serving.wait()
                for url in [node.member_url, node.client_url] * 8:
                    assert await running_versions([url], cluster.settings.tls)
            finally:
                blocked[0].kill()
                await blocked[0].wait()

    monkeypatch.setattr(machine, "has_seccomp", lambda: True)
    monkeypatch.setattr("objstore.etcd.member.version_check._ASK_S", 30.0)
    asyncio.run(scenario())


def test_the_event_loop_does_not_touch_the_files_of_a_member(program, tmp_path, monkeypatch):
    threads = set()

    def traced(call, path, *arguments, **options):
        if str(path).startswith(f"{tmp_path}/"):
            threads.add(threading.current_thread())
        return call(path, *arguments, **options)

    async def scenario():
        async with EtcdNodes(program, tmp_path, 1) as cluster:
            for _ in ("bootstrap", "restart"):
                member = cluster.start(*cluster.nodes)
                with monkeypatch.context() as patch:
                    for name in ("stat", "open", "scandir", "unlink", "mkdir"):
                        patch.setattr(os, name, partial(traced, getattr(os, name)))
                    await member.serving.wait()
                    assert (await member.report()).has_data
                await cluster.kill(*cluster.nodes)

    asyncio.run(scenario())
    assert threads
    assert threading.current_thread() not in threads
