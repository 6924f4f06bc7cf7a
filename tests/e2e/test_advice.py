"""An operator follows the advice of a failed command. `tests/tidy/test_printed_commands.py` checks that all advice parses."""

from __future__ import annotations

import os
import signal

import pytest

from objstore.testing.ports import free_port
from tests.kit.machines.fork_server import fork_program, run_program
from tests.kit.machines.layouts import TINY
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system


def test_cluster_status_finds_the_root_keys_where_its_error_says(tmp_path):
    address, log, data = f"127.0.0.1:{free_port()}", tmp_path / "log", tmp_path / "data"
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "OBJSTORE_WORKERS": "1"}
    log.touch()
    words = ["serve", data, "--address", address, "--console-address="]
    server = fork_program(words, environment, log, tuned=TINY)
    try:
        wait_until(lambda: "Durability" in log.read_text(), log.read_text)
        command = ["cluster", "status", "--url", f"http://{address}"]
        refused = run_program(command, environment)
        assert (refused.returncode, "with --data" in refused.stderr) == (2, True)
        followed = run_program([*command, "--data", data], environment)
        assert followed.returncode == 0, followed.stdout + followed.stderr
    finally:
        server.send_signal(signal.SIGKILL)
        server.wait()
