"""The choice of a tolerance, and the report while older data is converted."""

from __future__ import annotations

import pytest

from objstore.cli.admin.tolerance import _plan_lines
from objstore.cli.cluster.status import ClusterStatus
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.stored_rings import BALANCED_RING
from objstore.cluster.tolerance import read_tolerance, require_enough, store_tolerance
from objstore.health.fault_tolerance import Survey, ToleranceHandler
from objstore.health.node_loss_verdict import Redundancy
from objstore.jobs.healing.rebuild import mark_for_rebuild
from objstore.model.errors import InvalidArgument, UpgradeIncomplete
from objstore.model.reports.fault_tolerance import LossLimit
from objstore.model.startup import StartupError
from objstore.node_management.changes.requests import ChangeRequest
from objstore.replication.data_rings import read_rings, update_ring
from tests.unit.health.test_node_loss_verdict import Room
from tests.unit.node_management.changes.test_changes import changes
from tests.unit.node_management.conftest import add_node, address_of


def handler(control, *, has_repairs=False, is_reduced=False, free_bytes=100):
    """Return the handler of a cluster in which only the data sets limits."""

    async def survey():
        return Survey((), None if has_repairs else ())

    drives = {f"d{number}": Room(free_bytes) for number in range(8)}
    return ToleranceHandler(
        control=control, drives=drives, survey=survey, domain="nodes", is_reduced=is_reduced
    )


async def readable(control, **how):
    return (await handler(control, **how).report()).reads.nodes


def test_older_data_counts_with_its_own_quorum_until_it_is_rebalanced(play):
    async def scenario(control):
        assert await readable(control, has_repairs=True) == LossLimit(1, ("data",))
        plan = await handler(control).choose(2, is_dry_run=True)
        assert (plan.catalog_replicas, plan.rewrites_data) == (5, False)
        assert (await read_tolerance(control), await FeatureGate(control).level()) == (1, 1)

        assert await handler(control).choose(2) == plan
        report = await handler(control).report()
        assert (report.reads.nodes.count, report.is_reached) == (1, False)
        assert "Objects from before tolerance 2" in "\n".join(report.lines())

        await control.put(BALANCED_RING, b"2")
        assert (await handler(control).report()).is_reached
        assert (await readable(control, has_repairs=True)).count == 2
        assert (await readable(control, is_reduced=True)).count == 1
        await mark_for_rebuild(control, "d1")
        assert (await readable(control)).count == 1

    play(scenario, 5)


def test_too_few_nodes_are_refused_and_reported(play):
    async def scenario(control):
        with pytest.raises(
            InvalidArgument, match="needs 5 nodes that store data, and this store has 4"
        ):
            await handler(control).choose(2)
        assert await read_tolerance(control) == 1
        await store_tolerance(control, 2)
        await update_ring(control)
        assert "not in effect" in (await handler(control).report()).notes[0]

    play(scenario, 4)
    with pytest.raises(StartupError, match="at least 5 directories, not 4"):
        require_enough(2, 4, "directories")


def test_an_older_node_blocks_the_choice(play):
    async def scenario(control):
        await control.put(CLUSTER_KEY, b"cluster")
        await add_node(control, 5, level=2)
        with pytest.raises(UpgradeIncomplete, match="n5"):
            await handler(control).choose(2)
        assert (await read_rings(control)).tolerance == await read_tolerance(control) == 1

    play(scenario, 5)


@pytest.mark.parametrize("is_gone", [False, True])
def test_the_fifth_node_leaves_only_after_its_replacement_has_joined(play, is_gone):
    async def scenario(control):
        await handler(control).choose(2)
        request = ChangeRequest(drain=address_of(4), is_gone=is_gone)
        with pytest.raises(InvalidArgument, match="would leave 4. Add another node first"):
            await changes(control, down=[4]).carry_out(request)
        await add_node(control, 5)
        outlook = await changes(control, down=[4]).carry_out(request)
        assert outlook.scheme == "3 copies, acknowledged on 3 nodes"

    play(scenario, 5)


def test_drives_just_above_their_reserve_take_no_writes(play):
    """Uploads stop before a drive reaches its reserve exactly."""

    async def scenario(control):
        full = handler(control, free_bytes=15)
        assert (await full.report()).writes.nodes == LossLimit(-1, ("data",))
        safety = Redundancy(catalogue=1, data=1, is_writable=False)
        status = ClusterStatus(nodes=(), safety=safety, fault_tolerance=await full.report())
        assert "cannot be written now" in [*status.lines()][-1]

    play(scenario, 3)


def test_the_choice_says_when_it_ends_the_rollback(play):
    async def scenario(control):
        async def warns(tolerance, *, is_dry_run):
            plan = await handler(control).choose(tolerance, is_dry_run=is_dry_run)
            lines = _plan_lines(plan, is_dry_run=is_dry_run)
            return "cannot roll back" in "".join(lines)

        assert not await warns(1, is_dry_run=True)
        assert await warns(2, is_dry_run=True)
        assert await warns(2, is_dry_run=False)
        assert not await warns(2, is_dry_run=True)

    play(scenario, 5)


def test_the_last_line_of_status_promises_two_losses_once_they_are_survived(play):
    async def scenario(control):
        async def verdict():
            report, safety = await handler(control).report(), Redundancy(catalogue=1, data=1)
            return [*ClusterStatus(nodes=(), safety=safety, fault_tolerance=report).lines()][-1]

        await handler(control).choose(2)
        assert await verdict() == "Any one machine can be lost."
        await control.put(BALANCED_RING, b"2")
        assert await verdict() == "Any two machines can be lost."

    play(scenario, 5)
