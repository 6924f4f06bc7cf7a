"""The procedures of docs/cluster.md, docs/recovery.md and docs/growing.md, run as printed. The long fault run repeats most."""

from __future__ import annotations

import pytest

from tests.kit.machines.cluster_steps import (
    STEPS,
    Workload,
    lose_drives,
    lose_etcd_while_a_node_is_down,
    lose_mirrors,
    start_and_upgrade,
)
from tests.kit.machines.documented_cluster import DocumentedCluster, procedures
from tests.kit.machines.hosts import Loopback
from tests.kit.machines.mixed_cluster import extract_release
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended, pytest.mark.timeout(1800)]

ETCD_VERSIONS = {"Upgrade etcd", "Roll back etcd"}
"""tests/e2e/test_etcd_upgrade.py runs these."""
SEVERAL_DRIVES = {
    "Let the nodes rebuild etcd",
    "Too many drives are lost",
    "etcd and all mirrors are lost",
}
GROWING = {"Grow a standalone server to three nodes", "Shrink to one node"}


@pytest.fixture
def four_drives(etcd_program):
    """Give three nodes and a spare one with four drives each, none of them started."""
    with quick_directory() as folder:
        drives = [folder / f"node-{node}" / name for node in range(4) for name in "abcd"]
        for drive in drives:
            drive.mkdir(parents=True)
        with DocumentedCluster(Loopback(), folder, drives) as cluster:
            yield cluster


def test_every_procedure_keeps_all_acknowledged_writes(etcd_program, tmp_path, pattern):
    require("release")
    with quick_directory() as folder, DocumentedCluster(Loopback(), folder) as cluster:
        old = start_and_upgrade(cluster, extract_release(tmp_path / "release", "d37f80e8"), pattern)
        with Workload(cluster, pattern, "new") as load:
            for step in STEPS:
                load.play(step)
        cluster.follow("Change an address")
        cluster.follow("Status")
        old.verify()
        load.verify()
        assert cluster.covered == procedures().keys() - ETCD_VERSIONS - SEVERAL_DRIVES - GROWING


def test_recoveries_with_several_drives_keep_all_acknowledged_writes(four_drives, pattern):
    four_drives.bootstrap()
    with Workload(four_drives, pattern, "load") as load:
        for step in (lose_etcd_while_a_node_is_down, lose_drives, lose_mirrors):
            load.play(step)
    load.verify()
    assert four_drives.covered >= SEVERAL_DRIVES


def test_a_server_grows_and_shrinks_with_its_objects(four_drives, pattern):
    cluster, bodies = four_drives, {str(size): pattern(size, 0) for size in (100, 700_000)}
    cluster.install(0, is_standalone=True)
    cluster.start(0)
    cluster.wait_ready(0)
    cluster.client(0).create_bucket(Bucket="kept")
    for key, body in bodies.items():
        cluster.client(0).put_object(Bucket="kept", Key=key, Body=body)
    cluster.install(0)
    cluster.follow("Grow a standalone server to three nodes")
    third = cluster.peer_address(2)
    for words in (["drain", third], ["wait"], ["remove", third], ["wait", "--balanced"]):
        done = cluster.ask(*words)
        assert done.returncode == 0, done.stdout + done.stderr
    cluster.stop(2)
    cluster.follow("Shrink to one node")
    for key, body in bodies.items():
        assert cluster.client(0).get_object(Bucket="kept", Key=key)["Body"].read() == body
