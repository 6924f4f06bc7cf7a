"""Imports from one bucket of a real server into another, and from directories."""

from __future__ import annotations

import asyncio
import base64
import gzip
import json
import os
import shutil
from datetime import UTC, datetime

import pytest

from objstore.importer import transfer
from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from tests.kit.clients.importing import bucket_state, put_parts

KEYS = ["/lead", "a//b", "a/./b", "a/../b", "a+b %2F?#", "é", "folder/", "new\nline"]
YEAR_2090, YEAR_2091 = (datetime(year, 1, 1, tzinfo=UTC) for year in (2090, 2091))


@pytest.fixture
def source(server, bucket):
    return f"{server.endpoint_url}/{bucket}"


def set_versioning(s3, bucket, status="Enabled"):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def set_tag(s3, bucket, key, value):
    s3.put_object_tagging(
        Bucket=bucket, Key=key, Tagging={"TagSet": [{"Key": "t", "Value": value}]}
    )


def bodies(s3, bucket):
    keys = [row["Key"] for row in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]
    return {key: s3.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}


def test_histories_arrive_once(s3, bucket, source, target, run_import, tmp_path, pattern):
    s3.put_object(Bucket=bucket, Key="history", Body=b"null version")
    set_versioning(s3, bucket)
    for number in range(6):  # These are listed with equal dates.
        s3.put_object(
            Bucket=bucket, Key="history", Body=b"%d" % number, Tagging=f"n={number}%20%2B"
        )
        s3.delete_object(Bucket=bucket, Key="history")
    for key in KEYS:
        s3.put_object(
            Bucket=bucket, Key=key, Body=b"", Metadata={"a": "b"}, CacheControl="no-cache"
        )
    s3.put_object(Bucket=bucket, Key="gzip", Body=gzip.compress(b"text"), ContentEncoding="gzip")
    s3.put_object(Bucket=bucket, Key="streamed", Body=pattern(3 << 20))
    s3.put_object(Bucket=bucket, Key="sse", Body=pattern(2 << 20), ServerSideEncryption="AES256")
    put_parts(s3, bucket, "parts", [pattern((5 << 20) + 7), b"end"], Tagging="a=b")

    assert "Would copy 25 versions" in run_import(source, "--dry-run").output
    assert target not in [row["Name"] for row in s3.list_buckets()["Buckets"]]
    assert not (tmp_path / "state").exists()
    first = run_import(source)
    assert (first.code, first.summary["versions_copied"]) == (0, 25), first.output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)
    assert s3.head_object(Bucket=target, Key="parts", PartNumber=2)["ContentLength"] == 3
    assert s3.head_object(Bucket=target, Key="sse")["ServerSideEncryption"] == "AES256"

    for _ in ("with the journal", "without it"):
        again = run_import(source)
        assert (again.code, again.summary["versions_copied"]) == (0, 0), again.output
        shutil.rmtree(tmp_path / "state")
    verified = run_import(source, "--verify", "--deep")
    assert (verified.code, verified.summary["verified"]) == (0, 25), verified.output


def test_changes_and_deletions_follow(s3, bucket, source, target, run_import):
    for key in ("replaced", "deleted", "tagged", "marked"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"old")
    assert run_import(source).code == 0
    s3.put_object(Bucket=bucket, Key="replaced", Body=b"new")
    s3.delete_object(Bucket=bucket, Key="deleted")
    set_tag(s3, bucket, "tagged", "new")
    set_versioning(s3, bucket, "Suspended")
    s3.delete_object(Bucket=bucket, Key="marked")
    assert set(run_import(source, "--verify").failures) == {
        "replaced",
        "deleted",
        "tagged",
        "marked",
    }
    assert "and delete 1" in run_import(source, "--dry-run").output
    assert run_import(source, "--no-delete").code == 0
    assert "deleted" in bodies(s3, target)
    outcome = run_import(source)
    assert outcome.summary["deleted"] == 1, outcome.output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)

    set_versioning(s3, bucket)
    old, _ = (
        s3.put_object(Bucket=bucket, Key="k", Body=body)["VersionId"] for body in (b"1", b"2")
    )
    assert run_import(source).code == 0
    s3.delete_object(Bucket=bucket, Key="k", VersionId=old)
    s3.delete_object(Bucket=bucket, Key="marked", VersionId="null")
    outcome = run_import(source)
    assert outcome.summary["deleted"] == 2, outcome.output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)


@pytest.mark.parametrize("is_versioned", [False, True])
def test_writes_at_the_destination_survive(s3, bucket, source, target, run_import, is_versioned):
    if is_versioned:
        set_versioning(s3, bucket)
    ids = {
        key: s3.put_object(Bucket=bucket, Key=key, Body=b"old").get("VersionId", "null")
        for key in ("both", "deleted", "tagged", "removed")
    }
    assert run_import(source).code == 0
    for key in ("both", "deleted", "own", "late"):
        s3.put_object(Bucket=target, Key=key, Body=b"client")
    s3.delete_object(Bucket=target, Key="removed", VersionId=ids["removed"])
    set_tag(s3, target, "tagged", "client")
    set_tag(s3, bucket, "tagged", "source")
    for key in ("both", "late"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"straggler")
    s3.delete_object(Bucket=bucket, Key="deleted", VersionId=ids["deleted"])

    outcome = run_import(source)
    assert (outcome.code, set(outcome.failures)) == (1, {"both", "late", "tagged", "removed"})
    kept = dict.fromkeys(("both", "deleted", "own", "late"), b"client") | {"tagged": b"old"}
    assert bodies(s3, target) == kept
    assert s3.get_object_tagging(Bucket=target, Key="tagged")["TagSet"][0]["Value"] == "client"

    assert run_import(source, "--overwrite").code == 0
    copied = bucket_state(s3, target)
    assert all(
        copied[name]["body"] == one["body"] for name, one in bucket_state(s3, bucket).items()
    )
    assert bodies(s3, target)["own"] == b"client"
    assert s3.get_object_tagging(Bucket=target, Key="tagged")["TagSet"][0]["Value"] == "source"


def test_locks_and_configurations(server, s3, target, run_import):
    bucket = f"locked-{target}"
    source = f"{server.endpoint_url}/{bucket}"
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    retention = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": YEAR_2091}
    s3.put_object(Bucket=bucket, Key="held", Body=b"1", ObjectLockLegalHoldStatus="ON", **retention)
    s3.put_object(Bucket=bucket, Key="free", Body=b"2")
    lock = {
        "ObjectLockEnabled": "Enabled",
        "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}},
    }
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    rules = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": rules})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    outcome = run_import(source)
    assert (outcome.code, outcome.summary["warnings"]) == (0, 0), outcome.output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)
    assert s3.get_object_lock_configuration(Bucket=target)["ObjectLockConfiguration"] == lock
    assert s3.get_bucket_cors(Bucket=target)["CORSRules"] == rules

    held = {"Bucket": bucket, "Key": "held"}
    s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
    shorter = {"Mode": "GOVERNANCE", "RetainUntilDate": YEAR_2090}
    s3.put_object_retention(**held, Retention=shorter, BypassGovernanceRetention=True)
    s3.delete_bucket_cors(Bucket=bucket)
    for name, value in ((bucket, "source"), (target, "client")):
        s3.put_bucket_tagging(Bucket=name, Tagging={"TagSet": [{"Key": "a", "Value": value}]})
    assert "retention or legal hold" in run_import(source, "--verify", "--deep").failures["held"]
    assert "keeps its own tagging" in run_import(source, "--deep").output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)
    assert s3.get_bucket_tagging(Bucket=target)["TagSet"][0]["Value"] == "client"
    with pytest.raises(s3.exceptions.ClientError, match="NoSuchCORS"):
        s3.get_bucket_cors(Bucket=target)


@pytest.mark.transports("https")
def test_customer_keys_are_listed(s3, bucket, source, target, run_import, tls_files):
    key = base64.b16encode(bytes(16))
    s3.put_object(Bucket=bucket, Key="secret", SSECustomerAlgorithm="AES256", SSECustomerKey=key)
    s3.put_object(Bucket=bucket, Key="plain", Body=b"1")
    assert "supply its CA" in run_import(source).output
    outcome = run_import(source, "--ca", tls_files.authority)
    assert "SSE-C" in outcome.failures["secret"]
    assert bodies(s3, target) == {"plain": b"1"}


@pytest.mark.transports("https")
def test_plain_http_to_a_destination_with_tls_is_explained(source, run_import, server, tls_files):
    plain = server.endpoint_url.replace("https://", "http://")
    outcome = run_import(source, "--ca-file", tls_files.authority, to=plain)
    assert (outcome.code, "requires TLS" in outcome.output) == (2, True)


def test_parts_are_verified_when_the_destination_encrypts(s3, bucket, source, target, run_import):
    s3.create_bucket(Bucket=target)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms"}}
    s3.put_bucket_encryption(Bucket=target, ServerSideEncryptionConfiguration={"Rules": [rule]})
    put_parts(s3, bucket, "parts", [b"one part"])
    s3.put_object(Bucket=bucket, Key="small", Body=b"1", ChecksumAlgorithm="SHA256")
    outcome = run_import(source)
    assert (outcome.code, outcome.summary["size_only"]) == (0, 0), outcome.output
    assert bucket_state(s3, target) == bucket_state(s3, bucket)
    assert "ChecksumSHA256" in s3.head_object(Bucket=target, Key="small", ChecksumMode="ENABLED")


def test_filters_limit_copies_and_deletions(s3, bucket, source, target, run_import):
    for key in ("a/1", "a/2", "b/1"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    run_import(source, "--include", f"{bucket}/*/1", "--bandwidth", "1MB/s")
    assert set(bodies(s3, target)) == {"a/1", "b/1"}
    s3.delete_object(Bucket=bucket, Key="b/1")
    assert run_import(source, "--include", f"{bucket}/a/*").code == 0
    assert run_import(f"{source}/a/").code == 0
    assert set(bodies(s3, target)) == {"a/1", "a/2", "b/1"}


def test_directory(server, s3, target, run_import, tmp_path, pattern, monkeypatch):
    monkeypatch.setattr(transfer, "_PART_BYTES", 5 << 20)
    root, to = tmp_path / "files", f"{server.endpoint_url}/{target}/in"
    (root / "sub").mkdir(parents=True)
    files = {"sub/page.html": b"<p>", "empty": b"", "2M": pattern(2 << 20), "6M": pattern(6 << 20)}
    for name, content in files.items():
        (root / name).write_bytes(content)
        os.utime(root / name, (1e9, 1e9))
    (root / "link").symlink_to(tmp_path)
    os.mkfifo(root / "pipe")
    (root / os.fsdecode(b"bad\xff")).touch()
    outcome = run_import(root, "--journal", root / "journal", to=to)
    assert (list(outcome.failures), outcome.summary["warnings"]) == (["in/bad\\xff"], 2)
    assert bodies(s3, target) == {f"in/{name}": content for name, content in files.items()}
    page = s3.head_object(Bucket=target, Key="in/sub/page.html")
    assert (page["ContentType"], page["LastModified"].timestamp()) == ("text/html", 1e9)

    for name in ("link", "pipe", os.fsdecode(b"bad\xff"), "journal"):
        (root / name).unlink()
    assert run_import(root, to=to).summary["versions_copied"] == 0
    (root / "sub/page.html").write_bytes(b"older")
    os.utime(root / "sub/page.html", (5e8, 5e8))
    (root / "empty").unlink()
    os.utime(root / "2M", (4e9, 4e9))
    assert run_import(root, to=to).summary["deleted"] == 1
    assert bodies(s3, target)["in/sub/page.html"] == b"older"
    assert run_import(root, "--verify", "--deep", to=to).code == 0

    shutil.rmtree(root)
    root.mkdir()  # as after an unmount
    assert run_import(root, to=to).code == 1
    assert len(bodies(s3, target)) == 3


def history(s3, bucket, key):
    """Return the bodies of a key's versions, oldest first."""
    rows = s3.list_object_versions(Bucket=bucket, Prefix=key)["Versions"]
    reads = (s3.get_object(Bucket=bucket, Key=key, VersionId=row["VersionId"]) for row in rows)
    return [read["Body"].read() for read in reads][::-1]


def test_files_build_a_history_in_a_versioned_bucket(s3, target, run_import, tmp_path):
    """Every state of the file has an earlier date than the one before."""
    s3.create_bucket(Bucket=target)
    set_versioning(s3, target)
    root = tmp_path / "files"
    root.mkdir()
    (root / "other").touch()
    for age, body in enumerate([b"1", b"2", None, b"1", b"3"]):
        (root / "k").unlink(missing_ok=True)
        if body:
            (root / "k").write_bytes(body)
            os.utime(root / "k", (1e9, 1e9 - age))
        assert run_import(root).code == 0
        assert bodies(s3, target).get("k") == body
        assert run_import(root, "--verify", "--deep").code == 0
    assert run_import(root).summary["versions_copied"] == 0
    assert history(s3, target, "k") == [b"1", b"2", b"1", b"3"]


def test_an_unversioned_bucket_builds_a_history(s3, bucket, source, target, run_import, tmp_path):
    s3.create_bucket(Bucket=target)
    set_versioning(s3, target)
    for body in (b"1", b"2"):
        for key in ("tagged", "both", "deleted"):
            s3.put_object(Bucket=bucket, Key=key, Body=body)
        assert run_import(source).code == 0
    shutil.rmtree(tmp_path / "state")
    assert run_import(source).summary["versions_copied"] == 0
    for key in ("both", "deleted"):
        s3.put_object(Bucket=target, Key=key, Body=b"client")
    s3.put_object(Bucket=bucket, Key="both", Body=b"3")
    s3.delete_object(Bucket=bucket, Key="deleted")
    set_tag(s3, bucket, "tagged", "new")
    assert set(run_import(source).failures) == {"both"}
    assert history(s3, target, "deleted") == [b"1", b"2", b"client"]
    assert bodies(s3, target) == {"tagged": b"2", "both": b"client", "deleted": b"client"}
    assert s3.get_object_tagging(Bucket=target, Key="tagged")["TagSet"][0]["Value"] == "new"

    set_versioning(s3, bucket)
    s3.put_object(Bucket=bucket, Key="tagged", Body=b"3")
    assert run_import(source, "--overwrite").code == 0
    assert history(s3, target, "tagged") == [b"1", b"2", b"3"]


@pytest.mark.parametrize("body", [b"first", b"later"])
def test_an_interrupted_copy_adds_one_version(s3, target, run_import, tmp_path, monkeypatch, body):
    copy, root = transfer.Transfer.copy, tmp_path / "files"

    async def lose_the_response(*arguments):
        await copy(*arguments)
        raise ValueError("interrupted")

    s3.create_bucket(Bucket=target)
    set_versioning(s3, target)
    root.mkdir()
    (root / "k").write_bytes(b"first")
    os.utime(root / "k", (1e9, 1e9))
    if body == b"later":
        run_import(root)
        (root / "k").write_bytes(body)
    with monkeypatch.context() as patch:
        patch.setattr(transfer.Transfer, "copy", lose_the_response)
        assert run_import(root).code == 1
    assert run_import(root).code == 0
    assert history(s3, target, "k") == sorted({b"first", body})


def test_unreadable_files_and_directories(s3, target, run_import, tmp_path, monkeypatch):
    root = tmp_path / "files"
    for name in ("closed/file", "locked", "gone", "good"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("1")
    run_import(root)
    (root / "gone").unlink()
    for name in ("locked", "good"):
        (root / name).write_text("22")

    def denying(function):  # Permissions do not restrict root.
        def call(path, *arguments, **more):
            if isinstance(path, bytes) and path.endswith((b"/closed", b"/locked")):
                raise PermissionError(13, "Permission denied")
            return function(path, *arguments, **more)

        return call

    monkeypatch.setattr(os, "scandir", denying(os.scandir))
    monkeypatch.setattr(os, "open", denying(os.open))
    outcome = run_import(root)
    assert "Permission denied" in outcome.failures["locked"]
    assert "nothing is deleted" in outcome.failures[""]
    assert bodies(s3, target) == {"closed/file": b"1", "locked": b"1", "gone": b"1", "good": b"22"}


def test_progress_is_published(server, s3, bucket, source, run_import):
    async def call(method, path):
        endpoint = S3Endpoint(server.endpoint_url, server.access_key, server.secret_key)
        async with S3Client(endpoint, SystemClock()) as client:
            return json.loads((await client.request(method, "_", f"api/v1/{path}".encode())).body)

    def reports():
        return [
            one for one in asyncio.run(call("GET", "imports"))["imports"] if one["source"] == source
        ]

    s3.put_object(Bucket=bucket, Key="k", Body=b"123")
    run_import(source)
    (report,) = reports()
    assert (report["state"], report["progress"]["bytes_copied"]) == ("finished", 3)
    asyncio.run(call("DELETE", f"imports/{report['id']}"))
    assert reports() == []


def test_bad_input_names_the_next_step(server, source, run_import, tmp_path, closed_address):
    garbage = tmp_path / "garbage"
    garbage.write_text("neither a database nor an archive")
    run_import(source, "--journal", tmp_path / "used")
    for outcome, code, text in [
        (run_import("minio:9000"), 2, "must be a directory, or a URL"),
        (run_import("s3://bucket"), 2, "must look like"),
        (run_import(source, to=source), 2, "are the same"),
        (run_import(server.endpoint_url), 2, "only if SOURCE names one"),
        (run_import(tmp_path, to=server.endpoint_url), 2, "name the bucket"),
        (run_import(source, "--bandwidth", "fast"), 2, "is not a size"),
        (run_import(source, "--verify", "--watch"), 2, "cannot be combined"),
        (run_import(source, "--iam", garbage), 2, "mc admin cluster iam export"),
        (run_import(source, "--journal", garbage), 2, "move the journal away"),
        (run_import(tmp_path, "--journal", tmp_path / "used"), 2, "another source"),
        (run_import(source, SOURCE_SECRET_KEY=""), 2, "set both"),
        (run_import(source, DESTINATION_SECRET_KEY="wrong"), 2, "check the secret key"),
        (run_import(source, SOURCE_SECRET_KEY="wrong"), 1, "check the secret key"),
        (run_import(f"{source}-missing"), 1, "NoSuchBucket"),
        (run_import(f"http://{closed_address}/bucket"), 1, "Connection refused"),
    ]:
        assert (outcome.code, text in outcome.output) == (code, True), outcome.output
