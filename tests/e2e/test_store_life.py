"""The life of a store with several drives: it becomes a cluster, grows, and shrinks to one node, by the steps of the manual."""

from __future__ import annotations

import re
import shutil

import pytest

from objstore.model.limits import KIB, MIB
from tests.kit.machines.coded_cluster import BUCKET, CodedCluster, scheme_of
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system(long=True), pytest.mark.usefixtures("etcd_program")]
TUNED = TINY | {"objstore.etcd.members_job._INTERVAL_S": 1.0}


def fill_standalone(cluster):
    """Run the first node as a standalone server, and store an inline, a small and a large object."""
    nodes, cluster.nodes = cluster.nodes, [0]
    cluster.revive(0)
    cluster.s3.create_bucket(Bucket=BUCKET)
    for name, size in (("inline", KIB), ("small", 40 * KIB), ("large", MIB)):
        cluster.put([name], size)
    cluster.stop(0)
    cluster.nodes = nodes


def join(cluster, *nodes, seeds=(0,)):
    for node in nodes:
        cluster.start(node, CURRENT, ("--join", ",".join(map(cluster.peer_address, seeds))))
    for node in nodes:
        cluster.wait_ready(node)


def published(cluster, kind):
    """Return the widths of the rings that any node has published, by version."""
    logs = "".join(cluster.log(node) for node in cluster.nodes if cluster.log_path(node).exists())
    found = re.findall(rf"ring_published.*ring=rings/{kind}/(\d+) width=(\d+)", logs)
    return [int(width) for _, width in sorted(found)]


def test_a_server_moves_to_another_machine_without_a_single_copy_or_a_recovery(tmp_path):
    with CodedCluster(tmp_path, nodes=2, tuned=TUNED) as cluster:
        old = cluster.peer_address(0)
        fill_standalone(cluster)
        join(cluster, 0)
        assert "stores no data yet" not in cluster.operate("status")
        assert "2+2 erasure coding, acknowledged on 3 drives" in cluster.operate("plan")

        join(cluster, 1)
        cluster.operate("wait", "--balanced", "--timeout", "120")
        assert scheme_of(cluster, BUCKET, "large") == "1+1"
        for command in ("plan", "status"):
            assert "data survives the loss of 1 drive instead of 2" in cluster.operate(command)
        assert cluster.ask("wait", "--timeout", "0").returncode == 1, "no drain has made it small"

        preview = cluster.operate("plan", "--drain", old)
        assert "data survives the loss of 0 nodes instead of 1" in preview
        cluster.operate("pause")
        cluster.operate("drain", old)
        refused = cluster.ask("remove", old, "--yes")
        assert refused.returncode == 2
        assert "its drain has not finished" in " ".join(refused.stderr.split())
        cluster.operate("resume")
        cluster.operate("wait")
        cluster.operate("remove", old, "--yes")
        cluster.stop(0)
        join(cluster, 0, seeds=(1,))
        status = cluster.operate("status")
        assert ("was removed from" in status, "Health: degraded" in status) == (True, True), status
        banner = cluster.log(0).rpartition("is ready after")[2]
        assert ("REMOVED" in banner, "Durability" in banner) == (True, False), banner
        cluster.kill(0)
        shutil.rmtree(cluster.directories(0)[0].parent)

        cluster.operate("wait")
        cluster.verify()
        cluster.s3.create_bucket(Bucket="after")
        assert scheme_of(cluster, BUCKET, "large") == "2+2"
        assert min(published(cluster, "data") + published(cluster, "metadata")) == 2

        # Like a standalone server, the node can do without any drive, also that of etcd.
        cluster.stop(1)
        (drive,) = (one for one in cluster.directories(1) if (one / "cluster/etcd/data").exists())
        shutil.rmtree(drive)
        join(cluster, 1)
        cluster.verify()
        cluster.s3.create_bucket(Bucket="after-the-drive")


@pytest.mark.parametrize("seeds", [(0,), (0, 1, 2)], ids=["joiners", "founders"])
def test_a_server_that_gets_two_more_nodes_at_once_never_keeps_two_copies(tmp_path, seeds):
    with CodedCluster(tmp_path, nodes=3, tuned=TUNED) as cluster:
        fill_standalone(cluster)
        join(cluster, *seeds, seeds=seeds)
        join(cluster, *(node for node in cluster.nodes if node not in seeds))
        cluster.operate("wait")
        cluster.verify()
        assert min(published(cluster, "data") + published(cluster, "metadata")) == 3
        assert "Any one machine can be lost" in cluster.operate("status")


def test_a_drain_keeps_the_quorum_while_a_drive_of_the_remaining_node_has_failed(tmp_path):
    """The two drives of that node are the only replicas in the end, so the last other one must stay until both work."""
    with CodedCluster(tmp_path, nodes=2, drives=2, tuned=TUNED) as cluster:
        join(cluster, 0, 1, seeds=(0, 1))
        cluster.operate("wait", "--balanced", "--timeout", "120")
        cluster.s3.create_bucket(Bucket=BUCKET)
        cluster.put(["inline"], KIB)
        cluster.put(["large"], MIB)
        drive = next(d for d in cluster.directories(0) if not (d / "cluster/etcd/data").exists())
        drive.rename(pulled := tmp_path / "pulled")
        drain = ("--drain", cluster.peer_address(1))
        wait_until(lambda: f"{drive} is offline" in cluster.operate("plan", *drain), "the warning")

        cluster.operate("drain", cluster.peer_address(1))
        wait_until(lambda: "no catalog replica can move" in cluster.operate("plan"), "the cause")
        # Without the guard, the partitions lose their quorum within this wait.
        assert cluster.ask("wait", "--timeout", "10").returncode == 1
        cluster.put(["during"], KIB)
        cluster.verify()

        pulled.rename(drive)
        cluster.operate("wait")
        cluster.stop(1)
        cluster.verify()
