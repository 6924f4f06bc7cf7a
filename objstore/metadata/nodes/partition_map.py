"""The partition map: the leader of each partition and the node of each replica, as read from the control store.

It may be behind. Whoever is asked by it and does not lead says so, and whoever leads proves it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Final

from objstore.cluster.control.store import Change, ControlStore, Item
from objstore.cluster.control.view import ControlView
from objstore.cluster.nodes import NODES, REMOVED, decode_node
from objstore.cluster.rings import METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.election import COORDINATOR_KEY, coordinator_in
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leader_assignments import KEY as LEADERS
from objstore.metadata.replicas.leader_assignments import LeaderAssignment, decode_assignments
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring
from objstore.rpc.client import RemoteNode

__all__ = ["HomeOf", "PartitionMap"]

HomeOf = Callable[[ReplicaId], RemoteNode | None]
"""Returns the node of a replica; None for a local or unknown replica."""

_NOBODY: Final = NodeId("")
_NO_NAME: Final = LeaderAssignment()


class FollowedAssignments:
    """Who was named last, as far as it was heard."""

    def __init__(self) -> None:
        self._names: Sequence[LeaderAssignment] = ()
        self.epochs_sum = 0
        """Grows with every assignment."""

    def __getitem__(self, partition: PartitionId) -> LeaderAssignment:
        return self._names[partition] if partition < len(self._names) else _NO_NAME

    def take(self, value: bytes) -> dict[PartitionId, LeaderAssignment]:
        """Take the item of the control store; return what is new in it. Epochs never fall."""
        before, after = self._names, decode_assignments(value)
        known = [*before, *[_NO_NAME] * (len(after) - len(before))]
        news = {
            PartitionId(number): name
            for number, (old, name) in enumerate(zip(known, after, strict=False))
            if name.epoch > old.epoch
        }
        self._names = [
            name if number in news else known[number] for number, name in enumerate(after)
        ]
        self.epochs_sum = sum(name.epoch for name in self._names)
        return news


class PartitionMap:
    """The map of one node. Use from one event loop."""

    def __init__(self, control: ControlStore, node_id: NodeId, peers: Sequence[RemoteNode]) -> None:
        self.names = FollowedAssignments()
        self.ring: Ring | None = None
        """Who is to hold the partitions; None before the first ring."""
        self.layout: Layout | None = None
        self.nodes: frozenset[NodeId] = frozenset()
        """The nodes of all rings."""
        self.has_ring = asyncio.Event()
        self.coordinator = _NOBODY
        self.on_names: Callable[[Mapping[PartitionId, LeaderAssignment]], None] = _ignore
        """Told of leaders before anybody else here hears of them."""
        self.on_ring: Callable[[Ring], None] = _ignore
        self.on_coordinator: Callable[[], None] = lambda: None
        self.node_id = node_id
        self._removed: set[NodeId] = set()
        self._peers = peers
        self._homes: dict[ReplicaId, NodeId] = {}
        """Of all rings: who is wanted no longer votes until others do."""
        self._changed = asyncio.Event()
        self._in_flight: dict[PartitionId, set[asyncio.Task[object]]] = {}
        jitter = Random()  # noqa: S311 - spreads retries
        self.handlers: Mapping[str, Callable[[Change], None]] = {
            NODES: self._take_node,
            METADATA_RINGS: self._take_ring,
            LEADERS: self._take_names,
            COORDINATOR_KEY: self._take_coordinator,
        }
        """The function that applies the changes below each key prefix."""
        self._views = [
            ControlView(control, prefix, jitter=jitter, on_change=take)
            for prefix, take in self.handlers.items()
        ]

    async def follow(self) -> None:
        """Follow the control store until cancelled."""
        async with asyncio.TaskGroup() as group:
            for view in self._views:
                group.create_task(view.follow())

    async def loaded(self) -> None:
        """Wait until everything was read once."""
        for view in self._views:
            await view.loaded.wait()

    def node_id_of(self, replica: ReplicaId) -> NodeId:
        """Return the node of a replica; empty where it is not known."""
        return self._homes.get(replica, _NOBODY)

    def home_of(self, replica: ReplicaId) -> RemoteNode | None:
        """Return the other node that has a replica; None for the own ones, and where it is not known."""
        return self.peer(self.node_id_of(replica))

    def peer(self, node: NodeId) -> RemoteNode | None:
        """Return another node by its name."""
        for peer in self._peers:
            if peer.node_id == node != _NOBODY:
                return peer
        return None

    @property
    def are_led(self) -> bool:
        """Tell whether somebody was named for every partition."""
        ring = self.ring
        return ring is not None and all(
            self.names[PartitionId(number)].epoch for number in range(ring.partitions_count)
        )

    def is_local(self, partition: PartitionId) -> bool:
        """Tell whether a replica of this node is named to lead."""
        return self.node_id_of(self.names[partition].leader) == self.node_id

    def leader_node(self, partition: PartitionId) -> NodeId:
        """Return the node of the assigned leader, or an empty ID."""
        return self.node_id_of(self.names[partition].leader)

    @property
    def electorate(self) -> frozenset[NodeId]:
        """See `Layout`. It is empty before the first ring."""
        return frozenset() if self.layout is None else self.layout.electorate

    def replicas_on(self, node: NodeId) -> frozenset[ReplicaId]:
        """Return the replicas of a node."""
        return frozenset(replica for replica, home in self._homes.items() if home == node)

    # --- waiting

    async def wait_for_change(self, timeout_s: float) -> None:
        """Return when other leaders are named, or after a while."""
        changed = self._changed
        with suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, timeout_s)):
                await changed.wait()

    def give_up_with(self, partitions: Iterable[PartitionId], call: asyncio.Task[object]) -> None:
        """Cancel a call when another replica is named to lead one of these partitions, unless it is over by then."""
        for partition in partitions:
            calls = self._in_flight.setdefault(partition, set())
            calls.add(call)
            call.add_done_callback(calls.discard)

    # --- news

    def _take_ring(self, change: Change) -> None:
        if change.value is None:
            return
        ring = Ring.decode(change.value)
        is_newer = self.ring is None or ring.version > self.ring.version
        homes = {ReplicaId(member.drive): member.node for member in ring.members}
        self._homes = self._homes | homes if is_newer else homes | self._homes
        self.nodes = frozenset(self._homes.values())
        if is_newer:
            self.ring = ring
        self._update_layout()
        if is_newer:
            self.on_ring(ring)
            self.has_ring.set()

    def _take_node(self, change: Change) -> None:
        node, value = NodeId(change.key.removeprefix(NODES)), change.value
        is_removed = value is not None and decode_node(Item(change.key, value, 0)).out == REMOVED
        if is_removed != (node in self._removed):
            self._removed ^= {node}
            self._update_layout()

    def _update_layout(self) -> None:
        if self.ring is not None:
            self.layout = Layout.of(self.ring, self._homes, self._removed)

    def _take_names(self, change: Change) -> None:
        if change.value is None:
            return
        news = self.names.take(change.value)
        self.on_names(news)
        for partition in news:
            for call in tuple(self._in_flight.get(partition, ())):
                call.cancel()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def _take_coordinator(self, change: Change) -> None:
        self.coordinator = _NOBODY if change.value is None else coordinator_in(change.value)
        self.on_coordinator()


def _ignore(_news: object) -> None:
    """Stand in for somebody to tell."""
