"""The simulation of a store's life (`tests.kit.control_simulation.life`). `test_control_plane.py` runs its mutants."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.control_simulation.life.contents import Disk, Item, Survival
from tests.tiers import scaled

SEEDS = scaled(30, 1_000)


def simulate(*options):
    command = [sys.executable, "-m", "tests.kit.control_simulation.life", *map(str, options)]
    return subprocess.run(
        command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False
    )


@pytest.mark.system
@pytest.mark.timeout(300 + 5 * SEEDS)
def test_no_change_lowers_the_protection_and_a_seed_replays_exactly():
    run = simulate("--count", SEEDS, "--trace")
    assert run.returncode == 0, run.stdout.rpartition(": passed")[2] + run.stderr
    assert run.stdout.count(": passed") == SEEDS
    for reached in (
        "the standalone server becomes a cluster of 1 nodes",
        "the standalone server becomes a cluster of 3 nodes",
        "2 nodes join",
        "is cancelled",
        "is lost, and removed",
        "shrinks from 3 to 2 nodes",
        "shrinks from 2 to 1 nodes",
        "a crash follows the write of ['objstore/nodes/",
        "a crash follows the write of ['objstore/rings/",
        "a crash follows the write of the member list",
    ):
        assert reached in run.stdout
    replay = simulate("--seed", SEEDS - 2, "--count", 2, "--trace", "--no-caches").stdout
    assert replay.count(": passed") == 2
    assert run.stdout.endswith(replay)


@pytest.mark.parametrize(
    ("disks", "needed", "expected"),
    [
        ("a1", 1, Survival(drives=0, nodes=0)),
        ("a1 a2 a3 a4", 2, Survival(drives=2, nodes=0)),
        ("a1 a1 b1", 1, Survival(drives=1, nodes=1)),
        ("a1 a2 a3 b1 b2 b3 c1 c2 c3", 5, Survival(drives=4, nodes=1)),
        ("a1 a2 a3 b1 c1 d1", 4, Survival(drives=2, nodes=0)),
        ("a1", 2, Survival(drives=-1, nodes=-1)),
    ],
)
def test_the_survived_losses_are_those_of_the_worst_case(disks, needed, expected):
    places = [Disk(*name) for name in disks.split()]
    assert Item("object", "standard", places, needed).survival == expected
