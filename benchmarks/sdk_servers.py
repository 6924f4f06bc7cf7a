"""The servers of sdk_bench.py: starting objstore and MinIO, and measuring their CPU time and memory."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks.e2e_bench import memory, session_pids
from benchmarks.sdk_load import ACCESS_KEY, BUCKET, SECRET_KEY, Client, Request
from objstore.bench.bucket import Store
from objstore.bench.local_server import free_port
from objstore.bench.signer import Credentials
from objstore.bench.target import Target
from objstore.config.settings import Secret
from objstore.model.limits import MIB
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.testing.endpoint import TlsFiles

START_TIMEOUT_S = 60.0
CLUSTER_SETTLE_S = 10.0
"""A new cluster balances its leaders in its first seconds."""
CLONE_NEWNET = 0x40000000
PEER_HOST = "192.0.2.1"
PEER_ADDRESSES = (f"127.0.1.{number}" for number in range(1, 255))
IDLE_WINDOW_S = 0.05
IDLE_WINDOWS_MAX = 40
IDLE_SHARE = 0.1
SEARCH_PATH = f"{os.environ['PATH']}:{Path(__file__).resolve().parents[1] / '.tools/bin'}"
"""Includes the directory into which `make etcd` downloads."""
ENVIRONMENT = {
    "OBJSTORE_ROOT_ACCESS_KEY": ACCESS_KEY,
    "OBJSTORE_ROOT_SECRET_KEY": SECRET_KEY,
}
MINIO_ENVIRONMENT = {
    "MINIO_ROOT_USER": ACCESS_KEY,
    "MINIO_ROOT_PASSWORD": SECRET_KEY,
    "MINIO_CI_CD": "1",  # Allows several directories on the root disk.
    "MINIO_UPDATE": "off",
}


class Shape(NamedTuple):
    """The layout that every compared store gets."""

    nodes: int
    drives: int
    tls: TlsFiles | None

    def directories(self, home: Path, node: int) -> list[Path]:
        """Create the data directories of a node, if they are missing."""
        found = [home / f"node{node}-drive{number}" for number in range(self.drives)]
        for directory in found:
            directory.mkdir(parents=True, exist_ok=True)
        return found


class Sample(NamedTuple):
    """One round of one case on one server."""

    rate: float
    cpu_us: float
    busiest_share: float
    latencies_s: list[float]


class Server:
    def __init__(self, name: str, endpoint: str, pid: int) -> None:
        self.name = name
        self.endpoint = endpoint
        self.pid = pid
        self.peak_mib = 0.0

    def measure(self, client: Client, requests: list[Request], concurrency: int) -> Sample:
        """Run requests. Their CPU time includes the background work that directly follows them."""
        pids = session_pids(self.pid)
        threads_before, before_s = thread_cpu_s(pids), cpu_s(pids)
        result = client.run(self.endpoint, requests, concurrency, self.sample_memory)
        self.sample_memory()
        wait_until_idle(pids)
        threads, used_s = thread_cpu_s(pids), cpu_s(pids) - before_s
        busiest_s = max(now - threads_before.get(thread, 0) for thread, now in threads.items())
        return Sample(
            rate=len(requests) / result["seconds"],
            cpu_us=used_s / len(requests) * 1e6,
            busiest_share=busiest_s / used_s,
            latencies_s=result["latencies_s"],
        )

    def sample_memory(self) -> None:
        self.peak_mib = max(self.peak_mib, memory(self.pid)["pss_mb"] * 1e6 / MIB)


def cpu_s(pids: list[int]) -> float:
    """Return the user and system time of processes, from the clocks of clock_getcpuclockid(3)."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def thread_cpu_s(pids: list[int]) -> dict[Path, float]:
    found = {}
    for pid in pids:
        for file in Path(f"/proc/{pid}/task").glob("*/schedstat"):
            with contextlib.suppress(OSError):  # The thread has exited.
                found[file] = int(file.read_text().split()[0]) / 1e9
    return found


def wait_until_idle(pids: list[int]) -> None:
    for _ in range(IDLE_WINDOWS_MAX):
        before_s = cpu_s(pids)
        time.sleep(IDLE_WINDOW_S)
        if cpu_s(pids) - before_s < IDLE_SHARE * IDLE_WINDOW_S:
            return


def isolate_network() -> None:
    """Move this process into a new network namespace with an address for MinIO, which refuses peers on 127.0.0.0/8."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise SystemExit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    for arguments in ("link set lo up", f"address add {PEER_HOST}/32 dev lo"):
        subprocess.run(["ip", *arguments.split()], check=True)


def start_objstore(
    program: Path, home: Path, shape: Shape, options: list[str]
) -> contextlib.AbstractContextManager[Server]:
    ports = [free_port() for _ in range(shape.nodes)]
    commands = objstore_commands(program, home, shape, options, ports)
    return running(commands, ENVIRONMENT, home, ports[0], shape.tls)


def objstore_commands(
    program: Path, home: Path, shape: Shape, options: list[str], ports: list[int]
) -> list[list]:
    """Create the files of a store, and return the command of each node."""
    common, tls = [program, "serve", *options], shape.tls
    if tls:
        common += ["--tls-cert", tls.cert, "--tls-key", tls.key]
    commands = [
        [*common, f"--address=127.0.0.1:{port}", *shape.directories(home, node)]
        for node, port in enumerate(ports)
    ]
    if shape.nodes > 1:
        secret = home / "secret"
        secret.touch(0o600)
        secret.write_bytes(subprocess.check_output([program, "cluster", "secret"]))
        peers = [f"{next(PEER_ADDRESSES)}:9002" for _ in ports]
        for command, peer in zip(commands, peers, strict=True):
            command.extend(
                ["--cluster-secret-file", secret, "--peer-address", peer, "--join", ",".join(peers)]
            )
    return commands


def start_minio(
    program: Path, home: Path, shape: Shape, options: list[str]
) -> contextlib.AbstractContextManager[Server]:
    ports = [free_port() for _ in range(shape.nodes)]
    commands = minio_commands(program, home, shape, options, ports)
    return running(commands, MINIO_ENVIRONMENT, home, ports[0], shape.tls)


def minio_commands(
    program: Path, home: Path, shape: Shape, options: list[str], ports: list[int]
) -> list[list]:
    """Create the files of a store, and return the command of each node."""
    certificates, tls = home / "certs", shape.tls
    certificates.mkdir(parents=True)
    if tls:
        shutil.copy(tls.cert, certificates / "public.crt")
        shutil.copy(tls.key, certificates / "private.key")
    is_cluster = shape.nodes > 1
    directories = [shape.directories(home, node) for node in range(shape.nodes)]
    # The nodes alternate, as in `http://node{1...5}/drive{1...4}`, so that each erasure set spans all of them.
    drives = [
        f"http://{PEER_HOST}:{port}{directory}" if is_cluster else directory
        for row in zip(*directories, strict=True)
        for port, directory in zip(ports, row, strict=True)
    ]
    host = "" if is_cluster else "127.0.0.1"
    common = [program, "server", "--certs-dir", certificates, *options]
    return [[*common, f"--address={host}:{port}", *drives] for port in ports]


def launch(commands: list[list], environment: dict[str, str], home: Path) -> subprocess.Popen:
    """Start nodes in one new session, with their log in `home`."""
    lines = [
        shlex.join([*map(str, command), f"--console-address=127.0.0.1:{free_port()}"])
        for command in commands
    ]
    with (home / "log").open("ab") as log:
        return subprocess.Popen(
            ["sh", "-c", " & ".join([*lines[1:], f"exec {lines[0]}"])],
            env=environment | {"PATH": SEARCH_PATH, "HOME": str(home)},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )


def kill(process: subprocess.Popen) -> None:
    """End what `launch` started."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


@contextlib.contextmanager
def running(
    commands: list[list], environment: dict[str, str], home: Path, port: int, tls: TlsFiles | None
) -> Iterator[Server]:
    """Run the nodes of a store in one session, with their log in `home`, and create the bucket."""
    keys = Credentials(ACCESS_KEY, Secret(SECRET_KEY), "us-east-1")
    target = Target("127.0.0.1", port, bool(tls), keys, tls and tls.authority)
    process = launch(commands, environment, home)
    try:
        if not create_bucket(target, process):
            raise SystemExit(f"{home.name} did not start:\n{(home / 'log').read_text()}")
        time.sleep(CLUSTER_SETTLE_S if len(commands) > 1 else 0)
        wait_until_idle(session_pids(process.pid))
        yield Server(home.name, target.url, process.pid)
    finally:
        kill(process)


def create_bucket(target: Target, process: subprocess.Popen) -> bool:
    """Retry until the server is ready. Return False if it exits or takes too long."""
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline_s:
        with contextlib.suppress(StartupError):
            asyncio.run(Store(target, SystemClock()).make_place(BUCKET, ""))
            return True
        time.sleep(0.2)
    return False
