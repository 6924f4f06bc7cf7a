"""The test server's mode with AWS's rules for regions and archives."""

from __future__ import annotations

from datetime import timedelta

import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.testing import S3Server, ServerFailed


@pytest.fixture(scope="module")
def s3_server():
    with S3Server(aws_rules=True, syncs=False) as server:
        yield server


@pytest.fixture(autouse=True)
def _reset(s3_server):
    yield
    s3_server.calm()
    s3_server.reset()


def outcome(call, **arguments):
    try:
        response = call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    if "Body" in response:
        response["Body"].read()
    return response["ResponseMetadata"]["HTTPStatusCode"]


def restore(s3, where, tier="Standard", days=2):
    request = {"Days": days, "GlacierJobParameters": {"Tier": tier}}
    return outcome(s3.restore_object, RestoreRequest=request, **where)


@pytest.mark.parametrize(
    ("region", "constraint", "expected"),
    [
        ("us-east-1", "", 200),
        ("us-east-1", "eu-west-1", 200),
        ("eu-west-1", "EU", 200),
        ("us-east-1", "us-east-1", "InvalidLocationConstraint"),
        ("us-east-1", "eu-wset-1", "InvalidLocationConstraint"),
        ("us-east-1", "us-gov-west-1", "InvalidLocationConstraint"),
        ("eu-west-1", "", "IllegalLocationConstraintException"),
        ("eu-west-1", "eu-west-2", "IllegalLocationConstraintException"),
    ],
)
def test_location_constraints(s3_server, region, constraint, expected):
    s3 = s3_server.client(region_name=region)
    more = {"CreateBucketConfiguration": {"LocationConstraint": constraint}} if constraint else {}
    assert outcome(s3.create_bucket, Bucket="box", **more) == expected
    assert len(s3.list_buckets()["Buckets"]) == (expected == 200)


def test_a_bucket_responds_only_in_its_region(s3_server):
    s3 = s3_server.client(config=Config(signature_version="s3v4"))
    s3.create_bucket(Bucket="box", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    assert outcome(s3.create_bucket, Bucket="box") == "BucketAlreadyOwnedByYou"
    url = s3.generate_presigned_url("get_object", {"Bucket": "box", "Key": "k"})
    assert b"expecting" in s3_server.get(url.removeprefix(s3_server.endpoint_url))[1]
    form = s3.generate_presigned_post("box", "k")
    fields = form["fields"] | {"file": ("k", b"v")}
    assert b"expecting" in urllib3.request("POST", form["url"], fields=fields).data
    s3.put_object(Bucket="box", Key="k", Body=b"v")
    assert [seen.status for seen in s3_server.requests if seen.key] == [400, 301, 200]


def test_account_regional_buckets(s3_server, s3_client):
    account = s3_server.client("sts").get_caller_identity()["Account"]
    name, create = f"box-{account}-us-east-1-an", s3_client.create_bucket
    assert outcome(create, Bucket=name) == "MissingNamespaceHeader"
    for wrong in ("box", name.replace("east", "west"), name.replace(account, "1" * 12)):
        found = outcome(create, Bucket=wrong, BucketNamespace="account-regional")
        assert found == "InvalidNamespaceHeader"
    assert outcome(create, Bucket=name, BucketNamespace="account-regional") == 200


def test_a_restore_follows_the_clock(s3_server, s3_client, s3_bucket):
    s3, where = s3_client, {"Bucket": s3_bucket, "Key": "k"}
    s3.put_object(Body=b"v", StorageClass="GLACIER", **where)
    copy = {"Bucket": s3_bucket, "Key": "z", "CopySource": where}
    upload = s3.create_multipart_upload(Bucket=s3_bucket, Key="z")["UploadId"]

    def reads():
        part = outcome(s3.upload_part_copy, UploadId=upload, PartNumber=1, **copy)
        return {outcome(s3.get_object, **where), outcome(s3.copy_object, **copy), part}

    assert reads() == {"InvalidObjectState"}
    assert s3.head_object(**where)["StorageClass"] == "GLACIER"
    assert outcome(s3.restore_object, RestoreRequest={}, **where) == "MalformedXML"
    begun = [restore(s3, where, tier) for tier in ("Bulk", "Bulk", "Standard", "Fast")]
    assert begun == [202, "RestoreAlreadyInProgress", 202, "InvalidArgument"]
    s3_server.advance_time(hours=4)
    assert s3.head_object(**where)["Restore"] == 'ongoing-request="true"'
    assert reads() == {"InvalidObjectState"}
    s3_server.advance_time(hours=1)
    assert reads() == {200}
    before = s3_server.now()
    assert restore(s3, where, days=10) == 200
    listed = s3.list_objects_v2(Bucket=s3_bucket, OptionalObjectAttributes=["RestoreStatus"])
    expiry = listed["Contents"][0]["RestoreStatus"]["RestoreExpiryDate"]
    assert expiry - before >= timedelta(days=10)
    assert f"{expiry:%d %b %Y} 00:00:00 GMT" in s3.head_object(**where)["Restore"]
    s3_server.advance_time(days=11)
    assert reads() == {"InvalidObjectState"}
    assert "Restore" not in s3.head_object(**where)


def test_a_restore_belongs_to_one_version(s3_server, s3_client, s3_bucket):
    s3, where = s3_client, {"Bucket": s3_bucket, "Key": "k"}
    s3.put_bucket_versioning(Bucket=s3_bucket, VersioningConfiguration={"Status": "Enabled"})
    old, new = (
        where | {"VersionId": s3.put_object(StorageClass="DEEP_ARCHIVE", **where)["VersionId"]}
        for _ in range(2)
    )
    s3.delete_object(**where)
    assert restore(s3, old) == 202
    s3.put_object_tagging(Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}, **old)
    s3_server.advance_time(hours=12)
    assert [outcome(s3.get_object, **one) for one in (old, new)] == [200, "InvalidObjectState"]
    listed = s3.list_object_versions(Bucket=s3_bucket, OptionalObjectAttributes=["RestoreStatus"])
    assert ["RestoreStatus" in one for one in listed["Versions"]] == [False, True]


def test_restores_are_part_of_a_saved_state(s3_server, s3_client, s3_bucket):
    s3, where = s3_client, {"Bucket": s3_bucket, "Key": "k"}
    s3.put_object(StorageClass="GLACIER", **where)
    archived = s3_server.snapshot()
    restore(s3, where)
    s3_server.advance_time(hours=5)
    s3_server.snapshot()
    s3.put_object(StorageClass="GLACIER", **where)
    assert outcome(s3.get_object, **where) == "InvalidObjectState"
    s3_server.rollback()
    s3_server.restart()
    assert outcome(s3.get_object, **where) == 200
    s3_server.restore(archived)
    assert outcome(s3.get_object, **where) == "InvalidObjectState"


def test_workers_are_rejected():
    server = S3Server(aws_rules=True, arguments=["--workers", "2"])
    with pytest.raises(ServerFailed, match="is one process|with one process"), server:
        pass
