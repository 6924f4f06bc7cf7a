"""A cluster for the coordinator simulation, stepped synchronously.

Each node runs the real `Coordination`, `CoordinatorDriver`, `PartitionMap`, `NodeHost`, `AvailabilityMonitor` and ring publisher,
and calls the others through the real RPC encodings. Models replace etcd and its mirror, the failure detector and the logs.
Nothing ever waits, so coroutines run to completion without an event loop.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import cache, partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final, TypeVar

import msgspec
import pytest

from objstore.cluster import ring_builder
from objstore.cluster.control.keys import FOUNDED, FOUNDERS
from objstore.cluster.control.store import Change, Item, Precondition
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import LEVEL_KEY
from objstore.cluster.nodes import GATEWAY, NODES, STORAGE, record_node
from objstore.cluster.tolerance import DRIVE_TOLERANCE_KEY
from objstore.consensus import ReplicaId
from objstore.metadata.cluster_catalog.availability import AvailabilityMonitor
from objstore.metadata.cluster_catalog.bootstrap import members_of
from objstore.metadata.cluster_catalog.coordination import Coordination
from objstore.metadata.cluster_catalog.partition_map import PartitionMap
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.coordinator import driver
from objstore.metadata.replicas.leaders_and_voters import leader_assignments
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.model.features import DRIVE_TOLERANCE
from objstore.model.names import DriveId, NodeId
from objstore.node_management.local.catalog import publisher
from objstore.replication import ring_publishing as publishing
from objstore.replication.survival import catalog_survival
from objstore.rpc.method import Method, Results
from objstore.rpc.router import Router
from tests.kit.simulated_store import Disk, Log, SimulatedStore

__all__ = ["PARTITIONS", "TICK_S", "Cluster", "Node", "finish", "prepare"]

T = TypeVar("T")

PARTITIONS: Final = 4
TICK_S: Final = 0.5


def prepare(monkeypatch: pytest.MonkeyPatch, partitions: int = PARTITIONS) -> None:
    """Set the partition count, silence the logs, make broadcasts sequential, and use no threads."""

    async def broadcast(self: Method[Any, Any], clients: Iterable[Any], request: Any) -> Any:
        results: Results[Any, Any] = Results({}, {})
        for client in clients:
            try:
                results.responses[client] = await self.call(client, request)
            except ObjstoreError as error:
                results.errors[client] = error
        return results

    async def to_thread(work: Callable[..., T], *arguments: object) -> T:
        return work(*arguments)

    silent = SimpleNamespace(info=lambda *_, **__: None, warning=lambda *_, **__: None)
    monkeypatch.setattr(Method, "broadcast", broadcast)
    monkeypatch.setattr(ring_builder, "METADATA_PARTITIONS", partitions)
    monkeypatch.setattr(ring_builder, "next_ring", cache(ring_builder.next_ring))
    monkeypatch.setattr(leader_assignments, "PARTITIONS_COUNT", partitions)
    monkeypatch.setattr(driver, "_log", silent)
    monkeypatch.setattr(publishing, "_log", silent)
    monkeypatch.setattr(publishing, "asyncio", SimpleNamespace(to_thread=to_thread))
    monkeypatch.setattr(publishing, "catalog_survival", cache(catalog_survival))


def finish(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never waits."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value  # type: ignore[no-any-return]  # the coroutine's result
    raise AssertionError("a coroutine of the simulation waits")


class Etcd:
    """The control store, with its full history."""

    def __init__(self) -> None:
        self.items: dict[str, Item] = {}
        self.changes: list[Change] = []
        self.is_up = True

    async def get(self, key: str) -> Item | None:
        return self.items.get(key)

    async def put(
        self,
        key: str,
        value: bytes | None,
        *,
        expected_revision: int | None = None,
        while_held: Precondition | None = None,
    ) -> int | None:
        """Write an item, or delete it if the value is None."""
        if expected_revision not in {None, self.revision_of(key)}:
            return None
        if while_held is not None and self.revision_of(while_held.key) != while_held.revision:
            return None
        revision = len(self.changes) + 1
        self.changes.append(Change(key, value, revision))
        _apply(self.items, self.changes[-1])
        return revision

    def revision_of(self, key: str) -> int:
        item = self.items.get(key)
        return 0 if item is None else item.revision


def _apply(items: dict[str, Item], change: Change) -> None:
    if change.value is None:
        items.pop(change.key, None)
    else:
        items[change.key] = Item(change.key, change.value, change.revision)


class Mirror:
    """A node's control store: reads are as old as its last contact with etcd."""

    watch = None

    def __init__(self, node: Node, position: int) -> None:
        self.position = position
        self.items: dict[str, Item] = {}
        self._node = node
        self._etcd = node.cluster.etcd
        for change in self._etcd.changes[:position]:
            _apply(self.items, change)

    def catch_up(self) -> None:
        changes = self._etcd.changes
        while self.position < len(changes) and self._node.reaches_etcd:
            change = changes[self.position]
            self.position += 1
            _apply(self.items, change)
            self._node.learn(change)

    async def revision(self) -> int:
        return self.position

    async def get(self, key: str) -> Item | None:
        return self.items.get(key) or await self._source().get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        keys = sorted(key for key in self.items if key.startswith(prefix) and key > after)
        return [self.items[key] for key in keys[: limit or None]]

    async def put(self, key: str, value: bytes, **conditions: Any) -> int | None:
        """While the cluster is unsteady, a write may time out and take effect later."""
        self._source()
        cluster = self._node.cluster
        write = partial(cluster.write, self._node, key, value, conditions, cluster.now)
        if cluster.is_unsteady and cluster.random.random() < 0.15:
            cluster.late_writes.append((cluster.now + cluster.random.uniform(0, 6), write))
            self._node.failed_at = cluster.now
            raise Unavailable("the outcome is unknown")
        revision = write()
        self.catch_up()
        return revision

    def _source(self) -> Etcd:
        if not self._node.reaches_etcd:
            raise Unavailable("etcd cannot be reached")
        return self._etcd


class Peer:
    """A `RemoteNode`. Like a real one, it has no node ID until the first connection."""

    def __init__(self, source: Node, target: Node) -> None:
        self.node_id = NodeId("")
        self.address = target.name
        self.is_connected = False
        self.turns_at: float | None = None
        """When the failure detector will notice that the link has changed."""
        self.source = source
        self.target = target

    async def call(self, method: str, body: bytes = b"", *, deadline_s: float) -> bytes:
        del deadline_s
        if not (self.is_connected and self.target in self.source.linked):
            raise Unavailable("no response")
        return await self.target.router.handle(method, body)


class Node:
    """One machine. The attributes that `start` sets belong to one run of its process."""

    def __init__(self, cluster: Cluster, name: NodeId, *, is_gateway: bool) -> None:
        self.cluster = cluster
        self.name = name
        self.replica = None if is_gateway else ReplicaId(f"r-{name}")
        self.disk: Disk = {}
        self.more_disks: dict[ReplicaId, Disk] = {}
        """The working drives besides the first."""
        self.stores: dict[ReplicaId, SimulatedStore] = {}
        self.mirror = Mirror(self, 0)
        self.state = "off"
        """`off`, `running`, `paused`, or `starting` while it responds only to heartbeats."""
        self.is_cut_from_etcd = False
        self.poll_time = 0.0
        """The clock of the availability monitor, which polls only for the readiness check."""
        self.failed_at = 0.0
        """When it last started, or a write of it failed."""
        self.linked: set[Node] = set()
        """The nodes that it can exchange messages with, itself included."""
        self.peers: list[Peer] = []
        self._up: set[NodeId] = set()

    @property
    def store(self) -> SimulatedStore | None:
        """The store of the first drive."""
        return None if self.replica is None else self.stores.get(self.replica)

    @property
    def disks(self) -> dict[ReplicaId, Disk]:
        return ({self.replica: self.disk} if self.replica else {}) | self.more_disks

    @property
    def reaches_etcd(self) -> bool:
        return self.cluster.etcd.is_up and not self.is_cut_from_etcd

    def _addresses(self) -> list[str]:
        return [self.name, *(peer.address for peer in self.peers)]

    def start(self) -> None:
        """Start a new process with the current disk and mirror."""
        cluster, control = self.cluster, self.mirror
        self.state, self.failed_at, self._up = "running", cluster.now, set()
        self.peers = [Peer(self, other) for other in cluster.nodes if other is not self]
        parts: Any = control, self.peers
        self.map = PartitionMap(parts[0], self.name, parts[1])
        self.host = NodeHost(self.map, node_id=self.name)
        self.host.clock = cluster.clock
        self.coordination = Coordination(
            parts[0], self.map, self.host, parts[1], self.is_down, cluster.clock
        )
        self.availability = AvailabilityMonitor(
            self.map, self.host, self.is_down, lambda: self.poll_time
        )
        self._duties = self.coordination.finish_bootstrap, publisher(self._addresses)
        self.router = Router()
        self.coordination.register(self.router)
        self.availability.register(self.router)
        self.stores = {}
        for item in control.items.values():
            self.learn(Change(item.key, item.value, item.revision))
        for replica, disk in self.disks.items():
            store: Any = SimulatedStore(
                replica,
                disk,
                self._reach,
                self.host.on_report,  # type: ignore[arg-type]  # a stand-in
                cluster.committed,
            )
            self.stores[replica] = store
            self.host.add(store)

    def stop(self, state: str = "off") -> None:
        self.state, self.stores, self.router, self.peers = state, {}, Router(), []

    def lose_drive(self, replica: ReplicaId) -> None:
        """Fail a drive of this running node permanently."""
        if replica == self.replica:
            self.replica, self.disk = None, {}
        self.more_disks.pop(replica, None)
        del self.stores[replica]
        self.host._show_healthy = lambda: None  # type: ignore[method-assign]  # nothing reads locally here
        self.host.remove(replica)
        self.cluster.rewire()

    def is_down(self, node: NodeId) -> bool:
        return node not in self._up

    def notice(self, peer: Peer, *, is_up: bool) -> None:
        """Let the failure detector change its verdict."""
        peer.is_connected, peer.turns_at = is_up, None
        if is_up:
            peer.node_id = peer.target.name
            self._up.add(peer.node_id)
        else:
            self._up.discard(peer.node_id)

    def learn(self, change: Change) -> None:
        for prefix, take in self.map.handlers.items():
            if change.key.startswith(prefix):
                take(change)

    def found(self) -> None:
        """Create the replicas of the first ring."""
        if self.map.ring is None or self.replica is None:
            return
        for partition, members in members_of(self.map.ring).items():
            for replica, disk in self.disks.items():
                if replica in members.voters:
                    self.cluster.committed[partition] = disk[partition] = Log(membership=members)
        self.host.find_members()
        finish(self.cluster.etcd.put(FOUNDERS + self.name, b"1"))

    async def coordinate(self) -> None:
        if not self.mirror.position:
            return  # A real node loads a blank mirror before it opens the catalog.
        coordinator = self.coordination.driver
        await coordinator.attempt("step", coordinator.step())
        if coordinator.is_coordinator:
            await coordinator.attempt("probe", coordinator.probe())
            await coordinator.attempt("duties", coordinator.run_jobs(self._duties))

    def _reach(self, replica: ReplicaId) -> SimulatedStore | None:
        node = self.cluster.homes[replica]
        return node.stores.get(replica) if node in self.linked else None


class Cluster:
    """The nodes, the network and etcd. Call `rewire` after changing the state of a node or the cuts."""

    def __init__(
        self,
        random: Random,
        count: int,
        *,
        gateways: int = 0,
        name_format: str = "n{}",
        drives: int = 1,
        catalog_drives: Sequence[int] = (),
    ) -> None:
        """Bootstrap a cluster, and return when its partitions are served. `catalog_drives` has their number by node."""
        self.random = random
        self.now = 0.0
        self.etcd = Etcd()
        self.nodes: list[Node] = []
        """Those that have not been removed or replaced."""
        self.running: list[Node] = []
        self.homes: dict[ReplicaId, Node] = {}
        self.cuts: set[frozenset[Node]] = set()
        self.committed: Disk = {}
        self.is_unsteady = False
        """Whether writes to etcd fail and nodes skip ticks at random."""
        self.late_writes: list[tuple[float, Callable[[], object]]] = []
        self.on_write: Callable[[Node, str, float], None] = lambda *_: None
        """Receives the writer, the key and the sending time of each successful write."""
        self._turning: list[Peer] = []
        self._drives = drives
        self._catalog_drives = iter(catalog_drives)
        if drives > 1:
            finish(self.etcd.put(LEVEL_KEY, b"%d" % DRIVE_TOLERANCE.level))
            finish(self.etcd.put(DRIVE_TOLERANCE_KEY, b"2"))
        self._names = map(name_format.format, range(1000))
        for number in range(count + gateways):
            self.register(is_gateway=number >= count)
        for node in self.nodes:
            node.start()
            node.mirror.catch_up()
        self.rewire()
        self.tick()
        for node in self.nodes:
            node.found()
        while FOUNDED not in self.etcd.items or not self.nodes[0].map.has_all_leaders:
            self.tick()

    def clock(self) -> float:
        return self.now

    def register(self, *, is_gateway: bool = False) -> Node:
        """Record a new node and its drive, without starting it."""
        node = Node(self, NodeId(next(self._names)), is_gateway=is_gateway)
        node.more_disks = {ReplicaId(f"{node.replica}.{n}"): {} for n in range(1, self._drives)}
        for number in range(next(self._catalog_drives, 0)):
            node.more_disks[ReplicaId(f"cat-{node.name}.{number}")] = {}
        for replica in node.disks:
            self.homes[replica] = node
            record = DriveRecord(DriveId(replica), "/data", node=node.name)
            finish(self.etcd.put(DRIVES + replica, msgspec.json.encode(record)))
        self.record(node, address=node.name, roles=(GATEWAY,) if is_gateway else (GATEWAY, STORAGE))
        for other in self.nodes:
            other.peers.append(Peer(other, node))
        self.nodes.append(node)
        return node

    def record(self, node: Node, **fields: Any) -> None:
        """Change the record of a node."""
        etcd: Any = self.etcd
        finish(record_node(etcd, node.name, lambda old: msgspec.structs.replace(old, **fields)))

    def retire(self, node: Node, *, keeps_record: bool) -> None:
        """Destroy a node, and drop it from the peer lists."""
        node.stop()
        self.nodes.remove(node)
        for other in self.nodes:
            other.peers[:] = [peer for peer in other.peers if peer.target is not node]
            other._up.discard(node.name)
        if not keeps_record:
            finish(self.etcd.put(DRIVES + str(node.replica), None))
            finish(self.etcd.put(NODES + node.name, None))

    def write(
        self, writer: Node, key: str, value: bytes, conditions: Any, sent_at: float
    ) -> int | None:
        revision = finish(self.etcd.put(key, value, **conditions))
        if revision is not None:
            self.on_write(writer, key, sent_at)
        return revision

    def rewire(self) -> None:
        """Apply the cuts and the node states. Detectors notice a failure after 0.1 to 4 s, and a repair within 1 s."""
        awake = [node for node in self.nodes if node.state in {"running", "starting"}]
        self.running = [node for node in awake if node.state == "running"]
        self._turning = []
        for node in self.nodes:
            node.linked = {*awake} if node in awake else set()
        for one, other in self.cuts:
            one.linked.discard(other)
            other.linked.discard(one)
        for node in self.running:
            for store in node.stores.values():
                store.rejoined()
            for peer in node.peers:
                is_linked = peer.target in node.linked
                if is_linked == peer.is_connected or (is_linked and node.failed_at == self.now):
                    node.notice(peer, is_up=is_linked)
                    continue
                if peer.turns_at is None:
                    delay_s = self.random.random() if is_linked else self.random.uniform(0.1, 4)
                    peer.turns_at = self.now + delay_s
                self._turning.append(peer)

    def tick(self, seconds: float = TICK_S) -> None:
        """Advance the time, and run each periodic activity once."""
        self.now += seconds
        for peer in self._turning:
            if peer.turns_at is not None and peer.turns_at <= self.now:
                peer.source.notice(peer, is_up=not peer.is_connected)
        if self.late_writes:
            self.flush_writes(self.now)
        nodes = self.running
        if self.is_unsteady:
            nodes = [node for node in nodes if self.random.random() > 0.05]
        finish(_coordinate(nodes))
        for node in nodes:
            node.mirror.catch_up()
        for node in nodes:
            node.host.align()
            for store in node.stores.values():
                store.work()

    def flush_writes(self, until: float) -> None:
        """Let the delayed writes reach etcd."""
        due = [write for at, write in self.late_writes if at <= until]
        self.late_writes = [each for each in self.late_writes if each[0] > until]
        for write in due:
            write()


async def _coordinate(nodes: Sequence[Node]) -> None:
    for node in nodes:
        await node.coordination.report()
    for node in nodes:
        await node.coordinate()
