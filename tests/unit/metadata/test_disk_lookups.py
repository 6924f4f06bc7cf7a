"""Lookups that need the disk: what they delay, and when they count as hung."""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from contextlib import asynccontextmanager
from threading import get_native_id

import pytest

from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.cluster_catalog.local_reads import UNREAD, LocalReads
from objstore.metadata.cluster_catalog.remote_reads import READING
from objstore.metadata.disk_lookups import LANE_THREADS, DiskLookups
from objstore.metadata.partitioning import partition_of
from objstore.metadata.single_catalog import SingleCatalog
from objstore.metadata.sqlite.shared_reader import DISK_SLICE_ROWS, LookupKind
from objstore.metadata.state_machine.commands import OpenShard, SetVersioning
from objstore.model.errors import DriveUnavailable
from objstore.model.objects import Versioning
from objstore.operating_system import machine
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.hashed_keys import BUCKET, hashed
from tests.kit.catalogues.node_group import make_small, open_nodes
from tests.kit.catalogues.replica_group import open_group
from tests.kit.fakes.cold_cache import ColdCache
from tests.kit.waiting import until
from tests.needs import require

COUNT = 400
KEYS = sorted(map(hashed, range(COUNT)))
LISTING_THREADS = LANE_THREADS[LookupKind.LISTING]


@pytest.fixture
def cache(monkeypatch, set_timeouts):
    require("descriptors")
    make_small(monkeypatch)
    set_timeouts(stall_s=20)
    cache = ColdCache(monkeypatch)
    yield cache
    cache.release()


@asynccontextmanager
async def single(directory):
    async with CatalogStore(directory / "catalog.sqlite", on_fatal=print) as store:
        yield SingleCatalog(store)


@asynccontextmanager
async def replicated(directory):
    async with open_group(directory) as group:
        yield group.catalog


async def fill(catalog):
    kit = CommandKit(BUCKET.bucket_id)
    await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
    await asyncio.gather(*(catalog.submit(BUCKET, key, kit.put(key, key * 12)) for key in KEYS))
    return kit


async def listed(catalog, limit=1000):
    page = await catalog.list_current(BUCKET, prefix=b"", delimiter=b"", after=b"", limit=limit)
    return [row[0] for row in page.rows]


async def is_found(catalog, key):
    return (await catalog.find(BUCKET, key)).version.body.data == key * 12


async def is_found_in_cache(catalog, cache, key):
    """Let the kernel have the pages. SQLite's own cache could lose them to a commit of an idle writer."""
    cache.hits_left = -1
    return await is_found(catalog, key)


@pytest.mark.parametrize("opened", [single, replicated])
def test_listings_on_the_disk_delay_no_point_lookup(tmp_path, cache, opened):
    async def scenario():
        async with opened(tmp_path) as catalog:
            await fill(catalog)
            assert await is_found(catalog, KEYS[0])
            cache.empty()
            cache.holds = lambda name, _path: name == "scan_current"
            listings = asyncio.gather(*(listed(catalog) for _ in range(10)))
            await until(lambda: cache.held["scan_current"] == LISTING_THREADS)
            assert await is_found(catalog, KEYS[-1])
            assert await is_found_in_cache(catalog, cache, KEYS[0])
            assert [key for name, _, key in cache.calls if name == "find"] == [KEYS[-1]]
            assert cache.held["scan_current"] == LISTING_THREADS
            cache.release()
            assert await listings == [KEYS] * 10

    asyncio.run(scenario())


@pytest.mark.parametrize("opened", [single, replicated])
def test_point_lookups_use_the_disk_in_parallel_and_delay_no_cached_one(tmp_path, cache, opened):
    async def scenario():
        async with opened(tmp_path) as catalog:
            await fill(catalog)
            assert await is_found(catalog, KEYS[0])
            cache.empty()
            cache.holds = lambda _name, _path: True
            slow = asyncio.gather(*(is_found(catalog, key) for key in KEYS[-20:]))
            await until(lambda: cache.held["find"] == LANE_THREADS[LookupKind.POINT])
            assert await is_found_in_cache(catalog, cache, KEYS[0])
            cache.release()
            assert all(await slow)

    asyncio.run(scenario())


def test_short_listing_overtakes_long_ones(tmp_path, cache, monkeypatch):
    monkeypatch.setattr("objstore.metadata.disk_lookups.TURN_S", 0.0)
    monkeypatch.setitem(LANE_THREADS, LookupKind.LISTING, 1)

    async def scenario():
        async with single(tmp_path) as catalog:
            await fill(catalog)
            cache.empty()
            await asyncio.gather(listed(catalog), listed(catalog), listed(catalog, 1))

    asyncio.run(scenario())
    starts = [start.key for _, _, start in cache.calls]
    assert starts[:4] == [b"", b"", b"", KEYS[DISK_SLICE_ROWS - 1]]


def test_lookup_that_misses_any_page_returns_the_same(tmp_path, cache):
    """The attempt is stopped at each of its pages in turn, also within a transaction."""

    async def scenario():
        async with single(tmp_path) as catalog:
            kit = await fill(catalog)
            await catalog.submit_all(
                BUCKET, SetVersioning, op_id=kit.next_id(), at=kit.at, versioning=Versioning.ENABLED
            )
            old = (await catalog.find(BUCKET, KEYS[7])).version
            await catalog.submit(BUCKET, KEYS[7], kit.put(KEYS[7], b"new"))
            for hits in range(40):
                await catalog.submit(BUCKET, b"k", kit.put(b"k"))  # empties SQLite's own cache
                cache.hits_left, cache.calls = hits, []
                assert (await catalog.find(BUCKET, KEYS[7], old.version_id)).version == old
                if not cache.calls:
                    return hits
            return 0

    assert asyncio.run(scenario()) > 4


def test_lookups_share_a_connection_if_no_other_can_be_opened(tmp_path, cache):
    async def scenario():
        (tmp_path / "a").mkdir()
        async with single(tmp_path / "a") as catalog:
            await fill(catalog)
            cache.empty()
            shutil.move(tmp_path / "a", tmp_path / "b")
            assert all(await asyncio.gather(*(is_found(catalog, key) for key in KEYS)))
            assert not (tmp_path / "a").exists()

    asyncio.run(scenario())


def test_filesystem_that_cannot_tell_what_is_cached(tmp_path, cache, monkeypatch):
    """Listings always go to a thread, and point lookups after one was slow."""
    monkeypatch.setattr("objstore.metadata.sqlite.shared_reader.cached_vfs", lambda _path: None)
    clock = iter([0.0, 0.0, 0.0, 1.0, 1.0, 1.02, 1.1, 9.0, 9.0, 9.0])
    monkeypatch.setattr("objstore.metadata.sqlite.shared_reader.monotonic", lambda: next(clock))

    async def scenario():
        async with single(tmp_path) as catalog:
            await fill(catalog)
            for key in KEYS[:4]:
                assert await is_found(catalog, key)
            assert await listed(catalog, 1) == KEYS[:1]

    asyncio.run(scenario())
    assert [(name, key if name == "find" else None) for name, _, key in cache.calls] == [
        ("find", KEYS[2]),
        ("scan_current", None),
    ]


def test_lookup_whose_reads_return_is_not_hung(tmp_path, cache, set_timeouts, monkeypatch):
    """The kernel's counter is modelled, so that no delay of a thread can make the test fail."""
    polls, held = Counter(), []

    def count(thread_id):
        polls[thread_id] += 1
        return polls[thread_id]

    monkeypatch.setattr(machine, "completed_transfers", count)

    async def scenario():
        async with open_group(tmp_path) as group:
            await fill(group.catalog)
            cache.empty()
            cache.holds = lambda _name, _path: not held.append(get_native_id())
            listing = asyncio.gather(listed(group.catalog))
            await until(lambda: held and polls[held[0]] > 2)
            set_timeouts(stall_s=0.001)
            enough = polls[held[0]] + 5
            await until(lambda: polls[held[0]] > enough)
            set_timeouts(stall_s=20)
            cache.release()
            assert await listing == [KEYS]
            assert sum(start.key == b"" for _, _, start in cache.calls) == 1

    asyncio.run(scenario())


def test_hung_lookup_moves_the_partition(tmp_path, cache, set_timeouts):
    async def scenario():
        async with open_group(tmp_path) as group:
            await fill(group.catalog)
            partition = partition_of(BUCKET.bucket_id, 1, b"")
            leader = group.keeper.at(partition)
            cache.empty()
            cache.holds = lambda _name, path: path == leader.path
            lookups = asyncio.gather(*(is_found(group.catalog, key) for key in KEYS[:10]))
            await until(lambda: cache.held)
            set_timeouts(stall_s=0.2)
            assert all(await lookups)
            assert group.keeper.at(partition) is not leader
            assert cache.held["find"] <= LANE_THREADS[LookupKind.POINT]
            cache.release()

    asyncio.run(scenario())


def test_only_copy_fails_its_lookups_while_it_hangs(tmp_path, cache, set_timeouts):
    async def has_recovered(catalog):
        (outcome,) = await asyncio.gather(is_found(catalog, KEYS[0]), return_exceptions=True)
        return outcome is True

    async def scenario():
        async with single(tmp_path) as catalog:
            await fill(catalog)
            cache.empty()
            cache.holds = lambda _name, _path: True
            set_timeouts(hung_s=0.1)
            for key in KEYS[:6]:
                with pytest.raises(DriveUnavailable):
                    await is_found(catalog, key)
            assert cache.held["find"] <= 1
            set_timeouts(hung_s=30)
            cache.release()
            await until(lambda: has_recovered(catalog))

    asyncio.run(scenario())


@pytest.mark.parametrize("is_silent", [False, True])
def test_caller_waits_for_a_leader_as_long_as_that_reads(
    tmp_path, cache, set_timeouts, monkeypatch, is_silent
):
    async def unread(*_):
        return UNREAD

    monkeypatch.setattr(LocalReads, "read", unread)

    async def scenario():
        async with open_nodes(tmp_path, 3, members_count=3) as group:
            await fill(group.nodes[0].catalog)
            leader = group.leader(partition_of(BUCKET.bucket_id, 1, b""))
            node = next(node for node in group.nodes if node is not leader)
            cache.empty()
            cache.holds = lambda _name, _path: True
            if is_silent:
                monkeypatch.setattr(DiskLookups, "is_busy", False)
            # A pause of the event loop that exceeds the timeout would look like silence.
            retry_s = 0.4 if is_silent else 2.0
            set_timeouts(retry_s=retry_s)
            node.catalog.retry_timeout_s = retry_s
            listing = asyncio.gather(listed(node.catalog))
            if is_silent:
                with pytest.raises(DriveUnavailable):
                    await listing
            else:
                calls = [link.calls for link in node.links.values()]
                await until(lambda: sum(each.count(READING.name) for each in calls) > 12)
                cache.release()
                assert await listing == [KEYS]
            cache.release()

    asyncio.run(scenario())
