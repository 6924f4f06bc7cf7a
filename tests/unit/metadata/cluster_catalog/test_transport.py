"""Transport of consensus messages and images between nodes."""

from __future__ import annotations

import asyncio

from objstore.consensus import Entry
from objstore.consensus.messages import AppendRequest
from objstore.metadata.cluster_catalog.image_transfers import CopyService, RemoteTarget
from objstore.metadata.cluster_catalog.transport import NodeTransport
from objstore.metadata.replicas.partition import encode_commands, read_entry
from objstore.metadata.replicas.transfer.image_receiver import LocalReceiver
from objstore.metadata.sqlite.partition_rows import Slice
from tests.kit.catalogues.commands import CommandKit
from tests.kit.fakes.router_client import RouterClient, router_with
from tests.kit.waiting import TIMEOUT_S


class Store:
    """A store that records the events posted to it."""

    queued = 0
    replica = "b"

    def __init__(self):
        self.events = asyncio.Queue()
        self.held = []
        self._loop = asyncio.get_running_loop()

    def post(self, event):
        self._loop.call_soon_threadsafe(self.events.put_nowait, event)

    def hold(self, event):
        self.held.append(event)

    def release(self):
        while self.held:
            self.post(self.held.pop(0))


def test_log_entries_arrive_intact_and_large_batches_use_the_bulk_connection():
    """A large batch on the RPC connection would delay heartbeats, and its node would appear down."""

    async def scenario():
        remote, store = NodeTransport(lambda _: None), Store()
        remote.join("b", store)
        node = RouterClient(router_with(remote.register))
        local, kit = NodeTransport(lambda _: node), CommandKit(b"1" * 16)
        for size in (10, 600_000):
            command = kit.put(b"key", bytes(size))
            entry = Entry(2, 7, encode_commands((command,)))
            message = AppendRequest("a", "b", 2, 6, 2, 5, 1, (entry,))
            await asyncio.to_thread(local.send, "b", [(3, message)])
            ((partition, received),) = (await store.events.get()).messages
            assert (partition, received.previous_index) == (3, 6)
            assert read_entry(received.entries[0])[0] == (command,)
        assert node.transports == ["framed", "bulk"]
        assert remote.leader_commits == {"a": {3: 5}}

    asyncio.run(scenario())


def test_message_that_can_wait_travels_with_the_next_one_or_after_a_delay():
    async def scenario():
        remote, stores = NodeTransport(lambda _: None), {"b": Store(), "c": Store()}
        for replica, store in stores.items():
            remote.join(replica, store)
        node = RouterClient(router_with(remote.register))
        local = NodeTransport(lambda _: node)

        def send(target, *, can_wait):
            local.send(target, [(3, AppendRequest("a", target, 2, 6, 2, 5, 1, (), can_wait))])

        send("b", can_wait=True)
        await asyncio.sleep(0)
        assert node.transports == []
        send("c", can_wait=False)
        await asyncio.sleep(0)
        assert node.transports == ["framed"]
        assert [len(store.held) for store in stores.values()] == [1, 0]
        await stores["b"].events.get()
        send("b", can_wait=True)
        await stores["b"].events.get()
        assert node.transports == ["framed", "framed"]

    asyncio.run(scenario())


def test_first_followers_are_on_as_few_other_nodes_as_possible():
    async def scenario():
        transport = NodeTransport(lambda replica: None if replica[0] == "a" else replica[0])

        def choices(*voters):
            chosen = (transport.first_followers("a1", number, voters) for number in range(32))
            return {" ".join(sorted(followers)) for followers in chosen}

        assert choices("a1", "b1", "c1", "c2", "d1") == {"c1 c2"}
        assert choices("a1", "a2", "b1", "c1", "d1") == {"a2 b1", "a2 c1", "a2 d1"}
        assert choices("a1", "b1", "c1") == {"b1", "c1"}

    asyncio.run(scenario())


def test_a_commit_waits_for_no_more_data_drives_than_the_quorum_needs():
    async def scenario():
        transport = NodeTransport(lambda replica: None if replica[-1] == "a" else replica[-1])

        def choices(*voters):
            chosen = (transport.first_followers("cat-a", n, ("cat-a", *voters)) for n in range(32))
            return {" ".join(sorted(followers)) for followers in chosen}

        assert choices("disk-b", "cat-c") == {"cat-c"}
        assert choices("disk-a", "cat-b", "disk-b", "cat-c") == {"cat-b cat-c"}
        assert choices("disk-a", "disk-b", "disk-c", "cat-d") == {"cat-d disk-a"}

    asyncio.run(scenario())


def test_image_rows_reach_the_remote_replica_and_the_sender_learns_if_they_were_stored():
    """The sender continues only when the slice is in the remote node's file."""

    async def scenario():
        store = Store()
        node = RouterClient(router_with(CopyService({"b": LocalReceiver(store)}.get).register))
        target = RemoteTarget(node, "b", asyncio.get_running_loop())
        piece = Slice("gc", b"", [(1, 2, 0, b"record")])
        for sent, is_kept in ((None, True), (piece, False)):
            staging = asyncio.gather(asyncio.to_thread(target.stage, 3, ("a", 1), sent))
            stage = await asyncio.wait_for(store.events.get(), TIMEOUT_S)
            assert (stage.partition, stage.copy, stage.piece) == (3, ("a", 1), sent)
            stage.done(is_kept)
            assert await staging == [is_kept]

    asyncio.run(scenario())
