"""Checkpoints beside a writer that goes on."""

from __future__ import annotations

import asyncio
import errno
from contextlib import closing

import apsw

from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.unreplicated.checkpointer import REST_PAGES, Checkpointer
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


def test_all_but_a_rest_comes_in_while_somebody_writes(path, connection, wal):
    """Commits must not wait a tenth of a second for megabytes; the WAL must become short all the same."""

    async def scenario(checkpointer):
        write(connection, 0, 8 * REST_PAGES)
        checkpointer.start()
        number = 0
        while not checkpointer.is_at_rest:
            number += 1
            write(connection, number, 1)
            await asyncio.sleep(0.001)
        pages, in_file = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        assert pages == in_file
        assert number > 0
        write(connection, number + 1, 1)
        assert wal.pages_count < REST_PAGES, "it began anew"

    assert play(path, wal, scenario) == []


def test_a_reader_in_the_way_ends_it(path, connection, wal):
    """Trying again and again would keep the drive busy for as long as somebody reads."""

    async def scenario(checkpointer):
        with closing(open_catalog_reader(path)) as reader:
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM inline").fetchall()
            write(connection, 0, 8 * REST_PAGES)
            checkpointer.start()
            await until(lambda: checkpointer.is_at_rest)
        assert not checkpointer.is_running
        checkpointer.start_over()
        assert not checkpointer.is_at_rest

    assert play(path, wal, scenario) == []


def test_without_a_connection_the_writer_has_to_do_it(path, wal):
    """Thousands of clients may have taken all descriptors: no reason to end the server."""

    async def scenario(checkpointer):
        checkpointer.start()
        await until(lambda: checkpointer.is_at_rest)

    assert play(path / "nowhere", wal, scenario) == []


def test_a_drive_that_fails_is_reported(path, wal):
    """Nobody waits for this work, so nobody else would learn of it."""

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
