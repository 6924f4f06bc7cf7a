"""The cluster harness: real nodes, each of which runs either the current code or an earlier release.

    release = extract_release(tmp_path / "release")
    with MixedCluster(tmp_path) as cluster:
        cluster.start_all(release)
        cluster.restart(0, CURRENT)  # Node 0 is upgraded. Nodes 1 and 2 still run the release.
        cluster.client(0).list_buckets()

Both versions use the interpreter and libraries of the current environment, and the current code starts from the fork server. The
cluster is driven only through the command line and HTTP, so this module does not depend on the internals of either version.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import Any, Final, Self

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials

from objstore.operating_system.machine.mounts import read_mounts
from objstore.testing.forks import ServerProcess
from tests.kit.clients.processes import ONE_PROCESS
from tests.kit.machines.cluster_slots import cluster_slot
from tests.kit.machines.etcd_process import ONE_THREAD, find_etcd
from tests.kit.machines.fork_server import fork_program, run_program
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until

__all__ = [
    "CURRENT",
    "RELEASE",
    "ROOT_KEYS",
    "MixedCluster",
    "extract_release",
    "http_get",
    "node_environment",
]

CURRENT: Final = Path(__file__).resolve().parents[3]
"""The directory that contains the current `objstore` package."""
RELEASE: Final = "fadf873"
ROOT_KEYS: Final = ("compatibility", "compatibility-secret-key")
_PORTS_PER_NODE: Final = 5
"""S3, console, peer listener, and the two ports of the node's etcd member."""
_TIMEOUT_S: Final = 180.0
_LAUNCHER: Final = """
import os, sys, time
import objstore
assert objstore.__path__ == [os.environ["PYTHONPATH"] + "/objstore"], objstore.__path__
offset_ns, real_time_ns = int(sys.argv.pop(1)) * 10**9, time.time_ns
if offset_ns:
    time.time_ns = lambda: real_time_ns() + offset_ns
sys.argv[0] = "objstore-node"
from objstore.server.entry import main
main()
"""
_DIRECT: Final = urllib.request.build_opener(urllib.request.ProxyHandler({}))
_CREATING_CLIENT: Final = threading.Lock()
_session = cache(boto3.Session)
"""One session for all clusters, because each one parses the service models again."""


def extract_release(directory: Path, commit: str = RELEASE) -> Path:
    """Put the `objstore` package of a commit into a directory, and return the directory.

    The package is a link into `build/releases/`, so that tests share its bytecode. Do not change its files.
    """
    cached = CURRENT / "build" / "releases" / commit
    if not cached.exists():
        cached.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output(["git", "archive", commit, "objstore"], cwd=CURRENT)
        with tempfile.TemporaryDirectory(dir=cached.parent) as new:
            subprocess.run(["tar", "-x", "-C", new], input=archive, check=True)
            with suppress(OSError):  # Another process was faster.
                Path(new, "objstore").rename(cached)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "objstore").symlink_to(cached)
    return directory


def http_get(request: str | urllib.request.Request) -> bytes:
    """Return a response body, ignoring proxy settings. Raises `OSError`, also for an error status."""
    try:
        with _DIRECT.open(request, timeout=_TIMEOUT_S) as response:
            return bytes(response.read())
    except urllib.error.HTTPError as error:
        with error:
            error.add_note(error.read().decode(errors="replace"))
        raise


class MixedCluster:
    """Nodes numbered from 0, each with its own etcd member. Leaving the block kills the nodes that still run.

    With `nodes=1` it is a standalone server. `clock_offset_s` shifts the wall clock of main processes, but not of workers.
    `tuned` overrides constants of the current code (see `tests.kit.machines.tuning`).
    """

    def __init__(
        self,
        folder: Path,
        *,
        nodes: int = 3,
        drives: int = 1,
        first_port: int = 0,
        clock_offset_s: int = 0,
        tuned: Mapping[str, Any] | None = None,
    ) -> None:
        self.folder = folder
        self.nodes: Sequence[int] = range(nodes)
        self.processes: dict[int, ServerProcess] = {}
        self.code: dict[int, Path] = {}
        """The code that each node was last started with."""
        self.secret = folder / "cluster.key"
        self._drives = drives
        self._clock_offset_s = clock_offset_s
        self._fork_options: dict[str, Any] = {"tuned": tuned, "clock_offset_s": clock_offset_s}
        self._reservation = ExitStack()
        if nodes > 1:
            self._reservation.enter_context(cluster_slot())
        self._first_port = self._reservation.enter_context(
            reserved_ports(nodes * _PORTS_PER_NODE, first=first_port)
        )

    def __enter__(self) -> Self:
        self.folder.mkdir(parents=True, exist_ok=True)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.processes)
        self._reservation.close()

    def url(self, node: int) -> str:
        """Return a node's S3 endpoint URL."""
        return f"http://{self._address(node, 0)}"

    def console_url(self, node: int) -> str:
        """Return the URL of a node's web console."""
        return f"http://{self._address(node, 1)}"

    def directories(self, node: int) -> list[Path]:
        """Return a node's data directories."""
        return [self.folder / f"node-{node}" / f"drive-{drive}" for drive in range(self._drives)]

    def peer_address(self, node: int) -> str:
        """Return the address at which the other nodes call a node."""
        return self._address(node, 2)

    def peer_settings(self, node: int) -> dict[str, str]:
        """Return the settings with which the functions of `objstore.cli.cluster` call a node from this process."""
        return {"peer_address": self.peer_address(node), "cluster_secret_file": str(self.secret)}

    def log_path(self, node: int) -> Path:
        return self.folder / f"node-{node}.log"

    def log(self, node: int) -> str:
        """Return the output of all runs of a node."""
        return self.log_path(node).read_text(encoding="utf-8")

    def log_tails(self) -> str:
        """Return the end of each running node's log, for a failure message."""
        return "\n".join(f"--- node {node}\n{self.log(node)[-3000:]}" for node in self.processes)

    def start(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        """Start a node with the `objstore` package in `code`, without waiting for it. `options` may replace `--join`."""
        mounts = read_mounts()  # A call on a mount point would block if the test has paused it.
        for directory in self.directories(node):
            if directory not in mounts:
                directory.mkdir(parents=True, exist_ok=True)
        words = ["serve", *map(str, self.directories(node)), *options]
        words += ["--address", self._address(node, 0), "--console-address", self._address(node, 1)]
        if len(self.nodes) > 1:
            if not self.secret.exists():
                self.secret.touch(mode=0o600)
                self.secret.write_text(self.run(code, "cluster", "secret").stdout)
            if "--join" not in options:
                words += ["--join", ",".join(map(self.peer_address, self.nodes))]
            words += self._peer_options(node)
        self.code[node] = code
        self.processes[node] = self._launch(node, code, words)

    def _launch(self, node: int, code: Path, words: Sequence[str]) -> ServerProcess:
        if self._can_fork(code):
            return fork_program(
                words, node_environment(code), self.log_path(node), **self._fork_options
            )
        return self._spawn(node, self._command(words), node_environment(code))

    def _spawn(
        self, node: int, command: Sequence[str], environment: Mapping[str, str]
    ) -> ServerProcess:
        """Start a node as a new process."""
        with self.log_path(node).open("ab") as log:
            return subprocess.Popen(
                [*self._prefix(node), "setpriv", "--pdeathsig", "KILL", *command],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def _prefix(self, node: int) -> Sequence[str]:
        """Return the words in front of a new process's command line, for example to enter a namespace."""
        return ()

    def _can_fork(self, code: Path) -> bool:
        return (code / "objstore").samefile(CURRENT / "objstore")

    def wait_ready(self, node: int) -> None:
        """Wait until a node reports that it is ready. Raises `RuntimeError` if it exits instead."""

        def is_ready() -> bool:
            if self.processes[node].poll() is not None:
                raise RuntimeError(f"node {node} exited:\n{self.log(node)[-4000:]}")
            with suppress(OSError):
                return bool(http_get(f"{self.url(node)}/_/health/ready"))
            return False

        wait_until(is_ready, self.log_tails)

    def start_all(self, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        """Start all nodes with the same code, and wait until they are ready."""
        for node in self.nodes:
            self.start(node, code, options)
        for node in self.nodes:
            self.wait_ready(node)

    def stop(self, *nodes: int) -> None:
        """Shut down nodes with SIGTERM. Raises `RuntimeError` unless they exit with code 0."""
        for node in nodes:
            self.processes[node].send_signal(signal.SIGTERM)
        for node in nodes:
            try:
                exit_code = self.processes[node].wait(_TIMEOUT_S)
            except subprocess.TimeoutExpired as error:
                error.add_note(f"the log of node {node} ends with:\n{self.log(node)[-4000:]}")
                raise
            del self.processes[node]
            if exit_code:
                raise RuntimeError(
                    f"node {node} exited with {exit_code}:\n{self.log(node)[-4000:]}"
                )

    def kill(self, *nodes: int) -> None:
        """End nodes with SIGKILL, all at the same moment. Their etcd members get SIGTERM, and exit shortly afterwards."""
        processes = [self.processes.pop(node) for node in nodes]
        for process in processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        for process in processes:
            process.wait()

    def has_etcd_process(self, node: int) -> bool:
        """Return whether an etcd process runs on the node's directories. It can still write after its node was killed."""
        option = os.fsencode(f"--data-dir={self.folder}/node-{node}/")
        for command_line in Path("/proc").glob("[0-9]*/cmdline"):
            with suppress(OSError):  # The process has exited.
                if option in command_line.read_bytes():
                    return True
        return False

    def restart(self, node: int, code: Path = CURRENT, options: Sequence[str] = ()) -> None:
        """Stop a node, start it with the given code, and wait until it is ready."""
        self.stop(node)
        self.start(node, code, options)
        self.wait_ready(node)

    def client(
        self,
        node: int,
        service: str = "s3",
        keys: Sequence[str] = ROOT_KEYS,
        attempts: int = 1,
        **more: Any,
    ) -> Any:
        """Return a boto3 client. `keys` are the access key, the secret key and an optional session token."""
        names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
        config = Config(retries={"mode": "standard", "total_max_attempts": attempts}, proxies={})
        arguments = {"endpoint_url": self.url(node), "config": config} | dict(
            zip(names, keys, strict=False)
        )
        with _CREATING_CLIENT:
            return _session().client(service, "us-east-1", **arguments | more)

    def admin(
        self,
        node: int,
        path: str,
        method: str = "GET",
        body: object = None,
        keys: Sequence[str] = ROOT_KEYS,
    ) -> Any:
        """Call a node's admin API and return the decoded response. Raises `OSError` for an error status."""
        url = f"{self.url(node)}/_/api/v1/{path}"
        data = None if body is None else json.dumps(body).encode()
        request = AWSRequest(method, url, {"Content-Type": "application/json"}, data)
        S3SigV4Auth(Credentials(*keys), "s3", "us-east-1").add_auth(request)
        signed = urllib.request.Request(url, data, dict(request.headers), method=method)
        return json.loads(http_get(signed))

    def run(self, code: Path, *words: str) -> subprocess.CompletedProcess[str]:
        """Run an `objstore-node` command with the given code."""
        if self._can_fork(code):
            return run_program(words, node_environment(code), **self._fork_options)
        return subprocess.run(
            self._command(words),
            env=node_environment(code),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_S,
            check=False,
        )

    def cluster_command(
        self, node: int, *words: str, code: Path = CURRENT
    ) -> subprocess.CompletedProcess[str]:
        """Run an `objstore-node cluster` command against a node."""
        return self.run(code, "cluster", *words, *self._peer_options(node))

    def _address(self, node: int, offset: int) -> str:
        return f"127.0.0.1:{self._first_port + node * _PORTS_PER_NODE + offset}"

    def _peer_options(self, node: int) -> list[str]:
        return [
            "--peer-address",
            self.peer_address(node),
            "--cluster-secret-file",
            str(self.secret),
        ]

    def _command(self, words: Sequence[str]) -> list[str]:
        return [sys.executable, "-P", "-c", _LAUNCHER, str(self._clock_offset_s), *words]


def node_environment(code: Path) -> dict[str, str]:
    """Return a node's environment. Worker processes inherit `PYTHONPATH`, so they run the same code."""
    if not (code / "objstore" / "__init__.py").is_file():
        raise FileNotFoundError(f"{code} has no objstore package")
    foreign = ("OBJSTORE_", "PYTHON", "AWS_", "NOTIFY_SOCKET", "WATCHDOG_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(foreign)}
    if etcd := find_etcd():
        kept["PATH"] = f"{etcd.parent}{os.pathsep}{kept.get('PATH', '')}"
    return (
        kept
        | ONE_PROCESS
        | ONE_THREAD
        | {
            "PYTHONPATH": str(code.resolve()),
            "OBJSTORE_ROOT_ACCESS_KEY": ROOT_KEYS[0],
            "OBJSTORE_ROOT_SECRET_KEY": ROOT_KEYS[1],
        }
    )
