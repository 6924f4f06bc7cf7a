"""A server of the test kit and the process that started it: neither may be a trouble to the other."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

from tests.kit.machines.liveness import is_running
from tests.kit.waiting import wait_until
from tests.needs import require

LATE = (
    "http.client",
    "importlib.metadata",
    "objstore.metadata.replicas.local_coordinator",
    "objstore.server.console.mount",
    "objstore.server.workers.group",
    "prometheus_client",
    "sqlalchemy",
    "urllib.request",
)
"""What is large, and wanted by few servers or late."""
OWNER = """
import json, os, resource, signal, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall

server = S3Server().start()
with server:  # starts a second time
    pid = server.pid
    child = os.fork()
    if child == 0:
        with server.bucket() as name:
            server.put_object(name, "k")
        sys.exit()  # leaves the block, too, and runs what is registered for the end
    os.waitpid(child, 0)
    status, _ = server.get("/_/health/ready")
    with OwnClient(server) as client:
        assert b"<Bucket>" not in client.ask(RawCall("GET", "/")).body
    print(json.dumps([pid, server.pid, status, str(server.log_path.parent)]), flush=True)
    sys.stdin.readline()
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_server_serves_its_owner_and_ends_with_him(tmp_path, closed_address):
    """A killed pytest must leave neither a process nor a file, and a forked child must not take the server from its parent,
    nor leave a bucket on it.

    The owner's shell is not made for servers: few files may be open, it names a proxy, and a folder with a file that is named
    like a module of Python.
    """
    require("fork")
    (tmp_path / "secrets.py").write_text('DATABASE_PASSWORD = "x"\n')
    shell = {
        "http_proxy": f"http://{closed_address}",
        "PYTHONPATH": str(tmp_path),
        "no_proxy": "",
    }
    with subprocess.Popen(
        [sys.executable, "-c", OWNER],
        cwd=tmp_path,
        env=os.environ | shell,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as owner:
        first_pid, pid, status, scratch = json.loads(owner.stdout.readline())
        assert (first_pid, status) == (pid, 200)
        assert is_running(pid)
        owner.stdin.write(b"\n")
        owner.stdin.close()
        wait_until(lambda: not is_running(pid), "the server outlives its owner")
    assert not Path(scratch).exists()


def test_no_start_waits_for_what_few_need():
    """A start is nearly all imports: one line too many at the top of a module, and every suite of every user waits for it."""
    code = "import sys; late = {*sys.argv[1:]} - {*sys.modules}; "
    code += "import objstore.testing.process.command; print(*late & {*sys.modules})"
    command = [sys.executable, "-c", code, *LATE]
    assert subprocess.run(command, capture_output=True, text=True, check=True).stdout == "\n"
