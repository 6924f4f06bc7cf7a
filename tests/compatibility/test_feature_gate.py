"""The feature gate in running servers, with nodes of the release fadf873."""

from __future__ import annotations

import json
import shutil

import pytest
from botocore.exceptions import ClientError

from objstore.model.features import SUPPORTED_LEVEL
from tests.kit.clients.compressed_objects import BODIES
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended

pytestmark = pytest.mark.system

BUCKET = "gated"
OBJECT = {"Bucket": BUCKET, "Key": "key"}
WORKERS = ("--workers", "2")


def with_feature(directory, level):
    """Return a copy of the current code in which versioning is a new feature of a level."""
    shutil.copytree(CURRENT / "objstore", directory / "objstore")
    with (directory / "objstore/model/features.py").open("a") as table:
        table.write(f"FEATURES += (Feature('versioning', {level}, ('SetVersioning',)),)\n")
        table.write(f"SUPPORTED_LEVEL = max(SUPPORTED_LEVEL, {level})\n")
    return directory


def use_feature(s3):
    s3.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})


def tag(writer, reader, value):
    tags = [{"Key": "step", "Value": value}]
    writer.put_object_tagging(**OBJECT, Tagging={"TagSet": tags})
    assert reader.get_object_tagging(**OBJECT)["TagSet"] == tags


def count_partitions(cluster, s3, bucket):
    """Create a bucket, and return the number of partitions that six keys fall into."""
    s3.create_bucket(Bucket=bucket)
    found = set()
    for key in "abcdef":
        s3.put_object(Bucket=bucket, Key=key, Body=b"")
        found.add(cluster.admin(0, f"explain?bucket={bucket}&key={key}")["partition"])
    return len(found)


def assert_refused(cluster, node, code, text, options=()):
    cluster.start(node, code, options)
    with pytest.raises(RuntimeError, match=text):
        cluster.wait_ready(node)
    cluster.processes.pop(node)


@pytest.mark.extended
def test_cluster_rejects_a_feature_until_all_nodes_are_upgraded(release, tmp_path):
    require("etcd")
    new = with_feature(tmp_path / "new", 2)
    with MixedCluster(tmp_path) as cluster:

        def status():
            return json.loads(cluster.cluster_command(0, "status", "--json").stdout)

        cluster.start(0, new, WORKERS)
        cluster.start(1, new)
        cluster.start(2, release)
        for node in cluster.nodes:
            cluster.wait_ready(node)
        s3 = [cluster.client(node, attempts=8) for node in cluster.nodes]
        s3[0].create_bucket(Bucket=BUCKET)
        s3[0].put_object(**OBJECT, Body=b"data")
        tag(s3[0], s3[2], "mixed")
        (old,) = status()["feature_level"]["outdated"]
        text = cluster.cluster_command(0, "status").stdout
        assert "Feature level 1; level " in text
        assert f"needs an upgrade of {old['address']}" in text
        with pytest.raises(ClientError, match=f"UpgradeIncomplete.*{old['node_id']}"):
            use_feature(s3[0])
        refused = cluster.cluster_command(0, "finalize")
        assert refused.returncode == 2
        assert f"older version: {old['address']}" in refused.stderr
        cluster.stop(2)
        with pytest.raises(ClientError, match="UpgradeIncomplete"):
            use_feature(s3[1])

        cluster.start(2, new)
        cluster.wait_ready(2)
        tag(s3[0], s3[2], "upgraded")
        assert count_partitions(cluster, s3[0], "before") == 1
        cluster.restart(2, release)
        assert "Status" not in s3[2].get_bucket_versioning(Bucket=BUCKET)
        with pytest.raises(ClientError, match="UpgradeIncomplete"):
            use_feature(s3[0])

        cluster.restart(2, new)
        wait_until(lambda: not status()["feature_level"]["outdated"], "the last upgrade")
        cluster.stop(2)  # Its copy of the control store stays at level 1.
        use_feature(s3[0])
        assert status()["feature_level"]["level"] == 2
        tag(s3[0], s3[1], "raised")
        assert count_partitions(cluster, s3[0], "after") > 1
        for previous in (2, SUPPORTED_LEVEL):
            finalized = cluster.cluster_command(0, "finalize", "--json")
            assert json.loads(finalized.stdout) == {"level": SUPPORTED_LEVEL, "previous": previous}
        assert_refused(cluster, 2, release, "a newer version of objstore has changed the store")
        cluster.start(2, new)
        cluster.wait_ready(2)
        tag(s3[2], s3[0], "returned")
        wait_until(lambda: cluster.cluster_command(0, "check").returncode == 0, "equal replicas")


@pytest.mark.extended
def test_nothing_is_compressed_while_a_node_could_not_read_it(tmp_path):
    require("etcd")
    release, option = extract_release(tmp_path / "release", "901fdc7c"), ("--compression=on",)
    with MixedCluster(tmp_path) as cluster:

        def saved_by_uploads():
            for key, body in BODIES.items():
                cluster.client(0, attempts=8).put_object(Bucket=BUCKET, Key=key, Body=body)
                assert (
                    cluster.client(2, attempts=8).get_object(Bucket=BUCKET, Key=key)["Body"].read()
                    == body
                )
            return cluster.admin(0, f"compression/savings?bucket={BUCKET}")["saved_bytes"]

        for node in cluster.nodes:
            cluster.start(node, *((release,) if node == 2 else (CURRENT, option)))
        for node in cluster.nodes:
            cluster.wait_ready(node)
        cluster.client(0, attempts=8).create_bucket(Bucket=BUCKET)
        assert saved_by_uploads() == 0
        for words in (("set", "on", BUCKET), ("set", "on", "--default"), ("start", BUCKET)):
            assert (
                "older version"
                in cluster.run(CURRENT, "compression", *words, "--url", cluster.url(0)).stderr
            )
        cluster.restart(2, CURRENT, option)
        wait_until(saved_by_uploads, "compression after the last upgrade")
        wait_until(lambda: cluster.cluster_command(0, "check").returncode == 0, "equal replicas")


@pytest.mark.parametrize(
    ("drives", "options"), [extended(1, ()), (1, WORKERS), (3, ()), extended(3, WORKERS)]
)
def test_standalone_store_can_be_rolled_back_until_it_uses_a_feature(
    release, tmp_path, drives, options
):
    new = with_feature(tmp_path / "new", 2)
    with MixedCluster(tmp_path, nodes=1, drives=drives) as server:
        server.start_all(new, options)
        s3 = server.client(0, attempts=8)
        s3.create_bucket(Bucket=BUCKET)
        s3.put_object(**OBJECT, Body=b"data")
        tag(s3, s3, "new")
        server.restart(0, release, options)
        tag(s3, s3, "rolled back")
        server.restart(0, new, options)
        use_feature(s3)
        tag(s3, s3, "raised")
        server.stop(0)
        assert_refused(server, 0, release, "a newer version of objstore has changed", options)
        server.start_all(CURRENT, options)
        assert s3.get_object_tagging(**OBJECT)["TagSet"][0]["Value"] == "raised"


def test_current_code_refuses_a_store_of_a_later_level(tmp_path):
    """An offline command could miss data that only a later format refers to."""
    later = with_feature(tmp_path / "later", 99)
    with MixedCluster(tmp_path, nodes=1) as server:
        server.start_all(later)
        server.client(0).create_bucket(Bucket=BUCKET)
        use_feature(server.client(0))
        server.stop(0)
        assert_refused(server, 0, CURRENT, "its feature level is 99")
        store = str(server.directories(0)[0])
        for words in (("check", store), ("backup", store, "--to", str(tmp_path / "backup"))):
            result = server.run(CURRENT, *words)
            assert result.returncode != 0
            assert "its feature level is 99" in result.stderr
            assert "Traceback" not in result.stderr
