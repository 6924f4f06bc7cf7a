"""Disaster recovery of a standalone store: a backup under load goes through restic to a second store, and onto new drives."""

from __future__ import annotations

import itertools
import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.test_service_stores import run
from tests.compatibility.test_snapshot_stores import verify_links, verify_snapshots
from tests.compatibility.test_stores import read, verify_access
from tests.kit.machines.backup_steps import restore_into
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.layouts import SPREAD
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, node_environment
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples import write_compressed_stores as compressed
from tests.samples import write_service_stores as services
from tests.samples import write_snapshot_stores as snapshots
from tests.samples.write_full_stores import populate, state_of
from tests.samples.write_stores import CUSTOMER_KEY, PART, go_on_with_upload

pytestmark = pytest.mark.system(long=True)

TUNED = SPREAD | BUSY_MACHINE
WRITERS = 2
LOCKS = {
    "compliance": {"ObjectLockMode": "COMPLIANCE"},
    "governance": {"ObjectLockMode": "GOVERNANCE"},
}
SETTINGS = (
    *("compression", "rate-limits", "restore-window?bucket=retired"),
    *(f"compression/bucket?bucket={compressed.BUCKET}", snapshots.SNAPSHOTS),
)


def standalone(folder, drives):
    return MixedCluster(folder, nodes=1, drives=drives, tuned=TUNED)


def body_of(writer, number):
    """Every fourth body has shards."""
    return b"%d/%06d " % (writer, number) * (1 if number % 4 else 2_000)


class Load:
    """Each writer takes turns between two buckets, and replaces its key in the next one only after an acknowledgment.

    At any one moment, the first bucket therefore has the number of the second, or the next one.
    """

    def __init__(self, store):
        s3 = self._s3 = store.client(0)
        partitions = {}
        for number in itertools.takewhile(lambda _: len(partitions) < 2, itertools.count()):
            s3.create_bucket(Bucket=(name := f"load-{number}"))
            s3.put_object(Bucket=name, Key="k")
            partition = store.admin(0, f"explain?bucket={name}&key=k")["partition"]
            partitions.setdefault(partition, name)
        self.buckets = [*partitions.values()]
        self.acknowledged = [-1] * WRITERS

    @contextmanager
    def running(self):
        is_over = threading.Event()
        with ThreadPoolExecutor() as threads:
            self._writers = [threads.submit(self._write, one, is_over) for one in range(WRITERS)]
            try:
                yield
            finally:
                is_over.set()
            for writer in self._writers:
                writer.result()

    def wait_for_writes(self, count):
        """Return the last acknowledged number of each writer, once that has grown by `count`."""
        wanted = max(self.acknowledged) + count
        wait_until(
            lambda: min(self.acknowledged) >= wanted or any(one.done() for one in self._writers)
        )
        return [*self.acknowledged]

    def _write(self, writer, is_over):
        for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
            for bucket in self.buckets:
                self._s3.put_object(Bucket=bucket, Key=str(writer), Body=body_of(writer, number))
            if number < 20 or number % 20 == 0:
                key = f"kept/{writer}/{number}"
                self._s3.put_object(Bucket=self.buckets[0], Key=key, Body=body_of(writer, number))
            self.acknowledged[writer] = number

    def verify(self, s3, before):
        """`before` are the numbers that were acknowledged when the backup began."""
        for writer, least in enumerate(before):
            bodies = [read(s3, bucket, str(writer)) for bucket in self.buckets]
            first, second = numbers = [int(body[2:8]) for body in bodies]
            assert bodies == [body_of(writer, number) for number in numbers]
            assert least <= second <= first <= second + 1
            for number in range(max(least + 1, first)):
                if number < 20 or number % 20 == 0:
                    key = f"kept/{writer}/{number}"
                    assert read(s3, self.buckets[0], key) == body_of(writer, number)


def lock_versions(s3):
    bucket, until = {"Bucket": "locked"}, datetime(2100, 1, 1, tzinfo=UTC)
    s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(**bucket, Key="held", Body=b"held", ObjectLockLegalHoldStatus="ON")
    for key, mode in LOCKS.items():
        s3.put_object(
            **bucket, Key=key, Body=services.EXTENT, **mode, ObjectLockRetainUntilDate=until
        )
    s3.delete_object(**bucket, Key="compliance")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 30}}
    configuration = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(**bucket, ObjectLockConfiguration=configuration)


def fill(store):
    """Use every feature whose state a backup must keep. Return the credentials and links that the store has issued."""
    s3 = store.client(0)
    lock_versions(s3)
    services.encrypt_objects(store, s3)
    kms = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "invoices"}
    for key, encryption in (("sse-kms/extent", kms), ("sse-c/extent", CUSTOMER_KEY)):
        s3.put_object(Bucket="encrypted", Key=key, Body=services.EXTENT, **encryption)
    services.retire_versions(store, s3)
    services.fill_spread_bucket(s3)
    compressed.compress_objects(store, s3)
    issued = populate(store) | {"pinned": snapshots.take_snapshots(store, s3)}
    snapshots.link_objects(s3)
    run(store, "compression", "set", "on", "--default", "--url", store.url(0))
    store.client(0, "iam").create_user(UserName="limited")
    for limit in compressed.RATE_LIMITS:
        store.admin(0, "rate-limits", "PUT", limit)
    run(store, "bucket", "quota", "spread", "--objects=50", "--url", store.url(0))
    assert compressed.savings_of(store)["saved_bytes"] > 0
    return issued


def everything_in(store, load):
    """Return all objects, identities, configurations and settings, apart from the objects of the load."""
    s3, state = store.client(0), state_of(store, 0)
    for bucket in load.buckets:
        del state["contents"][bucket]
    for bucket in ("locked", "encrypted", "spread"):
        for name in services.BUCKET_READS[bucket]:
            state[name] = getattr(s3, name)(Bucket=bucket) | {"ResponseMetadata": None}
    state |= {path: store.admin(0, path) for path in SETTINGS}
    state["quotas"] = {
        bucket["name"]: bucket["quota_objects"] for bucket in store.admin(0, "buckets")["buckets"]
    }
    state["master keys"] = store.admin(0, "master-keys")["keys"]
    state["saved bytes"] = compressed.savings_of(store)["saved_bytes"]
    return state


def verify_behavior(store, issued):
    """The restored state is also in force: it grants and denies access, and new writes build on it."""
    s3 = store.client(0)
    verify_access(store, 0, issued)
    versions = s3.list_object_versions(Bucket="locked")["Versions"]
    assert {version["Key"] for version in versions} == {"held", *LOCKS}
    for version in versions:
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(Bucket="locked", Key=version["Key"], VersionId=version["VersionId"])
    assert s3.put_object(Bucket="encrypted", Key="new")["ServerSideEncryption"] == "AES256"
    verify_snapshots(store, issued)
    verify_links(s3)
    go_on_with_upload(s3)
    assert read(s3, "uploads", "open") == PART + b"the end"


def verify_full_redundancy(store):
    """The first responses after the start already show it, so no job can have added it. Every restore pauses some jobs."""
    health = store.admin(0, "health")
    assert [problem["name"] for problem in health["problems"]] == ["paused"], health
    assert health["healing"] == {"rebuild": None, "rebalance": None, "unrecoverable": 0}
    left = {job["name"]: job["left"] for job in store.admin(0, "activity")["jobs"]}
    assert (left["repair"], left["rebuild"], left["move"]) == (0, 0, 0)
    for loss in ("no_data_loss", "older_writes", "reads", "writes"):
        assert health["fault_tolerance"][loss]["drives"]["count"] == 2, health
    run(store, "job", "resume", "all", "--url", store.url(0))
    wait_until(lambda: store.admin(0, "health"), accept=lambda now: now["health"] == "healthy")


def shards_in(store):
    return {path for directory in store.directories(0) for path in directory.glob("shards/*/*")}


def test_a_lost_store_returns_from_restic_onto_one_drive_and_onto_six(shell, own_bucket):
    require("restic")
    restic = {
        "RESTIC_REPOSITORY": f"s3:{shell.server.endpoint_url}/{own_bucket}",
        "RESTIC_PASSWORD": "a test",
    }
    shell.run("restic", "init", **restic)
    with quick_directory() as folder:
        with standalone(folder / "lost", 4) as store:
            store.start_all(options=services.OPTIONS)
            issued, load = fill(store), Load(store)
            expected = everything_in(store, load)
            words = ["backup", *store.directories(0), f"--to={store.folder / 'backups'}", "--json"]
            words += ["--one-copy", "--then", "restic backup --no-cache ."]
            with load.running():
                before = load.wait_for_writes(20)
                environment = node_environment(CURRENT) | shell.environment() | restic
                done = run_program(words, environment, tuned=TUNED)
                load.wait_for_writes(1)
            assert done.returncode == 0, done.stdout + done.stderr
            assert json.loads(done.stdout)["is_one_copy"]
            assert store.admin(0, "health")["backup"]["last_complete"]["ran_command"]
        shutil.rmtree(store.folder)

        backup = folder / "from restic"
        shell.run("restic", "restore", "--no-cache", "latest", "--target", str(backup), **restic)

        def verify_contents(store):
            assert everything_in(store, load) == expected
            load.verify(store.client(0), before)

        with standalone(folder / "one", 1) as store:
            assert "does not survive the loss of its drive" in restore_into(store, backup)
            store.start_all()
            verify_contents(store)
            verify_behavior(store, issued)

        with standalone(folder / "six", 6) as store:
            assert "survives the loss of any 2 of its 6" in restore_into(store, backup)
            written = shards_in(store)
            store.start_all()
            verify_full_redundancy(store)
            verify_contents(store)
            assert shards_in(store) == written
            verify_behavior(store, issued)

        with standalone(folder / "five of six", 6) as store:
            restore_into(store, backup)
            shutil.rmtree(store.directories(0)[0])  # The restore builds the catalog on this one.
            store.start_all()
            verify_contents(store)
            verify_behavior(store, issued)
