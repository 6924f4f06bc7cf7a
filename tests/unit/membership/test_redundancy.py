"""What people are told that their store survives: never more than it does."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from objstore.admin.nodes import loss_by_quorums
from objstore.cluster.nodes import DRAINED, record_node
from objstore.cluster.rings import DATA_RINGS, read_rings
from objstore.jobs.rebalance_progress import MoveProgress
from objstore.jobs.rebuild import mark_for_rebuild
from objstore.membership.redundancy import (
    SAFETY,
    Redundancy,
    RedundancyHandler,
    line_of,
    surviving_data,
)
from objstore.model.errors import Unavailable
from objstore.model.names import NodeId
from objstore.replication.data_rings import open_rings
from objstore.storage.drive import DriveUsage
from objstore.storage.offline_drive import OfflineDrive
from tests.kit.fakes.router_client import RouterClient, router_with


class Room:
    """A drive in service."""

    def __init__(self, free_bytes=100):
        self._free_bytes = free_bytes

    async def usage(self):
        return DriveUsage(1_000, self._free_bytes, 10, 0, 0, 0)


def desk(control, surviving, drives=None, **how):
    """The desk of a node of a cluster with ten partitions, of which some survive."""

    async def count(*, is_local=False):
        return 1 if is_local else surviving

    catalogue = SimpleNamespace(partitions_count=10, surviving=count)
    return RedundancyHandler(control, catalogue, drives or {}, **how)


def test_the_catalogue_is_as_safe_as_its_replicas(play):
    """An older node asks each for its own part, and adds that up."""

    async def scenario(control):
        node = RouterClient(router_with(desk(control, 9).register))
        assert (await SAFETY.call(node, None)).catalogue == 0.9
        assert await node.call("catalogue.surviving", deadline_s=1) == b"1"

    play(scenario, 3)


@pytest.mark.parametrize(
    ("progress", "data"),
    [
        (None, 0.0),
        ({"ring_version": 1, "urgency": "tidy"}, 0.0),
        ({"urgency": "last", "partitions_done": 3}, 0.3),
        ({"urgency": "tidy", "partitions_done": 3}, 1.0),
    ],
)
def test_data_is_safe_when_what_the_next_loss_would_take_has_moved(progress, data):
    """That goes first; what follows is about order and room, and may take hours."""
    said = {"ring_version": 2, "partitions": 10} | (progress or {})
    assert surviving_data(2, progress and MoveProgress(**said)) == data


def test_one_machine_alone_is_not_safe(play):
    """However many drives it has."""

    async def scenario(control):
        assert (await desk(control, 0).look()).data == 0

    play(scenario, 1)


@pytest.mark.parametrize(("lost", "is_safe"), [(0, True), (1, False)])
def test_a_drive_out_of_service_and_a_machine_more_are_too_much(play, lost, is_safe):
    """Whoever restarts machines one by one would stop all uploads."""

    async def scenario(control):
        ring = (await read_rings(control, DATA_RINGS))[1]
        slots = [member.drive for member in ring.members]
        drives = dict.fromkeys(slots[lost:], Room())
        drives |= {slot: OfflineDrive(slot, "broken") for slot in slots[:lost]}
        safety = await desk(control, 10, drives=drives).look()
        assert safety.is_writable == is_safe
        assert (
            "cannot be written" in line_of(Redundancy(catalogue=1, data=1, is_writable=is_safe))
        ) != is_safe

    play(scenario, 3)


def test_a_full_machine_takes_no_uploads(play):
    """The others need each other for each new object, and nothing tells that but this."""

    async def scenario(control):
        drives = {slot: Room() for slot in map("d{}".format, range(3))}
        assert (await desk(control, 10, drives=drives).look()).is_writable
        drives["d1"] = Room(free_bytes=0)
        assert not (await desk(control, 10, drives=drives).look()).is_writable

    play(scenario, 3)


def test_a_drained_machine_takes_no_uploads(play):
    """Two are left then, and need each other for each new object."""

    async def scenario(control):
        drain = partial(msgspec.structs.replace, out=DRAINED)
        await record_node(control, NodeId("n0"), drain)
        await open_rings(control, ())
        drives = {slot: Room() for slot in map("d{}".format, range(3))}
        assert not (await desk(control, 10, drives=drives).look()).is_writable

    play(scenario, 3)


@pytest.mark.parametrize(
    ("is_reduced", "words"),
    [
        (
            False,
            "Any one more machine can be lost, except that REDUCED_REDUNDANCY objects may become unreadable.",
        ),
        (True, "The cluster cannot tolerate the loss of a node"),
    ],
)
def test_after_a_loss_nobody_is_told_that_reduced_data_survives_one_more(play, is_reduced, words):
    """Others have a copy to spare then; where they are the rule, the answer is no."""

    async def scenario(control):
        ring = (await read_rings(control, DATA_RINGS))[1]
        slots = [member.drive for member in ring.members]
        drives = dict.fromkeys(slots, Room())
        whole = await desk(control, 10, drives=drives, is_reduced=is_reduced).look()
        assert line_of(whole) == "Any one machine can be lost."
        drives[slots[0]] = OfflineDrive(slots[0], "broken")
        line = line_of(await desk(control, 10, drives=drives, is_reduced=is_reduced).look())
        assert line.startswith(words)

    play(scenario, 4)


def test_a_little_less_than_all_is_not_all():
    """Somebody switches a machine off because of this line."""
    assert "99% of the catalog" in line_of(Redundancy(catalogue=0.999, data=1))
    assert line_of(Redundancy(catalogue=1, data=1)) == "Any one machine can be lost."


def test_the_loss_of_a_machine_is_too_much_where_etcd_lacks_one_already():
    """Everything has its copies, and yet nobody could be named to go on with what the lost machine led."""
    safety = Redundancy(catalogue=1, data=1, etcd_missing=("10.0.0.2:9002",))
    assert not safety.is_whole
    assert "etcd is not running on 10.0.0.2:9002" in line_of(safety)


def test_no_node_can_be_lost_while_a_drive_is_rebuilt(play):
    """An operator who replaces one drive after the other would otherwise destroy the last copies."""

    async def scenario(control):
        drives = {slot: Room() for slot in map("d{}".format, range(3))}
        await mark_for_rebuild(control, "a slot that left the ring")
        assert (await desk(control, 10, drives=drives).look()).is_whole
        await mark_for_rebuild(control, "d1")
        safety = await desk(control, 10, drives=drives).look()
        assert "a drive of 10.0.0.1:1 is being rebuilt" in line_of(safety)
        assert loss_by_quorums(safety) == "data"

    play(scenario, 3)


def test_no_node_can_be_lost_while_etcd_accepts_no_writes(play, monkeypatch):
    async def full(*_, **__):
        raise Unavailable("etcd is full")

    async def scenario(control):
        drives = {slot: Room() for slot in map("d{}".format, range(3))}
        before = await control.revision()
        assert loss_by_quorums(await desk(control, 10, drives=drives).look()) == "nothing"
        assert await control.revision() == before
        monkeypatch.setattr(control, "put", full)
        safety = await desk(control, 10, drives=drives).look()
        assert line_of(safety).endswith(
            "failover needs etcd, which accepts no writes: etcd is full"
        )
        assert loss_by_quorums(safety) == "pause"

    play(scenario, 3)
