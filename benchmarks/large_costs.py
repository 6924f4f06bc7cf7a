"""The CPU time per backed-up, swept, expired and repaired object in a large store, for `large_bench`."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from benchmarks.fill import Contents
from benchmarks.large_store import BUCKET, LargeStore, say
from tests.kit.waiting import wait_until

EXPIRED_SAMPLE = 20_000
REPAIRED_SAMPLE = 3_000
IDLE_S = 3.0
POLL_S = 0.2
CPU_PER_OBJECT = "CPU us per object"


class Backup(NamedTuple):
    cpu_s: float
    seconds: float
    total_bytes: int
    """The disk space of all backups in the folder."""


def _idle_rate(store: LargeStore, probe: Callable[[], object] = int) -> float:
    """Return the CPU seconds per second of the running nodes, which have no work but to respond to `probe`."""
    if not store.processes:
        return 0.0
    probe()
    time.sleep(IDLE_S)  # A node loads modules after it is ready.
    rates = []
    for _ in range(3):
        started_s, before_s = time.monotonic(), store.used_s()
        while time.monotonic() < started_s + IDLE_S / 3:
            time.sleep(POLL_S)
            probe()
        rates.append((store.used_s() - before_s) / (time.monotonic() - started_s))
    return sorted(rates)[1]


def disk_bytes(folder: Path) -> int:
    """Count a file with several hard links once."""
    blocks = {}
    for parent, folders, files in os.walk(folder):
        for name in folders + files:
            status = os.lstat(f"{parent}/{name}")
            blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())


def _back_up(store: LargeStore, idle_rate: float) -> Backup:
    target = store.folder / "backups"
    sources = [] if store.is_cluster else map(str, store.directories(0))
    started_s, before_s = time.monotonic(), store.used_s()
    result = store.command("backup", *sources, "--to", str(target))
    seconds = time.monotonic() - started_s
    if result.exit_code:
        raise RuntimeError(f"backup exited with {result.exit_code}:\n{result.output[-2000:]}")
    nodes_s = store.used_s() - before_s - idle_rate * seconds
    return Backup(result.cpu_s + nodes_s, seconds, disk_bytes(target))


class BackupCost:
    """Create it while the store is empty, to measure the fixed cost of a backup."""

    def __init__(self, store: LargeStore) -> None:
        self._store = store
        self._idle_rate = _idle_rate(store) if store.is_cluster else 0.0
        self._fixed_s = _back_up(store, self._idle_rate).cpu_s
        shutil.rmtree(store.folder / "backups")

    def measure(self) -> None:
        store, rows = self._store, self._store.rows
        add, name = store.report.add, f"backup, {store.label}"
        say(f"{name}: two backups")
        store.report.note(
            "Backup: the whole store. CPU time of the command and of the cluster's nodes, minus idle time and "
            "minus a backup of the empty store. The standalone server is stopped."
        )
        try:
            first = _back_up(store, self._idle_rate)
            add(f"{name}: {CPU_PER_OBJECT}", rows, 1e6 * (first.cpu_s - self._fixed_s) / rows)
            add(f"{name}: seconds", rows, first.seconds)
            add(f"{name}: bytes per object", rows, first.total_bytes / rows)
            second = _back_up(store, self._idle_rate)
            added = 100 * (second.total_bytes / first.total_bytes - 1)
            add(f"second {name}: adds %", rows, added, at_most=5)
            add(f"second {name}: seconds", rows, second.seconds)
        finally:
            shutil.rmtree(store.folder / "backups", ignore_errors=True)


def _wait(store: LargeStore, probe: Callable[[], float], least: float, every_s: float) -> float:
    def checked() -> float:
        store.require_running()
        return probe()

    return wait_until(
        checked,
        f"a count of {least}",
        store.setup.timeout_s,
        accept=lambda count: count >= least,
        every_s=every_s,
    )


class SweepCost:
    """Create it while the store is empty, to measure the fixed cost of a sweep."""

    def __init__(self, store: LargeStore, name: str = "sweep") -> None:
        self._store, self._name = store, name
        self._idle_rate = _idle_rate(store)
        store.stop(0)
        self._fixed_s = self._sweep()[0]

    def _sweep(self) -> tuple[float, float]:
        """Start the server and wait for one sweep. Return its CPU time and its duration."""
        store = self._store
        offset = len(store.log(0))
        store.launch(options=["--sweep-interval-s", "5"])
        _wait(store, lambda: store.log(0).count("sweep_started", offset), 1, 0.01)
        started_s, before_s = time.monotonic(), store.used_s()
        _wait(store, lambda: store.log(0).count("sweep_ended", offset), 1, 0.1)
        seconds = time.monotonic() - started_s
        return store.used_s() - before_s - self._idle_rate * seconds, seconds

    def measure(self) -> None:
        store, rows, name = self._store, self._store.rows, self._name
        say(name)
        store.report.note(
            "Sweep: one whole sweep, per object of the store, minus idle time and minus a sweep of the empty store."
        )
        used_s, seconds = self._sweep()
        store.stop(0)
        store.report.add(f"{name}: {CPU_PER_OBJECT}", rows, 1e6 * (used_s - self._fixed_s) / rows)
        store.report.add(f"{name}: seconds", rows, seconds)


def _measure_sample(
    store: LargeStore, name: str, done: Callable[[], float], sample: int, idle_rate: float
) -> None:
    """Measure a job from the time at which it has warmed up until it has handled `sample` more objects."""
    first = _wait(store, done, done() + sample // 10, POLL_S)
    started_s, before_s = time.monotonic(), store.used_s()
    count = _wait(store, done, first + sample, POLL_S) - first
    seconds = time.monotonic() - started_s
    used_s = store.used_s() - before_s - idle_rate * seconds
    store.report.add(f"{name}: {CPU_PER_OBJECT}", store.rows, 1e6 * used_s / count)
    store.report.add(f"{name}: objects per second", store.rows, count / seconds)


def measure_expiration(store: LargeStore) -> None:
    """This deletes objects, so it is the last use of a store."""

    def expired() -> float:
        return store.metric('objstore_lifecycle_actions{action="expire"}')

    say("expiration")
    sample = min(EXPIRED_SAMPLE, store.rows // 2)
    store.report.note(
        f"Expiration: a rule expires all objects; a sample of the first {sample:,} after a warm-up, minus idle time."
    )
    store.launch()
    idle_rate = _idle_rate(store, expired)
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    store.client(0).put_bucket_lifecycle_configuration(
        Bucket=BUCKET, LifecycleConfiguration={"Rules": [rule]}
    )
    _measure_sample(store, "expiration", expired, sample, idle_rate)
    store.kill(0)


def measure_repair(store: LargeStore) -> None:
    """Fill an empty store of three directories as if one had been offline for every write, and let it return."""
    returned = store.directories(0)[-1]

    def repaired() -> float:
        return sum(len(files) for _, _, files in os.walk(returned / "shards"))

    sample = min(REPAIRED_SAMPLE, store.rows // 4)
    store.report.note(
        f"Repair: a server with three directories, whose objects are all in the repair queue; a sample of {sample:,} "
        f"at the head of the queue, minus idle time. Only the oldest {4 * sample:,} objects have shard files."
    )
    store.create()
    idle_rate = _idle_rate(store)
    store.fill(Contents(store.rows, shard_every=1, offline=returned, files_below=4 * sample))
    store.launch()
    _measure_sample(store, "repair", repaired, sample, idle_rate)
