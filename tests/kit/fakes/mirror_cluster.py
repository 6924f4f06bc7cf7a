"""Nodes that have only a control store: real mirrors, peer synchronization and repair, on an in-memory etcd and network."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from objstore.cluster.control.propagating_store import PropagatingStore
from objstore.cluster.control.store import CLUSTER_KEY, Change
from objstore.cluster.nodes import STORAGE, NodeRecord
from objstore.cluster.peers.peer import BEAT, Beat
from objstore.etcd.control_health import ControlHealth
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.etcd.propagation.peer_sync import PeerSync
from objstore.etcd.propagation.serving_leases import ServingLeases
from objstore.etcd.recovery.rollback_repair import ControlRepair
from objstore.model.errors import Unavailable
from objstore.model.features import SUPPORTED_LEVEL
from objstore.model.instant import Instant
from objstore.model.names import NodeId
from objstore.observability.readiness import Readiness
from objstore.rpc.client import Buffer
from objstore.rpc.router import Router
from objstore.runtime.tasks import Changes, background, gather
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.router_client import RouterClient

__all__ = ["MirrorCluster", "MirrorNode", "mirror_cluster"]


class _Route:
    """A node's connection to etcd. When it is cut, calls time out and a watch stays silent for 4 s."""

    def __init__(self, etcd: MemoryEtcd) -> None:
        self.is_cut = False
        self._etcd = etcd

    def __getattr__(self, name: str) -> Callable[..., Awaitable[Any]]:
        return partial(self._call, name)

    async def _call(self, name: str, *args: Any, **kwargs: Any) -> Any:
        await asyncio.sleep(0.001)
        if self.is_cut:
            await asyncio.sleep(6)
            raise Unavailable("etcd did not answer in time")
        return await getattr(self._etcd, name)(*args, **kwargs)

    def forget_servers(self) -> None:
        """There is only one."""

    async def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        async for batch in self._etcd.watch_batches(prefix, after_revision=after_revision):
            if self.is_cut:
                await asyncio.sleep(4)
                return
            yield batch


class _Link:
    """`MirrorPeer`."""

    def __init__(self, source: MirrorNode, target: MirrorNode) -> None:
        self._source = source
        self.address = self.node_id = target.name
        self.control_position: tuple[int, ...] = ()
        self._target = target

    @property
    def is_connected(self) -> bool:
        return self._target.is_running

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        self._source.calls.append(method)
        await self._cross(deadline_s)
        return await self._client().call(method, body, deadline_s=deadline_s)

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        await self._cross(deadline_s)
        if self._target.drops_bulk:
            raise Unavailable("the bulk connection failed")
        return await self._client().exchange(method, body, payload, deadline_s=deadline_s)

    async def _cross(self, deadline_s: float) -> None:
        if self._source.delay_s:
            await asyncio.sleep(self._source.delay_s)
        if self._target in self._source.cut_from or self._source in self._target.cut_from:
            await asyncio.sleep(deadline_s)
            raise Unavailable("no response")

    def _client(self) -> RouterClient:
        if not self.is_connected:
            raise Unavailable("not connected")
        return RouterClient(self._target.router)


class MirrorNode:
    """The attributes `mirror`, `store`, `sync`, `leases`, `router` and `readiness` belong to its last start."""

    def __init__(self, cluster: MirrorCluster, name: str) -> None:
        self.name = name
        self.route: Any = _Route(cluster.etcd)
        self.path = cluster.directory / f"{name}.sqlite"
        self.drops_bulk = False
        """Whether it responds to heartbeats only."""
        self.cut_from: set[MirrorNode] = set()
        """The nodes to and from which all packets are dropped."""
        self.calls: list[str] = []
        self.delay_s = 0.0
        """How long its calls to peers take."""
        self._cluster = cluster
        self._life: AsyncExitStack | None = None
        self._rate, self._offset_s = 1.0, 0.0

    def slew(self, rate: float) -> None:
        """Run the clock of the leases at this multiple of real time from now on."""
        self._offset_s += (self._rate - rate) * asyncio.get_running_loop().time()
        self._rate = rate

    def _now_s(self) -> float:
        self._offset_s += 1e-9  # Otherwise a rounding error could leave a wait that never ends.
        return self._offset_s + self._rate * asyncio.get_running_loop().time()

    @property
    def is_running(self) -> bool:
        return self._life is not None

    async def start(self) -> None:
        life = AsyncExitStack()
        self.mirror = await life.enter_async_context(
            EtcdMirror(self.path, self.route, jitter=random.Random(self.name), on_fatal=_fail)
        )
        self.router, self.readiness = Router(), Readiness()
        links: list[Any] = [_Link(self, node) for node in self._cluster.nodes if node is not self]
        repair = ControlRepair(self.route)
        sync = self.sync = PeerSync(self.mirror, links, repair, lambda _node: True)
        health = ControlHealth(self.mirror, repair, self.route.check_space)
        repair.register(self.router)
        sync.register(self.router)
        self.router.register(BEAT, self._beat)
        self.leases = ServingLeases(
            self.name, self.mirror, links, self._cluster.members.values, self._now_s
        )
        self.leases.register(self.router)
        self.store = PropagatingStore(self.mirror, self.leases.propagate)
        health.report_to(self.readiness)
        self.readiness.become_ready()
        await life.enter_async_context(
            background(
                sync.run, health.watch_space, partial(_send_heartbeats, links, self.mirror.changes)
            )
        )
        if self._cluster.members:
            renew = partial(self.leases.renew, _apply_nothing, lambda _end_s: None)
            await life.enter_async_context(background(renew))
        self._life = life

    async def stop(self) -> None:
        life, self._life = self._life, None
        if life is not None:
            await life.aclose()

    def values(self) -> dict[str, bytes]:
        """Return the mirrored items, without those of the cluster itself."""
        items = self.mirror.dump().items
        return {key: item.value for key, item in items.items() if not key.startswith("cluster/")}

    async def _beat(self, _request: None) -> Beat:
        return Beat(Instant(0), tuple(self.mirror.position))


class MirrorCluster:
    def __init__(self, directory: Path, count: int) -> None:
        self.directory = directory
        self.etcd = MemoryEtcd()
        self.nodes = [MirrorNode(self, f"n{number}") for number in range(count)]
        self.members: dict[str, NodeRecord] = {}
        """The node records. Without them, no node renews a serving lease."""


@asynccontextmanager
async def mirror_cluster(
    directory: Path, count: int = 3, *, has_leases: bool = False
) -> AsyncIterator[MirrorCluster]:
    """Run a bootstrapped cluster. Use it in virtual time."""
    cluster = MirrorCluster(directory, count)
    for node in cluster.nodes if has_leases else ():
        record = NodeRecord(NodeId(node.name), node.name, roles=(STORAGE,), level=SUPPORTED_LEVEL)
        cluster.members[node.name] = record
    await cluster.etcd.put(CLUSTER_KEY, b"cluster")
    async with AsyncExitStack() as stack:
        for node in cluster.nodes:
            await node.start()
            stack.push_async_callback(node.stop)
        await asyncio.sleep(1)
        yield cluster


async def _send_heartbeats(links: Sequence[_Link], changes: Changes) -> None:
    async def send(link: _Link) -> None:
        last = None
        while True:
            with suppress(Unavailable):
                link.control_position = (await BEAT.call(link, None)).control_position
            if last != (last := (link.control_position, link.is_connected)):
                changes.notify()
            await asyncio.sleep(0.5)

    await gather(map(send, links))


def _fail(error: Exception) -> None:
    raise error


async def _apply_nothing(_write: object) -> None:
    """These nodes have no IAM directory."""
