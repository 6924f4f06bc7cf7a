"""Stopping etcd never loses a cancellation. Otherwise a member on a failed drive would be restarted forever."""

from __future__ import annotations

import asyncio

import pytest

from objstore.etcd.member.process import _stop
from objstore.operating_system.child_processes import Child


@pytest.mark.parametrize("turns", range(1, 5))
def test_a_cancellation_just_after_the_exit_ends_the_task(turns):
    async def member(process):
        await _stop(process)
        await asyncio.sleep(5)

    async def scenario():
        await (process := Child(["true"])).wait()
        task = asyncio.get_running_loop().create_task(member(process))
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        return task.cancelled()

    assert asyncio.run(scenario())
