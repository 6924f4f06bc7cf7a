"""No ring of a change is weaker than both the old and the final one, and a change counts as finished only when it is."""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial

import msgspec
import pytest

from objstore.cli.cluster.changes import plan_lines
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.drive_capacities import DriveCapacity, record_capacity
from objstore.cluster.drive_marks import RETIRED, write_mark
from objstore.cluster.drive_records import DRIVES, DriveRecord
from objstore.cluster.feature_level import mark_new_store
from objstore.cluster.nodes import DRAINED, NEW, REMOVED, STORAGE, WITNESS, list_nodes, record_node
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import (
    BALANCED_RING,
    DATA_RINGS,
    METADATA_RINGS,
    InvalidRing,
    newest_ring,
)
from objstore.cluster.tolerance import store_drive_tolerance, store_tolerance
from objstore.config.settings import ClusterSettings
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.metadata.cluster_catalog.replication_status import Holders
from objstore.model.errors import InvalidArgument
from objstore.model.objects import Scheme
from objstore.node_management.changes.requests import ChangeRequest
from objstore.node_management.local.catalog import publisher
from objstore.node_management.local.drive_registration import record_address
from objstore.placement import assign
from objstore.replication.data_rings import open_rings, read_rings, update_ring
from objstore.replication.ring_publishing import publish_ring, publish_safe_changes
from tests.unit.node_management.changes.test_changes import STORED_BYTES, changes
from tests.unit.node_management.conftest import address_of, addresses

pytestmark = pytest.mark.usefixtures("tiny_layout")
PLAN = ChangeRequest(is_trial=True)


async def add_node(control, number, drives, out="", role=STORAGE):
    known = {"address": address_of(number), "roles": (role,), "out": out}
    await record_node(control, f"n{number}", partial(msgspec.structs.replace, **known))
    for drive in (f"n{number}-d{index}" for index in range(drives)):
        record = DriveRecord(drive, "/d", node=f"n{number}")
        await control.put(DRIVES + drive, msgspec.json.encode(record))


async def set_out(control, node, out):
    await record_node(control, node, partial(msgspec.structs.replace, out=out))


async def large_scheme(control):
    await update_ring(control)
    return (await read_rings(control)).scheme


async def place_catalog(control):
    """Publish the metadata ring as the coordinator does, and return it."""
    listed = [record.address for record in (await list_nodes(control)).values()]

    async def decide(assume, newest):
        return await cluster_metadata_ring(control, newest, listed, assume)

    await publish_safe_changes(control, METADATA_RINGS, decide)
    return await newest_ring(control, METADATA_RINGS)


async def move_shards(control):
    await control.put(BALANCED_RING, b"%d" % (await read_rings(control)).version)


def reports(ring):
    """Return what the leaders report when the catalog matches a metadata ring."""
    return {p: Holders(ring.homes(p), ring.homes(p)) for p in range(ring.partitions_count)}


async def keep_etcd(_address):
    return ()


@pytest.fixture
def play(tmp_path):
    """Run a scenario on a balanced cluster whose nodes have these numbers of drives."""

    def play(scenario, *drives):
        async def run():
            async with SqliteControlStore(tmp_path / "control.sqlite", on_fatal=print) as control:
                for number, count in enumerate(drives):
                    await add_node(control, number, count)
                await open_rings(control, ())
                await place_catalog(control)
                await scenario(control)

        asyncio.run(run())

    return play


@pytest.mark.parametrize(
    ("drives", "scheme", "replicas"),
    [(1, Scheme(1, 0), 1), (2, Scheme(1, 1), 2), (4, Scheme(2, 2), 3), (6, Scheme(4, 2), 3)],
)
@pytest.mark.parametrize("out", [DRAINED, REMOVED])
def test_the_only_data_node_uses_its_drives_like_a_server(play, drives, scheme, replicas, out):
    async def scenario(control):
        await set_out(control, "n1", out)
        assert await large_scheme(control) == scheme
        catalog = await place_catalog(control)
        assert (catalog.width, {member.node for member in catalog.members}) == (replicas, {"n0"})

    play(scenario, drives, 4)


def test_a_single_node_keeps_the_five_replicas_of_tolerance_2(play):
    async def scenario(control):
        await store_tolerance(control, 2)
        await add_node(control, 1, 1, NEW)
        assert (await place_catalog(control)).width == 5

    play(scenario, 5)


def test_two_nodes_keep_two_catalog_replicas_each_until_one_has_a_single_drive(play):
    async def scenario(control):
        catalog = await place_catalog(control)
        nodes = {
            tuple(sorted(drive[:2] for drive in each.voters)) for each in reports(catalog).values()
        }
        assert nodes == {("n0", "n0", "n1", "n1")}
        await write_mark(control, "n1-d0", RETIRED)
        assert (await place_catalog(control)).width == 2

    play(scenario, 4, 2)


def test_a_node_that_waits_changes_no_scheme(play):
    async def scenario(control):
        await add_node(control, 1, 4, NEW)
        assert await large_scheme(control) == Scheme(2, 2)

    play(scenario, 4)


def test_the_drives_of_a_node_that_waits_do_not_count_for_the_drive_tolerance(play):
    async def scenario(control):
        await mark_new_store(control)
        await store_drive_tolerance(control, 2)
        await add_node(control, 3, 3, NEW)
        for out, drive_tolerance in ((NEW, 1), ("", 2)):
            await set_out(control, "n3", out)
            await update_ring(control)
            assert (await newest_ring(control, DATA_RINGS)).drive_tolerance == drive_tolerance

    play(scenario, 1, 2, 2)


def test_the_data_skips_two_copies_while_a_third_node_is_joining(play):
    async def scenario(control):
        await add_node(control, 2, 1, NEW)
        await add_node(control, 1, 1)
        assert await large_scheme(control) == Scheme(2, 2)
        await move_shards(control)
        plan = await changes(control, count=3, led=reports(await place_catalog(control))).carry_out(
            PLAN
        )
        assert not plan.is_in_place
        assert (
            f"no data moves to {address_of(1)} until {address_of(2)} has joined"
            in plan.unfinished[0]
        )
        await set_out(control, "n2", "")
        assert await large_scheme(control) == Scheme(1, 2)

    play(scenario, 4)


def test_an_operator_can_go_on_without_a_node_that_does_not_join(play):
    async def scenario(control):
        await control.put(FOUNDED, b"1")
        await add_node(control, 2, 1, NEW)
        await add_node(control, 1, 1)
        handler = changes(control, count=3)
        await handler.carry_out(ChangeRequest(pace=30))
        assert await large_scheme(control) == Scheme(2, 2)
        await handler.carry_out(ChangeRequest(add="n1"))
        assert await large_scheme(control) == Scheme(1, 1)
        assert replicas_by_node(await newest_ring(control, METADATA_RINGS)) == {"n0": 1, "n1": 1}

    play(scenario, 4)


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_the_catalog_waits_for_a_joining_node_although_the_data_does_not(play, is_abandoned):
    """Seven drives keep five replicas, and so do four nodes. Three nodes, two of them with one drive, keep only three."""

    async def scenario(control):
        await control.put(FOUNDED, b"1")
        await mark_new_store(control)
        await store_drive_tolerance(control, 2)
        assert (await place_catalog(control)).width == 5
        await add_node(control, 3, 1, NEW)
        for number in (1, 2):
            await add_node(control, number, 1)
        assert await large_scheme(control) == Scheme(1, 2)
        await write_mark(control, "n0-d5", RETIRED)
        coordinate = publisher(lambda: addresses(4))
        await coordinate(control)
        waiting = await newest_ring(control, METADATA_RINGS)
        assert replicas_by_node(waiting) == {"n0": 5}
        assert "n0-d5" not in {member.drive for member in waiting.members}
        handler = changes(control, count=4, led=reports(waiting))
        unfinished = " ".join((await handler.carry_out(PLAN)).unfinished)
        assert f"until {address_of(3)} has joined" in unfinished
        if is_abandoned:
            await handler.carry_out(ChangeRequest(add="n1"))
        else:
            await set_out(control, "n3", "")
        await coordinate(control)
        expected = (
            {"n0": 1, "n1": 1, "n2": 1} if is_abandoned else {"n0": 2, "n1": 1, "n2": 1, "n3": 1}
        )
        assert replicas_by_node(await newest_ring(control, METADATA_RINGS)) == expected

    play(scenario, 7)


def test_a_weaker_ring_without_a_node_that_nobody_has_drained_is_rejected(play):
    async def scenario(control):
        await set_out(control, "n0", NEW)
        await add_node(control, 1, 2)
        with pytest.raises(InvalidRing, match=f"take the data off {address_of(0)}"):
            await update_ring(control)
        with pytest.raises(InvalidRing, match=f"take the data off {address_of(0)}"):
            await place_catalog(control)
        assert (await open_rings(control, ())).scheme == Scheme(2, 2)

    play(scenario, 4)


@pytest.mark.parametrize("prefix", [DATA_RINGS, METADATA_RINGS])
def test_a_single_copy_on_several_drives_is_rejected(play, prefix):
    async def narrowed(newest):
        shape = {"partitions_count": newest.partitions_count, "version": newest.version + 1}
        return assign(newest.members, newest, width=1, **shape)

    async def scenario(control):
        with pytest.raises(InvalidRing, match="single copy"):
            await publish_ring(control, prefix, narrowed, is_final=True)

    play(scenario, 4)


def test_a_node_with_data_that_an_earlier_release_recorded_as_new_is_admitted_at_its_start(play):
    async def scenario(control):
        await set_out(control, "n0", NEW)
        settings = ClusterSettings(peer_address=address_of(0), join=(address_of(0),))
        await record_address(control, "n0", settings, is_held=True)
        assert (await list_nodes(control))["n0"].is_data_node

    play(scenario, 4)


def test_the_plan_names_what_a_second_node_costs_before_and_after_it_is_added(play):
    async def scenario(control):
        await add_node(control, 1, 1, NEW)
        ask = changes(control, count=2).carry_out
        preview = await ask(ChangeRequest(add="n1", is_trial=True))
        await ask(ChangeRequest(add="n1"))
        await place_catalog(control)
        await move_shards(control)
        for plan in (preview, await ask(PLAN)):
            redundancy, space = plan.warnings
            assert "data survives the loss of 1 drive instead of 2" in redundancy
            assert "the catalog has 2 replicas instead of 3" in redundancy
            assert "2 times their size instead of 1.5" in space

    play(scenario, 6)


def test_a_drain_is_finished_when_the_shards_the_catalog_and_etcd_have_moved(play):
    async def scenario(control):
        old, both = await place_catalog(control), [address_of(0), address_of(1)]

        async def unfinished(catalog, members):
            handler = changes(
                control, count=2, led=reports(catalog), forget_etcd=keep_etcd, members=members
            )
            plan = await handler.carry_out(PLAN)
            assert plan.is_in_place == ("the data is balanced" in plan_lines(plan))
            return "" if plan.is_in_place else " ".join(plan.unfinished) or "shards"

        assert await unfinished(old, both) == ""
        await set_out(control, "n1", DRAINED)  # The node that took the request has crashed here.
        assert "about to be published" in await unfinished(old, both)
        await update_ring(control)
        await move_shards(control)
        assert (
            await unfinished(old, both[:1]) == "the catalog is not balanced yet: 8 partitions left"
        )
        new = await place_catalog(control)
        assert await unfinished(new, both) == f"etcd is moving off {address_of(1)}"
        assert await unfinished(new, both[:1]) == ""
        await control.delete(BALANCED_RING)
        assert await unfinished(new, both[:1]) == "shards"

    play(scenario, 1, 1)


def test_a_drained_node_is_removed_only_when_nothing_needs_it(play):
    async def scenario(control):
        remove = ChangeRequest(drain="n0", is_gone=True)
        await add_node(control, 1, 1)
        await changes(control, count=2).carry_out(ChangeRequest(drain="n0"))
        led = reports(await place_catalog(control))
        revision = await control.revision()
        for handler, cause in (
            (changes(control, count=2, led=led), "its drain has not finished"),
            (changes(control, count=2, down=[0]), "8 catalog partitions have no quorum"),
            (changes(control, count=2, down=[0], led=led), "some objects may be unreadable"),
        ):
            with pytest.raises(InvalidArgument, match=cause):
                await handler.carry_out(remove)
        assert await control.revision() == revision
        await move_shards(control)
        await changes(control, count=2, led=led).carry_out(remove)
        assert (await list_nodes(control))["n0"].out == REMOVED

    play(scenario, 4)


def test_a_node_that_died_before_it_got_a_vote_can_be_removed(play):
    async def scenario(control):
        led = reports(await place_catalog(control))
        await add_node(control, 1, 1)
        assert (await place_catalog(control)).width == 2
        handler = changes(control, count=2, down=[1], led=led)
        await handler.carry_out(ChangeRequest(drain="n1", is_gone=True))
        assert (await list_nodes(control))["n1"].out == REMOVED

    play(scenario, 1)


@pytest.mark.parametrize("is_drained", [True, False])
def test_only_a_drain_makes_a_cluster_small_on_purpose(play, is_drained):
    async def scenario(control):
        if is_drained:
            plan = await changes(control, count=3).carry_out(ChangeRequest(drain="n2"))
            assert (plan.tiebreakers, plan.is_shrunk) == ((address_of(2),), False)
        await changes(control, count=3, down=[2]).carry_out(ChangeRequest(drain="n2", is_gone=True))
        assert (await changes(control, count=2).carry_out(PLAN)).is_shrunk == is_drained

    play(scenario, 1, 1, 1)


def replicas_by_node(ring):
    """Return how many replicas of a partition each node has. It must be the same for all partitions."""
    (counts,) = {
        tuple(sorted(Counter(ring.members[drive].node for drive in row).items()))
        for row in ring.rows()
    }
    return dict(counts)


def test_a_drain_to_two_nodes_builds_their_final_catalog_replicas_before_the_removal(play):
    async def scenario(control):
        await set_out(control, "n2", DRAINED)
        drained = await place_catalog(control)
        assert replicas_by_node(drained) == {"n0": 2, "n1": 2, "n2": 1}
        await set_out(control, "n2", REMOVED)
        # The ring waits for a listed node that has not registered yet.
        assert await cluster_metadata_ring(control, drained, listed=addresses(4)) is None
        assert replicas_by_node(await place_catalog(control)) == {"n0": 2, "n1": 2}

    play(scenario, 2, 4, 3)


def test_a_removed_tiebreaker_leaves_the_catalog_although_another_drained_node_is_listed(play):
    async def scenario(control):
        await set_out(control, "n2", DRAINED)
        await set_out(control, "n3", DRAINED)
        assert replicas_by_node(await place_catalog(control)) == {"n0": 1, "n1": 1, "n2": 1}
        await set_out(control, "n2", REMOVED)
        assert replicas_by_node(await place_catalog(control)) == {"n0": 1, "n1": 1}

    play(scenario, 1, 1, 1, 1)


def test_a_removed_node_leaves_the_ring_although_the_coordinator_still_lists_it(play):
    async def scenario(control):
        await control.put(FOUNDED, b"1")
        await set_out(control, "n2", REMOVED)
        await publisher(lambda: addresses(3))(control)
        assert replicas_by_node(await newest_ring(control, METADATA_RINGS)) == {"n0": 1, "n1": 1}

    play(scenario, 1, 1, 1)


def test_a_spare_node_does_not_keep_a_removed_one_in_the_catalog(play):
    async def scenario(control):
        await add_node(control, 3, 3, NEW)
        await set_out(control, "n0", REMOVED)
        assert replicas_by_node(await place_catalog(control)) == {"n1": 2, "n2": 2}

    play(scenario, 3, 3, 3)


def test_a_drain_is_unfinished_while_drained_nodes_have_half_of_the_etcd_members(play):
    async def scenario(control):
        await set_out(control, "n2", DRAINED)
        await set_out(control, "n3", DRAINED)
        await update_ring(control)
        await move_shards(control)
        led = reports(await place_catalog(control))

        async def is_in_place(*numbers):
            members = [address_of(number) for number in numbers]
            handler = changes(control, count=4, led=led, forget_etcd=keep_etcd, members=members)
            return (await handler.carry_out(PLAN)).is_in_place

        assert not await is_in_place(0, 2, 3)
        assert not await is_in_place(0, 1, 2, 3)
        assert await is_in_place(0, 1, 2)

    play(scenario, 1, 1, 1, 1)


def test_a_node_records_its_role_and_its_address_in_one_write(play):
    """A record without an address would never be taken over by the node after a crash."""

    async def scenario(control):
        before = await control.revision()
        await record_address(control, "n1", ClusterSettings(peer_address=address_of(1)))
        assert await control.revision() == before + 1
        assert (await list_nodes(control))["n1"].is_data_node

    play(scenario, 2)


def test_a_node_with_the_only_shards_is_removed_only_on_purpose(play):
    async def scenario(control):
        for number in (1, 2):
            await add_node(control, number, 1)
        await update_ring(control)
        handler = changes(control, count=3, down=[0], led=reports(await place_catalog(control)))
        with pytest.raises(InvalidArgument, match="--discard-data"):
            await handler.carry_out(ChangeRequest(drain="n0", is_gone=True))
        plan = await handler.carry_out(ChangeRequest(drain="n0", is_gone=True, discards_data=True))
        assert f"objects that need {address_of(0)} cannot be read" in plan.warnings[0]

    play(scenario, 4)


def test_a_move_to_an_equal_machine_is_not_compared_with_the_step_in_between(play):
    async def scenario(control):
        await add_node(control, 1, 4)
        await update_ring(control)
        await place_catalog(control)
        ask = changes(control, count=2).carry_out
        assert (await ask(ChangeRequest(drain="n0"))).warnings == ()
        await place_catalog(control)
        assert (await ask(PLAN)).warnings == ()
        await move_shards(control)
        assert (await ask(PLAN)).warnings == ()

    play(scenario, 4)


def test_a_drain_warns_if_the_objects_do_not_fit(play):
    async def scenario(control):
        for drive, size in (("n0-d0", STORED_BYTES // 2), ("n1-d0", 2 * STORED_BYTES)):
            await record_capacity(
                control, drive, DriveCapacity(drive, size, 1), is_count_complete=True
            )
        ask = changes(control, count=2).carry_out
        small, large = [
            await ask(ChangeRequest(drain=node, is_trial=True)) for node in ("n1", "n0")
        ]
        assert "but only 5.6 GiB fit" in small.warnings[-1]
        assert "fit" not in "".join(large.warnings)

    play(scenario, 1, 1)


def test_two_nodes_keep_the_catalog_of_the_earlier_release_until_both_are_upgraded(play):
    async def scenario(control):
        for level, replicas in ((6, 2), (7, 4)):
            await record_node(control, "n1", partial(msgspec.structs.replace, level=level))
            catalog = await place_catalog(control)
            assert catalog.width == replicas
            assert (
                await changes(control, count=2, led=reports(catalog)).carry_out(PLAN)
            ).is_in_place

    play(scenario, 4, 4)


@pytest.mark.parametrize(("drives", "expected"), [(4, (3, {"n0"})), (1, (2, {"n0", "n2"}))])
def test_a_witness_does_not_weaken_the_catalog_of_the_only_storage_node(play, drives, expected):
    async def scenario(control):
        await add_node(control, 2, 1, role=WITNESS)
        await place_catalog(control)
        await set_out(control, "n1", REMOVED)
        catalog = await place_catalog(control)
        assert (catalog.width, {member.node for member in catalog.members}) == expected

    play(scenario, drives, 4)
