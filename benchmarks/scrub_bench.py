"""The throughput of clients while the scrub runs, relative to their throughput while it is paused.

One server is filled with inline, small and large objects. Each workload then alternates between the two states, so that a drift
of the machine affects both alike. A pass starts with a check of the catalog file, which each pause restarts, so short rounds can
show no progress. `--rate SECONDS` instead measures one uninterrupted pass beside small GETs.

Usage: python -m benchmarks.scrub_bench [--drives 1] [--nodes 1] [--workers 1] [--rounds 5] [--seconds 4] [--folder DIR]
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from time import monotonic
from urllib.parse import urlsplit

from objstore.bench import cases
from objstore.bench.bodies import Bodies
from objstore.bench.load import Limits, run_load
from objstore.bench.request import Script
from objstore.bench.signer import Credentials
from objstore.bench.target import Target
from objstore.config.settings import Secret
from objstore.operating_system.clock import SystemClock
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until

SIZES = {4 << 10: 5000, 256 << 10: 1500, 8 << 20: 100}
"""The number of objects of each size."""
WORKLOADS = (("get", 4 << 10), ("get", 256 << 10), ("get", 8 << 20), ("put", 4 << 10))
REPORT_S = 15.0
WARM_UP_S = 1.5
"""The scrub needs a moment to notice the clients, or that it was paused."""


def load(store: MixedCluster, script: Callable[[], Script], limits: Limits) -> float:
    """Return the operations per second of 16 clients."""
    credentials = Credentials(ROOT_KEYS[0], Secret(ROOT_KEYS[1]), "us-east-1")
    target = Target("127.0.0.1", urlsplit(store.url(0)).port or 0, False, credentials)
    result = asyncio.run(
        run_load(target, script, clients_count=16, limits=limits, clock=SystemClock())
    )
    if result.errors:
        raise SystemExit(f"requests failed: {result.errors}")
    return len(result.latencies_s) / result.elapsed_s


def measure(store: MixedCluster, script: Callable[[], Script], rounds: int, seconds: float) -> str:
    rates: dict[str, list[float]] = {"pause": [], "start": []}
    percent, ended = 0.0, 0
    store.admin(0, "scrub", "POST", {"action": "cancel"})
    for number in range(rounds):
        for action in sorted(rates, reverse=bool(number % 2)):
            store.admin(0, "scrub", "POST", {"action": action})
            load(store, script, Limits(WARM_UP_S))
            rates[action].append(load(store, script, Limits(seconds)))
            status = store.admin(0, "scrub", "POST", {"action": "pause"})
            ended += action == "start" and status["current"] is None
            percent = (status["current"] or {}).get("percent", percent)
    off, on = (statistics.median(rates[action]) for action in ("pause", "start"))
    ratios = sorted(a / b for a, b in zip(rates["start"], rates["pause"], strict=True))
    spread = f"{ratios[0]:.2f}-{ratios[-1]:.2f}"
    return f"{off:9.0f} {on:9.0f} {statistics.median(ratios):6.2f} {spread:>10}  {ended} passes + {percent:g}%"


def print_rate(store: MixedCluster, script: Callable[[], Script], seconds: float) -> None:
    store.admin(0, "scrub", "POST", {"action": "start"})
    started_s, elapsed_s = monotonic(), 0.0
    while elapsed_s < seconds:
        load(store, script, Limits(REPORT_S))
        current, elapsed_s = store.admin(0, "scrub")["current"], monotonic() - started_s
        if current is None:
            print(f"{elapsed_s:4.0f} s: the pass has ended")
            return
        rate = current["bytes"] / elapsed_s / 1e6
        print(f"{elapsed_s:4.0f} s: {current['percent']}%, {rate:.1f} MB/s since the start")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, default in (("drives", 1), ("nodes", 1), ("workers", 1), ("rounds", 5)):
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--folder", help="where to put the data; it needs 1.2 GB for each copy")
    parser.add_argument("--rate", type=float, metavar="SECONDS", help="measure the scrub's rate")
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=options.folder) as folder,
        MixedCluster(Path(folder), nodes=options.nodes, drives=options.drives) as store,
    ):
        store.start_all(CURRENT, ["--workers", str(options.workers)])
        store.client(0).create_bucket(Bucket="bench")
        loads = {}
        for size, count in SIZES.items():
            loads[size] = cases.Workload(b"/bench/%d/" % size, Bodies(size), objects_count=count)
            load(store, partial(cases.put, loads[size]), Limits(3600, operations_max=count))
        if options.rate:
            print_rate(store, partial(cases.get, loads[min(SIZES)]), options.rate)
            return
        print("workload         paused/s  scrub/s   ratio     spread  progress of the scrub")
        for name, size in WORKLOADS:
            script = partial(getattr(cases, name), loads[size])
            row = measure(store, script, options.rounds, options.seconds)
            print(f"{name} {size >> 10:5} KiB  {row}", flush=True)
        store.admin(0, "scrub", "POST", {"action": "start"})
        wait_until(lambda: store.admin(0, "scrub")["state"] == "idle", "the end of the pass")
        print(store.admin(0, "scrub")["last"])


if __name__ == "__main__":
    main()
