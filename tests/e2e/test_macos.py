"""The server and the tests on macOS, as far as Linux can imitate it (`tests/kit/machines/macos.py`)."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.kit.machines import macos
from tests.needs import ROOT
from tests.tiers import extended

pytestmark = pytest.mark.system

ABSENT = """
import os, platform, select, socket, sys, pytest
assert (sys.platform, platform.system()) == ("darwin", "Darwin")
assert not hasattr(os, "fdatasync") and not hasattr(select, "epoll")
pytest.raises(FileNotFoundError, open, "/proc/self/stat")
pytest.raises(FileNotFoundError, socket.socket(socket.AF_UNIX).bind, "\\0objstore")
"""
RESTART = """
import sys
from pathlib import Path
from tests.kit.machines.mixed_cluster import MixedCluster

with MixedCluster(Path(sys.argv[1]), nodes=1) as store:
    store.start_all()
    store.client(0).create_bucket(Bucket="box")
    store.client(0).put_object(Bucket="box", Key="k", Body=b"x" * 300_000)
    store.kill(0)
    store.start_all()
    assert store.client(0).get_object(Bucket="box", Key="k")["Body"].read() == b"x" * 300_000
    store.stop(0)
    print(store.log(0))
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    python = macos.install(tmp_path_factory.mktemp("macos"))

    def run(*words, code=0, **variables):
        options = {"cwd": ROOT, "env": os.environ | variables, "text": True}
        done = subprocess.run([python, *words], capture_output=True, check=False, **options)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def test_the_imitation_lacks_what_macos_lacks(run):
    assert run("-I", "-c", ABSENT) == ""


def test_one_directory_is_synced_fully_and_survives_a_restart(run, tmp_path):
    synced = tmp_path / "synced"
    log = run("-c", RESTART, tmp_path, **{macos.FULL_SYNCS: str(synced)})
    assert "macOS" in log
    assert "development" in log
    assert "Traceback" not in log
    assert f"{tmp_path}/node-0/drive-0/" in synced.read_text()


@pytest.mark.parametrize("words", [["{}/second"], ["--workers", "2"]], ids=["drives", "workers"])
def test_what_needs_linux_is_refused(run, tmp_path, words):
    command = ["-c", "from objstore.cli.entry import main; main()", "serve", tmp_path / "first"]
    command += [word.format(tmp_path) for word in words]
    assert "Linux" in run(*command, "--address=127.0.0.1:0", "--console-address=", code=2)


@pytest.mark.parametrize(
    "selection",
    [extended(("-m", "core")), extended(("-m", "not system and not core", "tests/unit/testing"))],
    ids=["make test", "make test-kit"],
)
@pytest.mark.timeout(3600)
def test_what_applies_passes(run, tmp_path, selection):
    options = ["--basetemp", tmp_path / "tests", "-p", "no:cacheprovider", "--ignore", "tests/tidy"]
    assert " passed" in run("-m", "pytest", *options, *selection)
