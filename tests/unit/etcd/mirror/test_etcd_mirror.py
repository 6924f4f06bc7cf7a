"""The etcd mirror while etcd is healthy, down, compacted, rolled back or replaced."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext

import apsw
import pytest

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY, Change, Item
from objstore.cluster.control.view import ControlView
from objstore.etcd.mirror import etcd_mirror as following_store
from objstore.etcd.mirror.etcd_mirror import EtcdMirror
from objstore.model.errors import HistoryForgotten, OtherCluster, Unavailable
from objstore.runtime.tasks import background
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd
from tests.kit.fakes.virtual_time import run_in_virtual_time

DAY_S = 24 * 3_600


async def until(holds):
    while not await holds():  # noqa: ASYNC110 - bounded by the test's time-out; the time is virtual
        await asyncio.sleep(0.01)


def test_get_of_a_mirrored_item_does_not_call_etcd(tmp_path):
    """Every request looks up its bucket, and a quorum read would cost more than the request."""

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


def test_get_of_a_missing_item_calls_etcd_once(tmp_path):
    """A client may create a bucket on one node and immediately write to it on another."""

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


def test_failed_compare_and_set_waits_until_the_mirror_has_the_conflicting_write(tmp_path):
    """A retry with the stale value would fail forever."""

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


def test_mirror_serves_reads_during_an_etcd_outage_and_catches_up(tmp_path):
    """This must also hold across restarts of the node."""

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


def test_mirror_reloads_after_etcd_compacts_its_history(tmp_path):
    """etcd compacts hourly. A node that was cut off for longer must catch up and notify its watches."""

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
def test_mirror_keeps_its_data_if_etcd_is_empty_or_belongs_to_another_cluster(tmp_path, other):
    """The mirror may be the last copy of the bucket records."""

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


def test_mirror_file_is_readable_as_a_standalone_control_store(tmp_path):
    """`check` and `inspect` read it without knowing a second format."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as store:
            await store.put("a", b"1")
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as store:
            assert [item.value for item in await store.list("")] == [b"1"]

    run_in_virtual_time(scenario())


def test_mirror_that_cannot_write_its_file_stops_and_reports_a_fatal_error(tmp_path):
    """A mirror that silently stayed behind would serve deleted buckets."""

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


def test_cached_view_is_updated_after_etcd_recovery_lowers_item_revisions(tmp_path):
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


def test_write_to_a_rolled_back_etcd_fails_even_before_the_mirrors_watch_detects_the_rollback(
    tmp_path,
):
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
