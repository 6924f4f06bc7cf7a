"""Healing speed: the rates of a rebuild and a rebalance beside the clients' write rate, and what a rebuild costs the clients.

    PYTHONPATH=. python benchmarks/heal_bench.py                          # three nodes, copies of small objects
    PYTHONPATH=. python benchmarks/heal_bench.py --kib 8192               # large objects
    PYTHONPATH=. python benchmarks/heal_bench.py --kib 8192 --nodes 6     # erasure coding
    PYTHONPATH=. python benchmarks/heal_bench.py --nodes 1 --drives 3     # one server with several directories
    PYTHONPATH=. python benchmarks/heal_bench.py --kib 8192 --nodes 4 --drives 4 --remove     # 8+4, and a lost node is removed

Clients write for some seconds. Then the last node is replaced by an empty one, once while the store is idle and once under load,
and a node is added. A single server replaces and adds a directory instead. With `--remove`, the last node is stopped before
the addition and removed after it, so that the rebalance has to decode its shards. Each rate includes the job's catalog scans.

It exits with 1 if a job is slower than half the write rate, or the clients keep less than 80% of their throughput.
"""

from __future__ import annotations

import argparse
import http.client
import itertools
import os
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from botocore.config import Config

from benchmarks.e2e_bench import session_pids
from benchmarks.sdk_servers import cpu_s
from tests.kit.machines.files import wipe
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

CLIENTS = 16
LOAD_S = 8.0
WARM_UP_S = 4.0
"""The replaced node has just started, and is still copying its catalog replicas."""
RATE_SHARE_MIN = 0.5
THROUGHPUT_SHARE_MIN = 0.8
TIMEOUT_S = 100.0


class Run(NamedTuple):
    """The objects that one phase handled, its duration, and the CPU time of all nodes."""

    objects: int
    seconds: float
    cpu_s: float

    @property
    def rate(self) -> float:
        return self.objects / self.seconds


class Store(MixedCluster):
    """A cluster with a spare node, or a single server."""

    def __init__(self, folder: Path, nodes: int, drives: int, size: int) -> None:
        super().__init__(folder, nodes=nodes + (nodes > 1), drives=drives)
        self.body = os.urandom(size)
        self.last = nodes - 1
        seeds = ",".join(map(self.peer_address, range(nodes)))
        self.options = ["--join", seeds] if nodes > 1 else []

    def launch(self, *nodes: int) -> None:
        for node in nodes:
            self.start(node, options=self.options)
        for node in nodes:
            self.wait_ready(node)

    def used_s(self) -> float:
        return cpu_s([pid for each in self.processes.values() for pid in session_pids(each.pid)])

    def job(self, name: str) -> Any:
        return next(job for job in self.admin(0, "activity")["jobs"] if job["name"] == name)

    def is_counting(self) -> bool:
        """Return whether the rebuild is still reading the catalog, and so has not begun to write."""
        progress = self.job("rebuild")["progress"]
        return bool(progress and progress["is_counting"])

    def count_logged(self, event: str) -> int:
        return sum(self.log(node).count(event) for node in self.processes)

    def drive_clients(self, key_of: Callable[[int], str], is_over: Callable[[], bool]) -> Run:
        """Let clients on all nodes write until `is_over`. They use presigned URLs, so that they need little CPU."""
        config, numbers = Config(signature_version="s3v4"), itertools.count()
        signers = [self.client(node, config=config) for node in range(self.last + 1)]

        def write(client: int) -> None:
            node = client % len(signers)
            connection = http.client.HTTPConnection(urlsplit(self.url(node)).netloc, timeout=60)
            while not is_over():
                target = {"Bucket": "bench", "Key": key_of(next(numbers))}
                url = urlsplit(signers[node].generate_presigned_url("put_object", target))
                connection.request("PUT", f"{url.path}?{url.query}", self.body)
                response = connection.getresponse()
                if text := response.read():
                    raise RuntimeError(text)
            connection.close()

        started_s, before_s = time.monotonic(), self.used_s()
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(write, range(CLIENTS)))
        return Run(next(numbers), time.monotonic() - started_s, self.used_s() - before_s)

    def time_job(self, objects: int, is_done: Callable[[], bool]) -> Run:
        started_s, before_s = time.monotonic(), self.used_s()
        wait_until(is_done, self.log_tails, TIMEOUT_S, every_s=0.1)
        return Run(objects, time.monotonic() - started_s, self.used_s() - before_s)

    def replace(self) -> Callable[[], bool]:
        """Empty the last node or directory. Return when its rebuild has started, with a check for the end of the rebuild."""
        started, ended = self.count_logged("rebuild_started"), self.count_logged("missed=0")
        directories = self.directories(self.last)
        self.stop(self.last)
        for directory in directories if self.last else directories[-1:]:
            wipe(directory)
        self.launch(self.last)
        wait_until(lambda: self.count_logged("rebuild_started") > started, self.log_tails)
        return lambda: self.count_logged("missed=0") > ended

    def grow(self, *, removes: bool) -> Run:
        """Add a node or a directory, and time the rebalance."""
        if self.last:
            self.launch(self.last + 1)
            if removes:
                self.stop(self.last)
            self.admin(0, "nodes", "POST", {"add": self.peer_address(self.last + 1)})
            if removes:
                remove = partial(self.cluster_command, 0, "remove", self.peer_address(self.last))
                wait_until(lambda: remove().returncode == 0, self.log_tails)
        else:
            self.stop(0)
            self._drives += 1
            self.launch(0)

        run = self.time_job(0, lambda: not self.job("move")["is_running"])
        added = self.directories(len(self.nodes) - 1)[-1 if not self.last else 0 :]
        names = {file.name.partition("-")[0] for each in added for file in each.glob("shards/*/*")}
        return run._replace(objects=len(names))


def after(seconds: float) -> Callable[[], bool]:
    end_s = time.monotonic() + seconds
    return lambda: time.monotonic() > end_s


def measure(store: Store, write_s: float, *, removes: bool) -> bool:
    """Print the figures, and return whether they meet the targets."""

    def show(label: str, run: Run) -> None:
        print(
            f"{label:<24}{run.rate:8.1f} objects/s {run.rate * len(store.body) / 2**20:7.1f} MiB/s"
            f"{run.rate / written.rate:6.2f} of the write rate"
            f"{1e3 * run.cpu_s / max(1, run.objects):7.1f} ms CPU each  ({run.objects} in {run.seconds:.1f} s)",
            flush=True,
        )

    def overwrite(number: int) -> str:
        return f"load/{number % CLIENTS}"

    store.launch(*range(store.last + 1))
    store.client(0).create_bucket(Bucket="bench")
    written = store.drive_clients(str, after(write_s))
    show("client writes", written)
    rebuilt = store.time_job(written.objects, store.replace())
    show("rebuild", rebuilt)

    before = store.drive_clients(overwrite, after(LOAD_S))
    is_rebuilt = store.replace()
    store.drive_clients(overwrite, after(WARM_UP_S))
    while store.is_counting():
        store.drive_clients(overwrite, after(WARM_UP_S))
    done = store.job("rebuild")["done"] or 0
    during = store.drive_clients(overwrite, after(LOAD_S))
    job = store.job("rebuild")
    note = (
        f"{(job['done'] or 0) - done} objects rebuilt meanwhile"
        if job["is_running"]
        else "the rebuild ended earlier: raise --seconds"
    )
    kept = during.rate / before.rate
    print(f"clients during a rebuild{during.rate:8.1f} objects/s, {kept:.0%} of before ({note})")
    wait_until(is_rebuilt, store.log_tails, TIMEOUT_S)

    moved = store.grow(removes=removes)
    show("rebalance", moved)
    is_fast = min(rebuilt.rate, moved.rate) >= RATE_SHARE_MIN * written.rate
    return is_fast and kept >= THROUGHPUT_SHARE_MIN


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--drives", type=int, default=1, help="directories of each node")
    parser.add_argument("--kib", type=int, default=128, help="object size")
    parser.add_argument("--seconds", type=float, default=12.0, help="how long the clients write")
    parser.add_argument("--remove", action="store_true", help="the added node replaces a lost one")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="objstore-heal-") as folder,
        Store(Path(folder), options.nodes, options.drives, options.kib * 1024) as store,
    ):
        return int(not measure(store, options.seconds, removes=options.remove))


if __name__ == "__main__":
    sys.exit(main())
