"""When an import applies, withholds and withdraws bucket configurations."""

from __future__ import annotations

import json
import os

import pytest

RULE = {"ID": "month", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}


@pytest.fixture
def source(server, s3, bucket):
    """A public bucket whose objects expire."""
    s3.put_object(Bucket=bucket, Key="pub/a")
    publish(s3, bucket, "/*")
    s3.put_bucket_lifecycle_configuration(
        Bucket=bucket,
        LifecycleConfiguration={"Rules": [RULE]},
        TransitionDefaultMinimumObjectSize="varies_by_storage_class",
    )
    return f"{server.endpoint_url}/{bucket}"


def publish(s3, bucket, keys, *more):
    allow = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}{keys}",
    }
    s3.put_bucket_policy(
        Bucket=bucket, Policy=json.dumps({"Statement": [allow, *(allow | one for one in more)]})
    )


def assert_unconfigured(s3, bucket):
    for read in (s3.get_bucket_policy, s3.get_bucket_lifecycle_configuration):
        with pytest.raises(s3.exceptions.ClientError, match=r"NoSuch(BucketPolicy|Lifecycle)"):
            read(Bucket=bucket)


def test_objects_outside_the_prefix_block_settings_until_forced(
    server, s3, source, target, run_import
):
    s3.create_bucket(Bucket=target)
    s3.put_object(Bucket=target, Key="contract")
    for options in (["--dry-run"], [], ["--overwrite"]):
        outcome = run_import(f"{source}/pub/", *options)
        assert (outcome.code, outcome.output.count("other objects, such as contract")) == (0, 2)
    run_import(f"{source}/pub/", "--force-configuration", "--dry-run")
    assert_unconfigured(s3, target)
    assert run_import(f"{source}/pub/", "--force-configuration").summary["warnings"] == 0
    assert server.get(f"/{target}/contract")[0] == 200
    lifecycle = s3.get_bucket_lifecycle_configuration(Bucket=target)
    assert lifecycle["TransitionDefaultMinimumObjectSize"] == "varies_by_storage_class"


def test_changes_follow_and_outdated_settings_never_stay(
    server, s3, bucket, source, target, run_import
):
    assert run_import(source, "--dry-run").code == run_import(source).code == 0
    s3.put_object(Bucket=bucket, Key="private")
    publish(s3, bucket, "/pub/*")
    assert run_import(source).summary["warnings"] == 0
    assert [server.get(f"/{target}/{key}")[0] for key in ("pub/a", "private")] == [200, 403]

    s3.put_object(Bucket=target, Key="of-a-client")
    s3.delete_bucket_lifecycle(Bucket=bucket)
    publish(s3, bucket, "/*", {"Effect": "Deny", "Action": "s3:DeleteObjectTagging"})
    assert "its policy configuration is not imported" in run_import(source).failures[""]
    assert_unconfigured(s3, target)


def test_settings_that_the_destination_has_lost_are_named_and_restored(
    s3, bucket, source, target, run_import
):
    publish(s3, bucket, "/*", {"Effect": "Deny", "Action": "s3:DeleteObjectTagging"})
    assert run_import(source).code == 0
    imported = s3.get_bucket_policy(Bucket=target)["Policy"]
    s3.delete_bucket_policy(Bucket=target)
    assert "policy configuration is gone" in run_import(source).failures[""]
    publish(s3, target, "/edited")
    assert run_import(source).code == run_import(source, "--overwrite").code == 0
    assert s3.get_bucket_policy(Bucket=target)["Policy"] == imported


def test_a_policy_that_the_source_overrides_does_not_become_public(
    server, s3, bucket, source, target, run_import
):
    s3.put_bucket_request_payment(Bucket=bucket, RequestPaymentConfiguration={"Payer": "Requester"})
    assert "public statements are left out" in run_import(source).output
    assert server.get(f"/{target}/pub/a")[0] == 403


def test_settings_of_the_destination_that_affect_imported_objects_are_named(
    source, run_import, tmp_path
):
    file = tmp_path / "files" / "old"
    file.parent.mkdir()
    file.touch()
    os.utime(file, (1e9, 1e9))
    outcome = run_import(file.parent, "--dry-run", to=source)
    assert "rule month expires imported objects, such as old" in outcome.failures[""]
    assert "makes imported objects public" in outcome.output
    assert [run_import(file.parent, to=source).code for _ in range(2)] == [1, 1]


def test_object_lock_is_not_forced_on_other_objects(server, s3, bucket, target, run_import):
    s3.put_object(Bucket=bucket, Key="other")
    s3.create_bucket(Bucket=target, ObjectLockEnabledForBucket=True)
    outcome = run_import(f"{server.endpoint_url}/{target}", to=f"{server.endpoint_url}/{bucket}")
    assert "object lock is not enabled" in outcome.failures[""]
