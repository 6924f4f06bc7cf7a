"""The kit on Windows, which is imitated by removing the modules and names that only Unix has."""

from __future__ import annotations

import os
import subprocess
import sys

WINDOWS = """
import os, signal, socket, ssl, sys, urllib.request, uuid
sys.modules.update(dict.fromkeys(("resource", "fcntl", "termios", "pwd", "grp")))
del os.fork, os.register_at_fork, os.killpg, os.posix_spawn, signal.SIGKILL, signal.SIGHUP, socket.AF_UNIX
sys.platform = "win32"
"""
SUITE = """
import pytest
from objstore.testing import S3Server

def test_without_a_server(): pass

@pytest.mark.skip
def test_skipped(s3_bucket): pass

def test_fixture(s3_bucket): pass

def test_own_server():
    with S3Server(): pass
"""


def test_only_tests_that_need_a_server_fail(tmp_path):
    (tmp_path / "windows.py").write_text(WINDOWS)
    (tmp_path / "test_suite.py").write_text(SUITE)
    command = [sys.executable, "-m", "pytest", "-s", "-p", "windows", "-p", "objstore.testing"]
    command += ["--tb=no", "-o", "objstore_environment=true"]
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"}
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False
    )
    assert not done.stderr
    assert "1 failed, 1 passed, 1 skipped, 1 error" in done.stdout
    assert done.stdout.count("ServerFailed: the S3 server does not run on Windows") == 2


def test_command_explains_itself_in_one_line():
    command = [sys.executable, "-c", f"{WINDOWS}from objstore.cli.entry import main; main()"]
    done = subprocess.run([*command, "--version"], capture_output=True, text=True, check=False)
    (line,) = done.stderr.splitlines()
    assert (done.returncode, "does not run on Windows" in line) == (1, True)
