"""A cluster of real processes serves while a majority runs, and its status and readiness are true."""

from __future__ import annotations

import os

import pytest

from tests.kit.machines.mixed_cluster import MixedCluster, http_get
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.system(long=True), pytest.mark.extended]

BUCKETS = [f"bucket-{number}" for number in range(4)]
KEYS = [f"key-{number}" for number in range(6)]


@pytest.fixture
def cluster(etcd_program, monkeypatch):
    monkeypatch.setenv("PATH", f"{etcd_program.parent}:{os.environ['PATH']}")
    with quick_directory() as folder, MixedCluster(folder, nodes=4) as nodes:
        yield nodes


def start(cluster, *nodes):
    for node in nodes:
        cluster.start(node)
    for node in nodes:
        cluster.wait_ready(node)


def overwrite_all(cluster, old, new):
    """Check the old contents and write the new ones, through each running node in turn."""
    clients = [cluster.client(node, attempts=5) for node in cluster.processes]
    for bucket in BUCKETS:
        for number, key in enumerate(KEYS):
            client = clients[number % len(clients)]
            if old is not None:
                assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == old
            client.put_object(Bucket=bucket, Key=key, Body=new)
        for client in clients:
            assert client.list_objects_v2(Bucket=bucket)["KeyCount"] == len(KEYS)


def wait_until_any_node_can_be_lost(cluster):
    node = next(iter(cluster.processes))
    wait_until(
        lambda: "Any one machine can be lost." in cluster.cluster_command(node, "status").stdout,
        "full redundancy",
    )


def readiness_problem(cluster, node):
    try:
        http_get(f"{cluster.url(node)}/_/health/ready")
    except OSError as error:
        return " ".join(getattr(error, "__notes__", ()))
    return ""


def test_a_majority_serves_after_a_power_cut_a_removal_and_the_loss_of_each_node(cluster):
    cluster.start_all()
    for bucket in BUCKETS:
        cluster.client(0, attempts=5).create_bucket(Bucket=bucket)
    overwrite_all(cluster, None, b"whole")
    wait_until_any_node_can_be_lost(cluster)

    cluster.kill(*cluster.nodes)
    start(cluster, 0, 1, 2)
    overwrite_all(cluster, b"whole", b"-1")

    missing = cluster._address(3, 2)
    wait_until(lambda: cluster.cluster_command(0, "remove", missing).returncode == 0, "the removal")
    for lost in (0, 1, 2):
        wait_until_any_node_can_be_lost(cluster)
        cluster.kill(lost)
        overwrite_all(cluster, b"%d" % (lost - 1), b"%d" % lost)
        if lost != 2:
            start(cluster, lost)

    cluster.kill(1)
    wait_until(
        lambda: "not a majority" in readiness_problem(cluster, 0), "the last node to be unready"
    )
