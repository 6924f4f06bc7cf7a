"""An idle server stays within a budget of wakeups and messages per second.

A busy machine only delays periodic work. The start and a suspected peer add some, so each process needs one quiet interval.
"""

from __future__ import annotations

import json
import re

import pytest

from objstore.runtime.tasks import QUIET_S
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.machines.wakeup_counts import prepare_counting
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system


def await_budgets(folder, budgets):
    """Wait until each process has kept to its budget, which is by process ID, for `QUIET_S`."""
    samples, rates, left = {pid: [] for pid in budgets}, {}, set(budgets)

    def is_within(pid):
        new = json.loads((folder / f"{pid}.counts").read_text())
        samples[pid].append(new)
        for old in [one for one in samples[pid] if one["seconds"] <= new["seconds"] - QUIET_S][-1:]:
            seconds = new["seconds"] - old["seconds"]
            rates[pid] = {name: round((new[name] - old.get(name, 0)) / seconds, 1) for name in new}
            is_low = all(rates[pid].get(name, 0) <= most for name, most in budgets[pid].items())
            return is_low and rates[pid]["timers"] > 0
        return False

    def are_within():
        left.difference_update([pid for pid in left if is_within(pid)])
        return not left

    wait_until(are_within, lambda: f"per second: {rates}; allowed: {budgets}")


def check_idle(folder, nodes, main, worker):
    prepare_counting(folder)
    with MixedCluster(folder / "store", nodes=nodes, tuned=TINY) as store:
        for node in store.nodes:
            store.start(node, folder, ["--workers", "1" if node else "2"])
        for node in store.nodes:
            store.wait_ready(node)
        client = store.client(0, attempts=10)
        client.create_bucket(Bucket="bucket")
        client.put_object(Bucket="bucket", Key="key", Body=bytes(300_000))
        pids = wait_until(
            lambda: re.findall(r"worker_serves.*pid\W+(\d+)", store.log(0)), store.log_tails
        )
        budgets = {process.pid: main for process in store.processes.values()}
        await_budgets(folder, budgets | {pids[-1]: worker})


def test_one_directory(tmp_path):
    main, worker = (
        {"timers": 24, "handoffs": 5, "calls": 0.5},
        {"timers": 6, "handoffs": 1, "calls": 1},
    )
    check_idle(tmp_path, 1, main, worker)


def test_three_nodes(tmp_path):
    require("etcd")
    # Per second, a node sends 4 heartbeats, 2 lease requests, 2 reports and 1 availability poll.
    main = {"timers": 50, "handoffs": 4, "calls": 12, "store.sites": 0.5, "etcd": 2.6}
    main |= {"beat": 5, "control.lease": 3, "steward.report": 3}
    check_idle(tmp_path, 3, main, {"timers": 12, "handoffs": 1, "calls": 3, "beat": 1.5})
