"""The control store of a node in a cluster: what it knows while etcd is there, away, forgetful, or another one."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext

import apsw
import pytest

from objstore.cluster.control import etcd_mirror as following_store
from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.etcd_mirror import EtcdMirror
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item
from objstore.cluster.control.view import ControlView
from objstore.model.errors import HistoryForgotten, OtherCluster, Unavailable
from objstore.tasks import background
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.virtual_time import run_in_virtual_time

DAY_S = 24 * 3_600


async def until(holds):
    while not await holds():  # noqa: ASYNC110 - bounded by the test's time-out; the time is virtual
        await asyncio.sleep(0.01)


def test_what_is_known_is_found_without_asking_anybody(tmp_path):
    """Each request looks its bucket up: a majority of etcd on that way would cost more than the request."""

    async def scenario():
        etcd = MemoryEtcd()
        async with following(tmp_path, etcd) as store:
            revision = await store.put("buckets/a", b"1")
            etcd.calls.clear()
            looking = store.get("buckets/a")
            with pytest.raises(
                StopIteration
            ) as found:  # it never waits, so that a single step is its end
                looking.send(None)
            assert found.value.value.revision == revision
            assert etcd.calls == []

    run_in_virtual_time(scenario())


def test_what_is_not_known_is_asked_of_etcd_once(tmp_path):
    """A bucket that was made on one node is written to on another in the next moment."""

    async def scenario():
        etcd = MemoryEtcd()
        async with following(tmp_path, etcd) as store:
            etcd.items["buckets/new"] = following_store.Item(
                "buckets/new", b"1", 9
            )  # no watch tells it
            etcd.calls.clear()
            assert (await store.get("buckets/new")).value == b"1"
            assert await store.get("buckets/none") is None
            assert etcd.calls == ["get", "get"]
            etcd.go()
            with pytest.raises(Unavailable):  # "no such bucket" would be a guess
                await store.get("buckets/none")

    run_in_virtual_time(scenario())


def test_whoever_was_refused_finds_what_refused_him(tmp_path):
    """A change is tried again with what the store shows then: the old value would be refused for ever."""

    async def scenario():
        etcd = MemoryEtcd()
        async with following(tmp_path, etcd) as store:
            first = await store.put("a", b"1")
            second = await etcd.put("a", b"2")
            assert await store.put("a", b"3", expected_revision=first) is None
            assert (await store.get("a")).revision == second
            await etcd.remove("a")
            assert await store.delete("a", expected_revision=second) is False
            assert await store.list("a") == []

    run_in_virtual_time(scenario())


def test_a_day_without_etcd_changes_nothing_that_was_known(tmp_path):
    """Reads and writes of what exists go on for as long as it takes, over restarts, too; then everything is caught up with."""

    async def scenario():
        etcd = MemoryEtcd()
        loop = asyncio.get_running_loop()
        async with following(tmp_path, etcd) as store:
            for name in ("kept", "changed", "removed"):
                await store.put(f"buckets/{name}", b"1")
            etcd.go()
            etcd.calls.clear()
            for _ in range(24):
                await asyncio.sleep(DAY_S / 24)
                assert len(await store.list("buckets/")) == 3
            with pytest.raises(Unavailable):
                await store.put("buckets/kept", b"2")
            assert not store.is_following
            assert len(etcd.calls) < DAY_S / 2  # it tries again, but is no storm
        started_s = loop.time()
        async with following(tmp_path, etcd) as store:
            assert (await store.get("buckets/kept")).value == b"1"
            assert loop.time() == started_s
            etcd.come()
            await etcd.put("buckets/changed", b"2")
            await etcd.remove("buckets/removed")
            await store.loaded.wait()
            found = {item.key: item.value for item in await store.list("buckets/")}
            assert found == {"buckets/kept": b"1", "buckets/changed": b"2"}

    run_in_virtual_time(scenario())


def test_a_history_that_etcd_forgot_is_made_up_for(tmp_path):
    """etcd compacts each hour; a node that was cut off for longer must not stay at what it knew, and watches are told."""

    async def scenario():
        etcd = MemoryEtcd()
        async with following(tmp_path, etcd) as store:
            seen = await store.put("a", b"1")
            watch = store.watch("", after_revision=seen)
            etcd.go()
            await asyncio.sleep(60)
            etcd.come()
            await etcd.put("b", b"2")
            await etcd.remove("a")
            etcd.compact()
            await until(lambda: store.list("b"))
            assert await store.list("a") == []
            with pytest.raises(HistoryForgotten):
                await anext(watch)
            last = await store.put("c", b"3")
            after = store.watch("", after_revision=last - 1)
            assert await anext(after) == Change("c", b"3", last)
            await after.aclose()

    run_in_virtual_time(scenario())


@pytest.mark.parametrize("other", [None, b"other"])
def test_an_etcd_of_another_cluster_never_replaces_what_is_known(tmp_path, other):
    """An emptied etcd, or a wrong address, must not take the names of all buckets with it: this may be the last copy."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as store:
            await store.put(CLUSTER_KEY, b"own")
            await store.put("buckets/a", b"1")
        wrong = MemoryEtcd()
        if other:
            await wrong.put(CLUSTER_KEY, other)
        held = dict(wrong.items)
        refusal = pytest.raises(OtherCluster, match="own.*other") if other else nullcontext()
        with refusal:  # an empty one may get its data back, and nothing that exists stops for that
            async with following(tmp_path, wrong) as store:
                with pytest.raises(Unavailable):  # nor is anything written there
                    await store.put("buckets/b", b"2")
                assert (store.cluster, wrong.items) == ("own", held)
                assert (await store.get("buckets/a")).value == b"1"

    run_in_virtual_time(scenario())


def test_other_processes_read_the_file_as_that_of_one_machine(tmp_path):
    """Workers, `check` and `inspect` open it with what they have; nothing is to be taught a second format."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as store:
            await store.put("a", b"1")
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            assert [item.value for item in await store.list("")] == [b"1"]

    run_in_virtual_time(scenario())


def test_a_drive_that_fails_is_told_and_ends_the_following(tmp_path):
    """A file that stays behind for ever, unnoticed, would serve buckets that are long gone."""

    async def scenario():
        failures = []
        path = tmp_path / "control.sqlite"
        etcd = MemoryEtcd()
        async with EtcdMirror(
            path, etcd, jitter=random.Random(1), on_fatal=failures.append
        ) as store:
            other = apsw.Connection(str(path))
            other.execute(
                "BEGIN IMMEDIATE"
            )  # whoever else writes the file is as bad as a fault of the drive
            await asyncio.wait_for(store.follow(), 60)
            other.close()
        assert len(failures) == 1

    run_in_virtual_time(scenario())


def test_a_view_follows_items_whose_revisions_a_recovery_has_lowered(tmp_path):
    async def scenario():
        etcd = MemoryEtcd()
        await etcd.put(CLUSTER_KEY, b"own")
        etcd.revision = 50
        await etcd.put("iam/ann", b"two keys")
        async with following(tmp_path, etcd) as store:
            view = ControlView(store, "iam/", jitter=random.Random(1), on_change=lambda _: None)
            async with background(view.follow):
                await view.loaded.wait()
                items = {RECOVERIES_KEY: b"1", CLUSTER_KEY: b"own", "iam/ann": b"one key"}
                etcd.restore(51, [Item(key, value, 3) for key, value in items.items()])
                await asyncio.sleep(5)
                assert view.get("iam/ann").value == b"one key"

    run_in_virtual_time(scenario())


def test_no_write_reaches_a_restored_etcd_before_the_watch_notices(tmp_path):
    async def scenario():
        etcd = MemoryEtcd()
        await etcd.put(CLUSTER_KEY, b"own")
        before = dict(etcd.items)
        async with following(tmp_path, etcd) as store:
            await store.put("buckets/a", b"1")
            etcd.items = dict(before)
            with pytest.raises(Unavailable, match="rolled back"):
                await store.put("buckets/b", b"1")
            assert etcd.items == before

    run_in_virtual_time(scenario())
