"""Replication to stores that lack parts of S3, and `target test` against them."""

from __future__ import annotations

import os
from contextlib import ExitStack
from dataclasses import replace
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from objstore.cli.admin.targets import target
from tests.e2e.test_bucket_replication import LATER, MIB, PROMPT, plain_s3, report, tag
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.clients.bucket_replication import (
    admin,
    differences,
    history,
    new_bucket,
    replicate,
    rule,
    run_command,
    set_target,
    status,
    verify,
    wait_for_delivery,
)
from tests.kit.clients.importing import put_parts
from tests.kit.fakes.cloud_store import B2, R2, WASABI, CloudStore, Habits, rejection
from tests.kit.waiting import wait_until

DENIED = rejection(403, "AccessDenied")
RETAINED = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": LATER}


@pytest.fixture(scope="module")
def site():
    with TinyServer(tuned=PROMPT) as server:
        yield server


@pytest.fixture
def connect(site):
    """Return a factory of a cloud and a bucket that replicates to it. The target has the bucket's name."""
    s3 = site.client()
    with ExitStack() as stack:

        def connect(habits, *, has_lock=False, intercept=None, storage_class=None, **options):
            cloud = stack.enter_context(CloudStore(habits))
            cloud.intercept = intercept or cloud.intercept
            bucket = new_bucket(s3, ObjectLockEnabledForBucket=has_lock)
            set_target(site, bucket, cloud, **options)
            only = rule("copy")
            only["Destination"] |= {"StorageClass": storage_class} if storage_class else {}
            replicate(s3, bucket, bucket, only)
            stack.callback(s3.delete_bucket_replication, Bucket=bucket)
            return SimpleNamespace(
                cloud=cloud,
                bucket=bucket,
                s3=s3,
                put=lambda key, body=b"x", **more: s3.put_object(
                    Bucket=bucket, Key=key, Body=body, **more
                ),
                settle=lambda failed=0: wait_for_delivery(site, bucket, failed=failed),
                test=lambda **body: admin(site, f"targets/{bucket}/test", body),
            )

        yield connect


def dropped(destination):
    return {one["name"]: one["count"] for one in destination["dropped"]}


def only_objects(request):
    return None if request.key else DENIED


@pytest.mark.parametrize(
    "habits",
    [R2, B2, replace(R2, names_header=False), replace(B2, names_header=False)],
    ids=["r2", "b2", "unexplained-501", "unexplained-400"],
)
def test_rejected_headers_are_dropped_and_reported(site, connect, habits):
    link, large = connect(habits), os.urandom(MIB)
    link.put("large", large, Tagging="a=b", WebsiteRedirectLocation="/a")
    link.put("small", Tagging="a=b", StorageClass="STANDARD_IA", Metadata={"m": "1"})
    link.put("a//b", Tagging="a=b")
    assert dropped(link.settle()) == {"tags": 3, "website-redirect": 1}
    assert link.cloud.bodies() == {"large": large, "small": b"x", "a//b": b"x"}
    assert link.cloud.received("large") == MIB
    kept = link.cloud.objects["small"].headers
    assert (kept["x-amz-storage-class"], kept["x-amz-meta-m"]) == ("STANDARD_IA", "1")
    tag(link.s3, link.bucket, "small", "new")
    assert dropped(link.settle())["tag-changes"] == 1
    code, output = run_command(site, "status", link.bucket)
    assert (code, "3 changes without tags" in output) == (0, True)
    assert differences(verify(site, link.bucket)[1])["small"] == {"tags"}
    assert not link.cloud.uploads


def test_a_rejected_value_concerns_no_other_object(connect):
    def reject_one_tag(request):
        return (
            rejection(400, "InvalidTag")
            if "bad" in request.headers.get("x-amz-tagging", "")
            else None
        )

    link = connect(Habits(rejected=("x-amz-storage-class: GLACIER",)), intercept=reject_one_tag)
    link.put("first", Tagging="a=bad", StorageClass="GLACIER_IR")
    link.settle()
    link.put("second", Tagging="a=good", StorageClass="STANDARD_IA")
    assert dropped(link.settle()) == {"tags": 1, "storage-class": 1}
    assert link.cloud.objects["second"].headers.keys() >= {
        "x-amz-tagging-count",
        "x-amz-storage-class",
    }


def test_a_denied_header_is_not_dropped(connect):
    link = connect(Habits(), intercept=lambda r: DENIED if "x-amz-tagging" in r.headers else None)
    link.put("k", Tagging="a=b")
    (failure,) = link.settle(failed=1)["failures"]
    assert (failure["is_final"], link.cloud.bodies()) == (False, {})
    assert "objects with tags will fail" in link.test()["warning"]


def test_ignored_headers_are_reported(connect):
    link = connect(replace(WASABI, ignored=(*WASABI.ignored, "x-amz-tagging")))
    link.put("k", Tagging="a=b", StorageClass="STANDARD_IA")
    assert dropped(link.settle()) == {"tags": 1, "storage-class": 1}


@pytest.mark.parametrize(
    ("habits", "attributes", "consent"),
    [
        (R2, {"ServerSideEncryption": "AES256"}, "encryption"),
        (WASABI, {"ServerSideEncryption": "AES256"}, "encryption"),
        (B2, {"ServerSideEncryption": "aws:kms"}, "kms"),
        (R2, RETAINED, "lock"),
        (R2, {"ObjectLockLegalHoldStatus": "ON"}, "lock"),
    ],
)
def test_a_protection_is_dropped_only_with_consent(site, connect, habits, attributes, consent):
    link, body = connect(habits, has_lock=True), os.urandom(MIB)
    link.put("k", body, **attributes)
    link.put("released", ObjectLockLegalHoldStatus="OFF")
    (failure,) = link.settle(failed=1)["failures"]
    assert (failure["is_final"], "may_drop" in failure["cause"]) == (True, True)
    assert (link.cloud.received("k"), status(link.s3, link.bucket, "k")) == (0, "FAILED")
    set_target(site, link.bucket, link.cloud, may_drop=consent)
    assert run_command(site, "resync", link.bucket)[0] == 0
    assert consent in dropped(link.settle())
    assert link.cloud.bodies() == {"k": body, "released": b"x"}
    encryption = link.cloud.objects["k"].headers.get("x-amz-server-side-encryption")
    assert encryption == ("AES256" if consent == "kms" else None)
    assert verify(site, link.bucket)[0] == 0
    run_command(site, "resync", link.bucket)
    link.settle()
    assert link.cloud.received("k") == MIB


def test_an_ignored_lock_is_a_failure(connect):
    link = connect(Habits(ignored=("x-amz-object-lock",)), has_lock=True)
    link.put("k", **RETAINED)
    (failure,) = link.settle(failed=1)["failures"]
    assert "ignores its object lock" in failure["cause"]


def test_consent_names_known_protections(site):
    options = {"access_key": "a", "secret_key": "s", "may_drop": "lock,tags"}
    new = {"name": "t", "kind": "s3", "url": site.endpoint_url, "options": options}
    admin(site, "targets", new, status=400)


@pytest.mark.parametrize("habits", [R2, B2], ids=["r2", "b2"])
def test_uneven_parts_arrive(connect, habits):
    link, parts = connect(habits), [os.urandom(5 * MIB + extra) for extra in (0, 1)]
    for key in ("first", "second"):
        put_parts(link.s3, link.bucket, key, parts, step=2)
        found = link.settle()
    assert link.cloud.bodies() == dict.fromkeys(("first", "second"), b"".join(parts))
    assert link.cloud.received("second") == 10 * MIB + 1
    assert dropped(found) == ({"part-boundaries": 2} if habits is R2 else {})
    assert not link.cloud.uploads


@pytest.mark.system
def test_a_final_rejection_is_not_sent_again(site, connect):
    def reject(request):
        if request.method == "PUT" and request.key.startswith("never"):
            return rejection(400, "MetadataTooLarge")
        return DENIED if (request.method, request.key) == ("PUT", "clock") else None

    link = connect(R2, intercept=reject)
    link.put("never")
    link.settle(failed=1)
    link.put("clock")  # Its retries show that those of the earlier failure were due.
    wait_until(lambda: link.cloud.received("clock") >= 3, "two retries")
    assert link.cloud.received("never") == 1
    assert "not retried" in run_command(site, "status", link.bucket)[1]
    link.cloud.intercept = lambda _: None
    link.settle(failed=1)
    run_command(site, "resync", link.bucket)
    link.settle()
    assert status(link.s3, link.bucket, "never") == "COMPLETED"


def test_a_large_body_is_sent_in_vain_at_most_twice(connect):
    locked = rejection(403, "ObjectLockedByBucketPolicy")
    link = connect(R2, intercept=lambda r: locked if r.method == "PUT" else None)
    link.put("k", bytes(MIB))
    wait_until(lambda: link.settle(failed=1)["failures"][0]["is_final"], "a final failure")
    assert link.cloud.received("k") == 2 * MIB


def test_a_new_version_ends_a_final_failure(connect):
    link = connect(R2)
    link.put("k", ServerSideEncryption="AES256")
    link.settle(failed=1)
    link.put("k", b"plain")
    link.settle()
    assert link.cloud.bodies() == {"k": b"plain"}


def test_keys_that_may_only_write_objects_are_enough(site, connect):
    link = connect(R2, intercept=lambda r: DENIED if r.method == "HEAD" else only_objects(r))
    link.put("k")
    link.put("failing", ServerSideEncryption="AES256")
    link.s3.delete_object(Bucket=link.bucket, Key="never-written")
    link.settle(failed=1)
    run_command(site, "resync", link.bucket)
    assert "reads" in dropped(link.settle(failed=1))
    assert link.cloud.bodies() == {"k": b"x"}
    assert link.test()["is_ok"]


@pytest.mark.parametrize(
    "reply",
    [
        DENIED,
        rejection(401, "Unauthorized"),
        rejection(403, "AccessDenied", "Storage cap exceeded"),
        rejection(429, "TooManyRequests"),
    ],
    ids=["denied", "revoked", "cap", "throttled"],
)
def test_the_backlog_waits_while_all_writes_are_rejected(site, connect, reply):
    link = connect(R2, intercept=lambda r: reply if r.key else only_objects(r))
    link.put("k", b"1")
    link.put("k", b"2")
    wait_until(lambda: report(site, link.bucket)["error"], "the cause")
    assert (status(link.s3, link.bucket, "k"), link.test()["is_ok"]) == ("PENDING", False)
    link.cloud.intercept = only_objects
    link.settle()
    assert link.cloud.bodies() == {"k": b"2"}


def test_a_site_that_denies_everything_gets_no_ordinary_writes(site):
    s3, iam = site.client(), site.client("iam")
    source, copy = new_bucket(s3), new_bucket(s3)
    iam.create_user(UserName="nobody")
    key = iam.create_access_key(UserName="nobody")["AccessKey"]
    keys = {"access_key": key["AccessKeyId"], "secret_key": key["SecretAccessKey"]}
    with plain_s3(site, set()) as url:
        set_target(site, source, site, url=url, **keys)
        found = admin(site, f"targets/{source}/test", {"bucket": copy})
    assert "GetBucketVersioning" in found["error"]


def test_target_test_names_what_is_dropped_and_stores_nothing(site, connect):
    link = connect(R2, intercept=only_objects, storage_class="GLACIER")
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": site.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": site.secret_key,
    }
    words = ["test", link.bucket, "--url", site.endpoint_url]
    result = CliRunner().invoke(target, words, env=keys, standalone_mode=False)
    assert result.return_value == 0
    for text in ("rejects tags", "rejects storage-class", "SSE-S3 will fail", "no versioning"):
        assert text in result.output
    assert (link.cloud.objects, link.cloud.uploads) == ({}, {})


def test_target_test_fails_if_the_buckets_objects_would(site, connect):
    link = connect(R2, has_lock=True)
    assert "a retention will fail" in link.test()["error"]
    set_target(site, link.bucket, link.cloud, may_drop="lock")
    assert link.test()["is_ok"]
    for method in ("POST", "PUT", "DELETE"):
        link.cloud.intercept = lambda r, method=method: DENIED if r.method == method else None
        assert "AccessDenied" in link.test()["error"]


def test_target_test_without_rules(site):
    s3 = site.client()
    bucket = new_bucket(s3, ObjectLockEnabledForBucket=True)
    set_target(site, "own", site, destinations="r-*")

    def test(**body):
        return admin(site, "targets/own/test", body)

    assert "only the keys were tested" in test()["warning"]
    assert test(bucket=bucket) == {"is_ok": True, "error": "", "warning": "", "warnings": []}
    assert history(s3, bucket) == {"Versions": [], "DeleteMarkers": []}
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert "NoSuchBucket" in test(bucket="r-missing")["error"]
    assert "excludes" in test(bucket="other")["error"]
    admin(site, "targets/own/test", {"bucket": "r-a/b"}, status=400)
