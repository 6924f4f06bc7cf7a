"""Simulation of the real coordinator on each node of a cluster, in virtual time and under seeded faults.

Nodes crash and restart, pause, and lose contact with each other or with etcd. Calls are delayed, and responses are lost after the
change was made. A node's view of the control store is as old as its last contact. Partitions are modeled only as far as leader
assignment needs: a leader serves once a majority of its voters has promised the epoch.

Checked with each change: only the elected coordinator writes, epochs grow, leaders are voters, and a healthy node keeps its
partitions and its role. Checked after the faults end: every partition is served by its assigned leader, and stays so.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from objstore.cluster.control.store import Item
from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.metadata.coordinator.core import Coordinator, NodeReport
from objstore.metadata.coordinator.driver import CoordinatorDriver
from objstore.metadata.coordinator.election import COORDINATOR_KEY, ElectionControl
from objstore.metadata.replicas.leader_assignments import KEY as LEADERS_KEY
from objstore.metadata.replicas.leader_assignments import LeaderAssignments
from objstore.model.errors import Unavailable
from objstore.model.names import NodeId, PartitionId
from tests.kit.fakes.memory_etcd import MemoryEtcd

__all__ = ["StewardWorld", "Violation"]

NODES: Final = 5
PARTITIONS: Final = 6
DOWN_S: Final = 3.0
TROUBLED_S: Final = 12.0
"""Whoever had a fault within this time may lose his partitions: reports and verdicts are as old."""
FAULTS_S: Final = 90.0
REST_S: Final = 40.0
CALM_S: Final = 10.0


class Violation(AssertionError):
    """A rule was broken."""


class StewardWorld:
    """Everything that is outside of the nodes."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.etcd = MemoryEtcd()
        self.nodes = [Node(self, NodeId(f"n{number}")) for number in range(NODES)]
        self.cuts: set[tuple[NodeId, NodeId]] = set()
        self.members = {
            PartitionId(p): Membership(
                tuple(sorted(ReplicaId(f"r-n{(p + i) % NODES}") for i in range(3)))
            )
            for p in range(PARTITIONS)
        }
        self.written: list[asyncio.Task[int | None]] = []
        """Changes that somebody asked for, also those that nobody waits for any more."""
        self.last_naming_s = 0.0
        self._leaders: dict[int, tuple[int, str]] = {}

    @property
    def now(self) -> float:
        """Virtual seconds since the beginning."""
        return asyncio.get_running_loop().time()

    async def play(self) -> None:
        """Let faults happen, then rest, then look whether all is well."""
        for node in self.nodes:
            node.start()
        watching = asyncio.get_running_loop().create_task(self._watch_health())
        try:
            while self.now < FAULTS_S:
                await asyncio.sleep(self.random.expovariate(0.4))
                self._break_something()
            self.cuts.clear()
            for node in self.nodes:
                node.start()
                node.hears_etcd = True
                node.sleeps_until = min(node.sleeps_until, self.now)
            await asyncio.sleep(REST_S - CALM_S)
            await asyncio.sleep(CALM_S)
            self._check_rest()
        finally:
            watching.cancel()
            for node in self.nodes:
                await node.stop()
            await self._look_at_writes()

    async def _look_at_writes(self) -> None:
        """Raise what was wrong with one that nobody waited for."""
        for writing in self.written:
            writing.cancel()
        for outcome in await asyncio.gather(*self.written, return_exceptions=True):
            if isinstance(outcome, Violation):
                raise outcome

    def reaches(self, one: Node, other: Node) -> bool:
        """Tell whether a question gets there and the answer back."""
        ways = {(one.name, other.name), (other.name, one.name)}
        return other.is_awake and not ways & self.cuts and self.random.random() > 0.02

    def _break_something(self) -> None:
        node, other = self.random.sample(self.nodes, 2)
        fault = self.random.choice(
            ("kill", "start", "start", "sleep", "cut", "cut", "heal", "heal", "etcd", "etcd")
        )
        if fault == "kill":
            node.kill()
        elif fault == "start":
            node.start()
        elif fault == "sleep":
            node.sleeps_until = self.now + self.random.uniform(1, 30)
        elif fault == "cut":
            self.cuts.add((node.name, other.name))
        elif fault == "heal":
            self.cuts.clear()
        else:
            node.hears_etcd = not node.hears_etcd

    async def _watch_health(self) -> None:
        while True:
            for node in self.nodes:
                heard = sum(
                    not {(node.name, other.name), (other.name, node.name)} & self.cuts
                    for other in self.nodes
                    if other.is_awake
                )
                if not (node.is_awake and node.hears_etcd and 2 * heard > NODES):
                    node.troubled_at = self.now
            await asyncio.sleep(0.2)

    # --- rules

    def check_change(self, writer: Node, key: str, before: Item | None) -> None:
        """Hold a change that was just made against the rules."""
        if key == COORDINATOR_KEY:
            self._check_office(writer, before)
            return
        steward = self.etcd.items.get(COORDINATOR_KEY)
        if steward is None or steward.revision != writer.office_revision:
            raise Violation(f"{writer.name} writes {key} and is not in office")
        if key == LEADERS_KEY:
            self._check_leaders()

    def _check_office(self, writer: Node, before: Item | None) -> None:
        writer.office_revision = self.etcd.revision
        holder = next(
            (n for n in self.nodes if before and n.office_revision == before.revision), None
        )
        if holder not in {None, writer} and self._is_well(holder):
            raise Violation(f"{writer.name} takes the office from a node that is well")

    def _check_leaders(self) -> None:
        now = NodeControl(self.nodes[0])
        now.look()
        names = LeaderAssignments(now)
        loading = names.load()
        with suppress(StopIteration):  # it never waits
            loading.send(None)
        for partition, membership in self.members.items():
            name = names[partition]
            epoch, leader = self._leaders.get(partition, (0, ""))
            if (name.epoch, name.leader) == (epoch, leader):
                continue
            if name.epoch <= epoch:
                raise Violation("an epoch was handed out twice")
            if name.leader not in membership.voters:
                raise Violation("who was named has no vote")
            old = next((node for node in self.nodes if node.replica == leader), None)
            if self._is_well(old) and old is not None and old.has_served(partition):
                raise Violation(f"{old.name} is well and loses partition {partition}")
            self._leaders[partition] = (name.epoch, name.leader)
        self.last_naming_s = self.now

    def _is_well(self, node: Node | None) -> bool:
        return node is not None and self.now - node.troubled_at > TROUBLED_S

    def _check_rest(self) -> None:
        if sum(node.driver.is_coordinator for node in self.nodes) != 1:
            raise Violation("there is not one steward")
        for partition, (epoch, leader) in self._leaders.items():
            home = next(node for node in self.nodes if node.replica == leader)
            if home.serving.get(PartitionId(partition)) != epoch:
                raise Violation(f"partition {partition} is not served")
        if len(self._leaders) != PARTITIONS or self.now - self.last_naming_s < CALM_S:
            raise Violation("leaders are named although nothing is wrong")


class Node:
    """One machine: its steward, its replicas, and what it knows of the others."""

    def __init__(self, world: StewardWorld, name: NodeId) -> None:
        self.world = world
        self.name = name
        self.replica = ReplicaId(f"r-{name}")
        self.hears_etcd = True
        self.sleeps_until = 0.0
        self.troubled_at = 0.0
        self.office_revision = 0
        self.promised: dict[PartitionId, Epoch] = {}
        self.serving: dict[PartitionId, Epoch] = {}
        self.served_since: dict[PartitionId, float] = {}
        self.heard: dict[NodeId, float] = {}
        self.control = NodeControl(self)
        self._life: asyncio.Task[None] | None = None

    @property
    def is_awake(self) -> bool:
        """Tell whether it runs and does not stand still."""
        return self._life is not None and self.world.now >= self.sleeps_until

    def has_served(self, partition: PartitionId) -> bool:
        """Tell whether it serves a partition, and did for so long that the steward can know it."""
        since = self.served_since.get(partition, self.world.now)
        return partition in self.serving and self.world.now - since > TROUBLED_S

    async def gate(self) -> None:
        """Stand still while the node does."""
        while self.world.now < self.sleeps_until:
            await asyncio.sleep(min(0.5, self.sleeps_until - self.world.now))
            self.heard = dict.fromkeys(
                self.heard, self.world.now
            )  # it accuses nobody when it wakes

    def start(self) -> None:
        """Switch it on, if it is off."""
        if self._life is None:
            self._life = asyncio.get_running_loop().create_task(self._live())

    def kill(self) -> None:
        """Switch it off, if it is on; what was promised stays."""
        if self._life is not None:
            self._life.cancel()
            self._life = None
            self.serving.clear()
            self.served_since.clear()

    async def stop(self) -> None:
        """Switch it off, and tell what went wrong in it."""
        life, self._life = self._life, None
        if life is not None:
            life.cancel()
            await asyncio.wait([life])
            if not life.cancelled():
                life.result()

    def is_down(self, node: NodeId) -> bool:
        """Tell whether nothing was heard of a node for a while."""
        return node != self.name and self.world.now - self.heard.get(node, 0.0) > DOWN_S

    async def _live(self) -> None:
        world = self.world
        homes = {node.replica: node.name for node in world.nodes}
        names = [node.name for node in world.nodes]
        wanted = {p: members.voters for p, members in world.members.items()}
        control: ElectionControl = self.control
        self.heard = dict.fromkeys(names, world.now)
        self.driver = CoordinatorDriver(
            control,
            self.name,
            begin=lambda: Coordinator(names, homes, world.members, wanted),
            nodes=lambda: names,
        )
        async with asyncio.TaskGroup() as group:
            group.create_task(self.driver.run(self.is_down, self._ask))
            group.create_task(self._serve())

    async def _ask(self, about: NodeId) -> Collection[NodeId]:
        await self.gate()
        await asyncio.sleep(self.world.random.uniform(0.001, 0.2))
        others = [n for n in self.world.nodes if n is not self and self.world.reaches(self, n)]
        return [node.name for node in others if node.is_down(about)]

    async def _serve(self) -> None:
        while True:
            await self.gate()
            self._listen()
            await self.control.catch_up()
            await self._lead()
            self._report()
            await asyncio.sleep(0.5)

    def _listen(self) -> None:
        for other in self.world.nodes:
            if other is self or self.world.reaches(self, other):
                self.heard[other.name] = self.world.now

    async def _lead(self) -> None:
        """Begin to serve what the table names this node for, with a majority of promises; stop where there is none."""
        table = LeaderAssignments(self.control)
        await table.load()
        for partition, members in self.world.members.items():
            name = table[partition]
            others = [n for n in self.world.nodes if n.replica in members.voters]
            near = [n for n in others if n is self or self.world.reaches(self, n)]
            willing = [n for n in near if n.promised.get(partition, 0) <= name.epoch]
            if name.leader != self.replica or 2 * len(willing) <= len(others):
                self.serving.pop(partition, None)
                self.served_since.pop(partition, None)
                continue
            for node in willing:
                node.promised[partition] = name.epoch
            self.serving[partition] = name.epoch
            self.served_since.setdefault(partition, self.world.now)

    def _report(self) -> None:
        report = NodeReport(
            self.name,
            (self.replica,),
            dict(self.serving),
            down=tuple(node for node in self.heard if self.is_down(node)),
        )
        for other in self.world.nodes:
            if other is self or self.world.reaches(self, other):
                other.driver.hear(report)


class NodeControl:
    """The control store as this node has it: a copy that is behind, and etcd for what is to be decided."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._etcd = node.world.etcd
        self._items: dict[str, Item] = {}

    async def catch_up(self) -> None:
        """Hear of what changed, if etcd can be heard."""
        if self._node.hears_etcd:
            self.look()

    def look(self) -> None:
        """See everything as it is."""
        self._items = dict(self._etcd.items)

    async def revision(self) -> int:
        """See `ControlStore`."""
        return max((item.revision for item in self._items.values()), default=0)

    async def get(self, key: str) -> Item | None:
        """See `ControlStore`."""
        return self._items.get(key)

    async def list(self, prefix: str, *, after: str = "", limit: int = 0) -> Sequence[Item]:
        """See `ControlStore`."""
        del after, limit
        return [self._items[key] for key in sorted(self._items) if key.startswith(prefix)]

    async def put(self, key: str, value: bytes, **expected: Any) -> int | None:
        """See `ElectionControl`. The node may pause before or after the write. A timeout does not undo the write."""
        writing = asyncio.get_running_loop().create_task(self._write(key, value, **expected))
        self._node.world.written.append(writing)
        return await asyncio.shield(writing)

    async def _write(self, key: str, value: bytes, **expected: Any) -> int | None:
        await self._pass()
        before = self._etcd.items.get(key)
        revision = await self._etcd.put(key, value, **expected)
        if revision is not None:
            self._node.world.check_change(self._node, key, before)
        await self._pass()
        await self.catch_up()
        return revision

    async def delete(self, key: str, **expected: Any) -> bool:
        """See `ElectionControl`."""
        await self._pass()
        return await self._etcd.remove(key, **expected) > 0

    def watch(self, prefix: str, *, after_revision: int) -> Any:
        """See `ControlStore`."""
        return self._etcd.watch_batches(prefix, after_revision=after_revision)

    async def _pass(self) -> None:
        await asyncio.sleep(self._node.world.random.uniform(0.001, 0.3))
        await self._node.gate()
        if not self._node.hears_etcd or self._node.world.random.random() < 0.02:
            raise Unavailable("etcd cannot be heard")
