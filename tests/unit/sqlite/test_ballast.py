"""The ballast file: preallocated space that is released when another program fills the drive."""

from __future__ import annotations

import errno

import apsw
import pytest

from objstore.operating_system import machine
from objstore.sqlite import ballast as ballast_module
from objstore.sqlite.ballast import BallastFile, open_with_ballast

SIZE_BYTES = 1024 * 1024


@pytest.fixture
def database(tmp_path):
    return tmp_path / "a.sqlite"


def taken_bytes(database):
    return database.with_name("a.sqlite-room").stat().st_blocks * 512


def test_released_ballast_file_is_reallocated_only_after_the_retry_interval(database, monkeypatch):
    """The writer that released it needs the space first."""
    ballast = BallastFile(database, SIZE_BYTES)
    assert ballast.is_allocated
    assert ballast.wait_s is None
    assert taken_bytes(database) >= SIZE_BYTES
    for left in reversed(range(ballast_module.STEPS)):
        assert ballast.release()
        assert taken_bytes(database) == left * SIZE_BYTES // ballast_module.STEPS
    assert not ballast.release()
    assert taken_bytes(database) == 0
    ballast.allocate_if_due()
    assert not ballast.is_allocated
    assert ballast.wait_s > 0.0
    monkeypatch.setattr(ballast_module, "RETRY_INTERVAL_S", 0.0)
    ballast.allocate_if_due()
    assert ballast.is_allocated
    ballast.close()


def test_ballast_without_fallocate_is_written_as_zeros(database, monkeypatch):
    """musl and some filesystems cannot preallocate."""
    monkeypatch.setattr(machine, "reserve", lambda *_: False)
    ballast = BallastFile(database, SIZE_BYTES)
    assert taken_bytes(database) >= SIZE_BYTES
    ballast.close()


def test_ballast_does_not_grow_past_a_quota_that_only_the_sync_reports(database, monkeypatch):
    """Otherwise the other databases on the share would gain no space from their own ballast files."""

    def over_quota(_descriptor):
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    monkeypatch.setattr(machine, "reports_errors_at_sync", lambda _directory: True)
    monkeypatch.setattr(ballast_module, "RETRY_INTERVAL_S", 0.0)
    ballast = BallastFile(database, SIZE_BYTES)
    assert ballast.release()
    held_bytes = taken_bytes(database)
    monkeypatch.setattr(machine, "sync_content", over_quota)
    ballast.allocate_if_due()
    assert ballast.is_short
    assert taken_bytes(database) == held_bytes
    ballast.close()


def test_ballast_after_restart_is_still_allocated(database):
    BallastFile(database, SIZE_BYTES).close()
    ballast = BallastFile(database, SIZE_BYTES)
    assert ballast.is_allocated
    ballast.close()


def test_ballast_in_wiped_directory_is_not_recreated(database, monkeypatch):
    """A new file would make the wiped directory look used."""
    monkeypatch.setattr(ballast_module, "RETRY_INTERVAL_S", 0.0)
    ballast = BallastFile(database, SIZE_BYTES)
    database.with_name("a.sqlite-room").unlink()
    assert ballast.release()
    ballast.allocate_if_due()
    assert list(database.parent.iterdir()) == []
    ballast.close()


def test_ballast_in_missing_directory_is_disabled_without_error(tmp_path):
    """Opening the database reports the error."""
    ballast = BallastFile(tmp_path / "missing" / "a.sqlite", SIZE_BYTES)
    assert not ballast.is_allocated
    assert ballast.wait_s is None
    assert not ballast.release()
    ballast.close()


def test_ballast_of_size_zero_creates_no_file(database):
    ballast = BallastFile(database, 0)
    assert not ballast.release()
    assert list(database.parent.iterdir()) == []


def test_database_open_on_full_drive_releases_the_ballast_and_retries(database):
    """Without a ballast left to release, the error is raised."""
    ballast = BallastFile(database, SIZE_BYTES)

    def opened():
        if ballast.is_allocated:
            raise apsw.FullError("no room")
        return "open"

    def never_opened():
        raise apsw.FullError("no room")

    assert open_with_ballast(ballast, opened) == "open"
    with pytest.raises(apsw.FullError):
        open_with_ballast(ballast, never_opened)
    ballast.close()
