"""`LivenessMonitor`: the failure detector driven by a clock and a task."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

from objstore.cluster.failure_detector import DetectorSettings, Health, Reason
from objstore.cluster.peers.liveness import LivenessMonitor
from objstore.model.names import NodeId
from tests.kit.fakes.peer_nodes import SetClock

PEER = NodeId("b")


@asynccontextmanager
async def watching(clock):
    """Run a watch over one peer; give it with the queue of its verdicts."""
    watch, verdicts = LivenessMonitor(clock, DetectorSettings()), asyncio.Queue()
    watch.on_change = verdicts.put_nowait
    watch.add(PEER)
    running = asyncio.get_running_loop().create_task(watch.run())
    await asyncio.sleep(0)
    try:
        yield watch, verdicts
    finally:
        running.cancel()
        await asyncio.wait([running])


async def wake(watch):
    """Let it look at its clock, as any news does."""
    watch.refused(NodeId("nobody"))
    for _ in range(5):
        await asyncio.sleep(0)


def test_refused_connections_mark_a_peer_suspect_and_then_down() -> None:

    async def scenario():
        clock = SetClock()
        async with watching(clock) as (watch, verdicts):
            watch.refused(PEER)
            suspect = await verdicts.get()
            assert (suspect.after, suspect.reason) == (Health.SUSPECT, Reason.REFUSED)
            clock.now_ms += 500
            watch.refused(PEER)
            down = await verdicts.get()
            assert (down.after, down.reason) == (Health.DOWN, Reason.REFUSED)
            watch.record_heartbeat(PEER, 1.0)
            assert (await verdicts.get()).after is watch.health(PEER) is Health.ALIVE
            watch.remove(PEER)
            assert watch.health(PEER) is Health.OUT

    asyncio.run(scenario())


def test_local_process_pause_does_not_mark_peers_as_failed() -> None:
    """Otherwise a machine that was suspended would reassign all their partitions."""

    async def scenario():
        clock = SetClock()
        async with watching(clock) as (watch, verdicts):
            clock.now_ms += 3_600_000
            heard_at = clock.now_ms
            await wake(watch)
            assert verdicts.empty()
            assert watch.health(PEER) is Health.ALIVE
            watch.record_heartbeat(PEER)
            while verdicts.empty():
                clock.now_ms += 100
                await wake(watch)
            assert clock.now_ms - heard_at in range(1_500, 1_700)

    asyncio.run(scenario())
