"""Trusted time under clock jumps, restarts, reboots and disagreeing peers."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.jobs.monitoring.clock_guard import ClockGuard
from objstore.model.errors import Unavailable
from objstore.model.instant import MS_PER_DAY as DAY
from objstore.operating_system.clock import SystemClock
from objstore.rpc.router import Router
from tests.kit.fakes.machine_clock import MachineClock
from tests.kit.fakes.router_client import RouterClient

pytestmark = pytest.mark.anyio

HOUR, SECOND = 3_600_000, 1_000


@pytest.fixture
def anyio_backend():
    return "asyncio"


@pytest.fixture
async def start(tmp_path):
    """Return a function that starts the guard of a node and runs it once."""
    async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:

        async def started(clock, node="a", peers=()):
            guard = ClockGuard(clock, control, node, peers)
            guard.are_drives_asleep = lambda: False
            await guard.load()
            await guard.work()
            return guard

        started.control = control
        yield started


async def cluster(start, clocks):
    clients = [RouterClient(Router(), f"n{number}") for number in range(len(clocks))]
    guards = []
    for clock, client in zip(clocks, clients, strict=True):
        guards.append(await start(clock, client.address, [c for c in clients if c is not client]))
        guards[-1].register(client.router)
    return guards, clients


def error_of(guard, clock):
    return abs(guard.earliest() - clock.real)


@pytest.mark.parametrize("jump", [3650 * DAY, HOUR, -HOUR, -3650 * DAY])
async def test_a_jump_is_reported_and_not_followed_until_it_is_corrected(start, jump):
    clock = MachineClock()
    guard = await start(clock)
    clock.jump(jump)
    with capture_logs() as logs:
        await guard.work()
        await guard.work()
        time = await guard.read()
        assert time.earliest <= clock.real + SECOND
        assert time.latest >= clock.real - SECOND
        assert ("ahead of" if jump > 0 else "behind") in guard.notice()
        assert [gauge.read() for gauge in guard.gauges()] == [jump / SECOND]
        clock.jump(-jump)
        await guard.work()
    assert [log["event"] for log in logs] == ["clock_untrusted", "clock_trusted"]
    assert (guard.earliest(), guard.notice()) == (clock.real, "")


async def test_small_steps_do_not_add_up(start):
    clock = MachineClock()
    guard = await start(clock)
    for _ in range(100):
        clock.jump(900)
        await guard.work()
    assert error_of(guard, clock) <= SECOND


async def test_a_real_correction_is_absorbed_at_one_percent_or_accepted(start):
    clock = MachineClock()
    guard = await start(clock)
    clock.jump(HOUR)
    clock.run(50 * HOUR)
    await guard.work()
    assert guard.state().offset_ms == HOUR // 2
    clock.run(50 * HOUR)
    assert (guard.earliest(), guard.notice()) == (clock.now(), "")
    clock.jump(DAY)
    assert await guard.accept() == []
    assert guard.earliest() == (await start(clock)).earliest() == clock.now()


async def test_a_new_node_starts_while_etcd_has_no_leader(start, monkeypatch):
    async def ask_etcd(_key):
        raise Unavailable("no leader")

    clock = MachineClock()
    await start(clock, "new-but-another")
    clock.jump(HOUR)
    monkeypatch.setattr(start.control, "get", ask_etcd)
    assert (await start(clock, "new")).earliest() == clock.now()


async def test_a_restart_does_not_hide_a_jump(start):
    clock = MachineClock()
    await start(clock)
    clock.run(100 * DAY)
    clock.jump(HOUR)
    assert error_of(await start(clock), clock) <= SECOND


@pytest.mark.parametrize(
    ("before", "downtime", "during", "offset"),
    [
        (0, 29 * DAY, 0, 0),
        (0, 0, 31 * DAY, 31 * DAY),
        (0, 0, -DAY, -DAY),
        (DAY, HOUR, 0, DAY),
        (DAY, HOUR, -DAY, 0),
        (-90 * DAY, HOUR, 90 * DAY, 0),
    ],
)
async def test_a_reboot_keeps_a_known_offset_and_detects_an_implausible_downtime(
    start, before, downtime, during, offset
):
    clock = MachineClock()
    guard = await start(clock)
    clock.jump(before)
    await guard.work()
    clock.reboot(downtime)
    clock.jump(during)
    assert (await start(clock)).state().offset_ms == offset


async def test_the_first_synchronization_of_a_machine_without_a_hardware_clock_is_followed(start):
    clock = MachineClock()
    clock.jump(-clock.real)
    guard = await start(clock)
    clock.jump(clock.real)
    assert guard.earliest() == clock.real


async def test_a_damaged_state_is_reported_and_replaced(start):
    await start.control.put("clock/a", b"damaged state")
    with capture_logs() as logs:
        await start(MachineClock())
        await start(MachineClock())
    assert [log["event"] for log in logs] == ["clock_state_damaged"]


async def test_the_majority_corrects_a_node_that_started_with_a_wrong_clock(start):
    clocks = [MachineClock() for _ in range(3)]
    clocks[0].jump(20 * DAY)
    guards, _ = await cluster(start, clocks)
    for guard in reversed(guards):
        await guard.work()
    assert [guard.state().offset_ms for guard in guards] == [20 * DAY, 0, 0]


async def test_a_jump_of_all_nodes_is_detected_also_by_a_new_gateway_until_accepted(start):
    clocks = [MachineClock() for _ in range(4)]
    guards, clients = await cluster(start, clocks[:3])
    for clock in clocks:
        clock.jump(DAY)
    guards.append(await start(clocks[3], None, clients[:1]))
    for guard in guards:
        await guard.work()
        assert error_of(guard, clocks[0]) <= SECOND
    clients[2].is_connected = False
    assert await guards[0].accept() == ["n2"]
    await guards[2].work()
    assert [guard.notice() for guard in guards[:3]] == [""] * 3


async def test_a_node_that_accepts_first_is_outvoted_only_if_the_others_never_do(start):
    clocks = [MachineClock() for _ in range(3)]
    guards, clients = await cluster(start, clocks)
    for clock, client in zip(clocks, clients, strict=True):
        clock.jump(DAY)
        client.is_connected = False
    await guards[0].accept()
    for elapsed_ms, offset_ms in ((0, 0), (60 * SECOND, DAY)):
        for clock, client in zip(clocks, clients, strict=True):
            clock.run(elapsed_ms)
            client.is_connected = True
        await guards[0].work()
        assert guards[0].state().offset_ms == pytest.approx(offset_ms, abs=SECOND)


async def test_the_system_clock_is_trusted_across_a_restart(start):
    await start(SystemClock())
    assert (await start(SystemClock())).notice() == ""
