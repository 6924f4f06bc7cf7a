"""Who may found a cluster, and with what: wrong starts are refused before they change anything."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.peers.roster import Roster
from objstore.cluster.peers.secret import new_secret
from objstore.config.settings import ClusterSettings
from objstore.model.errors import Unavailable
from objstore.model.startup import StartupError
from objstore.node_management.joining.bootstrap import (
    KNOWN,
    Bootstrapper,
    awaited,
    begin_cluster,
    require_first,
    require_no_other,
)
from objstore.node_management.local.drive_registration import name_without_disks
from objstore.rpc.router import Router
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.router_client import RouterClient

STORE, OTHER = "5" * 32, "6" * 32


def cluster(own):
    """The settings of one node of three."""
    return ClusterSettings(peer_address=f"{own}:9002", join=("a,b,c",), control="own")


def test_only_the_first_node_may_bring_a_store():
    """Of two machines with a store each, one would be without its objects: its owner has to choose."""
    before = SimpleNamespace(directories=[Path("/mnt/a")])
    require_first(cluster("a"), before)
    with pytest.raises(StartupError, match="/mnt/a contains a standalone store") as refusal:
        require_first(cluster("b"), before)
    assert "put b:9002 first" in refusal.value.next_step


class Peer:
    """A node that is asked twice before it answers."""

    def __init__(self, known):
        self._known = known
        self._calls = 0

    async def call(self, method, _body, *, deadline_s):
        assert method == KNOWN.name
        self._calls += 1
        if self._calls < 3 or self._known is None:
            raise Unavailable("not yet")
        return self._known.encode()


@pytest.mark.parametrize("known", [("", ""), (None, STORE)])
def test_a_store_goes_on_where_there_is_no_other_one(known):
    """All without whom no etcd begins are waited for, or the first one that knows."""
    peers = SimpleNamespace(others=[*map(Peer, known)])
    asyncio.run(require_no_other(cluster("a"), peers, STORE))


def test_a_store_that_comes_too_late_is_refused():
    """The nodes have a store of their own, and this one would be left outside."""
    peers = SimpleNamespace(others=[Peer(None), Peer(OTHER)])
    with pytest.raises(
        StartupError, match=f"{STORE}, but the nodes in --join already serve store {OTHER}"
    ):
        asyncio.run(require_no_other(cluster("a"), peers, STORE))


def test_a_start_that_waits_says_for_what():
    """Somebody whose machines have all got new addresses would wait for ever, and look for the first node, which runs."""
    assert "the first node" in awaited("", cluster("b"))
    assert "start the other nodes" in awaited(STORE, cluster("b"))
    foreign = replace(cluster("b"), control="etcd://e:2379")
    assert awaited(STORE, foreign) == "waiting for the etcd in --control"


async def begun(folder, etcd, own, *, first="", may_found=True):
    """Start a node of the list beside one etcd; return the cluster that it ends up in."""
    others = [
        Neighbour(f"{name}:9002", first if name == "a" else name) for name in "abc" if name != own
    ]
    roster = Roster(address=f"{own}:9002", node_id=own, founders=["a:9002", "b:9002", "c:9002"])
    peers = SimpleNamespace(others=others, router=Router(), roster=roster, address=roster.address)
    founder = Bootstrapper(None, new_secret(bytes(32))) if may_found else None
    folder.mkdir()
    async with following(folder, etcd) as control:
        await begin_cluster(control, peers, cluster(own), founder)
        assert await KNOWN.call(RouterClient(peers.router), None) == control.cluster
        return control.cluster


class Neighbour:
    """A node that knows no cluster yet."""

    def __init__(self, address, node_id):
        self.address = address
        self.node_id = node_id

    async def call(self, _method, _body, *, deadline_s):
        return b""


@pytest.mark.parametrize("is_gateway", [False, True])
def test_the_first_node_with_directories_founds_and_all_others_join(tmp_path, is_gateway):
    """One that holds nothing founds nothing, and nobody waits for it."""
    gateway = name_without_disks("a:9002") if is_gateway else "n1"

    async def scenario():
        etcd = MemoryEtcd()
        starts = [
            begun(
                tmp_path / name, etcd, name, first=gateway, may_found=name != "a" or not is_gateway
            )
            for name in "cba"
        ]
        assert len(set(await asyncio.gather(*starts))) == 1
        assert sum(change.key == CLUSTER_KEY for change in etcd.changes) == 1

    asyncio.run(asyncio.wait_for(scenario(), 60))
