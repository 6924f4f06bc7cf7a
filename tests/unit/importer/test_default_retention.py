"""An import gives no version the default retention of the destination."""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime

import pytest

from objstore.importer.default_retention import RetentionGuard
from objstore.importer.records import ItemError
from objstore.importer.retry import Throttle
from objstore.testing import S3Server
from tests.kit.clients.importing import bucket_state, put_parts

SOON = datetime(2090, 1, 1, tzinfo=UTC)
DEFAULT = {
    "ObjectLockEnabled": "Enabled",
    "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 99}},
}


def lock(s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=DEFAULT)


def fill(s3, bucket, folder=""):
    """Write one version for each kind of transfer."""
    s3.put_object(Bucket=bucket, Key=f"{folder}batched", Body=b"1")
    s3.put_object(Bucket=bucket, Key=f"{folder}streamed", Body=bytes(2 << 20))
    put_parts(s3, bucket, f"{folder}parts", [b"1"])


def test_a_later_folder_keeps_its_locks(server, s3, target, run_import):
    bucket = f"locked-{target}"
    source = f"{server.endpoint_url}/{bucket}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket=bucket, Key="a/first")
    fill(s3, bucket, "b/")
    s3.put_object(Bucket=bucket, Key="b/batched", ObjectLockLegalHoldStatus="ON")
    short = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": SOON}
    s3.put_object(Bucket=bucket, Key="b/short", **short)
    lock(s3, bucket)
    assert run_import(f"{source}/a/").code == 0
    assert run_import(f"{source}/b/", "--dry-run").code == 0
    outcome = run_import(f"{source}/b/")
    assert (outcome.code, outcome.output.count("does not apply to imported")) == (0, 1)
    assert bucket_state(s3, target) == bucket_state(s3, bucket)
    assert run_import(source, "--verify").code == 0
    s3.put_object(Bucket=target, Key="client")
    assert s3.head_object(Bucket=target, Key="client")["ObjectLockMode"] == "COMPLIANCE"


def test_a_resumed_import_removes_placeholders(server, s3, bucket, target, run_import, monkeypatch):
    async def interrupt(*_):
        raise ItemError("interrupted")

    source = f"{server.endpoint_url}/{bucket}"
    fill(s3, bucket)
    s3.create_bucket(Bucket=target)
    lock(s3, target)
    with monkeypatch.context() as patch:
        patch.setattr(RetentionGuard, "remove_placeholder", interrupt)
        assert len(run_import(source).failures) == 3
    assert list(run_import(source, "--verify").differences.values()) == [["lock"]] * 3
    assert run_import(source).code == 0
    assert [one["ObjectLockMode"] for one in bucket_state(s3, target).values()] == [None] * 3

    until = {"Mode": "GOVERNANCE", "RetainUntilDate": SOON}
    s3.put_object_retention(Bucket=target, Key="parts", Retention=until)
    assert run_import(source, "--verify").differences == {"parts": ["lock"]}


@pytest.mark.parametrize("denied", ["s3:PutObjectRetention", "s3:GetBucketObjectLockConfiguration"])
def test_keys_that_cannot_avoid_the_default_write_nothing(
    server, s3, bucket, target, run_import, denied
):
    source, iam = f"{server.endpoint_url}/{bucket}", server.client("iam")
    fill(s3, bucket)
    s3.create_bucket(Bucket=target)
    lock(s3, target)
    statements = [
        {"Effect": effect, "Action": action, "Resource": "*"}
        for effect, action in (("Allow", "*"), ("Deny", denied))
    ]
    policy = json.dumps({"Version": "2012-10-17", "Statement": statements})
    iam.create_user(UserName=target)
    iam.put_user_policy(UserName=target, PolicyName="import", PolicyDocument=policy)
    key = iam.create_access_key(UserName=target)["AccessKey"]
    keys = {
        "DESTINATION_ACCESS_KEY": key["AccessKeyId"],
        "DESTINATION_SECRET_KEY": key["SecretAccessKey"],
    }
    for options in (["--dry-run"], []):
        outcome = run_import(source, *options, **keys)
        assert [denied in one for one in outcome.failures.values()] == [True] * 3, outcome.output
    assert bucket_state(s3, target) == {}


def test_a_policy_that_allows_only_governance_mode_matters_only_with_a_default(
    server, s3, bucket, target, run_import
):
    fill(s3, bucket, "a/")
    fill(s3, bucket, "b/")
    s3.create_bucket(Bucket=target, ObjectLockEnabledForBucket=True)
    statement = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:PutObjectRetention",
        "Resource": f"arn:aws:s3:::{target}/*",
        "Condition": {"StringNotEquals": {"s3:object-lock-mode": "GOVERNANCE"}},
    }
    s3.put_bucket_policy(
        Bucket=target, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    )
    assert run_import(f"{server.endpoint_url}/{bucket}/a/").code == 0
    lock(s3, target)
    failures = run_import(f"{server.endpoint_url}/{bucket}/b/").failures
    assert ["for any mode" in one for one in failures.values()] == [True] * 3
    assert [one["ObjectLockMode"] for one in bucket_state(s3, target).values()] == [None] * 3


@pytest.mark.parametrize("key", ["streamed", "parts"])
def test_a_default_that_is_set_during_a_transfer_stops_it(
    server, s3, bucket, target, run_import, monkeypatch, key
):
    async def lock_meanwhile(*_):
        await asyncio.to_thread(lock, s3, target)

    source = f"{server.endpoint_url}/{bucket}/{key}"
    fill(s3, bucket)
    with monkeypatch.context() as patch:
        patch.setattr(Throttle, "take", lock_meanwhile)
        assert "would lock it" in run_import(source, "--ignore-etags").failures[key]
    assert bucket_state(s3, target) == {}
    assert run_import(source).code == 0
    assert "ObjectLockMode" not in s3.head_object(Bucket=target, Key=key)


def test_a_second_folder_recognizes_the_encryption_that_server_reports(
    server, s3, bucket, run_import
):
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    for key in ("a/k", "b/k"):
        s3.put_object(Bucket=bucket, Key=key)
    keys = {"access_key": server.access_key, "secret_key": server.secret_key}
    with S3Server(arguments=["--minio-dialect"], syncs=False, **keys) as destination:
        for folder in ("a", "b"):
            outcome = run_import(
                f"{server.endpoint_url}/{bucket}/{folder}/", to=f"{destination.endpoint_url}/copy"
            )
            assert (outcome.code, "encryption" in outcome.output) == (0, False), outcome.output
