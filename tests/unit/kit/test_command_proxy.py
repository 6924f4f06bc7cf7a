"""The stand-in for `objstore-node` behaves like the command towards its caller."""

from __future__ import annotations

import subprocess

from objstore import __version__
from tests.kit.machines.fork_server import command_proxy

REPORT = """
import os, sys
print(sys.stdin.read(), os.getcwd(), oct(os.umask(0)), file=sys.stderr)
"""
HANG = """
import signal
print("started", flush=True)
signal.pause()
"""


def test_the_fork_has_the_streams_directory_and_umask_of_the_proxy(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(REPORT)
    place = {"env": {"PYTHONPATH": str(tmp_path)}, "cwd": tmp_path, "umask": 0o27}
    done = subprocess.run(
        [command_proxy(), "version"],
        input="in",
        capture_output=True,
        text=True,
        check=True,
        **place,
    )
    assert __version__ in done.stdout
    assert done.stderr == f"in {tmp_path.resolve()} 0o27\n"


def test_the_proxy_has_the_exit_code_of_the_fork():
    assert subprocess.call([command_proxy(), "no-such-command"]) == 2


def test_the_fork_ends_with_the_proxy(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(HANG)
    environment = {"PYTHONPATH": str(tmp_path)}
    with subprocess.Popen([command_proxy()], env=environment, stdout=subprocess.PIPE) as proxy:
        assert proxy.stdout.readline() == b"started\n"
        proxy.kill()
        assert proxy.stdout.read() == b""
