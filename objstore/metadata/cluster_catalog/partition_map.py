"""The partition map: the leader of each partition and the node of each replica, as read from the control store.

A stale map is safe, because a node rejects requests for partitions that it does not lead, and a leader confirms its leadership
with a quorum before it serves a read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Final

from objstore.cluster.control.keys import LEADERS_KEY
from objstore.cluster.control.store import Change, ControlStore, Item
from objstore.cluster.control.view import ControlView
from objstore.cluster.nodes import NODES, REMOVED, decode_node
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.consensus import ReplicaId
from objstore.metadata.coordinator.election import COORDINATOR_KEY, coordinator_in
from objstore.metadata.coordinator.layout import Layout
from objstore.metadata.replicas.leaders_and_voters.leader_assignments import (
    LeaderAssignment,
    decode_assignments,
)
from objstore.model.names import NodeId, PartitionId
from objstore.placement import Ring
from objstore.rpc.client import RemoteNode
from objstore.runtime.hooks import unset_hook
from objstore.runtime.tasks import supervise, wait_for_event

__all__ = ["PartitionMap", "RemoteNodeOf"]

RemoteNodeOf = Callable[[ReplicaId], RemoteNode | None]
"""A function that returns the remote node that holds a replica, or None if the replica is local or unknown."""

_NO_NODE: Final = NodeId("")
_UNASSIGNED: Final = LeaderAssignment()


class FollowedAssignments:
    """The latest leader assignments that this node has read from the control store."""

    def __init__(self) -> None:
        self._assignments: Sequence[LeaderAssignment] = ()
        self.epochs_sum = 0
        """The sum of all partitions' epochs. It shows how current this table is, because assigning a leader raises an epoch."""

    def __getitem__(self, partition: PartitionId) -> LeaderAssignment:
        return self._assignments[partition] if partition < len(self._assignments) else _UNASSIGNED

    def take(self, value: bytes) -> dict[PartitionId, LeaderAssignment]:
        """Merge an encoded table of leader assignments, and return those that are new.

        An assignment is ignored unless its epoch is higher than the one already known for its partition.
        """
        before, after = self._assignments, decode_assignments(value)
        known = [*before, *[_UNASSIGNED] * (len(after) - len(before))]
        newer = {
            PartitionId(number): assignment
            for number, (old, assignment) in enumerate(zip(known, after, strict=False))
            if assignment.epoch > old.epoch
        }
        self._assignments = [
            assignment if number in newer else known[number]
            for number, assignment in enumerate(after)
        ]
        self.epochs_sum = sum(assignment.epoch for assignment in self._assignments)
        return newer


class PartitionMap:
    """One node's view of the leaders, the metadata ring and the coordinator. Use it from one event loop."""

    def __init__(self, control: ControlStore, node_id: NodeId, peers: Sequence[RemoteNode]) -> None:
        self.names = FollowedAssignments()
        self.ring: Ring | None = None
        """The newest metadata ring, which assigns the replicas of each partition. None before the first ring."""
        self.layout: Layout | None = None
        self.nodes: frozenset[NodeId] = frozenset()
        """The nodes that appear in any version of the metadata ring."""
        self.has_ring = asyncio.Event()
        self.coordinator = _NO_NODE
        self.on_assignments: Callable[[Mapping[PartitionId, LeaderAssignment]], None] = unset_hook(
            "PartitionMap.on_assignments"
        )
        """Receives new leader assignments, before the requests that wait for a leader are woken. `NodeHost` attaches it."""
        self.on_ring: Callable[[Ring], None] = unset_hook("PartitionMap.on_ring")
        """Receives each newer metadata ring. `NodeHost` attaches it."""
        self.on_coordinator: Callable[[], None] = unset_hook("PartitionMap.on_coordinator")
        """Called after `coordinator` has been updated. `Coordination` attaches it."""
        self.node_id = node_id
        self._removed: set[NodeId] = set()
        self._peers = peers
        self._node_ids: dict[ReplicaId, NodeId] = {}
        """The node that holds each replica. Replicas of older rings are included, because they vote until replaced."""
        self._changed = asyncio.Event()
        self._in_flight: dict[PartitionId, set[asyncio.Task[object]]] = {}
        jitter = Random()  # noqa: S311 - spreads retries
        self.handlers: Mapping[str, Callable[[Change], None]] = {
            NODES: self._apply_node,
            METADATA_RINGS: self._apply_ring,
            LEADERS_KEY: self._apply_assignments,
            COORDINATOR_KEY: self._apply_coordinator,
        }
        """For each control store key prefix, the function that updates the partition map when a key with that prefix changes."""
        self._views = [
            ControlView(control, prefix, jitter=jitter, on_change=take)
            for prefix, take in self.handlers.items()
        ]

    async def follow(self) -> None:
        """Keep the partition map up to date by watching the control store. Runs until cancelled."""
        await supervise(*(view.follow for view in self._views))

    async def loaded(self) -> None:
        """Wait until the partition map has been read from the control store for the first time."""
        for view in self._views:
            await view.loaded.wait()

    def node_id_of(self, replica: ReplicaId) -> NodeId:
        """Return the ID of the node that holds a replica, or an empty ID if the replica is unknown."""
        return self._node_ids.get(replica, _NO_NODE)

    def remote_node_of(self, replica: ReplicaId) -> RemoteNode | None:
        """Return the remote node that has a replica, or None if the replica is local or unknown."""
        return self.peer(self.node_id_of(replica))

    def peer(self, node: NodeId) -> RemoteNode | None:
        for peer in self._peers:
            if peer.node_id == node != _NO_NODE:
                return peer
        return None

    @property
    def has_all_leaders(self) -> bool:
        """Whether every partition has an assigned leader."""
        ring = self.ring
        return ring is not None and all(
            self.names[PartitionId(number)].epoch for number in range(ring.partitions_count)
        )

    def is_local(self, partition: PartitionId) -> bool:
        """Return whether the partition's assigned leader is on this node."""
        return self.node_id_of(self.names[partition].leader) == self.node_id

    def leader_node(self, partition: PartitionId) -> NodeId:
        """Return the ID of the node that holds a partition's assigned leader, or an empty ID if there is none."""
        return self.node_id_of(self.names[partition].leader)

    @property
    def electorate(self) -> frozenset[NodeId]:
        """The nodes that elect the coordinator. Empty until the first metadata ring is published."""
        return frozenset() if self.layout is None else self.layout.electorate

    def replicas_on(self, node: NodeId) -> frozenset[ReplicaId]:
        return frozenset(replica for replica, node_id in self._node_ids.items() if node_id == node)

    # --- waiting

    async def wait_for_change(self, timeout_s: float) -> None:
        """Wait until the leader assignments change or the timeout expires."""
        await wait_for_event(self._changed, max(0.0, timeout_s))

    def cancel_on_leader_change(
        self, partitions: Iterable[PartitionId], call: asyncio.Task[object]
    ) -> None:
        """Cancel the task `call` if one of the given partitions gets a new leader while the task is running."""
        for partition in partitions:
            calls = self._in_flight.setdefault(partition, set())
            calls.add(call)
            call.add_done_callback(calls.discard)

    # --- changes in the control store

    def _apply_ring(self, change: Change) -> None:
        if change.value is None:
            return
        ring = Ring.decode(change.value)
        is_newer = self.ring is None or ring.version > self.ring.version
        node_ids = {ReplicaId(member.drive): member.node for member in ring.members}
        self._node_ids = self._node_ids | node_ids if is_newer else node_ids | self._node_ids
        self.nodes = frozenset(self._node_ids.values())
        if is_newer:
            self.ring = ring
        self._update_layout()
        if is_newer:
            self.on_ring(ring)
            self.has_ring.set()

    def _apply_node(self, change: Change) -> None:
        node, value = NodeId(change.key.removeprefix(NODES)), change.value
        is_removed = value is not None and decode_node(Item(change.key, value, 0)).out == REMOVED
        if is_removed != (node in self._removed):
            self._removed ^= {node}
            self._update_layout()

    def _update_layout(self) -> None:
        if self.ring is not None:
            self.layout = Layout.of(self.ring, self._node_ids, self._removed)

    def _apply_assignments(self, change: Change) -> None:
        if change.value is None:
            return
        newer = self.names.take(change.value)
        self.on_assignments(newer)
        for partition in newer:
            for call in tuple(self._in_flight.get(partition, ())):
                call.cancel()
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    def _apply_coordinator(self, change: Change) -> None:
        self.coordinator = _NO_NODE if change.value is None else coordinator_in(change.value)
        self.on_coordinator()
