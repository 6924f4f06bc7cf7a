"""Servers of the workers of pytest-xdist: quick to start, and as separate as if each had been started alone."""

from __future__ import annotations

import os
import select
import socket
import subprocess
import sys
import uuid
import warnings
from collections import Counter
from pathlib import Path

import pytest

from objstore.operating_system import machine
from objstore.testing import forks
from objstore.testing.server import S3Server, ServerFailed
from tests.needs import require

DEADLINE_S = 300
RUN = "PYTEST_XDIST_TESTRUNUID"
WORKER = """
import os, signal, sys
from objstore.testing import S3Server
server = S3Server(syncs=False).start()
print(server.pid, flush=True)
sys.stdin.readline()
os.kill(os.getpid(), signal.SIGKILL)
"""


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


@pytest.fixture(autouse=True)
def _linux():
    require("fork-server")


@pytest.fixture
def run_of_workers(monkeypatch):
    """As in a worker of a run that nobody else belongs to."""
    forks._disconnect()
    monkeypatch.setenv(RUN, uuid.uuid4().hex)
    yield
    forks._disconnect()


def test_workers_do_not_meet(run_of_workers, tmp_path, monkeypatch):
    """Tests of two workers name their buckets alike, and arrange errors and resets, each for itself."""
    with S3Server(buckets="photos", syncs=False) as one:
        monkeypatch.chdir(tmp_path)
        with S3Server("here", buckets="photos", syncs=False) as other:
            assert parent_of(one.pid) == parent_of(other.pid) != os.getpid()
            assert (tmp_path / "here").exists()
            one.put_object("photos", "k")
            kept = one.snapshot()
            other.fail("*", "SlowDown")
            other.reset()
            one.restore(kept)
            assert one.client().head_object(Bucket="photos", Key="k")["ContentLength"] == 0
            assert other.requests == []


def test_a_forked_server_is_a_process_as_any_other(run_of_workers):
    """Tests stop, kill and restart it, and read why it did not start."""
    with S3Server(syncs=False) as server:
        fork_server = machine.exit_descriptor(parent_of(server.pid))
        server.kill()
        assert server.has_ended
        server.start()
        assert not server.has_ended
        assert server.stop() == 0
        with pytest.raises(ServerFailed, match=r"exited with code 2(.|\n)*--nonsense"):
            S3Server(syncs=False, arguments=["--nonsense"]).start()
    assert not select.select([fork_server], [], [], 0)[0]
    forks._disconnect()
    assert select.select([fork_server], [], [], DEADLINE_S)[0], "it outlives the run"
    os.close(fork_server)


def test_a_plugin_may_forbid_what_is_quick(run_of_workers, monkeypatch):
    """pytest-socket knows hosts alone: a suite that allows this machine to its tests still gets its server."""

    def refuse(connection, address):
        if connection.family == socket.AF_UNIX:
            warnings.warn("blocked", stacklevel=2)
            raise RuntimeError("blocked")
        connect(connection, address)

    connect = socket.socket.connect
    monkeypatch.setattr(socket.socket, "connect", refuse)
    with S3Server(syncs=False) as server:
        assert parent_of(server.pid) == os.getpid()


def test_a_process_that_cannot_fork_is_none(run_of_workers, tmp_path):
    """Why a server does not start is for its own log to say, not for the process that would have forked it."""
    with (tmp_path / "log").open("w") as log:
        files = (log.fileno(), log.fileno())
        assert forks.forked([sys.executable, "-c", "1 / 0"], [], os.environ, files) is None


def test_a_process_with_many_servers_waits_for_two(monkeypatch):
    """Suites that have a server for each class or test spend their time on tests, and those with one get no process beside it."""
    monkeypatch.delenv(RUN, raising=False)
    monkeypatch.setattr(forks, "_start_counts", Counter())
    parents = []
    for _ in range(3):
        with S3Server() as server:
            parents.append(parent_of(server.pid))
            assert "fsync is disabled" not in server.log_tail()
    assert parents[0] == os.getpid() != parents[1] == parents[2]


def test_a_process_that_knows_of_its_server_waits_for_none(monkeypatch):
    """Pytest imports for seconds before the first test runs: long enough for what every start does."""
    monkeypatch.delenv(RUN, raising=False)
    monkeypatch.setattr(forks, "_start_counts", Counter())
    forks.warm_up()
    with S3Server() as server:
        assert (parent := parent_of(server.pid)) != os.getpid()
        assert Path(f"/proc/{parent}/cwd").readlink() == Path("/"), "no folder stays in use"


def test_limits_are_those_of_the_process_that_starts_it(run_of_workers):
    """A test of what happens when files run out must not get the server of an earlier one, which may open more."""
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    parents = []
    for files_count in (soft, 1_024):
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_count, hard))
        try:
            with S3Server(syncs=False) as server:
                parents.append(parent_of(server.pid))
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    assert parents[0] != parents[1]


def test_nothing_is_left_of_a_killed_run(tmp_path):
    """However its workers end: a run that CI has cancelled must leave no process that keeps the job open."""
    with subprocess.Popen(
        [sys.executable, "-c", WORKER],
        env=os.environ | {RUN: uuid.uuid4().hex},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as worker:
        server = int(worker.stdout.readline())
        processes = [machine.exit_descriptor(pid) for pid in (server, parent_of(server))]
        worker.communicate(b"\n")
    for process in processes:
        assert select.select([process], [], [], DEADLINE_S)[0]
        os.close(process)
