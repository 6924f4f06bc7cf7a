"""Every backend, with and without workers, reports the same metrics, warnings and job status, and recovers the same way.

The servers are real processes started by the command line. The test supplies no wiring.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from base64 import b64encode
from collections import Counter
from contextlib import suppress
from datetime import timedelta
from itertools import islice
from pathlib import Path
from random import Random
from types import SimpleNamespace
from urllib.request import Request

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError
from prometheus_client.parser import text_string_to_metric_families

from tests.kit.clients.access_keys import check_access_keys
from tests.kit.clients.bucket_replication import check_bucket_replication
from tests.kit.clients.change_feed import check_change_feed
from tests.kit.clients.compressed_objects import check_compression
from tests.kit.clients.importing import bucket_state, import_environment, put_parts
from tests.kit.clients.minio_metrics import scrape as scrape_minio
from tests.kit.clients.notifications import check_notifications
from tests.kit.clients.processes import scatter
from tests.kit.clients.rate_limits import check_rate_limits
from tests.kit.clients.reports import check_reports
from tests.kit.clients.website import DOMAIN, check_website
from tests.kit.machines.corruptions import catalog_rows, damage_file, damage_row, flip, shard_files
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.layouts import FEW_FOLDERS, few_partitions
from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster, http_get
from tests.kit.machines.plaintext import files_with
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.waiting import wait_until
from tests.needs import TMPFS, require
from tests.tiers import extended

IS_LINUX = sys.platform == "linux"
"""macOS has one backend, one process, and no filesystem in memory."""
PARTITIONS = 32
"""Of a replicated catalog here: as many as the bucket `spread` needs."""
TUNED = few_partitions(PARTITIONS) | FEW_FOLDERS | BUSY_MACHINE
BACKENDS = {"single": (1, 1), "multidrive": (1, 3), "cluster": (3, 1)}
"""Nodes, and drives per node."""
COORDINATOR_JOBS = {
    "rebuilder",
    "mover",
    "sweeper",
    "scrubber",
    "damage-search",
    "bucket-recovery",
    "growth-sampler",
    "data-ring",
    "rewrap",
    "compression",
    "restore",
    "restore-window",
    "inventory",
    "snapshots",
}
TAGS = {"TagSet": [{"Key": "state", "Value": "recovered"}]}
"""A bucket that is marked for deletion rejects configuration changes."""
NODE_JOBS = {
    "repairer",
    "garbage-collector",
    "trash-purger",
    "clock-guard",
    "key-monitor",
    "backup-monitor",
    "drive-gauges",
    "repair-gauges",
    "scrub-status",
    "drive-capacity",
    "space-meter",
    "metrics-history",
    "health",
    "share-counters",
    "lifecycle",
    "transition",
    "changes",
}

FAULTS = """
import asyncio, copy, os, signal
from objstore.jobs.monitoring.clock_guard import ClockGuard
from objstore.model.trusted_time import ClockState
from objstore.jobs.buckets import recovery as bucket_recovery
from objstore.jobs.cleanup import gc
from objstore.jobs.buckets import snapshots
from objstore.model.errors import DriveUnavailable
from objstore.iam.state import directory
from objstore.service.buckets.operations import BucketService
from objstore.service.registry import BucketRegistry
from objstore.service.bucket_partitions.spread_deletion import SpreadDeletion

bucket_recovery.ABANDONED_S = 1.0
bucket_recovery.BucketRecovery.interval_s = snapshots.SnapshotJob.interval_s = 0.2
finish, purge = BucketRegistry._finish_removal, gc.TrashPurger.work

async def crash(self, *args, is_late=False):
    if not is_late:
        os.kill(os.getpid(), signal.SIGKILL)
    await finish(self, *args, is_late=True)

async def assume_empty(self):
    pass

create = BucketService.create_bucket

async def spread_by_name(self, call, request):
    if request.bucket == "spread":
        await self._registry._features.finalize()
        self = copy.copy(self)
        self._spread = 32
    return await create(self, call, request)

SpreadDeletion.require_empty, BucketService.create_bucket = assume_empty, spread_by_name

async def fail(self):
    if os.path.exists(os.path.dirname(__file__) + "/fail"):
        raise DriveUnavailable("injected fault")
    return await purge(self)

class SlowWatch:
    def __init__(self, store):
        self.store, self.revision, self.list = store, store.revision, store.list

    async def watch(self, prefix, *, after_revision):
        async for change in self.store.watch(prefix, after_revision=after_revision):
            await asyncio.sleep(0.2)
            yield change

read_clocks = ClockGuard._from_wall_clock

def jumped(self):
    state = read_clocks(self)
    wall = state.wall + 172_800_000 * os.path.exists(os.path.dirname(__file__) + "/jump")
    return ClockState(state.uptime, wall, wall)

ClockGuard._from_wall_clock = jumped
view = directory.ControlView
directory.ControlView = lambda store, *args, **more: view(SlowWatch(store), *args, **more)
BucketRegistry._finish_removal, gc.TrashPurger.work = crash, fail
"""
"""Runs in every server process. DeleteBucket kills its process after it marks the bucket, one job fails on request, the
clock guard sees a jump of two days on request, and watches deliver IAM changes late.
The bucket `spread` has 32 partitions in every backend, as after a cluster restore."""


@pytest.fixture(
    params=["single", "multidrive", pytest.param("cluster", marks=pytest.mark.system(long=True))]
)
def backend(request):
    if IS_LINUX:
        require("tmpfs")
    if request.param != "single":
        require("several-directories")
    if request.param == "cluster":
        require("large-tmpfs")
        require("etcd")
    return request.param


@pytest.fixture
def code(tmp_path):
    (tmp_path / "objstore").symlink_to(CURRENT / "objstore")
    (tmp_path / "sitecustomize.py").write_text(FAULTS)
    return tmp_path


@pytest.mark.parametrize("workers", [extended(1) if IS_LINUX else 1, 2])
def test_backend(backend, workers, code):
    """The checks share one deployment, because its start takes most of the time."""
    if workers > 1:
        require("workers")
    nodes, drives = BACKENDS[backend]
    options = ["--workers", str(workers), "--sweep-every-s", "1", "--trash-retention-s", "2"]
    options += ["--lifecycle-day-s", "5"]  # The jobs then poll twice a second.
    options += ["--website-domain", DOMAIN, "--access-log-flush-s", "0.2"]
    with (
        tempfile.TemporaryDirectory(dir=TMPFS if IS_LINUX else None) as folder,
        MixedCluster(Path(folder), nodes=nodes, drives=drives, tuned=TUNED) as store,
    ):
        store.start_all(code, options)
        check_warnings(store, workers)
        check_request_metrics(store)
        check_rejected_requests(store)
        check_backup_record(store, Path(folder))
        check_iam_changes(store)
        check_access_keys(store)
        check_catalog_metrics(store, is_replicated=backend != "single")
        check_jobs(store)
        check_failing_job(store, code / "fail")
        check_bucket_recovery(store, code, options)
        check_bucket_changes(store)
        check_spread_bucket(store)
        check_snapshots(store)
        check_notifications(store)
        check_lifecycle(store)
        check_object_lock(store, code / "jump")
        check_encryption(store, Path(folder))
        check_key_rotation(store)
        check_import(store, Path(folder))
        check_bucket_replication(store)
        check_change_feed(store)
        check_restore(store)
        check_links(store)
        check_space(store)
        check_compression(store)
        check_website(store)
        check_rate_limits(store)
        check_reports([scatter(store.client(node, attempts=5)) for node in store.nodes])
        check_scrub(store, code, options, replaces_file=backend == "cluster" and workers == 1)
        if backend != "single":
            check_offline_drive(store)
        if backend == "cluster":
            check_offline_replicas(store)


def check_space(store):
    """The contents of the buckets are divided by kind, and the drives are measured."""
    s3 = store.client(0, attempts=5)
    s3.create_bucket(Bucket="space")
    s3.put_bucket_versioning(Bucket="space", VersioningConfiguration={"Status": "Enabled"})
    for size in (300, 20):
        s3.put_object(Bucket="space", Key="k", Body=bytes(size))
    contents = store.admin(0, "buckets?prefix=space&with_contents=true")["buckets"][0]["contents"]
    assert (contents["current_bytes"], contents["noncurrent_bytes"]) == (20, 300)
    wait_until(lambda: store.admin(0, "capacity")["breakdown"]["other_bytes"], "a measurement")


def scrape(store, node):
    """Return the samples of a node by name and label values."""
    families = text_string_to_metric_families(http_get(f"{store.url(node)}/_/metrics").decode())
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in families
        for sample in family.samples
    }


def totals(store):
    """Return the samples summed over the running nodes. A name alone gives the sum over its labels."""
    found = Counter()
    for node in store.processes:
        for (name, *labels), value in scrape(store, node).items():
            found[name] += value
            if labels:
                found[name, *labels] += value
    return found


def jobs(store, node):
    activity = store.admin(node, "activity")
    return {job["name"]: job for job in activity["jobs"] + activity["other_jobs"]}


def check_warnings(store, workers):
    for node in store.nodes:
        wait_until(lambda node=node: "Durability" in store.log(node), "the banner")
        log = store.log(node)
        assert ("data_will_not_last" in log) == IS_LINUX
        for path in store.directories(node):
            assert (f"TEMPORARY     {path} is in memory" in log) == IS_LINUX
        assert ("2 processes serve S3" in log) == (workers == 2)
        health = json.loads(http_get(f"{store.url(node)}/_/health/cluster"))
        assert (health["drives"], health["drives_offline"]) == (len(store.directories(node)), 0)


def check_request_metrics(store):
    store.client(0).create_bucket(Bucket="metrics")
    for number in range(6):  # Each client has a new connection, which can reach any process.
        flushes = totals(store)["objstore_flush_seconds_count"]
        store.client(number % len(store.nodes)).put_object(
            Bucket="metrics", Key=str(number), Body=bytes(200_000)
        )
        assert totals(store)["objstore_flush_seconds_count"] > flushes
    wait_until(
        lambda: totals(store)["objstore_requests_total", "PutObject", "200"] == 6,
        "the request count",
    )
    found = totals(store)
    assert found["objstore_received_bytes_total", "PutObject"] >= 6 * 200_000
    assert found["objstore_drive_up"] == len(store.nodes) * len(store.directories(0))

    def wal_bytes_after_write():
        """An idle checkpoint empties the WAL, so each reading follows a write of its own."""
        store.client(0).put_object(Bucket="metrics", Key="0", Body=bytes(200_000))
        return totals(store)["objstore_catalogue_wal_bytes"]

    wait_until(lambda: wal_bytes_after_write() > 0, "a WAL that is not empty")
    for name in ("commit_seconds_count", "drive_free_bytes"):
        assert found[f"objstore_{name}"] > 0, name
    documented = set(re.findall(r"`(objstore_\w+)`", (CURRENT / "docs" / "metrics.md").read_text()))
    page = http_get(f"{store.url(0)}/_/metrics").decode()
    assert set(re.findall(r"^# TYPE (objstore_\w+)", page, re.MULTILINE)) == documented


def check_rejected_requests(store):
    """Each node reports the requests of all processes and nodes, also under MinIO's metric names."""
    for node in store.nodes:
        s3 = scatter(store.client(node))
        for _ in range(4):
            with pytest.raises(ClientError):
                s3.get_object_retention(Bucket="metrics", Key="0")
    for node in store.nodes:
        (row,) = store.admin(node, "rejected-requests")["requests"]
        found = scrape_minio(store.url(node))
        assert row["count"] == 4 * len(store.nodes)
        assert found["minio_s3_requests_4xx_errors_total", "getobjectretention"] == row["count"]
        assert found["minio_cluster_nodes_online_total"] == len(store.nodes)


def check_encryption(store, folder):
    """Every process reads what another one encrypted, and no shard, WAL, replicated log or server log has the plaintext."""
    first, last = (
        scatter(store.client(0, attempts=5)),
        scatter(store.client(len(store.nodes) - 1, attempts=5)),
    )
    first.create_bucket(Bucket="secret")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    first.put_bucket_encryption(
        Bucket="secret", ServerSideEncryptionConfiguration={"Rules": [rule]}
    )
    marker, customer_key = os.urandom(16), os.urandom(32)
    customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": customer_key}
    at = {"Bucket": "secret", "Key": "k"}
    for written, key in (({}, {}), ({"ServerSideEncryption": "aws:kms"}, {}), (customer, customer)):
        for body in (marker, marker * 20_000):
            last.put_object(**at, Body=body, **written)
            assert first.get_object(**at, **key)["Body"].read() == body
        upload = {
            **at,
            **key,
            "UploadId": first.create_multipart_upload(**at, **written)["UploadId"],
        }
        part = {
            "PartNumber": 1,
            "ETag": last.upload_part(**upload, PartNumber=1, Body=body)["ETag"],
        }
        first.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
        assert (
            last.get_object(**at, **key, Range="bytes=65000-66000")["Body"].read()
            == body[65000:66001]
        )
    assert not files_with(folder, marker, customer_key, b64encode(customer_key))
    wait_until(
        lambda: totals(store)["objstore_data_keys_created_total", "SSE-C"] == 3, "the key count"
    )


def check_iam_changes(store):
    """Every process of every node applies an IAM change before the response leaves, whichever of them received it."""
    iam = scatter(store.client(0, "iam"))
    iam.create_user(UserName="ann")
    key = iam.create_access_key(UserName="ann")["AccessKey"]
    keys = key["AccessKeyId"], key["SecretAccessKey"]
    clients = [scatter(store.client(node, keys=keys)) for node in reversed(store.nodes)]

    def outcome(s3):
        try:
            s3.list_buckets()
        except ClientError as error:
            return error.response["Error"]["Code"]
        return "allowed"

    def outcomes():
        return {outcome(clients[number % len(clients)]) for number in range(12)}

    policy = {"UserName": "ann", "PolicyArn": "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"}
    assert outcomes() == {"AccessDenied"}
    iam.attach_user_policy(**policy)
    assert outcomes() == {"allowed"}
    iam.detach_user_policy(**policy)
    assert outcomes() == {"AccessDenied"}
    iam.delete_access_key(UserName="ann", AccessKeyId=key["AccessKeyId"])
    assert outcomes() == {"InvalidAccessKeyId"}


def check_bucket_changes(store):
    """The next request sees a change of a bucket, whichever node and process receives it."""
    first, last = (scatter(store.client(node)) for node in (0, store.nodes[-1]))
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket"}
    policy = json.dumps({"Statement": allow | {"Resource": "arn:aws:s3:::brief"}})
    first.create_bucket(Bucket="brief")
    assert "brief" in {bucket["Name"] for bucket in last.list_buckets()["Buckets"]}
    first.delete_public_access_block(Bucket="brief")
    for _ in range(5):
        first.put_bucket_policy(Bucket="brief", Policy=policy)
        http_get(f"{store.url(store.nodes[-1])}/brief")
        first.delete_bucket_policy(Bucket="brief")
        with pytest.raises(OSError, match="403"):
            http_get(f"{store.url(store.nodes[-1])}/brief")


def replicas(store):
    found = totals(store)
    return [
        found[f"objstore_metadata_replicas_{state}"] for state in ("leader", "follower", "offline")
    ]


def check_catalog_metrics(store, *, is_replicated):
    leaders = PARTITIONS if is_replicated else 0
    wait_until(lambda: replicas(store) == [leaders, 2 * leaders, 0], "the replica counts")
    wait_until(
        lambda: totals(store)["objstore_metadata_leaders"] == leaders, "the leaders by drive"
    )
    wait_until(lambda: totals(store)["objstore_data_in_place"] == 1, "a balanced store")
    wait_until(lambda: totals(store)["objstore_metadata_partitions_to_align"] == 0, "the ring")


def check_jobs(store):
    """Node jobs run on every node and coordinator jobs on one. Every node reports the sweep, wherever it ran."""
    expected = dict.fromkeys(COORDINATOR_JOBS, 1) | dict.fromkeys(NODE_JOBS, len(store.nodes))

    def active():
        found = totals(store)
        return {name: found["objstore_job_active", name] for name in expected}

    wait_until(lambda: active() == expected, "the jobs to start")
    wait_until(lambda: totals(store)["objstore_sweep_ended_seconds"] > 0, "a sweep")
    for node in store.nodes:
        listed = wait_until(
            lambda node=node: jobs(store, node),
            accept=lambda listed: listed["sweep"]["ended"] and not listed["move"]["is_running"],
        )
        assert list(listed)[:5] == ["repair", "rebuild", "move", "sweep", "garbage"]
        assert listed["move"]["left"] == 0


def check_failing_job(store, switch):
    assert totals(store)["objstore_job_errors", "trash-purger"] == 0
    switch.touch()
    wait_until(lambda: "trash-purger" in jobs(store, 0), "the job to fail")
    assert jobs(store, 0)["trash-purger"]["error"] == "injected fault"
    assert totals(store)["objstore_job_errors", "trash-purger"] > 0
    switch.unlink()
    wait_until(lambda: "trash-purger" not in jobs(store, 0), "the job to recover")


def check_bucket_recovery(store, code, options):
    """An interrupted deletion is completed for an empty bucket and rolled back for one with objects."""

    def eventually(request):
        def succeeds():
            if (
                store.processes[0].poll() is not None
            ):  # The request reached the main process, not a worker.
                store.start(0, code, options)
                store.wait_ready(0)
            with suppress(BotoCoreError, ClientError):
                return request(store.client(0))
            return False

        wait_until(succeeds, "the recovery")

    store.client(0).create_bucket(Bucket="empty")
    with pytest.raises(BotoCoreError):
        store.client(0).delete_bucket(Bucket="empty")
    eventually(
        lambda s3: [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["metrics"]
    )
    with pytest.raises(BotoCoreError):
        store.client(0).delete_bucket(Bucket="metrics")
    eventually(lambda s3: s3.put_bucket_tagging(Bucket="metrics", Tagging=TAGS))
    assert store.client(0).list_objects_v2(Bucket="metrics")["KeyCount"] == 6


def check_key_rotation(store):
    """Every process uses a new key and a new version at once, and the coordinator rewraps for any node."""
    target, last = {"Bucket": "rotation"}, store.nodes[-1]
    s3 = scatter(store.client(last, attempts=5))
    s3.create_bucket(**target)
    store.admin(0, "master-keys", "POST", {"name": "rotated"})
    write = {**target, "Body": b"data", "ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "rotated"}
    for key in "abc":
        s3.put_object(**write, Key=key)
    assert store.admin(last, "master-keys/rotated/rotate", "POST", {})["version"] == 2
    for key in "def":
        s3.put_object(**write, Key=key)
    wait_until(lambda: store.admin(0, "master-keys")["rewrap"]["ended"], "the rewrap job")
    assert totals(store)["objstore_rewrap_keys"] == 3
    for key in "abcdef":
        assert store.client(0).get_object(**target, Key=key)["Body"].read() == b"data"


def check_links(store):
    """Every process links, also on remote drives. In a cluster, only a bucket with one partition can rename."""

    def inodes():
        directories = [one for node in store.nodes for one in store.directories(node)]
        found = set()
        for path in shard_files(directories):
            with suppress(FileNotFoundError):
                found |= {path.stat().st_ino} if path.stat().st_size == 4096 + len(body) else set()
        return found

    s3, body = scatter(store.client(store.nodes[-1], attempts=8)), os.urandom(234_567)
    tags = [{"Key": "objstore:partitions", "Value": "1"}]
    s3.create_bucket(Bucket="linked", CreateBucketConfiguration={"Tags": tags})
    s3.put_object(Bucket="restored", Key="source", Body=body)
    copies = sum(len(store.directories(node)) for node in store.nodes)
    written = wait_until(inodes, "all copies", accept=lambda found: len(found) == copies)
    s3.copy_object(Bucket="linked", Key="0", CopySource="restored/source")
    for number in range(4):
        s3.rename_object(Bucket="linked", Key=str(number + 1), RenameSource=str(number))
    if len(store.nodes) > 1:
        with pytest.raises(ClientError, match="objstore:partitions=1"):
            s3.rename_object(Bucket="restored", Key="new", RenameSource="source")
    s3.delete_object(Bucket="restored", Key="source")
    assert store.client(0).get_object(Bucket="linked", Key="4")["Body"].read() == body
    assert inodes() == written


def check_restore(store):
    """Every process retires what it replaces, and the coordinator restores for any node."""
    target, last = {"Bucket": "restored"}, store.nodes[-1]
    s3 = scatter(store.client(last, attempts=8))
    s3.create_bucket(**target)
    old = {f"{number}": os.urandom(10 if number % 2 else 200_000) for number in range(8)}
    for key, body in old.items():
        s3.put_object(**target, Key=key, Body=body)
    at = store.admin(0, "restore-window", "PUT", {"bucket": "restored", "seconds": 3600})[
        "earliest"
    ]
    for key in "0123x":
        s3.put_object(**target, Key=key, Body=b"new")
    s3.delete_objects(**target, Delete={"Objects": [{"Key": key} for key in "4567"]})
    window = store.admin(last, "restore-window?bucket=restored")
    assert (window["versions"], window["bytes"]) == (8, sum(map(len, old.values())))
    wait_until(
        lambda: store.admin(last, "restore-window?bucket=restored")["earliest"] == at, "the window"
    )
    deleted = store.admin(last, "deleted-keys?bucket=restored")["keys"]
    assert [one["key"] for one in deleted] == list("4567")
    run = store.admin(last, "restores", "POST", {"bucket": "restored", "at": at})
    path = f"restores/{run['id']}?bucket=restored"
    wait_until(lambda: store.admin(last, path)["state"] == "done", "the restore")
    keys = [one["Key"] for one in s3.list_objects_v2(**target)["Contents"]]
    assert {key: s3.get_object(**target, Key=key)["Body"].read() for key in keys} == old


def check_snapshots(store):
    """Any node schedules, compares and pins snapshots of a spread bucket, and the coordinator takes them."""
    first, last, base = store.nodes[0], store.nodes[-1], "buckets/spread"
    store.admin(
        last, f"{base}/snapshot-schedules/s", "PUT", {"every_seconds": 366 * 86400, "keep": 1}
    )
    (taken,) = wait_until(
        lambda: store.admin(first, f"{base}/snapshots")["snapshots"], "a snapshot"
    )
    store.admin(first, f"{base}/snapshot-schedules/s", "DELETE")
    path, s3 = f"{base}/snapshots/{taken['id']}", scatter(store.client(last, attempts=8))
    removed = s3.list_object_versions(Bucket="spread")["Versions"][:5]
    for one in removed:
        s3.delete_object(Bucket="spread", Key=one["Key"], VersionId=one["VersionId"])
    changes = store.admin(first, f"{path}/diff")["changes"]
    assert [(one["key"], one["change"]) for one in changes] == [
        (one["Key"], "deleted") for one in removed
    ]
    keys = store.admin(first, f"{path}/credentials", "POST")
    request = AWSRequest("GET", f"{store.url(last)}/spread/{removed[0]['Key']}")
    secrets = keys["access_key_id"], keys["secret_access_key"], keys["session_token"]
    S3SigV4Auth(Credentials(*secrets), "s3", "us-east-1").add_auth(request)
    assert http_get(Request(request.url, None, dict(request.headers))) == b"data"
    assert store.admin(last, f"{base}/snapshots")["retained_bytes"] == 20
    store.admin(last, path, "DELETE")
    wait_until(lambda: store.admin(first, f"{base}/snapshots")["retained_bytes"] == 0, "the space")
    for one in removed:
        s3.put_object(Bucket="spread", Key=one["Key"], Body=b"data")


def check_import(store, folder):
    """An import from one node into another keeps histories, and every node reports its metrics."""
    s3, first, last = store.client(store.nodes[0], attempts=8), store.nodes[0], store.nodes[-1]
    s3.create_bucket(Bucket="exported")
    s3.put_bucket_versioning(Bucket="exported", VersioningConfiguration={"Status": "Enabled"})
    for key in "aabc":
        s3.put_object(Bucket="exported", Key=key, Body=key * 20_000, Tagging="a=b")
    s3.delete_object(Bucket="exported", Key="a")
    put_parts(s3, "exported", "parts", [b"part"])
    keys = SimpleNamespace(access_key=ROOT_KEYS[0], secret_key=ROOT_KEYS[1])
    command = [
        command_proxy(),
        "import",
        f"{store.url(first)}/exported",
        "--to",
        f"{store.url(last)}/imported",
    ]
    subprocess.run(command, env=import_environment(keys, keys, folder), check=True)
    assert bucket_state(s3, "imported") == bucket_state(s3, "exported")
    assert ("objstore_import_versions_left",) in scrape(store, first)


def check_spread_bucket(store):
    """A bucket in many partitions has one versioning state, one quota and ordered listings."""
    s3, target = store.client(store.nodes[-1], attempts=8), {"Bucket": "spread"}
    s3.create_bucket(**target)
    s3.put_bucket_versioning(**target, VersioningConfiguration={"Status": "Enabled"})
    assert s3.get_bucket_versioning(**target)["Status"] == "Enabled"
    keys = sorted(f"{number % 3}/{number}" for number in range(20))
    quota = f"<QuotaConfiguration><Objects>{len(keys)}</Objects></QuotaConfiguration>"
    request = AWSRequest("PUT", f"{store.url(store.nodes[-1])}/spread?quota=", data=quota.encode())
    S3SigV4Auth(Credentials(*ROOT_KEYS), "s3", "us-east-1").add_auth(request)
    http_get(Request(request.url, request.data, dict(request.headers), method="PUT"))
    written = [s3.put_object(**target, Key=key, Body=b"data")["VersionId"] for key in keys]
    with pytest.raises(ClientError, match="QuotaExceeded"):
        s3.put_object(**target, Key="one more", Body=b"data")
    pages = s3.get_paginator("list_object_versions").paginate(**target, MaxKeys=7)
    assert list(pages.search("Versions[].VersionId")) == written
    assert [one["Key"] for one in s3.list_objects_v2(**target)["Contents"]] == keys
    folders = s3.list_objects_v2(**target, Delimiter="/")["CommonPrefixes"]
    assert [one["Prefix"] for one in folders] == ["0/", "1/", "2/"]


def check_object_lock(store, jump):
    """Every process applies the default retention, and only an accepted clock jump ends it."""
    clients = [scatter(store.client(node, attempts=8)) for node in store.nodes]
    s3, bucket = clients[0], {"Bucket": "locked"}
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    s3.put_object_lock_configuration(
        **bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
    for client in clients:
        wait_until(lambda client=client: "locked" in str(client.list_buckets()), "the bucket")
    versions = []
    for number in range(6):
        target = bucket | {"Key": str(number)}
        written = clients[number % len(clients)].put_object(**target, Body=b"data")
        versions.append(target | {"VersionId": written["VersionId"]})
    until = s3.get_object_retention(**versions[0])["Retention"]["RetainUntilDate"]
    assert until > s3.head_object(**versions[0])["LastModified"] + timedelta(hours=23)
    s3.delete_object(**versions.pop(), BypassGovernanceRetention=True)

    jump.touch()
    for number, version in enumerate(versions):
        with pytest.raises(ClientError, match="object lock"):
            clients[number % len(clients)].delete_object(**version)
    assert all("clock" in store.admin(node, "cluster")["problems"] for node in store.nodes)
    found = totals(store)
    assert found["objstore_object_lock_events_total", "denied_deletion"] == len(versions)
    assert found["objstore_object_lock_events_total", "bypassed_deletion"] == 1
    accept_clock(store)
    for number, version in enumerate(versions):
        clients[number % len(clients)].delete_object(**version)
    jump.unlink()
    accept_clock(store)


def accept_clock(store):
    request = AWSRequest("POST", f"{store.url(0)}/_/api/v1/clock/accept", data=b"{}")
    S3SigV4Auth(Credentials(*ROOT_KEYS), "s3", "us-east-1").add_auth(request)

    def is_accepted():
        response = http_get(
            Request(request.url, request.data, dict(request.headers), method="POST")
        )
        return not json.loads(response)["silent"]

    wait_until(is_accepted, "every node to accept its clock")


def check_lifecycle(store):
    """Rules take effect in all partitions of a bucket, on old and new objects, and in the cache of every process."""
    s3, target = scatter(store.client(store.nodes[-1], attempts=8)), {"Bucket": "spread"}
    past, body = "2020-01-01T00:00:00Z", bytes(range(256)) * 2400
    assert all(s3.get_object(**target, Key="0/0")["Body"].read() for _ in range(4))
    rules = [
        {"Filter": {"Prefix": "0/"}, "Expiration": {"Date": past}},
        {
            "Filter": {"Prefix": "1/"},
            "Transitions": [{"Date": past, "StorageClass": "REDUCED_REDUNDANCY"}],
        },
    ]
    rules.append({"ID": "later", "Filter": {"Prefix": "1/"}, "Expiration": {"Days": 9}})
    configuration = {"Rules": [{"Status": "Enabled", **rule} for rule in rules]}
    everything = (
        "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
        "</LifecycleConfiguration>"
    )
    request = {"bucket": "spread", "rules": everything, "prefix": "0/", "at": "2099-01-01"}
    (predicted,) = store.admin(store.nodes[-1], "lifecycle-preview", "POST", request)["results"]
    assert (predicted["action"], predicted["count"]) == ("add_delete_marker", 7)
    s3.put_bucket_lifecycle_configuration(**target, LifecycleConfiguration=configuration)
    version = s3.head_object(**target, Key="1/1")["VersionId"]
    s3.delete_object(**target, Key="1/1", VersionId=version)  # The bucket is at its quota.
    written = s3.put_object(**target, Key="1/large", Body=body)

    def actions():
        found = totals(store)
        return [found["objstore_lifecycle_actions", name] for name in ("expire", "transition")]

    wait_until(lambda: actions() == [7, 1], "the lifecycle actions")
    assert s3.list_objects_v2(**target, Prefix="0/")["KeyCount"] == 0
    for _ in range(4):
        with pytest.raises(ClientError, match="NoSuchKey"):
            s3.get_object(**target, Key="0/0")
    found = s3.get_object(**target, Key="1/large")
    assert (found["StorageClass"], found["Body"].read()) == ("REDUCED_REDUNDANCY", body)
    assert (found["ETag"], found["VersionId"]) == (written["ETag"], written["VersionId"])
    assert found["Expiration"] == written["Expiration"]
    assert jobs(store, 0)["lifecycle"]["done"] == 7


def check_scrub(store, code, options, *, replaces_file):
    """The scrub repairs the shards and catalog of any node, or names their objects. It needs no keys for encrypted objects."""
    last = store.nodes[-1]
    directory, s3 = store.directories(last)[0], store.client(0, attempts=8)
    s3.create_bucket(Bucket="scrub")
    for key, size in (("extent", 200_000), ("inline", 10)):
        s3.put_object(Bucket="scrub", Key=key, Body=bytes(size), ServerSideEncryption="AES256")

    def rows():
        return {row.values.get("key"): row for row in catalog_rows(directory)}

    wait_until(lambda: {b"extent", b"inline"} <= rows().keys(), "the replica to catch up")
    wait_until(lambda: shard_files([directory], rows()[b"extent"].data_id), "the last copy")
    store.stop(last)
    (shard,) = shard_files([directory], rows()[b"extent"].data_id)
    intact = shard.read_bytes()
    flip(shard, len(intact) - 1)
    damage_row(directory, rows()[b"inline"], Random(1), "data")
    if replaces_file:
        damage_file(directory, "key flipped", Random(1))
    store.start(last, code, options)
    store.wait_ready(last)

    def passes():
        """A pass is incomplete while a node has not yet seen the return of another."""
        while True:
            store.admin(0, "scrub", "POST", {"action": "start"})
            wait_until(lambda: store.admin(0, "scrub")["state"] == "idle", "the scrub")
            yield store.admin(0, "scrub")["last"]

    found = repaired = 0
    for result in islice(passes(), 20):
        found, repaired = found + result["found"], repaired + result["repaired"]
        if result["result"] == "complete":
            break
    assert (result["result"], found >= 2) == ("complete", True), result
    lost = {one["key"] for one in store.admin(last, "scrub/unrecoverable")["objects"]}
    if len(store.nodes) * len(store.directories(last)) == 1:
        assert (repaired, lost) == (0, {"extent", "inline"})
        assert totals(store)["objstore_scrub_unrecoverable_objects"] == 2
    else:
        assert (repaired >= 2, lost, shard.read_bytes()) == (True, set(), intact)
        assert ("the scrub found damage" in store.log(last)) == replaces_file
        assert s3.get_object(Bucket="scrub", Key="inline")["Body"].read() == bytes(10)


def check_backup_record(store, folder):
    def times():
        return {store.admin(node, "health")["backup"]["finished"] for node in store.nodes}

    assert times() == {None}
    source = store._peer_options(0) if len(store.nodes) > 1 else map(str, store.directories(0))
    done = store.run(CURRENT, "backup", *source, "--to", str(folder / "backups"), "--json")
    assert json.loads(done.stdout)["is_recorded"], done.stderr
    (finished,) = wait_until(times, accept=all)
    assert totals(store)["objstore_backup_finished_seconds"] == pytest.approx(
        len(store.nodes) * finished / 1000
    )


def check_offline_drive(store):
    """Every node reports a problem while a drive is offline, and stops when it is back."""
    drive = store.directories(store.nodes[-1])[-1]
    elsewhere = drive.with_name("unmounted")

    def reported():
        return {"directories" in store.admin(node, "cluster")["problems"] for node in store.nodes}

    wait_until(reported, store.log_tails, accept=lambda found: found == {False})
    drive.rename(elsewhere)
    wait_until(lambda: reported() == {True}, "the problem to appear")
    assert scrape_minio(store.url(0))["minio_cluster_drive_offline_total"] == 1
    elsewhere.rename(drive)
    wait_until(lambda: reported() == {False}, "the problem to disappear")


def check_offline_replicas(store):
    """The documented alert fires when a node is down."""
    store.stop(2)
    wait_until(lambda: replicas(store) == [PARTITIONS] * 3, "the offline replicas")
