"""How a slow machine is told from a slow drive."""

from __future__ import annotations

import asyncio
import time

from objstore.metadata.replicas.scheduling_lag import TURNS, SchedulingLag


def test_a_late_turn_allows_for_slow_operations_and_is_forgotten():
    """A drive may take as much longer as everybody waits; an hour later the machine is idle, and the drive is to blame."""
    lateness = SchedulingLag()
    assert lateness.allowance_s(0.0) == 0.0
    lateness.note(2.0, 100.0)
    lateness.note(0.1, 100.1)
    assert lateness.allowance_s(100.0) == 2.0 * TURNS
    assert lateness.allowance_s(3_700.0) < 0.001


def test_a_wait_that_ends_late_is_noticed():
    """Here the event loop itself is kept; one that waits for an event that comes in time is not late."""

    async def scenario():
        lateness = SchedulingLag()
        asyncio.get_running_loop().call_later(0.01, time.sleep, 0.3)
        await lateness.sleep(0.02)
        return lateness.allowance_s(time.monotonic())

    assert asyncio.run(scenario()) > 0.1 * TURNS
