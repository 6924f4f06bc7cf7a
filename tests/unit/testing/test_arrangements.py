"""What a test can ask of its server beside S3, as its user sees it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError, ConnectionClosedError, ResponseStreamingError

from objstore.model.errors import SlowDown
from objstore.testing.arrangements import SeenRequest
from objstore.testing.raw_client import RawCall, RawClient, shifted

ONCE = Config(retries={"total_max_attempts": 1})


@pytest.fixture
def impatient(s3_server):
    """A client that does not try again."""
    client = s3_server.client(config=ONCE)
    yield client
    client.close()


def test_content_comes_back(s3_server, s3_client):
    """Tests that change what took long to prepare get it back instead of preparing it again."""
    s3_server.reset()
    s3_client.create_bucket(Bucket="kept")
    s3_client.put_object(Bucket="kept", Key="large", Body=b"x" * 300_000)
    snapshot = s3_server.snapshot()
    s3_client.delete_object(Bucket="kept", Key="large")
    s3_client.create_bucket(Bucket="more")
    s3_server.restore(snapshot)
    assert [bucket["Name"] for bucket in s3_client.list_buckets()["Buckets"]] == ["kept"]
    for _ in range(2):
        assert s3_client.get_object(Bucket="kept", Key="large")["ContentLength"] == 300_000
        s3_server.reset()
        assert s3_client.list_buckets()["Buckets"] == []
        s3_server.restore(snapshot)
    s3_server.reset()
    with pytest.raises(ValueError, match="no snapshot 99"):
        s3_server.restore(99)


def test_people_go_with_a_reset(s3_server):
    """The next test may want users of the same name; one that reads them all has no others."""
    iam = s3_server.client("iam")
    for _ in range(2):
        iam.create_user(UserName="ann")
        s3_server.reset()
    assert iam.list_users()["Users"] == []
    iam.close()


def test_failures_come_as_arranged(s3_server, s3_client, s3_bucket, impatient):
    """How code takes a busy server is seen only where one is busy; a client that tries again gets through."""
    s3_server.fail("PutObject", SlowDown, times=1)
    with pytest.raises(ClientError, match="SlowDown"):
        impatient.put_object(Bucket=s3_bucket, Key="a", Body=b"1")
    s3_server.fail("GetObject", "NoSuchKey", key="a")
    for key in "ab":
        impatient.put_object(Bucket=s3_bucket, Key=key, Body=b"1")
    assert impatient.get_object(Bucket=s3_bucket, Key="b")["ContentLength"] == 1
    with pytest.raises(impatient.exceptions.NoSuchKey):
        impatient.get_object(Bucket=s3_bucket, Key="a")
    assert [seen for seen in s3_server.requests if seen.key == "a"] == [
        SeenRequest("PutObject", s3_bucket, "a", 503),
        SeenRequest("PutObject", s3_bucket, "a", 200),
        SeenRequest("GetObject", s3_bucket, "a", 404),
    ]


def test_nothing_arranged_reaches_the_next_test(s3_server, s3_client):
    """One server serves the whole session."""
    assert s3_server.requests == []


def test_every_request_of_a_connection_is_seen(s3_server, s3_bucket):
    keys = [f"/{s3_bucket}/{number}" for number in range(8)]
    with RawClient.of(s3_server) as client:
        for method in ("PUT", "GET"):
            for key in keys:
                assert client.send(client.signed(RawCall(method, key))).status == 200
    seen = [request.key for request in s3_server.requests if request.operation == "GetObject"]
    assert seen == [f"{number}" for number in range(8)]


def test_connections_end_as_arranged(s3_server, s3_bucket, impatient):
    """Half a download must not pass for a whole one, and an answer that never comes must not hang the caller."""
    impatient.put_object(Bucket=s3_bucket, Key="k", Body=b"x" * 9_000)
    s3_server.cut("GetObject", after_bytes=1_000, times=1)
    with pytest.raises(ResponseStreamingError, match="1000 bytes read"):
        impatient.get_object(Bucket=s3_bucket, Key="k")["Body"].read()
    s3_server.cut("DeleteObject")
    with pytest.raises(ConnectionClosedError):
        impatient.delete_object(Bucket=s3_bucket, Key="k")
    s3_server.delay("HeadObject", 0.01)
    assert impatient.head_object(Bucket=s3_bucket, Key="k")["ContentLength"] == 9_000
    s3_server.calm()
    impatient.delete_object(Bucket=s3_bucket, Key="k")


def test_time_is_that_of_the_test(s3_server, s3_bucket, s3_client):
    """Links that expire and objects that grow old are tested without waiting."""
    then = datetime(2020, 1, 2, 3, 4, 5, tzinfo=UTC)
    s3_server.put_object(s3_bucket, "old", b"x" * 300_000, last_modified=then)
    s3_server.put_object(s3_bucket, "new")
    listed = s3_client.list_objects_v2(Bucket=s3_bucket)["Contents"]
    ages = {found["Key"]: shifted(0) - found["LastModified"] for found in listed}
    assert ages["new"] < timedelta(hours=1) < ages["old"]
    assert s3_client.head_object(Bucket=s3_bucket, Key="old")["LastModified"] == then
    with RawClient.of(s3_server) as client:
        link = client.presigned(RawCall("GET", f"/{s3_bucket}/new"), expires_s=60)
        assert client.send(link).status == 200
        s3_server.set_time(shifted(300))
        assert client.send(link).code == "AccessDenied"
        s3_server.follow_time()
        frozen = client.signed(RawCall("PUT", f"/{s3_bucket}/frozen"), at=then)
        assert client.send(frozen).status == 200
        s3_server.set_time(None)
        assert client.send(frozen).code == "RequestTimeTooSkewed"
    assert s3_client.head_object(Bucket=s3_bucket, Key="frozen")["LastModified"] == then


def test_a_write_is_stored_and_its_response_is_lost(s3_server, s3_bucket, impatient):
    s3_server.lose_response("PutObject", key="a")
    s3_server.cut("PutObject", after_bytes=1, key="b")
    s3_server.lose_response("CopyObject")
    for key in "ab":
        with pytest.raises(ConnectionClosedError):
            impatient.put_object(Bucket=s3_bucket, Key=key, Body=b"v")
    assert s3_server.unused_faults == [("CopyObject", None, None)]
    with pytest.raises(ConnectionClosedError):
        impatient.copy_object(Bucket=s3_bucket, Key="c", CopySource=f"{s3_bucket}/a")
    assert [seen.status for seen in s3_server.requests] == [0, 0, 0]
    assert impatient.list_objects_v2(Bucket=s3_bucket)["KeyCount"] == 3


@pytest.mark.parametrize("size", [1, 100, 3_000_000])
def test_a_cut_at_or_beyond_the_end_still_truncates(s3_server, s3_bucket, impatient, size):
    s3_server.put_object(s3_bucket, "k", b"x" * size)
    for after_bytes in (size, size + 1):
        s3_server.cut("GetObject", after_bytes=after_bytes, times=1)
    for _ in range(2):
        with pytest.raises(ResponseStreamingError):
            impatient.get_object(Bucket=s3_bucket, Key="k")["Body"].read()


def test_one_key_of_a_batch_deletion_fails(s3_server, s3_bucket, impatient):
    for key in "ab":
        s3_server.put_object(s3_bucket, key)
    s3_server.fail("DeleteObjects", "AccessDenied", key="a")
    keys = {"Objects": [{"Key": "a"}, {"Key": "b"}]}
    (error,) = impatient.delete_objects(Bucket=s3_bucket, Delete=keys)["Errors"]
    assert (error["Key"], error["Code"]) == ("a", "AccessDenied")
    assert [one["Key"] for one in impatient.list_objects_v2(Bucket=s3_bucket)["Contents"]] == ["a"]


def test_a_request_for_another_service_gets_advice(s3_server):
    with pytest.raises(ClientError, match="does not serve sqs"):
        s3_server.client("sqs").list_queues()
