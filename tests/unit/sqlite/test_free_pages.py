"""Space reclamation: free pages are returned to the filesystem, and live data is never touched."""

from __future__ import annotations

import os
import random
from contextlib import closing

import apsw
import pytest

from objstore.model.limits import MIB
from objstore.operating_system import machine
from objstore.sqlite.free_pages import RECLAIM_BYTES_MIN, STEP_TRUNKS_MIN, FreePages
from objstore.sqlite.opening import open_reader, open_writer

ROW_BYTES = 10_000


@pytest.fixture
def path(tmp_path):
    return tmp_path / "a.sqlite"


@pytest.fixture
def connection(path):
    with closing(open_writer(path, application_id=1, cache_kib=1024)) as connection:
        connection.execute("PRAGMA synchronous=OFF")  # durability is not under test
        connection.execute("CREATE TABLE bodies (id INTEGER PRIMARY KEY, data BLOB)")
        yield connection


@pytest.fixture
def scribbled(monkeypatch):
    """Overwrite reclaimed pages with garbage, so that any later read of them by SQLite fails the test."""
    runs = []

    def scribble(descriptor, offset, size_bytes):
        runs.append(size_bytes)
        os.pwrite(descriptor, b"\xa5" * size_bytes, offset)
        return True

    monkeypatch.setattr(machine, "give_back", scribble)
    return runs


def no_writes():
    return False


def write(connection, bodies):
    with connection:
        connection.executemany("INSERT OR REPLACE INTO bodies VALUES (?, ?)", bodies.items())


def checkpoint(connection):
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_RESTART)


def bodies_of(count, seed=1):
    rng = random.Random(seed)
    return {number: rng.randbytes(ROW_BYTES) for number in range(count)}


def blocks_bytes(path):
    return path.stat().st_blocks * 512


def test_reclaim_after_delete_frees_filesystem_blocks(path, connection):
    """Only the pages that SQLite will allocate next keep their blocks."""
    pages = FreePages(connection, path)
    bodies = bodies_of(2_000)
    write(connection, bodies)
    checkpoint(connection)
    full_bytes = blocks_bytes(path)
    connection.execute("DELETE FROM bodies WHERE id >= 100")
    checkpoint(connection)
    pages.reclaim(no_writes)
    assert blocks_bytes(path) < full_bytes - 1_900 * ROW_BYTES + 5 * MIB
    assert pages.reclaimable_bytes <= 4 * MIB + RECLAIM_BYTES_MIN
    assert dict(connection.execute("SELECT * FROM bodies")) == dict(list(bodies.items())[:100])


def test_reclaiming_free_pages_between_random_writes_leaves_all_rows_intact(
    path, connection, scribbled
):
    """All rows stay readable for a concurrent reader, and the integrity check passes."""
    rng = random.Random(5)
    pages, expected = FreePages(connection, path), {}
    with closing(open_reader(path, cache_kib=64)) as reader:
        for step in range(12):
            rows = {rng.randrange(1_500): rng.randbytes(rng.choice((50, ROW_BYTES)))}
            rows |= bodies_of(rng.randrange(1_000), step)
            write(connection, rows)
            expected |= rows
            first = rng.randrange(1_000)
            connection.execute("DELETE FROM bodies WHERE id BETWEEN ? AND ?", (first, first + 900))
            expected = {n: body for n, body in expected.items() if not first <= n <= first + 900}
            checkpoint(connection)
            pages.reclaim(lambda: rng.random() < 0.3)
            assert dict(reader.execute("SELECT * FROM bodies")) == expected
    assert connection.pragma("integrity_check") == "ok"
    assert len(scribbled) > 12


def test_reclaiming_free_pages_pauses_for_writes_but_makes_progress_on_every_call(
    path, connection, scribbled
):
    """Each turn frees some space, however busy the store is."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(4_000))
    connection.execute("DELETE FROM bodies")
    checkpoint(connection)
    turns = []
    while pages.is_due:
        before = len(scribbled)
        pages.reclaim(lambda: True)
        turns.append(len(scribbled) - before)
    assert len(turns) > 2
    assert all(turns[:2])


def fill_with_zeros(connection, numbers):
    with connection:
        connection.executemany("INSERT INTO bodies VALUES (?, zeroblob(1 << 20))", zip(numbers))


def test_step_reads_a_bounded_part_of_the_freelist_while_writes_continue(
    path, connection, monkeypatch
):
    """Rows are also deleted during the scan, and their pages are returned by the next one."""
    pages, reads, read = FreePages(connection, path), [], os.pread
    fill_with_zeros(connection, range(160))
    connection.execute("DELETE FROM bodies WHERE id >= 20")
    assert not pages.has_backlog(), "the pages are still in the WAL"
    checkpoint(connection)
    assert pages.has_backlog()
    monkeypatch.setattr(os, "pread", lambda *arguments: reads.append(1) or read(*arguments))
    for step in range(14):
        connection.execute("DELETE FROM bodies WHERE id IN (?1, ?1 + 1)", (2 * step,))
        write(connection, {1_000 + step: bytes(ROW_BYTES)})
        checkpoint(connection)
        reads.clear()
        pages.reclaim(lambda: True)
        assert len(reads) <= STEP_TRUNKS_MIN + 4
    assert not pages.has_backlog()
    assert blocks_bytes(path) < 6 * MIB


@pytest.mark.parametrize("kept", [0, 10, 25, 40])
def test_scan_does_not_resume_at_a_trunk_page_that_was_reused(path, connection, scribbled, kept):
    """Between two steps, one transaction takes the whole freelist and builds another from the same pages."""
    pages = FreePages(connection, path)
    fill_with_zeros(connection, range(50))
    connection.execute("DELETE FROM bodies")
    checkpoint(connection)
    pages.reclaim(lambda: True)
    assert pages.is_due
    with connection:
        fill_with_zeros(connection, range(90))
        connection.execute("DELETE FROM bodies WHERE id < ?", (50 - kept,))
        connection.execute("DELETE FROM bodies WHERE id >= 50")
    checkpoint(connection)
    while pages.is_due:
        pages.reclaim(lambda: True)
    with closing(open_reader(path, cache_kib=64)) as reader:
        assert reader.pragma("integrity_check") == "ok"
        assert (
            reader.execute("SELECT count(*) FROM bodies WHERE data=zeroblob(1 << 20)").get == kept
        )


def test_free_pages_are_not_reclaimed_until_the_wal_is_checkpointed(path, connection, scribbled):
    """The freelist in the database file is outdated."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(2_000))
    connection.execute("DELETE FROM bodies WHERE id < 1000")
    pages.reclaim(no_writes)
    assert scribbled == []


def test_reclaim_without_hole_punching_reports_reclaimable_bytes_and_does_not_retry(
    path, connection, monkeypatch
):
    """Small objects can still use the space."""
    tries = []
    monkeypatch.setattr(machine, "give_back", lambda *_: bool(tries.append(1)))
    pages = FreePages(connection, path)
    write(connection, bodies_of(2_000))
    connection.execute("DELETE FROM bodies")
    checkpoint(connection)
    for _ in range(3):
        pages.reclaim(no_writes)
    assert len(tries) == 1
    assert not pages.is_due
    assert pages.reclaimable_bytes > 1_900 * ROW_BYTES


def test_reclaim_with_corrupt_freelist_stops(path, connection, scribbled):
    """One wrong page would destroy data."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(3_000))
    connection.execute("DELETE FROM bodies WHERE id < 2900")
    checkpoint(connection)
    with path.open("rb") as file:
        file.seek(32)
        trunk = int.from_bytes(file.read(4))
        file.seek((trunk - 1) * 4096)
        second = int.from_bytes(file.read(4))
    descriptor = pages._descriptor
    os.pwrite(descriptor, (1).to_bytes(4), (second - 1) * 4096 + 8)  # page 1, which is never free
    pages.reclaim(no_writes)
    assert scribbled == []
