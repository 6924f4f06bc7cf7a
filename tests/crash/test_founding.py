"""First starts of three blank nodes, in any order and with kills at any moment: one cluster each time.

OBJSTORE_FOUNDINGS=200 .venv/bin/python -m pytest tests/crash/test_founding.py
"""

from __future__ import annotations

import asyncio
import os
import random

import pytest

from objstore.cluster.control.cluster_id import join_cluster
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import list_members
from objstore.etcd.client.store import EtcdControlStore
from objstore.etcd.member.program import find_program
from objstore.model.errors import Unavailable
from tests.kit.fakes.followed import following
from tests.kit.machines.etcd_nodes import EtcdNodes

SEEDS = range(int(os.environ.get("OBJSTORE_FOUNDINGS", "3")))
LIVES_MAX = 6
LIFE_S = 1.5
"""Longest time between two events: as long as a founding takes."""


class FirstStarts:
    """What three nodes do that were switched on at about the same time by somebody who trips over cables."""

    def __init__(self, cluster, directory, rng):
        self.cluster = cluster
        self.directory = directory
        self.rng = rng
        self.believed = set()
        """Each cluster that any life of any node ever took itself for a part of."""
        self.joined = {}
        self.members = {}
        self.lives = {}

    async def play(self):
        """Start and kill nodes as the seed says, then let all of them live until each has joined."""
        nodes = self.cluster.nodes
        for _ in range(self.rng.randint(len(nodes), LIVES_MAX)):
            node = self.rng.choice(nodes)
            if node in self.lives:
                await self.kill(node)
            else:
                self.start(node)
            await asyncio.sleep(self.rng.random() ** 2 * LIFE_S)
        for node in self.rng.sample(nodes, len(nodes)):
            if node not in self.lives:
                self.start(node)
        await asyncio.gather(*(self.joined[node].wait() for node in nodes))
        await asyncio.gather(*(self.members[node].serving.wait() for node in nodes))

    def start(self, node):
        self.joined[node] = asyncio.Event()
        self.members[node] = self.cluster.start(node)
        self.lives[node] = asyncio.get_running_loop().create_task(self.live(node))

    async def kill(self, node):
        life = self.lives.pop(node)
        life.cancel()
        await self.cluster.kill(node)
        await asyncio.wait([life])

    async def live(self, node):
        files = self.directory / f"node-{node.port}"
        files.mkdir(exist_ok=True)
        async with (
            EtcdControlStore(self.cluster.settings, jitter=self.rng) as etcd,
            following(files, etcd) as control,
        ):
            cluster = None
            while cluster is None:
                try:
                    fresh = f"{self.rng.getrandbits(64):016x}"
                    cluster = await join_cluster(control, held=control.cluster, fresh=fresh)
                except Unavailable:
                    await asyncio.sleep(0.05)
            self.believed.add(cluster)
            self.joined[node].set()
            await asyncio.Event().wait()


@pytest.mark.parametrize("seed", SEEDS)
def test_blank_nodes_found_one_cluster(etcd_program, tmp_path, seed):
    """Two clusters with one name would each take writes that the other never sees: no order of starts may lead there."""

    async def scenario():
        program = await find_program(str(etcd_program.parent))
        async with EtcdNodes(program, tmp_path, 3) as cluster:
            starts = FirstStarts(cluster, tmp_path, random.Random(seed))
            await starts.play()
            assert len(starts.believed) == 1
            client = EtcdClient(cluster.settings)
            members = await list_members(client)
            client.close()
            assert sorted(each.name for each in members) == sorted(map(str, cluster.nodes))
            for node in cluster.nodes:
                await starts.kill(node)

    asyncio.run(scenario())
