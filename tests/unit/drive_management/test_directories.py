"""Opening data directories at startup: formatting, recognition, replacement and stale copies."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import shutil
from collections.abc import Mapping
from contextlib import asynccontextmanager

import msgspec
import pytest

from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import LEVEL_KEY
from objstore.cluster.nodes import list_nodes
from objstore.drive_management.directories import DataDirectories
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import Action, decide
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.errors import DriveUnavailable
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.replication.data_rings import open_rings
from objstore.storage.layout import BOOTSTRAP_NAME, NODE_NAME, QUARANTINE_NAME, read_identity
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings
from objstore.storage.store_mark import read_mark
from objstore.storage.system_calls import SYSTEM

pytestmark = pytest.mark.usefixtures("tiny_layout")

SETTINGS = DriveSettings(threads=1, reserve_bytes=0)


@asynccontextmanager
async def opened(*directories):
    """Open the directories of an unreplicated store as a node does, with a placeholder for the catalog file."""
    sites = DataDirectories.find(directories, SystemClock(), SETTINGS, SYSTEM)
    try:
        sites.open()
        home = sites.listed[0].directory
        async with SqliteControlStore.open(home / CONTROL_FILE_NAME) as control:
            await sites.register(control)
            (home / CATALOG_FILE_NAME).write_bytes(b"content")
            await open_rings(control, sites.drives)
            sites.finish_bootstrap()
            yield sites, control
        sites.record_clean_shutdown()
    finally:
        sites.close()


def start(*directories) -> Mapping[str, tuple[str, str, str]]:
    """Start and stop the store. Return the drive ID, slot and error of each directory by name."""

    async def story():
        async with opened(*directories) as (sites, _):
            return {
                data_dir.directory.name: (data_dir.drive_id, data_dir.slot, data_dir.cause)
                for data_dir in sites.listed
            }

    return asyncio.run(story())


def rebuilt(*directories):
    """Start and stop the store. Return the slots that are marked for rebuild."""

    async def story():
        async with opened(*directories) as (_, control):
            return [item.key.removeprefix("rebuild/") for item in await control.list("rebuild/")]

    return asyncio.run(story())


@pytest.fixture
def pair(tmp_path):
    """Two directories of a store that was started once."""
    directories = tmp_path / "a", tmp_path / "b"
    start(*directories)
    return directories


def test_restart_recognizes_drives_in_any_order_and_at_any_path(pair):
    """A changed drive ID would lose every shard."""
    a, b = pair
    before = start(a, b)
    assert len({drive for drive, _, _ in before.values()}) == 2
    assert start(b, a) == before
    moved = b.rename(b.with_name("moved"))
    assert start(a, moved)["moved"] == before["b"]


def test_node_id_survives_restarts_and_the_loss_of_node_id_files(pair):
    """Directories from an older release, another node or a backup get the same ID."""
    a, b = pair

    async def story():
        async with opened(a, b) as (sites, control):
            records = await sites.records(control)
            names = {record.node for record in records.values()} | set(await list_nodes(control))
            return {*names, sites.node_id, *(read_node(d, sites.cluster_id) for d in pair)}

    (name,) = asyncio.run(story())
    (b / NODE_NAME).unlink()
    assert asyncio.run(story()) == {name}
    write_node(b, read_identity(b).cluster_id, "another")
    assert asyncio.run(story()) == {name}
    for directory in pair:  # as after a restore from backup
        (directory / NODE_NAME).unlink()
    assert asyncio.run(story()) == {name}


def test_startup_fails_if_the_recorded_feature_level_is_newer_than_this_release(pair):
    """It may hold data that this release would misread."""

    async def story():
        async with opened(*pair) as (_, control):
            assert (await control.get(LEVEL_KEY)).value == b"1"
            await control.put(LEVEL_KEY, b"99")

    asyncio.run(story())
    with pytest.raises(StartupError, match="newer version"):
        start(*pair)


def test_new_directory_is_formatted_although_another_node_has_a_drive_at_that_path(pair):
    """Every machine can have a /mnt/b. A new directory must not wait for the mount of another node's drive."""
    a, b = pair
    new = b.with_name("new")
    elsewhere = DriveRecord("d9", str(new), node="another")

    async def story():
        async with opened(a, b) as (_, control):
            await control.put(DRIVES + "d9", msgspec.json.encode(elsewhere))

    asyncio.run(story())
    b.rename(b.with_name("b2"))
    seen, known = discover_directories([a, new])
    assert "d9" not in known.members
    assert [planned.action for planned in decide(seen, known).places] == [
        Action.OPEN,
        Action.FORMAT,
    ]


def test_empty_directory_at_the_path_of_a_known_drive_stays_offline_and_unformatted(pair):
    """It is far more often a missing mount than a new drive."""
    a, b = pair
    before = start(a, b)
    b.rename(b.with_name("unmounted"))
    assert "mounted" in start(a, b)["b"][2]
    b.mkdir()

    async def story():
        async with opened(a, b) as (sites, _):
            assert isinstance(sites.drives[before["b"][1]], OfflineDrive)
            assert list(sites.offline) == [str(b)]

    asyncio.run(story())
    assert list(b.iterdir()) == []


@pytest.mark.parametrize("how", ["emptied", "elsewhere"])
def test_replacement_drive_gets_a_new_id_and_the_old_drives_place_in_the_ring(pair, how):
    """The slot is rebuilt, and the new incarnation is never mistaken for the old one (trap T2)."""
    a, b = pair
    drive, slot, _ = start(a, b)["b"]
    if how == "emptied":
        for path in b.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    else:
        shutil.rmtree(b)
        b = b.with_name("new")
    assert rebuilt(a, b) == [slot]
    again = start(a, b)[b.name]
    assert again[1:] == (slot, "")
    assert again[0] != drive


def test_stale_copy_of_a_drive_is_reinitialized_and_rebuilt(pair, tmp_path):
    """It is unknown which shards it lacks."""
    a, b = pair
    backup = shutil.copytree(b, tmp_path / "backup")
    drive, slot, _ = start(a, b)["b"]
    shutil.rmtree(b)
    shutil.copytree(backup, b)
    assert rebuilt(a, b) == [slot]
    assert start(a, b)["b"][0] != drive


def test_startup_rejects_an_outdated_catalog_copy_unless_its_directory_is_the_only_one_listed(
    pair, tmp_path
):
    """The error message tells the operator what starting it alone will lose."""
    a, b = pair
    backup = shutil.copytree(a, tmp_path / "backup")
    start(a, b)
    shutil.rmtree(a)
    shutil.copytree(backup, a)
    with pytest.raises(StartupError, match="outdated copy of the catalog"):
        start(a, b)
    start(a)
    start(a, b)


def test_copy_of_all_data_directories_starts_with_the_same_drive_ids(pair, tmp_path):
    """The original keeps working too."""
    before = start(*pair)
    copies = [shutil.copytree(path, tmp_path / "copy" / path.name) for path in pair]
    assert start(*copies) == before
    assert start(*pair) == before


def test_startup_refuses_to_create_a_new_store_at_a_path_that_a_neighboring_drive_records_as_part_of_its_store(
    pair,
):
    """A new store there would hide the existing one."""
    b = pair[1]
    shutil.rmtree(b)
    with pytest.raises(StartupError, match="has a drive at this path"):
        start(b)
    assert not b.exists()


def test_interrupted_bootstrap_is_resumed(tmp_path):
    """No data can be lost yet. After the bootstrap, the same directory alone is rejected."""
    a, b = tmp_path / "a", tmp_path / "b"
    sites = DataDirectories.find([a, b], SystemClock(), SETTINGS, SYSTEM)
    sites.open()
    sites.close()
    assert start(a, b)["b"][0] == read_identity(b).drive_id
    assert not (b / BOOTSTRAP_NAME).exists()
    with pytest.raises(StartupError, match="catalog is in another directory"):
        start(b)


def test_directory_with_unrelated_files_is_rejected_and_left_unchanged(pair, tmp_path):
    """A wrong path on the command line must not destroy files."""
    foreign = tmp_path / "home"
    foreign.mkdir()
    (foreign / "thesis.txt").write_text("years of work")
    for others in ([], pair):
        with pytest.raises(StartupError, match=r"thesis\.txt"):
            start(*others, foreign)
    assert [path.name for path in foreign.iterdir()] == ["thesis.txt"]


def test_directory_below_a_regular_file_is_rejected(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(StartupError, match="cannot be"):
        start(tmp_path / "file" / "data")


def test_drive_locked_by_another_process_stays_offline(pair):
    """Two processes must not write to one drive."""

    async def story():
        async with opened(*pair):
            sites = DataDirectories.find(pair, SystemClock(), SETTINGS, SYSTEM)
            sites.open()
            return [data_dir.cause for data_dir in sites.listed]

    assert all("another process" in cause for cause in asyncio.run(story()))


def test_reinitialized_drive_keeps_shards_and_quarantines_its_databases(pair):
    """A corrupt catalog must never be used again, even after a crash in the middle."""
    a, b = pair

    async def story():
        async with opened(a, b) as (sites, _):
            data_dir = sites.listed[1]
            old = data_dir.drive_id
            shard = b / "shards" / "00" / "a-shard"
            for path in (b / CATALOG_FILE_NAME, b / CONTROL_FILE_NAME, shard):
                path.write_bytes(b"content")
            data_dir.is_damaged = True
            sites.take_offline(data_dir, "damaged")
            sites.reinitialize(data_dir)
            assert data_dir.drive is not None
            assert not data_dir.is_damaged
            assert read_identity(b).drive_id == data_dir.drive_id != old
            assert shard.read_bytes() == b"content"
            assert sorted(path.name for path in (b / QUARANTINE_NAME).iterdir()) == [
                f"{old}-{CATALOG_FILE_NAME}",
                f"{old}-{CONTROL_FILE_NAME}",
            ]
            return data_dir.slot

    slot = asyncio.run(story())
    assert start(a, b)["b"][1] == slot


def test_drive_suspected_of_losing_writes_stays_suspect_across_restarts_until_it_is_reinitialized(
    pair,
):
    """The drive may have lost its last acknowledged writes."""

    async def suspect():
        async with opened(*pair) as (sites, control):
            sites.listed[1].is_suspect = True
            await sites.record(control, sites.listed[1])

    async def reinitialize():
        async with opened(*pair) as (sites, control):
            data_dir = sites.listed[1]
            assert [data_dir.is_suspect for data_dir in sites.listed] == [False, True]
            (data_dir.directory / CATALOG_FILE_NAME).write_bytes(b"content")
            sites.take_offline(data_dir, "its filesystem failed")
            sites.reinitialize(data_dir)
            await sites.record(control, data_dir)
            assert not data_dir.is_suspect
            # A merely suspect catalog is deleted, not quarantined.
            assert list((data_dir.directory / QUARANTINE_NAME).iterdir()) == []

    asyncio.run(suspect())
    asyncio.run(reinitialize())
    assert start(*pair)["b"][2] == ""


def test_drive_records_a_higher_start_counter_and_a_clean_shutdown_after_each_server_run(pair):
    """This distinguishes a drive from a stale copy of it."""
    b = pair[1]
    runs = []
    for _ in range(2):
        start(*pair)
        mark, is_copied = read_mark(b, read_identity(b).drive_id)
        assert mark.is_closed
        assert not is_copied
        assert mark.directories == tuple(map(str, pair))
        runs.append(mark.run)
    assert runs[0] < runs[1]


def test_bootstrap_on_filesystem_without_locks_reports_the_cause(tmp_path, monkeypatch):

    def refuse(*_):
        raise OSError(errno.ENOLCK, "no locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    with pytest.raises(StartupError, match="cannot be used: .* does not support file locks"):
        start(tmp_path / "a")


def test_reopening_leaves_a_directory_offline_if_its_drive_was_swapped(tmp_path):
    async def story():
        async with opened(tmp_path) as (directories, _):
            (data_dir,) = directories.listed
            directories.take_offline(data_dir, "unplugged")
            data_dir.drive_id = "the-unplugged-drive"
            with pytest.raises(DriveUnavailable, match="a different drive"):
                directories.reopen(data_dir)
            assert (data_dir.drive, data_dir.drive_id) == (None, "the-unplugged-drive")

    asyncio.run(story())
