"""Node records: concurrent updates and format compatibility."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import Item
from objstore.cluster.nodes import NodeRecord, decode_node, list_nodes, record_node


class Interrupted:
    """A control store in which somebody else writes between the look and the write, once."""

    def __init__(self, store, intervene):
        self._store = store
        self._intervene = intervene

    async def get(self, key):
        item = await self._store.get(key)
        if intervene := self._intervene:
            self._intervene = None
            await intervene()
        return item

    def __getattr__(self, name):
        return getattr(self._store, name)


def test_concurrent_updates_of_a_node_record_both_apply(tmp_path):
    """A node that records its address must not undo an operator's zone change."""

    async def story():
        def in_zone(record):
            return msgspec.structs.replace(record, zone="b")

        def at_address(record):
            return msgspec.structs.replace(record, address="h:1")

        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            interrupted = Interrupted(store, partial(record_node, store, "n", in_zone))
            expected = NodeRecord("n", address="h:1", zone="b")
            assert await record_node(interrupted, "n", at_address) == expected
            assert await list_nodes(store) == {"n": expected}
            before = await store.revision()
            await record_node(store, "n", at_address)
            assert await store.revision() == before

    asyncio.run(story())


def test_node_record_of_version_1_is_decoded():
    old = bytes.fromhex(
        "0132bfc9c328287b7295a26e31ad31302e302e302e313a39303032a67a6f6e652d3192a767617465776179a773"
        "746f7261676501"
    )
    expected = NodeRecord("n1", "10.0.0.1:9002", "zone-1", ("gateway", "storage"), 1)
    assert decode_node(Item("nodes/n1", old, 1)) == expected
