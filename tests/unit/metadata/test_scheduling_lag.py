"""Distinguishing an overloaded machine from a slow drive."""

from __future__ import annotations

import asyncio
import time

from objstore.metadata.scheduling_lag import WAITS_PER_OPERATION, SchedulingLag


def test_scheduling_lag_extends_the_drive_timeout_and_decays():
    lateness = SchedulingLag()
    assert lateness.allowance_s(0.0) == 0.0
    lateness.note(2.0, 100.0)
    lateness.note(0.1, 100.1)
    assert lateness.allowance_s(100.0) == 2.0 * WAITS_PER_OPERATION
    assert lateness.allowance_s(3_700.0) < 0.001


def test_timer_that_fires_late_is_recorded_as_scheduling_lag():
    """The test blocks the event loop. A wait whose event arrives in time records no lag."""

    async def scenario():
        lateness = SchedulingLag()
        asyncio.get_running_loop().call_later(0.01, time.sleep, 0.3)
        await lateness.sleep(0.02)
        return lateness.allowance_s(time.monotonic())

    assert asyncio.run(scenario()) > 0.1 * WAITS_PER_OPERATION
