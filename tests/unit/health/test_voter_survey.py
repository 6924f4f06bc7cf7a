"""The survey of a cluster's majorities, with leaders that move and links that are cut."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from objstore.cluster.nodes import REMOVED, record_node
from objstore.cluster.ring_builder import cluster_metadata_ring
from objstore.cluster.stored_rings import METADATA_RINGS
from objstore.health.voter_survey import ClusterSurvey
from objstore.metadata.cluster_catalog.replication_status import Holders, ReplicationStatus
from objstore.model.errors import StorageFull, Unavailable
from objstore.placement import METADATA_PARTITIONS
from objstore.replication.ring_publishing import publish_ring
from tests.unit.node_management.conftest import addresses

DRIVES = ("d0", "d1", "d2")


def survey(control, *, unreported=(), down=()):
    """Node n0 leads everything and cannot reach `down`. Each entry of `unreported` is missing from one of its reports."""
    gaps = list(unreported)

    async def collect():
        led = dict.fromkeys(range(METADATA_PARTITIONS), Holders(DRIVES, DRIVES))
        if gaps:
            del led[gaps.pop()]
        others = {f"n{n}": ReplicationStatus((DRIVES[n],), {}) for n in (1, 2)}
        return {"n0": ReplicationStatus(("d0",), led, down), **others}

    async def nothing(**_):
        return {}

    replication = SimpleNamespace(collect=collect, node_id="n0", electorate={"n0", "n1", "n2"})
    return ClusterSurvey(control, SimpleNamespace(repairs=nothing), replication, [], nothing).run()


def test_a_leadership_transfer_is_not_reported_as_a_failure(play):
    async def scenario(control):
        await publish_ring(
            control, METADATA_RINGS, partial(cluster_metadata_ring, control, listed=addresses(3))
        )
        assert (await survey(control, unreported=[7, 8])).voters == (await survey(control)).voters

    play(scenario, 3)


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ([Unavailable("connection lost"), Unavailable("another leader")], ""),
        ([Unavailable("another leader"), StorageFull("full")], "full"),
        ([Unavailable("no quorum")] * 1000, "no quorum"),
    ],
    ids=["election", "full", "outage"],
)
def test_only_a_lasting_failure_of_etcd_is_reported(play, monkeypatch, errors, expected):
    async def scenario(control):
        remaining, put = list(errors), control.put

        async def failing_put(*arguments, **options):
            if remaining:
                raise remaining.pop(0)
            return await put(*arguments, **options)

        monkeypatch.setattr(control, "put", failing_put)
        assert (await survey(control)).control_error == expected

    play(scenario, 3)


def test_one_end_of_a_cut_link_counts_as_offline(play):
    async def scenario(control):
        found = await survey(control, down=("n1",))
        assert found.cut_off == {"n0"}
        assert {len(group.current) for group in found.voters} == {2}

    play(scenario, 3)


def test_a_removed_node_that_the_others_do_not_reach_is_no_cut_link(play):
    async def scenario(control):
        await record_node(control, "n1", partial(replace, out=REMOVED))
        found = await survey(control, down=("n1",))
        assert not found.cut_off
        assert {place.node for group in found.voters for place in group.current} == {"n0", "n2"}

    play(scenario, 3)
