"""Tolerance 2 on real processes: five nodes, or five drives of one server, lose two and keep serving."""

from __future__ import annotations

import json
import shutil
from contextlib import suppress
from itertools import combinations

import pytest
from botocore.config import Config

from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

TUNED = {
    **few_partitions(32),
    **FEW_FOLDERS,
    "objstore.etcd.member.local_member.RETRY_MAX_S": 1.0,
    "objstore.etcd.members_job._INTERVAL_S": 1.0,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
}
CONFIG = Config(read_timeout=300, retries={"mode": "standard", "total_max_attempts": 5})
SIZES = (100, 40_000, 700_000)
"""Inline, replicated, and large enough for erasure coding."""
FROM_THE_START = ("--initial-tolerance", "2")


class Store(MixedCluster):
    """A store that remembers the objects that it has acknowledged."""

    def __init__(self, folder, pattern, **shape):
        super().__init__(folder, tuned=TUNED, **shape)
        self.pattern, self.buckets = pattern, []

    def fill(self, node):
        """Create a bucket with objects, and a user."""
        bucket, s3 = f"bucket-{len(self.buckets)}", self.client(node, config=CONFIG)
        s3.create_bucket(Bucket=bucket)
        for number, size in enumerate(SIZES * 3):
            s3.put_object(Bucket=bucket, Key=str(number), Body=self.pattern(size, number))
        self.client(node, "iam", config=CONFIG).create_user(UserName=bucket)
        self.buckets.append(bucket)

    def verify(self, node):
        s3 = self.client(node, config=CONFIG)
        for bucket in self.buckets:
            assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 3 * len(SIZES)
            for number, size in enumerate(SIZES * 3):
                body = s3.get_object(Bucket=bucket, Key=str(number))["Body"].read()
                assert body == self.pattern(size, number)
        users = self.client(node, "iam", config=CONFIG).list_users()["Users"]
        assert [user["UserName"] for user in users] == sorted(self.buckets)

    def tolerance(self, *words):
        return self.run(CURRENT, "tolerance", *words, "--url", self.url(min(self.processes)))

    def wait_for_limits(self, kind, counts):
        """Wait until the limits for no data loss, reads and writes are `counts`."""
        reports = []

        def has_them():
            with suppress(OSError):
                reports.append(self.admin(min(self.processes), "tolerance"))
                guarantees = (reports[-1][name] for name in ("no_data_loss", "reads", "writes"))
                return tuple(limits[kind]["count"] for limits in guarantees) == counts
            return False

        wait_until(has_them, lambda: f"{reports[-1:]}\n{self.log_tails()}")
        return reports[-1]


@pytest.fixture
def five(pattern, etcd_program):
    with quick_directory() as folder, Store(folder, pattern, nodes=5) as cluster:
        yield cluster


def test_five_nodes_lose_two(five):
    five.start_all(options=FROM_THE_START)
    five.fill(0)
    five.wait_for_limits("nodes", (2, 2, 2))
    five.kill(0, 2)
    five.fill(1)
    five.verify(3)
    five.wait_for_limits("nodes", (0, 0, 0))


@pytest.mark.extended
def test_a_running_cluster_moves_its_etcd_members_and_changes_its_tolerance(five):
    """The first three nodes, and with them etcd, are in zones a and b. Zone c comes late."""
    first = ",".join(map(five.peer_address, range(3)))

    def start(*nodes):
        for node in nodes:
            five.start(node, options=["--join", first, "--zone", "aabcb"[node]])
        for node in nodes:
            five.wait_ready(node)

    start(0, 1, 2, 3)
    five.fill(0)
    five.wait_for_limits("zones", (1, 1, 1))
    refused = five.tolerance("2")
    assert (refused.returncode, "needs 5 nodes" in refused.stderr) == (1, True)

    start(4)
    assert five.cluster_command(0, "add").returncode == 0
    assert "3 copies, acknowledged on 3 nodes" in five.tolerance("2").stdout
    assert five.cluster_command(0, "wait", "--timeout", "150").returncode == 0
    status = json.loads(five.cluster_command(0, "status", "--json").stdout)["fault_tolerance"]
    assert status["reads"]["nodes"] == {
        "count": 2,
        "limited_by": ["catalog", "coordinator", "data", "etcd"],
    }
    refused = five.cluster_command(0, "drain", five.peer_address(4))
    assert (refused.returncode, "tolerance 2 needs 5 nodes" in refused.stderr) == (2, True)

    five.fill(0)
    five.kill(0, 2)
    five.fill(1)
    five.verify(3)
    five.wait_for_limits("nodes", (0, 0, 0))


def test_five_drives_lose_two(pattern):
    with quick_directory() as folder, Store(folder, pattern, nodes=1, drives=5) as server:
        server.start_all()
        server.fill(0)
        server.wait_for_limits("drives", (1, 1, 1))
        assert "rewrites existing objects" in server.tolerance("2").stdout
        server.wait_for_limits("drives", (2, 2, 2))
        words = " ".join(server.tolerance().stdout.split())
        assert "without losing data 2 (catalog, control store, data)" in words
        server.kill(0)
        for directory in server.directories(0)[:2]:
            shutil.rmtree(directory)
        server.start_all()
        server.fill(0)
        server.verify(0)
        server.wait_for_limits("drives", (0, 0, 0))


@pytest.mark.extended
def test_every_pair_of_five_nodes_can_be_lost_and_the_choice_can_be_undone(five):
    five.start_all(options=FROM_THE_START)
    for pair in combinations(five.nodes, 2):
        five.wait_for_limits("nodes", (2, 2, 2))
        five.fill(pair[0])
        five.kill(*pair)
        five.fill(min(five.processes))
        five.verify(max(five.processes))
        for node in pair:
            five.start(node)
        for node in pair:
            five.wait_ready(node)
    assert five.cluster_command(0, "wait", "--timeout", "150").returncode == 0
    assert five.cluster_command(0, "check").returncode == 0
    assert five.tolerance("1").returncode == 0
    five.wait_for_limits("nodes", (1, 1, 1))
    assert five.cluster_command(0, "drain", five.peer_address(4)).returncode == 0
    five.verify(0)


@pytest.mark.extended
def test_five_replicas_are_backed_up_and_recovered_from_three_losses(five):
    five.start_all(options=FROM_THE_START)
    five.fill(0)
    five.wait_for_limits("nodes", (2, 2, 2))
    peer = ("--peer-address", five.peer_address(0), "--cluster-secret-file", str(five.secret))
    backup = five.run(CURRENT, "backup", "--to", str(five.folder / "backup"), *peer)
    assert backup.returncode == 0, backup.stderr
    five.kill(2, 3, 4)
    lost = [word for node in (2, 3, 4) for word in ("--without", five.peer_address(node))]
    recovery = five.cluster_command(0, "recover", *lost)
    assert recovery.returncode == 1, recovery.stderr  # Something may be missing.
    s3 = five.client(1, config=CONFIG)
    assert s3.list_objects_v2(Bucket="bucket-0")["KeyCount"] == 3 * len(SIZES)
    five.fill(0)
    assert "Tolerance 2 is not in effect" in five.tolerance().stdout


@pytest.mark.extended
def test_a_new_server_with_five_replicas_is_checked_backed_up_and_restored(pattern):
    with quick_directory() as folder, Store(folder, pattern, nodes=1, drives=5) as server:
        directories = [*map(str, server.directories(0))]
        refused = server.run(CURRENT, "serve", *directories[:4], *FROM_THE_START)
        assert "needs at least 5 directories" in refused.stderr
        server.start_all(options=FROM_THE_START)
        server.fill(0)
        server.wait_for_limits("drives", (2, 2, 2))
        server.stop(0)
        for words in (["check"], ["backup", "--to", str(folder / "backup")]):
            done = server.run(CURRENT, *words, *directories)
            assert done.returncode == 0, done.stdout + done.stderr
        for directory in directories:
            shutil.rmtree(directory)
        [backup] = (folder / "backup").glob("*Z")
        targets = [word for directory in directories for word in ("--to", directory)]
        done = server.run(CURRENT, "restore", str(backup), *targets)
        assert done.returncode == 0, done.stdout + done.stderr
        server.start_all()
        server.verify(0)
        server.wait_for_limits("drives", (2, 2, 2))
        assert server.tolerance("1").returncode == 0
        server.wait_for_limits("drives", (1, 1, 1))
        server.verify(0)
