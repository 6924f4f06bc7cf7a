"""Real servers that watch each other: killed, stopped, cut off, and started with a mistake.

The test is a node itself, on a port of its own, and hears the verdicts as they fall. Its links to the servers can be cut.
It judges sooner than servers do; `OBJSTORE_CLUSTER_ROUNDS=10` repeats every fault with the limits of the product, and shows
each verdict. The etcd is that of all tests: with one of their own the test would have to run a member, too.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from objstore.cli.cluster.connection import call_node
from objstore.cluster.failure_detector import DetectorSettings, Health, Reason
from objstore.cluster.nodes import GATEWAY, NodeRecord, record_node
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.peer import BEAT
from objstore.cluster.peers.peers import VIEWS, Peers
from objstore.cluster.peers.secret import new_secret
from objstore.config.control_address import parse_control
from objstore.etcd.client.store import EtcdControlStore
from objstore.model.names import NodeId
from objstore.operating_system.clock import SystemClock
from objstore.testing.server import ServerFailed
from tests.kit.fakes.peer_nodes import node, silent_address
from tests.kit.machines.cluster_slots import cluster_slot
from tests.kit.machines.cut_link import Cut, open_link
from tests.kit.machines.etcd_process import EtcdProcess
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.warm_server import WarmServer

pytestmark = pytest.mark.system

ROUNDS = int(os.environ.get("OBJSTORE_CLUSTER_ROUNDS", "0"))
LIMITS = DetectorSettings() if ROUNDS else DetectorSettings(suspect_ms=700, down_ms=1_000)
NO_SILENCE_LIMIT = DetectorSettings(suspect_ms=200_000, down_ms=400_000)
"""Only a refused connection can mark a node down within a test."""
SECRET = new_secret(bytes(range(32)))
HOSTS = ("127.0.0.2", "127.0.0.3")
DEADLINE_S = 120.0
TUNED = SMALL | {
    "objstore.cluster.ring_builder.METADATA_WIDTH": len(HOSTS),
}
"""The test has no part of the catalogue, which would wait for it."""


class Stage:
    """Two servers, and the address at which they call the test."""

    def __init__(self, folder: Path, etcd: EtcdProcess) -> None:
        self.listening = socket.create_server(("127.0.0.1", 0))
        self.own_address = f"127.0.0.1:{self.listening.getsockname()[1]}"
        self.kept = ExitStack()
        """The addresses are the test's own, also while nobody listens there."""
        self.addresses = [self.kept.enter_context(silent_address(host)) for host in HOSTS]
        self.folder = folder
        self.control = f"etcd://127.0.0.1:{etcd.port}/?prefix={folder.name}/"
        self.secret_file = folder / "cluster.key"
        self.secret_file.write_text(SECRET.text, encoding="ascii")
        self.secret_file.chmod(0o600)

    @property
    def nodes(self) -> tuple[str, ...]:
        """The list that everybody gets. The first one of it begins the store."""
        return (*self.addresses, self.own_address)

    def server(self, number: int, **change: str) -> WarmServer:
        """Return one of the servers, ready to be started."""
        options = {
            "--peer-address": self.addresses[number],
            "--join": ",".join(self.nodes),
            "--cluster-secret-file": str(self.secret_file),
            "--control": self.control,
        } | change
        words = [word for option in options.items() for word in option]
        return WarmServer([self.folder / f"data-{number}"], arguments=words, tuned=TUNED)


async def register_test(stage):
    """Make the test a member, so that the servers dial it."""
    record = NodeRecord(NodeId("the-test"), stage.own_address, roles=(GATEWAY,))
    async with EtcdControlStore(parse_control(stage.control), jitter=Random()) as control:
        await record_node(control, record.node_id, lambda _: record)


@pytest.fixture(scope="module")
def stage(tmp_path_factory, etcd):
    """Give two servers that run."""
    stage = Stage(tmp_path_factory.mktemp("cluster"), etcd)
    stage.servers = [stage.server(number) for number in range(len(HOSTS))]
    with stage.kept, stage.listening, ExitStack() as stack, ThreadPoolExecutor(len(HOSTS)) as pool:
        stack.enter_context(cluster_slot())
        for server in stage.servers:
            stack.callback(server.close)
        list(pool.map(WarmServer.start, stage.servers))  # none is ready before it has met the other
        asyncio.run(register_test(stage))
        yield stage


class Watcher:
    """The test as a node; the links to the servers are its own."""

    def __init__(self, peers, links):
        self.peers = peers
        self.links = links
        self.verdicts = defaultdict(asyncio.Queue)
        peers.watch.on_change = lambda verdict: self.verdicts[verdict.peer].put_nowait(verdict)

    async def until(self, number, health):
        """Wait until a server is judged so; return the verdict."""
        verdicts = self.verdicts[self.peers.others[number].node_id]
        while (verdict := await verdicts.get()).after is not health:
            pass
        if ROUNDS:
            print(verdict)  # noqa: T201 - what such a run is for
        return verdict


@asynccontextmanager
async def watching(stage, limits=LIMITS, *, is_linked=False):
    """Be one of the nodes."""
    async with asyncio.timeout(DEADLINE_S), AsyncExitStack() as stack:
        links = [await stack.enter_async_context(open_link(each)) for each in stage.addresses]
        ways = {link.target: link.address if is_linked else link.target for link in links}
        own = replace(
            node("the-test", address=stage.own_address, nodes=stage.nodes),
            credentials=[credentials_of(SECRET)],
            clock=SystemClock(),
            route=ways.__getitem__,
        )
        peers = await stack.enter_async_context(Peers(own, [stage.listening.dup()], limits))
        assert await peers.first_contact(DEADLINE_S) == ()
        assert all(peer.is_connected for peer in peers.others)
        yield Watcher(peers, links)


async def views_of(peer):
    """Return the states that a server sees, by address."""
    views = await VIEWS.call(peer, None, timeout_s=DEADLINE_S)
    return {view.address: view.state for view in views}


def test_whoever_is_asked_shows_the_same_nodes(stage) -> None:
    """`cluster status` is typed on whichever machine somebody is logged in to."""

    async def scenario():
        async with watching(stage):
            for address in stage.addresses:
                given = {"peer_address": address, "cluster_secret_file": str(stage.secret_file)}
                views = await asyncio.to_thread(call_node, given, {}, None, VIEWS, None)
                assert [view.address for view in views] == list(stage.nodes)
                assert [view.address for view in views if view.state == "self"] == [address]

    asyncio.run(scenario())


def test_a_killed_server_is_missed_by_all_and_welcomed_back(stage) -> None:
    """Its clients wait for this verdict; after its restart it is the same node."""

    async def scenario():
        async with watching(stage, NO_SILENCE_LIMIT) as watcher:
            for _ in range(max(ROUNDS, 1)):
                name = watcher.peers.others[1].node_id
                await asyncio.to_thread(stage.servers[1].kill)
                verdict = await watcher.until(1, Health.DOWN)
                assert verdict.reason is Reason.REFUSED, verdict
                while (await views_of(watcher.peers.others[0]))[stage.addresses[1]] != "down":
                    pass  # each answer takes its time
                await asyncio.to_thread(stage.servers[1].start)
                await watcher.until(1, Health.ALIVE)
                assert watcher.peers.others[1].node_id == name

    asyncio.run(scenario())


def test_a_stopped_server_accuses_nobody_when_it_wakes(stage) -> None:
    """After a pause of its virtual machine it would otherwise take the leaders from all others."""

    async def scenario():
        async with watching(stage, DetectorSettings()) as watcher:
            beats = asyncio.Queue()
            respond = watcher.peers.router._taskless[BEAT.name]

            def count(body):
                beats.put_nowait(None)
                return respond(body)

            watcher.peers.router._taskless[BEAT.name] = count
            stopped = stage.servers[0]
            for _ in range(max(ROUNDS, 1)):
                said = len(stopped.log_path.read_bytes())
                os.kill(stopped.pid, signal.SIGSTOP)
                await watcher.until(0, Health.DOWN)
                os.kill(stopped.pid, signal.SIGCONT)
                await watcher.until(0, Health.ALIVE)
                while not beats.empty():
                    beats.get_nowait()
                for _ in range(10):  # of two servers: longer than it doubts itself
                    await beats.get()
                log = stopped.log_path.read_bytes()[said:].decode()
                assert "node_suspect" not in log, log

    asyncio.run(scenario())


def test_a_cut_link_is_noticed_either_way_and_heals(stage) -> None:
    """A cable, a switch, a rule of a firewall: connections stay open, and nothing arrives."""

    async def scenario():
        async with watching(stage, is_linked=True) as watcher:
            for _ in range(max(ROUNDS, 1)):
                watcher.links[0].cut(Cut.THERE | Cut.BACK)
                watcher.links[1].cut(Cut.BACK)
                for number in (0, 1):
                    verdict = await watcher.until(number, Health.DOWN)
                    assert verdict.reason is Reason.SILENCE
                    assert verdict.silence_ms >= LIMITS.down_ms, verdict
                for link in watcher.links:
                    link.cut(Cut.NONE)
                for number in (0, 1):
                    await watcher.until(number, Health.ALIVE)

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("change", "about", "why"),
    [
        (
            {"--cluster-secret-file": "other.key", "--join": "pair"},
            {},
            "have different cluster secrets",
        ),
        ({}, {"protocol_min": 2, "protocol_max": 3}, "upgrade 127.0.0.2"),
        ({"--join": "typo"}, {}, "use the same --join on all nodes"),
        ({"--peer-address": "taken"}, {}, "address already in use"),
    ],
)
def test_a_start_with_a_mistake_is_refused_and_formats_nothing(
    tmp_path, etcd, change, about, why
) -> None:
    """Once a machine has data of its own by mistake, somebody has to find out whether it may be deleted."""

    async def scenario():
        stage = Stage(tmp_path, etcd)
        typo = stage.kept.enter_context(silent_address("127.0.0.4"))
        (tmp_path / "other.key").write_text(new_secret(bytes(32)).text, encoding="ascii")
        meant = {
            "other.key": str(tmp_path / "other.key"),
            "typo": ",".join([stage.addresses[0], stage.own_address, typo]),
            "pair": f"{stage.addresses[0]},{stage.own_address}",
            "taken": stage.own_address,
        }
        own = replace(
            node("the-test", address=stage.own_address, nodes=stage.nodes, **about),
            credentials=[credentials_of(SECRET)],
            clock=SystemClock(),
        )
        with stage.kept:
            await refuse(stage, own, meant)

    async def refuse(stage, own, meant):
        async with Peers(own, [stage.listening]):
            server = stage.server(0, **{name: meant[text] for name, text in change.items()})
            with pytest.raises(ServerFailed) as refused:
                await asyncio.to_thread(server.start)
            assert why in " ".join(str(refused.value).split())
            assert not any((tmp_path / "data-0").glob("*"))
            server.close()

    asyncio.run(scenario())
