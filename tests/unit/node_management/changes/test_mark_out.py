"""When the data of a node that is away is made anew: not after a reboot, and not because one node does not hear it."""

from __future__ import annotations

import asyncio
from itertools import product

import msgspec
import pytest

from objstore.cluster.absences import ABSENT_NODES
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import GATEWAY, REMOVED, list_nodes
from objstore.cluster.peers.peer import NodeView
from objstore.model.errors import Unavailable
from objstore.model.features import BASE_LEVEL, SUPPORTED_LEVEL
from objstore.node_management.changes.mark_out import GATEWAY_ABSENT_S, MarkOutJob
from objstore.replication.data_rings import read_rings, update_ring
from tests.kit.fakes.peer_nodes import SetClock
from tests.unit.node_management.conftest import add_node, address_of

pytestmark = pytest.mark.usefixtures("tiny_layout")

ABSENT_S = 900


def views(gone):
    """Return what a node thinks of all, one of which it may miss."""
    states = {number: "down" if number == gone else "alive" for number in range(5)}
    return [NodeView(address=address_of(n), state=state) for n, state in states.items()]


class FakePeer:
    """Another node; it says whom it misses."""

    def __init__(self, number, misses=None):
        self.address = address_of(number)
        self.misses = misses
        self.is_there = True

    async def call(self, _method, _body, *, deadline_s):
        if not self.is_there:
            raise Unavailable
        return msgspec.msgpack.encode(views(self.misses))


class Watched:
    """Node 0 with its watch, and the others."""

    def __init__(self, control, nodes, out_after_s=ABSENT_S):
        self.control = control
        self.clock = SetClock()
        self.gone = None
        self.are_voters_known = True
        self.peers = [FakePeer(number) for number in range(1, nodes)]
        self.watch = MarkOutJob(
            control,
            self.peers,
            lambda: views(self.gone),
            self.clock,
            out_after_s,
            are_voters_known=lambda: asyncio.sleep(0, self.are_voters_known),
        )

    async def out(self, after_s=0.0):
        """Look after some time; return who is given up, and which drives get nothing."""
        await self.watch.work()
        self.clock.now_ms += int(after_s * 1000)
        await self.watch.work()
        out = [node for node, record in (await list_nodes(self.control)).items() if record.out]
        return out, sorted((await read_rings(self.control)).leaving)


def test_a_node_that_does_not_come_back_is_given_up_and_welcomed_later(play) -> None:
    """Its data has one copy less as long as nobody makes it anew."""

    async def scenario(control):
        watched = Watched(control, 4)
        assert await watched.out(10 * ABSENT_S) == ([], [])
        watched.gone = 3
        for peer in watched.peers:
            peer.misses = 3
        watched.peers[-1].is_there = False
        assert await watched.out(ABSENT_S - 1) == ([], [])
        assert await watched.out(2) == (["n3"], ["d3"])
        watched.gone, watched.are_voters_known = None, False
        assert await watched.out() == (["n3"], ["d3"])
        watched.are_voters_known = True
        assert await watched.out() == ([], [])

    play(scenario, 4)


@pytest.mark.parametrize(("level", "out"), [(SUPPORTED_LEVEL, ["n3"]), (4, [])])
def test_a_new_coordinator_continues_the_count(play, level, out) -> None:
    """Time without a coordinator does not count. Next to an older release, nothing is stored."""

    async def scenario(control):
        await control.put(CLUSTER_KEY, b"id")
        for number in range(4):
            await add_node(control, number, level=level if number == 1 else SUPPORTED_LEVEL)
        for term, expected in enumerate([[], [], out]):
            watched = Watched(control, 4)
            watched.clock.now_ms += term * 86_400_000
            watched.gone = 3
            for peer in watched.peers:
                peer.misses = 3
            assert (await watched.out(ABSENT_S / 3))[0] == expected
        assert bool(await control.list(ABSENT_NODES)) == bool(out)
        watched.gone = None
        assert (await watched.out(), await control.list(ABSENT_NODES)) == (([], []), [])

    play(scenario, 4)


def test_zero_means_never(play) -> None:
    async def scenario(control):
        watched = Watched(control, 4, out_after_s=0)
        watched.gone = 3
        for peer in watched.peers:
            peer.misses = 3
        assert await watched.out(10 * ABSENT_S) == ([], [])

    play(scenario, 4)


@pytest.mark.parametrize(("nodes", "misses"), [(4, None), (3, 2)])
def test_nothing_moves_where_that_is_wrong_or_does_not_help(play, nodes, misses) -> None:
    """The others hear it, or are too few for as many copies: moving would cost safety."""

    async def scenario(control):
        watched = Watched(control, nodes)
        watched.gone = 2
        for peer in watched.peers:
            peer.misses = misses
        assert await watched.out(2 * ABSENT_S) == ([], [])

    play(scenario, nodes)


@pytest.mark.parametrize(("drives", "out"), [(4, ["n3"]), (2, [])])
def test_a_node_is_marked_out_only_if_the_others_can_hold_the_code(play, drives, out) -> None:
    async def scenario(control):
        for node, number in product(range(4), range(1, drives)):
            record = DriveRecord(f"d{node}-{number}", "/mnt", node=f"n{node}")
            await control.put(DRIVES + record.drive_id, msgspec.json.encode(record))
        await update_ring(control, "node+drive")
        scheme = (await read_rings(control)).scheme
        watched = Watched(control, 4)
        watched.gone = 3
        for peer in watched.peers:
            peer.misses = 3
        assert (await watched.out(2 * ABSENT_S))[0] == out
        assert (await read_rings(control)).scheme == scheme

    play(scenario, 4)


def test_offline_gateways_are_forgotten_and_have_no_vote(play) -> None:
    async def scenario(control):
        watched = Watched(control, 10)
        for peer in watched.peers[2:]:
            peer.is_there = False
        current = {"roles": (GATEWAY,), "level": BASE_LEVEL + 1}
        for number in range(4, 8):  # Only node 4 is online.
            await add_node(control, number, **current)
        await add_node(control, 8, **current, out=REMOVED)
        await add_node(control, 9, roles=(GATEWAY,), level=BASE_LEVEL)
        await watched.out(GATEWAY_ABSENT_S - 1)
        assert len(await list_nodes(control)) == 9
        await watched.out(2)
        assert list(await list_nodes(control)) == ["n0", "n1", "n2", "n4", "n8", "n9"]

    play(scenario, 3)
