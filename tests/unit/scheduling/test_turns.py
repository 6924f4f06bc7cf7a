"""The order and the bounds of turns. The clock stands still unless a test moves it."""

from __future__ import annotations

import asyncio
from collections import Counter
from types import SimpleNamespace

import pytest

from objstore.model.errors import SlowDown
from objstore.runtime.tasks import background
from objstore.scheduling import fair_queue
from objstore.scheduling import ticket as ticket_module
from objstore.scheduling.costs import REQUEST_S
from objstore.scheduling.memory import MemoryBudget
from objstore.scheduling.ticket import Scheduler, Ticket
from tests.kit.fakes.virtual_time import run_in_virtual_time

LISTING_S = 16 * REQUEST_S


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=1000.0)
    for module in (fair_queue, ticket_module):
        monkeypatch.setattr(module, "monotonic", lambda: clock.now)
    return clock


class Client:
    is_gone = is_short = False

    def has_left(self):
        return self.is_gone

    def shed_if_overloaded(self):
        return self.is_short


def opened(scheduler, tenant, *, is_large=False, client=None):
    return Ticket(scheduler, tenant, client, is_large=is_large)


async def settle(iterations=200):
    for _ in range(iterations):
        await asyncio.sleep(0)


async def repeat(scheduler, tenant, cost_s, spent, *, is_large=False):
    while True:
        ticket = opened(scheduler, tenant, is_large=is_large)
        try:
            await ticket.begin(cost_s)
            spent[tenant, is_large] += cost_s
            await asyncio.sleep(0)
        finally:
            ticket.close()


def blocked(scheduler, count, client=None):
    """Fill the server, and queue requests behind it."""
    first = opened(scheduler, "a")
    assert first.try_begin(1.0)
    first.charge(-1.0)
    tickets = [opened(scheduler, "a", client=client) for _ in range(count)]
    return (
        first,
        tickets,
        [asyncio.get_running_loop().create_task(one.begin(REQUEST_S)) for one in tickets],
    )


def test_shares_follow_cost_and_not_connections():
    async def story():
        scheduler, spent = Scheduler(MemoryBudget()), Counter()
        loads = [("a", REQUEST_S, False)] * 8 + [("b", REQUEST_S, False)] * 200
        loads += [("b", LISTING_S, True)] * 60 + [("c", LISTING_S, True)] * 60
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(repeat(scheduler, tenant, cost_s, spent, is_large=is_large))
                for tenant, cost_s, is_large in loads
            ]
            await settle(3000)
            for task in tasks:
                task.cancel()
        assert spent["a", False] == pytest.approx(spent["c", True], rel=0.1)
        assert spent["b", False] == pytest.approx(spent["c", True] / 2, rel=0.1)
        assert spent["b", True] == pytest.approx(spent["c", True] / 2, rel=0.1)

    asyncio.run(story())


@pytest.mark.parametrize("light", ["a", "b"])
def test_a_small_request_does_not_wait_behind_large_ones(light):
    async def story():
        scheduler = Scheduler(MemoryBudget())
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(repeat(scheduler, "a", LISTING_S, Counter(), is_large=True))
                for _ in range(64)
            ]
            await settle()
            for _ in range(20):
                await settle(13)
                assert (
                    sum(len(lane.queue + lane.priority_queue) for lane in scheduler._waiting_lanes)
                    > 50
                )
                ticket = opened(scheduler, light)
                assert ticket.try_begin(REQUEST_S)
                ticket.close()
            for task in tasks:
                task.cancel()

    asyncio.run(story())


def test_a_tenant_alone_has_hundreds_of_requests_in_service():
    async def story():
        scheduler = Scheduler(MemoryBudget())
        tickets = [opened(scheduler, "a") for _ in range(256)]
        await asyncio.gather(*(one.begin(REQUEST_S) for one in tickets))
        assert all(one.step_s for one in tickets)

    asyncio.run(story())


def test_a_stuck_step_holds_up_its_lane_only_for_a_moment(clock):
    async def story():
        scheduler = Scheduler(MemoryBudget())
        _, _, (waiting,) = blocked(scheduler, 1)
        await settle()
        assert not waiting.done()
        assert opened(scheduler, "b").try_begin(REQUEST_S)
        clock.now += 5.1
        await waiting

    asyncio.run(story())


@pytest.mark.parametrize("stuck_tenants", [1, 3])
def test_stuck_steps_do_not_reduce_the_share_of_another_tenant(clock, stuck_tenants):
    async def admitted(stuck):
        scheduler = Scheduler(MemoryBudget())
        for tenant in range(stuck):
            await opened(scheduler, str(tenant)).begin(0.004)
        clock.now += 60
        tickets = [opened(scheduler, "busy") for _ in range(1000)]
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(one.begin(REQUEST_S)) for one in tickets]
            await asyncio.sleep(2 * fair_queue.LONG_WAIT_S)
            count = sum(task.done() for task in tasks)
            for task in tasks:
                task.cancel()
        return count

    assert run_in_virtual_time(admitted(stuck_tenants)) == run_in_virtual_time(admitted(0))


def test_a_stuck_step_stops_counting_as_load_although_nothing_waits(monkeypatch):
    async def no_limits(_samples):
        return {}

    async def story():
        monkeypatch.setattr(fair_queue, "monotonic", asyncio.get_running_loop().time)
        queue = fair_queue.FairQueue()
        request = fair_queue.Request(queue.join("a", is_large=False))
        assert queue.try_start(request, REQUEST_S)
        async with background(lambda: queue.follow_limit(no_limits)):
            await asyncio.sleep(60)
            assert queue.busy_s < 6

    run_in_virtual_time(story())


@pytest.mark.parametrize(
    ("waited_s", "is_gone", "reason"),
    [(0.1, True, None), (0.9, True, "closed"), (24, False, None), (26, False, "too long")],
)
def test_a_request_waits_before_it_is_rejected(clock, waited_s, is_gone, reason):
    async def story():
        client = Client()
        first, _, (waiting,) = blocked(Scheduler(MemoryBudget()), 1, client)
        await settle()
        clock.now, client.is_gone = clock.now + waited_s, is_gone
        first.close()
        (outcome,) = await asyncio.gather(waiting, return_exceptions=True)
        assert outcome == (waited_s > 1) if reason is None else reason in outcome.message

    asyncio.run(story())


def test_the_newest_requests_start_first_while_clients_give_up(clock):
    async def story():
        scheduler, client, order = Scheduler(MemoryBudget()), Client(), []
        client.is_gone = True
        abandoned = [opened(scheduler, "a", client=client) for _ in range(20)]
        clock.now += 1
        first, _, waiting = blocked(scheduler, 4)
        for number, task in enumerate(waiting):
            task.add_done_callback(lambda _, number=number: order.append(number))
        await settle()
        for ticket in (*abandoned, first):
            ticket.close()
        await settle()
        assert order == [3, 2, 1, 0]

    asyncio.run(story())


def test_only_a_lane_with_many_requests_gives_up_the_last_connections():
    async def story():
        scheduler, client = Scheduler(MemoryBudget()), Client()
        client.is_short = True
        tickets = [opened(scheduler, "a", is_large=True, client=client) for _ in range(40)]
        with pytest.raises(SlowDown):
            await tickets[-1].begin(REQUEST_S)
        for tenant in "ab":
            assert opened(scheduler, tenant, client=client).try_begin(REQUEST_S)

    asyncio.run(story())


def test_idle_tenants_are_forgotten(clock):
    async def story():
        scheduler = Scheduler(MemoryBudget())
        for number in range(1000):
            opened(scheduler, str(number)).close()
        kept = opened(scheduler, "downloading")
        async with background(lambda: scheduler.follow_limit(None)):
            for _ in range(10):
                await asyncio.sleep(0.1)
                clock.now += 0.1
        assert opened(scheduler, "downloading").lane is kept.lane
        assert len(scheduler._tenants) == 1

    run_in_virtual_time(story())
