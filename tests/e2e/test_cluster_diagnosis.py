"""`access denied`, `access rejected`, `job list` and MinIO's metrics in a cluster that has lost a node."""

from __future__ import annotations

import json
import os

import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from objstore.cli.main import cli
from tests.kit.clients.minio_metrics import scrape
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = pytest.mark.system

TUNED = {
    **SMALL,
    "objstore.jobs.monitoring.metrics_history:History.first_delay_s": 0.0,
    "objstore.server.minio_metrics._REFRESH_S": 0.0,
}


def test_the_commands_show_what_a_lost_node_hides_and_blocks():
    require("etcd")
    with quick_directory() as folder, MixedCluster(folder, tuned=TUNED) as cluster:

        def run(line, keys=ROOT_KEYS):
            env = dict(zip(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), keys, strict=True))
            words = [*line.split(), "--url", cluster.url(0)]
            return CliRunner().invoke(cli, words, env=env, catch_exceptions=False)

        cluster.start(0, options=["--workers", "2"])
        for node in (1, 2):
            cluster.start(node)
        for node in cluster.nodes:
            cluster.wait_ready(node)
        s3 = cluster.client(0, attempts=10)
        s3.create_bucket(Bucket="box")
        tenant = json.loads(run("account add tenant --json").stdout)
        with pytest.raises(ClientError):
            cluster.client(1, keys=(ROOT_KEYS[0], "mistyped")).list_buckets()
        assert "incomplete" not in run("access denied").stderr

        cluster.kill(2)
        s3.put_object(Bucket="box", Key="degraded", Body=os.urandom(1_000_000))
        listed, lost = run("access denied"), cluster.peer_address(2)
        assert f"wrong secret key for access key {ROOT_KEYS[0]}" in listed.stdout
        assert listed.stderr == f"The list is incomplete: {lost} did not respond.\n"
        assert json.loads(run("access denied --json").stdout)["silent"] == [lost]
        hidden = run("access denied", (tenant["access_key"], tenant["secret_key"]))
        assert hidden.output == "The list is incomplete: a node did not respond.\n"

        assert json.loads(run("access rejected --json").stdout)["silent"] == [lost]
        names = "nodes_offline_total", "drive_offline_total", "health_status", "usage_object_total"
        wait_until(
            lambda: scrape(cluster.url(0)),
            "the metrics of a lost node",
            accept=lambda found: all(found[f"minio_cluster_{name}"] == 1 for name in names),
        )

        blocked = "repair             waiting  1 remaining, last attempt blocked by an offline or full drive"
        wait_until(lambda: blocked in run("job list").stdout, "the blocked repair")
        assert f"Client load on {cluster.peer_address(0)}: " in run("job list").stdout
        cluster.start(2)
        wait_until(lambda: "repair" not in run("job list").stdout, "the repair")
