"""Background WAL checkpoints during commits."""

from __future__ import annotations

import asyncio
import errno
from contextlib import closing

import apsw

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.unreplicated.checkpointer import REMAINDER_PAGES, Checkpointer
from objstore.observability.catalog_stats import CatalogStats
from tests.kit.waiting import until

PAGE_BYTES = 4096


def write(connection, number, pages):
    connection.execute(
        "INSERT OR REPLACE INTO inline VALUES (?,x'',zeroblob(?))", (number, pages * PAGE_BYTES)
    )


def play(path, wal, scenario):
    """Run a scenario with a checkpointer, and return the failures that it reported."""
    failures = []

    async def inside():
        checkpointer = Checkpointer(path, wal, CatalogStats(), on_failure=failures.append)
        try:
            await scenario(checkpointer)
        finally:
            await asyncio.to_thread(checkpointer.close)

    asyncio.run(inside())
    return failures


def test_background_checkpoint_during_writes_leaves_few_wal_pages(path, connection, wal):
    """Commits must not wait 0.1 s for a whole checkpoint, but the WAL must still restart."""

    async def scenario(checkpointer):
        write(connection, 0, 8 * REMAINDER_PAGES)
        checkpointer.start()
        number = 0
        while not checkpointer.is_finished:
            number += 1
            write(connection, number, 1)
            await asyncio.sleep(0.001)
        pages, in_file = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        assert pages == in_file
        assert number > 0
        write(connection, number + 1, 1)
        assert wal.pages_count < REMAINDER_PAGES, "the WAL restarted"

    assert play(path, wal, scenario) == []


def test_background_checkpoint_stops_retrying_while_a_read_transaction_blocks_it(
    path, connection, wal
):
    """Retrying would keep the drive busy for as long as the reader is open."""

    async def scenario(checkpointer):
        with closing(open_catalog_reader(path)) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM inline").fetchall()
            write(connection, 0, 8 * REMAINDER_PAGES)
            checkpointer.start()
            await until(lambda: checkpointer.is_finished)
        assert not checkpointer.is_running
        checkpointer.reset()
        assert not checkpointer.is_finished

    assert play(path, wal, scenario) == []


def test_background_checkpoint_ends_without_error_if_it_cannot_open_the_database(path, wal):
    """Clients may have used all file descriptors, which must not stop the server."""

    async def scenario(checkpointer):
        checkpointer.start()
        await until(lambda: checkpointer.is_finished)

    assert play(path / "nowhere", wal, scenario) == []


def test_drive_error_in_a_background_checkpoint_reaches_the_failure_callback(path, wal):
    """No caller awaits the checkpoint, so the error would otherwise be lost."""

    class Broken:
        system_errno = errno.EIO

        def wal_checkpoint(self, mode):
            raise apsw.IOError("injected")

        def close(self):
            pass

    async def scenario(checkpointer):
        checkpointer._connection = Broken()
        checkpointer.start()
        await until(lambda: not checkpointer.is_running)

    [failure] = play(path, wal, scenario)
    assert isinstance(failure, apsw.IOError)
