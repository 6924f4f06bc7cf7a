"""The start of a node among others: who must not join is told why, and what to do."""

from __future__ import annotations

import asyncio
import gc
import socket
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.nodes import REMOVED, STORAGE, NodeRecord, record_node
from objstore.cluster.peers.peers import DISCOVER
from objstore.cluster.peers.secret import new_secret
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.config.settings import ClusterSettings
from objstore.etcd.drives.startup_location import ControlLocation
from objstore.etcd.initial_members import NodeAddress, initial_cluster_option
from objstore.etcd.member.files import MemberFiles
from objstore.model.errors import Unavailable
from objstore.model.names import NodeId
from objstore.model.startup import StartupError
from objstore.node_management.changes.member_watch import MemberWatch
from objstore.node_management.joining.bootstrap import KNOWN
from objstore.node_management.joining.join import (
    asked_by_worker,
    find_cluster,
    listening,
    nodes_notice,
)
from objstore.node_management.joining.stored_roster import stored_roster
from objstore.observability.readiness import Readiness
from objstore.operating_system.clock import SystemClock
from objstore.rpc.method import BulkMethod
from objstore.runtime.tasks import background
from objstore.storage.aligned import is_aligned
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")


@pytest.fixture(autouse=True)
def _collect_transports():
    """A cancelled dial finishes its TLS handshake in the background, so an event loop can end with transports still open.

    Collect them while the filter above applies. Otherwise their warnings would fail a later test.
    """
    yield
    gc.collect()


@pytest.fixture
def secret_file(tmp_path):
    """Give the file that all nodes have."""
    file = tmp_path / "cluster.key"
    file.write_text(new_secret(bytes(32)).text, encoding="ascii")
    return file


@asynccontextmanager
async def joined(settings, node_id, readiness=None, *, has_directories=True):
    """Run a node with empty directories up to the point where it would open its control store."""
    readiness = readiness or Readiness()
    roster, _ = stored_roster(settings, NodeId(node_id), [], ControlLocation(), had_replica=False)
    roster.has_directories = has_directories
    async with (
        listening(settings, roster, SystemClock(), readiness, lambda: 0) as peers,
        background(await find_cluster(peers, readiness)),
    ):
        yield peers


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    for name in (
        "join._LONE_START_S",
        "join._SURVEY_S",
        "seeds._INTERVAL_S",
        "peer_address._RETRY_S",
    ):
        monkeypatch.setattr(f"objstore.node_management.joining.{name}", 0.02)


@pytest.fixture
def dns(monkeypatch):
    """Give a mapping from names to their addresses. Other names do not resolve."""
    names, real = {}, socket.getaddrinfo

    def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - as in `socket`
        hosts = [host] if flags & socket.AI_NUMERICHOST else names.get(host, [host])
        flags |= socket.AI_NUMERICHOST
        return [found for each in hosts for found in real(each, port, family, type, proto, flags)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return names


def start(address, join, secret_file):
    """Join, return the notice about the other nodes, and leave."""

    async def scenario():
        settings = ClusterSettings(peer_address=address, join=join, cluster_secret_file=secret_file)
        async with joined(settings, "n") as peers:
            return nodes_notice(peers)

    return asyncio.run(scenario())


def test_the_first_node_does_not_wait_for_others(secret_file) -> None:
    """Somebody has to be first; who watches it is told that the others are missing, and no names."""
    with silent_address() as own, silent_address("127.0.0.2") as other:
        notice = start(own, (own, other), secret_file)
        assert notice.startswith("no response from 1 of 2 nodes")
        assert other not in notice
        assert start(own, (own,), secret_file) == ""


def test_shards_from_other_nodes_land_where_a_drive_writes_from(secret_file) -> None:
    """A copy in between, and memory that is cleared each time, cost a node half of its processor time at large uploads."""

    async def scenario(*join):
        async def store(_body, payload):
            return b"", [payload, bytes([is_aligned(payload)])]

        def entered(number):
            settings = ClusterSettings(
                peer_address=join[number], join=join, cluster_secret_file=secret_file
            )
            return joined(settings, str(number))

        async with entered(0) as writer, entered(1) as owner:
            owner.router.register_bulk(BulkMethod[bytes, bytes]("store", 600.0), store)
            answer = await writer.others[0].exchange("store", b"", [b"1" * 9000], deadline_s=600.0)
            assert is_aligned(answer.payload)
            assert answer.payload == b"1" * 9000 + b"\1"

    with silent_address() as one, silent_address("127.0.0.2") as other:
        asyncio.run(scenario(one, other))


def test_two_nodes_never_share_an_address(secret_file) -> None:
    """The command of one machine is copied to another, with its address."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(StartupError, match="address already in use") as refused:
            start(address, (address,), secret_file)
    assert "another address of this machine" in refused.value.next_step


class Nodes:
    """Nodes on one port of 127.0.0.N that share a control store."""

    def __init__(self, port, secret_file, control):
        self.port, self.secret_file, self.control = port, secret_file, control

    def address(self, number):
        return f"127.0.0.{number}:{self.port}"

    def settings(self, number, *join):
        seeds = tuple(self.address(each) if isinstance(each, int) else each for each in join)
        return ClusterSettings(
            peer_address=self.address(number), join=seeds, cluster_secret_file=self.secret_file
        )

    async def record(self, name, number, out=""):
        record = NodeRecord(NodeId(name), self.address(number), roles=(STORAGE,), out=out)
        await record_node(self.control, record.node_id, lambda _: record)

    async def create(self, **numbers):
        await self.control.put(CLUSTER_KEY, b"cluster")
        await self.control.put(METADATA_RINGS + "1", b"")
        for name, number in numbers.items():
            await self.record(name, number)

    @asynccontextmanager
    async def member(self, name, number, *join):
        async with joined(self.settings(number, *join), name) as peers:
            watch = MemberWatch(peers, self.control)
            await watch.load()
            async with background(watch.follow):
                yield peers

    async def connected(self, peers, *numbers):
        wanted = {self.address(number): True for number in numbers}
        await until(lambda: {peer.address: peer.is_connected for peer in peers.others} == wanted)


@pytest.fixture
def play_nodes(tmp_path, secret_file):
    def play(scenario):
        async def run(port):
            async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
                await scenario(Nodes(port, secret_file, control))

        with reserved_ports(1) as port:
            asyncio.run(run(port))

    return play


def test_peers_follow_the_records_and_not_the_seeds(play_nodes) -> None:
    async def scenario(nodes):
        await nodes.create(a=1, b=2)
        worker = asked_by_worker(
            nodes.settings(1, 1), [new_secret(bytes(32))], NodeId("a"), SystemClock()
        )
        async with (
            nodes.member("a", 1, 1, 2, 9) as a,
            nodes.member("b", 2, 1) as b,
            worker,
            background(MemberWatch(worker, nodes.control).follow),
        ):
            await nodes.connected(a, 2)
            async with joined(nodes.settings(3, 2), "c") as c:
                assert c.roster.is_joining
                await nodes.connected(c, 1, 2)
                await nodes.record("c", 3)
                await nodes.connected(a, 2, 3)
                await nodes.connected(b, 1, 3)
                await nodes.connected(worker, 2, 3)
                dropped = a.others[0]
                await nodes.record("b", 2, out=REMOVED)
                await nodes.connected(a, 3)
                await nodes.connected(b, 1, 3)
                assert nodes_notice(a) == ""
                with pytest.raises(Unavailable):
                    await dropped.exchange("any", b"", deadline_s=60)
                await nodes.record("b", 2)
                await nodes.connected(a, 2, 3)

    play_nodes(scenario)


def test_nodes_with_new_addresses_meet_although_the_records_cannot_change(play_nodes, dns) -> None:
    async def scenario(nodes):
        await nodes.create(a=1, b=2)
        dns["store"] = ["127.0.0.3", "127.0.0.4"]
        async with nodes.member("a", 3, 3) as a, nodes.member("b", 4, "store") as b:
            await nodes.connected(a, 4)
            await nodes.connected(b, 3)

    play_nodes(scenario)


def test_an_emptied_first_node_rejoins_the_members_that_dial_it(play_nodes) -> None:
    """Its `--join` still names only itself, which would otherwise bootstrap a second cluster."""

    async def scenario(nodes):
        await nodes.create(a=1, b=2)
        async with nodes.member("b", 2, 2), joined(nodes.settings(1, 1), "new") as emptied:
            await until(lambda: emptied.roster.is_joining)
            await nodes.connected(emptied, 2)

    play_nodes(scenario)


def test_one_name_bootstraps_once_it_resolves_to_three_nodes(play_nodes, dns) -> None:
    async def scenario(nodes):
        readiness, founders = Readiness(), {}

        def run(number):
            async def loop():
                async with joined(nodes.settings(number, "store"), str(number), readiness) as peers:
                    founders[number] = list(peers.roster.founders)
                    await asyncio.Event().wait()

            return loop

        async with background(run(1), run(2), run(3)):
            await until(lambda: "its name does not resolve" in readiness.step)
            dns["store"] = ["127.0.0.2", "127.0.0.1"]
            await until(lambda: "found 2" in readiness.step)
            dns["store"] = ["127.0.0.3", "127.0.0.4", *dns["store"]]
            await until(lambda: f"{nodes.address(4)}: connection refused" in readiness.step)
            assert not founders
            dns["store"] = ["127.0.0.3", "127.0.0.2", "127.0.0.1"]
            await until(lambda: len(founders) == 3)
        assert list(founders.values()) == [[nodes.address(n) for n in (1, 2, 3)]] * 3

    play_nodes(scenario)


def test_a_seed_of_an_older_release_provides_its_list(play_nodes) -> None:
    async def scenario(nodes):
        async def known(_request):
            return "cluster"

        async with joined(nodes.settings(1, 1, 2), "old") as old:
            del old.router._framed[DISCOVER.name]
            old.router.register(KNOWN, known)
            async with joined(nodes.settings(3, 1), "new") as new:
                assert [peer.address for peer in new.others] == [nodes.address(1), nodes.address(2)]
                assert new.local.about.nodes == ()  # The older node compares it with its own list.

    play_nodes(scenario)


def test_a_seed_rejects_a_copy_and_another_secret(play_nodes, tmp_path) -> None:
    async def scenario(nodes):
        await nodes.create(a=1)
        async with nodes.member("a", 1, 1), AsyncExitStack() as stack:
            with pytest.raises(StartupError, match="a copy of the other's directories"):
                await stack.enter_async_context(joined(nodes.settings(2, 1), "a"))
            nodes.secret_file.write_text(new_secret(bytes([1]) * 32).text)
            with pytest.raises(StartupError, match="different cluster secrets"):
                await stack.enter_async_context(joined(nodes.settings(3, 1), "c"))

    play_nodes(scenario)


def test_a_new_node_waits_while_only_a_minority_has_another_secret(play_nodes) -> None:
    async def scenario(nodes):
        await nodes.create(a=1)
        readiness = Readiness()

        async def join():
            async with joined(nodes.settings(2, 1, 2, 3), "b", readiness):
                pytest.fail("joined with another secret")

        async with nodes.member("a", 1, 1):
            nodes.secret_file.write_text(new_secret(bytes([1]) * 32).text)
            async with background(join):
                await until(lambda: "different cluster secrets" in readiness.step)

    play_nodes(scenario)


def test_a_node_waits_for_its_own_name_and_accepts_debians_entry(play_nodes, dns) -> None:
    async def scenario(nodes):
        readiness, address = Readiness(), f"store-1:{nodes.port}"
        settings = ClusterSettings(
            peer_address=address, join=(address,), cluster_secret_file=nodes.secret_file
        )

        async def publish_name():
            await until(lambda: "store-1, the name in this node's peer address" in readiness.step)
            assert "does not resolve" in readiness.step
            dns["store-1"] = ["198.51.100.77"]
            await until(lambda: "an address that this machine does not have" in readiness.step)
            dns["store-1"] = ["127.0.1.1"]

        async with background(publish_name), joined(settings, "a", readiness):
            _, writer = await asyncio.open_connection("127.0.0.7", nodes.port)
            writer.close()
            await writer.wait_closed()

    play_nodes(scenario)


def test_a_node_whose_recorded_members_are_all_gone_uses_its_seeds(play_nodes) -> None:
    async def scenario(nodes):
        await nodes.create(a=1)
        async with nodes.member("a", 1, 1), joined(nodes.settings(2, 2, 1), "b") as b:
            b.roster.records = [NodeRecord(NodeId("gone"), nodes.address(9), roles=(STORAGE,))]
            b.roster.provisional = ()
            b.refresh()
            assert [peer.address for peer in b.others] == [nodes.address(9)]
            await until(lambda: any(peer.is_connected for peer in b.others))

    play_nodes(scenario)


def test_the_roster_is_read_from_the_directory_before_any_contact(tmp_path) -> None:
    settings = ClusterSettings(peer_address="a:1", join=("store",))

    def read():
        roster, cluster = stored_roster(
            settings,
            NodeId("a"),
            [tmp_path],
            ControlLocation(tmp_path, tmp_path),
            had_replica=False,
        )
        return cluster, list(roster.founders), roster.addresses({})

    async def write_mirror():
        async with SqliteControlStore(
            tmp_path / "cluster/control.sqlite", on_fatal=print
        ) as mirror:
            await Nodes(1, None, mirror).create(b=2)

    assert read() == ("", [], ["a:1"])
    founders = [NodeAddress(host, 1) for host in "abc"]
    files = MemberFiles(tmp_path / "cluster/etcd", founders[0])
    files.directory.mkdir(parents=True)
    files.begin_bootstrap(initial_cluster_option(founders))
    assert read() == ("", ["a:1", "b:1", "c:1"], ["a:1", "b:1", "c:1"])
    asyncio.run(write_mirror())
    assert read() == ("cluster", [], ["a:1", "127.0.0.2:1"])
