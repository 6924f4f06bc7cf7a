"""A local demo cluster of three nodes, each with its own server and etcd. `make cluster` starts it.

As root, each node gets a network namespace (`tests.kit.machines.hosts`), so that links can be cut. Otherwise it gets a loopback
address. Every server is the program that users run, with the documented options.
"""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Protocol, Self

import boto3

from objstore.cli.cluster.status import ask_for_nodes
from objstore.cluster.peers.secret import new_secret
from objstore.testing.program import inherited_environment
from tests.kit.clients.processes import ONE_PROCESS
from tests.kit.machines.etcd_process import find_etcd
from tests.kit.machines.hosts import Hosts, why_not

__all__ = ["ACCESS_KEY", "S3_PORT", "SECRET_KEY", "Loopback", "TrialCluster"]

ACCESS_KEY: Final = "cluster"
SECRET_KEY: Final = "cluster-secret-key"
S3_PORT: Final = 9000
_START_S: Final = 300.0
_BINARY: Final = str(Path(sys.executable).with_name("objstore-node"))


class Places(Protocol):
    """Where programs run."""

    def address(self, number: int) -> str:
        """Return the address of a machine."""
        ...

    def run(self, number: int, command: Sequence[str], **more: Any) -> subprocess.Popen[bytes]:
        """Start a program on it."""
        ...


class Loopback:
    """Machines that are only addresses of this one."""

    def address(self, number: int) -> str:
        """See `Places`."""
        return f"127.0.0.{number + 2}"

    def run(self, number: int, command: Sequence[str], **more: Any) -> subprocess.Popen[bytes]:
        """See `Places`."""
        return subprocess.Popen(command, **more)


class TrialCluster:
    """Its nodes, numbered from 0, with their files in a folder; what runs ends with the block."""

    def __init__(
        self,
        places: Places,
        folder: Path,
        count: int = 3,
        options: Sequence[str] = (),
        directories: Sequence[Path] = (),
    ) -> None:
        """Take where nodes have their data, if not in the folder."""
        self.places = places
        self.folder = folder
        self.nodes = range(count)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.secret = folder / "cluster.key"
        self.environment: dict[int, dict[str, str]] = defaultdict(dict)
        """What a node has in it beside the usual, from its next start on."""
        self._options = tuple(options)
        self._directories = directories
        self._network = [
            *("--join", ",".join(map(places.address, self.nodes))),
            *("--cluster-secret-file", str(self.secret)),
        ]
        if not self.secret.exists():
            self.secret.write_text(new_secret(os.urandom(32)).text, encoding="ascii")
            self.secret.chmod(0o600)

    def url(self, number: int) -> str:
        """Return where a node serves S3."""
        return f"http://{self.places.address(number)}:{S3_PORT}"

    def client(self, number: int, service: str = "s3", **more: Any) -> Any:
        """Return a boto3 client that talks to a node; root's, unless told whose."""
        keys = {"aws_access_key_id": ACCESS_KEY, "aws_secret_access_key": SECRET_KEY}
        arguments = {"endpoint_url": self.url(number), "region_name": "us-east-1"}
        return boto3.client(service, **arguments | keys | more)

    def directory(self, number: int) -> Path:
        """Return where a node has its data."""
        if self._directories:
            return self._directories[number]
        return self.folder / f"node-{number + 1}"

    def log(self, number: int) -> Path:
        """Return where a node says what it does."""
        return self.folder / f"node-{number + 1}.log"

    def start(self, number: int) -> None:
        """Start a node; `wait_ready` tells when it serves."""
        host = self.places.address(number)
        command = [
            *("setpriv", "--pdeathsig", "KILL"),  # nobody may leave a cluster behind
            *(_BINARY, "serve", str(self.directory(number)), "--address", f"{host}:{S3_PORT}"),
            *("--peer-address", f"{host}:9002", "--console-address", f"{host}:9001"),
            *(*self._network, *self._options),
        ]
        etcd = find_etcd()
        path = os.environ.get("PATH", "")
        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": ACCESS_KEY,
            "OBJSTORE_ROOT_SECRET_KEY": SECRET_KEY,
            "PATH": path if etcd is None else f"{etcd.parent}:{path}",
        }
        with self.log(number).open("ab") as log:
            self.processes[number] = self.places.run(
                number,
                command,
                env=inherited_environment() | ONE_PROCESS | keys | self.environment[number],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_ready(self, number: int) -> None:
        """Wait until a node serves. Raises `RuntimeError` with its last lines where it ends instead, or takes too long."""
        until = time.monotonic() + _START_S
        while time.monotonic() < until and self.processes[number].poll() is None:
            with (
                suppress(OSError),
                urllib.request.urlopen(f"{self.url(number)}/_/health/ready", timeout=5),
            ):
                return
            time.sleep(0.1)
        raise RuntimeError(
            f"node {number + 1} does not serve\n{self.log(number).read_text()[-4000:]}"
        )

    def kill(self, number: int) -> None:
        """End a node and its etcd as a power failure does."""
        process = self.processes.pop(number)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def stop(self, number: int) -> int:
        """End a node in order; return its exit code."""
        process = self.processes.pop(number)
        process.terminate()
        return process.wait(_START_S)

    def are_together(self) -> bool:
        """Tell whether each node that runs hears all others."""
        secret = str(self.secret)
        views = [
            view.state
            for number in self.processes
            for view in ask_for_nodes(
                {
                    "peer_address": f"{self.places.address(number)}:9002",
                    "cluster_secret_file": secret,
                },
                {},
                None,
            )
        ]
        return set(views) <= {"self", "alive"}

    def status(self) -> str:
        """Return what `objstore-node cluster status` says."""
        return self.ask("status").stdout

    def ask(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run an `objstore-node cluster` command against the longest-running node: a restarted one may not listen yet."""
        asked = f"{self.places.address(next(iter(self.processes)))}:9002"
        command = (_BINARY, "cluster", *words, "--peer-address", asked)
        return subprocess.run(
            [*command, "--cluster-secret-file", str(self.secret)],
            capture_output=True,
            text=True,
            check=False,
        )

    def __enter__(self) -> Self:
        """Start all nodes. Raises `RuntimeError` where one does not serve, or something else does in its place."""
        for number in self.nodes:
            with (
                suppress(OSError),
                socket.create_connection((self.places.address(number), S3_PORT)),
            ):
                raise RuntimeError(f"{self.url(number)} is in use")
        try:
            for number in self.nodes:
                self.start(number)
            for number in self.nodes:
                self.wait_ready(number)
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._end()

    def _end(self) -> None:
        for number in [*self.processes]:
            self.kill(number)


def main() -> int:
    """Start a cluster, tell how it is reached, and serve until Ctrl-C."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with ExitStack() as stack:
        cause = why_not()
        places: Places = Loopback() if cause else stack.enter_context(Hosts(3))
        folder = Path(tempfile.mkdtemp(prefix="objstore-cluster-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        print(f"cluster: starting three nodes with their files in {folder}", flush=True)
        try:
            cluster = stack.enter_context(TrialCluster(places, folder))
        except RuntimeError as error:
            print(f"cluster: {error}", file=sys.stderr)
            return 1
        print(_introduction(cluster, cause), flush=True)
        with suppress(KeyboardInterrupt):
            signal.pause()
        print("\ncluster: ending")
    return 0


def _introduction(cluster: TrialCluster, cause: str) -> str:
    nodes = "\n".join(
        f"  node {number + 1}  S3 {cluster.url(number)}  console {cluster.url(number)[:-1]}1"
        f"  process {cluster.processes[number].pid}"
        for number in cluster.nodes
    )
    cut = f"Links cannot be cut here: {cause}." if cause else "Each is in a namespace: `ip netns`."
    return (
        f"{cluster.status()}\n{nodes}\n\n"
        f"Keys: {ACCESS_KEY} / {SECRET_KEY}. Kill any of the processes and go on with another node. {cut}\n"
        "Ctrl-C ends all of them and removes their data."
    )


if __name__ == "__main__":
    sys.exit(main())
