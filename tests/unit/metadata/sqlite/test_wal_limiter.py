"""The WAL limiter: checkpoints, and the reuse of WAL blocks on a full drive."""

from __future__ import annotations

from contextlib import closing
from itertools import count

import pytest

from objstore.metadata.sqlite import wal_limiter
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.metadata.sqlite.wal_limiter import CHECKPOINT_BYTES, CHECKPOINT_STEP_BYTES, WalLimiter
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BALLAST_BYTES, BallastFile
from objstore.sqlite.free_pages import FreePages


def write(connection, number, size):
    connection.execute("INSERT OR REPLACE INTO inline VALUES (?,x'',zeroblob(?))", (number, size))


def size_of(path, suffix="-wal"):
    return path.with_name(path.name + suffix).stat().st_size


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


def test_wal_counts_as_checkpointed_only_while_all_its_pages_are_in_the_database_file(
    connection, wal
):
    assert wal.is_checkpointed
    write(connection, 1, 100)
    assert not wal.is_checkpointed
    assert wal.restart()
    assert wal.is_checkpointed


def test_ballast_file_grows_under_heavy_writes_to_reserve_enough_space_for_a_checkpoint(
    path, connection
):
    """A drive usually fills up while it is being written."""
    with closing(BallastFile(path, BALLAST_BYTES)) as ballast:
        WalLimiter(connection, CatalogStats(), ballast, FreePages(connection, path))
        write(connection, 1, 1_000)
        assert size_of(path, "-room") == BALLAST_BYTES
        write(connection, 2, BALLAST_BYTES)
        assert size_of(path, "-room") > CHECKPOINT_BYTES + CHECKPOINT_STEP_BYTES


def test_wal_keeps_its_disk_blocks_after_a_full_drive_has_forced_the_ballast_file_to_be_released(
    path, connection
):
    """The program that filled the drive would take the blocks."""
    with closing(BallastFile(path, BALLAST_BYTES)) as ballast:
        wal = WalLimiter(connection, CatalogStats(), ballast, FreePages(connection, path))
        write(connection, 1, 300_000)
        assert ballast.release()
        wal.truncate()
        assert wal.is_empty
        assert size_of(path) > 300_000


@pytest.mark.parametrize(("checkpoint_s", "wait_s"), [(0.002, 0.5), (0.06, 3.0), (10.0, 5.0)])
def test_idle_checkpoints_are_rarer_on_a_drive_where_they_take_long(
    monkeypatch, connection, wal, checkpoint_s, wait_s
):
    monkeypatch.setattr(wal_limiter, "monotonic", count(0.0, checkpoint_s).__next__)
    write(connection, 1, 100)
    wal.maintain(lambda: False)
    write(connection, 2, 100)
    assert wal.wait_s == pytest.approx(wait_s)
