"""Membership changes on real processes: no step restarts a node other than the one that it concerns."""

from __future__ import annotations

import shutil
from contextlib import suppress

import pytest
from botocore.config import Config

from objstore.cli.cluster.connection import call_node
from objstore.cluster.peers.peers import VIEWS
from objstore.health.node_loss_verdict import SAFETY
from objstore.model.startup import StartupError
from objstore.node_management.changes.requests import CHANGE, ChangeRequest
from tests.e2e.test_cluster_catalogue import TUNED
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system(long=True)

QUICK_ETCD = TUNED | {"objstore.etcd.member.local_member.RETRY_MAX_S": 1.0}
CONFIG = Config(read_timeout=300)
OBJECTS = 8
SIZE = 300_000


class Cluster(MixedCluster):
    """Five peer addresses, and the nodes that run at them."""

    def join(self, node, members, *options):
        self.start(node, options=["--join", members, *options])
        self.wait_ready(node)

    def call(self, node, method, request=None):
        """Return a node's response, or None if it rejects the request for now."""
        with suppress(StartupError):
            return call_node(self.peer_settings(node), {}, None, method, request)

    def change(self, number, **request):
        wait_until(lambda: self.call(number, CHANGE, ChangeRequest(**request)), str(request))

    def wait_until_redundant(self):
        """Wait until each running node sees exactly the running nodes, and any one of them can be lost."""
        running = {self.peer_address(number) for number in self.processes}

        def is_redundant(number):
            views, safety = self.call(number, VIEWS) or (), self.call(number, SAFETY)
            states = {view.address: view.state in {"self", "alive"} for view in views}
            return states == dict.fromkeys(running, True) and safety and safety.is_whole

        wait_until(lambda: all(map(is_redundant, self.processes)), self.log_tails)


@pytest.fixture
def cluster(tmp_path, etcd_program):
    with Cluster(tmp_path, nodes=5, tuned=QUICK_ETCD) as cluster:
        yield cluster


def write(cluster, number, pattern):
    client = cluster.client(number, config=CONFIG)
    client.create_bucket(Bucket="members")
    for key in range(OBJECTS):
        client.put_object(Bucket="members", Key=str(key), Body=pattern(SIZE, key))


def read(cluster, number, pattern):
    """Each client has its own connection, so the reads spread over the node's workers."""
    for key in range(OBJECTS):
        found = cluster.client(number, config=CONFIG).get_object(Bucket="members", Key=str(key))
        assert found["Body"].read() == pattern(SIZE, key)


def test_nodes_are_added_removed_and_replaced(cluster, pattern):
    # No node finds its own address in this list.
    names = ",".join(map(cluster.peer_address, range(3))).replace("127.0.0.1", "localhost")
    for node, workers in enumerate("121"):
        cluster.start(node, options=["--join", names, "--workers", workers])
    for node in range(3):
        cluster.wait_ready(node)
    write(cluster, 0, pattern)
    cluster.wait_until_redundant()

    cluster.join(3, cluster.peer_address(2))
    cluster.change(1, add=cluster.peer_address(3))
    cluster.wait_until_redundant()

    cluster.kill(0)  # It stays in the others' --join. Node 3 takes its etcd seat.
    cluster.change(1, drain=cluster.peer_address(0), is_gone=True)
    cluster.wait_until_redundant()

    cluster.kill(2)
    read(cluster, 1, pattern)  # Its worker has a majority only with node 3.
    shutil.rmtree(cluster.folder / "node-2")
    cluster.join(2, names)
    cluster.wait_until_redundant()
    cluster.kill(3)
    read(cluster, 2, pattern)
    cluster.client(1, config=CONFIG).create_bucket(Bucket="needs-etcd")


@pytest.mark.extended
def test_one_node_grows_to_three_and_changes_its_address(cluster, pattern):
    cluster.join(0, cluster.peer_address(0))
    write(cluster, 0, pattern)
    for number in (1, 2):
        cluster.join(number, cluster.peer_address(number - 1))
    cluster.wait_until_redundant()

    cluster.kill(0)
    (cluster.folder / "node-0").rename(cluster.folder / "node-4")
    cluster.join(4, cluster.peer_address(1))
    cluster.wait_until_redundant()
    cluster.kill(1)
    read(cluster, 2, pattern)
    cluster.client(2, config=CONFIG).create_bucket(Bucket="needs-etcd")


@pytest.mark.extended
def test_two_nodes_shrink_to_one_by_the_steps_of_earlier_releases(cluster, pattern):
    first, second = map(cluster.peer_address, range(2))
    cluster.join(0, first)
    cluster.join(1, first)
    write(cluster, 1, pattern)
    cluster.change(1, drain=first)
    trial = ChangeRequest(is_trial=True)
    wait_until(lambda: getattr(cluster.call(1, CHANGE, trial), "is_in_place", 0), "the rebalance")
    wait_until(lambda: cluster.cluster_command(1, "check").returncode == 0, "the catalog's copy")
    cluster.stop(0)
    wait_until(
        lambda: cluster.cluster_command(1, "status").returncode == 1, "the node to be missed"
    )
    done = cluster.cluster_command(1, "recover", "--without", first)
    assert done.returncode == 0, done
    read(cluster, 1, pattern)
    cluster.client(1, config=CONFIG).create_bucket(Bucket="needs-etcd")
    assert [view.address for view in cluster.call(1, VIEWS)] == [second]
