"""Copies that only resemble their originals are found, named and repaired."""

from __future__ import annotations

import asyncio
import os
import shutil

import pytest

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from tests.kit.clients.bucket_replication import new_bucket, replicate, rule, set_target
from tests.kit.clients.importing import bucket_state, put_parts


def forge(server, s3, bucket, key, body, headers=None, seconds=0):
    """Replace a copy by a version with the same ID, date and ETag."""
    row = s3.list_object_versions(Bucket=bucket, Prefix=key)["Versions"][0]
    s3.delete_object(Bucket=bucket, Key=key, VersionId=row["VersionId"])
    merge = {
        "x-amz-merge-version-id": row["VersionId"],
        "x-amz-merge-mtime": str(int(row["LastModified"].timestamp() + seconds) * 1000),
        "x-amz-merge-etag": row["ETag"].strip('"'),
        **(headers or {}),
    }

    async def send():
        endpoint = S3Endpoint(server.endpoint_url, server.access_key, server.secret_key)
        async with S3Client(endpoint, SystemClock()) as client:
            await client.request("PUT", bucket, key.encode(), headers=merge, body=body)

    asyncio.run(send())


def undated(s3, bucket):
    return {name: one | {"date": 0} for name, one in bucket_state(s3, bucket).items()}


@pytest.mark.parametrize("has_journal", [True, False])
@pytest.mark.parametrize("is_locked", [True, False])
def test_each_difference_is_named_and_repaired(
    server, s3, target, run_import, tmp_path, is_locked, has_journal
):
    bucket, large = f"from-{target}", bytes(1 << 20)
    source = f"{server.endpoint_url}/{bucket}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=is_locked)
    for key in ("content", "date", "equal", "lock", "metadata", "size", "tags", "type"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"1")
    missing = s3.put_object(Bucket=bucket, Key="missing").get("VersionId", "null")
    s3.put_object(Bucket=bucket, Key="large", Body=large)
    put_parts(s3, bucket, "parts", [large])
    assert run_import(source).code == 0

    forge(server, s3, target, "content", b"2")
    forge(server, s3, target, "size", b"11")
    forge(server, s3, target, "date", b"1", seconds=-5)
    for key in ("large", "parts"):
        forge(server, s3, target, key, large[1:] + b"!")
    forge(server, s3, target, "metadata", b"1", {"x-amz-meta-added": "yes"})
    forge(server, s3, target, "type", b"1", {"content-type": "text/html"})
    forge(server, s3, target, "tags", b"1", {"x-amz-tagging": "a=b"})
    s3.delete_object(Bucket=target, Key="missing", VersionId=missing)
    extra = s3.put_object(Bucket=target, Key="extra").get("VersionId", "null")
    planted = {key: [key] for key in ("content", "date", "extra", "metadata", "missing", "tags")}
    planted |= {key: ["content"] for key in ("large", "parts", "size")} | {"type": ["metadata"]}
    if is_locked:
        s3.put_object_legal_hold(Bucket=target, Key="lock", LegalHold={"Status": "ON"})
        planted["lock"] = ["lock"]
    if not has_journal:
        shutil.rmtree(tmp_path / "state")

    verified = run_import(source, "--verify")
    assert (verified.code, verified.differences) == (1, planted)
    conflicts = planted.keys() - ({"extra"} if has_journal else {"extra", "missing"})
    assert run_import(source, "--dry-run", "--overwrite").code == 0
    assert run_import(source, "--dry-run").failures.keys() == conflicts
    assert run_import(source).failures.keys() == conflicts
    assert run_import(source, "--overwrite").failures == {}
    s3.delete_object(Bucket=target, Key="extra", VersionId=extra)
    assert run_import(source, "--verify").failures == {}
    assert undated(s3, target) == undated(s3, bucket)


def test_verify_prints_every_difference(target, run_import, tmp_path):
    root = tmp_path / "files"
    root.mkdir()
    assert "bucket is missing" in run_import(root, "--verify").failures[""]
    for number in range(25):
        (root / str(number)).touch()
    assert run_import(root, "--verify").output.count(f"failure: {target}/") == 25


@pytest.mark.parametrize("is_versioned", [False, True])
def test_a_file_that_keeps_its_size_and_date(s3, target, run_import, tmp_path, is_versioned):
    root = tmp_path / "files"
    root.mkdir()
    s3.create_bucket(Bucket=target)
    if is_versioned:
        s3.put_bucket_versioning(Bucket=target, VersioningConfiguration={"Status": "Enabled"})

    def rewrite(body, *options):
        (root / "k").write_bytes(body)
        os.utime(root / "k", (1e9, 1e9))
        outcome = run_import(root, *options)
        stored = s3.get_object(Bucket=target, Key="k")["Body"].read()
        return outcome.code, outcome.summary["versions_copied"], stored

    assert rewrite(b"1") == (0, 1, b"1")
    shutil.rmtree(tmp_path / "state")
    assert rewrite(b"2") == (1, 0, b"1")
    assert rewrite(b"1") == (0, 0, b"1")
    for body in (b"2", b"3", b"1"):
        assert rewrite(body) == (0, 1, body)
    assert rewrite(b"1") == (0, 0, b"1")
    shutil.rmtree(tmp_path / "state")
    assert rewrite(b"4", "--overwrite") == (0, 1, b"4")
    assert run_import(root, "--verify").code == 0


def test_a_write_that_the_destination_discards_is_a_failure(server, s3, bucket, target, run_import):
    s3.create_bucket(Bucket=target)
    for name in (bucket, target):
        s3.put_object(Bucket=name, Key="k", Body=name.encode())
    forge(server, s3, target, "k", b"from the future", seconds=3600)
    assert (
        "later date" in run_import(f"{server.endpoint_url}/{bucket}", "--overwrite").failures["k"]
    )


@pytest.mark.parametrize("options", [[], ["--verify"], ["--dry-run"]])
def test_a_bucket_is_not_its_own_copy(server, bucket, run_import, options):
    alias = server.endpoint_url.replace("127.0.0.1", "localhost")
    outcome = run_import(f"{alias}/{bucket}", *options, to=server.endpoint_url)
    assert (outcome.code, "both addresses" in outcome.output) == (2, True), outcome.output


def test_an_encrypted_object_with_another_etag_is_unverified(server, s3, bucket, run_import):
    source = f"{server.endpoint_url}/{bucket}"
    put_parts(s3, bucket, "parts", [b"1"], ServerSideEncryption="aws:kms")
    s3.put_object(Bucket=bucket, Key="whole")
    forge(server, s3, bucket, "whole", b"1", {"x-amz-server-side-encryption": "AES256"})
    outcome = run_import(source)
    assert (outcome.code, "Unverified: 1." in outcome.output) == (0, True), outcome.output
    assert run_import(source, "--verify").code == 0


def test_the_internal_files_of_minio_are_not_objects(s3, target, run_import, tmp_path):
    root = tmp_path / "volume/photos"
    (root / "cat.jpg").mkdir(parents=True)
    (root / "cat.jpg/xl.meta").write_bytes(b"XL2 \x01\x00")
    (root / "cat.jpg/part.1").touch()
    (root / "xl.meta").write_text("an ordinary file")
    assert "start MinIO" in run_import(root).failures["cat.jpg"]
    assert list(bucket_state(s3, target)) == [("xl.meta", "null")]
    (root.parent / ".minio.sys").mkdir()
    (root.parent / ".minio.sys/format.json").write_text('{"format":"xl-single"}')
    assert run_import(root).code == 2


def test_a_repair_does_not_delete_the_original_through_replication(server, s3, target, run_import):
    bucket = new_bucket(s3)
    source = f"{server.endpoint_url}/{bucket}"
    s3.put_object(Bucket=bucket, Key="k", Body=b"1")
    assert run_import(source).code == 0
    forge(server, s3, target, "k", b"2")
    set_target(server, target, server)
    replicate(s3, target, target, rule(bucket), deletes=True)
    assert run_import(source, "--verify").code == 1
    assert "disable its DeleteReplication" in run_import(source, "--overwrite").failures["k"]
    replicate(s3, target, target, rule(bucket))
    assert run_import(source, "--overwrite").code == run_import(source, "--verify").code == 0
    s3.delete_bucket_replication(Bucket=target)
