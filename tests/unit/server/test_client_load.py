"""Rate limits across three nodes of three processes, with the real exchange of demands, in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import random
from contextlib import asynccontextmanager
from functools import partial, wraps

import pytest

from objstore.model.errors import SlowDown
from objstore.model.limits import KIB, MIB
from objstore.model.rate_limits import RateLimit, Subject
from objstore.rpc.router import Router
from objstore.runtime.tasks import background
from objstore.scheduling.meters import Meters
from objstore.server.client_load import NodeLoad, report_demands_to_main
from tests.kit.fakes.router_client import RouterClient
from tests.kit.fakes.virtual_time import run_in_virtual_time

ANN = Subject("1", "user", "ann")
SERVICE_S = 0.002


def in_virtual_time(test):
    @wraps(test)
    def run(*args, **kwargs):
        run_in_virtual_time(test(*args, **kwargs))

    return run


def now():
    return asyncio.get_running_loop().time()


class Store:
    """Nine processes. Those of a node are adjacent, the main process first."""

    def __init__(self):
        self.nodes = [RouterClient(Router(), f"node{number}") for number in range(3)]
        self.processes = [Meters() for _ in range(9)]
        self.loops = []
        self.done, self.rejected, self.longest_wait_s = 0, 0, 0
        for number, node in enumerate(self.nodes):
            main, *workers = self.processes[3 * number : 3 * number + 3]
            load, to_main = NodeLoad(main), RouterClient(Router())
            load.serve_peers(node.router, node.address, [n for n in self.nodes if n is not node])
            load.serve_workers(to_main.router, tuple)
            self.loops.append(partial(main.share_limits, load.report_demands))
            for name, worker in enumerate(workers):
                exchange = partial(report_demands_to_main, to_main, f"worker {name}")
                self.loops.append(partial(worker.share_limits, exchange))

    def limit(self, limit, subject=ANN):
        for process in self.processes:
            process.set_limit(subject, limit)

    async def request(self, process, size_bytes=0):
        """Count requests, or bytes if the request has any."""
        meter = self.processes[process].of(str(ANN), "photos")
        try:
            await self._paced(meter, 1, 0, may_reject=True)
            self.done += not size_bytes
            while size_bytes:
                piece = min(size_bytes, meter.piece_bytes)
                await self._paced(meter, 0, piece, may_reject=False)
                self.done, size_bytes = self.done + piece, size_bytes - piece
        except SlowDown:
            self.rejected += 1
            await asyncio.sleep(1)
        await asyncio.sleep(SERVICE_S)

    async def _paced(self, meter, *work, may_reject):
        start_s = now()
        try:
            await meter.pace(*work, may_reject=may_reject)
        finally:
            self.longest_wait_s = max(self.longest_wait_s, now() - start_s)

    async def client(self, processes, size_bytes=0, pause_s=0):
        for process in processes:
            await self.request(process, size_bytes)
            await asyncio.sleep(pause_s)

    def clients(self, connections, **options):
        """Keep a number of connections busy on each process."""
        processes = [process for process, count in connections.items() for _ in range(count)]
        return background(
            *(partial(self.client, itertools.repeat(p), **options) for p in processes)
        )

    async def rate(self, seconds=10):
        before = self.done
        await asyncio.sleep(seconds)
        return (self.done - before) / seconds


@asynccontextmanager
async def running(limit):
    store = Store()
    store.limit(limit)
    async with background(*store.loops):
        yield store


@pytest.mark.parametrize(
    ("limit", "connections"),
    [
        (100, {4: 1}),
        (100, {0: 32, 4: 4, 8: 1}),
        (10, dict.fromkeys(range(9), 2)),
        (400, {0: 1, 1: 1, 3: 16}),
    ],
)
@in_virtual_time
async def test_a_request_limit_holds_from_the_start_without_rejections(limit, connections):
    async with running(RateLimit(limit)) as store, store.clients(connections):
        assert await store.rate() == pytest.approx(limit, rel=0.1)
        assert store.rejected == 0


@pytest.mark.parametrize("size_bytes", [16 * KIB, MIB // 4, 2 * MIB, 100 * MIB])
@pytest.mark.parametrize("clients", [1, 6])
@in_virtual_time
async def test_a_byte_limit_holds_for_clients_that_change_the_process(size_bytes, clients):
    choose = partial(random.Random(1).randrange, 9)
    async with running(RateLimit(None, MIB)) as store:
        client = partial(store.client, iter(choose, None), size_bytes)
        async with background(*[client] * clients):
            assert await store.rate(20) == pytest.approx(MIB, rel=0.2)


@in_virtual_time
async def test_shares_follow_the_load_to_another_node():
    async with running(RateLimit(100)) as store, store.clients({8: 1}, pause_s=0.5):
        for process in (0, 3, 1):
            async with store.clients({process: 64}):
                assert await store.rate(5) == pytest.approx(100, rel=0.2)
        assert store.rejected == 0


@in_virtual_time
async def test_the_share_of_a_dead_node_goes_to_the_others():
    async with running(RateLimit(100)) as store, store.clients({0: 2}):
        async with store.clients({7: 32}):
            await store.rate(3)
            for node in store.nodes:
                node.send = lambda *_: None
        await store.rate(4)
        assert await store.rate(5) == pytest.approx(100, rel=0.1)


@in_virtual_time
async def test_a_tenant_below_its_limit_does_not_wait_and_an_idle_one_causes_no_messages():
    async with running(RateLimit(100)) as store:
        async with store.clients({0: 4, 4: 1}, pause_s=0.1):
            await store.rate(2)
            store.longest_wait_s = 0
            await store.rate(5)
            assert store.longest_wait_s == 0
        await asyncio.sleep(15)
        sent = [len(node.transports) for node in store.nodes]
        store.limit(None)
        async with store.clients({0: 1}, pause_s=0.1):
            await asyncio.sleep(5)
        assert [len(node.transports) for node in store.nodes] == sent


@in_virtual_time
async def test_excess_requests_are_rejected_within_5_seconds_and_the_rate_stays():
    async with running(RateLimit(10)) as store, store.clients({0: 200, 5: 100}):
        assert await store.rate(20) == pytest.approx(10, rel=0.1)
        assert store.rejected > 0
        assert store.longest_wait_s <= 5.01


@in_virtual_time
async def test_many_transfers_under_a_low_limit_all_advance():
    async with running(RateLimit(None, 64 * KIB)) as store:
        async with store.clients({0: 100, 3: 1}, size_bytes=100 * MIB):
            assert await store.rate(30) == pytest.approx(64 * KIB, rel=0.1)
        assert store.longest_wait_s < 10


@in_virtual_time
async def test_the_lowest_limit_applies_and_changes_reach_waiting_requests():
    async with running(RateLimit(50)) as store, store.clients({0: 8, 4: 2}):
        for subject in (Subject("", "bucket", "photos"), Subject("1", "account", "root")):
            store.limit(RateLimit(20), subject)
            assert await store.rate() == pytest.approx(20, rel=0.15)
            store.limit(None, subject)
        store.limit(RateLimit(200))
        assert await store.rate(5) == pytest.approx(200, rel=0.15)
        store.limit(None)
        assert await store.rate(1) > 2000
