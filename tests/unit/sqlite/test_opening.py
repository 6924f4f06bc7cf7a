"""Opening SQLite files: library checks, pragmas, file modes, full drives and crash recovery."""

from __future__ import annotations

import errno
import os
import shutil
import stat
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from objstore.model.errors import InvariantError, UnknownFormat
from objstore.operating_system import machine
from objstore.operating_system.free_space import Space
from objstore.sqlite.full_errors import FullAtSyncError, FullErrorTranslator
from objstore.sqlite.opening import check_library, close_writer, open_reader, open_writer

NO_INODES = Space(total_files=100, free_files=0)
SPACE_OF = "objstore.sqlite.opening.space_of"


@pytest.mark.parametrize("version", ["3.40.1", "3.44.5", "3.45.0", "3.50.6", "3.51.2"])
def test_sqlite_version_with_the_wal_reset_bug_is_rejected(version):
    """Such a version can lose acknowledged commits."""
    with pytest.raises(InvariantError):
        check_library(version)


@pytest.mark.parametrize("version", ["3.44.6", "3.50.7", "3.50.12", "3.51.3", "3.54.1", "4.0.0"])
def test_sqlite_version_with_the_wal_reset_fix_is_accepted(version):
    check_library(version)


def test_bundled_sqlite_version_is_accepted():
    check_library()


def test_writer_pragmas_select_full_sync_and_no_mmap(tmp_path):
    """Also WAL mode, no busy timeout and no automatic checkpoints."""
    connection = open_writer(tmp_path / "a.sqlite", application_id=7, cache_kib=1024)
    assert connection.pragma("journal_mode") == "wal"
    assert connection.pragma("synchronous") == 2
    assert connection.pragma("mmap_size") == 0
    assert connection.pragma("busy_timeout") == 0
    assert connection.pragma("wal_autocheckpoint") == 0
    connection.close()


def modes(folder):
    return {file.name: stat.S_IMODE(file.stat().st_mode) for file in folder.iterdir()}


def test_database_files_are_private_from_creation(tmp_path, monkeypatch):
    """They hold objects and keys. A user who opened one before a later chmod could read all future writes."""
    path = tmp_path / "a.sqlite"
    names = ("a.sqlite", "a.sqlite-wal", "a.sqlite-shm")
    seen = []
    connect = apsw.Connection
    monkeypatch.setattr(
        apsw,
        "Connection",
        lambda *how, **more: (seen.append(modes(tmp_path)), connect(*how, **more))[1],
    )
    before = os.umask(0)
    try:
        writer = open_writer(path, application_id=7, cache_kib=1024)
    finally:
        os.umask(before)
    assert seen == [{"a.sqlite": 0o600}]
    assert modes(tmp_path) == dict.fromkeys(names, 0o600)
    for name in names[1:]:
        (tmp_path / name).chmod(0o644)  # as earlier versions left them
    open_writer(path, application_id=7, cache_kib=1024).close()
    assert modes(tmp_path) == dict.fromkeys(names, 0o600)
    writer.close()


def test_file_creation_error_is_raised_as_a_sqlite_error(tmp_path, monkeypatch):
    """A reached quota counts as a full drive. Callers handle only SQLite's errors."""
    (tmp_path / "file").touch()
    with pytest.raises(apsw.CantOpenError):
        open_writer(tmp_path / "file" / "a.sqlite", application_id=7, cache_kib=1024)

    def refuse(*_how):
        raise OSError(errno.EDQUOT, "quota")

    monkeypatch.setattr(os, "open", refuse)
    with pytest.raises(apsw.FullError):
        open_writer(tmp_path / "a.sqlite", application_id=7, cache_kib=1024)


def test_reader_connection_rejects_writes(tmp_path):
    """A second writer would risk the WAL reset race and lost updates."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    writer.execute("CREATE TABLE t (a)")
    reader = open_reader(path, cache_kib=1024)
    with pytest.raises(apsw.ReadOnlyError):
        reader.execute("INSERT INTO t VALUES (1)")
    reader.close()
    writer.close()


def test_writer_rejects_file_of_another_application(tmp_path):
    """A directory mix-up must not end in two formats in one file."""
    path = tmp_path / "a.sqlite"
    open_writer(path, application_id=7, cache_kib=1024).close()
    with pytest.raises(UnknownFormat):
        open_writer(path, application_id=8, cache_kib=1024)


def test_reader_that_is_the_last_connection_to_close_does_not_checkpoint_the_wal(tmp_path):
    """A worker may briefly outlive a killed main process, and only the main process may checkpoint."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    writer.execute("CREATE TABLE t (a)")
    reader = open_reader(path, cache_kib=1024)
    reader.execute("SELECT * FROM t").fetchall()
    writer.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    writer.close()
    wal = tmp_path / "a.sqlite-wal"
    before = path.read_bytes(), wal.read_bytes()
    reader.close()
    assert (path.read_bytes(), wal.read_bytes()) == before
    assert before[1]


def test_connections_enable_the_query_planner_stability_guarantee(tmp_path):
    """Planning a join again for each bound value costs four times as much as the lookup."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    reader = open_reader(path, cache_kib=1024)
    for connection in (writer, reader):
        assert connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, -1) == 1
        connection.close()


def test_wal_index_is_preallocated(tmp_path):
    """The index is memory-mapped, so writing an unallocated page on a full drive would kill the process."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    assert path.with_name("a.sqlite-shm").stat().st_blocks * 512 >= 128 * 1024
    writer.close()


def test_writer_on_full_drive_opens_only_if_the_wal_index_exists(tmp_path, monkeypatch):
    """SQLite would map a new index before its blocks could be allocated."""
    full = Space(free_bytes=10_240)
    path = tmp_path / "a.sqlite"
    with monkeypatch.context() as patch:
        patch.setattr(SPACE_OF, lambda _path: full)
        with pytest.raises(apsw.FullError):
            open_writer(path, application_id=7, cache_kib=1024)
        assert list(tmp_path.iterdir()) == []
    first = open_writer(path, application_id=7, cache_kib=1024)
    monkeypatch.setattr(SPACE_OF, lambda _path: full)
    open_writer(path, application_id=7, cache_kib=1024).close()
    first.close()


def test_reader_on_full_drive_works_without_a_shared_wal_index(tmp_path, monkeypatch):
    """Startup reads the file first, and must not consider it lost."""
    path = tmp_path / "a.sqlite"
    with closing(open_writer(path, application_id=1, cache_kib=64)) as writer:
        writer.execute("CREATE TABLE a (b)")
    monkeypatch.setattr(SPACE_OF, lambda _path: Space(free_bytes=0))
    with closing(open_reader(path, cache_kib=64)) as reader:
        assert reader.execute("SELECT count(*) FROM a").get == 0
        assert not path.with_name("a.sqlite-shm").exists()


def test_io_error_counts_as_full_drive_only_if_the_wal_index_cannot_grow():
    """SQLite reports this as an I/O error, although the operation had no effect."""
    assert translated(apsw.IOError("no blocks"), apsw.SQLITE_IOERR_SHMSIZE) is apsw.FullError
    assert translated(apsw.IOError("fault")) is apsw.IOError
    assert translated(apsw.CorruptError("fault"), system_errno=errno.ENOSPC) is apsw.CorruptError


def test_quota_error_is_reported_as_a_full_drive_unless_it_comes_from_fsync():
    """After a failed sync, only recovery can determine what was written."""
    assert translated(apsw.IOError("quota"), system_errno=errno.EDQUOT) is apsw.FullError
    assert translated(apsw.CantOpenError("quota"), system_errno=errno.EDQUOT) is apsw.FullError
    assert translated(apsw.IOError("s"), apsw.SQLITE_IOERR_FSYNC, errno.EDQUOT) is FullAtSyncError
    assert translated(apsw.IOError("s"), apsw.SQLITE_IOERR_FSYNC, errno.EIO) is apsw.IOError


def translated(error, extended=0, system_errno=0):
    """Return the exception type that a SQLite error is translated to."""
    error.extendedresult = extended
    with (
        pytest.raises(apsw.Error) as caught,
        FullErrorTranslator(SimpleNamespace(system_errno=system_errno, filename="none/a.sqlite")),
    ):
        raise error
    return caught.type


def test_writer_after_crash_syncs_and_evicts_cached_pages_before_recovery(tmp_path, monkeypatch):
    """After a crash, the page cache may show commits that were never synced, and bytes that the drive rejected."""
    path = tmp_path / "f.sqlite"
    seen = []
    sync, advise = os.fdatasync, os.posix_fadvise

    def names(descriptor):
        return Path(os.readlink(f"/proc/self/fd/{descriptor}")).name

    monkeypatch.setattr(os, "fdatasync", lambda fd: (seen.append(("sync", names(fd))), sync(fd)))
    monkeypatch.setattr(
        os, "posix_fadvise", lambda fd, *how: (seen.append(("forget", names(fd))), advise(fd, *how))
    )
    writer = open_writer(path, application_id=1, cache_kib=64)
    writer.execute("CREATE TABLE t(a); INSERT INTO t VALUES (1)")
    assert seen == []
    for name in ("f.sqlite", "f.sqlite-wal"):  # the files that a killed process leaves
        shutil.copy(tmp_path / name, tmp_path / f"killed-{name}")
    writer.close()
    killed = open_writer(tmp_path / "killed-f.sqlite", application_id=1, cache_kib=64)
    assert killed.execute("SELECT a FROM t").get == 1
    files = ("killed-f.sqlite", "killed-f.sqlite-wal")
    assert seen == [(what, file) for file in files for what in ("sync", "forget")]
    killed.close()


def test_page_cache_eviction_is_skipped_if_this_process_may_have_the_database_open(
    tmp_path, monkeypatch
):
    """Closing a second descriptor drops SQLite's locks. Without /proc, it is unknown whether the first is still open."""
    monkeypatch.setattr(machine, "descriptors", lambda: None)
    opened = []
    monkeypatch.setattr(os, "fdatasync", opened.append)
    writer = open_writer(tmp_path / "f.sqlite", application_id=1, cache_kib=64)
    writer.execute("CREATE TABLE t(a)")
    open_writer(tmp_path / "f.sqlite", application_id=1, cache_kib=64).close()
    assert opened == []
    writer.close()


def test_cleanly_closed_database_can_be_reopened_for_writing_when_the_filesystem_has_no_free_inodes(
    tmp_path, monkeypatch
):
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=1, cache_kib=64)
    writer.execute("CREATE TABLE a (b)")
    close_writer(writer)
    monkeypatch.setattr(SPACE_OF, lambda _path: NO_INODES)
    with closing(open_writer(path, application_id=1, cache_kib=64)) as writer:
        writer.execute("INSERT INTO a VALUES (1)")


def test_database_without_a_wal_file_is_readable_but_not_writable_when_the_filesystem_has_no_free_inodes(
    tmp_path, monkeypatch
):
    """Older releases remove the WAL when they stop. Startup must name the cause, and not consider the file lost."""
    path = tmp_path / "a?.sqlite"
    with closing(open_writer(path, application_id=1, cache_kib=64)) as writer:
        writer.execute("CREATE TABLE a (b)")
    monkeypatch.setattr(SPACE_OF, lambda _path: NO_INODES)
    with closing(open_reader(path, cache_kib=64)) as reader:
        assert reader.execute("SELECT count(*) FROM a").get == 0
        assert list(tmp_path.iterdir()) == [path]
    with pytest.raises(apsw.FullError, match="inodes"):
        open_writer(path, application_id=1, cache_kib=64)
