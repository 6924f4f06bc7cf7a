"""Small filesystems: a rebalance must leave a margin for uploads, and a rebuild must not."""

from __future__ import annotations

import json
import shutil
from itertools import count
from random import Random

import pytest

from objstore.model.limits import MIB
from objstore.storage.free_space_reserve import usage_of
from tests.e2e.test_full_stores import BUCKET, FullStore
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import http_get
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system


QUICK = {
    "objstore.jobs.healing.rebalance._IDLE_S": 0.5,
    "objstore.jobs.healing.rebalance._TRASH_MS": 200,
    "objstore.jobs.healing.rebalance._STALLED_S": 1.0,
    "objstore.jobs.cleanup.gc._IDLE_S": 0.2,
    "objstore.jobs.healing.repair._IDLE_S": 0.5,
}


class Store(FullStore):
    """Each data directory is a folder of its filesystem, so that other files can lie beside it."""

    def __init__(self, folder, drives, *, nodes=1, per_node, objects=12):
        super().__init__(folder, drives, nodes=nodes, per_node=per_node, tuned=QUICK)
        self.bodies = {f"k{n:02}": Random(n).randbytes(4 * MIB) for n in range(objects)}

    def directories(self, node):
        return [root / "data" for root in super().directories(node)]

    def metric(self, name):
        pages = (http_get(f"{self.url(node)}/_/metrics").decode() for node in self.processes)
        lines = [line for page in pages for line in page.splitlines() if line.startswith(name)]
        return sum(float(line.split()[-1]) for line in lines)

    def await_metric(self, name):
        wait_until(lambda: self.metric(f"objstore_{name}"), self.log_tails)

    def reserve_bytes(self, number):
        return usage_of(self.drives.directories[number], None).reserve_bytes

    def spare_bytes(self, number):
        return shutil.disk_usage(self.drives.directories[number]).free - self.reserve_bytes(number)

    def leave(self, number, spare_bytes):
        self.drives.fill(number, leaving_bytes=self.reserve_bytes(number) + spare_bytes)

    def restart_with(self, drives_count):
        self.stop(0)
        self.per_node = drives_count
        self.start_all()

    def copy_all(self, times):
        for key, body in list(self.bodies.items()):
            for copy in (f"{key}-{number}" for number in range(times)):
                self.s3.copy_object(Bucket=BUCKET, Key=copy, CopySource=f"{BUCKET}/{key}")
                self.bodies[copy] = body


@pytest.mark.parametrize("before", [3, pytest.param(8, marks=pytest.mark.extended)])
def test_rebalance_pauses_at_the_margin_and_resumes(tmp_path, before):
    """A fourth drive changes the scheme. A ninth one only takes shards."""
    require("drives")
    with (
        LoopDrives(tmp_path, count=before + 1, size_mib=160) as drives,
        Store(tmp_path, drives, per_node=before) as store,
    ):
        store.start_all()
        store.seed()
        margin_bytes = store.reserve_bytes(before)
        store.leave(before, margin_bytes + 7 * MIB)
        store.restart_with(before + 1)
        wait_until(lambda: "rebalance_lacks_space" in store.log(0), store.log_tails)
        store.await_metric("rebalance_missing_bytes")
        problem = wait_until(lambda: store.admin(0, "cluster")["problems"].get("rebalance"))
        assert f"{store.directories(0)[before]} lacks at least" in problem
        assert store.spare_bytes(before) > margin_bytes - 3 * MIB  # The catalog grows too.
        assert store.put("upload", bytes(16 * MIB))
        drives.make_room(before)
        store.await_metric("data_in_place")
        assert "rebalance" not in store.admin(0, "cluster")["problems"]
        assert not store.metric("objstore_rebalance_missing_bytes")
        store.check_reads_and_deletes()


@pytest.mark.extended
def test_rebalance_that_frees_space_runs_inside_the_margin(tmp_path):
    """The old copies in the trash must make way for the next moves."""
    require("drives")
    with (
        LoopDrives(tmp_path, count=4, size_mib=160) as drives,
        Store(tmp_path, drives, per_node=3) as store,
    ):
        store.start_all()
        store.seed()
        for number in range(3):
            store.leave(number, 10 * MIB)
        store.restart_with(4)
        store.await_metric("data_in_place")
        store.check_reads_and_deletes()


@pytest.mark.extended
def test_copies_need_space_only_once(tmp_path):
    """The logical size is ten times the capacity. The new drive has space for one copy, but not for two."""
    require("drives")
    with (
        LoopDrives(tmp_path, count=4, size_mib=96) as drives,
        Store(tmp_path, drives, per_node=3, objects=0) as store,
    ):
        store.bodies = {"k": Random(1).randbytes(20 * MIB)}
        store.start_all()
        store.seed()
        store.copy_all(50)
        store.leave(3, store.reserve_bytes(3) + 24 * MIB)  # The databases take about 7 MiB.
        store.restart_with(4)
        store.await_metric("data_in_place")
        assert store.spare_bytes(3) < store.reserve_bytes(3) + 10 * MIB
        store.check_reads_and_deletes()


@pytest.mark.extended
@pytest.mark.parametrize("drives_count", [3, 4])
def test_equal_drive_replaces_one_of_a_full_store(tmp_path, drives_count):
    require("drives")
    with (
        LoopDrives(tmp_path, count=drives_count, size_mib=96) as drives,
        FullStore(tmp_path, drives, nodes=1, per_node=drives_count) as store,
    ):
        store.start_all()
        store.seed()
        next(n for n in count() if not store.put(f"fill-{n}", Random(-n).randbytes(2 * MIB)))
        store.stop(0)
        shards = store.directories(0)[1] / "shards"
        lost = {path.name for path in shards.glob("*/*")}
        drives.wipe(1)
        store.start_all()
        wait_until(lambda: {path.name for path in shards.glob("*/*")} >= lost, store.log_tails)
        store.check_reads_and_deletes()


@pytest.mark.extended
def test_drain_says_which_drive_lacks_space(tmp_path):
    require("drives")
    require("etcd")
    with (
        LoopDrives(tmp_path, count=4, size_mib=1000) as drives,
        Store(tmp_path, drives, nodes=4, per_node=1, objects=16) as store,
    ):
        store.start_all()
        store.seed()
        store.copy_all(1)
        space = json.loads(store.cluster_command(1, "status", "--json").stdout)["space"]
        assert space["logical_bytes"] == 128 * MIB
        assert not space["is_physical_partial"]
        assert "128.0 MiB logical" in store.cluster_command(2, "status").stdout
        # A quota counts a restored version together with its source, but the logical size counts both.
        s3, target = store.s3, {"Bucket": "versions", "Key": "k"}
        s3.create_bucket(Bucket="versions")
        s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
        version = s3.put_object(**target, Body=bytes(1000))["VersionId"]
        s3.copy_object(**target, CopySource=target | {"VersionId": version})
        space = json.loads(store.cluster_command(1, "status", "--json").stdout)["space"]
        assert space["logical_bytes"] == 128 * MIB + 2000
        assert store.admin(0, "capacity")["logical_bytes"] == space["logical_bytes"]
        store.leave(1, store.reserve_bytes(1) // 2)
        assert store.cluster_command(0, "drain", store.peer_address(3)).returncode == 0
        store.await_metric("rebalance_missing_bytes")
        lack = f"{store.peer_address(1)} {store.directories(1)[0]} lacks at least"
        for words in (["status"], ["plan"], ["wait", "--timeout", "1"]):
            done = store.cluster_command(2, *words)
            assert lack in done.stdout + done.stderr
        assert store.put("upload", bytes(20 * MIB))
        drives.make_room(1)
        assert store.cluster_command(2, "wait", "--timeout", "240").returncode == 0
        store.check_reads_and_deletes()
