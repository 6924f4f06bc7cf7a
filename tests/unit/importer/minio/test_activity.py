"""Detection of a running MinIO, with a shell that has its command line."""

from __future__ import annotations

import fcntl
import os
import subprocess
from contextlib import nullcontext

import pytest

from objstore.importer.minio.activity import activity_stamp, require_stopped
from objstore.model.startup import StartupError


@pytest.fixture
def drive(tmp_path):
    for name in ("d2", "copy"):
        (tmp_path / name / ".minio.sys/tmp").mkdir(parents=True)
    return tmp_path / "d2"


@pytest.mark.parametrize(
    ("command", "environ", "is_used"),
    [
        ("minio server d2", {}, True),
        ("/opt/minio.RELEASE server {bad} ROOT/d{1...4}", {}, True),
        ("minio server http://node{1...2}:9000ROOT/d2", {}, True),
        ("minio server", {"MINIO_VOLUMES": "d1 d2"}, True),
        ("minio server", {"MINIO_CONFIG_ENV_FILE": "variables"}, True),
        ("minio server copy", {}, False),
        ("python server minio d2", {}, False),
    ],
)
def test_only_a_minio_on_these_drives_counts(command, environ, is_used, drive, tmp_path):
    (tmp_path / "server").write_text("echo; read line")
    (tmp_path / "variables").write_text('MINIO_VOLUMES="d{1...2}"')
    words = command.replace("ROOT", str(tmp_path)).split()
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(words, executable="/bin/sh", cwd=tmp_path, env=environ, **pipes) as one:
        one.stdout.readline()
        with pytest.raises(StartupError, match=f"process {one.pid}") if is_used else nullcontext():
            require_stopped([tmp_path / "lost", drive])
    require_stopped([drive])


def test_the_lock_of_the_plain_file_layout_counts(drive):
    with (drive / ".minio.sys/format.json").open("w") as file:
        require_stopped([drive])
        fcntl.flock(file, fcntl.LOCK_SH)
        with pytest.raises(StartupError, match="locked"):
            require_stopped([drive])


def test_the_stamp_changes_with_a_staged_write(drive):
    os.utime(drive / ".minio.sys/tmp", (0, 0))
    before = activity_stamp([drive])
    (drive / "foreign").touch()
    assert activity_stamp([drive]) == before
    (drive / ".minio.sys/tmp/upload").touch()
    assert activity_stamp([drive]) != before
