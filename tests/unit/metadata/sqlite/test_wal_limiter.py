"""The WAL limiter: checkpoints, and the reuse of WAL blocks on a full drive."""

from __future__ import annotations

from contextlib import closing

from objstore.metadata.sqlite.file import open_catalog_reader


def write(connection, number, size):
    connection.execute("INSERT OR REPLACE INTO inline VALUES (?,x'',zeroblob(?))", (number, size))


def size_of(path):
    return path.with_name(path.name + "-wal").stat().st_size


def test_wal_restart_keeps_and_reuses_the_disk_blocks_of_the_wal_file(path, connection, wal):
    """Small writes then need no new blocks, even if another program fills the drive."""
    write(connection, 1, 300_000)
    before = size_of(path)
    assert before > 300_000
    assert wal.restart()
    assert wal.is_empty
    for number in range(2, 12):
        write(connection, number, 100)
        assert wal.restart()
    assert size_of(path) == before
    assert not wal.restart(), "nothing in it, so that nothing can be gained"


def test_wal_truncation_releases_the_disk_blocks_of_the_wal_file(path, connection, wal):
    write(connection, 1, 300_000)
    wal.truncate()
    assert size_of(path) == 0
    assert wal.is_empty


def test_wal_restart_returns_false_while_a_read_transaction_blocks_it(path, connection, wal):
    """The next idle period tries again."""
    write(connection, 1, 1_000)
    with closing(open_catalog_reader(path)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM inline").fetchall()
        write(connection, 2, 1_000)
        assert not wal.restart()
        assert not wal.is_empty
        reader.execute("COMMIT")
    assert wal.restart()


def test_is_checkpointed_tracks_writes_and_checkpoints(connection, wal):
    assert wal.is_checkpointed
    write(connection, 1, 100)
    assert not wal.is_checkpointed
    wal.record_checkpointed(wal.pages_count - 1)
    assert not wal.is_checkpointed, "a page is missing in the file"
    wal.record_checkpointed(wal.pages_count)
    assert wal.is_checkpointed
    write(connection, 2, 100)
    assert not wal.is_checkpointed
    assert wal.restart()
    assert wal.is_checkpointed
