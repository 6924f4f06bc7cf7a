"""A cluster of four nodes with three copies changes to an erasure code when its operator asks, and not before."""

from __future__ import annotations

import json
import shutil

import pytest

from objstore.model.limits import MIB
from tests.kit.machines.cluster_steps import Workload
from tests.kit.machines.coded_cluster import (
    BUCKET,
    CODES,
    COPIES,
    RELEASED_CODES,
    CodedCluster,
    scheme_of,
)
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import CURRENT, extract_release
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended]

CHOICE = ("--survive", "node+drive")


def others(cluster, node):
    return {str(other) for other in cluster.nodes if other != node}


def upgrade(cluster, load):
    """The choice is refused until the last node is upgraded."""
    for node in cluster.nodes:
        load.begin(f"upgrade node {node}", others(cluster, node))
        cluster.restart(node, CURRENT)
        cluster.operate("wait")
        if node != cluster.nodes[-1]:
            refused = cluster.tolerance(*CHOICE)
            assert (refused.returncode, "upgrade" in refused.stderr.lower()) == (1, True), refused
        load.wait_for_all(300)


def check_dry_run(cluster):
    def state():
        level = json.loads(cluster.operate("status", "--json"))["feature_level"]
        return level, cluster.admin(0, "cluster")["ring"], cluster.unconverted(COPIES)

    before = state()
    plan = json.loads(cluster.tolerance(*CHOICE, "--dry-run", "--json").stdout)
    assert plan["scheme"].startswith("8+4")
    assert "not of two nodes" in plan["scheme"]
    assert plan["usable_bytes"] > 1.9 * plan["previous_usable_bytes"]
    assert (plan["new_feature_level"], state()) == (4, before)


def convert_with_kills(cluster, load):
    """Each node, and so the coordinator too, is killed once, after further objects have been converted."""
    load.begin("convert", set(map(str, cluster.nodes)))
    left = len(cluster.unconverted(RELEASED_CODES))
    assert cluster.tolerance(*CHOICE).returncode == 0
    for node in cluster.nodes:
        left = wait_until(
            lambda: len(cluster.unconverted(RELEASED_CODES)),
            cluster.log_tails,
            accept=lambda now, before=left: now < before or not now,
        )
        load.begin(f"kill node {node} with {left} objects left", others(cluster, node))
        cluster.kill(node)
        load.wait_for_all(300, only_spared=True)
        cluster.revive(node)
        load.wait_for_all(300)
        print(load.told())  # noqa: T201 - shows how far the conversion was


def test_a_released_cluster_is_upgraded_and_converts_under_load_with_kills(etcd_program, pattern):
    require("release")
    with quick_directory() as folder, CodedCluster(folder, nodes=4) as cluster:
        cluster.bootstrap(4, extract_release(folder / "release", "a852f77c"))
        cluster.fill("released")
        cluster.put((f"many/{number}" for number in range(120)), MIB)
        with Workload(cluster, pattern, "load") as load:
            load.play(upgrade)
            cluster.fill("upgraded")
            cluster.wait_until_whole(COPIES)
            check_dry_run(cluster)
            cluster.operate("throttle", "10")
            load.play(convert_with_kills)
            cluster.operate("throttle", "100")
            cluster.operate("wait")
        cluster.wait_until_whole(RELEASED_CODES)
        cluster.kill(1)
        cluster.verify()
        cluster.revive(1)
        load.verify()
        assert scheme_of(cluster, "load-kept-0", "700000") == "8+4"
        assert [node for node in cluster.nodes if "Traceback" in cluster.log(node)] == []


def test_a_conversion_finishes_on_drives_that_are_85_percent_full(etcd_program):
    """On drives this small, 10% are reserved, and the rest of the free space is less than the margin for uploads."""
    require("drives")
    with (
        quick_directory() as folder,
        LoopDrives(folder, count=16, size_mib=512) as drives,
        CodedCluster(folder, nodes=4, roots=drives.directories) as cluster,
    ):
        cluster.bootstrap(4, options=("--initial-data-tolerance", "two-nodes"))
        cluster.fill("copies")
        cluster.put((f"many/{number}" for number in range(100)), 3 * MIB)
        cluster.wait_until_whole(COPIES)
        for number, directory in enumerate(drives.directories):
            drives.fill(number, leaving_bytes=int(0.15 * shutil.disk_usage(directory).total))
        before = sum(cluster.shards().values())

        assert cluster.tolerance(*CHOICE).returncode == 0
        cluster.wait_until_whole(CODES[4])
        wait_until(lambda: sum(cluster.shards().values()), accept=lambda now: now < 0.55 * before)
        cluster.put(["afterwards"], MIB)
        assert scheme_of(cluster, BUCKET, "afterwards") == "8+4"
        cluster.verify()
