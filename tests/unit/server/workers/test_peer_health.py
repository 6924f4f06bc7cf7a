"""A worker that sends no heartbeats still learns of changed drives and of silent peers."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from objstore.cluster.failure_detector import Health
from objstore.cluster.peers.peer import BEAT, Beat
from objstore.cluster.peers.peers import Peers
from objstore.operating_system.clock import SystemClock
from objstore.rpc.router import Router
from objstore.runtime.tasks import background
from objstore.server.workers.peer_health import follow_peer_health, register_peer_health
from tests.kit.fakes.peer_nodes import listening, node
from tests.kit.fakes.router_client import RouterClient
from tests.kit.waiting import until


class Link:
    """The remote end of one process's connection to the node `far`."""

    def __init__(self):
        self.router, self.is_open, self.digest = Router(), asyncio.Event(), 1
        self.router.register(BEAT, self._beat)
        self.is_open.set()

    async def _beat(self, _request):
        await self.is_open.wait()
        return Beat(SystemClock().now(), (), self.digest)


def local(name, **about):
    return replace(node(name, **about), clock=SystemClock())


@pytest.mark.parametrize("silent", ["the node", "the worker's connection"])
def test_resting_worker_notices(silent, monkeypatch):
    for module in ("cluster.peers.peer", "cluster.peers.liveness", "server.workers.peer_health"):
        monkeypatch.setattr(f"objstore.{module}.QUIET_S", 1e9)

    async def scenario():
        links, router = (Link(), Link()), Router()
        async with (
            listening(local("far"), links[0].router) as (first, _),
            listening(local("far"), links[1].router) as (second, _),
            Peers(local("a", nodes=("a:9002", first)), []) as main,
            Peers(local("a", nodes=("a:9002", second)), []) as worker,
        ):
            register_peer_health(router, main)
            (peer,) = worker.others
            await until(lambda: peer.is_connected)
            async with background(lambda: follow_peer_health(RouterClient(router), worker)):
                await until(lambda: peer._resting)
                links[0].digest = links[1].digest = 2
                await until(lambda: worker.watch.drive_digests["far"] == 2 and peer._resting)
                links[1].is_open.clear()
                if silent == "the node":
                    links[0].is_open.clear()
                else:
                    await asyncio.gather(peer.call("any", deadline_s=60), return_exceptions=True)
                await until(lambda: worker.watch.health("far") > Health.ALIVE)
                for link in links:
                    link.is_open.set()
                await until(lambda: worker.watch.health("far") is Health.ALIVE and peer._resting)

    asyncio.run(scenario())
