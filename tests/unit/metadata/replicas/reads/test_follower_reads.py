"""Reads from the followers of a standalone store: how the disks share them, and that none is stale."""

from __future__ import annotations

import asyncio
import os
import random
from collections import Counter, defaultdict
from contextlib import AsyncExitStack, closing
from itertools import pairwise
from types import SimpleNamespace

import pytest

from objstore.metadata.partitioning import partition_of
from objstore.metadata.replicas import store
from objstore.metadata.replicas.catalog import ReplicatedCatalog
from objstore.metadata.replicas.reads import key_shares
from objstore.metadata.replicas.reads.follower_board import follower_of
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import OpenShard, SetVersioning
from objstore.metadata.workers.replicated_catalog import WorkerReplicas
from objstore.metadata.workers.serving_board import ServingBoard
from objstore.metadata.workers.writer import register_replica_writer
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import CorruptRecord
from objstore.model.objects import Versioning
from objstore.rpc.shared_page import PageReader, SharedPage
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.hashed_keys import BUCKET, hashed
from tests.kit.catalogues.node_group import make_small
from tests.kit.catalogues.replica_group import open_group
from tests.kit.fakes.cold_cache import ColdCache
from tests.kit.fakes.framed_pair import beside
from tests.kit.fakes.router_client import router_with
from tests.kit.waiting import until
from tests.needs import require

KEYS = [hashed(number) for number in range(300)]
LOW, MIDDLE, HIGH = sorted(KEYS)[:: len(KEYS) // 2 - 1]


@pytest.fixture
def run(tmp_path, monkeypatch, set_timeouts):
    """Runs a scenario on a bucket whose pages are not cached, and whose keys have been divided."""
    require("descriptors")
    make_small(monkeypatch)
    set_timeouts(stall_s=20)
    monkeypatch.setattr(key_shares, "FIRST_SAMPLE", 200)
    monkeypatch.setattr(key_shares, "SAMPLE", 10**6)
    cache = ColdCache(monkeypatch)

    async def play(scenario, in_worker, names):
        async with AsyncExitStack() as stack:
            page = stack.enter_context(closing(SharedPage()))
            group = await stack.enter_async_context(open_group(tmp_path, names=names))
            kit, catalog = CommandKit(BUCKET.bucket_id), group.catalog
            await catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            await asyncio.gather(*(catalog.submit(BUCKET, k, kit.put(k, b"0")) for k in KEYS))
            side = SimpleNamespace(group=group, kit=kit, cache=cache, catalog=catalog)
            side.partition = partition_of(BUCKET.bucket_id, 1, b"")
            await until(lambda: has_preferred_leader(group, side.partition))
            side.leader = group.keeper.at(side.partition)
            await until(lambda: has_caught_up(side))
            if in_worker:
                side.catalog = await worker_of(stack, group, page)
            cache.empty()
            await values(side, KEYS)
            await scenario(side)
            cache.release()

    yield lambda scenario, in_worker=False, names=("d0", "d1", "d2"): asyncio.run(
        play(scenario, in_worker, names)
    )
    cache.release()


def has_preferred_leader(group, partition):
    """A catalog drive that starts slowly leaves the leadership to a data drive at first."""
    preferred = [*filter(is_catalog_drive, group.names)] or group.names
    return group.keeper.is_serving(partition) and group.keeper.at(partition).replica in preferred


def has_caught_up(side):
    keeper = side.group.keeper
    indexes = {each.settled.applied.get(side.partition) for each in keeper.stores}
    is_shown = keeper.followers.file(side.leader.number) is not None
    followers = {follower_of(keeper.followers.words, side.partition, n, None) for n in range(60)}
    kinds = [each.replica[:4] == "cat-" for each in keeper.stores]
    return len(indexes) == 1 and is_shown and len(followers) == (sum(kinds) or 3)


async def worker_of(stack, group, page):
    reader = PageReader(os.dup(page.descriptor), owner_pid=os.getppid())
    stack.callback(reader.close)
    await until(lambda: len(list(group.keeper.scans())) == len(group.wanted(group.names)))
    board = ServingBoard(page, group.keeper.suspect)
    group.keeper.publish_to(board.show, board.show_full)
    group.keeper.followers.share(page)
    router = router_with(board.register)
    register_replica_writer(router, group.keeper)
    replicas = WorkerReplicas(
        reader, await stack.enter_async_context(beside(group.directory, router))
    )
    stack.callback(replicas.close)
    await replicas.open()
    return ReplicatedCatalog(replicas, replicas)


async def values(side, keys):
    found = await asyncio.gather(*(side.catalog.find(BUCKET, key) for key in keys))
    return [one.version and one.version.body.data for one in found]


async def keys_by_file(side, keys):
    side.cache.calls.clear()
    await values(side, keys)
    by_file = defaultdict(list)
    for _, path, key in side.cache.calls:
        by_file[path].append(key)
    return by_file


def stop_applying(monkeypatch):
    """Followers then apply only when their backlog is large."""
    monkeypatch.setattr(store, "IDLE_S", 600.0)
    monkeypatch.setattr(store, "UNREAD_IDLE_S", 600.0)


@pytest.mark.parametrize("in_worker", [False, True])
def test_each_disk_serves_its_own_third_of_the_keys(run, in_worker):
    async def scenario(side):
        shares = sorted(map(sorted, (await keys_by_file(side, KEYS)).values()))
        assert [80 <= len(share) <= 120 for share in shares] == [True] * 3
        assert all(low[-1] < high[0] for low, high in pairwise(shares))

    run(scenario, in_worker)


@pytest.mark.parametrize("in_worker", [False, True])
def test_lagging_followers_serve_only_the_keys_that_have_not_changed(run, monkeypatch, in_worker):
    async def scenario(side):
        stop_applying(monkeypatch)
        changed, kit = [LOW, MIDDLE, HIGH], side.kit
        for command in (kit.put(LOW, b"1"), kit.delete(MIDDLE), kit.put(HIGH, b"1")):
            await side.catalog.submit_to(side.partition, command)
        assert await values(side, changed) == [b"1", None, b"1"]
        by_file = await keys_by_file(side, KEYS)
        assert min(map(len, by_file.values())) > 70
        assert len(by_file) == 3
        for key in (LOW, HIGH):
            page = await side.catalog.list_current(
                BUCKET, prefix=key, delimiter=b"", after=b"", limit=1
            )
            assert page.rows[0][2] == (await side.catalog.find(BUCKET, key)).version.etag
        await side.catalog.submit_to(
            side.partition, kit.make(SetVersioning, versioning=Versioning.ENABLED)
        )
        for key in sorted(KEYS)[::30]:
            assert (await side.catalog.find(BUCKET, key)).versioning is Versioning.ENABLED

    run(scenario, in_worker)


def test_followers_serve_listings_of_an_idle_bucket(run):
    async def scenario(side):
        side.cache.calls.clear()
        for key in (LOW, MIDDLE, HIGH):
            page = await side.catalog.list_current(
                BUCKET, prefix=b"", delimiter=b"", after=key, limit=1000
            )
            assert [row[0] for row in page.rows] == sorted(k for k in KEYS if k > key)
        assert len({path for _, path, _ in side.cache.calls}) == 3

    run(scenario)


@pytest.mark.parametrize("in_worker", [False, True])
def test_no_read_is_older_than_an_acknowledged_write_or_an_earlier_read(run, in_worker):
    async def scenario(side):
        choices, seen, keys = random.Random(1), Counter(), sorted(KEYS)[::25]
        side.cache.hits_left = -1

        async def write():
            for number in range(1, 200):
                key = choices.choice(keys)
                await side.catalog.submit(BUCKET, key, side.kit.put(key, b"%d" % number))
                seen[key] = number

        async def read():
            while not writing.done():
                key = choices.choice(keys)
                before = seen[key]
                (value,) = await values(side, [key])
                assert int(value) >= before
                seen[key] = max(seen[key], int(value))

        writing = asyncio.gather(write())
        await asyncio.gather(writing, read(), read())

    run(scenario, in_worker)


def test_leader_serves_what_a_follower_has_damaged(run, monkeypatch):
    async def scenario(side):
        find = CatalogReader.find

        def find_damage(reader, *args, **kwargs):
            if reader is not side.leader.reader:
                raise CorruptRecord("a bit has flipped")
            return find(reader, *args, **kwargs)

        monkeypatch.setattr(CatalogReader, "find", find_damage)
        assert await values(side, KEYS) == [b"0"] * len(KEYS)

    run(scenario)


def test_leader_serves_the_share_of_a_hung_follower(run, set_timeouts):
    async def scenario(side):
        hung = next(each for each in side.group.keeper.stores if each is not side.leader)
        side.cache.holds = lambda _name, path: path == hung.path
        lookups = asyncio.gather(values(side, KEYS))
        await until(lambda: side.cache.held)
        set_timeouts(stall_s=0.2)
        assert await lookups == [[b"0"] * len(KEYS)]
        assert hung.path not in await keys_by_file(side, KEYS)

    run(scenario)


@pytest.mark.parametrize("names", [("cat-0", "d1", "d2"), ("cat-0", "cat-1", "d2")])
def test_no_hard_disk_shares_the_reads_of_a_catalog_drive(run, names):
    async def scenario(side):
        used = {path.parent.name for path in await keys_by_file(side, KEYS)}
        assert used == {name for name in names if name.startswith("cat-")}

    run(scenario, names=names)


def test_ranges_move_only_when_the_load_has_moved():
    shares, choices = key_shares.KeyShares(), random.Random(1)

    def bounds_after(prefix, count):
        for _ in range(count):
            shares.note(BUCKET.bucket_id, prefix + hashed(choices.randrange(10**9)))
        return shares.bounds[BUCKET.bucket_id]

    assert bounds_after(b"a/", 2_000) == bounds_after(b"a/", 2_000)
    assert {bound[:2] for bound in bounds_after(b"b/", 500)} == {b"b/"}
