"""`snapshot()` and `rollback()`: whichever method the server uses, a test sees the same content afterwards."""

from __future__ import annotations

import os
import re
from contextlib import closing
from datetime import UTC, datetime

import pytest

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.corruptions import shard_files
from tests.kit.waiting import wait_until

LARGE = b"x" * 300_000
TAGS = {"TagSet": [{"Key": "by", "Value": "test"}]}


@pytest.fixture(scope="module")
def server():
    with S3Server(buckets=["plain", "versioned"], syncs=False) as server:
        yield server


@pytest.fixture(scope="module")
def s3(server):
    s3 = server.client()
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    for bucket in ("plain", "versioned"):
        s3.put_object(
            Bucket=bucket, Key="large", Body=LARGE, Tagging="by=seed", Metadata={"a": "b"}
        )
        server.put_object(bucket, "old", b"old", last_modified=datetime(2020, 1, 1, tzinfo=UTC))
    named = {"Bucket": "plain", "Key": "parts"}
    named["UploadId"] = s3.create_multipart_upload(**named)["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.upload_part(**named, PartNumber=1, Body=LARGE)["ETag"]}
    s3.complete_multipart_upload(**named, MultipartUpload={"Parts": [part]})
    server.snapshot()
    yield s3
    s3.close()


def content(server):
    """Return all that plain reads show of the buckets, including the dates."""
    with RawClient.of(server) as client:

        def get(path, *names):
            response = client.send(
                client.signed(RawCall("GET", path, tuple((one, "") for one in names)))
            )
            varying = dict.fromkeys(("date", "x-amz-request-id", "x-amz-id-2"))
            return response.status == 200 and (response.body, {**response.headers, **varying})

        found = {}
        for bucket in re.findall("<Name>(.*?)<", get("/")[0].decode()):
            found[bucket] = [get(f"/{bucket}", name) for name in ("versions", "uploads", "tagging")]
            for key in re.findall("<Key>(.*?)<", get(f"/{bucket}")[0].decode()):
                found[bucket, key] = get(f"/{bucket}/{key}"), get(f"/{bucket}/{key}", "tagging")
        return found


def catalog_file(server):
    """The open file loses its name when the server replaces its directories."""
    return (server.directories[0] / "catalog.sqlite").open("rb")


def write_objects(server, s3):
    s3.put_object(Bucket="plain", Key="parts", Body=LARGE[1:])
    s3.put_object(Bucket="plain", Key="new", Body=b"new")
    s3.copy_object(
        Bucket="plain", Key="large", CopySource="plain/large", MetadataDirective="REPLACE"
    )
    s3.delete_object(Bucket="plain", Key="missing")
    with server.bucket() as name:
        server.put_object(name, "k")


def delete_the_bucket(_server, s3):
    for key in ("large", "old", "parts"):
        s3.delete_object(Bucket="plain", Key=key)
    s3.delete_bucket(Bucket="plain")


def restart_and_delete_the_bucket(server, s3):
    server.kill()
    server.start()
    delete_the_bucket(server, s3)


OTHER_CHANGES = {
    "deleted bucket": delete_the_bucket,
    "restart": restart_and_delete_the_bucket,
    "new bucket": lambda _, s3: s3.create_bucket(Bucket="new"),
    "bucket tags": lambda _, s3: s3.put_bucket_tagging(Bucket="plain", Tagging=TAGS),
    "object tags": lambda _, s3: s3.put_object_tagging(Bucket="plain", Key="large", Tagging=TAGS),
    "open upload": lambda _, s3: s3.create_multipart_upload(Bucket="plain", Key="open"),
    "version": lambda _, s3: s3.delete_object(Bucket="versioned", Key="old"),
}


def test_written_keys_are_reset_without_replacing_the_store(server, s3):
    expected = content(server)
    with catalog_file(server) as catalog:
        for turn in range(3):
            write_objects(server, s3)
            if turn == 1:
                s3.rename_object(Bucket="plain", Key="moved", RenameSource="old")
            if turn == 2:
                s3.delete_objects(Bucket="plain", Delete={"Objects": [{"Key": "old"}]})
            server.rollback()
            assert content(server) == expected
        assert os.fstat(catalog.fileno()).st_nlink == 1, server.log_tail()
    # The shard files of the three large objects of the fixture remain.
    server.advance_time(hours=1)
    wait_until(lambda: len(shard_files(server.directories)) == 3, server.log_tail)
    server.calm()
    server.rollback()


@pytest.mark.parametrize("change", OTHER_CHANGES)
def test_every_other_change_is_reset_too(server, s3, change):
    expected = content(server)
    OTHER_CHANGES[change](server, s3)
    assert content(server) != expected
    server.rollback()
    assert content(server) == expected


def test_the_client_token_of_a_rename_can_be_used_again(server, s3):
    for _ in range(2):
        s3.rename_object(Bucket="plain", Key="moved", RenameSource="old", ClientToken="fixed")
        assert s3.get_object(Bucket="plain", Key="moved")["Body"].read() == b"old"
        server.rollback()


def test_a_test_sees_only_its_own_bucket_snapshots(server, s3):
    with RawClient.of(server) as client:
        listing = RawCall("GET", "/", headers=(("x-tigris-snapshot", "plain"),))
        assert b"<Buckets></Buckets>" in client.send(client.signed(listing)).body
        with server.bucket() as name:
            server.put_object(name, "k", LARGE)
            create = RawCall("PUT", f"/{name}", headers=(("x-tigris-snapshot", "true"),))
            assert client.send(client.signed(create)).status == 200
    assert [one["Name"] for one in s3.list_buckets()["Buckets"]] == ["plain", "versioned"]
    server.rollback()


def test_a_rollback_needs_a_snapshot():
    with closing(S3Server()) as server, pytest.raises(ValueError, match=r"call snapshot\(\) first"):
        server.rollback()
