"""The catalogue of a cluster, its nodes in one event loop: real stores and logs, calls that cross no wire, links to cut."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest

from objstore.cluster.control.store import Change, ControlStore
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.metadata import partitioning
from objstore.metadata.cluster_catalog import coordination
from objstore.metadata.cluster_catalog.assembly import CatalogNode
from objstore.metadata.cluster_catalog.catalog import ClusterCatalog
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.coordinator import driver
from objstore.metadata.replicas.leaders_and_voters import leader_assignments as leader_names
from objstore.metadata.replicas.store import ReplicaStore
from objstore.model.errors import Unavailable
from objstore.model.names import DriveId, NodeId, Zone
from objstore.placement import Member, Ring, assign
from objstore.replication.ring_publishing import publish_ring
from objstore.rpc.client import Buffer, RemoteNode
from objstore.rpc.router import Router
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.router_client import router_with

__all__ = ["PARTITIONS", "GroupNode", "NodeGroup", "make_small", "open_nodes"]

PARTITIONS = 8
PAUSE_S = 0.02


def make_small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let groups have few partitions, and a coordinator who makes no long pauses: `open_nodes` wants the first."""
    for module in (partitioning, leader_names):
        monkeypatch.setattr(module, "PARTITIONS_COUNT", PARTITIONS)
    monkeypatch.setattr(driver, "TICK_S", PAUSE_S)
    monkeypatch.setattr(coordination, "REPORT_S", PAUSE_S)


class Link:
    """One node as another one reaches it: bytes go in and come out."""

    def __init__(self, target: GroupNode) -> None:
        self._target = target
        self.address = target.name
        self.is_cut = False
        self.calls: list[str] = []

    @property
    def node_id(self) -> NodeId:
        """See `RemoteNode`."""
        return self._target.name

    @property
    def is_connected(self) -> bool:
        """See `RemoteNode`."""
        return not self.is_cut and self._target.node is not None

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        """See `RemoteNode`."""
        router = self._router()
        self.calls.append(method)
        async with asyncio.timeout(deadline_s):
            response = await router.handle(method, body)
        self._router()
        return response

    def send(self, method: str, body: bytes) -> None:
        """See `RemoteNode`. The handler must be immediate."""
        if self.is_connected:
            self.calls.append(method)
            self._target.router.handle(method, body)

    async def exchange(
        self, method: str, body: bytes, payload: Sequence[Buffer] = (), *, deadline_s: float
    ) -> tuple[bytes, memoryview]:
        """See `RemoteNode`."""
        router = self._router()
        self.calls.append(method)
        async with asyncio.timeout(deadline_s):
            response, parts = await router.handle_bulk(method, body, memoryview(b"".join(payload)))
        self._router()
        return response, memoryview(b"".join(parts))

    def _router(self) -> Router:
        if self.is_cut or self._target.node is None:
            raise Unavailable("the link is cut")
        return self._target.router


class Ear:
    """What one node hears of etcd: `ControlSource`."""

    def __init__(self, etcd: MemoryEtcd) -> None:
        self.hears = asyncio.Event()
        self.hears.set()
        self._etcd = etcd
        self.get, self.put, self.remove, self.dump = (
            etcd.get,
            etcd.put,
            etcd.remove,
            etcd.dump,
        )

    def forget_servers(self) -> None:
        """There is only one."""

    async def watch_batches(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[Change], None]:
        """See `ControlSource`; nothing comes while it does not hear."""
        async for batch in self._etcd.watch_batches(prefix, after_revision=after_revision):
            await self.hears.wait()
            yield batch


class GroupNode:
    """One node, which can be ended and started again."""

    def __init__(self, group: NodeGroup, number: int) -> None:
        self.name = NodeId(f"n{number}")
        self.replica = ReplicaId(f"r{number}")
        self.links: dict[NodeId, Link] = {}
        self.etcd = Ear(group.etcd)
        self.node: CatalogNode | None = None
        self.router = Router()
        self.control: ControlStore | None = None
        """Its view of etcd, while it runs."""
        self._group = group
        self._path = group.directory / self.name
        self._life: AsyncExitStack | None = None

    @property
    def catalog(self) -> ClusterCatalog:
        """What its clients are answered from."""
        return self._running().catalog

    @property
    def host(self) -> NodeHost:
        """What it has of the partitions."""
        return self._running().host

    def _running(self) -> CatalogNode:
        if self.node is None:
            raise Unavailable("the node does not run")
        return self.node

    async def start(self) -> None:
        """Start it with what it has."""
        self._path.mkdir(exist_ok=True)
        stack = AsyncExitStack()
        control = await stack.enter_async_context(
            EtcdMirror(
                self._path / "control.sqlite",
                self.etcd,
                jitter=random.Random(1),
                on_fatal=lambda _error: None,
            )
        )
        control.find_relay = lambda: None
        self.control = control
        await stack.enter_async_context(_running(control.follow()))
        peers: Sequence[RemoteNode] = list(self.links.values())
        node = CatalogNode(control, self.name, peers, self._is_down)
        node.catalog.retry_timeout_s = 600.0
        self.node, self.router = node, router_with(node.register)
        stack.push_async_callback(node.close)
        store = ReplicaStore(
            self._path / "catalog.sqlite",
            self.replica,
            node.transport,
            on_report=node.host.on_report,
            on_failure=node.host.on_failure,
        )
        store.start()
        stack.push_async_callback(store.close)
        await stack.enter_async_context(_running(node.run([self._group.publish])))
        await node.map.loaded()
        node.host.add(store)
        await node.found(control)
        self._life = stack

    async def end(self) -> None:
        """End it; others cannot reach it from now on."""
        self.node = None
        life, self._life = self._life, None
        if life is not None:
            await life.aclose()

    def cut(self, *, is_cut: bool = True) -> None:
        """Cut it off from all others, or heal that."""
        for node in self._group.nodes:
            for link in node.links.values():
                if self.name in (node.name, link.node_id):
                    link.is_cut = is_cut

    def _is_down(self, node: NodeId) -> bool:
        return node not in self.links or not self.links[node].is_connected


class NodeGroup:
    """Nodes with one store each; all partitions are on the first ones."""

    def __init__(self, directory: Path, count: int, members_count: int) -> None:
        self.directory = directory
        self.etcd = MemoryEtcd()
        self.nodes = [GroupNode(self, number) for number in range(count)]
        self.members = self.nodes[:members_count]
        """Those that the ring is made of."""
        for node in self.nodes:
            node.links = {other.name: Link(other) for other in self.nodes if other is not node}

    async def publish(self, control: ControlStore) -> None:
        """Publish the ring of the members: a duty of the coordinator."""
        members = tuple(
            Member(DriveId(node.replica), node.name, Zone("zone")) for node in self.members
        )

        async def decide(newest: Ring | None) -> Ring | None:
            if newest is not None and newest.members == members:
                return None
            version = 1 if newest is None else newest.version + 1
            return assign(
                members, newest, partitions_count=PARTITIONS, width=len(members), version=version
            )

        await publish_ring(control, METADATA_RINGS, decide)

    def is_settled(self, version: int) -> bool:
        """Tell whether every partition is led, and held by whom a ring wants, as their leaders know it."""
        for partition in range(PARTITIONS):
            leader = self.leader(partition)
            node = None if leader is None else leader.node
            if node is None or node.map.ring is None or node.map.ring.version != version:
                return False
            if partition in node.host.unaligned():
                return False
        return True

    def leader(self, partition: int) -> GroupNode | None:
        """Return the node that serves a partition, if any does."""
        for node in self.nodes:
            if node.node is not None and node.node.host.is_serving(partition):  # type: ignore[arg-type]  # a number
                return node
        return None


@asynccontextmanager
async def open_nodes(
    directory: Path, count: int = 3, *, members_count: int = 3
) -> AsyncIterator[NodeGroup]:
    """Start nodes, and end them with the block; see `make_small`."""
    group = NodeGroup(directory, count, members_count)
    await asyncio.gather(*(node.start() for node in group.nodes))
    try:
        yield group
    finally:
        for node in group.nodes:
            await node.end()


@asynccontextmanager
async def _running(work: Coroutine[None, None, None]) -> AsyncIterator[None]:
    task = asyncio.get_running_loop().create_task(work)
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
