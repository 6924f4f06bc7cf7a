"""Rebuild and scrub in a cluster with nodes of release 0.5.0, which knows neither scans of pages nor batches of shards."""

from __future__ import annotations

import json
from random import Random

import pytest

from tests.kit.catalogues.hashed_keys import hashed
from tests.kit.machines.files import wipe
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system(long=True)

COUNT = 40
BODY = Random(1).randbytes(150_000)
TUNED = {"objstore.metadata.sqlite.reference_scan_by_page.ROWS_MIN": 1}


def test_each_release_rebuilds_a_drive_of_the_other(etcd_program, tmp_path):
    require("release")
    release = extract_release(tmp_path / "release", "776c96fe")
    with MixedCluster(tmp_path, tuned=TUNED) as cluster:

        def is_whole():
            counts = (len(list(cluster.directories(n)[0].glob("shards/*/*"))) for n in range(3))
            jobs = cluster.admin(1, "activity")["jobs"]
            is_running = next(job["is_running"] for job in jobs if job["name"] == "rebuild")
            return set(counts) == {COUNT} and not is_running

        def replace_drive(node, code):
            """Another node is the coordinator afterwards."""
            cluster.stop(node)
            wipe(cluster.directories(node)[0])
            cluster.start(node, code)
            cluster.wait_ready(node)
            wait_until(is_whole, cluster.log_tails)
            assert cluster.cluster_command(1, "wait").returncode == 0

        cluster.start_all(release)
        s3 = cluster.client(0, attempts=8)
        s3.create_bucket(Bucket="mixed")
        for number in range(COUNT):
            s3.put_object(Bucket="mixed", Key=hashed(number).decode(), Body=BODY)
        wait_until(is_whole, cluster.log_tails)
        replace_drive(0, CURRENT)
        cluster.restart(1, CURRENT)
        replace_drive(2, release)

        next(cluster.directories(2)[0].glob("shards/*/*")).unlink()
        done = cluster.run(CURRENT, "scrub", "start", "--wait", "--json", "--url", cluster.url(0))
        last = json.loads(done.stdout)["last"]
        assert (last["result"], last["objects"], last["repaired"]) == ("complete", COUNT, 1)
        assert is_whole()
