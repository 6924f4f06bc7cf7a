"""A migration from a real MinIO, during which the source changes and the importer is killed at random.

OBJSTORE_IMPORT_KILLS sets the number of kills, and OBJSTORE_SEED the seed.
"""

from __future__ import annotations

import gzip
import json
import os
import random
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from objstore.testing import S3Server
from tests.kit.clients.importing import PROGRAM, bucket_state, import_environment, put_parts
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import program, require

pytestmark = pytest.mark.system
KILLS = int(os.environ.get("OBJSTORE_IMPORT_KILLS", "4"))
BUCKETS = ("plain", "versioned", "locked")
LOCK = {
    "ObjectLockMode": "GOVERNANCE",
    "ObjectLockRetainUntilDate": datetime(2090, 1, 1, tzinfo=UTC),
}


@pytest.fixture
def minio(tmp_path):
    require("minio")
    require("mc")
    with MinioServer(Path(program("minio")).parent, tmp_path) as running:
        yield running


def fill(minio, old, rng):
    for bucket in BUCKETS:
        old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
    old.put_object(Bucket="versioned", Key="k0", Body=b"null version")
    old.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    for bucket in ("plain", "versioned"):
        for key in ("folder/", "a+b %2F?#é"):
            old.put_object(Bucket=bucket, Key=key, Metadata={"a": "b"}, Tagging="a=b%20c%2B&d=")
        old.put_object(
            Bucket=bucket, Key="gzip", Body=gzip.compress(b"text"), ContentEncoding="gzip"
        )
    put_parts(old, "versioned", "parts", [rng.randbytes((5 << 20) + 1), b"end"], Tagging="a=b")
    old.put_object(
        Bucket="plain", Key="sse", Body=rng.randbytes(2 << 20), ServerSideEncryption="AES256"
    )
    put_parts(
        old,
        "plain",
        "sse-parts",
        [bytes(5 << 20), b"end"],
        ServerSideEncryption="aws:kms",
        SSEKMSKeyId="test",
    )
    put_parts(old, "plain", "gap", [bytes(5 << 20), b"end"], step=2)
    old.put_object(Bucket="locked", Key="held", Body=b"1", ObjectLockLegalHoldStatus="ON", **LOCK)
    rule = {"ID": "r", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 3}}
    old.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})
    minio.mc("anonymous", "set", "download", "minio/plain")
    minio.mc("admin", "user", "add", "minio", "alice", "alice-secret")
    minio.mc("admin", "group", "add", "minio", "staff", "alice")
    minio.mc("admin", "policy", "attach", "minio", "readwrite", "--group", "staff")
    for owner in ("alice", minio.access_key):
        keys = ("--access-key", f"{owner}-svc", "--secret-key", f"{owner}-svc-secret")
        minio.mc("admin", "user", "svcacct", "add", "minio", owner, *keys)
    minio.mc("admin", "cluster", "iam", "export", "minio")


def change(old, rng, count):
    for _ in range(count):
        target = {"Bucket": rng.choice(("plain", "versioned")), "Key": f"k{rng.randrange(12)}"}
        listed = old.list_object_versions(Bucket=target["Bucket"], Prefix=target["Key"])
        versions = [
            one["VersionId"] for one in listed.get("Versions", []) if one["Key"] == target["Key"]
        ]
        action = rng.choice(("put", "put", "put", "delete", "tag", "purge")) if versions else "put"
        if action == "put":
            old.put_object(**target, Body=rng.randbytes(rng.choice((0, 100, 200_000))))
        elif action == "delete":
            old.delete_object(**target)
        elif action == "purge":
            old.delete_object(**target, VersionId=rng.choice(versions))
        else:
            tags = {"TagSet": [{"Key": "t", "Value": str(rng.random())}]}
            old.put_object_tagging(**target, VersionId=rng.choice(versions), Tagging=tags)


def wait_for(process, condition):
    wait_until(lambda: condition() or process.poll() is not None, every_s=0.01)
    assert process.poll() is None


def test_migration(minio, tmp_path):
    rng, old = random.Random(int(os.environ.get("OBJSTORE_SEED", "1"))), minio.client()
    fill(minio, old, rng)
    report = tmp_path / "report"
    with S3Server(arguments=["--workers", "2"]) as server:
        new = server.client()
        command = [PROGRAM, "import", minio.endpoint_url, "--to", server.endpoint_url]
        environment = os.environ | import_environment(minio, server, tmp_path)

        def start(*options):
            report.unlink(missing_ok=True)
            report.with_suffix(".partial").unlink(missing_ok=True)
            return subprocess.Popen([*command, "--report", report, *options], env=environment)

        for _ in range(KILLS):
            change(old, rng, 30)
            with start("--watch", "--bandwidth", "8MB") as process:
                try:
                    wait_for(
                        process, lambda: report.with_suffix(".partial").exists() or report.exists()
                    )
                    time.sleep(rng.uniform(0.05, 0.5))
                finally:
                    process.kill()

        with start(
            "--watch", "--interval", "100ms", "--iam", tmp_path / "minio-iam-info.zip"
        ) as process:
            try:
                wait_for(process, report.exists)
                server.kill()
                change(old, rng, 30)
                server.start()
                held = {"Bucket": "locked", "Key": "held"}
                old.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
                until = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime(2091, 1, 1, tzinfo=UTC)}
                old.put_object_retention(**held, Retention=until)
                for _ in range(2):  # The second pass began after the last change.
                    report.unlink()
                    wait_for(process, report.exists)
                assert json.loads(report.read_text().splitlines()[-1])["failed"] == 0, (
                    report.read_text()
                )
            finally:
                process.terminate()
        assert process.returncode == 130

        for bucket in BUCKETS:
            assert bucket_state(new, bucket) == bucket_state(old, bucket)
        assert start("--verify", "--deep").wait() == 0
        assert new.get_bucket_lifecycle_configuration(Bucket="plain")["Rules"][0]["ID"] == "r"
        assert server.get("/plain/k-missing")[0] == 404  # The policy allows anonymous listing.
        for key in ("alice", "alice-svc", f"{minio.access_key}-svc"):
            client = server.client(aws_access_key_id=key, aws_secret_access_key=f"{key}-secret")
            assert client.get_object(Bucket="locked", Key="held")["Body"].read() == b"1"
