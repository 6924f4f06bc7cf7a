"""The consensus transport of a cluster node.

A message for a local replica store goes straight into its queue. The others are batched per event-loop iteration and sent to
the node of the replica. A batch gets no response, because the logs acknowledge and retransmit their own messages.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, TypeAlias

import msgspec

from objstore.consensus import Message, ReplicaId
from objstore.consensus.messages import AppendRequest
from objstore.metadata.nodes.background_calls import BackgroundCalls
from objstore.metadata.nodes.copies import RemoteTarget
from objstore.metadata.nodes.partition_map import RemoteNodeOf
from objstore.metadata.replicas.events import Deliver
from objstore.metadata.replicas.image_receiver import ImageReceiver
from objstore.metadata.replicas.transport import QUEUED_MAX, LocalTransport
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Codec, SizedMethod
from objstore.rpc.router import Router

__all__ = ["DELIVER", "NodeTransport"]

RPC_BYTES_MAX: Final = 128 * 1024
"""A batch of consensus messages above this size uses the bulk transport, so as not to delay heartbeats on the RPC connection."""
IN_FLIGHT_MAX: Final = 64
"""The maximum number of large message batches in flight to one node. Further ones are dropped and later retransmitted."""

_Batch: TypeAlias = list[tuple[ReplicaId, list[tuple[PartitionId, Message]]]]
_ENCODER: Final = msgspec.msgpack.Encoder(enc_hook=memoryview)
"""The encoder of consensus messages. Its hook handles log entry payloads, which are a subclass of `bytes`."""
_BATCH: Final = Codec[_Batch](_ENCODER.encode, msgspec.msgpack.Decoder(_Batch).decode)

DELIVER: Final = SizedMethod[_Batch, None]("replicas.deliver", 10.0, request=_BATCH)


class NodeTransport(LocalTransport):
    """Delivers consensus messages to local and remote replica stores. Create it on the event loop that runs the RPCs."""

    def __init__(self, remote_node_of: RemoteNodeOf) -> None:
        super().__init__()
        self._remote_node_of = remote_node_of
        self._loop = asyncio.get_running_loop()
        self._outboxes: dict[RemoteNode, _Outbox] = {}
        self.leader_commits: dict[ReplicaId, dict[PartitionId, int]] = defaultdict(dict)
        """For each remote replica and partition, the last commit index that this node received while that replica was the leader.

        If that replica's log is later found to end below this index, its drive has been reverted to an older state.
        """

    def register(self, router: Router) -> None:
        router.register_immediate(DELIVER, self._receive)

    async def close(self) -> None:
        for outbox in list(self._outboxes.values()):
            await outbox.in_flight.close()

    def send(self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]) -> None:
        if self.store(target) is not None:
            super().send(target, messages)
        elif not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._send_remote, target, messages)

    def target(self, replica: ReplicaId) -> ImageReceiver | None:
        local = super().target(replica)
        node = self._remote_node_of(replica) if local is None else None
        return local if node is None else RemoteTarget(node, replica, self._loop)

    def _send_remote(
        self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]
    ) -> None:
        node = self._remote_node_of(target)
        if node is None or not node.is_connected:
            return
        outbox = self._outboxes.get(node)
        if outbox is None:
            outbox = self._outboxes[node] = _Outbox(node, self._loop)
        outbox.add(target, messages)

    def _receive(self, batch: _Batch) -> None:
        for target, messages in batch:
            for partition, message in messages:
                if type(message) is AppendRequest:
                    self.leader_commits[message.source][partition] = message.commit
            store = self.store(target)
            if store is not None and store.queued < QUEUED_MAX:
                store.post(Deliver(messages))


class _Outbox:
    """The consensus messages that are queued or in flight to one node."""

    def __init__(self, node: RemoteNode, loop: asyncio.AbstractEventLoop) -> None:
        self._node = node
        self._loop = loop
        self._waiting: _Batch = []
        self.in_flight = BackgroundCalls()

    def add(self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]) -> None:
        """Queue messages for the batch that is sent at the end of this event loop iteration."""
        if not self._waiting:
            self._loop.call_soon(self._flush)
        self._waiting.append((target, list(messages)))

    def _flush(self) -> None:
        batch, self._waiting = self._waiting, []
        body = _BATCH.encode(batch)
        if len(body) <= RPC_BYTES_MAX:
            self._node.send(DELIVER.name, body)
        elif len(self.in_flight) < IN_FLIGHT_MAX:
            self.in_flight.start(self._send_large(body))

    async def _send_large(self, body: bytes) -> None:
        await self._node.exchange(DELIVER.name, b"", [body], deadline_s=DELIVER.timeout_s)
