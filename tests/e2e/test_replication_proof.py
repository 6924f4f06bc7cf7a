"""A replica counts as copied only with proof, and `replication verify` finds every difference."""

from __future__ import annotations

import json
import posixpath
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.e2e.test_bucket_replication import PROMPT, plain_s3, wait_for_status, write_samples
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.clients.bucket_replication import (
    ON,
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
from tests.kit.clients.planted_differences import PLANTED, forge, plant_differences, write_originals
from tests.kit.fakes.plain_store import PlainStore
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import program, require


@pytest.fixture(scope="module")
def sites():
    with TinyServer(tuned=PROMPT) as a, TinyServer(tuned=PROMPT) as b:
        set_target(a, "peer", b)
        yield SimpleNamespace(a=a, b=b, one=a.client(), two=b.client())


@pytest.fixture
def plain(sites):
    """A plain store, and a bucket that replicates to it."""
    with PlainStore() as store:
        bucket = new_bucket(sites.one)
        set_target(sites.a, "plain", store)
        replicate(sites.one, bucket, "plain", deletes=True)
        yield store, bucket
        sites.one.delete_bucket_replication(Bucket=bucket)


def found_in(server, bucket, *options):
    code, rows = verify(server, bucket, *options)
    assert code == bool(differences(rows)), rows
    return differences(rows)


def resync(server, bucket, failed=0):
    assert run_command(server, "resync", bucket)[0] == 0
    return wait_for_delivery(server, bucket, failed=failed)


def delete_current(s3, bucket, key):
    version_id = s3.head_object(Bucket=bucket, Key=key)["VersionId"]
    s3.delete_object(Bucket=bucket, Key=key, VersionId=version_id)


def test_each_difference_at_a_site_is_found_and_has_a_remedy(sites):
    one, two = sites.one, sites.two
    bucket = new_bucket(one, two, ObjectLockEnabledForBucket=True)
    replicate(one, bucket, "peer", deletes=True)
    write_originals(one, bucket)
    write_samples(one, bucket)
    wait_for_delivery(sites.a, bucket)
    assert found_in(sites.a, bucket, "--deep") == {}
    plant_differences(sites.b, bucket)
    two.delete_object(Bucket=bucket, Key="empty")
    wanted = {key: {kind} for key, kind in PLANTED.items()} | {"empty": {"order", "extra"}}
    assert found_in(sites.a, bucket) == wanted
    assert found_in(sites.a, bucket, "--prefix", "s").keys() == {"stray", "small-content"}

    forged = {key for key, kind in PLANTED.items() if kind in {"content", "metadata"}}
    assert {one["key"] for one in resync(sites.a, bucket, failed=4)["failures"]} == forged
    code, output = run_command(sites.a, "status", bucket)
    assert (code, output.count("other content or metadata")) == (1, 4)
    for row in verify(sites.a, bucket)[1][:-1]:
        if {"content", "metadata", "extra"} & set(row["differences"]):
            two.delete_object(Bucket=bucket, Key=row["key"], VersionId=row["version_id"])
    two.put_object_tagging(
        Bucket=bucket, Key="tags", Tagging={"TagSet": [{"Key": "t", "Value": "1"}]}
    )
    two.put_object_legal_hold(Bucket=bucket, Key="hold", LegalHold={"Status": "ON"})
    retention = one.get_object_retention(Bucket=bucket, Key="retention")["Retention"]
    two.put_object_retention(Bucket=bucket, Key="retention", Retention=retention)
    resync(sites.a, bucket)
    assert found_in(sites.a, bucket) == {}


def test_a_write_during_a_scan_reaches_a_plain_store_once(sites, plain):
    store, bucket = plain
    one, uploads = sites.one, []

    def write_during_upload(method, key):
        """The second upload and the scan share a round, so the scan finds a version that the log has not yet named."""
        if method == "PUT":
            uploads.append(key)
            if uploads == ["a"]:
                one.put_object(Bucket=bucket, Key="b", Body=b"2")
                admin(sites.a, f"buckets/{bucket}/replication/resync", {})
            elif uploads == ["a", "b"]:
                one.put_object(Bucket=bucket, Key="c", Body=b"3")
        return 0

    store.error = write_during_upload
    one.put_object(Bucket=bucket, Key="a", Body=b"1")
    wait_until(lambda: "c" in store.objects, "the last upload")
    wait_for_delivery(sites.a, bucket)
    assert uploads == ["a", "b", "c"]


def test_verification_spans_pages_and_ranges(sites):
    one, two = sites.one, sites.two
    bucket = new_bucket(one, two)
    replicate(one, bucket, "peer", rule(bucket, Filter={"Prefix": "k"}), deletes=True)
    for _ in range(3):
        markers = [{"Key": f"k+ {n}"} for n in range(340)]
        one.delete_objects(Bucket=bucket, Delete={"Objects": markers, "Quiet": True})
    for key, size in {"k": 9 << 20, "other": 1, **{f"k{n}": 270_000 for n in range(35)}}.items():
        one.put_object(Bucket=bucket, Key=key, Body=bytes(size))
    wait_for_delivery(sites.a, bucket)
    forge(two, bucket, "k", Body=bytes((9 << 20) - 1) + b"x")
    for key in ("kz\x1b", "not-covered"):
        two.put_object(Bucket=bucket, Key=key)
    _, rows = verify(sites.a, bucket, "--deep")
    assert differences(rows) == {"k": {"content", "metadata"}, "kz\x1b": {"extra"}}
    assert (rows[-1]["verified"], rows[-1]["not_covered"]) == (1055, 1)
    assert "\x1b" not in run_command(sites.a, "verify", bucket, "--prefix", "kz")[1]


def test_a_completed_version_is_verified_after_it_leaves_the_filter(sites):
    one, two = sites.one, sites.two
    bucket = new_bucket(one, two)
    tagged = {"Tag": {"Key": "copy", "Value": "yes"}}
    off = {"Status": "Disabled"}
    replicate(one, bucket, "peer", rule(bucket, Filter=tagged, DeleteMarkerReplication=off))
    one.put_object(Bucket=bucket, Key="k", Tagging="copy=yes")
    one.put_object(Bucket=bucket, Key="never-covered")
    one.delete_object_tagging(Bucket=bucket, Key="k")
    wait_for_delivery(sites.a, bucket)
    assert status(one, bucket, "k") == "COMPLETED"
    assert found_in(sites.a, bucket) == {}
    delete_current(two, bucket, "k")
    assert found_in(sites.a, bucket) == {"k": {"missing"}}


def test_a_null_version_that_loses_is_not_completed_and_deletes_nothing(sites):
    bucket = "null-versions"
    for s3, body in ((sites.one, b"earlier"), (sites.two, b"later")):
        s3.create_bucket(Bucket=bucket)
        s3.put_object(Bucket=bucket, Key="k", Body=body)
        s3.put_object(Bucket=bucket, Key=body.decode())
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    replicate(sites.one, bucket, "peer", rule(bucket, ExistingObjectReplication=ON), deletes=True)
    wait_for_delivery(sites.a, bucket)
    assert status(sites.one, bucket, "k") is None
    assert "content" in found_in(sites.a, bucket)["k"]
    for key in ("k", "earlier"):
        sites.one.delete_object(Bucket=bucket, Key=key, VersionId="null")
    wait_for_delivery(sites.a, bucket)
    assert [row[0] for row in history(sites.two, bucket)["Versions"]] == ["k", "later"]


def test_the_default_retention_of_the_destination_is_no_difference(sites):
    bucket = new_bucket(sites.one, sites.two, ObjectLockEnabledForBucket=True)
    default = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    sites.two.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": default}
    )
    replicate(sites.one, bucket, "peer")
    sites.one.put_object(Bucket=bucket, Key="k")
    wait_for_delivery(sites.a, bucket)
    assert found_in(sites.a, bucket) == {}


def test_a_version_whose_retention_was_removed_gets_no_default_at_any_size(sites):
    bucket = new_bucket(sites.one, sites.two, ObjectLockEnabledForBucket=True)
    default = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    sites.two.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": default}
    )
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2100-01-01T00:00:00Z"}
    sizes = {"small": 1, "large": 2 << 20}
    for key, size in sizes.items():
        where = {"Bucket": bucket, "Key": key}
        sites.one.put_object(**where, Body=bytes(size), **lock)
        sites.one.put_object_retention(**where, Retention={}, BypassGovernanceRetention=True)
    replicate(sites.one, bucket, "peer")
    resync(sites.a, bucket)
    for key, size in sizes.items():
        head = sites.two.head_object(Bucket=bucket, Key=key)
        assert (head["ContentLength"], head.get("ObjectLockMode")) == (size, None)


def test_the_default_encryption_of_one_site_is_no_difference(sites):
    bucket = new_bucket(sites.one, sites.two)
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    sites.two.put_bucket_encryption(
        Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [default]}
    )
    set_target(sites.b, "peer", sites.a)
    for s3 in (sites.one, sites.two):
        replicate(s3, bucket, "peer")
    sites.one.put_object(Bucket=bucket, Key="k")
    wait_for_delivery(sites.a, bucket)
    assert found_in(sites.a, bucket) == found_in(sites.b, bucket) == {}


def test_verification_covers_paused_rules(sites):
    one, bucket = sites.one, new_bucket(sites.one, sites.two)

    def save(*states):
        rules = [
            rule(bucket, Priority=number, Filter={"Prefix": str(number)}, Status=state)
            for number, state in enumerate(states)
        ]
        replicate(one, bucket, "peer", *rules, deletes=True)

    save("Enabled", "Enabled", "Disabled")
    one.put_object(Bucket=bucket, Key="1-deleted")
    wait_for_delivery(sites.a, bucket)
    save("Enabled", "Disabled", "Disabled")
    delete_current(one, bucket, "1-deleted")
    for key in ("1-waiting", "2-never-enabled"):
        one.put_object(Bucket=bucket, Key=key)
    assert found_in(sites.a, bucket) == {"1-deleted": {"extra"}, "1-waiting": {"missing"}}


def test_verification_needs_a_destination_and_its_own_permission(sites):
    bucket = new_bucket(sites.one, sites.two)
    assert verify(sites.a, bucket) == verify(sites.a, "no-such-bucket") == (2, [])
    replicate(sites.one, bucket, "peer")
    assert verify(sites.a, bucket, "--destination", "peer/other") == (2, [])
    path, request = f"buckets/{bucket}/replication/verify", {"destination": f"peer/{bucket}"}
    admin(sites.a, path, request | {"after": "AAAA"}, status=400)
    iam = sites.a.client("iam")
    iam.create_user(UserName="auditor")
    key = iam.create_access_key(UserName="auditor")["AccessKey"]
    user = SimpleNamespace(
        port=sites.a.port, access_key=key["AccessKeyId"], secret_key=key["SecretAccessKey"]
    )
    both = ["s3:*", "objstore:VerifyReplication"]
    for actions, wanted in ((both[:1], 403), (both[1:], 403), (both, 200)):
        statement = {"Effect": "Allow", "Action": actions, "Resource": "*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        iam.put_user_policy(UserName="auditor", PolicyName="p", PolicyDocument=policy)
        admin(user, path, request, status=wanted)


def test_a_bucket_does_not_replicate_to_itself_through_a_proxy(sites):
    bucket = new_bucket(sites.one, sites.two)
    with plain_s3(sites.a, {"x-amz-id-2"}) as url:
        set_target(sites.a, "alias", sites.a, url=url)
        replicate(sites.one, bucket, "alias")
        sites.one.put_object(Bucket=bucket, Key="k")
        wait_until(lambda: "source bucket itself" in run_command(sites.a, "status", bucket)[1])
        assert status(sites.one, bucket, "k") == "PENDING"
        assert verify(sites.a, bucket)[0] == 2
    set_target(sites.a, "alias", sites.b)
    wait_for_status(sites.one, bucket, "k", "COMPLETED")
    assert history(sites.two, bucket) == history(sites.one, bucket)


@pytest.mark.parametrize("encryption", ["AES256", "aws:kms"])
def test_a_retry_replaces_a_similar_object(sites, plain, encryption):
    store, bucket = plain
    store.encryption = encryption
    for key in ("content", "metadata", "same"):
        sites.one.put_object(Bucket=bucket, Key=key, Body=b"1")
    wait_for_delivery(sites.a, bucket)
    store.error = lambda method, _: 500 * (method == "PUT")
    sites.one.put_object(Bucket=bucket, Key="content", Body=b"2")
    sites.one.put_object(Bucket=bucket, Key="metadata", Body=b"1", Metadata={"a": "b"})
    wait_for_delivery(sites.a, bucket, failed=2)
    assert found_in(sites.a, bucket) == {
        key: {key, "unverified"} for key in ("content", "metadata")
    }
    store.error = lambda *_: 0
    resync(sites.a, bucket)
    assert (found_in(sites.a, bucket, "--current-only"), store.writes) == ({}, 5)


def test_damaged_unreadable_and_extra_objects_are_named(sites, plain):
    store, bucket = plain
    store.stored_body = bytes.upper
    for key, body in (("damaged", b"abc"), ("denied", b"1"), ("no-ranges", bytes(9 << 20))):
        sites.one.put_object(Bucket=bucket, Key=key, Body=body)
    (failure,) = wait_for_delivery(sites.a, bucket, failed=1)["failures"]
    assert "other content" in failure["cause"]
    store.objects["stray"] = store.objects["denied"]
    store.error = lambda _, key: 403 * (key == "denied")
    wanted = {"damaged": {"content"}, "denied": {"unverified"}, "stray": {"extra"}}
    assert found_in(sites.a, bucket, "--deep") == wanted


def test_a_store_that_cleans_keys_keeps_the_other_replica(sites, plain):
    store, bucket = plain
    store.stored_key = lambda key: posixpath.normpath(key.replace("\\", "/")).strip("/ ")
    aliases = ("/a/b", "a//b", "a/./b", "a/c/../b", "a/b/", "a\\b", "a/b ")
    for key in ("a/b", *aliases):
        sites.one.put_object(Bucket=bucket, Key=key, Body=b"same")
    sites.one.delete_object(Bucket=bucket, Key="./a/b")
    wait_for_delivery(sites.a, bucket, failed=len(aliases) + 1)
    assert (store.bodies(), store.writes) == ({"a/b": b"same"}, 1)
    assert found_in(sites.a, bucket) == {key: {"missing"} for key in aliases}
    store.stored_key = str
    resync(sites.a, bucket)
    assert found_in(sites.a, bucket) == {}


@pytest.mark.system
def test_minio_replicas_are_verified_and_repaired(sites, tmp_path):
    require("minio")
    one = sites.one
    with MinioServer(Path(program("minio")).parent, tmp_path) as minio:
        two = minio.client()
        bucket = new_bucket(two, ObjectLockEnabledForBucket=True)
        one.create_bucket(Bucket=bucket)
        one.put_object(Bucket=bucket, Key="null", Body=b"0", Expires="2090-01-01")
        one.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
        one.put_object_lock_configuration(
            Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
        )
        set_target(sites.a, "minio", minio)
        replicate(one, bucket, "minio", rule(bucket, ExistingObjectReplication=ON), deletes=True)
        write_originals(one, bucket)
        write_samples(one, bucket, first="ü/a b+c")
        for key in ("folder/", "folder/", "folder/a", "gone/", "a\\b ", "null/below"):
            one.put_object(Bucket=bucket, Key=key, Metadata={"a": "=?UTF-8?Q?=C3=BC?=", "b": ""})
        one.delete_object(Bucket=bucket, Key="gone/")
        aliases = ("/", "/tags", "folder//a", "folder__XLDIR__")
        for key in aliases:
            one.put_object(Bucket=bucket, Key=key, Body=b"other")
        wait_for_delivery(sites.a, bucket, failed=len(aliases))
        assert found_in(sites.a, bucket, "--deep") == {key: {"missing"} for key in aliases}
        for key in aliases:
            delete_current(one, bucket, key)
        delete_current(two, bucket, "large")
        two.delete_object_tagging(Bucket=bucket, Key="tags")
        two.put_object_legal_hold(Bucket=bucket, Key="hold", LegalHold={"Status": "OFF"})
        two.put_object(Bucket=bucket, Key="null")
        edited, forger = {"Bucket": bucket, "Key": "user-metadata"}, minio.client()
        same_id = f"?versionId={two.head_object(**edited)['VersionId']}"
        forger.meta.events.register(
            "before-call", lambda params, **_: params.update(url=params["url"] + same_id)
        )
        forger.put_object(**edited, Body=b"0riginal")
        wanted = {
            "large": {"missing"},
            "tags": {"tags"},
            "hold": {"lock"},
            "null": {"order", "extra"},
        }
        found = found_in(sites.a, bucket)
        assert {"content", "metadata"} <= found.pop("user-metadata")
        assert found == wanted
        delete_current(two, bucket, "null")
        resync(sites.a, bucket)
        assert found_in(sites.a, bucket) == {}
        one.delete_bucket_replication(Bucket=bucket)


@pytest.mark.system
def test_markers_and_headers_that_minio_drops_are_failures(sites, tmp_path):
    require("minio")
    one = sites.one
    with MinioServer(Path(program("minio")).parent, tmp_path) as minio:
        two = minio.client()
        bucket = new_bucket(one, two)
        set_target(sites.a, "minio", minio)
        replicate(one, bucket, "minio")
        assert admin(sites.a, "targets/minio/test", {})["is_ok"]
        one.put_object(Bucket=bucket, Key="tmp/deleted", Expires="2090-01-01")
        one.put_object(Bucket=bucket, Key="link", Body=b"data", WebsiteRedirectLocation="/a")
        (failure,) = wait_for_delivery(sites.a, bucket, failed=1)["failures"]
        assert "does not keep x-amz-website-redirect-location" in failure["cause"]
        assert status(one, bucket, "link") == "FAILED"
        assert two.get_object(Bucket=bucket, Key="link")["Body"].read() == b"data"

        minio.mc("version", "enable", f"minio/{bucket}", "--excluded-prefixes", "tmp/")
        one.delete_object(Bucket=bucket, Key="tmp/deleted")
        wait_for_delivery(sites.a, bucket, failed=2)
        two.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
        wait_for_delivery(sites.a, bucket, failed=1)
        assert found_in(sites.a, bucket) == {"link": {"metadata"}}
        one.delete_bucket_replication(Bucket=bucket)
