"""The simulation's etcd model and real etcd pass the same tests, through the shipped client."""

from __future__ import annotations

import asyncio
import random
import shutil
from contextlib import AsyncExitStack, aclosing, closing, suppress
from functools import partial

import pytest

from objstore.cluster.control.store import Change, Precondition, Stamp
from objstore.cluster.peers.credentials import etcd_client_context, etcd_pem_files
from objstore.cluster.peers.secret import new_secret
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import (
    add_learner,
    entry_of,
    list_members,
    member_nodes,
    promote,
    quorum_read,
)
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.initial_members import NodeAddress, initial_cluster_option
from objstore.etcd.member.exit_diagnosis import ExitDiagnosis
from objstore.etcd.member.process import (
    MemberCredentials,
    member_options,
    read_log,
    running_etcd,
)
from objstore.etcd.member.program import find_program
from objstore.etcd.member.version_check import running_versions
from objstore.model.errors import HistoryForgotten, Unavailable
from objstore.outbound.http import HttpConnection
from tests.kit.control_simulation import etcd_api
from tests.kit.control_simulation.etcd import EtcdModel
from tests.kit.control_simulation.loop import SimulatedLoop, SimulatedProcess
from tests.kit.control_simulation.network import Network
from tests.kit.machines.ports import reserved_ports

HOST = "127.0.0.1"


class Members:
    """Three etcd members."""

    def __init__(self, stack, folder, run):
        secrets = [new_secret(bytes(32))]
        self.tls = etcd_client_context(secrets)
        self.nodes = [NodeAddress(HOST, stack.enter_context(reserved_ports(3))) for _ in range(3)]
        self.data = {node: folder / str(node.port) for node in self.nodes}
        self._credentials = MemberCredentials(*etcd_pem_files(secrets, [HOST]), self.tls)
        self._stack, self._run, self._running = stack, run, {}

    async def start(self, node, members="", state="new", *more):
        first = (
            [f"--initial-cluster={members}", f"--initial-cluster-state={state}"] if members else []
        )
        options = [*member_options(node, self.data[node]), *first, *more]
        process, diagnosis = (
            await self._stack.enter_async_context(self._run(options, self._credentials)),
            ExitDiagnosis(),
        )
        self._running[node] = (
            process,
            diagnosis,
            asyncio.get_running_loop().create_task(read_log(process, diagnosis)),
        )
        self._stack.push_async_callback(self.kill, node)

    async def kill(self, node):
        with suppress(ProcessLookupError):
            self._running[node][0].kill()
        await self.exit_of(node)

    async def exit_of(self, node):
        _, diagnosis, reading = self._running[node]
        await reading
        return diagnosis

    def _settings(self, node, call_s=20):
        return EtcdSettings(
            [node.client_url], "objstore/", tls=self.tls, call_s=call_s, attempt_s=call_s
        )

    def client(self, node, **limits):
        return self._stack.enter_context(closing(EtcdClient(self._settings(node, **limits))))

    async def store(self, node):
        """Wait until the member serves."""
        await once_possible(partial(quorum_read, self.client(node, call_s=2)))
        return await self._stack.enter_async_context(
            EtcdControlStore(self._settings(node), jitter=random.Random(0))
        )


async def once_possible(call):
    while True:
        with suppress(Unavailable):
            return await call()
        await asyncio.sleep(0.2)


@pytest.fixture(params=["model", pytest.param("real", marks=pytest.mark.system)])
def with_members(request, tmp_path, monkeypatch):
    async def main(scenario, run):
        async with AsyncExitStack() as stack, asyncio.timeout(120):
            members = Members(stack, tmp_path, run)
            for node in members.nodes:
                await members.start(node, initial_cluster_option(members.nodes))
            for node in members.nodes:
                await members.store(node)
            await scenario(members, *members.nodes)

    if request.param == "real":
        program = asyncio.run(find_program(name=str(request.getfixturevalue("etcd_program"))))
        return lambda scenario: asyncio.run(main(scenario, partial(running_etcd, program)))
    loop, chance = SimulatedLoop(), random.Random(0)
    model = EtcdModel(Network(loop, chance), chance)
    monkeypatch.setattr(HttpConnection, "open", partial(etcd_api.connect, model))
    return lambda scenario: SimulatedProcess(HOST).context.run(
        loop.run, main(scenario, partial(model.running_etcd, None))
    )


def test_revisions_conditions_and_watches(with_members):
    async def scenario(members, a, b, _c):
        store, other = await members.store(a), await members.store(b)
        assert await store.dump() == (1, [])
        assert await store.put("x", b"1", expected_revision=0) == 2
        assert await store.put("x", b"2", expected_revision=0) is None
        assert await store.put("y", b"", while_held=Precondition("x", 0)) is None
        assert await store.put("y", b"3", stamp=Stamp(Precondition("x", 2), {"marker": b""})) == 3
        with pytest.raises(HistoryForgotten):
            await store.put("z", b"", stamp=Stamp(Precondition("missing", 1), {}))
        assert [await store.remove("x"), await store.remove("x"), await other.revision()] == [
            4,
            0,
            4,
        ]
        assert [(item.key, item.revision) for item in await other.list("", limit=1)] == [
            ("marker", 3)
        ]
        async with aclosing(other.watch("", after_revision=2)) as changes:
            seen = [await anext(changes) for _ in range(3)]
        assert seen == [Change("y", b"3", 3), Change("marker", b"", 3), Change("x", None, 4)]
        with pytest.raises(HistoryForgotten):
            await anext(other.watch("", after_revision=5))

    with_members(scenario)


def test_a_minority_serves_nothing_and_a_rebuilt_member_is_no_help_to_it(with_members):
    async def scenario(members, a, b, c):
        await members.kill(c)
        store = await members.store(a)
        await store.put("x", b"1")
        watch = store.watch_batches("", after_revision=1)
        await anext(watch)
        await members.kill(b)
        assert [batch async for batch in watch] == []
        assert sorted(await member_nodes(members.client(a))) == sorted(members.nodes)

        shutil.rmtree(members.data[b])
        await members.start(b, initial_cluster_option([b]), "new", "--initial-cluster-token=next")
        assert await (await members.store(b)).dump() == (1, [])
        with pytest.raises(Unavailable):
            await quorum_read(members.client(a, call_s=1))

        # A member that starts without a quorum tells its version, but not even its member list.
        await members.kill(a)
        await members.start(a)
        while not await running_versions([a.member_url], members.tls):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
        with pytest.raises(Unavailable):
            await list_members(members.client(a, call_s=1))
        await members.start(c)
        assert (await (await members.store(c)).get("x")).value == b"1"

    with_members(scenario)


def test_a_member_on_stale_empty_and_replaced_volumes(with_members, tmp_path):
    async def scenario(members, a, b, c):
        await members.kill(c)
        shutil.copytree(members.data[c], tmp_path / "stale", ignore=shutil.ignore_patterns("*.tmp"))
        store, client = await members.store(a), members.client(a)
        await members.start(c)
        await store.put("x", b"1")
        await members.store(c)
        await members.kill(c)
        members.data[c].rename(tmp_path / "original")
        (tmp_path / "stale").rename(members.data[c])
        await members.start(c)
        assert "out of range" in (await members.exit_of(c)).cause

        shutil.rmtree(members.data[c])
        await members.start(c, initial_cluster_option(members.nodes))
        assert "already been bootstrapped" in (await members.exit_of(c)).cause

        shutil.rmtree(members.data[c], ignore_errors=True)
        listed = await once_possible(partial(add_learner, client, c))
        learner = entry_of(await list_members(client), c)
        assert sorted(await member_nodes(client)) == sorted([a, b])
        with pytest.raises(Unavailable, match="in sync"):
            await promote(client, learner)
        await members.start(c, listed, "existing")
        await once_possible(partial(promote, client, learner))
        assert (await (await members.store(c)).get("x")).value == b"1"

        await members.kill(c)
        shutil.rmtree(members.data[c])
        (tmp_path / "original").rename(members.data[c])
        await members.start(c)
        assert (await members.exit_of(c)).is_removed

    with_members(scenario)
