"""Which SQLite libraries are trusted, and how a file is set up."""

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

from objstore import machine
from objstore.model.errors import InvariantError, UnknownFormat
from objstore.sqlite.file import FullAsSuch, check_library, open_reader, open_writer


@pytest.mark.parametrize("version", ["3.40.1", "3.44.5", "3.45.0", "3.50.6", "3.51.2"])
def test_a_library_with_the_wal_reset_bug_is_refused(version):
    """It can lose acknowledged commits; refusing to start is the only safe answer."""
    with pytest.raises(InvariantError):
        check_library(version)


@pytest.mark.parametrize("version", ["3.44.6", "3.50.7", "3.50.12", "3.51.3", "3.54.1", "4.0.0"])
def test_fixed_libraries_and_back_ports_are_accepted(version):
    """The two back-ports carry the fix."""
    check_library(version)


def test_the_bundled_library_is_good():
    """The product never starts otherwise."""
    check_library()


def test_the_writer_syncs_every_commit_and_maps_nothing(tmp_path):
    """FULL, WAL, no mmap, no waiting, no automatic checkpoints."""
    connection = open_writer(tmp_path / "a.sqlite", application_id=7, cache_kib=1024)
    assert connection.pragma("journal_mode") == "wal"
    assert connection.pragma("synchronous") == 2
    assert connection.pragma("mmap_size") == 0
    assert connection.pragma("busy_timeout") == 0
    assert connection.pragma("wal_autocheckpoint") == 0
    connection.close()


def modes(folder):
    return {file.name: stat.S_IMODE(file.stat().st_mode) for file in folder.iterdir()}


def test_the_files_are_private_from_the_first_moment(tmp_path, monkeypatch):
    """They hold objects and keys; whoever opens one before it is closed to others can read what is written later."""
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


def test_a_file_that_cannot_be_made_is_told_as_sqlite_tells_it(tmp_path, monkeypatch):
    """A reached quota is a full drive, to which room comes back; whoever opens a file knows no other errors."""
    (tmp_path / "file").touch()
    with pytest.raises(apsw.CantOpenError):
        open_writer(tmp_path / "file" / "a.sqlite", application_id=7, cache_kib=1024)

    def refuse(*_how):
        raise OSError(errno.EDQUOT, "quota")

    monkeypatch.setattr(os, "open", refuse)
    with pytest.raises(apsw.FullError):
        open_writer(tmp_path / "a.sqlite", application_id=7, cache_kib=1024)


def test_a_reader_cannot_write(tmp_path):
    """One connection writes; everything else would risk the WAL-reset race and lost updates."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    writer.execute("CREATE TABLE t (a)")
    reader = open_reader(path, cache_kib=1024)
    with pytest.raises(apsw.ReadOnlyError):
        reader.execute("INSERT INTO t VALUES (1)")
    reader.close()
    writer.close()


def test_the_file_of_another_application_is_left_alone(tmp_path):
    """A directory mix-up must not end in two formats in one file."""
    path = tmp_path / "a.sqlite"
    open_writer(path, application_id=7, cache_kib=1024).close()
    with pytest.raises(UnknownFormat):
        open_writer(path, application_id=8, cache_kib=1024)


def test_a_reader_that_leaves_last_changes_nothing(tmp_path):
    """A worker may outlive its killed owner by a moment: only the owner checkpoints, also at the end."""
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


def test_statements_are_planned_once(tmp_path):
    """Planning a join again for each value that is bound to it costs four times the look-up."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    reader = open_reader(path, cache_kib=1024)
    for connection in (writer, reader):
        assert connection.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, -1) == 1
        connection.close()


def test_the_index_of_the_wal_has_its_blocks(tmp_path):
    """Shared memory: a page of it without a block on a full drive would end the process."""
    path = tmp_path / "a.sqlite"
    writer = open_writer(path, application_id=7, cache_kib=1024)
    assert path.with_name("a.sqlite-shm").stat().st_blocks * 512 >= 128 * 1024
    writer.close()


def test_a_file_is_not_opened_on_a_full_drive(tmp_path, monkeypatch):
    """Its index would be made there, before its blocks can be. One that is there already has some."""
    full = SimpleNamespace(f_bavail=10, f_frsize=1024)
    path = tmp_path / "a.sqlite"
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", lambda _path: full)
        with pytest.raises(apsw.FullError):
            open_writer(path, application_id=7, cache_kib=1024)
        assert list(tmp_path.iterdir()) == []
    first = open_writer(path, application_id=7, cache_kib=1024)
    monkeypatch.setattr(os, "statvfs", lambda _path: full)
    open_writer(path, application_id=7, cache_kib=1024).close()
    first.close()


def test_a_file_that_nobody_has_open_is_read_on_a_full_drive(tmp_path, monkeypatch):
    """A start looks at it first, and took it for lost. An index in shared memory would need room."""
    path = tmp_path / "a.sqlite"
    with closing(open_writer(path, application_id=1, cache_kib=64)) as writer:
        writer.execute("CREATE TABLE a (b)")
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(f_bavail=0, f_frsize=4096))
    with closing(open_reader(path, cache_kib=64)) as reader:
        assert reader.execute("SELECT count(*) FROM a").get == 0
        assert not path.with_name("a.sqlite-shm").exists()


def test_an_index_that_cannot_grow_is_a_full_drive_and_other_faults_are_not():
    """SQLite calls it an I/O error, and nothing of the operation has happened."""
    assert told_as(apsw.IOError("no blocks"), apsw.SQLITE_IOERR_SHMSIZE) is apsw.FullError
    assert told_as(apsw.IOError("fault")) is apsw.IOError
    assert told_as(apsw.CorruptError("fault"), system_errno=errno.ENOSPC) is apsw.CorruptError


def test_a_reached_quota_is_a_full_drive_unless_a_sync_finds_it():
    """SQLite knows full disks only. What a sync could not write may have been acknowledged: only recovery can tell."""
    assert told_as(apsw.IOError("quota"), system_errno=errno.EDQUOT) is apsw.FullError
    assert told_as(apsw.CantOpenError("quota"), system_errno=errno.EDQUOT) is apsw.FullError
    assert told_as(apsw.IOError("s"), apsw.SQLITE_IOERR_FSYNC, errno.EDQUOT) is apsw.IOError


def told_as(error, extended=0, system_errno=0):
    """Return the kind of what becomes of an error of SQLite."""
    error.extendedresult = extended
    with pytest.raises(apsw.Error) as told, FullAsSuch(SimpleNamespace(system_errno=system_errno)):
        raise error
    return told.type


def test_recovery_reads_what_the_drive_has(tmp_path, monkeypatch):
    """The page cache of a process that died may show commits that were never synced, and bytes that the drive refused."""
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
    for name in ("f.sqlite", "f.sqlite-wal"):  # as a process leaves them that is killed
        shutil.copy(tmp_path / name, tmp_path / f"killed-{name}")
    writer.close()
    killed = open_writer(tmp_path / "killed-f.sqlite", application_id=1, cache_kib=64)
    assert killed.execute("SELECT a FROM t").get == 1
    files = ("killed-f.sqlite", "killed-f.sqlite-wal")
    assert seen == [(what, file) for file in files for what in ("sync", "forget")]
    killed.close()


def test_a_file_that_may_be_open_is_left_alone(tmp_path, monkeypatch):
    """Closing a second descriptor of it drops SQLite's locks; without /proc nobody can tell whether the first is closed."""
    monkeypatch.setattr(machine, "descriptors", lambda: None)
    opened = []
    monkeypatch.setattr(os, "fdatasync", opened.append)
    writer = open_writer(tmp_path / "f.sqlite", application_id=1, cache_kib=64)
    writer.execute("CREATE TABLE t(a)")
    open_writer(tmp_path / "f.sqlite", application_id=1, cache_kib=64).close()
    assert opened == []
    writer.close()
