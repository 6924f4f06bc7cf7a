"""The WAL limiter: checkpoints, and the reuse of WAL blocks on a full drive."""

from __future__ import annotations

from contextlib import closing
from hashlib import sha1
from itertools import count

import apsw
import pytest

from objstore.metadata.sqlite import checkpointer, wal_limiter
from objstore.metadata.sqlite.checkpoint_size import FIRST_LIMIT, PAUSE_S, CheckpointSize
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.wal_limiter import CHECKPOINT_BYTES, CHECKPOINT_STEP_BYTES, WalLimiter
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BALLAST_BYTES, BallastFile
from objstore.sqlite.free_pages import FreePages
from objstore.sqlite.wal_frames import wal_frames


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


class SeekingDrive(apsw.VFS):
    """Counts the scattered writes of the write connection's checkpoints, and keeps a clock that only those advance."""

    def __init__(self):
        self.seek_s = self.now = 0.0
        self.seeks = []
        """The number of seeks of each checkpoint."""
        super().__init__("seeking", "")

    def xOpen(self, name, flags):  # noqa: N802 - the name of APSW
        kind = SeekingFile if flags[0] & apsw.SQLITE_OPEN_MAIN_DB else apsw.VFSFile
        file = kind("", name, flags)
        if kind is SeekingFile:
            file.drive, file.end, file.seeks_count = self, 0, 0
        return file


class SeekingFile(apsw.VFSFile):
    def xWrite(self, data, offset):  # noqa: N802 - the name of APSW
        self.seeks_count += offset != self.end
        self.end = offset + len(data)
        super().xWrite(data, offset)

    def xSync(self, _flags):  # noqa: N802 - the name of APSW
        self.drive.seeks.append(self.seeks_count)
        self.drive.now += self.seeks_count * self.drive.seek_s
        self.seeks_count = 0


class Uploads:
    """A table of hashed keys that is many times as large as the writer's cache."""

    def __init__(self, path, connection, drive):
        self.connection, self.drive, self.numbers = connection, drive, count()
        connection.pragma("synchronous", "NORMAL")
        connection.pragma("cache_size", 50)
        connection.execute("CREATE TABLE hashed (key PRIMARY KEY, record) WITHOUT ROWID")
        self.insert(30_000)
        connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        connection.status(apsw.SQLITE_DBSTATUS_CACHE_MISS, reset=True)
        drive.seeks.clear()
        free_pages = FreePages(connection, path)
        self.wal = WalLimiter(connection, CatalogStats(), BallastFile(path, 0), free_pages)

    def insert(self, keys_count):
        numbers = (b"%d" % next(self.numbers) for _ in range(keys_count))
        keys = [(sha1(number, usedforsecurity=False).digest(),) for number in numbers]
        with self.connection:
            self.connection.executemany("INSERT INTO hashed VALUES (?, zeroblob(300))", keys)

    def run(self, commits_count):
        for _ in range(commits_count):
            self.insert(16)
            self.wal.checkpoint_if_due(lambda: True)
            self.wal._collect()  # waits for the background


@pytest.fixture
def uploads(path, monkeypatch):
    drive = SeekingDrive()
    monkeypatch.setattr(wal_limiter, "monotonic", lambda: drive.now)
    monkeypatch.setattr(checkpointer, "monotonic", count(0.0, 2 * PAUSE_S).__next__)
    with closing(open_catalog_writer(path, vfs="seeking")) as connection:
        uploads = Uploads(path, connection, drive)
        with closing(uploads.wal):
            yield uploads
    drive.unregister()


@pytest.mark.parametrize("seek_s", [0.0025, 0.005])
def test_checkpoints_on_a_hard_disk_are_short_from_the_first_one(uploads, seek_s):
    uploads.drive.seek_s = seek_s
    uploads.run(100)
    first, *others = uploads.drive.seeks
    assert first * seek_s < 2.5 * PAUSE_S
    assert PAUSE_S / 2 < max(others) * seek_s < 2 * PAUSE_S


def test_checkpoints_on_a_fast_drive_soon_have_their_full_size(uploads):
    uploads.drive.seek_s = 0.00002
    uploads.run(100)
    uploads.drive.seeks.clear()
    uploads.run(100)
    assert len(uploads.drive.seeks) == 1


def test_commits_do_not_wait_for_the_pages_that_a_long_read_has_held_back(path, uploads):
    uploads.drive.seek_s = 0.0025
    with closing(open_catalog_reader(path)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM hashed LIMIT 1").fetchall()
        uploads.run(60)
    uploads.run(20)
    assert max(uploads.drive.seeks) < 2 * FIRST_LIMIT
    assert wal_frames(uploads.connection).committed < 1_000


def test_small_checkpoints_do_not_raise_the_limit():
    """They can be quick on any drive."""
    size = CheckpointSize(4096)
    size.add(read_count=10, written_count=20)
    size.record(1.0, 0.0001)
    assert size.limit == FIRST_LIMIT
