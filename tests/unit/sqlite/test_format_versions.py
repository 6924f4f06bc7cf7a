"""Format migrations of SQLite files, tested with invented formats."""

from __future__ import annotations

from contextlib import closing

import apsw
import pytest

from objstore.model.errors import UnknownFormat
from objstore.sqlite import format_versions as sqlite_format
from objstore.sqlite.format_versions import FileFormat, migrate
from objstore.sqlite.opening import open_writer

TABLE = "CREATE TABLE t (a INTEGER PRIMARY KEY) STRICT"


def double(connection):
    """Migration to format 2: double all values."""
    connection.execute("UPDATE t SET a=-2*a")
    connection.execute("UPDATE t SET a=-a")


def name_them(connection):
    """Migration to format 3: add a column."""
    connection.execute("ALTER TABLE t ADD COLUMN name TEXT NOT NULL DEFAULT 'x'")


STEPS = {1: double, 2: name_them}


def of_version(version, steps=STEPS):
    return FileFormat("the file", version, create=lambda: TABLE, steps=steps)


def opened(path, wanted):
    """Open the file with a target format, and return its version and rows."""
    with closing(open_writer(path, application_id=1, cache_kib=64)) as connection:
        migrate(connection, path, wanted)
        return connection.pragma("user_version"), connection.execute("SELECT * FROM t").fetchall()


@pytest.fixture
def path(tmp_path):
    """A file of format 1 with three rows."""
    path = tmp_path / "x.sqlite"
    with closing(open_writer(path, application_id=1, cache_kib=64)) as connection:
        migrate(connection, path, of_version(1))
        connection.execute("INSERT INTO t VALUES (1), (2), (3)")
    return path


def names(path):
    return sorted(found.name for found in path.parent.iterdir())


def test_migration_runs_all_steps_up_to_the_newest_format(path):
    """Operators skip releases."""
    assert opened(path, of_version(3)) == (3, [(2, "x"), (4, "x"), (6, "x")])


def test_backup_copy_made_before_a_migration_is_kept_until_the_next_startup(path):
    """Renaming the copy is enough to downgrade."""
    opened(path, of_version(3))
    assert names(path) == ["x.sqlite", "x.sqlite.format-1"]
    copy = path.with_name("x.sqlite.format-1")
    assert copy.stat().st_mode & 0o777 == 0o600
    before = copy.read_bytes()
    opened(path, of_version(3))
    assert names(path) == ["x.sqlite"]
    path.write_bytes(before)
    assert opened(path, of_version(1)) == (1, [(1,), (2,), (3,)])


def test_interrupted_migration_resumes_at_the_failed_step(path):
    """Each step is atomic and runs once. The copy is still the one from before the first step."""

    def fail_halfway(connection):
        name_them(connection)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        opened(path, of_version(3, {1: double, 2: fail_halfway}))
    copy = path.with_name("x.sqlite.format-1").read_bytes()
    assert opened(path, of_version(3)) == (3, [(2, "x"), (4, "x"), (6, "x")])
    assert path.with_name("x.sqlite.format-1").read_bytes() == copy


def test_migration_without_space_for_the_backup_copy_changes_nothing(path, monkeypatch):
    """The previous release can still open the file, and no partial copy is left."""

    class Full(apsw.Connection):
        def backup(self, *_):
            raise apsw.FullError

    monkeypatch.setattr(sqlite_format.apsw, "Connection", Full)
    with pytest.raises(apsw.FullError):
        opened(path, of_version(2))
    assert opened(path, of_version(1)) == (1, [(1,), (2,), (3,)])
    assert names(path) == ["x.sqlite"]


def test_file_in_newer_format_is_rejected_unchanged(path):
    """An older release must not write to a format that it does not know."""
    opened(path, of_version(2))
    before = path.read_bytes()
    with pytest.raises(UnknownFormat):
        opened(path, of_version(1))
    assert path.read_bytes() == before
