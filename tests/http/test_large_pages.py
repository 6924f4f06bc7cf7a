"""The page size of the catalog files of an assembled node on hard disks."""

from __future__ import annotations

import asyncio
from contextlib import closing

import anyio
import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.cluster.feature_level import NEW_CLUSTER_KEY, FeatureGate
from objstore.integrity.store_check import check_store
from objstore.metadata.sqlite import file
from objstore.model.features import LARGE_PAGES
from objstore.sqlite.opening import PAGE_BYTES
from tests.http.conftest import open_web

BODIES = {f"/box/{number}": b"%d " % number * 1_000 for number in range(40)}


@pytest.fixture
def hard_disks(monkeypatch):
    """The directories that the kernel reports as hard disks."""
    directories = set()
    monkeypatch.setattr(file, "is_on_hard_disks", directories.__contains__)
    monkeypatch.setattr(file, "HARD_DISK_BYTES_MIN", 0)
    return directories


def has_large_pages(directory):
    with closing(file.open_catalog_reader(directory / file.CATALOG_FILE_NAME)) as reader:
        return reader.pragma("page_size") > PAGE_BYTES


async def level_after_start(*directories):
    async with open_web(*directories) as web:
        return await FeatureGate(web.node.control).level()


@pytest.mark.parametrize("count", [1, 3])
def test_new_store_on_hard_disks_has_large_pages_and_can_be_restored(tmp_path, hard_disks, count):
    directories, targets = ([tmp_path / f"{name}{n}" for n in range(count)] for name in "dr")
    hard_disks.update(directories[:2])

    async def write():
        assert await level_after_start(*directories) == LARGE_PAGES.level
        async with open_web(*directories) as web:
            await web.ask("PUT", "/box")
            await asyncio.gather(*(web.ask("PUT", key, body=body) for key, body in BODIES.items()))
            await asyncio.gather(*(web.ask("DELETE", key) for key in list(BODIES)[10:]))

    async def read():
        async with open_web(*targets) as web:
            for key in list(BODIES)[:10]:
                assert (await web.ask("GET", key)).body == BODIES[key]

    anyio.run(write)
    assert list(map(has_large_pages, directories)) == [True, True, False][:count]
    backup = create_backup(directories, Request(tmp_path / "backup"))
    restore_backup(backup.folder, targets, as_new=True)
    assert check_store(targets).is_whole
    anyio.run(read)


def test_existing_files_keep_their_pages_and_the_level(tmp_path, hard_disks):
    before = anyio.run(level_after_start, tmp_path)
    hard_disks.add(tmp_path)
    assert anyio.run(level_after_start, tmp_path) == before < LARGE_PAGES.level
    assert not has_large_pages(tmp_path)


def test_upgraded_store_uses_large_pages_only_after_it_is_finalized(tmp_path, hard_disks):
    directories = [tmp_path / str(number) for number in range(5)]
    hard_disks.update(directories[3:])

    async def story():
        async with open_web(*directories[:3]) as web:
            await web.node.control.delete(NEW_CLUSTER_KEY)
        async with open_web(*directories[:4]) as web:
            finalized = await FeatureGate(web.node.control).finalize()
            assert finalized.previous < LARGE_PAGES.level
        await level_after_start(*directories)

    anyio.run(story)
    assert list(map(has_large_pages, directories)) == [False] * 4 + [True]
