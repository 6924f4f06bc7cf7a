"""Catalog files with the large pages of hard disks, beside files with small pages."""

from __future__ import annotations

import asyncio
from contextlib import closing
from hashlib import sha1

import apsw
import pytest

from objstore.backup.catalog.chunks import pack_pages, unpack_pages
from objstore.metadata.partitioning import partitions_of
from objstore.metadata.sqlite import file
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.file import (
    CATALOG_FILE_NAME,
    HARD_DISK_PAGE_BYTES,
    open_catalog_reader,
    open_catalog_writer,
)
from objstore.metadata.state_machine.commands import OpenShard
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.opening import PAGE_BYTES
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.digests import digest_of
from tests.kit.catalogues.replica_group import open_group
from tests.kit.catalogues.tiny_stores import BUCKET
from tests.kit.waiting import until

PARTITION = partitions_of(BUCKET.bucket_id, BUCKET.spread)[0]


@pytest.fixture(autouse=True)
def _hard_disks(monkeypatch):
    monkeypatch.setattr(file, "is_on_hard_disks", lambda _directory: True)
    monkeypatch.setattr(file, "HARD_DISK_BYTES_MIN", 0)


def opened(directory, *, is_large):
    directory.mkdir(exist_ok=True)
    return closing(open_catalog_writer(directory / CATALOG_FILE_NAME, allows_large_pages=is_large))


def key_of(number):
    return sha1(b"%d" % number, usedforsecurity=False).hexdigest().encode()


@pytest.mark.parametrize("is_large", [False, True])
def test_file_keeps_the_page_size_with_which_it_was_created(tmp_path, is_large):
    for is_allowed in (is_large, not is_large):
        with opened(tmp_path, is_large=is_allowed) as connection:
            assert connection.pragma("page_size") == (
                HARD_DISK_PAGE_BYTES if is_large else PAGE_BYTES
            )


def test_large_pages_save_reads_in_uploads_with_hashed_keys(tmp_path):
    def reads_count(is_large):
        def insert(numbers):
            rest = (1, "null", 0, 1, 1, "e" * 32, "STANDARD", None, None, "owner", 1, bytes(200))
            with connection:
                connection.executemany(
                    sql.PUT_CURRENT_ROWS[1], ((1, key_of(n), *rest) for n in numbers)
                )

        with opened(tmp_path / str(is_large), is_large=is_large) as connection:
            insert(range(20_000))
            connection.pragma("cache_size", -1024)
            connection.release_memory()
            connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS, reset=True)
            for start in range(20_000, 20_640, 16):
                insert(range(start, start + 16))
            return connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0]

    assert reads_count(is_large=True) < 0.7 * reads_count(is_large=False)


def test_files_with_different_page_sizes_are_replicas_of_each_other(tmp_path, tiny_layout):
    with opened(tmp_path / "d1", is_large=True):
        pass

    def state_of(name):
        with closing(open_catalog_reader(tmp_path / name / CATALOG_FILE_NAME)) as reader:
            return digest_of(reader, PARTITION), reader.pragma("page_size")

    async def scenario():
        async with open_group(tmp_path) as group:
            kit = CommandKit(BUCKET.bucket_id)
            await group.catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            for key in (key_of(number) * (1 + number) for number in range(20)):
                await group.catalog.submit(BUCKET, key, kit.put(key, key * 20))
            await until(lambda: len({state_of(name)[0] for name in group.names}) == 1)
            assert {state_of(name)[1] for name in group.names} == {PAGE_BYTES, HARD_DISK_PAGE_BYTES}

    asyncio.run(scenario())


def fill_and_thin_out(connection):
    rows = [(number, key_of(number) * 500) for number in range(900)]
    with connection:
        connection.executemany("INSERT INTO inline VALUES (?,x'',?)", rows)
    connection.execute("DELETE FROM inline WHERE id % 10")
    connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    return rows[::10]


def test_backup_of_large_pages_omits_exactly_the_free_ones(tmp_path):
    with opened(tmp_path / "backup", is_large=True) as connection:
        kept = fill_and_thin_out(connection)
        used_count = connection.pragma("page_count") - connection.pragma("freelist_count")
    written_bytes = pack_pages(tmp_path / "backup", [], is_intact=True)
    assert written_bytes < 1.1 * used_count * HARD_DISK_PAGE_BYTES
    assert unpack_pages(tmp_path / "backup", tmp_path) == ""
    with opened(tmp_path, is_large=False) as connection:
        assert connection.pragma("integrity_check") == "ok"
        assert connection.execute("SELECT id, data FROM inline").fetchall() == kept


def test_free_large_pages_that_keep_their_blocks_cause_no_checkpoints(tmp_path):
    with opened(tmp_path, is_large=True) as connection:
        fill_and_thin_out(connection)
        assert connection.pragma("freelist_count") * HARD_DISK_PAGE_BYTES > 8 * 2**20
        assert not FreePages(connection, tmp_path / CATALOG_FILE_NAME).has_backlog()
