"""The quota of an account over several nodes, which know of each other what they are told, and late."""

from __future__ import annotations

import random
from collections import Counter
from functools import partial
from types import SimpleNamespace

import anyio
import msgspec
import pytest

from objstore.model.errors import QuotaExceeded, Unavailable
from objstore.model.objects import Quota, Usage
from objstore.rpc.router import Router
from objstore.service.quotas import writes_in_flight as writes_under_way
from objstore.service.quotas.account_quota import AccountQuotas
from objstore.service.quotas.cluster_writes import WRITES, cluster_writes
from tests.kit.catalogues.commands import OWNER, bucket_record
from tests.kit.fakes.peer_nodes import SetClock

LIMIT = 1_000


class _Peer:
    def __init__(self, call):
        self.call = call


class Nodes:
    """Gateways before one catalogue, each with a bucket of the account, in one event loop that switches at random."""

    def __init__(self, count, seed=0, limit=LIMIT):
        self.random = random.Random(seed)
        self.quota = Quota(bytes_max=limit)
        self.clock = SetClock()
        self.buckets = [bucket_record(number) for number in range(count)]
        self.held = Counter()
        self.questions = 0
        self.is_cut = False
        self.routers, self.trackers = {}, {}
        self.quotas = [self._open(number) for number in range(count)]

    def _open(self, own):
        self.clock.now_ms += 100_000  # no two machines have the same time
        registry = SimpleNamespace(owned_by=self._owned_by)
        catalog = SimpleNamespace(usage=self._usage)
        others = [
            _Peer(lambda *question, to=to, **_: self._call(to, *question))
            for to in range(len(self.buckets))
            if to != own
        ]
        self.routers[own] = Router()
        self.trackers[own] = cluster_writes(self.routers[own], str(own), others, self.clock.now())
        return AccountQuotas(lambda _: self.quota, registry, catalog, self.trackers[own])

    async def pause(self):
        for _ in range(self.random.randrange(6)):
            await anyio.lowlevel.checkpoint()

    async def _call(self, to, method, question):
        self.questions += 1
        if self.is_cut:
            raise Unavailable("cut off")
        await self.pause()
        answer = await self.routers[to].handle(method, question)
        await self.pause()
        return answer

    async def _owned_by(self, _):
        return self.buckets

    async def _usage(self, bucket):
        await self.pause()
        return Usage(size_bytes=self.held[bucket.bucket_id])

    async def put(self, number, size, *, last_byte=None):
        """Write an object through a node, whose end waits for an event; tell whether it was taken."""

        async def store(bucket):
            await self.pause()
            if last_byte is not None:
                await last_byte.wait()
            held = self.held[bucket.bucket_id] + size
            if bucket.quota is not None and held > bucket.quota.bytes_max:
                raise QuotaExceeded
            self.held[bucket.bucket_id] = held

        try:
            await self.quotas[number].reserve(self.buckets[number], size, store)
        except QuotaExceeded:
            return False
        return True


@pytest.mark.parametrize("sizes", [(1, 40), (60, 400)])
def test_nodes_keep_an_account_within_its_quota_together(sizes, monkeypatch):
    """Each of three would find room for what the others write at the same moment: the account got three times what it may."""
    monkeypatch.setattr(writes_under_way, "KEPT_PARTS", 8)  # so that many writes ask nobody

    async def story(seed):
        nodes = Nodes(3, seed)

        async def write():
            await nodes.pause()
            while await nodes.put(nodes.random.randrange(3), nodes.random.randint(*sizes)):
                await nodes.pause()

        async with anyio.create_task_group() as group:
            for _ in range(9):
                group.start_soon(write)
        return nodes.held.total()

    for seed in range(20):
        held = anyio.run(story, seed)
        assert LIMIT / 2 < held <= LIMIT, f"seed {seed}"


def test_writes_far_from_the_limit_ask_nobody():
    """An upload must not wait for other machines because its account has a quota; a lower one holds from then on."""

    async def story():
        nodes = Nodes(3, limit=10**9)
        for _ in range(100):
            assert await nodes.put(0, 10)
        assert nodes.questions == 2
        nodes.quota = Quota(bytes_max=1_005)
        assert not await nodes.put(0, 10)

    anyio.run(story)


def test_long_uploads_that_asked_nobody_count_everywhere():
    """Else each node could begin some that take hours, and all of them would be too much."""

    async def story():
        nodes, last_byte = Nodes(2, limit=100_000), anyio.Event()
        assert await nodes.put(1, 1)
        questions = nodes.questions
        async with anyio.create_task_group() as group:
            for _ in range(5):
                group.start_soon(partial(nodes.put, 1, 100, last_byte=last_byte))
            await anyio.wait_all_tasks_blocked()
            assert nodes.questions == questions
            assert not await nodes.put(0, 99_500)
            last_byte.set()

    anyio.run(story)


def test_a_node_that_cannot_be_asked_refuses_nobody():
    """The loss of a machine costs no errors; what it had under way is lost with it."""

    async def story():
        nodes = Nodes(2)
        await nodes.trackers[1].begin(OWNER, "lost", LIMIT)
        assert not await nodes.put(0, LIMIT)
        nodes.is_cut = True
        assert await nodes.put(0, LIMIT)

    anyio.run(story)


def test_questions_are_understood_by_other_versions():
    """Nodes are restarted one after the other, and meanwhile two versions ask each other."""

    async def story():
        nodes = Nodes(2)
        await nodes.trackers[1].begin(OWNER, "w", 5)
        asked = msgspec.msgpack.encode([OWNER, [2**62, "0"], False])
        assert msgspec.msgpack.decode(await nodes.routers[1].handle(WRITES.name, asked)) == [5, 1]

    anyio.run(story)
