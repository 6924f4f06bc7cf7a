"""A cluster of an earlier release is upgraded to the current code, node by node and under load."""

from __future__ import annotations

import itertools
import json
import random
import re
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest
from botocore.exceptions import ClientError

from objstore import __version__
from tests.compatibility.released import CANDIDATE, RELEASES
from tests.kit.clients.processes import scatter
from tests.kit.machines.mixed_cluster import MixedCluster, extract_release, http_get
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.tiers import extended

BUCKET = "upgrade"
SERVICES = "services"
VERSIONS = {
    "fadf873": "0.1.0",
    "d37f80e8": "0.1.0",
    "a852f77c": "0.2.0",
    "901fdc7c": "0.3.0",
    "a60ea06e": "0.4.0",
    "776c96fe": "0.5.0",
}
LAST_OTHER_VERSION = [commit for commit in RELEASES if VERSIONS[commit] != __version__][-1]
UPGRADED_IN_CI = dict.fromkeys((LAST_OTHER_VERSION, RELEASES[-1]))
"""These are two releases until the version number is raised for the next one."""
OPTIONS = {0: (), 1: ("--workers", "2"), 2: ()}
SIZES = {"inline": 1_000, "extent": 300_000, "multipart": 200_000}
LONG_METADATA = {"note": "n" * 1_000}
"""An upgraded node must not pack these records, or it could not return to the release."""
PART_BYTES_MIN = 5 * 2**20
PAUSE_S = 0.75
"""Between rounds of the workload. It limits the data that each `cluster check` has to read."""
SLOW_PAUSES = 4
"""The pauses between rounds while the commands run. They take most of the time, and no node starts or stops meanwhile."""
ATTEMPTS = 8
"""SDK attempts per request. Nodes may respond with 503 while leadership moves."""


def body_of(key):
    """Return the contents that an object with this key must have."""
    kind = key.rpartition("/")[2]
    return random.Random(key).randbytes(SIZES.get(kind, PART_BYTES_MIN + 1_000))


def put(s3, key):
    body, target = body_of(key), {"Bucket": BUCKET, "Key": key}
    if "multipart" not in key:
        s3.put_object(**target, Body=body, Metadata=LONG_METADATA)
        return
    target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
    parts = []
    for number, start in enumerate(range(0, len(body), PART_BYTES_MIN), 1):
        part = s3.upload_part(
            **target, PartNumber=number, Body=body[start : start + PART_BYTES_MIN]
        )
        parts.append({"PartNumber": number, "ETag": part["ETag"]})
    assert len(s3.list_parts(**target)["Parts"]) == len(parts)
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})


def verify(s3, key):
    is_intact = s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() == body_of(key)
    assert is_intact, key


def listed(s3, prefix=""):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
    return {item["Key"] for page in pages for item in page.get("Contents", ())}


class Workload:
    """A client that writes through each node in turn and reads through another, like one behind a load balancer.

    Any request that fails after the SDK's retries fails the test.
    """

    def __init__(self, cluster):
        self.clients = {n: scatter(cluster.client(n, attempts=ATTEMPTS)) for n in cluster.nodes}
        self.acknowledged = set()
        self._in_rotation = set(cluster.nodes)
        self._in_use = ()
        self._is_slow = False
        self._rounds = Counter()
        self._lock = threading.Lock()
        self._stopping = threading.Event()
        self._future = None

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as pool:
            self._future = pool.submit(self._run)
            try:
                yield
            finally:
                self._stopping.set()
            self._future.result()

    @contextmanager
    def without(self, node):
        """Take a node out of rotation for the duration of the block."""
        with self._lock:
            self._in_rotation.remove(node)
        self._wait(lambda: node not in self._in_use)
        yield
        with self._lock:
            self._in_rotation.add(node)

    @contextmanager
    def slowed(self):
        self._is_slow = True
        yield
        self._is_slow = False

    def wait_for_progress(self):
        """Wait until each node in rotation has taken more writes of every kind."""
        before = self._rounds.copy()
        self._wait(lambda: all(self._rounds[node] > before[node] for node in self._in_rotation))

    def _wait(self, condition):
        wait_until(lambda: self._future.done() or condition(), "the workload")
        if self._future.done():
            self._future.result()

    def _pause(self):
        for _ in range(SLOW_PAUSES):
            if self._stopping.wait(PAUSE_S) or not self._is_slow:
                return

    def _run(self):
        for number in itertools.count():
            self._pause()
            if self._stopping.is_set():
                return
            with self._lock:
                nodes = sorted(self._in_rotation)
                writer, reader = (nodes[(number + step) % len(nodes)] for step in (0, 1))
                self._in_use = (writer, reader)
            self._round(f"{number}/", self.clients[writer], self.clients[reader])
            self._in_use = ()
            self._rounds[writer] += 1

    def _round(self, prefix, writer, reader):
        keys = {prefix + kind for kind in SIZES}
        for key in keys:
            put(writer, key)
            self.acknowledged.add(key)
            verify(reader, key)
        writer.put_object(Bucket=BUCKET, Key=f"{prefix}deleted", Body=b"deleted")
        reader.delete_object(Bucket=BUCKET, Key=f"{prefix}deleted")
        assert listed(writer, prefix) == listed(reader, prefix) == keys
        verify(reader, random.choice(sorted(self.acknowledged)))


def may_read(cluster, node, keys, key):
    try:
        verify(cluster.client(node, keys=keys, attempts=ATTEMPTS), key)
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
            raise
        return False
    return True


def check_iam(cluster, node, name, key):
    """Grant access through one node and revoke it through the next. All nodes must follow both changes."""
    iam = cluster.client(node, "iam", attempts=ATTEMPTS)
    iam.create_user(UserName=name)
    iam.attach_user_policy(UserName=name, PolicyArn="arn:aws:iam::aws:policy/readwrite")
    created = iam.create_access_key(UserName=name)["AccessKey"]
    keys = created["AccessKeyId"], created["SecretAccessKey"]

    def access():
        return {may_read(cluster, other, keys, key) for other in cluster.nodes}

    wait_until(lambda: access() == {True}, "all nodes to accept a new key")
    link = cluster.admin(node, "shares", "POST", {"bucket": BUCKET, "key": key}, keys)["url"]
    assert http_get(link) == body_of(key)
    iam = cluster.client((node + 1) % len(cluster.nodes), "iam", attempts=ATTEMPTS)
    iam.update_access_key(UserName=name, AccessKeyId=keys[0], Status="Inactive")
    wait_until(lambda: access() == {False}, "all nodes to reject a revoked key")


def check_views(cluster):
    """Check the admin views that every node assembles from RPC calls to the others."""

    def sees_all(node):
        states = {one["state"] for one in cluster.admin(node, "nodes")["nodes"]}
        return states <= {"self", "alive"} and not cluster.admin(node, "activity")["silent"]

    def has_all_drives(node):
        return all(drive["is_up"] for drive in cluster.admin(node, "cluster")["drives"])

    for node in cluster.nodes:
        wait_until(lambda node=node: sees_all(node), f"node {node} to reach all nodes")
        assert len(cluster.admin(node, "nodes")["nodes"]) == len(cluster.nodes)
        assert {"repair", "move"} <= {
            job["name"] for job in cluster.admin(node, "activity")["jobs"]
        }
        wait_until(lambda node=node: has_all_drives(node), f"node {node} to see all drives online")


def check_versions(cluster, node, code, commit):
    """`cluster status` shows the version of each node, and warns while they differ."""
    running = [
        __version__ if one == CANDIDATE else VERSIONS[commit] for one in cluster.code.values()
    ]
    text = cluster.cluster_command(node, "status", code=code).stdout
    shown = re.findall(r"(?m)^\w+ +127\.0\.0\.1:(\d+) .*? (\d+\.\d+\.\d+) ", text)
    assert [version for _, version in sorted(shown)] == running, text
    assert ("nodes run different versions" in text) == (len(set(running)) > 1)


def check_commands(cluster, node, code):
    """Run `cluster status` and `cluster check` of one version against a node, while the workload runs."""
    wait_until(
        lambda: commands_pass(cluster, node, code), "a check without a stalled drive", every_s=2
    )


def commands_pass(cluster, node, code):
    """Assert that both commands work. Return False if the check reports a drive as hung, which one slow fsync can cause."""
    status = cluster.cluster_command(node, "status", "--json", code=code)
    assert status.returncode == 0, status.stdout + status.stderr
    assert json.loads(status.stdout)
    check = cluster.cluster_command(node, "check", "--json", code=code)
    # Exit code 1 is expected while a restarted node still lacks the shards that it missed.
    assert check.returncode in {0, 1}, check.stdout + check.stderr
    report = json.loads(check.stdout)
    assert report["unreadable"] == []
    assert report["partitions"]["different"] == report["partitions"]["damaged"] == 0
    assert len(report["drives"]) >= len(cluster.nodes)  # Unplaced shards get a row of their own.
    assert [one for one in report["drives"] if one["damaged"]] == []
    problems = [one["problem"] for one in report["drives"] if one["problem"]]
    assert [problem for problem in problems if "drive hangs" not in problem] == []
    return not problems


def data_service_requests(s3, bucket):
    """Return requests that need feature level 2. `bucket` exists, and the first request creates `bucket`-locked."""
    rule = {"Status": "Enabled", "Filter": {"Prefix": "old/"}, "Expiration": {"Date": "2020-01-01"}}
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    return (
        partial(s3.create_bucket, Bucket=f"{bucket}-locked", ObjectLockEnabledForBucket=True),
        partial(
            s3.put_bucket_lifecycle_configuration,
            Bucket=bucket,
            LifecycleConfiguration={"Rules": [rule]},
        ),
        partial(
            s3.put_bucket_encryption,
            Bucket=bucket,
            ServerSideEncryptionConfiguration={"Rules": [default]},
        ),
        partial(
            s3.put_object,
            Bucket=bucket,
            Key="encrypted",
            Body=b"secret",
            ServerSideEncryption="AES256",
        ),
        partial(
            s3.create_multipart_upload, Bucket=bucket, Key="parts", ServerSideEncryption="AES256"
        ),
    )


def outdated_nodes(cluster):
    status = json.loads(cluster.cluster_command(0, "status", "--json").stdout)
    return [node["node_id"] for node in status["feature_level"]["outdated"]]


def check_data_services_refused(cluster, s3):
    """Each refusal names all outdated nodes, and stores nothing."""
    outdated = outdated_nodes(cluster)
    assert len(outdated) == sum(code != CANDIDATE for code in cluster.code.values())
    for request in data_service_requests(s3, SERVICES):
        with pytest.raises(ClientError, match="UpgradeIncomplete") as refusal:
            request()
        assert [node for node in outdated if node not in str(refusal.value)] == []
    assert {bucket["Name"] for bucket in s3.list_buckets()["Buckets"]} == {BUCKET, SERVICES}
    assert s3.list_objects_v2(Bucket=SERVICES, Prefix="encrypted")["KeyCount"] == 0


def check_data_services_work(first, second, third):
    """Use the features through one node, on a bucket and an object of the release, and see their effects through the others."""
    for request in data_service_requests(first, SERVICES):
        request()
    second.put_object(Bucket=SERVICES, Key="default", Body=b"secret")
    for key in ("encrypted", "default"):
        found = third.get_object(Bucket=SERVICES, Key=key)
        assert (found["ServerSideEncryption"], found["Body"].read()) == ("AES256", b"secret")
    locked = {"Bucket": f"{SERVICES}-locked", "Key": "key"}
    version = second.put_object(**locked, Body=b"held", ObjectLockLegalHoldStatus="ON")
    with pytest.raises(ClientError, match="AccessDenied"):
        third.delete_object(**locked, VersionId=version["VersionId"])
    wait_until(
        lambda: third.list_objects_v2(Bucket=SERVICES, Prefix="old/")["KeyCount"] == 0, "expiry"
    )


def check_nothing_lost(cluster, clients, written):
    for s3 in clients:
        assert listed(s3) == written
    for key, s3 in zip(written, itertools.cycle(clients)):
        verify(s3, key)
    wait_until(
        lambda: cluster.cluster_command(0, "check", code=CANDIDATE).returncode == 0,
        "a clean check",
        every_s=2,
    )
    for node in cluster.nodes:
        assert "Traceback" not in cluster.log(node)


def check_release_refuses_to_start(cluster, release):
    """The release first joins etcd, so the other nodes have to run."""
    cluster.stop(0)
    cluster.start(0, release)
    with pytest.raises(RuntimeError, match="newer version"):
        cluster.wait_ready(0)
    cluster.processes.pop(0)


@pytest.mark.system(long=True)
@pytest.mark.parametrize(
    ("commit", "checked_nodes"),
    [
        *((commit, (1,)) for commit in UPGRADED_IN_CI),
        *(extended(commit, (0, 1, 2)) for commit in RELEASES),
    ],
)
def test_rolling_upgrade_serves_requests_and_keeps_all_data(commit, checked_nodes, tmp_path):
    """Every mix of versions serves S3, IAM, admin views and cluster commands, and no acknowledged write is lost.

    From fadf873, object lock, lifecycle rules and encryption become available with the last node, and their use prevents a
    rollback. From later releases, they work in the mixed cluster, and a node can return to the release.

    `cluster check` of both versions runs after the upgrade of each of the `checked_nodes`. It is slow, so CI runs it in one
    mixed state only. `test_feature_gate.py` covers the feature gate in CI.
    """
    require("etcd")
    require("release")
    release, is_level_1 = extract_release(tmp_path / "release", commit), commit == "fadf873"
    with MixedCluster(tmp_path) as cluster:
        for node in cluster.nodes:
            cluster.start(node, release, OPTIONS[node])
        for node in cluster.nodes:
            cluster.wait_ready(node)
        workload = Workload(cluster)
        workload.clients[0].create_bucket(Bucket=BUCKET)
        workload.clients[0].create_bucket(Bucket=SERVICES)
        workload.clients[0].put_object(Bucket=SERVICES, Key="old/key", Body=b"expires")
        large = {f"large-{node}/multipart-of-two" for node in cluster.nodes}
        with workload.running():
            workload.wait_for_progress()
            for node in cluster.nodes:
                with workload.without(node):
                    cluster.stop(node)
                    workload.wait_for_progress()
                    cluster.start(node, CANDIDATE, OPTIONS[node])
                    cluster.wait_ready(node)
                check_views(cluster)
                workload.wait_for_progress()
                put(workload.clients[node], f"large-{node}/multipart-of-two")
                check_iam(cluster, node, f"user-{node}", "0/extent")
                with workload.slowed():
                    if node in checked_nodes:
                        check_commands(cluster, node, release)
                        check_commands(cluster, (node + 1) % len(cluster.nodes), CANDIDATE)
                    check_versions(cluster, node, CANDIDATE, commit)
                if is_level_1 and node != cluster.nodes[-1]:
                    check_data_services_refused(cluster, workload.clients[node])
                elif is_level_1 or node == 1:
                    check_data_services_work(*(workload.clients[n] for n in (0, 2, 1)))
            if not is_level_1:
                with workload.without(0):
                    cluster.restart(0, release)
                check_views(cluster)
                check_versions(cluster, 0, release, commit)
            workload.wait_for_progress()

        check_nothing_lost(cluster, workload.clients.values(), workload.acknowledged | large)
        if is_level_1:
            check_release_refuses_to_start(cluster, release)
