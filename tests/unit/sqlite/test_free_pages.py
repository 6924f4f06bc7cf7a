"""Room that was deleted goes back to the filesystem, and nobody's data goes with it."""

from __future__ import annotations

import os
import random
from contextlib import closing

import apsw
import pytest

from objstore import machine
from objstore.model.limits import MIB
from objstore.sqlite.file import open_reader, open_writer
from objstore.sqlite.free_pages import RECLAIM_BYTES_MIN, FreePages

ROW_BYTES = 10_000


@pytest.fixture
def path(tmp_path):
    return tmp_path / "a.sqlite"


@pytest.fixture
def connection(path):
    with closing(open_writer(path, application_id=1, cache_kib=1024)) as connection:
        connection.execute("PRAGMA synchronous=OFF")  # no power fails here
        connection.execute("CREATE TABLE bodies (id INTEGER PRIMARY KEY, data BLOB)")
        yield connection


@pytest.fixture
def scribbled(monkeypatch):
    """Have what is given back overwritten with rubbish, which SQLite would notice wherever it still reads it."""
    runs = []

    def scribble(descriptor, offset, size_bytes):
        runs.append(size_bytes)
        os.pwrite(descriptor, b"\xa5" * size_bytes, offset)
        return True

    monkeypatch.setattr(machine, "give_back", scribble)
    return runs


def nobody():
    return False


def write(connection, bodies):
    with connection:
        connection.executemany("INSERT OR REPLACE INTO bodies VALUES (?, ?)", bodies.items())


def bring_in(connection):
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_RESTART)


def bodies_of(count, seed=1):
    rng = random.Random(seed)
    return {number: rng.randbytes(ROW_BYTES) for number in range(count)}


def blocks_bytes(path):
    return path.stat().st_blocks * 512


def test_the_filesystem_has_the_room_again(path, connection):
    """All but the few pages that are taken next; the rest of the file is as it was."""
    pages = FreePages(connection, path)
    bodies = bodies_of(2_000)
    write(connection, bodies)
    bring_in(connection)
    full_bytes = blocks_bytes(path)
    connection.execute("DELETE FROM bodies WHERE id >= 100")
    bring_in(connection)
    pages.reclaim(nobody)
    assert blocks_bytes(path) < full_bytes - 1_900 * ROW_BYTES + 5 * MIB
    assert pages.reclaimable_bytes <= 4 * MIB + RECLAIM_BYTES_MIN
    assert dict(connection.execute("SELECT * FROM bodies")) == dict(list(bodies.items())[:100])


def test_only_free_pages_are_touched(path, connection, scribbled):
    """Whatever was written and deleted in between, and while somebody reads: every row and the whole file stay right."""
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
            bring_in(connection)
            pages.reclaim(lambda: rng.random() < 0.3)
            assert dict(reader.execute("SELECT * FROM bodies")) == expected
    assert connection.pragma("integrity_check") == "ok"
    assert len(scribbled) > 12


def test_who_wants_to_write_does_not_wait_for_all_of_it(path, connection, scribbled):
    """It goes on where it was; each turn brings some room, however busy the store is."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(4_000))
    connection.execute("DELETE FROM bodies")
    bring_in(connection)
    turns = []
    while pages.is_due:
        before = len(scribbled)
        pages.reclaim(lambda: True)
        turns.append(len(scribbled) - before)
    assert len(turns) > 5
    assert all(turns[:-1])


def test_what_is_not_in_the_file_yet_is_left_alone(path, connection, scribbled):
    """The file still has the state before: its free pages are not those of now."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(2_000))
    connection.execute("DELETE FROM bodies WHERE id < 1000")
    pages.reclaim(nobody)
    assert scribbled == []


def test_where_a_filesystem_cannot_the_room_is_known(path, connection, monkeypatch):
    """It is there for small objects; nobody tries again before more was deleted."""
    tries = []
    monkeypatch.setattr(machine, "give_back", lambda *_: bool(tries.append(1)))
    pages = FreePages(connection, path)
    write(connection, bodies_of(2_000))
    connection.execute("DELETE FROM bodies")
    bring_in(connection)
    for _ in range(3):
        pages.reclaim(nobody)
    assert len(tries) == 1
    assert not pages.is_due
    assert pages.reclaimable_bytes > 1_900 * ROW_BYTES


def test_a_damaged_list_of_free_pages_ends_it(path, connection, scribbled):
    """A page too much would be somebody's data."""
    pages = FreePages(connection, path)
    write(connection, bodies_of(3_000))
    connection.execute("DELETE FROM bodies WHERE id < 2900")
    bring_in(connection)
    with path.open("rb") as file:
        file.seek(32)
        trunk = int.from_bytes(file.read(4))
        file.seek((trunk - 1) * 4096)
        second = int.from_bytes(file.read(4))
    descriptor = pages._descriptor
    os.pwrite(descriptor, (1).to_bytes(4), (second - 1) * 4096 + 8)  # the first page of all
    pages.reclaim(nobody)
    assert scribbled == []
