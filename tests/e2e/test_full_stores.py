"""Stores whose filesystems have no space or no inodes left: reads, deletes, restarts, failover and added capacity."""

from __future__ import annotations

import json
import os
from itertools import count
from random import Random

import pytest
from botocore.exceptions import ClientError

from objstore.model.limits import MIB
from objstore.storage.free_space_reserve import usage_of
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import MixedCluster, http_get
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

BUCKET = "full"
SIZES = (100, 3_000, 20_000, 100_000, 600_000)
GROWTH = [(1, 3), (2, 4), (3, 4), (6, 7)]
TUNED = {
    "objstore.etcd.member.local_member._CHECK_S": 0.2,
    "objstore.jobs.monitoring.gauges._REMOTE_S_MAX": 0.5,
}


class FullStore(MixedCluster):
    """Nodes on loop drives, with objects whose content is known."""

    def __init__(self, folder, drives, *, nodes, per_node, tuned=None):
        super().__init__(folder, nodes=nodes, tuned=TUNED | (tuned or {}))
        self.drives, self.per_node = drives, per_node
        self.bodies = {f"k{n}": Random(n).randbytes(SIZES[n % len(SIZES)]) for n in range(20)}

    def directories(self, node):
        return self.drives.directories[node * self.per_node : (node + 1) * self.per_node]

    @property
    def s3(self):
        return self.client(min(self.processes))

    def seed(self):
        self.s3.create_bucket(Bucket=BUCKET)
        assert all(self.put(key, body) for key, body in self.bodies.items())

    def put(self, key, body):
        """Return False if the store rejects the object for lack of space."""
        try:
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body)
        except ClientError as error:
            if error.response["Error"]["Code"] != "InsufficientStorage":
                raise
            return False
        return True

    def notice(self):
        page = json.loads(http_get(f"{self.url(min(self.processes))}/_/health/ready"))
        return page.get("notices", {}).get("space", "")

    def await_notice(self, text):
        wait_until(self.notice, self.log_tails, accept=lambda notice: text in notice)

    def exhaust(self):
        """Take every free inode and byte, including those that the nodes have released."""
        for number in range(len(self.nodes) * self.per_node):
            self.drives.fill(number)
            self.drives.use_up_inodes(number)

    def check_reads_and_deletes(self):
        s3, key = self.s3, next(iter(self.bodies))
        s3.delete_object(Bucket=BUCKET, Key=key)
        del self.bodies[key]
        listed = s3.list_objects_v2(Bucket=BUCKET, Prefix="k")["Contents"]
        assert {item["Key"] for item in listed} == self.bodies.keys()
        for key, body in self.bodies.items():
            assert s3.head_object(Bucket=BUCKET, Key=key)["ContentLength"] == len(body)
            assert s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body

    def check_recovery(self):
        for number in range(len(self.nodes) * self.per_node):
            self.drives.make_room(number)
        wait_until(lambda: self.put("large", bytes(MIB)) and not self.notice(), self.log_tails)


@pytest.mark.parametrize("drives_count", [1, pytest.param(4, marks=pytest.mark.extended)])
def test_server_restarts_without_free_space_or_inodes(tmp_path, drives_count):
    require("drives")
    with (
        LoopDrives(tmp_path, count=drives_count, size_mib=64, inodes=512) as drives,
        FullStore(tmp_path, drives, nodes=1, per_node=drives_count) as store,
    ):
        store.start_all()
        store.seed()
        for number in range(drives_count):
            drives.fill(number, leaving_bytes=32 * MIB)
            drives.use_up_inodes(number)
        store.await_notice(f"{drives_count} of {drives_count} drives out of inodes; uploads fail")
        assert not store.put("large", bytes(MIB))
        for end in (store.stop, store.kill, store.stop):
            store.exhaust()
            store.check_reads_and_deletes()
            end(0)
            store.exhaust()
            store.start_all()
        store.check_reads_and_deletes()
        store.await_notice("out of space")
        store.check_recovery()


@pytest.mark.extended
def test_cluster_fails_over_and_restarts_without_free_space_or_inodes(tmp_path):
    """etcd and its mirror are on the same drives."""
    require("drives")
    require("etcd")
    with (
        LoopDrives(tmp_path, count=3, size_mib=5500, inodes=768) as drives,
        FullStore(tmp_path, drives, nodes=3, per_node=1) as store,
    ):
        store.start_all()
        store.seed()
        ballast = [one / "cluster" / "etcd" / "0-room" for one in drives.directories]
        wait_until(lambda: all(one.exists() and one.stat().st_size for one in ballast), "ballast")
        store.exhaust()
        store.await_notice("3 of 3 drives out of space; uploads fail")
        # The catalogs poll their drives separately, so an inline object can still succeed after the notice.
        wait_until(
            lambda: not any(store.put(f"new-{size}", bytes(size)) for size in SIZES),
            store.log_tails,
            timeout_s=5,  # limits.md promises a few seconds.
        )
        store.kill(0)
        store.check_reads_and_deletes()
        store.stop(1, 2)
        drives.fill(0)
        drives.use_up_inodes(0)
        for step in (store.start, store.wait_ready):  # Both members are needed for a quorum.
            step(0)
            step(1)
        store.check_reads_and_deletes()
        assert "out of space" in store.cluster_command(0, "status").stdout
        store.check_recovery()


@pytest.mark.parametrize(
    ("before", "after"),
    [(4, 5), *(pytest.param(*counts, marks=pytest.mark.extended) for counts in GROWTH)],
)
def test_added_directories_make_a_full_store_writable(tmp_path, before, after):
    """The wider scheme needs room on the old drives too, so the rebalance must first move data off them.

    The drives hold enough objects that this frees room for one rewrite, however the objects are placed.
    """
    require("drives")
    with (
        LoopDrives(tmp_path, count=after, size_mib=160) as drives,
        FullStore(tmp_path, drives, nodes=1, per_node=before) as store,
    ):
        store.start_all()
        store.seed()
        next(number for number in count() if not store.put(f"fill-{number}", os.urandom(3 * MIB)))
        store.stop(0)
        for number, directory in enumerate(store.directories(0)):
            drives.fill(number, leaving_bytes=usage_of(directory, None).reserve_bytes - MIB)
        store.per_node = after
        store.start_all()
        wait_until(lambda: store.put("large", bytes(4 * MIB)), store.log_tails)
        store.check_reads_and_deletes()
