"""Messages between the logs of replicas, also of those on other nodes.

What is for a store of this process goes straight into its queue. The rest is collected for a moment and sent to the node that
has the replica: over the talk connection, or as bytes of a bulk request where it is much. Whatever cannot be sent is lost,
and logs live with that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final, TypeAlias

import msgspec

from objstore.consensus import Message, ReplicaId
from objstore.metadata.nodes.copies import RemoteTarget
from objstore.metadata.nodes.remote_node import BulkMethods, HomeOf, RemoteNode, RpcMethods
from objstore.metadata.replicas.copy_target import CopyTarget
from objstore.metadata.replicas.events import Deliver
from objstore.metadata.replicas.transport import QUEUED_MAX, LocalTransport
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId

__all__ = ["DELIVER", "NodeTransport"]

DELIVER: Final = "replicas.deliver"
"""Passes on messages of logs: `_Parcel`; the answer is empty."""
CALL_S: Final = 10.0
RPC_BYTES_MAX: Final = 128 * 1024
"""A longer parcel would hold up heartbeats."""
IN_FLIGHT_MAX: Final = 64
"""Parcels to one node that wait for their answer; what comes then is lost, and sent again by the logs."""

_Parcel: TypeAlias = list[tuple[ReplicaId, list[tuple[PartitionId, Message]]]]
_ENCODER: Final = msgspec.msgpack.Encoder(enc_hook=memoryview)
"""Payloads that remember their commands are bytes that the encoder does not know."""
_DECODER: Final = msgspec.msgpack.Decoder(_Parcel)


class NodeTransport(LocalTransport):
    """Reaches the stores of this process and those of other nodes. Make it on the event loop that talks to them."""

    def __init__(self, home_of: HomeOf) -> None:
        super().__init__()
        self._home_of = home_of
        self._loop = asyncio.get_running_loop()
        self._posts: dict[int, _Post] = {}
        """By the node: there are few, and they live as long as this."""
        self.methods: RpcMethods = {DELIVER: self._take}
        self.bulk_methods: BulkMethods = {DELIVER: self._take_bulk}

    def send(self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]) -> None:
        """See `LocalTransport`."""
        if self.store(target) is not None:
            super().send(target, messages)
        elif not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._send_away, target, messages)

    def target(self, replica: ReplicaId) -> CopyTarget | None:
        """See `LocalTransport`."""
        near = super().target(replica)
        node = self._home_of(replica) if near is None else None
        return near if node is None else RemoteTarget(node, replica, self._loop)

    def _send_away(
        self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]
    ) -> None:
        node = self._home_of(target)
        if node is None or not node.is_connected:
            return
        post = self._posts.get(id(node))
        if post is None:
            post = self._posts[id(node)] = _Post(node, self._loop)
        post.add(target, messages)

    async def _take(self, body: bytes | memoryview) -> bytes:
        for target, messages in _DECODER.decode(body):
            store = self.store(target)
            if store is not None and store.queued < QUEUED_MAX:
                store.post(Deliver(messages))
        return b""

    async def _take_bulk(self, _body: bytes, payload: memoryview) -> tuple[bytes, Sequence[bytes]]:
        return await self._take(payload), ()


class _Post:
    """What is on its way to one node."""

    def __init__(self, node: RemoteNode, loop: asyncio.AbstractEventLoop) -> None:
        self._node = node
        self._loop = loop
        self._waiting: _Parcel = []
        self._in_flight: set[asyncio.Task[None]] = set()

    def add(self, target: ReplicaId, messages: Sequence[tuple[PartitionId, Message]]) -> None:
        """Send messages with all others of this moment."""
        if not self._waiting:
            self._loop.call_soon(self._flush)
        self._waiting.append((target, list(messages)))

    def _flush(self) -> None:
        parcel, self._waiting = self._waiting, []
        if len(self._in_flight) >= IN_FLIGHT_MAX:
            return
        data = _ENCODER.encode(parcel)
        self._run(self._talk(data) if len(data) <= RPC_BYTES_MAX else self._exchange(data))

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._in_flight.add(task)
        task.add_done_callback(self._in_flight.discard)

    async def _talk(self, data: bytes) -> None:
        with suppress(ObjstoreError):
            await self._node.call(DELIVER, data, deadline_s=CALL_S)

    async def _exchange(self, data: bytes) -> None:
        with suppress(ObjstoreError):
            await self._node.exchange(DELIVER, b"", [data], deadline_s=CALL_S)
