"""Random joins, failed joins, removals, kills and etcd version changes on real nodes (`tests.kit.machines.membership_sequence`).

    OBJSTORE_SEED=1000 OBJSTORE_SEQUENCES=200 .venv/bin/python -m pytest -n 6 tests/crash/test_membership_sequences.py

A seed fixes the steps, but not the timing. The logs of a failed sequence are kept in `results/sequences/`.
"""

from __future__ import annotations

import os
import shutil

import pytest

from tests.kit.machines.etcd_cluster import EtcdCluster
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.membership_plans import CAUSES, ENDINGS, KINDS, plan_of
from tests.kit.machines.membership_sequence import MembershipSequence
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.tiers import extended

SEEDS = (436, 867, 13355)
FIRST = int(os.environ.get("OBJSTORE_SEED", "0"))
COUNT = int(os.environ.get("OBJSTORE_SEQUENCES", "1" if "OBJSTORE_SEED" in os.environ else "0"))
TUNED = {
    **few_partitions(8),
    **FEW_FOLDERS,
    **BUSY_MACHINE,
    "objstore.etcd.member.local_member.RETRY_MAX_S": 2.0,
    "objstore.etcd.members_job._INTERVAL_S": 1.0,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
    "objstore.node_management.joining.join._LONE_START_S": 0.5,
}


def test_the_default_seeds_cover_every_kind_of_step():
    plans = [*map(plan_of, SEEDS)]
    words = {word for plan in plans for step in plan.steps for word in step}
    assert words == {*KINDS, *CAUSES, *ENDINGS}
    assert {plan.nodes for plan in plans} == {1, 3}


@pytest.mark.system(long=True)
@pytest.mark.parametrize(
    "seed", range(FIRST, FIRST + COUNT) or [SEEDS[0], *map(extended, SEEDS[1:])]
)
def test_the_cluster_keeps_serving(etcd_versions, tmp_path, seed):
    plan = plan_of(seed)
    addresses = plan.nodes + len(plan.steps)
    with EtcdCluster(tmp_path / "cluster", etcd_versions, nodes=addresses, tuned=TUNED) as cluster:
        sequence = MembershipSequence(cluster, seed)
        try:
            sequence.play(plan)
        except Exception as error:
            kept = CURRENT / "results" / "sequences" / str(seed)
            kept.mkdir(parents=True, exist_ok=True)
            for log in cluster.folder.glob("*.log"):
                shutil.copy(log, kept)
            steps = "\n".join([f"OBJSTORE_SEED={seed}: {plan}", *sequence.history])
            (kept / "steps.txt").write_text(f"{steps}\n{error!r}\n", encoding="utf-8")
            error.add_note(f"{steps}\nThe logs are in {kept}.\n{cluster.log_tails()}")
            raise
        finally:
            cluster.power_off(*cluster.processes)
            shutil.rmtree(cluster.folder, ignore_errors=True)  # Each etcd preallocates 128 MB.
    print(*sequence.history, sep="\n")  # noqa: T201 - shown with -rP
