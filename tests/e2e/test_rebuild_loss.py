"""A rebuild that cannot restore an object: the commands that an operator waits with report the loss, without a scrub."""

from __future__ import annotations

import json

import pytest

from tests.kit.machines.files import wipe
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until
from tests.tiers import extended

pytestmark = pytest.mark.system

BODY = bytes(range(256)) * 800
KEPT = 12


@pytest.mark.parametrize(("nodes", "drives"), [extended(1, 3), (3, 1)])
def test_a_rebuild_reports_the_object_that_it_cannot_restore(etcd_program, tmp_path, nodes, drives):
    with MixedCluster(tmp_path, nodes=nodes, drives=drives, tuned=TINY) as cluster:
        cluster.start_all()
        last, s3 = nodes - 1, cluster.client(0, attempts=3)
        replaced = cluster.directories(last)[-1]

        def shards(folder=tmp_path):
            return list(folder.glob("**/shards/*/*"))

        def put(key, shards_count):
            s3.put_object(Bucket="loss", Key=key, Body=BODY)
            wait_until(lambda: len(shards()) == shards_count, cluster.log_tails)

        def is_rebuilt():
            jobs = cluster.admin(last, "activity")["jobs"]
            is_running = next(job["is_running"] for job in jobs if job["name"] == "rebuild")
            return len(shards(replaced)) == KEPT and not is_running

        s3.create_bucket(Bucket="loss")
        put("lost", 3)
        for path in shards():
            path.unlink()
        for number in range(KEPT):
            put(f"kept-{number}", 3 * (number + 1))
        cluster.stop(last)
        wipe(replaced)
        cluster.start(last)
        cluster.wait_ready(last)
        wait_until(is_rebuilt, cluster.log_tails)

        endpoint = ("--url", cluster.url(last))
        status = cluster.run(CURRENT, "status", *endpoint)
        assert (status.returncode, "1 damaged object" in status.stdout) == (1, True), status
        assert "lost" in cluster.run(CURRENT, "scrub", "list", *endpoint).stdout
        if nodes > 1:
            waited = cluster.cluster_command(0, "wait")
            assert (waited.returncode, waited.stdout.split(":")[0]) == (1, "Data is lost"), waited
            healing = json.loads(cluster.cluster_command(1, "status", "--json").stdout)["healing"]
            assert healing == {"rebuild": None, "rebalance": None, "unrecoverable": 1}
        s3.delete_object(Bucket="loss", Key="lost")
        cluster.run(CURRENT, "scrub", "list", *endpoint)
        assert cluster.run(CURRENT, "status", *endpoint).returncode == 0
