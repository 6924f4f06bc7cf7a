"""What the schedules reach: a fault that never strikes, or a path that is never taken, tests nothing."""

from __future__ import annotations

from collections import Counter

from objstore.consensus import ChangeKind
from tests.kit.log_simulation.campaign import run_schedule
from tests.kit.log_simulation.clients import Client
from tests.kit.log_simulation.cluster import Parts
from tests.kit.log_simulation.control import ControlStore
from tests.kit.log_simulation.faults import INJECTIONS, Fault
from tests.kit.log_simulation.membership_changes import Operator
from tests.kit.log_simulation.replica import CrashPoint, SimReplica

SCHEDULES = 400


class Witness(SimReplica):
    """Counts what happens to all replicas."""

    seen = Counter()  # noqa: RUF012 one count for all of them

    def start(self):
        self.seen["start"] += 1
        super().start()

    def sync_failed(self):
        self.seen["failed sync"] += 1
        super().sync_failed()

    def _crashes_at(self, point):
        crashes = super()._crashes_at(point)
        self.seen[point] += crashes
        return crashes

    def change(self, change):
        self.seen[change.kind] += 1
        super().change(change)

    def _install(self, image):
        self.seen["image"] += 1
        super()._install(image)

    def _drop_waiting(self):
        self.seen["unknown outcome"] += len(self._waiting)
        super()._drop_waiting()


class ClientWitness(Client):
    """Counts what clients hear."""

    def _finish(self, answer, returned):
        Witness.seen["nothing heard" if answer is None else "an answer"] += 1
        super()._finish(answer, returned)


def test_everything_happens_to_replicas_and_clients():
    """Each point of the contract is crashed at, each step of a membership is taken, images travel, outcomes get unknown."""
    Witness.seen.clear()
    plans, open_writes = [], 0
    for seed in range(SCHEDULES):
        cluster = run_schedule(seed, Parts(replica=Witness, client=ClientWitness))
        plans.append(cluster.plan)
        for operations in cluster.checkers.histories.values():
            open_writes += sum(operation.returned is None for operation in operations)
        assert isinstance(cluster.control, ControlStore)
        assert isinstance(cluster.operator, Operator)
        assert cluster.operator.is_content
    points = [point for point in CrashPoint if point is not CrashPoint.AT_ONCE]
    changes = set(ChangeKind) - {ChangeKind.DEMOTE}  # `test_schedules.py` has schedules for that.
    for what in (*points, *changes, "start", "failed sync", "image", "unknown outcome"):
        assert Witness.seen[what] > 0, what
    for fault in Fault:
        assert any(fault in plan.faults for plan in plans), fault
    assert {plan.replicas for plan in plans} == {1, 2, 3, 5}
    assert open_writes > 0, "these are the hardest to check: they must be in the histories"
    assert Witness.seen["an answer"] > 20 * Witness.seen["nothing heard"]


def test_every_fault_with_a_moment_has_a_row():
    """A fault that is switched on and never strikes would make every result look better than it is."""
    weather = {
        Fault.LOSS,
        Fault.DUPLICATION,
        Fault.REORDERING,
        Fault.TORN_BATCHES,
        Fault.LATE_NAMINGS,
    }
    assert set(Fault) == weather | set(INJECTIONS)
