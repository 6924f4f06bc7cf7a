"""A tree scan returns each row or reports its gap, with pages of every size, whatever the writer does meanwhile."""

from __future__ import annotations

import random
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from objstore.sqlite.direct_page_reads import PageFile
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.page_watch import PageWatch, watched
from objstore.sqlite.tree_scan import FIRST_KEY, LAST_KEY, Gap, TreeScan, Wanted
from tests.needs import require
from tests.tiers import scaled

PAGE_SIZES = [512 << shift for shift in range(8)]
INSERT = "INSERT OR REPLACE INTO t VALUES (?, ?, ?, ?)"


@pytest.fixture
def connection(tmp_path, page_bytes):
    require("descriptors")
    with closing(apsw.Connection(str(tmp_path / "a.sqlite"))) as connection:
        connection.execute(
            f"PRAGMA page_size={page_bytes}; PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; PRAGMA secure_delete=OFF;"
            "CREATE TABLE t (owner, key, number, record, PRIMARY KEY (owner, key)) WITHOUT ROWID"
        ).fetchall()
        connection.set_wal_hook(watched(connection, lambda *_: apsw.SQLITE_OK))
        yield connection


def insert(connection, numbers, count):
    """Some keys and some records exceed their page."""
    page_bytes = connection.pragma("page_size")

    def row():
        key = numbers.randbytes(numbers.choice([4, 40, 40, page_bytes // 3]))
        number = numbers.choice([None, 0, 1, numbers.getrandbits(numbers.randrange(1, 64)), -7])
        size = numbers.randrange(page_bytes * numbers.choice([1, 1, 1, 12]) // 4)
        return numbers.randrange(3), key, number, bytes([numbers.randrange(1, 256)]) * size

    with connection:
        connection.executemany(INSERT, (row() for _ in range(count)))


def steps_of(connection, subtrees_count):
    file = PageFile(PageWatch.begin(connection))
    assert file.attach(connection)
    tree = TreeScan(connection, file, "t", Wanted(lambda *_: True, lambda _: True, lambda row: row))
    yield []
    yield from tree.scan((yield from tree.split([tree.root], subtrees_count)))


def values_of(rows):
    return [tuple(map(row.value, range(4))) for row in rows]


@pytest.mark.parametrize("page_bytes", PAGE_SIZES)
def test_a_scan_returns_the_rows_of_a_query(connection):
    insert(connection, random.Random(1), 400)
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    found = [row for rows in steps_of(connection, 8) for row in values_of(rows)]
    assert sorted(found) == connection.execute("SELECT * FROM t").fetchall()


@pytest.mark.parametrize("page_bytes", [4096])
def test_a_row_whose_overflow_page_is_a_hole_lies_in_a_gap(connection):
    connection.execute(INSERT, (1, b"k" * 1024, 2, b"record"))
    connection.pragma("wal_checkpoint", "TRUNCATE")
    offset = connection.execute("SELECT pgoffset FROM dbstat WHERE pagetype='overflow'").get
    with Path(connection.filename).open("r+b") as file:
        file.seek(offset)
        file.write(bytes(4096))
    assert [step for step in steps_of(connection, 1) if step] == [Gap(FIRST_KEY, LAST_KEY)]


def change(connection, numbers, free_pages):
    """Do one of the things that change the file or its WAL."""
    kind = numbers.choice(["insert", "delete", "delete", "roll back", "checkpoint", "holes"])
    if kind == "insert":
        insert(connection, numbers, 10)
    elif kind == "delete":
        first = numbers.randrange(255)
        span = bytes([first]), bytes([min(255, first + numbers.choice([1, 8, 64]))])
        connection.execute("DELETE FROM t WHERE owner=? AND key>=? AND key<?", (first % 3, *span))
    elif kind == "roll back":
        connection.execute("BEGIN; DELETE FROM t WHERE owner=1")
        connection.cache_flush()
        connection.execute("ROLLBACK")
    elif kind == "checkpoint":
        connection.pragma("wal_checkpoint", numbers.choice(["PASSIVE", "RESTART", "TRUNCATE"]))
    else:
        connection.pragma("wal_checkpoint", "RESTART")
        free_pages.reclaim(lambda: False)
    if numbers.random() < 0.005:
        connection.execute("VACUUM")


@pytest.mark.parametrize("page_bytes", [512, 4096, 16_384])
def test_each_row_is_returned_as_it_was_or_lies_in_a_gap(connection, tmp_path, monkeypatch):
    monkeypatch.setattr("objstore.sqlite.free_pages.RECLAIM_BYTES_MIN", 0)
    monkeypatch.setattr("objstore.sqlite.direct_page_reads._READ_BYTES_MAX", 16_384)
    free_pages, rows_count, gaps_count = FreePages(connection, tmp_path / "a.sqlite"), 0, 0
    for seed in range(scaled(12, 300)):
        numbers, found, gaps = random.Random(seed), set(), []
        insert(connection, numbers, 600 - connection.execute("SELECT count(*) FROM t").get)
        connection.pragma("wal_checkpoint", "RESTART")
        change(connection, numbers, free_pages)
        before = set(connection.execute("SELECT * FROM t"))
        for step in steps_of(connection, numbers.choice([1, 8, 1000])):
            if isinstance(step, Gap):
                gaps.append(step)
            else:
                found.update(values_of(step))
            if numbers.random() < 0.1:
                change(connection, numbers, free_pages)
        assert found <= before, seed
        for row in before - found:
            assert any(low <= row[:2] <= high for low, high in gaps), seed
        rows_count, gaps_count = rows_count + len(found), gaps_count + len(gaps)
    assert rows_count > gaps_count > 0
