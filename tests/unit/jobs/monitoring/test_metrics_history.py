"""Charts need no other service: the node remembers, and what it says adds up."""

from __future__ import annotations

import asyncio

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.jobs.monitoring.metrics_history import History
from objstore.model.instant import Instant
from objstore.observability.metrics import Gauge, Metrics

FIRST = "011f990b6ae5b4ed1792919407950102cb400c00000000000004050809919407950102cb400c00000000000004050809"


class Clock:
    """Moves when told."""

    at = 0

    def now(self):
        return Instant(self.at)


def measured():
    """Return metrics of a node with two drives."""
    metrics = Metrics()
    metrics.add(Gauge("objstore_drive_size_bytes", "", lambda: {"a": 100.0, "b": 50.0}, "drive"))
    metrics.add(Gauge("objstore_drive_free_bytes", "", lambda: {"a": 30.0, "b": 50.0}, "drive"))
    return metrics


async def pass_minutes(history, metrics, clock, count):
    """Let time go by with three requests a minute."""
    for _ in range(count):
        for status in (200, 503, 501):
            metrics.request_done("GetObject", status, seconds=0.5, bytes_in=1, bytes_out=2)
        clock.at += 60_000
        await history.note()


def test_minutes_add_up_to_hours_and_the_oldest_go(tmp_path) -> None:
    """A chart of a month must show the same requests as that of a day; memory must not grow for ever."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            metrics, clock = measured(), Clock()
            history = History(metrics, clock, control, "node")
            history.are_drives_asleep = lambda: False
            await pass_minutes(history, metrics, clock, 25 * 60)
            assert len(history.minutes) == 24 * 60
            assert len(history.hours) == 25
            last = history.minutes[-1]
            assert (last.done.requests, last.done.errors, last.done.seconds) == (3, 1, 1.5)
            assert (last.used_bytes, last.free_bytes) == (70, 80)
            assert sum(hour.done.requests for hour in history.hours) == 25 * 60 * 3
            assert (history.hours[-1].done.bytes_out, history.hours[-1].at) == (360, clock.at)

    asyncio.run(story())


def test_a_shared_filesystem_counts_once(tmp_path) -> None:
    """Drives a and b are directories of one filesystem; c has its own."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            metrics = Metrics()
            for name, values in (("size", (100, 100, 50)), ("free", (30, 30, 10))):
                by_slot = dict(zip("abc", values, strict=True))
                metrics.add(Gauge(f"objstore_drive_{name}_bytes", "", by_slot.copy, "drive"))
            for slot, size, count in (("a", 100, 2), ("b", 100, 2), ("c", 50, 1)):
                capacity = DriveCapacity(slot, size, count)
                await record_capacity(control, slot, capacity, is_count_complete=True)
            history = History(metrics, Clock(), control, "node")
            await history.note()
            assert (history.minutes[0].used_bytes, history.minutes[0].free_bytes) == (110, 40)

    asyncio.run(story())


def test_a_restart_leaves_a_gap_and_not_an_end(tmp_path) -> None:
    """How long there is room is worth nothing if each upgrade forgets how fast it fills."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            metrics, clock = measured(), Clock()
            before = History(metrics, clock, control, "node")
            before.are_drives_asleep = lambda: False
            await pass_minutes(before, metrics, clock, 90)
            metrics = measured()
            after = History(metrics, clock, control, "node")
            after.are_drives_asleep = lambda: False
            await pass_minutes(after, metrics, clock, 5)
            await after.load()
            await after.load()
            assert len(after.hours) == 1
            times = [point.at // 60_000 for point in after.minutes]
            assert times == [*range(1, 61), *range(91, 96)]
            assert after.since == 60_000
            await pass_minutes(after, metrics, clock, 55)
            assert len(after.hours) == 2

    asyncio.run(story())


def test_a_past_of_the_first_version_is_understood(tmp_path) -> None:
    """These very bytes lie in stores."""

    async def story() -> None:
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await control.put("console/history/node", bytes.fromhex(FIRST))
            history = History(measured(), Clock(), control, "node")
            await history.load()
            (minute,), (hour,) = history.minutes, history.hours
            assert (minute.at, minute.done.bytes_out, hour.free_bytes) == (7, 5, 9)

    asyncio.run(story())
