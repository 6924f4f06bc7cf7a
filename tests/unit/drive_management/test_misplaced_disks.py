"""Disks that are dead, unmounted, copied or in the wrong place, on a standalone server. A renamed directory is a moved disk."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from pathlib import Path

import pytest

from objstore.config.settings import build_settings
from objstore.config.validation import check
from objstore.drive_management.monitoring import failure_monitor as monitor
from objstore.integrity.store_reader import read_layout
from objstore.model.startup import StartupError
from objstore.server.root_key_manager import RootKeyManager
from tests.kit.machines.files import fingerprint, swap
from tests.kit.waiting import until
from tests.unit.drive_management.monitoring.test_failure_monitor import open_node

pytestmark = pytest.mark.usefixtures("tiny_layout")


@pytest.fixture(autouse=True)
def quick(set_timeouts):
    set_timeouts(drive_poll_s=0.05)


async def create(base):
    """Create a store with one object, and return its drive IDs."""
    async with open_node(base) as node:
        await node.open_bucket()
        return ids(node)


def ids(node):
    return {each.drive_id for each in node.sites.listed}


@pytest.mark.parametrize("is_copy", [False, True], ids=["another store", "a copy"])
def test_stray_disk_stays_untouched_and_the_right_one_returns_with_its_catalog(tmp_path, is_copy):
    first, stray = tmp_path / "a" / "d0", tmp_path / "b" / "d0"

    async def scenario():
        drives = await create(first.parent)
        if is_copy:
            shutil.copytree(first.with_name("d1"), stray)
        else:
            await create(stray.parent)
        swap(first, stray)
        before = fingerprint(first)
        async with open_node(first.parent) as node:
            cause = node.sites.offline[str(first)]
            assert ("the copy" if is_copy else "different store") in cause
            await node.put(b"k", b"2")
            assert (
                read_layout([each.directory for each in node.sites.listed]).records.keys() == drives
            )
            assert is_copy or fingerprint(first) == before
            swap(first, stray)
            await until(node.is_whole)
            assert (ids(node), await node.found(b"k")) == (drives, b"2")

    asyncio.run(scenario())


def test_stray_disk_at_a_new_path_is_refused(tmp_path):
    async def scenario():
        await create(tmp_path / "a")
        await create(tmp_path / "b")
        (tmp_path / "b" / "d0").rename(tmp_path / "a" / "d3")
        with pytest.raises(StartupError, match=r"d3 cannot be used: .* different store"):
            async with open_node(tmp_path / "a", count=4):
                pass

    asyncio.run(scenario())


def test_bare_mount_point_stays_empty_over_restarts_after_the_drives_were_reordered(tmp_path):
    async def scenario():
        await create(tmp_path)
        (tmp_path / "d1").rename(tmp_path / "unmounted")
        (tmp_path / "d0").rename(tmp_path / "d1")
        (tmp_path / "d0").mkdir()
        for _ in range(2):
            async with open_node(tmp_path) as node:
                assert list(node.sites.offline) == [str(tmp_path / "d0")]
            assert not os.listdir(tmp_path / "d0")

    asyncio.run(scenario())


def test_running_server_follows_swapped_disks_and_formats_only_a_new_filesystem(
    tmp_path, monkeypatch
):
    one, other, mounts = tmp_path / "d0", tmp_path / "d1", set()
    monkeypatch.setattr(monitor, "is_filesystem", mounts.__contains__)

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            drives, moved = ids(node), node.sites.listed[0]
            one.rename(tmp_path / "in hand")
            await until(lambda: moved.drive is None and node.is_led())
            other.rename(one)
            (tmp_path / "in hand").rename(other)
            await until(lambda: moved.directory == other and node.is_whole())
            assert ids(node) == drives

            other.rename(tmp_path / "dead")
            other.mkdir()
            await until(lambda: moved.drive is None)
            await node.put(b"k", b"2")
            assert not os.listdir(other)
            mounts.add(other)
            await until(node.is_whole)
            assert (len(ids(node) - drives), await node.found(b"k")) == (1, b"2")

    asyncio.run(scenario())


def test_no_key_file_stays_on_the_mount_point_of_a_drive_that_leaves_while_it_returns(
    tmp_path, monkeypatch
):
    directory, disk = tmp_path / "d1", tmp_path / "in hand"
    add_directory, handled = RootKeyManager.add_directory, []

    async def unmount_first(manager, returned):
        returned.rename(disk)
        returned.mkdir()
        await add_directory(manager, returned)
        handled.append(returned)

    monkeypatch.setattr(RootKeyManager, "add_directory", unmount_first)

    async def scenario():
        async with open_node(tmp_path) as node:
            await node.open_bucket()
            directory.rename(disk)
            await until(lambda: node.sites.listed[1].drive is None)
            disk.rename(directory)
            await until(lambda: handled == [directory])
            assert not os.listdir(directory)

    asyncio.run(scenario())


def test_settings_with_a_dead_drive_are_valid(tmp_path, monkeypatch):
    sound = os.stat

    def stat(path, **options):
        if Path(path).is_relative_to(tmp_path / "dead"):
            raise OSError(errno.EIO, "Input/output error")
        return sound(path, **options)

    monkeypatch.setattr(os, "stat", stat)
    check(build_settings({"dirs": (tmp_path / "dead", tmp_path / "d1"), "reserve_bytes": 1}))
