"""Bucket replication between two real sites, and from one of them to other S3 stores."""

from __future__ import annotations

import http.client
import json
import os
import socket
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.clients.bucket_replication import (
    OFF,
    ON,
    admin,
    history,
    new_bucket,
    replicate,
    rule,
    set_target,
    status,
)
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import program, require

MIB = 2**20
LATER = datetime(2099, 1, 1, tzinfo=UTC)
PROMPT = {
    "objstore.jobs.events.change_log._SAVE_S": 0.1,
    "objstore.jobs.events.change_log._ACTIVE_POLL_S": 0.5,
}
"""The status of a replication follows its saved cursor, so the tests would mostly wait for the next save."""


@pytest.fixture(scope="module")
def sites():
    """Two servers. The change log of `a` holds about 250 changes, and its lifecycle day lasts a second."""
    arguments = ["--change-log-bytes=40000", "--lifecycle-day-s=1", "--allow-sse-c-over-http"]
    with TinyServer(arguments=arguments, tuned=PROMPT) as a, TinyServer(tuned=PROMPT) as b:
        yield SimpleNamespace(a=a, b=b, one=a.client(), two=b.client())


@pytest.fixture
def link(sites):
    """The sites with a target `peer` each. `cut` points both at a port that accepts no connections."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))

        def connect(**changes):
            set_target(sites.a, "peer", sites.b, **changes)
            set_target(sites.b, "peer", sites.a, **changes)

        connect()
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        yield SimpleNamespace(**vars(sites), connect=connect, cut=lambda: connect(url=url))


def report(server, bucket):
    return admin(server, f"buckets/{bucket}/replication")["destinations"][0]


def wait_for_equal(link, bucket, view=history):
    wait_until(lambda: view(link.one, bucket) == view(link.two, bucket), "equal sites")


def wait_for_status(s3, bucket, key, wanted, **options):
    wait_until(lambda: status(s3, bucket, key, **options) == wanted, f"the status {wanted}")


def tag(s3, bucket, key, value, **options):
    tags = [{"Key": "t", "Value": value}] if value else []
    s3.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": tags}, **options)


def upload_parts(s3, bucket, key, **options):
    target = {"Bucket": bucket, "Key": key}
    target["UploadId"] = s3.create_multipart_upload(**target, **options)["UploadId"]
    parts = []
    for number, size in ((1, 5 * MIB + 1), (3, 10)):
        part = s3.upload_part(**target, PartNumber=number, Body=os.urandom(size))
        names = ["ETag", *(["ChecksumCRC32"] if "ChecksumAlgorithm" in options else [])]
        parts.append({"PartNumber": number} | {name: part[name] for name in names})
    s3.complete_multipart_upload(**target, MultipartUpload={"Parts": parts})


def described(s3, bucket, key, **options):
    """Return everything that a client can read of an object."""
    found = s3.get_object(Bucket=bucket, Key=key, **options)
    found["Body"] = found["Body"].read()
    named = {"VersionId": found["VersionId"]} if "VersionId" in options else {}
    found["Tags"] = s3.get_object_tagging(Bucket=bucket, Key=key, **named)["TagSet"]
    return {k: v for k, v in found.items() if k not in {"ResponseMetadata", "ReplicationStatus"}}


def write_samples(s3, bucket, first="ü/../a b+c"):
    """Write one object of each kind, and return their keys."""
    details = {"Metadata": {"a": "b"}, "CacheControl": "no-cache", "ContentType": "text/plain"}
    s3.put_object(Bucket=bucket, Key=first, Body=b"x", Tagging="a=b%20c", **details)
    s3.put_object(Bucket=bucket, Key="empty", Body=b"")
    s3.put_object(Bucket=bucket, Key="large", Body=os.urandom(MIB), ChecksumAlgorithm="SHA256")
    s3.put_object(Bucket=bucket, Key="sse", Body=b"secret", ServerSideEncryption="AES256")
    s3.put_object(Bucket=bucket, Key="kms", Body=os.urandom(MIB), ServerSideEncryption="aws:kms")
    upload_parts(s3, bucket, "parts", ChecksumAlgorithm="CRC32")
    upload_parts(s3, bucket, "sse-parts", ServerSideEncryption="AES256")
    return [first, "empty", "large", "sse", "kms", "parts", "sse-parts"]


def test_replicas_equal_their_sources(link):
    bucket = new_bucket(link.one, link.two)
    replicate(link.one, bucket, "peer")
    keys = write_samples(link.one, bucket)
    link.one.delete_object(Bucket=bucket, Key="gone")
    wait_for_equal(link, bucket)
    for key in keys:
        for options in ({}, {"PartNumber": 1}):
            assert described(link.two, bucket, key, **options) == described(
                link.one, bucket, key, **options
            )
        assert status(link.two, bucket, key) == "REPLICA"
        wait_for_status(link.one, bucket, key, "COMPLETED")
    with pytest.raises(ClientError, match="InvalidBucketState"):
        link.one.put_bucket_versioning(
            Bucket=bucket, VersioningConfiguration={"Status": "Suspended"}
        )


def with_attributes(s3, bucket):
    found = history(s3, bucket)
    return found, [described(s3, bucket, key, VersionId=v) for key, v, *_ in found["Versions"]]


def test_sites_converge_after_a_partition(link):
    one, two = link.one, link.two
    bucket = new_bucket(one, two, ObjectLockEnabledForBucket=True)
    for s3 in (one, two):
        replicate(s3, bucket, "peer", deletes=True)
    shared, held, removed = (
        {"Key": key, "VersionId": one.put_object(Bucket=bucket, Key=key, Body=b"0")["VersionId"]}
        for key in ("k", "held", "removed")
    )
    wait_for_equal(link, bucket)
    link.cut()
    for number in range(8):
        (one, two)[number % 2].put_object(Bucket=bucket, Key="k", Body=b"%d" % number)
        if number in {2, 5}:
            (two, one)[number % 2].delete_object(Bucket=bucket, Key="k")
    for s3, mode, days in ((one, "COMPLIANCE", 0), (two, "GOVERNANCE", 1)):
        retention = {"Mode": mode, "RetainUntilDate": LATER + timedelta(days=days)}
        s3.put_object_retention(Bucket=bucket, **shared, Retention=retention)
        tag(s3, bucket, "k", mode, VersionId=shared["VersionId"])
    two.put_object_legal_hold(Bucket=bucket, **held, LegalHold={"Status": "ON"})
    tag(two, bucket, "removed", "changed")
    for version in (held, removed):
        one.delete_object(Bucket=bucket, **version)
    assert status(two, bucket, "k") == "PENDING"
    wait_until(lambda: report(link.a, bucket)["error"], "the cause")
    link.connect()
    for server in (link.a, link.b):
        wait_until(
            lambda s=server: not any(map(report(s, bucket).get, ("backlog", "failed"))), "delivery"
        )
    merged = with_attributes(one, bucket)
    assert merged == with_attributes(two, bucket)
    assert [found["Body"] for found in merged[1]] == [
        b"0",
        *(b"%d" % n for n in range(7, -1, -1)),
        b"0",
    ]
    oldest = merged[1][-1]
    assert (oldest["ObjectLockMode"], oldest["Tags"][0]["Value"]) == ("COMPLIANCE", "GOVERNANCE")


def test_filters_priorities_and_several_destinations(link):
    source, first, second = (new_bucket(s3) for s3 in (link.one, link.two, link.two))
    cold = {"Bucket": f"arn:aws:s3:::{first}", "StorageClass": "STANDARD_IA"}
    tagged = {"And": {"Prefix": "a", "Tags": [{"Key": "t", "Value": "1"}]}}
    rules = [
        rule(first, ID="a", Filter={"Prefix": "a"}, DeleteMarkerReplication=OFF),
        rule(first, ID="ab", Priority=2, Filter={"Prefix": "ab"}, Destination=cold),
        rule(f"peer/{second}", ID="t", Priority=3, Filter=tagged, DeleteMarkerReplication=OFF),
    ]
    link.one.put_object(Bucket=source, Key="a-old", Body=b"")
    replicate(link.one, source, "peer", *rules)
    assert (
        link.one.get_bucket_replication(Bucket=source)["ReplicationConfiguration"]["Rules"] == rules
    )
    for key in ("b", "a", "ab"):
        version = link.one.put_object(Bucket=source, Key=key, Body=b"")["VersionId"]
    wait_for_status(link.one, source, "ab", "COMPLETED")
    link.one.delete_object(Bucket=source, Key="ab", VersionId=version)
    link.one.delete_object(Bucket=source, Key="a")
    link.one.put_object(Bucket=source, Key="at", Body=b"", Tagging="t=1")
    wait_for_status(link.one, source, "at", "COMPLETED")
    listed = link.two.list_objects_v2(Bucket=first)["Contents"]
    assert [(o["Key"], o["StorageClass"]) for o in listed] == [
        ("a", "STANDARD"),
        ("ab", "STANDARD_IA"),
        ("at", "STANDARD"),
    ]
    assert [row[0] for row in history(link.two, second)["Versions"]] == ["at"]
    assert status(link.one, source, "b") is status(link.one, source, "a-old") is None


def test_scans_cover_existing_objects_a_gap_and_a_resync(link):
    one, two = link.one, link.two
    bucket = new_bucket(two)
    one.create_bucket(Bucket=bucket)
    one.put_object(Bucket=bucket, Key="null", Body=b"unversioned")
    one.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    replicate(one, bucket, "peer", rule(bucket, ExistingObjectReplication=ON), deletes=True)
    wait_for_status(one, bucket, "null", "COMPLETED")
    marker = one.delete_object(Bucket=bucket, Key="null")["VersionId"]
    wait_for_equal(link, bucket)
    link.connect(secret_key="rejected-secret-key")
    one.delete_object(Bucket=bucket, Key="null", VersionId=marker)
    for _ in range(4):
        one.delete_objects(
            Bucket=bucket, Delete={"Objects": [{"Key": f"k{n}"} for n in range(150)]}
        )
    wait_until(lambda: "secret key" in report(link.a, bucket)["error"], "the cause")
    link.a.kill()
    link.a.start()
    wait_until(lambda: report(link.a, bucket)["lost"], "the gap")
    assert report(link.a, bucket)["lost_deletes"] == 0
    link.connect()
    wait_until(lambda: not report(link.a, bucket)["is_scanning"], "the scan")
    wait_for_equal(link, bucket)
    two.delete_object(Bucket=bucket, Key="null", VersionId="null")
    admin(link.a, f"buckets/{bucket}/replication/resync", {"destination": "x/y"}, status=400)
    admin(link.a, f"buckets/{bucket}/replication/resync", {})
    wait_until(lambda: two.list_objects_v2(Bucket=bucket)["KeyCount"], "the resync")


def test_rejected_objects_are_listed_kept_and_retried(link):
    one, two = link.one, link.two
    bucket = new_bucket(one, ObjectLockEnabledForBucket=True)
    two.create_bucket(Bucket=bucket)
    replicate(one, bucket, "peer")
    expiry = {"Status": "Enabled", "Filter": {"Prefix": "x"}, "Expiration": {"Days": 1}}
    one.put_bucket_lifecycle_configuration(
        Bucket=bucket, LifecycleConfiguration={"Rules": [expiry]}
    )
    for number in range(30):
        body = b"x" * (MIB if number == 29 else 1)
        one.put_object(Bucket=bucket, Key=f"x{number}", Body=body, ObjectLockLegalHoldStatus="OFF")
    customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    one.put_object(Bucket=bucket, Key="customer", Body=b"x", **customer)
    one.put_object(Bucket=bucket, Key="x-accepted", Body=b"x")
    wait_until(lambda: "enable versioning" in report(link.a, bucket)["error"], "the cause")
    two.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    wait_until(
        lambda: not one.list_objects_v2(Bucket=bucket, Prefix="x-")["KeyCount"], "the expiry"
    )
    assert [o["Key"] for o in two.list_objects_v2(Bucket=bucket)["Contents"]] == ["x-accepted"]
    assert {status(one, bucket, f"x{number}") for number in range(30)} == {"FAILED"}
    assert status(one, bucket, "customer", **customer) == "FAILED"
    found = report(link.a, bucket)
    causes = {failure["key"]: failure["cause"] for failure in found["failures"]}
    assert found["failed"] == 31
    assert "SSE-C" in causes["customer"]
    assert "Lock" in causes["x29"]
    (due,) = admin(link.a, "lifecycle-preview", {"bucket": bucket, "prefix": "x1"})["results"]
    assert (due["action"], due["count"]) == ("awaits_replication", 11)
    two.put_object_lock_configuration(
        Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
    )
    wait_until(lambda: two.list_objects_v2(Bucket=bucket)["KeyCount"] == 31, "the retries")
    wait_until(lambda: not one.list_objects_v2(Bucket=bucket, Prefix="x")["KeyCount"], "the expiry")


def test_failed_deletions_are_kept_and_delay_nothing(link):
    one, two = link.one, link.two
    bucket = new_bucket(one, two, ObjectLockEnabledForBucket=True)
    replicate(one, bucket, "peer", deletes=True)
    versions = [
        {"Key": key, "VersionId": one.put_object(Bucket=bucket, Key=key)["VersionId"]}
        for key in map(str, range(30))
    ]
    wait_for_equal(link, bucket)
    denial = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:DeleteObjectVersion",
        "Resource": f"arn:aws:s3:::{bucket}/*",
    }
    two.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [denial]}))
    two.put_object_legal_hold(Bucket=bucket, **versions[0], LegalHold={"Status": "ON"})
    for version in versions:
        one.delete_object(Bucket=bucket, **version)
    one.put_object(Bucket=bucket, Key="later")
    wait_for_status(one, bucket, "later", "COMPLETED")
    found = report(link.a, bucket)
    assert (found["failed"], found["lost_deletes"], found["error"]) == (30, 0, "")
    two.delete_bucket_policy(Bucket=bucket)
    wait_until(
        lambda: [row[0] for row in history(two, bucket)["Versions"]] == ["0", "later"],
        "the retries",
    )


def test_a_paused_rule_keeps_writes_and_deletions(link):
    one, two = link.one, link.two
    bucket = new_bucket(one, two, ObjectLockEnabledForBucket=True)
    for s3 in (one, two):
        replicate(s3, bucket, "peer", deletes=True)
    two.put_object(
        Bucket=bucket, Key="held", Body=b"x", ObjectLockLegalHoldStatus="ON", Metadata={"a": "b"}
    )
    two.put_object(
        Bucket=bucket,
        Key="retained",
        Body=bytes(MIB),
        ObjectLockMode="GOVERNANCE",
        ObjectLockRetainUntilDate=LATER,
    )
    wait_for_equal(link, bucket)
    replicate(one, bucket, "peer", rule(bucket, Status="Disabled"), deletes=True)
    one.put_object_legal_hold(Bucket=bucket, Key="held", LegalHold={"Status": "OFF"})
    for key, version, *_ in history(one, bucket)["Versions"]:
        one.delete_object(Bucket=bucket, Key=key, VersionId=version, BypassGovernanceRetention=True)
    one.put_object(Bucket=bucket, Key="waiting")
    admin(link.b, f"buckets/{bucket}/replication/resync", {})
    wait_until(lambda: report(link.b, bucket)["failed"] == 2, "the rejections")
    assert "has deleted the version" in report(link.b, bucket)["failures"][0]["cause"]
    assert report(link.a, bucket)["is_paused"]
    assert status(one, bucket, "waiting") == "PENDING"
    replicate(one, bucket, "peer", deletes=True)
    wait_for_equal(link, bucket)
    assert [row[0] for row in history(two, bucket)["Versions"]] == ["waiting"]
    wait_until(lambda: not report(link.b, bucket)["failed"], "an empty list of failures")


def test_a_resync_keeps_simultaneous_rule_changes(link):
    bucket = new_bucket(link.one, link.two)
    replicate(link.one, bucket, "peer")
    with ThreadPoolExecutor(1) as pool:
        for name in map(str, range(15)):
            change = pool.submit(replicate, link.one, bucket, "peer", rule(bucket, ID=name))
            while not change.done():
                admin(link.a, f"buckets/{bucket}/replication/resync", {})
            change.result()
            saved = link.one.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]
            assert saved["Rules"][0]["ID"] == name


@contextmanager
def plain_s3(server, hidden):
    """Put a proxy before a server that makes it look like another S3 store. It drops the `hidden` response headers."""

    class Handler(BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            if "merge-versions" in self.path:
                return self.send_error(405)
            with closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name.lower() not in {"server", *hidden}:
                        self.send_header(name, value)
                self.end_headers()
                return self.wfile.write(response.read())

        do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward  # noqa: N815 - the base class's names

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.02,)).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_port}"
        finally:
            proxy.shutdown()


def test_plain_s3_gets_current_objects_and_no_plaintext(link):
    one, two = link.one, link.two
    bucket, hidden = (
        new_bucket(one, two, ObjectLockEnabledForBucket=True),
        {"x-amz-server-side-encryption"},
    )
    for body in (b"old", b"current"):
        one.put_object(Bucket=bucket, Key="k", Body=body)
    with plain_s3(link.b, hidden) as url:
        set_target(link.a, "plain", link.b, url=url)
        replicate(one, bucket, "plain", rule(bucket, ExistingObjectReplication=ON))
        keys = write_samples(one, bucket)
        wait_for_status(one, bucket, "sse", "FAILED")
        assert not two.list_objects_v2(Bucket=bucket, Prefix="sse")["KeyCount"]
        hidden.clear()
        tag(one, bucket, "k", "new")
        one.put_object_legal_hold(Bucket=bucket, Key="k", LegalHold={"Status": "ON"})
        for days in (1, 0):
            retention = {"Mode": "GOVERNANCE", "RetainUntilDate": LATER + timedelta(days=days)}
            one.put_object_retention(
                Bucket=bucket, Key="k", Retention=retention, BypassGovernanceRetention=True
            )
            wait_for_status(one, bucket, "k", "COMPLETED")
        one.delete_object(Bucket=bucket, Key="gone")
        admin(link.a, f"buckets/{bucket}/replication/resync", {})
        wait_until(
            lambda: not any(map(report(link.a, bucket).get, ("backlog", "failed", "is_scanning"))),
            "delivery",
        )
    one.delete_bucket_replication(Bucket=bucket)
    assert [len(rows) for rows in history(two, bucket).values()] == [len(keys) + 1, 1]
    kept = (
        "Body",
        "Tags",
        "Metadata",
        "ServerSideEncryption",
        "ObjectLockRetainUntilDate",
        "ObjectLockLegalHoldStatus",
    )
    for key in ["k", *keys]:
        ours, theirs = described(one, bucket, key), described(two, bucket, key)
        assert [*map(ours.get, kept)] == [*map(theirs.get, kept)]


@pytest.mark.system
def test_minio_gets_whole_histories_once(link, tmp_path):
    require("minio")
    one = link.one

    def view(s3, bucket):
        found = history(s3, bucket).values()
        return [
            [
                (key, name.replace("-", ""), last, at.replace(microsecond=0))
                for key, name, last, at, *_ in rows
            ]
            for rows in found
        ]

    def settle():
        fields = ("backlog", "is_scanning")
        wait_until(lambda: not any(map(report(link.a, bucket).get, fields)), "delivery")
        assert report(link.a, bucket)["failures"] == []
        for theirs, ours in zip(view(two, bucket), view(one, bucket), strict=True):
            assert theirs == ours

    with MinioServer(Path(program("minio")).parent, tmp_path) as minio:
        two = minio.client()
        bucket = new_bucket(one, two, ObjectLockEnabledForBucket=True)
        old = one.put_object(Bucket=bucket, Key="k", Body=b"old")["VersionId"]
        one.delete_object(Bucket=bucket, Key="k")
        set_target(link.a, "minio", minio)
        replicate(one, bucket, "minio", rule(bucket, ExistingObjectReplication=ON), deletes=True)
        one.put_object(Bucket=bucket, Key="k", Body=b"new")
        one.delete_object(Bucket=bucket, Key="gone")
        keys = write_samples(one, bucket, first="ü/a b+c")
        removed = one.delete_object(Bucket=bucket, Key="empty")["VersionId"]
        settle()
        one.delete_object(Bucket=bucket, Key="empty", VersionId=removed)
        tag(one, bucket, "k", "new")
        one.put_object_legal_hold(Bucket=bucket, Key="k", VersionId=old, LegalHold={"Status": "ON"})
        retention = {"Mode": "GOVERNANCE", "RetainUntilDate": LATER}
        one.put_object_retention(Bucket=bucket, Key="k", Retention=retention)
        settle()
        admin(link.a, f"buckets/{bucket}/replication/resync", {})
        settle()
        held = two.get_object_legal_hold(Bucket=bucket, Key="k", VersionId=str(uuid.UUID(old)))
        assert held["LegalHold"] == {"Status": "ON"}
        kept = ("Body", "Tags", "Metadata", "ServerSideEncryption", "ObjectLockRetainUntilDate")
        for key in ["k", *keys]:
            ours, theirs = described(one, bucket, key), described(two, bucket, key)
            assert [*map(ours.get, kept)] == [*map(theirs.get, kept)]


def test_a_configuration_needs_versioning_and_a_permitted_target(link):
    bucket = new_bucket(link.one)
    set_target(link.a, "private", link.b, buckets="other-*")
    for target in ("private", "unknown"):
        with pytest.raises(ClientError, match="no S3 target"):
            replicate(link.one, bucket, target)
    names = [
        target["name"]
        for target in admin(link.a, f"buckets/{bucket}/replication/targets")["targets"]
    ]
    assert ("peer" in names, "private" in names) == (True, False)
    link.one.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    with pytest.raises(ClientError, match="Versioning must be"):
        replicate(link.one, bucket, "peer")
    with pytest.raises(ClientError, match="ReplicationConfigurationNotFoundError"):
        link.one.get_bucket_replication(Bucket=bucket)
    assert admin(link.a, f"buckets/{bucket}/replication") == {"destinations": []}
