"""Nodes use the time of the majority, whatever their own system clocks show."""

from __future__ import annotations

import pytest

from objstore.cluster.cluster_time import ClusterTime, CorrectedClock
from objstore.cluster.peers.peer import BEAT, Beat
from objstore.model.instant import MS_PER_DAY as DAY
from objstore.rpc.router import Router
from tests.kit.fakes.machine_clock import MachineClock
from tests.kit.fakes.router_client import RouterClient

pytestmark = pytest.mark.anyio
errors = pytest.mark.parametrize("error_ms", [3 * DAY, -3 * DAY, 11_000])


@pytest.fixture
def anyio_backend():
    return "asyncio"


class Node:
    def __init__(self, client, peers, error_ms):
        self.client, self.system = client, MachineClock()
        self.system.jump(error_ms)
        self.peers = peers
        self.restart()

    def restart(self):
        self.clock = CorrectedClock(self.system)
        self.time = ClusterTime(self.clock, self.peers)
        self.client.router = Router()
        self.time.register(self.client.router)

    @property
    def error_ms(self):
        return self.clock.now() - self.system.real


def cluster(*errors_ms):
    clients = [RouterClient(Router(), f"n{number}") for number in range(len(errors_ms))]
    return [
        Node(client, [other for other in clients if other is not client], error_ms)
        for client, error_ms in zip(clients, errors_ms, strict=True)
    ]


async def compare(nodes):
    """Let a second pass, and return the error of each node's time after a comparison."""
    for node in nodes:
        node.system.run(1_000)
    assert [await node.time.compare() for node in nodes] == [""] * len(nodes)
    return [node.error_ms for node in nodes]


@errors
@pytest.mark.parametrize("count", [3, 4, 5])
async def test_node_that_starts_with_a_wrong_clock_uses_the_majority_time_and_warns_about_its_clock(
    error_ms, count
):
    wrong, *others = nodes = cluster(error_ms, *[0] * (count - 1))
    assert await compare(nodes) == [0] * count
    assert ("ahead of" if error_ms > 0 else "behind") in wrong.time.notice()
    assert not any(node.time.notice() for node in others)
    wrong.system.jump(-error_ms)
    assert (wrong.error_ms, wrong.time.notice()) == (0, "")


@errors
async def test_jump_of_one_system_clock_does_not_change_cluster_time_even_while_another_node_is_offline(
    error_ms,
):
    wrong, other, offline = nodes = cluster(0, 0, 0)
    await compare(nodes)
    offline.client.is_connected = False
    wrong.system.jump(error_ms)
    assert wrong.error_ms == 0
    assert await compare([wrong, other]) == [0, 0]
    wrong.restart()
    assert await compare([wrong, other]) == [0, 0]


async def test_cluster_time_is_correct_immediately_after_a_machine_resumes_from_suspend(
    monkeypatch,
):
    """Objects that it writes before its next comparison would otherwise look a day old to lifecycle rules."""
    monkeypatch.setattr(MachineClock, "monotonic_s", lambda _self: 1.0)
    node = cluster(0, 0, 0)[0]
    node.system.run(DAY)
    assert (node.error_ms, node.time.notice()) == (0, "")


async def test_two_starting_nodes_whose_clocks_disagree_wait_for_a_third_to_break_the_tie():
    wrong, right, late = nodes = cluster(3 * DAY, 0, 0)
    late.client.is_connected = False
    assert "n0 is 259,200 s ahead of the clock of this node" in await right.time.compare()
    assert "n1 is 259,200 s behind" in await wrong.time.compare()
    late.client.is_connected = True
    assert await compare(nodes) == [0, 0, 0]


async def test_two_correct_clocks_outvote_a_wrong_one_while_two_of_five_nodes_are_offline():
    nodes = cluster(3 * DAY, 0, 0, 0, 0)
    for node in nodes[3:]:
        node.client.is_connected = False
    assert await compare(nodes[:3]) == [0, 0, 0]


async def test_node_that_starts_alone_with_a_wrong_clock_is_corrected_when_its_peers_connect():
    wrong, *others = nodes = cluster(3 * DAY, 0, 0)
    for node in others:
        node.client.is_connected = False
    assert (await wrong.time.compare(), wrong.error_ms) == ("", 3 * DAY)
    for node in others:
        node.client.is_connected = True
    assert await compare(nodes[::-1]) == [0, 0, 0]


@pytest.mark.parametrize("count", [1, 3])
async def test_cluster_time_follows_if_the_system_clocks_of_all_nodes_jump_together(count):
    nodes = cluster(*[0] * count)
    await compare(nodes)
    for node in nodes:
        node.system.jump(DAY)
    assert await compare(nodes) == [DAY] * count


async def test_clock_offsets_of_a_few_seconds_are_kept_and_offsets_of_25_seconds_are_corrected():
    assert await compare(cluster(-4_000, 0, 9_000)) == [-4_000, 0, 9_000]
    assert await compare(cluster(-25_000, 0, 25_000)) == [0, 0, 0]


async def test_heartbeat_timestamps_of_older_release_nodes_count_as_votes_on_cluster_time():
    new, *old = cluster(30_000, 0, 0)

    async def beat(_request):
        return Beat(old[0].system.now())

    for node in old:
        node.client.router = Router()
        node.client.router.register(BEAT, beat)
    await new.time.compare()
    assert new.error_ms == 0
