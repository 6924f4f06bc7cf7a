"""Listings of shard folders that exceed an RPC frame, over a real connection and with nodes of release 0.2.0."""

from __future__ import annotations

import os

import anyio
import pytest

from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.names import DriveId
from objstore.replication import drive_calls as calls
from objstore.replication.remote_drive import RemoteDrive
from objstore.rpc.method import BulkMethod
from objstore.storage import DriveIdentity, DriveSettings, PosixDrive, format_drive, listings
from tests.kit.fakes.far_node import RemoteNode
from tests.kit.fakes.machine_clock import MachineClock

DRIVE = DriveId("d")
LARGE = sorted(f"{number:0250}" for number in range(6_500))
SMALL = sorted(str(number) for number in range(2_100))


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    root = tmp_path_factory.mktemp("listing") / "d"
    format_drive(root, DriveIdentity("c", DRIVE, Instant(1)))
    for folder, names in (("00", LARGE), ("01", SMALL), ("02", [os.fsdecode(b"\xff")])):
        for name in names:
            (root / "shards" / folder / name).touch()
    return root


@pytest.fixture
def play(directory):
    def play(story):
        async def connected():
            pool = node.pool()
            try:
                await story(RemoteDrive(DRIVE, pool))
            finally:
                await pool.close()

        anyio.run(connected)

    drive = PosixDrive.open(
        directory, cluster_id="c", clock=MachineClock(), settings=DriveSettings()
    )
    with RemoteNode() as node:
        node.drives[DRIVE] = drive
        yield play
    drive.close()


def test_a_large_folder_is_opened_once_for_all_its_pages(play, monkeypatch):
    opened, names_of = [], listings._names
    monkeypatch.setattr(listings, "_names", lambda path: opened.append(path) or names_of(path))

    async def story(drive):
        pages = [await drive.list_page(0)]
        while pages[-1].cursor:
            pages.append(await drive.list_page(0, pages[-1].cursor))
        assert sorted(name for page in pages for name in page.names) == LARGE
        assert len(opened) == 1
        assert (await drive.list_page(2)).names == ("?",)

    play(story)


def test_a_used_or_displaced_cursor_fails_instead_of_leaving_a_gap(play):
    async def story(drive):
        used, displaced = await drive.list_page(0), await drive.list_page(0)
        await drive.list_page(0, used.cursor)
        with pytest.raises(DriveUnavailable, match="expired"):
            await drive.list_page(0, used.cursor)
        for _ in range(listings._OPEN_MAX):
            await drive.list_page(0)
        with pytest.raises(DriveUnavailable, match="expired"):
            await drive.list_page(0, displaced.cursor)

    play(story)


def test_a_node_without_paging_lists_whole_folders_or_fails(play, monkeypatch):
    """The fallback sends the request of an older node, so this covers both directions."""

    async def story(drive):
        unknown = BulkMethod[calls.OfPage, None]("drive.unknown", 5.0)
        monkeypatch.setattr(calls, "LIST_PAGE", unknown)
        page = await drive.list_page(1)
        assert (page.names, page.cursor) == (tuple(SMALL), b"")
        with pytest.raises(DriveUnavailable):
            await drive.list_page(0)

    play(story)
