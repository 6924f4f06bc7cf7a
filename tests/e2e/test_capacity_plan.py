"""The capacity planner against a running cluster of the same layout."""

from __future__ import annotations

import json

import pytest

from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.extended]


def test_a_new_cluster_has_the_planned_capacity():
    with quick_directory() as folder, MixedCluster(folder, nodes=4, drives=4) as cluster:
        cluster.start_all()
        wait_until(lambda: cluster.admin(0, "cluster")["scheme"] == "8+4", "the ring of all nodes")
        wait_until(lambda: cluster.admin(0, "capacity")["usable_free"], "the drives' usage")
        # The four drives of each node share one filesystem.
        size = cluster.admin(0, "cluster")["drives"][0]["size_bytes"] // 4
        layout = ("--nodes", "4", "--drives", "4", "--drive-size", str(size))
        choices = json.loads(cluster.run(CURRENT, "capacity", *layout, "--json").stdout)["choices"]
        for choice in choices[:3]:
            request = {"tolerance": 1, "data": choice["data"], "is_dry_run": True}
            plan = cluster.admin(0, "tolerance", "PUT", request)
            assert plan["usable_bytes"] == pytest.approx(
                choice["capacity"]["usable_bytes"], rel=0.01
            )
            assert plan["rewrites_data"] != choice["is_default"]
        space = cluster.admin(0, "capacity")
        overheads = [space["free_bytes"] / one["free_bytes"] for one in space["usable_free"]]
        assert [one / overheads[0] for one in overheads] == pytest.approx(
            [1, 2 / 3, 1 / 2], rel=0.02
        )
