"""Membership changes on real processes: no step restarts a node other than the one that it concerns."""

from __future__ import annotations

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest
from botocore.config import Config

from objstore.cli.cluster.connection import call_node
from objstore.cluster.peers.peers import VIEWS
from objstore.cluster.peers.secret import new_secret
from objstore.membership.changes import CHANGE, ChangeRequest
from objstore.membership.redundancy import SAFETY
from objstore.model.startup import StartupError
from tests.e2e.test_cluster_catalogue import TUNED
from tests.kit.fakes.peer_nodes import silent_address
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system(long=True)

QUICK_ETCD = TUNED | {"objstore.cluster.etcd.local_member.RETRY_MAX_S": 1.0}
OBJECTS = 8
SIZE = 300_000


class Cluster:
    """Five peer addresses, and the servers that run at them."""

    def __init__(self, stack, folder, etcd_program):
        self.addresses = [stack.enter_context(silent_address()) for _ in range(5)]
        self.servers = {}
        self.folder = folder
        self._stack = stack
        self._path = f"{etcd_program.parent}:{os.environ['PATH']}"
        self._secret = folder / "cluster.key"
        self._secret.touch(0o600)
        self._secret.write_text(new_secret(bytes(32)).text, encoding="ascii")

    def start(self, number, join, *options, data=None):
        words = ["--peer-address", self.addresses[number], "--join", join, *options]
        server = self.servers[number] = WarmServer(
            [self.folder / f"data-{number if data is None else data}"],
            arguments=[*words, "--cluster-secret-file", str(self._secret)],
            environment={"PATH": self._path},
            tuned=QUICK_ETCD,
        )
        self._stack.callback(server.close)
        server.start()

    def kill(self, number):
        self.servers.pop(number).kill()

    def client(self, number):
        return self.servers[number].client(config=Config(read_timeout=300))

    def call(self, number, method, request=None):
        """Return a node's response, or None if it rejects the request for now."""
        given = {"peer_address": self.addresses[number], "cluster_secret_file": str(self._secret)}
        with suppress(StartupError):
            return call_node(given, {}, None, method, request)

    def change(self, number, **request):
        wait_until(lambda: self.call(number, CHANGE, ChangeRequest(**request)), str(request))

    def wait_until_redundant(self):
        """Wait until each running node sees exactly the running nodes, and any one of them can be lost."""
        running = {self.addresses[number] for number in self.servers}

        def is_redundant(number):
            views, safety = self.call(number, VIEWS) or (), self.call(number, SAFETY)
            states = {view.address: view.state in {"self", "alive"} for view in views}
            return states == dict.fromkeys(running, True) and safety and safety.is_whole

        wait_until(lambda: all(map(is_redundant, self.servers)), f"full redundancy on {running}")


@pytest.fixture
def cluster(tmp_path, etcd_program):
    with ExitStack() as stack:
        yield Cluster(stack, tmp_path, etcd_program)


def write(cluster, number, pattern):
    client = cluster.client(number)
    client.create_bucket(Bucket="members")
    for key in range(OBJECTS):
        client.put_object(Bucket="members", Key=str(key), Body=pattern(SIZE, key))


def read(cluster, number, pattern):
    """Each client has its own connection, so the reads spread over the node's workers."""
    for key in range(OBJECTS):
        found = cluster.client(number).get_object(Bucket="members", Key=str(key))
        assert found["Body"].read() == pattern(SIZE, key)


def test_nodes_are_added_removed_and_replaced(cluster, pattern):
    names = ",".join(each.replace("127.0.0.1", "localhost") for each in cluster.addresses[:3])
    with ThreadPoolExecutor() as pool:  # No node finds its own address in the list.
        workers = [("--workers", count) for count in "121"]
        list(pool.map(lambda number: cluster.start(number, names, *workers[number]), range(3)))
    write(cluster, 0, pattern)
    cluster.wait_until_redundant()

    cluster.start(3, cluster.addresses[2])
    cluster.change(1, add=cluster.addresses[3])
    cluster.wait_until_redundant()

    cluster.kill(0)  # It stays in the others' --join. Node 3 takes its etcd seat.
    cluster.change(1, drain=cluster.addresses[0], is_gone=True)
    cluster.wait_until_redundant()

    cluster.kill(2)
    read(cluster, 1, pattern)  # Its worker has a majority only with node 3.
    shutil.rmtree(cluster.folder / "data-2")
    cluster.start(2, names)
    cluster.wait_until_redundant()
    cluster.kill(3)
    read(cluster, 2, pattern)
    cluster.client(1).create_bucket(Bucket="needs-etcd")


def test_one_node_grows_to_three_and_changes_its_address(cluster, pattern):
    cluster.start(0, cluster.addresses[0])
    write(cluster, 0, pattern)
    for number in (1, 2):
        cluster.start(number, cluster.addresses[number - 1])
    cluster.wait_until_redundant()

    cluster.kill(0)
    cluster.start(4, cluster.addresses[1], data=0)
    cluster.wait_until_redundant()
    cluster.kill(1)
    read(cluster, 2, pattern)
    cluster.client(2).create_bucket(Bucket="needs-etcd")
