"""The simulation of the control plane (`tests.kit.control_simulation`), which runs in a process of its own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.control_simulation.mutants import MUTANTS
from tests.tiers import scaled

pytestmark = pytest.mark.system
SEEDS = scaled(20, 1_000)


def simulate(*options, module="tests.kit.control_simulation"):
    command = [sys.executable, "-m", module, *map(str, options)]
    return subprocess.run(
        command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False
    )


@pytest.mark.timeout(300 + 5 * SEEDS)
def test_the_properties_hold_and_a_seed_replays_exactly():
    run = simulate("--count", SEEDS, "--trace")
    assert run.returncode == 0, run.stdout.rpartition(": passed")[2] + run.stderr
    assert run.stdout.count(": passed") == SEEDS
    for reached in (
        "etcd number 2 is in use",
        "etcd_rebuild_waits",
        "empty volumes",
        "has promised",
        "node_given_up",
    ):
        assert reached in run.stdout
    replay = simulate("--seed", SEEDS - 2, "--count", 2, "--trace", "--no-caches").stdout
    assert replay.count(": passed") == 2
    assert run.stdout.endswith(replay)


def test_the_original_majority_serves_beside_nodes_of_an_accidental_cluster():
    run = simulate("--count", 5, "--trace", module="tests.sim.wrong_volumes")
    assert run.stdout.count(": passed") == 5, run.stdout + run.stderr
    assert "both halves wait" in run.stdout


def test_etcd_is_not_replaced_while_its_only_voter_has_no_drive():
    run = simulate("--seed", 6, "--count", 6, module="tests.sim.last_drive")
    assert run.stdout.count(": passed") == 6, run.stdout + run.stderr


def test_an_operator_replaces_etcd_only_after_the_failed_drives_of_most_members():
    run = simulate("--count", 4, "--trace", module="tests.sim.failed_drives")
    assert run.stdout.count(": passed") == 4, run.stdout + run.stderr
    for reached in ("cluster recover: no drive of", "work again", "etcd number 1 is in use"):
        assert reached in run.stdout


def test_a_rebuild_keeps_the_writes_of_a_node_without_drives():
    run = simulate("--count", 4, "--trace", module="tests.sim.temporary_mirror")
    assert run.stdout.count(": passed") == 4, run.stdout + run.stderr
    for reached in ("a acknowledged to itself", "etcd number 1 is in use"):
        assert reached in run.stdout


def test_volumes_that_an_operator_has_given_up_undo_nothing():
    run = simulate("--seed", 8, "--count", 3, "--trace", module="tests.sim.given_up_volumes")
    assert run.stdout.count(": passed") == 3, run.stdout + run.stderr
    for reached in ("etcd number 2 is in use", "gets its given-up volumes"):
        assert reached in run.stdout


@pytest.mark.timeout(1_800)
@pytest.mark.parametrize("name", MUTANTS)
def test_a_removed_rule_is_found(name):
    """The search begins at a seed that is known to find it, and goes on if a change has shifted the schedules."""
    mutant = MUTANTS[name]
    run = simulate("--mutant", name, "--seed", mutant.seed, "--count", 500, module=mutant.module)
    assert f"FAILED: {mutant.violation}" in run.stdout, run.stdout[-5_000:] + run.stderr
