"""Several nodes in one event loop: connecting, detecting failures and reporting status."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack, closing
from dataclasses import replace

import pytest

from objstore.cluster.peers.dial import dial
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS, lists_differ
from objstore.cluster.peers.peer import Peer
from objstore.cluster.peers.peers import VIEWS, Peers
from objstore.model.errors import Unavailable
from objstore.operating_system.clock import SystemClock
from objstore.rpc.method import BulkMethod, Method
from tests.kit.fakes.peer_nodes import node, silent_address
from tests.kit.waiting import until

LONG_S = 600.0


class Cluster:
    """Up to three nodes on addresses that are theirs for the length of the test."""

    def __init__(self, names="abc"):
        self.sockets = {name: socket.create_server(("127.0.0.1", 0)) for name in names}
        self.addresses = {
            name: f"127.0.0.1:{bound.getsockname()[1]}" for name, bound in self.sockets.items()
        }

    def node(self, name, **about):
        """Return one of them; each socket serves one life."""
        nodes = tuple(self.addresses.values())
        said = {"address": self.addresses[name], "nodes": nodes, **about}
        own = replace(node(name, **said), clock=SystemClock())
        return Peers(own, [self.sockets[name]])


async def changed(peers):
    """Wait for the next change of mind."""
    change = asyncio.get_running_loop().create_future()
    peers.watch.on_change = lambda transition: change.done() or change.set_result(transition)
    return await change


def test_nodes_report_the_same_members_and_mark_a_stopped_node_down() -> None:

    async def scenario():
        cluster = Cluster()
        async with AsyncExitStack() as stack:
            a = await stack.enter_async_context(cluster.node("a", zone="cellar"))
            b = await stack.enter_async_context(cluster.node("b"))
            async with cluster.node("c") as c:
                for peers in (a, b, c):
                    assert await peers.first_contact(LONG_S) == ()
                assert [view.state for view in a.views()] == ["self", "alive", "alive"]
                assert [view.state for view in c.views()] == ["alive", "alive", "self"]
                assert a.views()[0].zone == b.views()[0].zone == "cellar"
                assert {view.node_id for view in b.views()} == {"a", "b", "c"}
            while a.views()[2].state != "down":  # which may be so already
                await changed(a)
            assert [view.state for view in a.views()] == ["self", "alive", "down"]
            assert "connection refused" in a.views()[2].problem
            with pytest.raises(Unavailable, match="nothing was sent"):
                await a.others[1].call("m", deadline_s=LONG_S)

    asyncio.run(scenario())


def test_requests_work_over_rpc_and_bulk_connections() -> None:

    async def scenario():
        async def small(body):
            return body + b"!"

        async def large(body, payload):
            return body, [payload]

        cluster = Cluster("ab")
        async with cluster.node("a") as a, cluster.node("b") as b:
            await a.first_contact(LONG_S)
            b.router.register(Method[bytes, bytes]("small", LONG_S), small)
            b.router.register_bulk(BulkMethod[bytes, bytes]("large", LONG_S), large)
            (peer,) = a.others
            assert await peer.call("small", b"1", deadline_s=LONG_S) == b"1!"
            answer = await peer.exchange("large", b"2", [b"3"], deadline_s=LONG_S)
            assert (answer.body, bytes(answer.payload)) == (b"2", b"3")

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"secrets": (2,)}, "different cluster secrets"),
        ({"protocol_min": 2, "protocol_max": 2}, "upgrade"),
        ({}, "use the same --join on all nodes"),
    ],
)
def test_first_connection_to_peers_reports_a_mismatched_secret_protocol_version_or_join_list(
    wrong, why
) -> None:
    """A starting node must learn of them before it formats any drive."""

    async def scenario(right, typo):
        cluster = Cluster("ab")
        two = tuple(cluster.addresses.values())
        async with (
            cluster.node("a", nodes=(*two, right)),
            cluster.node("b", nodes=(*two, right if wrong else typo), **wrong) as b,
        ):
            (objection, *_) = await b.first_contact(LONG_S)
            assert why in objection

    with silent_address() as right, silent_address() as typo:
        asyncio.run(scenario(right, typo))


def test_clone_has_no_startup_error_once_its_original_has_stopped() -> None:
    async def scenario():
        cluster = Cluster("ac")
        async with cluster.node("c", node_id="a", session=2) as copy:
            async with cluster.node("a", session=1):
                assert await copy.first_contact(LONG_S)
            (original,) = copy.others
            await until(lambda: not original.refusal)
            assert await copy.first_contact(LONG_S) == ()

    asyncio.run(scenario())


def test_cloned_node_is_rejected_even_if_other_peers_accept_it() -> None:
    """Both would serve the same drives, and each would miss half of the writes."""

    async def scenario():
        cluster = Cluster()
        async with (
            cluster.node("a", session=1),
            cluster.node("b"),
            cluster.node("c", node_id="a", session=2) as copy,
        ):
            (objection,) = await copy.first_contact(LONG_S)
            assert "a copy of the other's directories" in objection

    asyncio.run(scenario())


def test_command_line_client_can_list_nodes_without_becoming_one() -> None:

    async def scenario():
        cluster = Cluster("ab")
        with closing(cluster.sockets["b"]):
            async with cluster.node("a") as a:
                command = replace(node("", address="", nodes=()), clock=SystemClock())
                async with dial(cluster.addresses["a"], command) as answered:
                    views = await VIEWS.call(answered.connection, None, timeout_s=LONG_S)
                assert [view.address for view in views] == list(cluster.addresses.values())
                assert len(a.others) == 1

    asyncio.run(scenario())


def test_join_address_lists_of_two_nodes_conflict_unless_one_is_a_subset_of_the_other() -> None:
    """A cluster grows by giving each node the longer list in turn."""
    small, large, typo = (node("a", nodes=tuple(nodes)).about for nodes in ("ab", "abc", "abx"))
    assert lists_differ(small, large) == lists_differ(large, small) == ""
    assert "lists c in --join, but a:9002 lists x" in lists_differ(large, typo)


def test_status_of_a_node_that_was_never_reached_includes_the_connection_error() -> None:
    """A mistyped address must not look like a failed node."""

    async def scenario():
        with silent_address() as address:
            cluster = Cluster("a")
            cluster.addresses["x"] = address
            async with cluster.node("a") as a:
                assert await a.first_contact(LONG_S) == ()
                (_, view) = a.views()
                assert (view.state, view.node_id) == ("unreached", "")
                assert "connection refused" in view.problem
                assert isinstance(a.others[0], Peer)
                assert abs(view.clock_ahead_ms) < CLOCK_ALARM_MS

    asyncio.run(scenario())


def test_exception_in_the_peer_monitoring_task_propagates_and_stops_the_node() -> None:
    async def crash():
        raise RuntimeError

    async def scenario():
        peers = Cluster("a").node("a")
        peers.watch.run = crash
        async with peers:
            await asyncio.sleep(LONG_S)

    with pytest.raises(ExceptionGroup) as raised:
        asyncio.run(scenario())
    assert raised.group_contains(RuntimeError)


def test_nodes_of_different_clusters_reject_each_other() -> None:
    async def scenario():
        cluster = Cluster("ab")
        async with cluster.node("a", cluster="one"), cluster.node("b", cluster="two") as b:
            (objection,) = await b.first_contact(LONG_S)
            assert "belongs to cluster one" in objection

    asyncio.run(scenario())
