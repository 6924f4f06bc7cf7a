"""A script that evaluates a failed `snapshot credentials` loses its old credentials."""

from __future__ import annotations

import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from objstore.cli.eval_guard import prints_for_eval

COMMAND = [str(Path(sys.executable).with_name("objstore-node")), "snapshot", "credentials"]
INVALID = "snapshot-credentials-failed"


@pytest.mark.parametrize(
    ("line", "is_guarded"),
    [
        ("snapshot credentials box one", True),
        ("snapshot credentials", True),
        ("snapshot credentials box json --format shel", True),
        ("--url http://127.0.0.1:1 snapshot --data here credentials box one", True),
        ("snapshot credentials box one --json", False),
        ("snapshot credentials box one --format=json", False),
        ("snapshot credentials --format credential-process box one", False),
        ("snapshot create snapshot credentials", False),
    ],
)
def test_only_the_shell_format_is_guarded(capfd, line, is_guarded):
    assert prints_for_eval(line.split()) == is_guarded


@pytest.mark.parametrize("shell", ["sh", "bash"])
def test_a_failure_replaces_the_credentials_and_stops_a_strict_script(shell):
    script = f"""output=$({shlex.join(COMMAND)} box --unknown)
        eval "$output"; echo "$? $AWS_ACCESS_KEY_ID"
        set -e; eval "$output"; echo continued"""
    result = subprocess.run(
        [shell, "-c", f"AWS_ACCESS_KEY_ID=old; {script}"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (result.returncode, result.stdout) == (1, f"1 {INVALID}\n")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_counts_as_a_failure(number):
    keys = {"OBJSTORE_ROOT_ACCESS_KEY": "some-key", "OBJSTORE_ROOT_SECRET_KEY": "some-secret"}
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        line = [*COMMAND, "box", "one", "--url", url]
        with subprocess.Popen(line, stdout=subprocess.PIPE, text=True, env=keys) as process:
            with silent.accept()[0]:
                process.send_signal(number)
                assert INVALID in process.communicate(timeout=60)[0]
            assert process.returncode == -number
