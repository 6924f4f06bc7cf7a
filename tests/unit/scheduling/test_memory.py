"""The memory budget under random requests."""

from __future__ import annotations

import asyncio
import os
import random

import pytest

from objstore.model.limits import KIB, MIB
from objstore.scheduling.memory import MemoryBudget, Use
from objstore.scheduling.ticket import CURRENT, Scheduler, Ticket
from objstore.service.object_data.download import open_download

BUDGET = 64 * MIB
BLOCK_BYTES_MAX = 12 * MIB


def opened(scheduler, tenant):
    return Ticket(scheduler, tenant, None, is_large=True)


@pytest.mark.parametrize(
    ("use", "first_bytes", "further_bytes"),
    [(Use.SPARE, 300, 260), (Use.CLIENT, 900, 710), (Use.READ, 900, 710), (Use.SERVER, 1000, 970)],
)
def test_each_use_stops_at_its_documented_ceiling(use, first_bytes, further_bytes):
    """An owner that holds 30 bytes leaves 10 free below the ceiling, except for SERVER."""
    hold = MemoryBudget(1000).hold("a", use)
    assert not hold.try_resize(first_bytes + 1)
    assert hold.try_resize(first_bytes)
    hold.resize(30)
    assert not hold.try_resize(30 + further_bytes + 1)
    assert hold.try_resize(30 + further_bytes)


@pytest.mark.parametrize("seed", range(int(os.environ.get("OBJSTORE_SEQUENCES", "5"))))
def test_random_requests_stay_within_the_budget_and_all_end(seed):
    rng, scheduler, used = random.Random(seed), Scheduler(MemoryBudget(BUDGET)), []

    async def pause():
        used.append(scheduler.memory.used_bytes)
        for _ in range(rng.randrange(5)):
            await asyncio.sleep(0)

    async def request():
        ticket = opened(scheduler, rng.choice("aaabc"))
        try:
            await ticket.reserve(rng.choice([128 * KIB, MIB, 4 * MIB]))
            ticket.try_reserve(rng.randrange(MIB))
            for _ in range(rng.randrange(3)):
                hold = ticket.hold(Use.SERVER)
                try:
                    await ticket.take(hold, rng.randrange(1, BLOCK_BYTES_MAX))
                    await pause()
                finally:
                    hold.release()
        finally:
            ticket.close()

    async def story():
        tasks = [asyncio.get_running_loop().create_task(request()) for _ in range(200)]
        for task in rng.sample(tasks, 40):
            await pause()
            task.cancel()
        await asyncio.wait(tasks)
        assert not [task.exception() for task in tasks if not task.cancelled() and task.exception()]

    asyncio.run(story())
    assert BUDGET / 2 < max(used) <= BUDGET + BLOCK_BYTES_MAX
    assert scheduler.memory.used_bytes == 0


def test_tenants_that_never_release_leave_memory_for_the_next():
    async def story():
        scheduler = Scheduler(MemoryBudget(BUDGET))
        for tenant in "abcdefghijkl":
            waits = [
                asyncio.get_running_loop().create_task(opened(scheduler, tenant).reserve(128 * KIB))
                for _ in range(400)
            ]
            for _ in range(20):
                await asyncio.sleep(0)
            assert waits[0].done()
            assert not waits[-1].done()
        await opened(scheduler, "a").begin(0, MIB)  # A listing passes its tenant's uploads.
        light = opened(scheduler, "light")
        await light.reserve(MIB)
        assert light.hold(Use.SERVER).try_resize(4 * MIB)

    asyncio.run(story())


def test_downloads_that_never_pause_take_turns():
    scheduler, order = Scheduler(MemoryBudget(MIB)), []

    async def read(start, length):
        for at in range(start, start + length, MIB):
            await asyncio.sleep(0)
            yield bytes([at // MIB]) * MIB

    async def download(name):
        CURRENT.set(opened(scheduler, "a"))
        received = bytearray()
        async for piece in await open_download(read, range(8 * MIB), MIB, None):
            received += piece
            if order[-1:] != [name]:
                order.append(name)
        assert received[::MIB] == bytes(range(8))

    async def story():
        async with asyncio.TaskGroup() as group:
            for name in "xyz":
                group.create_task(download(name))

    asyncio.run(story())
    assert "".join(order) == "xyzxyz"
