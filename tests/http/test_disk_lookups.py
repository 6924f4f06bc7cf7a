"""Requests whose catalog pages are not cached, in an assembled node."""

from __future__ import annotations

import asyncio
from collections import Counter

import anyio
import pytest

from objstore.metadata.disk_lookups import LANE_THREADS
from objstore.metadata.sqlite.shared_reader import LookupKind
from objstore.model.drive_roles import is_catalog_drive
from tests.http.conftest import open_web
from tests.kit.catalogues.hashed_keys import hashed
from tests.kit.fakes.cold_cache import ColdCache
from tests.kit.waiting import until
from tests.needs import require

KEYS = [hashed(number).decode() for number in range(150)]


@pytest.fixture
def cache(monkeypatch, set_timeouts):
    require("descriptors")
    set_timeouts(stall_s=20)
    cache = ColdCache(monkeypatch)
    yield cache
    cache.release()


async def fill(web):
    await web.ask("PUT", "/box")
    await asyncio.gather(*(web.ask("PUT", f"/box/{key}", body=key.encode()) for key in KEYS))


async def read(web, keys=KEYS):
    answers = await asyncio.gather(*(web.ask("GET", f"/box/{key}") for key in keys))
    assert [answer.body.decode() for answer in answers] == keys


async def count_listed(web):
    return int((await web.ask("GET", "/box", [("list-type", "2")])).element("KeyCount"))


def is_led_by_catalog_drives(web):
    found = web.node.replica_statistics()
    return sum(n for drive, n in found.leads.items() if is_catalog_drive(drive)) == found.partitions


@pytest.mark.parametrize("count", [1, 2, 4])
def test_requests_overtake_listings_that_wait_for_the_disk(tmp_path, cache, count):
    async def story():
        async with open_web(*(tmp_path / str(n) for n in range(count))) as web:
            await fill(web)
            cache.empty()
            cache.holds = lambda name, _path: name == "scan_current"
            listings = asyncio.gather(*(count_listed(web) for _ in range(4)))
            await until(lambda: cache.held["scan_current"] == LANE_THREADS[LookupKind.LISTING])
            await read(web, KEYS[:10])
            assert not listings.done()
            cache.release()
            assert await listings == [len(KEYS)] * 4

    anyio.run(story)


@pytest.mark.parametrize(("ssds_count", "readers_count"), [(0, 3), (1, 1), (2, 2)])
def test_replicas_on_the_fastest_drives_share_the_lookups(
    tmp_path, cache, ssds_count, readers_count
):
    ssds = tuple(tmp_path / f"ssd{n}" for n in range(ssds_count))
    kind = "ssd" if ssds else "disk"

    async def is_shared(web):
        cache.calls.clear()
        await read(web)
        assert await count_listed(web) == len(KEYS)
        lookups = Counter(path.parent.name for _, path, _ in cache.calls)
        assert all(name.startswith(kind) for name in lookups)
        return len(lookups) == readers_count and min(lookups.values()) > len(KEYS) / 10

    async def story():
        async with open_web(*(tmp_path / f"disk{n}" for n in range(4)), catalog_dirs=ssds) as web:
            await fill(web)
            await until(lambda: not ssds or is_led_by_catalog_drives(web))
            cache.empty()
            await until(lambda: is_shared(web))

    anyio.run(story)
