"""A cluster in which most etcd members have damaged or no data, or whose drives cannot be read."""

from __future__ import annotations

import shutil

import pytest

from objstore.storage.layout import IDENTITY_NAME
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system


@pytest.fixture
def cluster():
    require("etcd")
    with quick_directory() as folder, MixedCluster(folder, tuned=TINY) as cluster:
        yield cluster


def test_the_status_names_two_damaged_members_and_recover_replaces_them(cluster):
    cluster.start_all()
    cluster.client(0, attempts=10).create_bucket(Bucket="box")
    assert cluster.has_etcd_process(0)
    cluster.kill(*cluster.nodes)
    # A last commit of etcd would overwrite the damage.
    wait_until(lambda: not any(map(cluster.has_etcd_process, cluster.nodes)), "etcd to exit")
    for node in (0, 1):
        with next(cluster.directories(node)[0].rglob("snap/db")).open("r+b") as database:
            database.write(b"damaged!" * 2048)
    for node in cluster.nodes:
        cluster.start(node)
    named = f"{cluster.peer_address(0)}, {cluster.peer_address(1)}: this node runs without an etcd member: etcd keeps exiting"
    wait_until(
        lambda: cluster.cluster_command(2, "status").stdout,
        "the damaged members",
        accept=lambda status: named in status,
    )
    done = cluster.cluster_command(0, "recover")
    assert done.returncode == 0, done.stdout + done.stderr
    for node in cluster.nodes:
        cluster.wait_ready(node)
    cluster.client(1, attempts=10).put_object(Bucket="box", Key="after", Body=b"1")


def test_recover_gives_up_the_drives_of_emptied_nodes_only_if_they_are_named(cluster):
    cluster.start_all()
    cluster.client(0, attempts=10).create_bucket(Bucket="box")
    cluster.kill(1, 2)
    for node in (1, 2):
        shutil.rmtree(cluster.directories(node)[0])
        cluster.start(node)
    lost = [cluster.peer_address(node) for node in (1, 2)]
    refusal = f"the original drives of {' and '.join(sorted(lost))} are missing"
    wait_until(
        lambda: cluster.cluster_command(0, "recover", "--dry-run"),
        "the empty nodes to respond",
        accept=lambda done: refusal in done.stderr,
    )
    assert cluster.cluster_command(0, "recover").returncode == 2
    assert "control_store_begins_anew" not in cluster.log(0)
    done = cluster.cluster_command(0, "recover", *(f"--without={each}" for each in lost))
    assert f"that only {', '.join(sorted(lost))} received" in done.stdout, done
    assert "The catalog was recovered" in done.stdout, done


def test_a_node_with_unreadable_drives_does_not_wait_to_create_a_cluster(cluster):
    """With two nodes on empty volumes, it would create a second one."""
    for directory in cluster.directories(0):
        (directory / IDENTITY_NAME).mkdir(parents=True)
    cluster.start(0)
    wait_until(lambda: cluster.log(0), "the refusal", accept=lambda log: "no new one" in log)
    cluster.kill(0)
