"""What crosses from the logs of one node to those of another."""

from __future__ import annotations

import asyncio

from objstore.consensus import Entry
from objstore.consensus.messages import AppendRequest
from objstore.metadata.nodes import copies
from objstore.metadata.nodes.copies import CopyService, RemoteTarget
from objstore.metadata.nodes.transport import DELIVER, NodeTransport
from objstore.metadata.replicas import copy_target
from objstore.metadata.replicas.copy_target import LocalTarget
from objstore.metadata.replicas.partition import encode_commands, read_entry
from objstore.metadata.sqlite.partition_rows import Slice
from tests.kit.catalogues.commands import CommandKit


class Store:
    """A store that keeps what it is told."""

    queued = 0

    def __init__(self):
        self.events = asyncio.Queue()
        self._loop = asyncio.get_running_loop()

    def post(self, event):
        self._loop.call_soon_threadsafe(self.events.put_nowait, event)


class Node:
    """The other node: the same loop, all bytes."""

    is_connected = True

    def __init__(self, far):
        self.far = far
        self.calls = []

    async def call(self, method, body, *, deadline_s):
        self.calls.append(("talk", deadline_s))
        return await self.far.methods[method](body)

    async def exchange(self, method, body, payload, *, deadline_s):
        self.calls.append(("bulk", deadline_s))
        answer, _ = await self.far.bulk_methods[method](body, memoryview(b"".join(payload)))
        return answer, memoryview(b"")


def test_entries_arrive_as_they_were_and_large_ones_beside_heartbeats():
    """A batch of large objects on the talk connection would make its node look dead."""

    async def scenario():
        far, store = NodeTransport(lambda _: None), Store()
        far.join("b", store)
        node = Node(far)
        near, kit = NodeTransport(lambda _: node), CommandKit(b"1" * 16)
        for size in (10, 200_000):
            command = kit.put(b"key", bytes(size))
            entry = Entry(2, 7, encode_commands((command,)))
            message = AppendRequest("a", "b", 2, 6, 2, 5, 1, (entry,))
            await asyncio.to_thread(near.send, "b", [(3, message)])
            ((partition, received),) = (await store.events.get()).messages
            assert (partition, received.previous_index) == (3, 6)
            assert read_entry(received.entries[0])[0] == (command,)
        assert [kind for kind, _ in node.calls] == ["talk", "bulk"]
        assert DELIVER in far.methods

    asyncio.run(scenario())


def test_a_slice_is_kept_by_the_store_it_is_for(monkeypatch):
    """The copying thread goes on only when the slice is in the file of the other node."""
    for module in (copies, copy_target):
        monkeypatch.setattr(module, "STAGE_S", 300.0)

    async def scenario():
        store = Store()
        node = Node(CopyService({"b": LocalTarget(store)}.get))
        target = RemoteTarget(node, "b", asyncio.get_running_loop())
        piece = Slice("gc", b"", [(1, 2, 0, b"record")])
        for sent, is_kept in ((None, True), (piece, False)):
            staging = asyncio.gather(asyncio.to_thread(target.stage, 3, ("a", 1), sent))
            stage = await store.events.get()
            assert (stage.partition, stage.copy, stage.piece) == (3, ("a", 1), sent)
            stage.done(is_kept)
            assert await staging == [is_kept]

    asyncio.run(scenario())
