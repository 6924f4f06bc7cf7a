"""Random schedules of a whole partition, all checkers on. A failure names its seed and the command that replays it.

The long run has as many as the rarest mutant needs to be found (`mutant_seeds.txt`). `OBJSTORE_SIM_SCHEDULES` sets how many;
a night takes millions, from `OBJSTORE_SIM_SEED` on.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from objstore.consensus import ChangeKind
from tests.kit.log_simulation import faults
from tests.kit.log_simulation.campaign import Figures, run_schedule, run_schedules
from tests.kit.log_simulation.faults import Fault
from tests.kit.log_simulation.replica import SimReplica
from tests.tiers import scaled

SCHEDULES = int(os.environ.get("OBJSTORE_SIM_SCHEDULES", scaled(1000, 4000)))
FIRST_SEED = int(os.environ.get("OBJSTORE_SIM_SEED", "0"))
BLOCKS = 4


@pytest.mark.system
@pytest.mark.parametrize("block", range(BLOCKS))
def test_random_schedules_keep_every_promise(block):
    """Rules 1 to 7: no mixture of faults may lose, fork, repeat or hide what was acknowledged, or stop it for ever."""
    size = max(1, SCHEDULES // BLOCKS)
    first = FIRST_SEED + block * size
    figures = run_schedules(range(first, first + size))
    assert figures.schedules == size
    assert figures.entries > size
    assert figures.epochs > size


def test_five_replicas_stay_linearizable_while_two_become_learners(monkeypatch):
    """No store is lost here: three voters are not meant to survive what five do."""
    odds = faults._ODDS | {Fault.LAYOUT_CHANGES: 1, Fault.WIPED_DISKS: 0, Fault.BIT_FLIPS: 0}
    change, voters = SimReplica.change, set()

    def demote(cluster, random):
        cluster.operator.demote(random.choice((200, 500, 1_000)))

    def record(replica, step):
        if step.kind is ChangeKind.PROMOTE:
            voters.add(len(replica.log.membership.voters))
        change(replica, step)

    monkeypatch.setattr(faults, "_SIZES", (5,))
    monkeypatch.setattr(faults, "_ALL", tuple(odds.items()))
    monkeypatch.setitem(faults.INJECTIONS, Fault.LAYOUT_CHANGES, (2, demote))
    monkeypatch.setattr(SimReplica, "change", record)
    count = SCHEDULES // 10
    assert run_schedules(range(FIRST_SEED, FIRST_SEED + count)).schedules == count
    assert voters == {3, 4}


def kept_seeds():
    lines = (Path(__file__).parent / "seeds.txt").read_text(encoding="utf-8").splitlines()
    return [int(line.split()[0]) for line in lines if line and not line.startswith("#")]


@pytest.mark.parametrize("seed", kept_seeds())
def test_seeds_that_once_failed_pass(seed):
    """A schedule that found something may find it again."""
    figures = Figures()
    figures.add(run_schedule(seed))
    assert figures.schedules == 1
