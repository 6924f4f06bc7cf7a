"""Runs a function in a process with its own mount and network namespaces. Needs root.

The process has only a loopback interface. Other tests cannot see or retain its mounts, and they vanish when it ends.
"""

from __future__ import annotations

import json
import os
import pkgutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from objstore.testing import forks
from tests.kit.waiting import wait_until

__all__ = ["run_isolated"]

_ROOT = Path(__file__).resolve().parents[3]


def run_isolated(function: Callable[..., None], *arguments: object) -> None:
    """Call a module-level function with an empty directory in memory and the JSON `arguments`. Fail if it raises."""
    module = Path(function.__code__.co_filename).relative_to(_ROOT).with_suffix("")
    name = f"{'.'.join(module.parts)}:{function.__name__}"
    prefix = ("setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--net")
    with tempfile.TemporaryDirectory(prefix="objstore-test-") as folder:
        command = [sys.executable, "-u", "-m", __name__, name, folder, json.dumps(arguments)]
        code = subprocess.run([*prefix, *command], cwd=_ROOT, check=False).returncode
    assert code == 0, f"{name}{arguments} failed; its output has the cause"


def _main(name: str, folder: str, arguments: str) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", folder], check=True)
    pkgutil.resolve_name(name)(Path(folder), *json.loads(arguments))
    # The CPU time of the nodes counts for the test only if this process reaps their fork server.
    forks._disconnect()
    with suppress(ChildProcessError, TimeoutError):
        wait_until(lambda: os.waitpid(-1, os.WNOHANG)[0], timeout_s=2)


if __name__ == "__main__":
    _main(*sys.argv[1:])
