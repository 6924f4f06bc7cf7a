"""How files change their format: tried with formats that are invented here, before the first real one."""

from __future__ import annotations

from contextlib import closing

import apsw
import pytest

from objstore.model.errors import UnknownFormat
from objstore.sqlite import format as sqlite_format
from objstore.sqlite.file import open_writer
from objstore.sqlite.format import FileFormat, bring_up

TABLE = "CREATE TABLE t (a INTEGER PRIMARY KEY) STRICT"


def double(connection):
    """Format 2 counts in halves."""
    connection.execute("UPDATE t SET a=-2*a")
    connection.execute("UPDATE t SET a=-a")


def name_them(connection):
    """Format 3 has another column."""
    connection.execute("ALTER TABLE t ADD COLUMN name TEXT NOT NULL DEFAULT 'x'")


STEPS = {1: double, 2: name_them}


def of_version(version, steps=STEPS):
    return FileFormat("the file", version, create=lambda: TABLE, steps=steps)


def opened(path, wanted):
    """Return what a start with a version finds in the file."""
    with closing(open_writer(path, application_id=1, cache_kib=64)) as connection:
        bring_up(connection, path, wanted)
        return connection.pragma("user_version"), connection.execute("SELECT * FROM t").fetchall()


@pytest.fixture
def path(tmp_path):
    """A file of format 1 with three rows."""
    path = tmp_path / "x.sqlite"
    with closing(open_writer(path, application_id=1, cache_kib=64)) as connection:
        bring_up(connection, path, of_version(1))
        connection.execute("INSERT INTO t VALUES (1), (2), (3)")
    return path


def names(path):
    return sorted(found.name for found in path.parent.iterdir())


def test_steps_lead_from_any_format_to_the_newest(path):
    """Nobody installs every version between."""
    assert opened(path, of_version(3)) == (3, [(2, "x"), (4, "x"), (6, "x")])


def test_the_file_of_before_is_kept_until_the_new_one_was_opened_again(path):
    """Its copy needs nothing but its old name to be what it was."""
    opened(path, of_version(3))
    assert names(path) == ["x.sqlite", "x.sqlite.format-1"]
    copy = path.with_name("x.sqlite.format-1")
    assert copy.stat().st_mode & 0o777 == 0o600
    before = copy.read_bytes()
    opened(path, of_version(3))
    assert names(path) == ["x.sqlite"]
    path.write_bytes(before)
    assert opened(path, of_version(1)) == (1, [(1,), (2,), (3,)])


def test_a_start_that_is_cut_off_goes_on_where_it_was(path):
    """Each step is there as a whole or not at all, and is never done twice; the copy stays the one of before them all."""

    def fail_halfway(connection):
        name_them(connection)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        opened(path, of_version(3, {1: double, 2: fail_halfway}))
    copy = path.with_name("x.sqlite.format-1").read_bytes()
    assert opened(path, of_version(3)) == (3, [(2, "x"), (4, "x"), (6, "x")])
    assert path.with_name("x.sqlite.format-1").read_bytes() == copy


def test_without_a_copy_nothing_changes(path, monkeypatch):
    """On a full drive the version of before still opens the file, and nothing is left of the attempt."""

    class Full(apsw.Connection):
        def backup(self, *_):
            raise apsw.FullError

    monkeypatch.setattr(sqlite_format.apsw, "Connection", Full)
    with pytest.raises(apsw.FullError):
        opened(path, of_version(2))
    assert opened(path, of_version(1)) == (1, [(1,), (2,), (3,)])
    assert names(path) == ["x.sqlite"]


def test_a_newer_file_is_refused(path):
    """An old program must not write into what it does not understand."""
    opened(path, of_version(2))
    before = path.read_bytes()
    with pytest.raises(UnknownFormat):
        opened(path, of_version(1))
    assert path.read_bytes() == before
