"""No acknowledged write loses its event while nodes and the broker are killed. OBJSTORE_EVENT_WRITES sets the length."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
from collections import defaultdict
from itertools import count
from random import Random

import pytest

from tests.kit.clients.light_writer import LightWriter
from tests.kit.clients.notifications import subscribe
from tests.kit.machines.brokers import Nats
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until
from tests.needs import require

WRITES = int(os.environ.get("OBJSTORE_EVENT_WRITES", "3000"))
SEED = int(os.environ.get("OBJSTORE_SEED", "1"))
KILLS = max(4, WRITES // 5000)
WRITERS = 24
SHAPES = [
    pytest.param(1, 1, id="single"),
    pytest.param(1, 3, id="multidrive", marks=pytest.mark.extended),
    pytest.param(3, 1, id="cluster", marks=pytest.mark.extended),
]


class Load:
    """Each writer has its own keys, so the order of acknowledged writes is known for each key."""

    def __init__(self, store):
        self.store = store
        self.etags = defaultdict(list)
        self.done = 0
        self.bodies = count()

    async def write(self, number):
        random = Random(SEED * 1000 + number)
        writer = LightWriter(self.store.url(number % len(self.store.nodes)), *ROOT_KEYS)
        while self.done < WRITES:
            key = f"{number}-{random.randrange(random.choice((2, 1000)))}"
            body = b"%d" % next(self.bodies)
            if await writer.put(f"/box/{key}", body):
                self.etags[key].append(hashlib.md5(body).hexdigest())
                self.done += 1
            else:
                await asyncio.sleep(0.05)
        writer.close()

    async def reach(self, writes):
        while self.done < min(writes, WRITES):  # noqa: ASYNC110 - a counter
            await asyncio.sleep(0.005)


async def run(store, broker):
    load, random = Load(store), Random(SEED)
    step = WRITES // (KILLS + 1)
    async with asyncio.TaskGroup() as tasks:
        for number in range(WRITERS):
            tasks.create_task(load.write(number))
        for kill in range(KILLS):
            await load.reach((kill + 1) * step)
            if kill % 3 != 0:
                broker.kill()
                await load.reach(load.done + step // 4)
            if kill % 3 != 1:
                node = random.choice(store.nodes)
                store.kill(node)
                store.start(node, options=("--workers", "1"))
                await asyncio.to_thread(store.wait_ready, node)
            if kill % 3 != 0:
                broker.start()
                await asyncio.to_thread(broker.wait_ready)
    return load.etags


def is_delivered(store):
    try:
        return store.admin(0, "buckets/box/change-feed")["consumers"][0]["backlog"] == 0
    except OSError:  # a partition has no leader yet
        return False


@pytest.mark.system
@pytest.mark.parametrize(("nodes", "drives"), SHAPES)
def test_no_event_is_lost(nodes, drives, tmp_path):
    require("nats")
    if nodes > 1:
        require("etcd")
    with (
        MixedCluster(tmp_path, nodes=nodes, drives=drives, tuned=TINY) as store,
        Nats(tmp_path) as broker,
    ):
        store.start_all(options=("--workers", "1"))
        broker.wait_ready()
        asyncio.run(broker.prepare())
        target = {"name": "nats", "kind": "nats", "url": broker.url, "options": broker.options}
        s3 = store.client(0)
        s3.create_bucket(Bucket="box")
        arn = store.admin(0, "targets", "POST", target)["arn"]
        subscribe(s3, "box", arn, SkipDestinationValidation=True)
        written = asyncio.run(run(store, broker))
        wait_until(lambda: is_delivered(store), "the backlog to be delivered")
        bodies = asyncio.run(broker.read())

    received = defaultdict(dict)
    for body in bodies:
        entry = json.loads(body)["Records"][0]["s3"]["object"]
        assert received[entry["key"]].setdefault(entry["sequencer"], entry["eTag"]) == entry["eTag"]
    for key, etags in written.items():
        assert list(received[key]) == sorted(received[key]), key
        acknowledged = set(etags)
        assert [etag for etag in received[key].values() if etag in acknowledged] == etags, key
    print(f"{sum(map(len, written.values()))} writes, {KILLS} kills, {len(bodies)} messages")  # noqa: T201 - for long runs
