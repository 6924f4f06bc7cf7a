"""Stores on imitations of shared folders, SMB and ZFS, and among the entries that a NAS creates."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from objstore.model.limits import MIB
from objstore.sqlite.wal_index import index_of
from objstore.testing import S3Server
from tests.kit.machines.filesystems import add_system_entries, imitated
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.machines.warm_server import WarmServer

pytestmark = pytest.mark.system

BODY = os.urandom(MIB)


def command(environment, *words):
    """Return the exit code and the output. A fork would not load the imitation."""
    line = [Path(sys.executable).with_name("objstore-node"), *words]
    done = subprocess.run(
        line, env=os.environ | environment, capture_output=True, text=True, check=False
    )
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def succeed(*words):
    done = run_program(words, {})
    assert done.returncode == 0, done.stdout + done.stderr
    assert "warning" not in done.stdout + done.stderr


def read(server, key):
    return server.client().get_object(Bucket="files", Key=key)["Body"].read()


@pytest.mark.parametrize(
    ("kind", "notice"),
    [("fakeowner", "is a shared folder (fakeowner)"), ("no exclusion", "do not exclude")],
)
def test_locks_that_do_not_exclude(tmp_path, kind, notice):
    environment = imitated(kind, data := tmp_path / "data")
    options = {"buckets": "files", "arguments": ["--workers", "2"], "environment": environment}
    with S3Server([data], **options) as server:
        banner = " ".join(server.log_path.read_text().split())
        assert notice in banner
        assert "named volume" in banner
        assert data not in index_of(data / "catalog.sqlite").parents
        for client in [server.client() for _ in range(6)]:  # Each process gets a connection.
            client.put_object(Bucket="files", Key="large", Body=BODY)
        code, said = command(environment, "serve", data, "--address", "127.0.0.1:0")
        assert (code, "in use by another process" in said) == (2, True), said
        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            address = {"OBJSTORE_ADDRESS": f"127.0.0.1:{unused.getsockname()[1]}"}
            code, said = command(environment | keys | address, "user", "add", "app", "--data", data)
        assert (code, "a server is using" in said) == (2, True), said
        code, said = command(environment, "backup", data, "--to", tmp_path / "backups")
        assert code == 0, said
        assert read(server, "large") == BODY
        server.stop()
    assert not (data / "tmp/heartbeat").exists()


@pytest.mark.parametrize(("count", "exists"), [(1, False), (1, True), (3, True)])
def test_mandatory_locks_are_refused(tmp_path, count, exists):
    environment = imitated("smb", share := tmp_path / "share")
    dirs = [share / f"d{number}" for number in range(count)]
    if exists:
        with WarmServer(dirs, tuned=BUSY_MACHINE):
            pass
    code, said = command(environment, "serve", *dirs, "--address", "127.0.0.1:0")
    assert (code, "with the option nobrl" in said) == (2, True), said
    with WarmServer(dirs, buckets="files", tuned=BUSY_MACHINE) as server:
        server.client().put_object(Bucket="files", Key="large", Body=BODY)
        assert read(server, "large") == BODY


def test_ballast_occupies_space_without_preallocation(tmp_path):
    with S3Server([data := tmp_path / "data"], environment=imitated("zfs", data)):
        files = list(data.glob("*-room"))
        assert files
        for file in files:
            assert len(zlib.compress(file.read_bytes(), 1)) >= file.stat().st_size > 0


@pytest.mark.parametrize("count", [1, 3])
def test_system_entries_anywhere(tmp_path, count):
    dirs, restored = ([tmp_path / f"{name}{n}" for n in range(count)] for name in "dr")
    backups = tmp_path / "backups"
    for directory in (*dirs, *restored, backups):
        directory.mkdir()
        add_system_entries(directory)
    with WarmServer(dirs, buckets="files", tuned=BUSY_MACHINE) as server:
        server.client().put_object(Bucket="files", Key="large", Body=BODY)
        for _ in range(2):
            for directory in dirs:
                add_system_entries(directory)
            succeed("check", *dirs)
            succeed("backup", *dirs, "--to", backups, "--keep", "1")
            add_system_entries(backups)
        server.stop()
        assert read(server.start(), "large") == BODY
    [backup] = backups.glob("2*")
    succeed("restore", backup, *(f"--to={path}" for path in restored))
    with WarmServer(restored, tuned=BUSY_MACHINE) as server:
        assert read(server, "large") == BODY
    assert (dirs[0] / "#recycle/file").exists()
