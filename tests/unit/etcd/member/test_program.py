"""Finding the etcd executable, checking its version, and stopping it with its parent."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from objstore.etcd.member.program import EtcdProgram, child_environment, find_program
from objstore.model.errors import ControlStoreUnfit


def program_that_says(directory, words):
    program = directory / "etcd"
    program.write_text(f"#!/bin/sh\necho '{words}'\n")
    program.chmod(0o755)
    return str(directory)


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (None, "apt install etcd-server"),
        ("etcd Version: 3.5.4", "install 3.5.6"),
        ("good morning", "does not report its version"),
    ],
)
def test_missing_or_unsupported_etcd_is_reported_with_the_remedy(tmp_path, words, reason):
    path = program_that_says(tmp_path, words) if words else str(tmp_path)
    with pytest.raises(ControlStoreUnfit, match=reason):
        asyncio.run(find_program(path))


def test_supported_etcd_is_found_and_gets_the_command_line_flags_for_its_version(tmp_path):
    program = asyncio.run(find_program(program_that_says(tmp_path, "etcd Version: 3.5.28")))
    assert (program.version, program.path) == ("3.5.28", tmp_path / "etcd")
    assert program.version_options == ["--experimental-peer-skip-client-san-verification"]
    newer = EtcdProgram(Path("etcd"), "3.6.9")
    assert "--peer-skip-client-san-verification" in newer.version_options


def test_etcd_process_does_not_inherit_proxy_or_etcd_environment_variables():
    kept = {"PATH": "/bin", "GOMAXPROCS": "2", "ETCD_UNSUPPORTED_ARCH": "arm64"}
    dropped = ["https_proxy", "HTTP_PROXY", "ALL_PROXY", "Https_Proxy", "ETCD_DATA_DIR"]
    assert child_environment(kept | dict.fromkeys(dropped, "x")) == kept


def test_etcd_exits_when_its_parent_is_killed():
    """An orphaned etcd would hold its ports and files, and block the next start."""
    code = (
        "import subprocess, time; from pathlib import Path\n"
        "from objstore.etcd.member.program import EtcdProgram\n"
        "shell = EtcdProgram(Path('/bin/sh'), '3.5.28')\n"
        "subprocess.Popen(shell.command(['-c', 'echo here; exec sleep 600']))\n"
        "time.sleep(600)\n"
    )
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as starter:
        assert starter.stdout.readline() == b"here\n"
        os.kill(starter.pid, signal.SIGKILL)
        assert starter.stdout.read() == b""  # ends when the last of both has closed it
