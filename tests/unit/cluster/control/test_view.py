"""`ControlView` follows the control store, and keeps its contents during an outage."""

from __future__ import annotations

import asyncio
import random
from contextlib import asynccontextmanager

import pytest

from objstore.cluster.control import sqlite_store, writer
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import Change
from objstore.cluster.control.view import ControlView, Write
from objstore.model.errors import CorruptRecord, HistoryForgotten, Unavailable
from objstore.runtime.tasks import supervised
from tests.kit.waiting import until


class Faulty:
    """A store that is away while it is told to be; its watches then end, too."""

    def __init__(self, store):
        self.store = store
        self.here = asyncio.Event()
        self.here.set()
        self.gone = asyncio.Event()
        self.on_listed = None
        self.failure = Unavailable

    def go(self):
        self.here.clear()
        self.gone.set()

    def come(self):
        self.gone.clear()
        self.here.set()

    def check(self):
        if not self.here.is_set():
            raise self.failure

    async def revision(self):
        self.check()
        return await self.store.revision()

    async def list(self, prefix):
        self.check()
        found = await self.store.list(prefix)
        if self.on_listed is not None:
            await self.on_listed()
            self.on_listed = None
        return found

    async def watch(self, prefix, *, after_revision):
        changes = self.store.watch(prefix, after_revision=after_revision)
        gone = asyncio.ensure_future(self.gone.wait())  # noqa: TID251 - cancelled below
        try:
            while True:
                following = asyncio.ensure_future(anext(changes))  # noqa: TID251 - the same
                await asyncio.wait({gone, following}, return_when=asyncio.FIRST_COMPLETED)
                if not following.done():
                    following.cancel()
                    raise self.failure
                yield following.result()
        finally:
            gone.cancel()


@asynccontextmanager
async def following(tmp_path, prefix="w/"):
    """Give a store, the faults before it, a view that follows it and a queue of the changes that it told."""
    async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
        faulty, told = Faulty(store), asyncio.Queue()
        view = ControlView(faulty, prefix, jitter=random.Random(1), on_change=told.put_nowait)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(view.follow())
            yield store, faulty, view, told
            task.cancel()


@pytest.fixture(autouse=True)
def brisk(monkeypatch):
    """Retry at once."""
    monkeypatch.setattr("objstore.cluster.control.view.RETRY_MIN_S", 0.001)
    monkeypatch.setattr("objstore.cluster.control.view.RETRY_MAX_S", 0.001)


def test_view_loads_existing_items_and_follows_changes(tmp_path):
    """Each change is reported once, in order, after it has become visible."""

    async def scenario():
        async with following(tmp_path) as (store, _, view, told):
            await view.loaded.wait()
            first = await store.put("w/b", b"1")
            assert await told.get() == Change("w/b", b"1", first)
            assert view.get("w/b").value == b"1"
            await store.put("other", b"")
            await store.put("w/a", b"2")
            await store.delete("w/b")
            assert [(await told.get()).key, (await told.get()).value] == ["w/a", None]
            assert [item.key for item in view.items()] == ["w/a"]
            assert view.get("w/b") is None
            assert told.empty()

    asyncio.run(scenario())


def test_view_keeps_its_cached_items_during_a_control_store_outage(tmp_path):
    """Requests continue (trap T14). After the outage, only the differences are reported."""

    async def scenario():
        async with following(tmp_path) as (store, faulty, view, told):
            for key in ("w/kept", "w/changed", "w/removed"):
                await store.put(key, b"1")
                await told.get()
            faulty.go()
            while view.is_following:  # noqa: ASYNC110 - bounded by the test's time-out
                await asyncio.sleep(0.001)
            await store.put("w/changed", b"2")
            await store.delete("w/removed")
            await store.put("w/new", b"3")
            assert [item.value for item in view.items()] == [b"1"] * 3
            faulty.come()
            found = {change.key: change.value for change in [await told.get() for _ in range(3)]}
            assert found == {"w/changed": b"2", "w/removed": None, "w/new": b"3"}
            assert [item.key for item in view.items()] == ["w/changed", "w/kept", "w/new"]
            assert told.empty()

    asyncio.run(scenario())


def test_view_reloads_after_the_control_store_prunes_its_change_history(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite_store, "HISTORY_COUNT", 5)
    monkeypatch.setattr(writer, "PRUNE_EVERY", 10)

    async def scenario():
        async with following(tmp_path) as (store, faulty, view, told):
            await store.put("w/a", b"0")
            await told.get()
            faulty.failure = HistoryForgotten
            faulty.go()
            for number in range(1, 30):
                await store.put("w/a", b"%d" % number)
            faulty.come()
            while (await told.get()).value != b"29":
                continue
            assert view.get("w/a").value == b"29"

    asyncio.run(scenario())


def test_change_during_the_initial_load_reaches_the_callback_exactly_once(tmp_path):

    async def scenario():
        async with following(tmp_path) as (store, faulty, view, told):

            async def write_more():
                await store.put("w/late", b"1")

            faulty.on_listed = write_more
            await view.loaded.wait()
            assert (await told.get()).key == "w/late"
            await store.put("w/end", b"")
            assert (await told.get()).key == "w/end"

    asyncio.run(scenario())


def test_view_is_updated_after_the_control_store_is_restored_to_an_older_revision(tmp_path):

    async def scenario():
        async with following(tmp_path) as (store, faulty, view, told):
            for number in range(5):
                await store.put("w/a", b"%d" % number)
                await told.get()
            async with SqliteControlStore.open(tmp_path / "backup.sqlite") as backup:
                await backup.put("w/a", b"old")
                faulty.go()
                faulty.store = backup
                faulty.come()
                assert (await told.get()).value == b"old"
                await backup.put("w/a", b"newer")
                assert (await told.get()).value == b"newer"
                assert view.get("w/a").value == b"newer"

    asyncio.run(scenario())


def test_wait_for_blocks_until_the_view_shows_the_given_put_or_delete(tmp_path):
    async def scenario():
        async with following(tmp_path) as (store, _, view, _):
            await view.loaded.wait()

            async def assert_pending(write):
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(view.wait_for(write), 0.01)

            revision = await store.revision() + 1
            await assert_pending(Write("w/a", revision))
            await assert_pending(Write("w/a", revision, is_delete=True))
            assert await store.put("w/a", b"1") == revision
            await view.wait_for(Write("w/a", revision))
            assert view.get("w/a").value == b"1"

            await view.wait_for(Write("w/b", await store.put("w/b", b"")))
            await assert_pending(Write("w/a", revision, is_delete=True))
            await store.delete("w/a")
            await view.wait_for(Write("w/a", revision, is_delete=True))
            assert view.get("w/a") is None

    asyncio.run(scenario())


def test_view_does_not_restore_a_deleted_item_when_an_earlier_put_returns_late(tmp_path):
    """Another process can delete the item before this one resumes after its put."""

    async def scenario():
        async with following(tmp_path) as (store, _, view, told):
            await view.loaded.wait()
            revision = await store.put("w/a", b"1")
            await store.delete("w/a")
            assert [(await told.get()).value, (await told.get()).value] == [b"1", None]
            view.learn(Change("w/a", b"1", revision))
            assert view.get("w/a") is None

    asyncio.run(scenario())


def test_corrupt_record_stops_the_views_watch_without_a_retry(tmp_path):

    async def scenario():
        async with following(tmp_path) as (_, faulty, view, _):
            await view.loaded.wait()
            faulty.failure = CorruptRecord
            faulty.go()
            await asyncio.Event().wait()

    with pytest.raises(ExceptionGroup) as found:
        asyncio.run(scenario())
    assert found.group_contains(CorruptRecord)


@pytest.mark.parametrize("value", [b"2", None])
def test_a_change_whose_callback_failed_is_delivered_after_a_restart(tmp_path, value):
    """Otherwise a revoked key would stay valid."""
    seen = []

    def take(change):
        seen.append(change.value)
        if len(seen) == 2:
            raise KeyError

    async def scenario():
        async with following(tmp_path) as (store, *_):
            await store.put("w/a", b"1")
            view = ControlView(store, "w/", jitter=random.Random(1), on_change=take)
            async with supervised(view.follow, restarts_max=1):
                await view.loaded.wait()
                await (store.put("w/a", value) if value else store.delete("w/a"))
                await until(lambda: len(seen) == 3)

    asyncio.run(scenario())
    assert seen == [b"1", value, value]
