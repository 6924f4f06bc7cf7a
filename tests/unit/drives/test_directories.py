"""Directories as a start opens them: formatted once, recognised for ever, and never guessed about."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import shutil
from collections.abc import Mapping
from contextlib import asynccontextmanager

import msgspec
import pytest

from objstore.clock import SystemClock
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import LEVEL_KEY
from objstore.cluster.nodes import list_nodes
from objstore.drives.directories import DataDirectories
from objstore.drives.discovery import discover_directories
from objstore.drives.startup_plan import Action, decide
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.startup import StartupError
from objstore.replication.data_rings import open_rings
from objstore.storage.layout import BOOTSTRAP_NAME, NODE_NAME, QUARANTINE_NAME, read_identity
from objstore.storage.node_mark import read_node, write_node
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.posix_drive import DriveSettings
from objstore.storage.store_mark import read_mark
from objstore.storage.system import SYSTEM

SETTINGS = DriveSettings(threads=1, reserve_bytes=0)


@asynccontextmanager
async def opened(*directories):
    """The sites of a store with its catalogue in one directory, as a node opens them; of the catalogue only the name."""
    sites = DataDirectories.find(directories, SystemClock(), SETTINGS, SYSTEM)
    try:
        sites.open()
        home = sites.sites[0].directory
        async with SqliteControlStore.open(home / CONTROL_FILE_NAME) as control:
            await sites.settle(control)
            (home / CATALOG_FILE_NAME).write_bytes(b"content")
            await open_rings(control, sites.drives)
            sites.end_founding()
            yield sites, control
        sites.record_clean_shutdown()
    finally:
        sites.close()


def start(*directories) -> Mapping[str, tuple[str, str, str]]:
    """Open and close; return drive, slot and what is wrong, by name of the directory."""

    async def story():
        async with opened(*directories) as (sites, _):
            return {
                site.directory.name: (site.drive_id, site.slot, site.cause) for site in sites.sites
            }

    return asyncio.run(story())


def rebuilt(*directories):
    """Open and close; return the slots that are to be filled."""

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


def test_a_second_start_finds_what_the_first_one_made(pair):
    """An id that changed would lose every shard. Order and place do not matter: the identity lies inside."""
    a, b = pair
    before = start(a, b)
    assert len({drive for drive, _, _ in before.values()}) == 2
    assert start(b, a) == before
    moved = b.rename(b.with_name("moved"))
    assert start(a, moved)["moved"] == before["b"]


def test_a_node_gets_its_name_once(pair):
    """Other nodes know it by that. Directories of a version that gave none, and one that came from another node, get it, too."""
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
    for directory in pair:  # as they come out of a backup
        (directory / NODE_NAME).unlink()
    assert asyncio.run(story()) == {name}


def test_a_store_of_a_newer_level_is_refused(pair):
    """It may hold what this program would read wrongly."""

    async def story():
        async with opened(*pair) as (_, control):
            assert (await control.get(LEVEL_KEY)).value == b"1"
            await control.put(LEVEL_KEY, b"99")

    asyncio.run(story())
    with pytest.raises(StartupError, match="newer version"):
        start(*pair)


def test_a_drive_of_another_node_is_not_missed_here(pair):
    """Every machine has a /mnt/b. Taken for the lost one of the other, a new directory would wait for its mount for ever."""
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


def test_a_directory_that_lost_its_drive_stays_as_it_is(pair):
    """An empty directory is far more often a missing mount than a new drive: everything else goes on."""
    a, b = pair
    before = start(a, b)
    b.rename(b.with_name("unmounted"))
    assert "mounted" in start(a, b)["b"][2]
    b.mkdir()

    async def story():
        async with opened(a, b) as (sites, _):
            assert isinstance(sites.drives[before["b"][1]], OfflineDrive)
            assert list(sites.away) == [str(b)]

    asyncio.run(story())
    assert list(b.iterdir()) == []


@pytest.mark.parametrize("how", ["emptied", "elsewhere"])
def test_a_new_drive_takes_the_slot_of_the_old_one(pair, how):
    """What the dead one held is copied to it; a new life is never taken for the old one (trap T2)."""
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


def test_an_older_copy_of_a_drive_becomes_a_new_one(pair, tmp_path):
    """Its shards are looked through: it does not know which ones it lacks."""
    a, b = pair
    backup = shutil.copytree(b, tmp_path / "backup")
    drive, slot, _ = start(a, b)["b"]
    shutil.rmtree(b)
    shutil.copytree(backup, b)
    assert rebuilt(a, b) == [slot]
    assert start(a, b)["b"][0] != drive


def test_an_older_copy_of_the_catalogue_is_started_only_alone(pair, tmp_path):
    """Beside a directory that knows better it is refused; who starts it alone has been told what that costs."""
    a, b = pair
    backup = shutil.copytree(a, tmp_path / "backup")
    start(a, b)
    shutil.rmtree(a)
    shutil.copytree(backup, a)
    with pytest.raises(StartupError, match="outdated copy of the catalog"):
        start(a, b)
    start(a)
    start(a, b)


def test_a_copy_of_the_whole_store_is_a_store(pair, tmp_path):
    """Started elsewhere it has everything, and the original goes on."""
    before = start(*pair)
    copies = [shutil.copytree(path, tmp_path / "copy" / path.name) for path in pair]
    assert start(*copies) == before
    assert start(*pair) == before


def test_a_neighbour_that_knows_an_empty_directory_keeps_it_from_becoming_a_store(pair):
    """All that is mounted of a store was not named: a new one in its place would hide it."""
    b = pair[1]
    shutil.rmtree(b)
    with pytest.raises(StartupError, match="has a drive at this path"):
        start(b)
    assert not b.exists()


def test_a_first_start_that_was_cut_off_is_finished(tmp_path):
    """Formatted, and nothing more: nothing can be lost. Afterwards the same directory alone is a part of a store."""
    a, b = tmp_path / "a", tmp_path / "b"
    sites = DataDirectories.find([a, b], SystemClock(), SETTINGS, SYSTEM)
    sites.open()
    sites.close()
    assert start(a, b)["b"][0] == read_identity(b).drive_id
    assert not (b / BOOTSTRAP_NAME).exists()
    with pytest.raises(StartupError, match="catalog is in another directory"):
        start(b)


def test_foreign_content_is_never_touched(pair, tmp_path):
    """A wrong path on the command line must not cost anybody's files."""
    foreign = tmp_path / "home"
    foreign.mkdir()
    (foreign / "thesis.txt").write_text("years of work")
    for others in ([], pair):
        with pytest.raises(StartupError, match=r"thesis\.txt"):
            start(*others, foreign)
    assert [path.name for path in foreign.iterdir()] == ["thesis.txt"]


def test_a_directory_that_cannot_be_made_is_refused(tmp_path):
    """A file stands where the directory should be."""
    (tmp_path / "file").write_text("")
    with pytest.raises(StartupError, match="cannot be"):
        start(tmp_path / "file" / "data")


def test_a_drive_that_another_node_serves_is_left_alone(pair):
    """Both would write to it."""

    async def story():
        async with opened(*pair):
            sites = DataDirectories.find(pair, SystemClock(), SETTINGS, SYSTEM)
            sites.open()
            return [site.cause for site in sites.sites]

    assert all("another process" in cause for cause in asyncio.run(story()))


def test_a_renewed_drive_keeps_its_shards_and_nothing_of_its_catalogue(pair):
    """A damaged catalogue must never be taken for the state again, not even after a crash in the middle."""
    a, b = pair

    async def story():
        async with opened(a, b) as (sites, _):
            site = sites.sites[1]
            old = site.drive_id
            shard = b / "shards" / "00" / "a-shard"
            for path in (b / CATALOG_FILE_NAME, b / CONTROL_FILE_NAME, shard):
                path.write_bytes(b"content")
            site.is_damaged = True
            sites.take_out(site, "damaged")
            sites.reinitialize(site)
            assert site.drive is not None
            assert not site.is_damaged
            assert read_identity(b).drive_id == site.drive_id != old
            assert shard.read_bytes() == b"content"
            assert sorted(path.name for path in (b / QUARANTINE_NAME).iterdir()) == [
                f"{old}-{CATALOG_FILE_NAME}",
                f"{old}-{CONTROL_FILE_NAME}",
            ]
            return site.slot

    slot = asyncio.run(story())
    assert start(a, b)["b"][1] == slot


def test_a_filesystem_that_failed_is_doubted_until_it_is_renewed(pair):
    """It may have lost the last of what it confirmed; a restart in between changes nothing about that."""

    async def suspect():
        async with opened(*pair) as (sites, control):
            sites.sites[1].is_suspect = True
            await sites.record(control, sites.sites[1])

    async def reinitialize():
        async with opened(*pair) as (sites, control):
            site = sites.sites[1]
            assert [site.is_suspect for site in sites.sites] == [False, True]
            (site.directory / CATALOG_FILE_NAME).write_bytes(b"content")
            sites.take_out(site, "its filesystem failed")
            sites.reinitialize(site)
            await sites.record(control, site)
            assert not site.is_suspect
            # Nobody would look at it.
            assert list((site.directory / QUARANTINE_NAME).iterdir()) == []

    asyncio.run(suspect())
    asyncio.run(reinitialize())
    assert start(*pair)["b"][2] == ""


def test_every_run_is_signed_and_signed_off(pair):
    """That is what tells an older copy of a drive from the drive."""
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


def test_a_first_start_says_why_a_directory_cannot_be_used(tmp_path, monkeypatch):
    """A filesystem without locks, say: a person reads it at the first start."""

    def refuse(*_):
        raise OSError(errno.ENOLCK, "no locks available")

    monkeypatch.setattr(fcntl, "flock", refuse)
    with pytest.raises(StartupError, match="cannot be used: .* does not support file locks"):
        start(tmp_path / "a")
