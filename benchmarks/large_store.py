"""The servers of `large_bench`, and the figures that it collects from them."""

from __future__ import annotations

import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.fill import Contents, FillError, fill
from benchmarks.memory_cap import MemoryCap, evict
from benchmarks.sdk_servers import cpu_s
from objstore.operating_system import machine
from tests.kit.machines.mixed_cluster import MixedCluster, http_get, node_environment
from tests.kit.waiting import wait_until

BUCKET = "large"
MIB = 2**20
CAP_BYTES_MIN = 384 * MIB
"""A lower cap leaves too little for the processes of a node."""
_STARTED_S = time.monotonic()


def say(text: str) -> None:
    minutes, seconds = divmod(int(time.monotonic() - _STARTED_S), 60)
    print(f"[{minutes:3d}:{seconds:02d}] {text}", flush=True)


def process_tree(pid: int) -> list[int]:
    """Return a process and its descendants. A node's etcd member has a session of its own."""
    children: list[str] = []
    with suppress(OSError):  # The process has exited.
        for task in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(OSError):
                children += (task / "children").read_text().split()
    return [pid, *(each for child in children for each in process_tree(int(child)))]


class Figure(NamedTuple):
    """One measured value. `rows` is the size of the store, or 0 for a comparison of sizes."""

    name: str
    rows: int
    value: float
    target: str = ""
    is_met: bool | None = None


@dataclass
class Report:
    figures: list[Figure] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    series: dict[str, Any] = field(default_factory=dict)

    def add(self, name: str, rows: int, value: float, *, at_most: float | None = None) -> None:
        if at_most is None:
            self.judge(Figure(name, rows, value))
        else:
            self.judge(Figure(name, rows, value, f"<= {at_most:g}", value <= at_most))

    def judge(self, figure: Figure) -> None:
        self.figures.append(figure)
        say(f"  {figure.name}: {figure.value:,.2f}{'  NOT MET' * (figure.is_met is False)}")

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)


class Setup(NamedTuple):
    """The settings of one run."""

    code: Path
    """A copy of the product, so that a restarted node runs the same code even if the checkout changes."""
    memory_percent: int
    timeout_s: float
    report: Report


class Finished(NamedTuple):
    exit_code: int
    output: str
    cpu_s: float


class LargeStore(MixedCluster):
    """A standalone server, or a cluster of three nodes with a spare fourth. Start nodes only from the main thread."""

    def __init__(
        self, folder: Path, setup: Setup, rows: int, *, is_cluster: bool = False, drives: int = 1
    ) -> None:
        super().__init__(folder, nodes=4 if is_cluster else 1, drives=drives)
        self.setup, self.report, self.rows, self.is_cluster = setup, setup.report, rows, is_cluster
        self.members = [0, 1, 2] if is_cluster else [0]
        self.label = "three nodes" if is_cluster else "one directory"
        if drives > 1:
            self.label = f"{drives} directories"
        self._caps: dict[int, MemoryCap] = {}

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        for cap in self._caps.values():
            cap.close()

    def _prefix(self, node: int) -> Sequence[str]:
        return self._caps[node].prefix if node in self._caps else ()

    def launch(self, *nodes: int, options: Sequence[str] = ()) -> None:
        """Start the given nodes, or all members, and wait until they are ready."""
        words = ["--scrub-interval-s", "0", *options]
        if self.is_cluster:
            words += ["--join", ",".join(map(self.peer_address, range(3)))]
        for node in nodes or self.members:
            self.start(node, self.setup.code, words)
        for node in nodes or self.members:
            self.wait_ready(node)

    def create(self) -> None:
        self.launch()
        self.wait_healed()
        self.client(0, attempts=5).create_bucket(Bucket=BUCKET)

    def kill(self, *nodes: int) -> None:
        """Also wait for the nodes' etcd members, which get SIGTERM from the kernel and still use their directories."""
        handles = {}
        for node in nodes:
            for pid in process_tree(self.processes[node].pid)[1:]:
                with suppress(ProcessLookupError):
                    handles[pid] = machine.exit_descriptor(pid)
        super().kill(*nodes)
        for pid, handle in handles.items():
            has_exited, _, _ = select.select([handle], [], [], 10 if self.processes else 0)
            if not has_exited:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            select.select([handle], [], [], 60)
            os.close(handle)

    def erase(self, node: int) -> None:
        """Empty the drives of a node that is not running."""
        shutil.rmtree(self.directories(node)[0].parent)

    def fill(self, contents: Contents) -> None:
        """Stop the store, fill it, and cap the memory of the processes that start from now on."""
        directories = [each for node in self.members for each in self.directories(node)]
        for pause_s in (1, 5, 20):  # All replicas must have applied the creation of the bucket.
            time.sleep(pause_s)
            self.stop(*self.processes)
            started_s = time.monotonic()
            try:
                fill(directories, BUCKET, contents)
                break
            except FillError as error:
                say(f"  {error}")
                self.launch()
        else:
            raise RuntimeError("the store cannot be filled")
        catalogs = [each / "catalog.sqlite" for each in directories]
        for path in catalogs:
            evict(path)
        self.report.add(f"fill, {self.label}: seconds", self.rows, time.monotonic() - started_s)
        size = catalogs[0].stat().st_size
        self.report.add(f"catalog, {self.label}: bytes per object", self.rows, size / self.rows)
        self._cap_memory(size * len(self.directories(0)))

    def _cap_memory(self, catalog_bytes: int) -> None:
        limit = max(CAP_BYTES_MIN, catalog_bytes * self.setup.memory_percent // 100)
        outcome = "no memory cap"
        if self.setup.memory_percent and catalog_bytes <= limit:
            outcome += f", because {limit // MIB:,} MiB would not be below that"
        elif self.setup.memory_percent:
            try:
                for node in range(len(self.nodes) + 1):  # The last one is for commands.
                    self._caps[node] = MemoryCap(limit, self.folder)
            except OSError as error:
                outcome += f", because the machine refused ({error})"
            else:
                outcome = f"memory of each node and command capped at {limit // MIB:,} MiB"
        text = f"{self.label}, {self.rows:,} rows: {catalog_bytes // MIB:,} MiB of catalog per node; {outcome}."
        say(f"  {text}")
        self.report.note(text[0].upper() + text[1:])

    def command(self, *words: str, node: int = 0) -> Finished:
        """Run `objstore-node` without a time limit. In a cluster, it calls the given node."""
        peer = self._peer_options(node) if self.is_cluster else []
        line = [*self._prefix(len(self.nodes)), *self._command([*words, *peer])]
        environment = node_environment(self.setup.code)
        with tempfile.TemporaryFile("w+") as output:
            process = subprocess.Popen(
                line, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
            try:
                _, status, usage = os.wait4(process.pid, 0)
                process.returncode = os.waitstatus_to_exitcode(status)
            finally:
                process.kill()
                process.wait()
            output.seek(0)
            return Finished(process.returncode, output.read(), usage.ru_utime + usage.ru_stime)

    def require_running(self) -> None:
        for node, process in self.processes.items():
            if (code := process.poll()) is not None:
                raise RuntimeError(f"node {node} exited with {code}:\n{self.log(node)[-2000:]}")

    def wait_healed(self, timeout_s: float = 0) -> None:
        """Wait until `cluster wait` succeeds and every catalog replica is a voter. Raises `TimeoutError`."""

        def obstacle() -> str:
            self.require_running()
            result = self.command("cluster", "wait", "--timeout", "60")
            if result.exit_code:
                return result.output[-1500:] or f"exit code {result.exit_code}"
            return "" if self.is_catalog_whole() else "catalog replicas are still being copied"

        if self.is_cluster:
            limit_s = max(timeout_s, self.setup.timeout_s)
            wait_until(obstacle, "healing", limit_s, accept=lambda text: not text, every_s=2)

    def is_catalog_whole(self) -> bool:
        names = ("partitions_to_align", "replicas_learner", "replicas_offline")
        with suppress(OSError):
            return not self.metric(*(f"objstore_metadata_{name}" for name in names))
        return False

    def metric(self, *names: str) -> float:
        """Return the sum of the named series over all running nodes. Raises `OSError`."""
        total = 0.0
        for node in list(self.processes):
            lines = http_get(f"{self.url(node)}/_/metrics").decode().splitlines()
            values = dict(line.rsplit(" ", 1) for line in lines if line.startswith(names))
            total += sum(float(values[name]) for name in names)
        return total

    def used_s(self) -> float:
        """Return the CPU time so far of all running nodes and their etcd members."""
        return cpu_s([pid for each in self.processes.values() for pid in process_tree(each.pid)])
