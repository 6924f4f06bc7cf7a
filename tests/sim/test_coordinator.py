"""The cluster coordinator under seeded faults and membership changes. `tests.kit.coordinator_simulation` states the checks.

OBJSTORE_SCHEDULES=100000 OBJSTORE_SEED=0 .venv/bin/python -m pytest -s tests/sim/test_coordinator.py -k recovers
"""

from __future__ import annotations

import inspect
import os
import re
import sys
import textwrap
from collections import Counter

import pytest

from objstore.metadata.cluster_catalog.availability import AvailabilityMonitor
from objstore.metadata.cluster_catalog.coordination import Coordination
from objstore.metadata.cluster_catalog.replica_host import NodeHost
from objstore.metadata.coordinator.core import Coordinator, _Candidates
from objstore.metadata.coordinator.driver import CoordinatorDriver
from objstore.metadata.coordinator.election import TermStore
from tests.kit import coordinator_simulation
from tests.kit.coordinator_simulation import STEPS, Schedule
from tests.kit.simulated_cluster import prepare

SCHEDULES = int(os.environ.get("OBJSTORE_SCHEDULES", "300"))
FIRST_SEED = int(os.environ.get("OBJSTORE_SEED", "0"))


@pytest.fixture(autouse=True)
def small_cluster(monkeypatch):
    prepare(monkeypatch)


@pytest.mark.timeout(max(1200, SCHEDULES))
def test_a_connected_majority_recovers_from_any_history():
    counts = Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + SCHEDULES):
        schedule = Schedule(seed)
        if violation := schedule.play():
            print(violation, flush=True)  # noqa: T201 - the evidence
        counts.update(schedule.counts, schedules=1, violations=int(bool(violation)))
        if counts["schedules"] % 5000 == 0 or counts["schedules"] == SCHEDULES:
            print(dict(sorted(counts.items())), flush=True)  # noqa: T201 - the progress of a long run
    assert counts["violations"] == 0
    if SCHEDULES >= 100:
        assert all(counts[step] for step in STEPS)
        assert counts["liveness checks"] > 0.8 * SCHEDULES
        assert counts["status checks"] > 0.1 * SCHEDULES


@pytest.mark.timeout(max(1200, SCHEDULES))
def test_five_replicas_recover_from_any_history():
    for seed in range(FIRST_SEED, FIRST_SEED + SCHEDULES // 10):
        assert Schedule(seed, tolerance=2).play() == ""


@pytest.mark.parametrize("seed", [978, 8808, 25792])
def test_schedules_that_once_failed(seed):
    """A quick restart was taken for a cut link, and nodes outside the electorate distorted the choice of leaders."""
    assert Schedule(seed).play() == ""


def test_a_seed_always_gives_the_same_schedule():
    for seed in range(10):
        first, second = Schedule(seed), Schedule(seed)
        first.play()
        second.play()
        assert first.trace == second.trace


IS_SILENT = (
    "(home := self._layout.homes.get(assignment.leader)) and home not in self._fresh"
    " and 2 * sum(home in each.down for each in self._fresh.values()) <= len(self._fresh)"
)
MUTANTS = {
    "after a power cut, a node that was never heard is believed to serve": (
        r"(?s)liveness.*power_cut.*stays off", 10,
        (Coordination, "report", "self._map.nodes.union", "frozenset().union"),
        (_Candidates, "is_serving", "return ", f"return bool({IS_SILENT}) or "),
        (_Candidates, "eligible", "if is_serving and not self._links", f"if ({IS_SILENT}) or is_serving and not self._links"),
    ),
    "after a removal, the removed node counts as down against the others": (
        r"(?s)status.*remove", 22,
        (_Candidates, "_rank", "if 2 * len(reached) > len(voters)",
         "if 2 * len(reached) > len(voters) and 2 * len(report.down) < len(self._layout.electorate)"),
    ),
    "the status ignores cut links": (
        "status", 39, (coordinator_simulation, "cut_off_nodes", "return nodes", "return ()"),
    ),
    "leaders stay at the ends of a cut link": (
        "liveness", 0, (_Candidates, "_rank", "self._cuts.get(node, _NO_CUTS)", "_NO_CUTS"),
    ),
    "reports are not relayed": (
        "liveness", 0, (Coordination, "_deliver_or_relay", "if not relays", "if True"),
    ),
    "followers do not track the membership": (
        "liveness|no replica", 0, (NodeHost, "_on_reconfigured", "report.partition not in self._serving", "False"),
    ),
    "a coordinator without etcd keeps its role": (
        "liveness", 194, (CoordinatorDriver, "attempt", "self._problems[activity] = cause", "pass"),
    ),
    "readiness ignores the voters": (
        "readiness", 145, (NodeHost, "_offline", "if not self._down", "if True"),
    ),
    "readiness ignores which partitions are served": (
        "readiness", 0, (AvailabilityMonitor, "poll", "partition not in served.get(node, ())", "False"),
    ),
    "writes are not bound to the term": (
        "is not the coordinator", 106, (TermStore, "put", "while_held=self._held", "while_held=None"),
    ),
    "one node's verdict replaces the coordinator": (
        "healthy coordinator", 0, (Coordination, "_has_failed", "return is_quorum", "return True or is_quorum"),
    ),
    "a new coordinator does not wait for reports": (
        "is healthy and loses", 38, (Coordinator, "_has_enough_reports", "now >= self._grace_until", "True"),
    ),
}  # fmt: skip
"""The expected violation, a seed that finds it, and the edits: the owner and name of a function, and the old and new text."""


def mutate(monkeypatch, edits):
    for owner, name, old, new in edits:
        function = getattr(owner, name)
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1
        namespace = dict(vars(sys.modules[function.__module__]))
        exec(f"from __future__ import annotations\n{source.replace(old, new)}", namespace)
        monkeypatch.setattr(owner, name, namespace[name])


@pytest.mark.parametrize("mutant", MUTANTS)
def test_the_simulation_finds_a_broken_rule(monkeypatch, mutant):
    """If a change of the product moves the first failing seed, the search continues from the recorded one."""
    expected, first, *edits = MUTANTS[mutant]
    mutate(monkeypatch, edits)
    seeds = range(first, first + 5000)
    seed = next((seed for seed in seeds if re.search(expected, Schedule(seed).play())), None)
    assert seed is not None
    print(f"{mutant}: seed {seed}")  # noqa: T201 - to be recorded
    monkeypatch.undo()
    prepare(monkeypatch)
    assert Schedule(seed).play() == ""
