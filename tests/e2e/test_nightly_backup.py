"""The nightly script of docs/backups.md, run as printed."""

from __future__ import annotations

import fcntl
import os
import shutil
import signal
import subprocess

import pytest
from msgspec.structs import replace

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import read_manifest, write_manifest
from objstore.testing import S3Server
from tests.e2e.test_backup_damage import LARGE, folders
from tests.e2e.test_clients_docs import LABELLED, ROOT
from tests.kit.machines.files import fingerprint
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require

pytestmark = pytest.mark.system

PAGE = (ROOT / "docs" / "backups.md").read_text(encoding="utf-8")
(SCRIPT,) = (text for _, name, text in LABELLED.findall(PAGE) if name == "nightly")
KEEP = 14
FOLDER = "the backups"


@pytest.fixture
def night(tmp_path):
    """Run the script as cron does. Require a new backup after a success, and the same earlier ones after a failure."""
    script, to, scratch = tmp_path / "nightly", tmp_path / FOLDER, tmp_path / "for trials"
    script.write_text(SCRIPT)
    script.chmod(0o755)
    scratch.mkdir()

    def run(store, warning="", **variables):
        before = {path: fingerprint(path) for path in folders(to)}
        variables["PATH"] = f"{command_proxy().parent}:{os.defpath}"
        words = [script, to, scratch, *store]
        done = subprocess.run(words, env=variables, capture_output=True, text=True, check=False)
        assert (list(scratch.iterdir()), done.stdout) == ([], "")
        assert bool(done.stderr) == bool(done.returncode or warning), done.stderr
        assert warning in done.stderr
        if done.returncode:
            assert {path: fingerprint(path) for path in before} == before
        else:
            assert folders(to)[:-1] == list(before)[1 - KEEP :]
            assert read_manifest(folders(to)[-1]).is_complete
        return done.returncode

    return run


def test_a_healthy_a_hung_a_killed_and_a_degraded_store(night, tmp_path):
    directories, to = [tmp_path / f"drive {name}" for name in "abc"], tmp_path / FOLDER
    with S3Server(directories, buckets=["data"], syncs=False) as server:
        server.client().put_object(Bucket="data", Key="key", Body=LARGE)
        first = create_backup(directories, Request(to)).folder
        for day in range(1, KEEP):
            earlier = shutil.copytree(
                first, to / f"2001-01-{day:02}T02-00-00Z", copy_function=os.link
            )
            write_manifest(earlier, replace(read_manifest(first), sequence=day))
        assert night(directories, TRIAL="yes") == 0
        os.kill(server.pid, signal.SIGSTOP)
        try:
            assert night(directories) == 0
        finally:
            server.kill()
    assert night(directories) == 0
    trash = os.open(directories[0] / "trash", os.O_RDONLY)
    try:
        fcntl.flock(trash, fcntl.LOCK_EX)  # as a server that hangs while it purges its trash
        assert night(directories, TIME_LIMIT="1") == 124
    finally:
        os.close(trash)
    with S3Server(directories, syncs=False):
        directories[1].rename(tmp_path / "failed")
        assert (night(directories, "cannot be read"), len(folders(to))) == (0, KEEP)
    directories[0].rename(tmp_path / "failed too")
    assert night(directories) == 2


@pytest.mark.extended
def test_a_healthy_a_degraded_a_hung_and_a_killed_cluster(night):
    require("etcd")
    with quick_directory() as folder, MixedCluster(folder / "cluster") as cluster:
        cluster.start_all()
        client, options = cluster.client(0, attempts=5), cluster._peer_options(0)
        client.create_bucket(Bucket="data")
        client.put_object(Bucket="data", Key="key", Body=LARGE)
        assert night(options) == 0
        cluster.processes[2].send_signal(signal.SIGKILL)
        assert night(options) == 0
        for fault in (signal.SIGSTOP, signal.SIGKILL):
            for node in (0, 1):
                cluster.processes[node].send_signal(fault)
            assert night(options) == 2
