"""The consensus transport of a cluster node.

A message for a local replica store goes straight into its queue. The others are batched per event-loop iteration and sent to
the node of the replica. A batch gets no response, because the logs acknowledge and retransmit their own messages.

A commit needs only a quorum. The messages to and from the other followers are marked `can_wait`, and wake no thread. They travel
with the next batch to their node, and join the next transaction of their store.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Final, TypeAlias

import msgspec
from xxhash import xxh3_64_intdigest

from objstore.cluster.ring_stripes import STRIPES
from objstore.consensus import Message, ReplicaId
from objstore.consensus.messages import AppendRequest, entries_size
from objstore.metadata.cluster_catalog.background_calls import BackgroundCalls
from objstore.metadata.cluster_catalog.image_transfers import RemoteTarget
from objstore.metadata.cluster_catalog.partition_map import RemoteNodeOf
from objstore.metadata.replicas.events import Deliver
from objstore.metadata.replicas.transfer.image_receiver import ImageReceiver
from objstore.metadata.replicas.transfer.transport import QUEUED_MAX, LocalTransport
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Codec, SizedMethod
from objstore.rpc.router import Router

__all__ = ["DELIVER", "NodeTransport"]

RPC_BYTES_MAX: Final = 512 * 1024
"""A batch of consensus messages above this size uses the bulk transport, so as not to delay heartbeats on the RPC connection."""
IN_FLIGHT_MAX: Final = 64
"""The maximum number of large message batches in flight to one node. Further ones are dropped and later retransmitted."""

HOLD_S: Final = 0.03
"""The longest delay of a message that can wait, on the sending node and again on the receiving one."""
HELD_BYTES_MAX: Final = 64 * 1024

_Messages: TypeAlias = Sequence[tuple[PartitionId, Message]]
_Batch: TypeAlias = list[tuple[ReplicaId, list[tuple[PartitionId, Message]]]]
_ENCODER: Final = msgspec.msgpack.Encoder(enc_hook=memoryview)
"""The encoder of consensus messages. Its hook handles log entry payloads, which are a subclass of `bytes`."""
_BATCH: Final = Codec[_Batch](_ENCODER.encode, msgspec.msgpack.Decoder(_Batch).decode)

DELIVER: Final = SizedMethod[_Batch, None](
    "replicas.deliver", 10.0, request=_BATCH, is_control=True
)


class NodeTransport(LocalTransport):
    """Delivers consensus messages to local and remote replica stores. Create it on the event loop that runs the RPCs."""

    def __init__(self, remote_node_of: RemoteNodeOf) -> None:
        super().__init__()
        self._remote_node_of = remote_node_of
        self._loop = asyncio.get_running_loop()
        self._outboxes: dict[RemoteNode, _Outbox] = {}
        self._outgoing: deque[tuple[ReplicaId, _Messages]] = deque()
        self._is_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self.leader_commits: dict[ReplicaId, dict[PartitionId, int]] = defaultdict(dict)
        """For each remote replica and partition, the last commit index that this node received while that replica was the leader.

        If that replica's log is later found to end below this index, its drive has been reverted to an older state.
        """

    def register(self, router: Router) -> None:
        router.register_immediate(DELIVER, self._receive)

    async def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._release()
        for outbox in list(self._outboxes.values()):
            await outbox.in_flight.close()

    def send(self, target: ReplicaId, messages: _Messages) -> None:
        if self.store(target) is not None:
            super().send(target, messages)
        elif not self._loop.is_closed():
            self._outgoing.append((target, messages))
            # The loop clears each flag before it empties the queue, so no message is left behind.
            if not (self._is_scheduled or (self._timer is not None and _can_wait(messages))):
                self._is_scheduled = True
                self._loop.call_soon_threadsafe(self._send_remote)

    def target(self, replica: ReplicaId) -> ImageReceiver | None:
        local = super().target(replica)
        node = self._remote_node_of(replica) if local is None else None
        return local if node is None else RemoteTarget(node, replica, self._loop)

    def first_followers(
        self, leader: ReplicaId, partition: PartitionId, voters: Sequence[ReplicaId]
    ) -> Sequence[ReplicaId]:
        """Prefer catalog drives, this node, and then the nodes with the most voters. Among equals, the stripes take turns."""
        by_node: dict[RemoteNode | None, list[ReplicaId]] = {}
        stripe = partition % STRIPES
        for voter in sorted(voters, key=lambda voter: xxh3_64_intdigest(voter.encode(), stripe)):
            if voter != leader:
                by_node.setdefault(self._remote_node_of(voter), []).append(voter)
        nodes = sorted(by_node, key=lambda node: (node is not None, -len(by_node[node])))
        followers = [voter for node in nodes for voter in by_node[node]]
        return sorted(followers, key=is_catalog_drive, reverse=True)[: len(voters) // 2]

    def _send_remote(self, *, with_held: bool = False) -> None:
        """Sort the writer threads' messages into the outboxes, and send those that cannot wait."""
        self._is_scheduled = False
        while self._outgoing:
            target, messages = self._outgoing.popleft()
            node = self._remote_node_of(target)
            if node is not None and node.is_connected:
                if node not in self._outboxes:
                    self._outboxes[node] = _Outbox(node)
                self._outboxes[node].add(target, messages)
        for outbox in self._outboxes.values():
            if outbox.flush(with_held=with_held):
                self._start_timer()

    def _start_timer(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(HOLD_S, self._release)

    def _release(self) -> None:
        self._timer = None
        self._send_remote(with_held=True)
        for store in self._stores.values():
            store.release()

    def _receive(self, batch: _Batch) -> None:
        for target, messages in batch:
            for partition, message in messages:
                if type(message) is AppendRequest:
                    self.leader_commits[message.source][partition] = message.commit
            store = self.store(target)
            if store is None or store.queued >= QUEUED_MAX:
                continue
            if _can_wait(messages):
                store.hold(Deliver(messages))
                self._start_timer()
            else:
                store.post(Deliver(messages))


def _can_wait(messages: _Messages) -> bool:
    return all(getattr(message, "can_wait", False) for _, message in messages)


class _Outbox:
    """The consensus messages that are queued or in flight to one node."""

    def __init__(self, node: RemoteNode) -> None:
        self._node = node
        self._waiting: _Batch = []
        self._size_bytes = 0
        self._is_due = False
        self.in_flight = BackgroundCalls()

    def add(self, target: ReplicaId, messages: _Messages) -> None:
        self._waiting.append((target, list(messages)))
        for _, message in messages:
            if type(message) is AppendRequest:
                self._size_bytes += entries_size(message.entries)
        if self._size_bytes > HELD_BYTES_MAX or not _can_wait(messages):
            self._is_due = True

    def flush(self, *, with_held: bool) -> bool:
        """Send the queued messages, unless all of them can wait. Return whether any are left."""
        if self._waiting and (self._is_due or with_held):
            body = _BATCH.encode(self._waiting)
            self._waiting, self._size_bytes, self._is_due = [], 0, False
            if len(body) <= RPC_BYTES_MAX:
                self._node.send(DELIVER.name, body)
            elif len(self.in_flight) < IN_FLIGHT_MAX:
                self.in_flight.start(self._send_large(body))
        return bool(self._waiting)

    async def _send_large(self, body: bytes) -> None:
        await self._node.exchange(DELIVER.name, b"", [body], deadline_s=DELIVER.timeout_s)
