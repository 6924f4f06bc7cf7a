"""A cluster whose nodes have hard disks and SSDs, and therefore catalog files with different page sizes."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import pytest

from objstore.metadata.sqlite.file import HARD_DISK_PAGE_BYTES, open_catalog_reader
from objstore.model.errors import UnknownFormat
from objstore.sqlite.opening import PAGE_BYTES
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.loop_drives import LoopDrives
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

TUNED = SMALL | BUSY_MACHINE | {"objstore.metadata.sqlite.file.HARD_DISK_BYTES_MIN": 0}
BODIES = {f"key-{number}": b"%d " % number * 1_000 for number in range(20)}


class Cluster(MixedCluster):
    def directories(self, node):
        return [self.folder / f"d{node}"]

    def report_rotation(self, node, *, rotates):
        device = self.directories(node)[0].stat().st_dev
        queue = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/queue")
        (queue / "rotational").write_text(str(int(rotates)))

    def query(self, node, statement):
        with closing(open_catalog_reader(self.directories(node)[0] / "catalog.sqlite")) as reader:
            return reader.execute(statement).get

    def count_objects(self, node):
        try:
            return self.query(node, "SELECT count(*) FROM objects")
        except UnknownFormat:  # The node has created the file, but not yet its tables.
            return 0

    def wait_for_replicas(self):
        def counts():
            return {self.count_objects(node) for node in self.nodes}

        wait_until(counts, self.log_tails, accept={len(BODIES)}.__eq__)


def test_replicas_are_copied_between_page_sizes(tmp_path):
    require("drives")
    require("etcd")
    with LoopDrives(tmp_path, count=3, size_mib=1024), Cluster(tmp_path, tuned=TUNED) as cluster:
        for node in cluster.nodes:
            cluster.report_rotation(node, rotates=node > 0)
        cluster.start_all(options=["--workers", "1"])
        s3 = cluster.client(0, attempts=5)
        s3.create_bucket(Bucket="data")
        for key, body in BODIES.items():
            s3.put_object(Bucket="data", Key=key, Body=body)
        cluster.wait_for_replicas()
        sizes = [cluster.query(node, "PRAGMA page_size") for node in cluster.nodes]
        assert sizes == [PAGE_BYTES, HARD_DISK_PAGE_BYTES, HARD_DISK_PAGE_BYTES], (
            cluster.log_tails()
        )

        cluster.stop(0)
        for path in cluster.directories(0)[0].glob("catalog.sqlite*"):
            path.unlink()
        cluster.start(0, options=["--workers", "1"])
        cluster.wait_ready(0)
        wait_until((cluster.directories(0)[0] / "catalog.sqlite-wal").exists, cluster.log_tails)
        cluster.wait_for_replicas()
        s3 = cluster.client(0, attempts=5)
        assert {
            key: s3.get_object(Bucket="data", Key=key)["Body"].read() for key in BODIES
        } == BODIES
