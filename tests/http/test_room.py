"""The room for new objects and the notice of full drives, on filesystems whose figures the test sets."""

from __future__ import annotations

import asyncio
import os

import pytest

from objstore.drive_management.inventory import DriveInventory
from objstore.drive_management.monitoring import space_meter
from objstore.jobs.cleanup.gc import TrashPurger
from objstore.model.limits import MIB
from objstore.operating_system.free_space import Space
from objstore.storage import free_space_reserve as headroom
from tests.http.test_space_on_disk import parts_of
from tests.kit.clients.browser import Browser
from tests.kit.waiting import until

SIZE = 200 * MIB
RESERVE = headroom.default_reserve_bytes(SIZE)


class Store:
    """Four drives with 2+2 coding, whose trash stays until the test purges it."""

    def __init__(self, web, folder, figures):
        self.web, self.folder, self.figures = web, folder, figures
        self.browser = Browser(web)

    async def get(self, path):
        return (await self.browser.api("GET", path))[1]

    async def set_free(self, spare_bytes, free_files=1000):
        self.figures.append(Space(SIZE, RESERVE + spare_bytes, 1000, free_files))
        await until(
            lambda: self.get("cluster"),
            accept=lambda got: {d["free_bytes"] for d in got["drives"]} == {RESERVE + spare_bytes},
        )

    def add_trash(self, *numbers, size=8 * MIB):
        for number in numbers:
            folder = self.folder / f"d{number}/trash/dated/{self.web.clock.now() - 1}"
            folder.mkdir(parents=True, exist_ok=True)
            (folder / os.urandom(8).hex()).write_bytes(os.urandom(size))

    async def room(self):
        return (await self.get("capacity"))["breakdown"]["available_bytes"]

    async def full_count(self):
        return sum(one["is_full"] for one in (await self.get("cluster"))["drives"])


@pytest.fixture
def story(run, tmp_path, monkeypatch):
    figures = [Space(SIZE, SIZE)]
    monkeypatch.setattr(headroom, "space_of", lambda _: figures[-1])
    monkeypatch.setattr(TrashPurger, "wait_for_work", lambda _: asyncio.Event().wait())

    async def prepared(web, play):
        store = Store(web, tmp_path, figures)
        await store.browser.sign_in()
        await play(store)

    return lambda play: run(lambda web: prepared(web, play), directories=4)


def test_trash_makes_room_only_on_its_own_drive(story):
    @story
    async def _(store):
        await store.set_free(0)
        store.add_trash(3)
        assert await store.room() == 0
        store.add_trash(0, 1, 2)
        assert await store.room() == pytest.approx(16 * MIB, abs=MIB)


def test_trash_that_was_purged_after_the_measurement_makes_no_room(story, monkeypatch):
    monkeypatch.setattr(space_meter, "_SMALL_S", 0)  # As in a large store, requests start no walk.

    @story
    async def _(store):
        store.add_trash(0, 1, 2, 3)
        await store.set_free(0)
        await until(store.room, accept=lambda room: room > 15 * MIB)
        for drive in parts_of(store.web)[0]:
            await drive.purge_trash(store.web.clock.now())
        assert await store.room() == 0


def test_the_room_does_not_wait_for_the_next_poll_of_the_drives(story):
    @story
    async def _(store):
        await store.set_free(0)
        store.figures.append(Space(SIZE, RESERVE + 100 * MIB))
        assert await store.room() == 50 * MIB  # The four drives share a filesystem.


def test_drives_without_inodes_have_no_room(story):
    @story
    async def _(store):
        await store.set_free(100 * MIB, free_files=1)
        assert await store.room() == 0


def test_a_drive_is_not_full_while_a_write_can_purge_its_trash(story):
    @story
    async def _(store):
        store.add_trash(0, 1, 2, 3, size=MIB)
        await store.set_free(MIB)
        assert (await store.full_count(), (await store.get("health"))["health"]) == (4, "failing")
        store.add_trash(0, 1, 2, 3)
        await store.set_free(2 * MIB)
        assert (await store.full_count(), (await store.get("health"))["health"]) == (0, "healthy")
        await store.set_free(-MIB)  # The catalog rejects uploads.
        assert await store.full_count() == 4


def test_there_is_no_room_while_catalog_drives_reject_uploads(story, monkeypatch):
    monkeypatch.setattr(DriveInventory, "is_catalog_full", lambda _: True)

    @story
    async def _(store):
        await store.set_free(100 * MIB)
        assert await store.room() == 0
