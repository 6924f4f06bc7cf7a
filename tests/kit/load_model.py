"""Clients and a server's resources on a virtual clock, around the shipped scheduler.

The event loop is the CPU: work on it advances the clock. Writes then wait for a disk with group commit, and for the network.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Coroutine
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple
from unittest import mock

from objstore.model.errors import SlowDown
from objstore.scheduling.concurrency import ConcurrencyLimit
from objstore.scheduling.costs import REQUEST_S
from objstore.scheduling.memory import MemoryBudget
from objstore.scheduling.ticket import Scheduler, Ticket
from tests.kit.fakes.virtual_time import run_in_virtual_time


class Machine(NamedTuple):
    """The times of one small write. Each machine in `MACHINES` serves about 500 a second to 128 connections."""

    cpu_s: float
    commit_s: float
    """Shared by all writes of a commit."""
    write_s: float
    network_s: float
    speed: float = 1
    processes: int = 1


MACHINES = {
    "cpu": Machine(cpu_s=0.002, commit_s=0.004, write_s=0, network_s=0),
    "disk": Machine(cpu_s=0.0001, commit_s=0.004, write_s=0.002, network_s=0),
    "shared-disk": Machine(cpu_s=0.0001, commit_s=0.004, write_s=0.002, network_s=0, processes=3),
    "network": Machine(cpu_s=0.0001, commit_s=0.001, write_s=0, network_s=0.25),
}


@dataclass
class Clients:
    """Either `connections` that each repeat a request, or `per_s` requests a second at random times."""

    tenant: str
    connections: int = 0
    per_s: float = 0
    size: int = 1
    """The work of a step, in small writes."""
    steps: int = 1
    timeout_s: float | None = None
    latencies: list[float] = field(default_factory=list)
    failures: int = 0

    @property
    def work(self) -> int:
        return len(self.latencies) * self.size * self.steps

    def latency(self, quantile: float) -> float:
        return sorted(self.latencies)[int(quantile * len(self.latencies))]


class _Connection(NamedTuple):
    deadline: float

    def has_left(self) -> bool:
        return _now() > self.deadline

    def shed_if_overloaded(self) -> bool:
        return False


def _now() -> float:
    return asyncio.get_running_loop().time()


class _Server:
    def __init__(self, machine: Machine, seed: int, warm_up_s: float) -> None:
        self.machine, self.rng, self.warm_up_s = machine, random.Random(seed), warm_up_s
        self.loop: Any = asyncio.get_running_loop()
        limit = ConcurrencyLimit()
        self.schedulers = [Scheduler(MemoryBudget()) for _ in range(machine.processes)]
        for number, scheduler in enumerate(self.schedulers):
            self.loop.create_task(scheduler.follow_limit(partial(limit.report, str(number))))
        self.commit_at = self.disk_free_at = -1.0
        self.commit = [0.0]
        """When the newest commit ends."""

    def duration(self, mean_s: float) -> float:
        return mean_s / self.machine.speed * self.rng.uniform(0.5, 1.5)

    async def write(self, size: int) -> None:
        if self.commit_at < _now():
            self.commit_at = max(_now(), self.disk_free_at)
            self.disk_free_at = self.commit_at + self.duration(self.machine.commit_s)
            self.commit = [0.0]
        commit = self.commit
        commit[0] = self.disk_free_at = self.disk_free_at + self.duration(
            size * self.machine.write_s
        )
        while (left_s := commit[0] - _now()) > 1e-7:  # noqa: ASYNC110 - later writes extend the commit
            await asyncio.sleep(left_s)
        if self.machine.network_s:
            await asyncio.sleep(self.duration(self.machine.network_s))

    async def request(self, clients: Clients, since: float) -> None:
        connection = _Connection(since + (clients.timeout_s or 1e9))
        ticket = Ticket(
            self.rng.choice(self.schedulers), clients.tenant, connection, is_large=clients.size > 1
        )
        try:
            for step in range(clients.steps):
                await (ticket.turn if step else ticket.begin)(clients.size * REQUEST_S)
                self.loop.spend(self.duration(clients.size * self.machine.cpu_s))
                await self.write(clients.size)
            if _now() > self.warm_up_s and not connection.has_left():
                clients.latencies.append(_now() - since)
        except SlowDown:
            clients.failures += 1
        finally:
            ticket.close()

    async def repeat(self, clients: Clients) -> None:
        await asyncio.sleep(self.rng.random() * self.warm_up_s / 8)
        while True:
            request: Coroutine[Any, Any, object] = self.request(clients, _now())
            if clients.timeout_s:  # The server goes on with a request that its client has given up.
                request = asyncio.wait([self.loop.create_task(request)], timeout=clients.timeout_s)
            await request

    async def arrive(self, clients: Clients) -> None:
        at = 0.0
        while True:
            at += self.rng.expovariate(clients.per_s)
            if at > _now():
                await asyncio.sleep(at - _now())
            self.loop.create_task(self.request(clients, at))


def simulate(machine: Machine, *groups: Clients, seed: int = 0) -> tuple[Clients, ...]:
    """Run the clients for a warm-up and a measurement, and return them with their results."""
    warm_up_s, seconds = max(2, 6 / machine.speed), 10 / machine.speed

    async def main() -> None:
        server = _Server(machine, seed, warm_up_s)
        for clients in groups:
            for run in [server.repeat] * clients.connections or [server.arrive]:
                server.loop.create_task(run(clients))
        await asyncio.sleep(warm_up_s + seconds)

    with (
        mock.patch("objstore.scheduling.fair_queue.monotonic", _now),
        mock.patch("objstore.scheduling.ticket.monotonic", _now),
    ):
        run_in_virtual_time(main())
    return groups
