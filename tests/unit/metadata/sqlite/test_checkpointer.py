"""Background WAL checkpoints during commits."""

from __future__ import annotations

import errno
from contextlib import closing

import apsw
import pytest

from objstore.metadata.sqlite import checkpointer
from objstore.metadata.sqlite.checkpointer import Checkpointer
from objstore.metadata.sqlite.file import open_catalog_reader
from objstore.operating_system import machine
from objstore.sqlite.wal_frames import wal_frames
from tests.needs import require


def write(connection, number):
    connection.execute("INSERT OR REPLACE INTO inline VALUES (?,x'',zeroblob(40000))", (number,))


@pytest.fixture
def background(path, connection):
    with closing(Checkpointer(path)) as background:
        yield background


def run(background):
    background.start()
    return background.collect()


def test_background_checkpoint_lets_the_next_commit_restart_the_wal(connection, background):
    write(connection, 1)
    frames = wal_frames(connection).committed
    assert run(background)[:2] == (0, frames)
    write(connection, 2)
    assert wal_frames(connection).committed < frames


def test_background_checkpoint_stops_at_a_read_transaction(path, connection, background):
    with closing(open_catalog_reader(path)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM inline").fetchall()
        write(connection, 1)
        first, second = run(background), run(background)
    assert second.done_before == second.done == first.done
    assert run(background).done > first.done


def test_writer_runs_the_checkpoint_if_no_second_connection_can_be_opened(
    monkeypatch, connection, background
):
    """Clients may have used all file descriptors, which must not stop the server."""

    def refuse(_path):
        raise apsw.CantOpenError

    monkeypatch.setattr(checkpointer, "open_catalog_reader", refuse)
    assert run(background) is None
    assert not background.is_available
    background.collect()  # as before the writer's own checkpoint
    assert background.is_available


def test_failed_sync_in_the_background_is_raised_before_each_later_checkpoint(
    monkeypatch, connection, background
):
    """A later checkpoint would restart the WAL, although it has the only copy of the pages."""
    require("proc")

    def fail(_descriptor):
        raise OSError(errno.EIO, "injected")

    monkeypatch.setattr(machine, "sync_content", fail)
    write(connection, 1)
    background.start()
    for _ in range(2):
        with pytest.raises(apsw.IOError, match="injected"):
            background.collect()
