"""`mc replicate` between a node with workers and a second site, MinIO or a cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from objstore.testing import S3Server
from tests import needs
from tests.clients.test_minio_tools import Mc
from tests.kit.clients.bucket_replication import admin, history, new_bucket, replicate, set_target
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.minio_server import MinioServer
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def near():
    needs.require("mc")
    with S3Server(arguments=("--workers", "2"), syncs=False) as server:
        yield server


@pytest.fixture(scope="module")
def far():
    with S3Server(syncs=False) as server:
        yield server


def mc_of(server, folder):
    return Mc(folder, server.endpoint_url, server.access_key, server.secret_key)


def remote(mc, bucket):
    return f"--remote-bucket {mc.environment['MC_HOST_s']}/{bucket}"


def figures(mc, bucket):
    """Return the numbers of replicated versions and bytes, of queued changes and of failures, and the link state."""
    shown = json.loads(mc(f"replicate status --json s/{bucket}"))
    stats = shown["replicationstats"]["currStats"]
    sent = stats.get("replicationCount", 0), stats.get("completedReplicationSize", 0)
    waiting = stats["queued"]["curr"]["count"], stats["failed"]["totals"]["count"]
    return *sent, *waiting, shown["remoteTargets"][0]["isOnline"]


def check_one_way(mc, other, source, copy):
    """Run a set-up script, lose a replica, and restore it."""
    bucket = new_bucket(source, copy)
    source.put_object(Bucket=bucket, Key="old", Body=b"123")
    mc(f"replicate add s/{bucket} {remote(other, bucket)} --priority 1")
    wait_until(lambda: figures(mc, bucket) == (1, 3, 0, 0, True), "the existing object")
    source.put_object(Bucket=bucket, Key="new", Body=b"4567")
    wait_until(lambda: figures(mc, bucket) == (2, 7, 0, 0, True), "the new object")
    assert f"{other.host}/{bucket}" in mc(f"replicate ls s/{bucket}/")
    assert "2 objects (7 B)" in mc(f"replicate status s/{bucket}")

    lost = copy.head_object(Bucket=bucket, Key="old")["VersionId"]
    copy.delete_object(Bucket=bucket, Key="old", VersionId=lost)
    arn = json.loads(mc(f"replicate ls --json s/{bucket}"))["rule"]["Destination"]["Bucket"]
    mc(f"replicate resync start s/{bucket} --remote-bucket {arn}")
    wait_until(lambda: "Completed" in mc(f"replicate resync status s/{bucket}"), "the resync")
    assert copy.get_object(Bucket=bucket, Key="old")["Body"].read() == b"123"
    return bucket


def test_two_sites(near, far, tmp_path):
    mc, other, one, two = mc_of(near, tmp_path), mc_of(far, tmp_path), near.client(), far.client()
    bucket = check_one_way(mc, other, one, two)
    other(f"replicate add s/{bucket} {remote(mc, bucket)}")
    two.put_object(Bucket=bucket, Key="back", Body=b"1")
    one.delete_object(Bucket=bucket, Key="new")
    wait_until(lambda: history(one, bucket) == history(two, bucket), "equal sites")

    def targets():
        return [
            t for t in admin(near, "targets")["targets"] if t["options"].get("buckets") == bucket
        ]

    mc(
        f"replicate add s/{bucket}/logs {remote(other, bucket)} --id b --priority 2 --tags 'a=1&b=2'"
    )
    mc(f"replicate update s/{bucket} --id b --state disable {remote(other, bucket)}")
    exported = mc(f"replicate export s/{bucket}")
    mc(f"replicate rm s/{bucket} --id b")
    assert len(targets()) == 1
    mc(f"replicate import s/{bucket}", stdin=exported)
    assert mc(f"replicate export s/{bucket}") == exported
    mc(f"replicate rm --all --force s/{bucket}")
    assert not targets()


def test_rejected_options_and_the_status_of_an_outage(near, far, tmp_path):
    mc, other, s3 = mc_of(near, tmp_path), mc_of(far, tmp_path), near.client()
    bucket = new_bucket(s3, far.client())
    far.client().create_bucket(Bucket="plain")
    for options, reason in {
        f"{remote(other, bucket)} --sync": "Omit --sync",
        f"{remote(other, bucket)} --bandwidth 1G": "Omit --bandwidth",
        remote(other, "plain"): "Enable versioning",
        remote(other, "absent"): "NoSuchBucket",
        remote(mc, bucket): "itself",
    }.items():
        assert reason in mc(f"replicate add s/{bucket} {options}", fails=True)

    set_target(near, "native", far, secret_key="wrong-secret")
    replicate(s3, bucket, "native")
    s3.put_object(Bucket=bucket, Key="k", Body=b"1")
    assert figures(mc, bucket) == (0, 0, 1, 0, False)
    start = f"replicate resync start s/{bucket} --remote-bucket arn:aws:s3:::{bucket}"
    assert "Omit --older-than" in mc(f"{start} --older-than 60d", fails=True)
    mc(start)
    assert "Completed" not in mc(f"replicate resync status s/{bucket}")
    mc(f"replicate add s/{bucket} {remote(other, bucket)} --priority 2")


def test_minio_as_the_destination(near, tmp_path):
    needs.require("minio")
    with MinioServer(Path(needs.program("minio")).parent, tmp_path) as minio:
        mc, other = mc_of(near, tmp_path), mc_of(minio, tmp_path)
        check_one_way(mc, other, near.client(), minio.client())


@pytest.mark.extended
def test_a_cluster_as_the_source(far, tmp_path, etcd_program):
    needs.require("mc")
    with MixedCluster(tmp_path / "cluster", tuned=SMALL) as cluster:
        cluster.start_all()
        mc, second = (Mc(tmp_path, cluster.url(node), *ROOT_KEYS) for node in (0, 1))
        bucket = check_one_way(mc, mc_of(far, tmp_path), cluster.client(0), far.client())
        assert figures(second, bucket) == figures(mc, bucket)
        second(f"replicate rm --all --force s/{bucket}")
