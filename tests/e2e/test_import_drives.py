"""Imports from the drives of a real MinIO, which are compared with what that MinIO had served.

OBJSTORE_HISTORIES sets the number of seeds for each layout, OBJSTORE_SEED the first seed, and OBJSTORE_STEPS the number of
operations. A failed test leaves the drives, `damage.log` and the importer's report in its temporary directory.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from objstore.testing import S3Server
from tests.kit.clients.certificates import make_certificates
from tests.kit.clients.importing import PROGRAM, drive_import_environment, put_parts
from tests.kit.clients.minio_workload import (
    CLIENT,
    COMPRESSION,
    Workload,
    differences,
    served_state,
)
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.hosts import Hosts
from tests.kit.machines.minio_damage import DamagedSet, default_parity, erasure_sets, fingerprint
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import EARLIER_MINIOS, program, require

pytestmark = pytest.mark.system
FIRST_SEED = int(os.environ.get("OBJSTORE_SEED", "1"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("OBJSTORE_HISTORIES", "1")))
STEPS = int(os.environ.get("OBJSTORE_STEPS", "72"))
VERSIONED = {"VersioningConfiguration": {"Status": "Enabled"}}


class Destination:
    """An objstore server, and the imports into it."""

    def __init__(self, minio, server, directory):
        self.server, self.s3 = server, server.client(config=CLIENT)
        self.environment = os.environ | drive_import_environment(minio, server, directory)
        self._report = directory / "report"

    def start(self, drives, *options, executable=PROGRAM):
        self._report.unlink(missing_ok=True)
        command = [executable, "import", *drives, "--to", self.server.endpoint_url, *options]
        return subprocess.Popen(
            [*command, "--report", self._report],
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, drives, *options, code=0):
        with self.start(drives, *options, executable=command_proxy()) as process:
            output = process.communicate()[0]
        assert process.returncode == code, output
        assert "Traceback" not in output, output
        return output

    def reported(self, kind):
        rows = map(json.loads, self._report.read_bytes().splitlines())
        return [row for row in rows if row["type"] == kind]

    def failures(self):
        """Return the reasons of the last import's failures, by bucket and key."""
        return {
            (row["bucket"], row["key"]): row["reason"]
            for row in self.reported("failure")
            if row["key"]
        }

    def assert_serves(self, wanted):
        wrong = differences(wanted, served_state(self.s3))
        assert not wrong, "\n".join(wrong)

    def assert_serves_part_of(self, wanted):
        """Return the buckets and keys that lack a version."""
        found = served_state(self.s3)
        present = {name: fields for name, fields in wanted.items() if name in found}
        wrong = differences(present, found, ignored=["is_latest", "position"])
        assert not wrong, "\n".join(wrong)
        return {name[:2] for name in wanted.keys() - found.keys()}


@contextmanager
def destination(minio, directory):
    directory.mkdir(exist_ok=True)
    with S3Server(syncs=False) as server:
        yield Destination(minio, server, directory)


@pytest.fixture
def new_minio(tmp_path):
    """Returns a MinIO that is not yet started, and stops it after the test."""
    require("minio")
    require("mc")

    def create(drives=1, release="current", name="minio"):
        minio = MinioServer(Path(program("minio")).parent, tmp_path / name, drives)
        if release != "current":
            require("earlier-minios")
            minio.binary = EARLIER_MINIOS[release]
        minio.environment |= COMPRESSION
        return stack.push(minio)

    with ExitStack() as stack:
        yield create


@pytest.fixture(params=SEEDS)
def rng(request):
    """The test's name contains the seed and the layout, so each layout gets other operations."""
    return random.Random(request.node.name)


def start_with_bucket(minio):
    minio.start()
    old = minio.client(config=CLIENT)
    old.create_bucket(Bucket="files")
    old.put_object(Bucket="files", Key="ordinary", Body=b"ordinary")
    return old


def add_obsolete_state(minio, old):
    """Create what a stale drive must not bring back."""
    for bucket in ("deleted", "recreated"):
        old.create_bucket(Bucket=bucket)
        old.put_object(Bucket=bucket, Key="obsolete", Body=b"obsolete")
        old.put_bucket_versioning(Bucket=bucket, **VERSIONED)
    minio.mc("admin", "user", "add", "minio", "former", "former-secret")


def replace_obsolete_state(minio, old):
    for bucket in ("deleted", "recreated"):
        old.delete_object(Bucket=bucket, Key="obsolete", VersionId="null")
        old.delete_bucket(Bucket=bucket)
    old.create_bucket(Bucket="recreated")
    old.put_object(Bucket="recreated", Key="new", Body=b"new")
    minio.mc("admin", "user", "remove", "minio", "former")
    minio.mc("admin", "user", "add", "minio", "reader", "reader-secret")
    minio.mc("admin", "policy", "attach", "minio", "readonly", "--user", "reader")


def assert_users(server):
    reader, former = (
        server.client(aws_access_key_id=name, aws_secret_access_key=f"{name}-secret")
        for name in ("reader", "former")
    )
    assert reader.get_object(Bucket="recreated", Key="new")["Body"].read() == b"new"
    with pytest.raises(ClientError, match="AccessDenied"):
        reader.delete_object(Bucket="recreated", Key="new")
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        former.list_buckets()


def versioning(s3):
    names = [row["Name"] for row in s3.list_buckets()["Buckets"]]
    return {name: s3.get_bucket_versioning(Bucket=name).get("Status") for name in names}


def check_history(minio, rng, directory, at_restart=lambda: None, steps=STEPS):
    """Run random operations with a restart in the middle, and import the drives with tolerable and with excessive damage."""
    minio.start()
    old, size = minio.client(config=CLIENT), len(erasure_sets(minio.drives)[0])
    parity = default_parity(size)
    failures = min(parity, rng.choice((1, rng.randint(0, parity))))
    # REDUCED_REDUNDANCY has one parity shard.
    workload = Workload(old, rng, size - parity, reduced=failures <= 1)
    if minio.binary == EARLIER_MINIOS["2024.02"]:
        # This release loses the data directories of empty multipart objects, and of some versions after a suspension.
        workload.smallest_part = 1
        workload.versioning_states = ["Suspended"]
    add_obsolete_state(minio, old)
    workload.run(steps // 2)
    minio.stop()
    sets = [DamagedSet(drives, failures, rng) for drives in erasure_sets(minio.drives)]
    at_restart()
    minio.start()
    workload.run(steps // 2)
    replace_obsolete_state(minio, old)
    wanted, buckets = workload.state(), versioning(old)
    minio.stop()
    sets += [DamagedSet(drives, 0, rng) for drives in erasure_sets(minio.drives)[len(sets) :]]

    for one in sets:
        one.damage_within_parity()
    (directory / "damage.log").write_text("\n".join(line for one in sets for line in one.log))
    drives = [drive for drive in minio.drives if drive.exists()]
    rng.shuffle(drives)
    before = fingerprint(drives)
    with destination(minio, directory / "complete") as new:
        new.run(drives)
        assert not new.reported("unverified")
        assert new.reported("warning") or not parity
        new.assert_serves(wanted)
        assert versioning(new.s3) == buckets
        assert_users(new.server)
        new.run(drives[::-1])
        (summary,) = new.reported("summary")
        assert (summary["versions_copied"], summary["updated"], summary["deleted"]) == (0, 0, 0)
        new.run(drives, "--verify")
    assert fingerprint(drives) == before

    victims = {key for one in sets for key in one.damage_beyond_parity()}
    (directory / "damage.log").write_text("\n".join(line for one in sets for line in one.log))
    with destination(minio, directory / "partial") as new:
        new.run(drives, code=1)
        assert new.assert_serves_part_of(wanted) <= set(new.failures()) <= victims


@pytest.mark.parametrize("drives", [1, 4])
def test_short_history(new_minio, drives, rng, tmp_path):
    check_history(new_minio(drives), rng, tmp_path, steps=STEPS // 2)


@pytest.mark.extended
@pytest.mark.parametrize("drives", [1, 4, 16])
@pytest.mark.parametrize("release", ["current", *EARLIER_MINIOS])
def test_one_set(new_minio, release, drives, rng, tmp_path):
    check_history(new_minio(drives, release), rng, tmp_path)


@pytest.mark.extended
def test_several_sets(new_minio, rng, tmp_path):
    minio = new_minio(15)
    minio.environment["MINIO_ERASURE_SET_DRIVE_COUNT"] = "5"
    check_history(minio, rng, tmp_path)


@pytest.mark.extended
def test_added_pool(new_minio, rng, tmp_path):
    minio = new_minio(4)
    check_history(minio, rng, tmp_path, lambda: minio.add_pool("added", 5))


@pytest.mark.extended
def test_upgraded_minio(new_minio, rng, tmp_path):
    minio = new_minio(4, min(EARLIER_MINIOS))
    check_history(minio, rng, tmp_path, lambda: setattr(minio, "binary", program("minio")))


@pytest.mark.extended
def test_cluster(new_minio, rng, tmp_path):
    require("machines")
    minio = new_minio(8)
    with Hosts(4) as hosts:
        minio.distribute(hosts, 4)
        check_history(minio, rng, tmp_path)


@pytest.mark.extended
def test_etags_that_are_not_digests(new_minio, rng, tmp_path):
    minio = new_minio(4)
    minio.options.append("--no-compat")
    check_history(minio, rng, tmp_path)


@pytest.mark.extended
def test_decommissioned_pool(new_minio, rng, tmp_path):
    minio = new_minio(4)
    minio.add_pool("added", 4)
    first, second = minio.pools
    old = start_with_bucket(minio)
    workload = Workload(old, rng, 2, reduced=True)
    workload.run(STEPS)
    minio.mc("admin", "decommission", "start", "minio", first)
    wait_until(
        lambda: minio.mc("admin", "decommission", "status", "minio", first, "--json"),
        accept=lambda status: '"complete":true' in status.replace(" ", ""),
        every_s=1,
    )
    wanted = workload.state()
    minio.stop()
    for drives in (minio.drives, minio.pools[second]):
        with destination(minio, tmp_path / str(len(drives))) as new:
            new.run(drives)
            new.assert_serves(wanted)


@pytest.mark.extended
@pytest.mark.parametrize("unit", ["set", "pool"])
def test_missing_set_or_pool_fails_and_deletes_nothing(new_minio, unit, tmp_path):
    minio = new_minio(8 if unit == "set" else 4)
    minio.environment["MINIO_ERASURE_SET_DRIVE_COUNT"] = "4"
    if unit == "pool":
        minio.add_pool("added", 4)
    old = start_with_bucket(minio)
    for number in range(30):
        old.put_object(Bucket="files", Key=str(number), Body=bytes(number))
    wanted = served_state(old)
    minio.stop()
    with destination(minio, tmp_path) as new:
        assert unit in new.run(minio.drives[:4], code=1).replace(str(tmp_path), "")
        assert new.assert_serves_part_of(wanted)
        new.run(minio.drives)
        for drives in erasure_sets(minio.drives):
            new.run(drives, code=1)
            new.run(drives, "--verify", code=1)
            new.assert_serves(wanted)


def test_refusals(new_minio, tmp_path):
    minio, other = new_minio(4), new_minio(4, name="other")
    start_with_bucket(minio)
    other.start()
    other.stop()
    with destination(minio, tmp_path) as new:
        assert "stop" in new.run(minio.drives, code=2).lower()
        minio.stop()
        assert "installation" in new.run([*minio.drives[:3], other.drives[3]], code=2)
        copy = shutil.copytree(minio.drives[0], tmp_path / "copy")
        assert str(copy) in new.run([*minio.drives, copy], code=2)
        assert new.s3.list_buckets()["Buckets"] == []


@pytest.mark.extended
def test_objects_without_their_key_fail_by_name(new_minio, tmp_path):
    minio = new_minio()
    minio.use_tls(make_certificates(tmp_path))
    old = start_with_bucket(minio)
    old.put_object(Bucket="files", Key="managed", Body=b"secret", ServerSideEncryption="AES256")
    wanted = served_state(old)
    customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    old.put_object(Bucket="files", Key="customer", Body=b"secret", **customer)
    minio.stop()
    with destination(minio, tmp_path) as new:
        for key in ("", f"test:{'B' * 42}A="):
            new.environment["MINIO_KMS_SECRET_KEY"] = key
            new.run(minio.drives, code=1)
            assert "MINIO_KMS_SECRET_KEY" in new.failures()["files", "managed"]
            assert new.assert_serves_part_of(wanted) == {("files", "managed")}
        new.environment["MINIO_KMS_SECRET_KEY"] = minio.environment["MINIO_KMS_SECRET_KEY"]
        new.run(minio.drives, code=1)
        assert list(new.failures()) == [("files", "customer")]
        assert "SSE-C" in new.failures()["files", "customer"]
        new.assert_serves(wanted)


@pytest.mark.extended
def test_tiered_objects_fail_by_name_unless_deleted(new_minio, tmp_path):
    minio, tier = new_minio(4), new_minio(name="tier")
    old = start_with_bucket(minio)
    wanted = served_state(old)
    tier.start()
    tier.client().create_bucket(Bucket="cold")
    keys = ("--access-key", tier.access_key, "--secret-key", tier.secret_key)
    place = ("--endpoint", tier.endpoint_url, "--bucket", "cold")
    minio.mc("ilm", "tier", "add", "minio", "minio", "COLD", *keys, *place)
    transition = ("--transition-days", "0", "--transition-tier", "COLD")
    minio.mc("ilm", "rule", "add", "minio/files", "--prefix", "cold/", *transition)
    for key, size in {"cold/small": 10, "cold/large": 1 << 20, "cold/deleted": 1 << 20}.items():
        old.put_object(Bucket="files", Key=key, Body=bytes(size))
        wait_until(lambda key=key: old.head_object(Bucket="files", Key=key).get("StorageClass"))
    tier.stop()  # MinIO keeps a record of a deleted object until it has deleted the tier's copy.
    old.delete_object(Bucket="files", Key="cold/deleted")
    minio.stop()
    assert (minio.drives[0] / "files/cold/deleted/xl.meta").exists()
    with destination(minio, tmp_path) as new:
        new.run(minio.drives, code=1)
        assert set(new.failures()) == {("files", "cold/small"), ("files", "cold/large")}
        assert all("tier" in reason for reason in new.failures().values())
        new.assert_serves(wanted)


@pytest.mark.extended
def test_deletions_that_await_replication(new_minio, tmp_path):
    minio, replica = new_minio(4), new_minio(name="replica")
    old, remote = start_with_bucket(minio), start_with_bucket(replica)
    for s3 in (old, remote):
        s3.put_bucket_versioning(Bucket="files", **VERSIONED)
    rule = ("--remote-bucket", f"{replica.url_with_keys}/files")
    minio.mc("replicate", "add", "minio/files", *rule, "--replicate", "delete,delete-marker")
    newest = {
        key: old.put_object(Bucket="files", Key=key, Body=bytes(size))["VersionId"]
        for size, key in enumerate(("only", "newer", "newer", "unmarked", "marked"))
    }
    newest["unmarked"] = old.delete_object(Bucket="files", Key="unmarked")["VersionId"]
    wait_until(lambda: remote.list_object_versions(Bucket="files").get("DeleteMarkers"))
    replica.stop()
    old.delete_object(Bucket="files", Key="marked")
    wanted = served_state(old)
    for key in ("only", "newer", "unmarked"):
        old.delete_object(Bucket="files", Key=key, VersionId=newest[key])
        del wanted["files", key, newest[key]]
    minio.stop()
    assert (minio.drives[0] / "files/only/xl.meta").exists()
    with destination(minio, tmp_path) as new:
        new.run(minio.drives)
        assert not new.assert_serves_part_of(wanted)


@pytest.mark.extended
def test_killed_import_resumes(new_minio, rng, tmp_path):
    minio = new_minio(4)
    old = start_with_bucket(minio)
    for number in range(6):
        put_parts(old, "files", str(number), [rng.randbytes(5 << 20), b"end"])
    workload = Workload(old, rng, 2, reduced=True)
    workload.run(STEPS)
    wanted = workload.state()
    minio.stop()
    with destination(minio, tmp_path) as new:
        new.run(minio.drives, "--dry-run")
        assert not versioning(new.s3)

        def count():
            pages = (new.s3.list_object_versions(Bucket=name) for name in versioning(new.s3))
            return sum(len(page.get("Versions", [])) for page in pages)

        for goal in (1, 3, rng.randrange(8, 16)):
            with new.start(minio.drives, "--bandwidth", "10MB", "--concurrency", "2") as process:
                try:
                    wait_until(lambda goal=goal: count() >= goal or process.poll() is not None)
                    assert process.poll() is None, process.stdout.read()
                finally:
                    process.kill()
        new.run(minio.drives)
        new.assert_serves(wanted)
        for bucket in versioning(new.s3):
            assert "Uploads" not in new.s3.list_multipart_uploads(Bucket=bucket)
        new.run(minio.drives, "--verify")
