"""A node's etcd member and endpoints follow the node records and etcd's member list."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import msgspec

from objstore.cluster import nodes
from objstore.cluster.control.store import Item
from objstore.cluster.nodes import DRAINED, GATEWAY, NEW, NODES, REMOVED, STORAGE, NodeRecord
from objstore.cluster.peers.peers import Peers
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import new_secret
from objstore.etcd.client.server_pool import ServerPool
from objstore.etcd.drives.startup_location import ControlLocation
from objstore.etcd.initial_members import MemberReport, MemberState
from objstore.etcd.mirror.messages import Position
from objstore.etcd.node_role import EtcdNode, NodeSetup
from objstore.etcd.removal import node_address
from objstore.model.errors import Unavailable
from tests.kit.fakes.peer_nodes import node


class Subject:
    """Node `b`. Every other node responds, and the nodes in `members` run etcd."""

    def __init__(self, folder, monkeypatch, founders=()):
        roster = Roster(address="b:9002", node_id="b", founders=founders, provisional=founders)
        self.peers = Peers(node("b"), [], roster=roster)
        self.members, self.without_program = "a", ""
        self.loaded = asyncio.Event()
        control = SimpleNamespace(
            loaded=self.loaded,
            cluster="",
            position=Position(),
            list=self._no_items,
            awaits_rebuild=False,
        )
        home = SimpleNamespace(is_open=False, has_drive=False)
        setup = NodeSetup([new_secret(bytes(32))], None, None, ControlLocation(folder, folder))
        self.node = EtcdNode(setup, self.peers, control, lambda _member: home)
        self.node._is_stopped = False
        report = MemberReport(MemberState.BLANK, "", is_serving=False, version="3.5.16")
        self.node._member = SimpleNamespace(report=lambda: asyncio.sleep(0, report))
        monkeypatch.setattr("objstore.etcd.node_role.member_nodes", self._member_nodes)
        self.hanging = ""
        monkeypatch.setattr("objstore.etcd.node_role.running_versions", self._responding)

    async def _responding(self, urls, _tls):
        return set(urls) - {node_address(f"{name}:9002").member_url for name in self.hanging}

    def record(self, storage, removed="", gateways="", **out):
        self.peers.roster.has_cluster = True
        self.peers.roster.records = [
            NodeRecord(
                name,
                f"{name}:9002",
                roles=(GATEWAY if name in gateways else STORAGE,),
                out=REMOVED if name in removed else out.get(name, ""),
            )
            for name in storage + removed + gateways
        ]
        self.peers.refresh()
        self.node.control.list = self._records
        for peer in self.peers.others:
            peer.call = lambda *_, name=peer.address[0], **__: self._part(name)

    async def _part(self, name):
        serves, has_program = name in self.members, name not in self.without_program
        return msgspec.msgpack.encode(
            MemberReport(MemberState.MEMBER, "", 0, serves, has_program, "3.5.16")
        )

    async def _member_nodes(self, _client):
        return [node_address(f"{name}:9002") for name in self.members]

    async def _records(self, prefix):
        records = self.peers.roster.records if prefix == NODES else ()
        return [Item(NODES + record.node_id, nodes._CODEC.encode(record), 1) for record in records]

    async def _no_items(self, _prefix):
        return []


def test_a_new_member_needs_a_vacancy_a_current_record_and_a_drive(tmp_path, monkeypatch) -> None:
    async def scenario():
        subject = Subject(tmp_path, monkeypatch, founders=("b:9002", "c:9002", "a:9002"))
        target_size = subject.node.target_size
        assert await target_size() == 3
        subject.peers.roster.provisional = ()
        subject.record("abc")
        assert await target_size() == 0
        subject.loaded.set()
        assert await target_size() == 0
        subject.node.home.is_open = True
        assert await target_size() == 3
        assert await subject.node.missing() == ("b:9002", "c:9002")
        subject.without_program = "c"
        assert await target_size() == 0
        assert await subject.node.missing() == ("c:9002",)
        subject.without_program = ""
        subject.record("ab", gateways="c")
        assert await target_size() == 0
        subject.members = "ac"
        subject.record("acd", removed="b")
        assert await target_size() == 0
        subject.record("abc", removed="d")
        assert await target_size() == 3
        subject.record("abcd", b=NEW)
        assert await target_size() == 0

    asyncio.run(scenario())


def test_a_drain_lacks_a_member_until_the_successor_has_joined(tmp_path, monkeypatch) -> None:
    subject = Subject(tmp_path, monkeypatch)
    subject.members = "acd"
    subject.record("abcd")
    assert asyncio.run(subject.node.missing()) == ()
    subject.record("abcd", d=DRAINED)
    assert asyncio.run(subject.node.missing()) == ("b:9002",)


def test_a_drained_node_counts_as_a_member_while_etcd_cannot_list_them(tmp_path, monkeypatch):
    """Otherwise `cluster recover` would take one of two members for a majority, and refuse to rebuild etcd."""

    async def fail(_client):
        raise Unavailable("the member waits for a quorum")

    subject = Subject(tmp_path, monkeypatch)
    monkeypatch.setattr("objstore.etcd.node_role.member_nodes", fail)
    for names, out, count in (("ab", "", 1), ("ab", DRAINED, 2), ("abc", DRAINED, 3)):
        subject.record(names, a=out)
        assert asyncio.run(subject.node.members_count()) == count


def test_a_member_that_hangs_is_missing_and_a_problem(tmp_path, monkeypatch) -> None:
    subject = Subject(tmp_path, monkeypatch)
    subject.members, subject.hanging = "acd", "c"
    subject.record("abcd")
    assert "c:9002" in asyncio.run(subject.node.missing())
    assert [one.nodes for one in asyncio.run(subject.node.hanging_members())] == [("c:9002",)]


def test_the_client_follows_the_nodes_and_keeps_its_preference(tmp_path, monkeypatch) -> None:
    subject = Subject(tmp_path, monkeypatch)
    subject.record("abc", gateways="g")
    servers = ServerPool(subject.node.client_settings, exchange=None)

    def hosts():
        return "".join(endpoint.host for endpoint in servers.by_preference())

    assert hosts() == "abc"
    servers.demote(servers.by_preference()[0])
    subject.record("abd", removed="c")
    assert hosts() == "bad"
