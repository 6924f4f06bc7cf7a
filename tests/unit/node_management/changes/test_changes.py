"""What people ask about nodes that hold data: looked at first, then done, at whichever node."""

from __future__ import annotations

import asyncio
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from objstore.cli.cluster.changes import plan_lines
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.nodes import DRAINED, NEW, REMOVED, WITNESS, list_nodes
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import BALANCED_RING, METADATA_RINGS
from objstore.drive_management.inventory import KnownDrive
from objstore.jobs.healing.rebalance_progress import MoveProgress, note_progress
from objstore.model.errors import InvalidArgument, Unavailable
from objstore.model.names import NodeId
from objstore.node_management.changes.requests import ChangeRequest, RingChanges
from objstore.replication.data_rings import open_rings, read_rings
from objstore.replication.ring_publishing import publish_ring
from tests.unit.node_management.conftest import add_node, address_of, addresses

pytestmark = pytest.mark.usefixtures("tiny_layout")

STORED_BYTES = 12_000_000_000


async def stored_bytes():
    return STORED_BYTES


def changes(control, *, count=6, down=(), forget_etcd=None, members=(), led=None, is_reduced=False):
    """Return what a node answers with that sees the others of its list so."""
    views = [
        NodeView(
            address=address_of(number),
            node_id=f"n{number}",
            state="down" if number in down else "alive",
        )
        for number in range(count)
    ]
    etcd = forget_etcd and SimpleNamespace(
        remove=forget_etcd, addresses=partial(asyncio.sleep, 0, members)
    )
    reports = partial(asyncio.sleep, 0, led or {})
    return RingChanges(control, lambda: views, stored_bytes, reports, etcd, is_reduced=is_reduced)


def shares(outlook):
    """Return who holds how much of the data, in hundredths."""
    return {node.node_id: round(node.share * 100) for node in outlook.nodes}


def test_a_plan_says_what_would_move_and_changes_nothing(play) -> None:
    """Whoever takes a machine away wants to know whether that takes minutes or days."""

    async def scenario(control):
        ask = changes(control).carry_out
        now = await ask(ChangeRequest(is_trial=True))
        assert shares(now) == dict.fromkeys(["n0", "n1", "n2", "n3"], 25)
        assert (now.moves_bytes, now.shards, now.losses_max) == (0, "1+2", 2)
        trial = await ask(ChangeRequest(drain="10.0.0.3", is_trial=True))
        assert shares(trial)["n3"] == 0
        # Three copies are kept; those of one node of four have to be made elsewhere, and nothing else.
        assert trial.moves_bytes == pytest.approx(STORED_BYTES * 3 / 4, rel=0.01)
        assert await ask(ChangeRequest(is_trial=True)) == now
        text = "\n".join(plan_lines(trial))
        assert "moves 9.0 GB, which takes about 6 minutes with the throttle at 50%" in text

    play(scenario, 4)


def test_a_change_completes_when_its_client_disconnects(play) -> None:
    async def scenario(control):
        entered, leave = asyncio.Event(), asyncio.Event()

        async def forget_etcd(_address):
            entered.set()
            await leave.wait()
            return ()

        handler = changes(control, down=[3], forget_etcd=forget_etcd)
        call = asyncio.get_running_loop().create_task(
            handler.carry_out(ChangeRequest(drain="n3", is_gone=True))
        )
        await entered.wait()
        call.cancel()
        leave.set()
        async with asyncio.timeout(60):
            while (await read_rings(control)).version == 1:  # noqa: ASYNC110 - the store has no event
                await asyncio.sleep(0.01)
        assert (await list_nodes(control))["n3"].out == REMOVED

    play(scenario, 4)


def test_a_node_can_be_removed_while_the_catalog_is_unavailable(play) -> None:
    async def unavailable():
        raise Unavailable("no quorum")

    async def scenario(control):
        handler = RingChanges(control, list, unavailable, partial(asyncio.sleep, 0, {}))
        outlook = await handler.carry_out(ChangeRequest(drain="n3", is_gone=True))
        assert shares(outlook).get("n3", 0) == 0

    play(scenario, 4)


def test_a_blocked_rebalance_is_reported_with_its_cause(play) -> None:
    async def scenario(control):
        handler = changes(control)
        assert await handler.problems() == []
        version = (await handler.carry_out(ChangeRequest(drain="n3"))).ring_version
        assert [(p.name, p.nodes) for p in await handler.problems()] == [
            (DRAINED, (address_of(3),))
        ]
        blocked = MoveProgress(ring_version=version, waiting=7, cause="the drive is full")
        await note_progress(control, NodeId("n0"), blocked)
        _, problem = await handler.problems()
        assert "cannot move 7 objects or parts: the drive is full" in problem.text
        paused = await handler.carry_out(ChangeRequest(pace=0))
        _, problem = await handler.problems()
        assert "cluster resume" in problem.text
        assert f"WARNING: {problem.text}" in plan_lines(paused)

    play(scenario, 4)


def test_a_plan_counts_what_reduced_data_takes(play) -> None:
    """Half of what three copies would: in time, and in losses that are left."""

    async def scenario(control):
        ask = changes(control, is_reduced=True).carry_out
        trial = await ask(ChangeRequest(drain="10.0.0.3", is_trial=True))
        assert trial.moves_bytes == pytest.approx(STORED_BYTES * 1.5 / 4, rel=0.01)
        assert (trial.shards, trial.losses_max) == ("2+1", 1)

    play(scenario, 4)


def test_a_drained_node_gets_nothing_and_can_be_taken_back(play) -> None:
    """It goes on being read until it is empty."""

    async def scenario(control):
        ask = changes(control).carry_out
        before = (await read_rings(control)).current
        drained = await ask(ChangeRequest(drain="n3"))
        assert {node.node_id: node.out for node in drained.nodes}["n3"] == DRAINED
        rings = await read_rings(control)
        assert rings.leaving == {"d3"}
        assert rings.version == drained.ring_version == before.version + 1
        assert shares(await ask(ChangeRequest(add="n3"))) == dict.fromkeys(
            ["n0", "n1", "n2", "n3"], 25
        )
        assert not (await read_rings(control)).leaving

    play(scenario, 4)


def test_a_node_that_came_later_waits_to_be_wanted(play) -> None:
    """Data would begin to move in the hour in which the machine was switched on."""

    async def scenario(control):
        await open_rings(control, [await add_node(control, 4, out=NEW)])
        ask = changes(control).carry_out
        assert shares(await ask(ChangeRequest(is_trial=True)))["n4"] == 0
        assert shares(await ask(ChangeRequest(add="all", is_trial=True)))["n4"] == 20
        assert shares(await ask(ChangeRequest(add="10.0.0.4:1")))["n4"] == 20

    play(scenario, 4)


def test_a_witness_never_gets_data(play) -> None:
    """It is a small machine: two others hold the data, and it has a vote when one of them is away."""

    async def scenario(control):
        ring = (await open_rings(control, [await add_node(control, 2, roles=(WITNESS,))])).current
        held = {ring.members[place].node for place, load in enumerate(ring.loads()) if load}
        assert (held, ring.width) == ({"n0", "n1"}, 2)
        assert shares(await changes(control).carry_out(ChangeRequest(add="all"))) == {
            "n0": 50,
            "n1": 50,
        }

    play(scenario, 2)


@pytest.mark.parametrize(
    ("wish", "why"),
    [
        (ChangeRequest(drain="10.0.0.9"), "10.0.0.9 is not a node; the nodes are 10.0.0.0:1"),
        (ChangeRequest(drain="n1", is_gone=True), "10.0.0.1:1 is still running: drain it"),
    ],
)
def test_a_mistake_is_told_and_changes_nothing(play, wish, why) -> None:
    """The wrong machine would be emptied."""

    async def scenario(control):
        before = (await read_rings(control)).version
        with pytest.raises(InvalidArgument, match=why):
            await changes(control).carry_out(wish)
        assert (await read_rings(control)).version == before

    play(scenario, 2)


def test_a_node_is_removed_with_its_etcd_or_not_at_all(play) -> None:
    """One that is gone would go on counting for the majority, and the next failure would stop all changes."""

    async def forget_etcd(address):
        if address == address_of(2):
            raise InvalidArgument("too few would be left")
        return (address_of(0), address_of(1))

    async def scenario(control):
        ask = changes(control, down=[2, 3], forget_etcd=forget_etcd).carry_out
        with pytest.raises(InvalidArgument, match="too few"):
            await ask(ChangeRequest(drain="n2", is_gone=True))
        outlook = await ask(ChangeRequest(drain="n3", is_gone=True))
        assert {node.node_id: node.out for node in outlook.nodes if node.out} == {"n3": REMOVED}
        assert any(
            "10.0.0.1:1: it cannot tolerate the loss" in line for line in plan_lines(outlook)
        )
        waiting = await ask(ChangeRequest(add="all"))
        assert {node.out for node in waiting.nodes} == {"", REMOVED}
        shorter = await changes(control, count=3).carry_out(ChangeRequest(is_trial=True))
        assert set(shares(shorter)) == {"n0", "n1", "n2"}  # it is of no interest any more

    play(scenario, 4)


def test_losses_count_by_the_weakest_ring_that_still_has_data(play) -> None:
    """A store that was on one machine is as safe as that until its data has moved, whatever is promised for new data."""

    async def scenario(control):
        assert (await changes(control).carry_out(ChangeRequest(is_trial=True))).losses_max == 0
        await open_rings(control, [await add_node(control, number) for number in (1, 2)])
        ask = changes(control).carry_out
        moving = await ask(ChangeRequest(is_trial=True))
        assert (moving.shards, moving.losses_max, moving.is_in_place) == ("1+2", 0, False)
        await control.put(BALANCED_RING, b"%d" % moving.ring_version)
        assert (await ask(ChangeRequest(is_trial=True))).losses_max == 2

    play(scenario, 1)


def test_the_last_node_with_data_stays(play) -> None:
    """There would be no place for anything."""

    async def scenario(control):
        ask = changes(control, down=[0]).carry_out
        await ask(ChangeRequest(drain="n0", is_gone=True))
        with pytest.raises(InvalidArgument, match="would leave no node"):
            await ask(ChangeRequest(drain="n1"))

    play(scenario, 2)


def test_the_pace_is_kept_for_whoever_moves(play) -> None:
    """At noon clients need the drives, at night nobody does."""

    async def scenario(control):
        ask = changes(control).carry_out
        assert (await ask(ChangeRequest(is_trial=True))).pace == 50
        assert (await ask(ChangeRequest(pace=0))).pace == 0
        assert (await ask(ChangeRequest(is_trial=True))).pace == 0

    play(scenario, 1)


def test_a_node_that_a_partition_needs_for_its_quorum_is_not_removed(play) -> None:
    async def scenario(control):
        await publish_ring(
            control, METADATA_RINGS, partial(cluster_metadata_ring, control, listed=addresses(5))
        )
        remove, before = ChangeRequest(drain="n4", is_gone=True), await control.revision()
        with pytest.raises(InvalidArgument, match=r"recover --without \S+3:1 --without \S+4:1"):
            await changes(control, down=[3, 4]).carry_out(remove)
        assert await control.revision() == before
        assert (await changes(control, down=[4]).carry_out(remove)).warnings == ()

    play(scenario, 5)


def test_a_drain_warns_about_fewer_copies_and_offline_receivers(play) -> None:
    async def scenario(control):
        plan = await changes(control, down=[0]).carry_out(ChangeRequest(drain="n2", is_trial=True))
        fewer, offline = (line for line in plan_lines(plan) if line.startswith("WARNING"))
        assert "loss of 1 node instead of 2" in fewer
        assert "until 10.0.0.0:1 responds" in offline

    play(scenario, 3)


async def add_drives(control, count):
    """Give two nodes `count` drives each, and publish their rings."""
    for node in ("n0", "n1"):
        for drive in (f"{node}-d{index}" for index in range(1, count)):
            record = DriveRecord(drive, "/d", node=node)
            await control.put(DRIVES + drive, msgspec.json.encode(record))
    await open_rings(control, ())
    await settle(control)


async def settle(control):
    decide = partial(cluster_metadata_ring, control, listed=addresses(2))
    await publish_ring(control, METADATA_RINGS, decide)
    await control.put(BALANCED_RING, b"%d" % (await read_rings(control)).version)


def failed_drive(number):
    return KnownDrive(
        drive_id=f"d{number}",
        slot=f"d{number}",
        address=address_of(number),
        path="/d",
        cause="directory is missing",
        is_local=False,
        is_node_up=True,
        is_full=False,
        mark="",
        absence=None,
    )


@pytest.mark.parametrize("count", [4, 2])
def test_a_drain_names_a_failed_drive_of_the_remaining_node(play, count) -> None:
    async def scenario(control):
        await add_drives(control, count)
        reports = partial(asyncio.sleep, 0, {})
        ask = RingChanges(
            control,
            lambda: [
                NodeView(address=address_of(n), node_id=f"n{n}", state="alive") for n in (0, 1)
            ],
            stored_bytes,
            reports,
            drives=lambda: [failed_drive(0), failed_drive(1)],
        ).carry_out
        for is_trial in (True, False):
            text = "\n".join((await ask(ChangeRequest(drain="n1", is_trial=is_trial))).warnings)
            assert "may not finish while drive 10.0.0.0:1 /d is offline" in text
            assert "10.0.0.1:1" not in text
        await settle(control)
        _, stalled = (await ask(ChangeRequest(is_trial=True))).unfinished
        assert "move to drive 10.0.0.0:1 /d" in stalled
        assert "`objstore-node drive retire d0`" in stalled

    play(scenario, 2)


def test_an_undone_drain_of_one_of_two_nodes_leaves_no_warning(play) -> None:
    async def scenario(control):
        await add_drives(control, 4)
        ask = changes(control, count=2).carry_out
        for request in (ChangeRequest(drain="n1"), ChangeRequest(add="n1")) * 2:
            await ask(request)
            await settle(control)
            assert (await ask(ChangeRequest(is_trial=True))).warnings == ()

    play(scenario, 2)


def test_two_nodes_that_were_three_keep_their_warning(play) -> None:
    async def scenario(control):
        await open_rings(control, [await add_node(control, 2)])
        ask = changes(control, count=3).carry_out
        await ask(ChangeRequest(drain="n2"))
        await settle(control)
        (warning,) = (await ask(ChangeRequest(is_trial=True))).warnings
        assert "loss of 1 node instead of 2" in warning

    play(scenario, 2)
