"""The control store proxy of a worker, whose cache is never stale."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control import proxy_store
from objstore.cluster.control.proxy_store import (
    STATE_WORD,
    ControlStoreProxy,
    register_control_store,
)
from objstore.cluster.control.sqlite_store import SqliteControlStore
from tests.kit.fakes.router_client import RouterClient, router_with


def run(tmp_path, scenario):
    async def play():
        words = {STATE_WORD: 1}
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as owned:
            main = RouterClient(router_with(register_control_store, {}, owned))
            await scenario(ControlStoreProxy(main, words), owned, words, main.transports)

    asyncio.run(play())


def test_cached_item_is_dropped_when_the_control_store_changes(tmp_path):
    """A revoked permission must not survive in one worker."""

    async def scenario(store, owned, words, asked):
        await owned.put("a", b"1")
        assert [(await store.get("a")).value for _ in range(3)] == [b"1"] * 3
        assert len(asked) == 1
        await owned.put("a", b"2")
        words[STATE_WORD] = 2
        assert (await store.get("a")).value == b"2"

    run(tmp_path, scenario)


async def begin_to_write(words):
    words[STATE_WORD] = 0


def test_proxy_caches_nothing_while_a_control_store_write_is_in_flight(tmp_path):
    """Such a read may return the old value after other processes have seen the new one."""

    async def scenario(store, owned, words, _asked):
        for state in (0, 7):
            words[STATE_WORD] = state
            await owned.put("a", b"before")
            await asyncio.gather(store.get("a"), begin_to_write(words))
            await owned.put("a", b"after")
            assert (await store.get("a")).value == b"after"

    run(tmp_path, scenario)


def test_listing_larger_than_one_response_is_complete(tmp_path, monkeypatch):
    monkeypatch.setattr(proxy_store, "SLICE_COUNT", 3)
    monkeypatch.setattr(proxy_store, "SLICE_BYTES", 5)

    async def scenario(store, owned, _words, asked):
        for number in range(8):
            await owned.put(f"key-{number}", b"%d" % number * (4 if number == 4 else 1))
        found = await store.list("key-")
        assert [item.key for item in found] == [f"key-{number}" for number in range(8)]
        assert len(asked) > 3
        assert [item.key for item in await store.list("key-", after="key-1", limit=4)] == [
            f"key-{number}" for number in (2, 3, 4, 5)
        ]

    run(tmp_path, scenario)


@pytest.mark.parametrize(("caches_misses", "calls"), [(True, 1), (False, 3)])
def test_cached_not_found_result_is_dropped_when_the_item_is_created(
    tmp_path, caches_misses, calls
):
    async def scenario():
        page = {}
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            main = RouterClient(router_with(register_control_store, page, store))
            proxy = ControlStoreProxy(main, page, caches_misses=caches_misses)
            assert [await proxy.get("a") for _ in range(3)] == [None] * 3
            assert len(main.transports) == calls
            await store.put("a", b"1")
            assert (await proxy.get("a")).value == b"1"

    asyncio.run(scenario())
