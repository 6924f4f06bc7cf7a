"""All processes must use the same WAL index, or a reader would miss commits."""

from __future__ import annotations

import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from objstore.operating_system import machine
from objstore.sqlite.opening import open_reader, open_writer
from objstore.sqlite.wal_index import index_of

READ = """
import pathlib, sys
from objstore.operating_system import machine
from objstore.sqlite.opening import open_reader
from objstore.sqlite.wal_index import index_of
machine.is_copy_on_write = lambda _: True
reader = open_reader(path := pathlib.Path(sys.argv[1]), cache_kib=64)
print(reader.execute("SELECT a FROM t").get, index_of(path))
"""
PLAIN_READ = """
import apsw, sys
class Impatient(apsw.VFS):
    def xSleep(self, microseconds): return microseconds
vfs = Impatient("impatient", "")
print(apsw.Connection(sys.argv[1], vfs="impatient").execute("SELECT a FROM t").get)
"""


@pytest.fixture
def path(tmp_path, monkeypatch, request):
    monkeypatch.setattr(machine, "is_copy_on_write", lambda _: getattr(request, "param", True))
    with closing(open_writer(tmp_path / "a.sqlite", application_id=1, cache_kib=64)) as writer:
        writer.execute("CREATE TABLE t (a); INSERT INTO t VALUES (7)")
        yield tmp_path / "a.sqlite"


def read(path):
    with closing(open_reader(path, cache_kib=64)) as reader:
        return reader.execute("SELECT a FROM t").get


def read_in_another_process(path):
    return subprocess.run(
        [sys.executable, "-c", READ, path], capture_output=True, text=True, check=False
    )


def test_threads_and_processes_share_the_index_in_memory(path):
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(read, [path] * 40)) == {7}
    assert len(machine.descriptors_of(path)) < 10
    assert read_in_another_process(path).stdout == f"7 {index_of(path)}\n"
    assert index_of(path).exists()
    assert path.with_name("a.sqlite-shm").stat().st_size == 0


def test_the_index_is_still_shared_after_its_removal(path):
    """systemd empties /dev/shm at logout."""
    shutil.rmtree(index_of(path).parent)
    assert read(path) == 7
    assert read_in_another_process(path).stdout.startswith("7 ")


def test_a_process_that_does_not_see_the_index_is_refused(path):
    shutil.rmtree(index_of(path).parent)
    next(path.parent.glob("*-socket-*")).unlink()
    assert "docker exec" in read_in_another_process(path).stderr
    assert read(path) == 7


def test_other_programs_are_locked_out_until_the_last_connection_closes(path):
    path = path.with_name("b.sqlite")
    command = [sys.executable, "-c", PLAIN_READ, path]
    with closing(open_writer(path, application_id=1, cache_kib=64)) as writer:
        writer.execute("CREATE TABLE t (a); INSERT INTO t VALUES (7)")
        reader = open_reader(path, cache_kib=64)
    with closing(reader):
        assert b"ProtocolError" in subprocess.run(command, capture_output=True, check=False).stderr
    assert subprocess.check_output(command) == b"7\n"
    assert not list(path.parent.glob("b.sqlite-socket-*"))


@pytest.mark.parametrize("path", [False], indirect=True)
def test_a_command_uses_the_index_of_a_server_of_an_older_release(path):
    assert read_in_another_process(path).stdout == f"7 {path}-shm\n"
