"""The quorum read check: which voters a leader queries, and how often."""

from __future__ import annotations

import asyncio

from objstore.metadata.cluster_catalog.quorum_read import Claim, QuorumReadCheck
from objstore.model.errors import Unavailable
from tests.kit.fakes.router_client import router_with

CLAIM = Claim(3, 5, "a")
VOTERS = ("a", "b", "c")


class Node:
    """Another node with one replica, which has promised something."""

    is_connected = True

    def __init__(self, replica, promise):
        self.proof = QuorumReadCheck(
            lambda _: None, lambda voter: {3: promise} if voter == replica else None
        )
        self.asked = 0
        self.is_asked = asyncio.Event()
        self.is_late = False
        self.waits_for = None

    async def call(self, method, body, *, deadline_s):
        self.asked += 1
        self.is_asked.set()
        if self.waits_for is not None:
            await self.waits_for.wait()
        if self.is_late:
            raise Unavailable("no answer in time")
        return await router_with(self.proof.register).handle(method, body)


def proof_with(nodes, own=(5, "a")):
    return QuorumReadCheck(nodes.get, lambda voter: {3: own} if voter == "a" else None)


def test_concurrent_quorum_checks_share_one_rpc_to_one_node():
    """A call costs 100 us on each side, which is too much for every read."""

    async def scenario():
        nodes = {"b": Node("b", (5, "a")), "c": Node("c", (5, "a"))}
        proof = proof_with(nodes)
        assert all(
            await asyncio.gather(*(proof.check_leadership(CLAIM, VOTERS) for _ in range(50)))
        )
        assert [node.asked for node in nodes.values()] == [1, 0]

    asyncio.run(scenario())


def test_quorum_check_queries_a_recently_slow_node_last():
    """A hung node must not delay every read until the failure detector marks it down."""

    async def scenario():
        nodes = {"b": Node("b", (5, "a")), "c": Node("c", (5, "a"))}
        nodes["b"].is_late = True
        proof = proof_with(nodes)
        assert await proof.check_leadership(CLAIM, VOTERS)
        assert await proof.check_leadership(CLAIM, VOTERS)
        assert [node.asked for node in nodes.values()] == [1, 2]

    asyncio.run(scenario())


def test_voter_that_follows_another_leader_does_not_confirm_the_old_one():
    """This applies to a later epoch, and to the same epoch with another leader."""

    async def scenario():
        for promise in ((6, "b"), (5, "b"), (4, "a")):
            nodes = {"b": Node("b", promise), "c": Node("c", promise)}
            assert not await proof_with(nodes).check_leadership(CLAIM, VOTERS)
        obedient = {"b": Node("b", (5, "a")), "c": Node("c", (6, "c"))}
        assert await proof_with(obedient).check_leadership(CLAIM, VOTERS)
        assert not await proof_with(obedient, own=(6, "c")).check_leadership(CLAIM, VOTERS)

    asyncio.run(scenario())


def test_quorum_check_keeps_waiting_for_slow_voters_and_succeeds_when_one_confirms():
    """Otherwise a leader behind a saturated link would keep its role but serve no reads."""

    async def scenario():
        nodes = {"b": Node("b", (5, "a")), "c": Node("c", (5, "a"))}
        for node in nodes.values():
            node.waits_for = asyncio.Event()
        proof = proof_with(nodes)
        async with asyncio.TaskGroup() as group:
            reads = [group.create_task(proof.check_leadership(CLAIM, VOTERS)) for _ in range(5)]
            await asyncio.gather(*(node.is_asked.wait() for node in nodes.values()))
            reads += [group.create_task(proof.check_leadership(CLAIM, VOTERS)) for _ in range(5)]
            await asyncio.sleep(0)
            nodes["c"].waits_for.set()
        assert all(read.result() for read in reads)

    asyncio.run(scenario())


def test_quorum_check_stops_waiting_when_another_leader_is_assigned():
    """The caller must retry on the new leader immediately."""

    async def scenario():
        nodes = {"b": Node("b", (5, "a")), "c": Node("c", (5, "a"))}
        for node in nodes.values():
            node.waits_for = asyncio.Event()
        assert not await proof_with(nodes).check_leadership(CLAIM, VOTERS, lambda: False)

    asyncio.run(scenario())


def test_quorum_check_counts_a_confirmation_that_arrives_just_as_the_hedging_delay_expires(
    set_timeouts,
):
    """Otherwise a confirmed leader would reject a read."""
    set_timeouts(hedge_s=0.0)

    async def scenario(turns):
        node = Node("b", (5, "a"))
        call = node.call

        async def late(*question, **options):
            for _ in range(turns):
                await asyncio.sleep(0)
            return await call(*question, **options)

        node.call = late
        assert await proof_with({"b": node}).check_leadership(CLAIM, VOTERS), turns

    for turns in range(5):
        asyncio.run(scenario(turns))


def test_quorum_check_fails_if_a_voter_sends_a_response_of_the_wrong_length():
    """The read must fail instead of waiting forever."""

    class Garbled(Node):
        async def call(self, method, body, *, deadline_s):
            return b"\x01\x01"

    async def scenario():
        assert not await proof_with({"b": Garbled("b", (5, "a"))}).check_leadership(CLAIM, VOTERS)

    asyncio.run(scenario())
