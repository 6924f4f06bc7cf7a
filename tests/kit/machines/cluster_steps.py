"""Maintenance and disasters of a three-node cluster. Each step causes its situation, and then follows the manual."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from operator import not_
from pathlib import Path
from random import Random
from time import monotonic
from typing import Final, Self

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.kit.clients.key_histories import KeyHistories
from tests.kit.machines.documented_cluster import DocumentedCluster
from tests.kit.waiting import wait_until

__all__ = [
    "CONFIG",
    "MULTI_DRIVE_STEPS",
    "STEPS",
    "Workload",
    "lose_drives",
    "lose_etcd_while_a_node_is_down",
    "lose_mirrors",
    "roll_back_etcd",
    "start_and_upgrade",
    "upgrade_etcd",
]

CONFIG: Final = Config(retries={"max_attempts": 0}, connect_timeout=10, read_timeout=60)
"""A retried call could take effect twice, which a history cannot express."""
_QUIET_S: Final = 300.0
_THIRD: Final = 2
_FOURTH: Final = 3
_KEPT_SIZES: Final = (100, 40_000, 700_000)


class Workload(KeyHistories):
    """Clients on every node for the length of the block, and objects that are written before each step and never change."""

    def __init__(
        self,
        cluster: DocumentedCluster,
        pattern: Callable[[int, int], bytes],
        bucket: str,
        *,
        clients: str = "a",
        pause_s: float = 0.3,
    ) -> None:
        """`clients` has a letter for each client of a node."""
        super().__init__(bucket, pattern, Random(0), BotoCoreError, ClientError, pause_s=pause_s)
        self.longest_pause_s: dict[str, float] = {}
        """For each kind of step, the longest call through a node that the step did not touch."""
        self._cluster = cluster
        self._names = [f"{number}{letter}" for number in cluster.nodes for letter in clients]
        self._kept: list[tuple[str, int]] = []
        self._pool = ThreadPoolExecutor(len(self._names))
        self._running: list[Future[None]] = []

    def __enter__(self) -> Self:
        self._cluster.client(0).create_bucket(Bucket=self._bucket)
        assert self._cluster.ask("pace", "100").returncode == 0
        for name in self._names:
            client = self._cluster.client(int(name[0]), config=CONFIG)
            self._running.append(self._pool.submit(self.run, client, name))
        return self

    def __exit__(self, *_: object) -> None:
        self.end()
        self._pool.shutdown()
        for client in self._running:
            client.result()

    def play(self, step: Callable[[DocumentedCluster, Workload], None]) -> None:
        """Create a bucket with objects, run the step, and wait until every client is served again."""
        s3, bucket = self._cluster.client(0), f"{self._bucket}-kept-{len(self._kept)}"
        s3.create_bucket(Bucket=bucket)
        for size in _KEPT_SIZES:
            s3.put_object(Bucket=bucket, Key=str(size), Body=self._pattern(size, len(self._kept)))
        self._kept.append((bucket, len(self._kept)))
        started_s = monotonic()
        step(self._cluster, self)
        self.wait_for_all(_QUIET_S)
        kind = step.__name__
        self.longest_pause_s[kind] = max(self.longest_s, self.longest_pause_s.get(kind, 0))
        print(f"{monotonic() - started_s:4.0f} s  {self.told()}", flush=True)  # noqa: T201 - progress of a long run

    def verify(self) -> None:
        """Compare the store with everything that clients were told."""
        clients = [self._cluster.client(number) for number in self._cluster.nodes]
        self.check(clients)
        for bucket, number in self._kept:
            s3 = clients[number % len(clients)]
            for size in _KEPT_SIZES:
                body = s3.get_object(Bucket=bucket, Key=str(size))["Body"].read()
                assert body == self._pattern(size, number), (bucket, size)
        assert not self.errors, self.errors


def start_and_upgrade(
    cluster: DocumentedCluster, release: Path, pattern: Callable[[int, int], bytes]
) -> Workload:
    """Start the cluster with an older release, and upgrade it under load. Return that load, for `verify`."""

    def upgrade(cluster: DocumentedCluster, load: Workload) -> None:
        load.begin("upgrade", set())
        assert "raised" in cluster.follow("Upgrade")

    cluster.release = dict.fromkeys(cluster.nodes, release)
    cluster.follow("Start a cluster")
    with Workload(cluster, pattern, "old") as load:
        load.play(upgrade)
    return load


def upgrade_etcd(cluster: DocumentedCluster, load: Workload) -> None:
    """Install `etcd_package` everywhere. The clients of the other nodes notice nothing."""
    for number in cluster.nodes:
        load.begin(f"upgrade etcd on node {number}", {str(n) for n in cluster.nodes if n != number})
        cluster.follow("Upgrade etcd", [number])
        load.wait_for_all(_QUIET_S)


def roll_back_etcd(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("roll back etcd", set())
    cluster.follow("Roll back etcd")
    cluster.follow("Rebuild etcd")


def add_and_retire(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("add and retire a node", {"0", "1", "2"})
    cluster.install(_FOURTH)
    cluster.follow("Add a node")
    assert any(cluster.directory(_FOURTH).glob("shards/*/*"))
    cluster.follow("Decommission a node")
    cluster.wipe(_FOURTH)


def restart_dead_node(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("restart a dead node", {"0", "1"})
    cluster.kill(2)
    wait_until(lambda: "\ndown " in cluster.ask("status").stdout, "the node to be missed")
    cluster.follow("One node is down or lost")


def replace(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("replace a node", {"0", "1"})
    cluster.kill(2)
    cluster.wipe(2)
    wait_until(lambda: cluster.ask("status").returncode == 1, "the node to be missed")
    cluster.follow("Replace a node")


def damage_etcd_member(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("damage an etcd member", {"0", "2"})
    cluster.kill(1)
    database = next(
        path for path in cluster.directory(1).rglob("snap/db") if "lost" not in path.parts
    )
    database.write_bytes(database.read_bytes()[:8192].ljust(database.stat().st_size, b"\0"))
    cluster.start(1)
    cluster.follow("One etcd member is damaged")


def roll_back_one_node(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("restore one node from a VM snapshot", {"0", "1"})
    cluster.client(0).create_bucket(Bucket="scratch")
    with _vm_snapshot(cluster, 2):
        for number in range(16):
            body = bytes(_KEPT_SIZES[-1])
            cluster.client(2).put_object(Bucket="scratch", Key=str(number), Body=body)
        load.wait_for_all(_QUIET_S)
        cluster.kill(2)
    cluster.follow("A node or etcd was restored from a snapshot")
    assert "node_rolled_back" in cluster.log(2)


def lose_etcd(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("lose etcd in a power failure", set())
    cluster.kill(*cluster.nodes)
    _delete(cluster, cluster.nodes, "cluster/etcd")
    cluster.follow("Rebuild etcd")


def lose_etcd_while_a_node_is_down(cluster: DocumentedCluster, load: Workload) -> None:
    """The cluster has drive tolerance 2. It waits for the third node, which may have the last change."""
    load.begin("lose etcd in a power failure, after which one node stays off", set())
    running = [number for number in cluster.nodes if number != _THIRD]
    cluster.kill(*cluster.nodes)
    _delete(cluster, running, "cluster/etcd")
    for number in running:
        cluster.start(number)
    cluster.follow("Let the nodes rebuild etcd")


def lose_drives(cluster: DocumentedCluster, load: Workload) -> None:
    """One drive of each node is replaced, which the erasure code survives and some catalog partitions do not."""
    load.begin("lose a drive in each node", set())
    with load.paused():
        _wait_for_all_copies(cluster)
        cluster.stop(*cluster.nodes)
        for number in cluster.nodes:
            cluster.wipe(number, drives=[-1])
    cluster.follow("Too many drives are lost")


def lose_mirrors(cluster: DocumentedCluster, load: Workload) -> None:
    load.begin("lose etcd and all mirrors", set())
    (backups := cluster.folder / "backup").mkdir()
    saved = cluster.ask("control-store", "save", str(backups / "control.bak"))
    assert saved.returncode == 0, saved.stderr
    cluster.kill(*cluster.nodes)
    _delete(cluster, cluster.nodes, "cluster")
    cluster.follow("etcd and all mirrors are lost")
    shutil.rmtree(backups)


def lose_two_nodes(cluster: DocumentedCluster, load: Workload) -> None:
    """A write is acknowledged by two nodes, so the load pauses until the third has it too."""
    load.begin("lose two of three nodes", set())
    with load.paused():
        _wait_for_all_copies(cluster)
        for number in (1, 2):
            cluster.kill(number)
            cluster.wipe(number)
    assert "MAY BE MISSING" in cluster.follow("Two or more nodes are lost")


def lose_all_nodes(cluster: DocumentedCluster, load: Workload) -> None:
    """One backup runs under load. Nothing is written after the second one, which is restored."""
    load.begin("back up, lose all nodes and restore", set())
    cluster.follow("Back up")
    with load.paused():
        cluster.follow("Back up")
        for number in cluster.nodes:
            cluster.kill(number)
            cluster.wipe(number)
    cluster.follow("All nodes are lost")
    shutil.rmtree(cluster.folder / "backup")


def _wait_for_all_copies(cluster: DocumentedCluster) -> None:
    wait_until(lambda: cluster.ask("check").returncode == 0, "all copies", _QUIET_S)


def _delete(cluster: DocumentedCluster, nodes: Sequence[int], folder: str) -> None:
    """Delete a folder from all drives of killed nodes."""
    for number in nodes:
        wait_until(partial(cluster.has_etcd_process, number), "etcd to exit", accept=not_)
        for directory in cluster.directories(number):
            if (directory / folder).exists():
                shutil.rmtree(directory / folder)


@contextmanager
def _vm_snapshot(cluster: DocumentedCluster, number: int) -> Iterator[None]:
    """Copy the directory of a running node, and put the copy back after the block, which must stop the node."""
    copy, group = cluster.folder / "vm-snapshot", cluster.processes[number].pid
    os.killpg(group, signal.SIGSTOP)
    try:
        shutil.copytree(cluster.directory(number), copy, symlinks=True)
    finally:
        os.killpg(group, signal.SIGCONT)
    yield
    cluster.wipe(number)
    shutil.copytree(copy, cluster.directory(number), symlinks=True, dirs_exist_ok=True)
    shutil.rmtree(copy)


STEPS: Final = (
    add_and_retire,
    restart_dead_node,
    replace,
    damage_etcd_member,
    roll_back_one_node,
    lose_etcd,
    lose_two_nodes,
    lose_all_nodes,
)
MULTI_DRIVE_STEPS: Final = (add_and_retire, replace, lose_etcd_while_a_node_is_down)
"""The other steps are written for three copies, or for one directory per node."""
