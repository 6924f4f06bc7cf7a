"""`advance_time` of the test kit, and the removal of buckets that hold locked versions."""

from __future__ import annotations

from datetime import timedelta
from urllib.request import ProxyHandler, Request, build_opener

import pytest
from botocore.exceptions import ClientError

from objstore.testing import S3Server

RULES = {"Rules": [{"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}]}


def ages(server, client, bucket):
    listed = client.list_objects_v2(Bucket=bucket).get("Contents", ())
    now = server.now() + timedelta(minutes=1)
    return {one["Key"]: (now - one["LastModified"]).days for one in listed}


def test_advances_add_up_and_survive_a_restart():
    with S3Server(buckets="box", syncs=False) as server:
        client = server.client()
        client.put_bucket_lifecycle_configuration(Bucket="box", LifecycleConfiguration=RULES)
        client.put_object(Bucket="box", Key="old")
        server.advance_time(days=20)
        client.put_object(Bucket="box", Key="new")
        server.put_object("box", "dated", last_modified=server.now() - timedelta(days=5))
        server.restart()
        assert ages(server, client, "box") == {"old": 20, "new": 0, "dated": 5}
        server.advance_time(days=10, hours=24)
        assert ages(server, client, "box") == {"new": 11, "dated": 16}
        with pytest.raises(ValueError, match="can only advance"):
            server.advance_time(days=-1)
        advanced = server.now()
        server.calm()
        assert advanced - server.now() > timedelta(days=30)
        client.put_object(Bucket="box", Key="large", Body=bytes(200_000))
        client.close()


@pytest.mark.parametrize(("days", "left"), [(59, (1, 1)), (70, (0, 0)), (36_500, (0, 0))])
def test_one_advance_includes_follow_up_actions(s3_server, s3_client, s3_bucket, days, left):
    box = {"Bucket": s3_bucket}
    rule = {**RULES["Rules"][0], "NoncurrentVersionExpiration": {"NoncurrentDays": 30}}
    s3_client.put_bucket_versioning(**box, VersioningConfiguration={"Status": "Enabled"})
    s3_client.put_object(**box, Key="k")
    s3_client.put_bucket_lifecycle_configuration(**box, LifecycleConfiguration={"Rules": [rule]})
    start = s3_server.now()
    s3_server.advance_time(days=days)
    assert (s3_server.now() - start).days == days
    listed = s3_client.list_object_versions(**box)
    markers = listed.get("DeleteMarkers", ())
    assert (len(listed.get("Versions", ())), len(markers)) == left
    assert all((marker["LastModified"] - start).days in {30, 31} for marker in markers)


def test_clients_keep_signing_with_the_real_time(s3_server, s3_client, s3_bucket):
    s3_server.advance_time(days=400)
    form = s3_client.generate_presigned_post(s3_bucket, "k")
    fields = "".join(
        f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in {**form["fields"], "file": "v"}.items()
    )
    browser = build_opener(ProxyHandler({}))
    upload = Request(
        form["url"],
        f"{fields}--b--\r\n".encode(),
        {"Content-Type": "multipart/form-data; boundary=b"},
    )
    browser.open(upload).close()
    url = s3_client.generate_presigned_url("get_object", {"Bucket": s3_bucket, "Key": "k"})
    with browser.open(url) as response:
        assert response.read() == b"v"
    sts = s3_server.client("sts")
    assert sts.get_caller_identity()["Account"]
    sts.close()


def test_retention_ends_and_locked_buckets_are_removed(s3_server, s3_client):
    with s3_server.bucket() as name:
        target = {"Bucket": name, "Key": "k"}
        s3_client.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
        s3_client.put_object_lock_configuration(
            Bucket=name, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}
        )

        def put(mode, until, **more):
            lock = {"ObjectLockMode": mode, "ObjectLockRetainUntilDate": until, **more}
            return s3_client.put_object(**target, **lock)["VersionId"]

        version = put("COMPLIANCE", s3_server.now() + timedelta(days=60))
        rule = {
            "Status": "Enabled",
            "Filter": {},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
        }
        s3_client.put_bucket_lifecycle_configuration(
            Bucket=name, LifecycleConfiguration={"Rules": [rule]}
        )
        held = put(
            "GOVERNANCE", s3_server.now() + timedelta(days=1), ObjectLockLegalHoldStatus="ON"
        )
        put("GOVERNANCE", s3_server.now() + timedelta(days=900), ObjectLockLegalHoldStatus="ON")
        put("COMPLIANCE", s3_server.now() + timedelta(days=900))

        def versions():
            return {
                one["VersionId"] for one in s3_client.list_object_versions(Bucket=name)["Versions"]
            }

        s3_server.advance_time(days=59)
        with pytest.raises(ClientError, match="AccessDenied"):
            s3_client.delete_object(**target, VersionId=version)
        s3_server.advance_time(days=2)
        assert versions() & {version, held} == {held}
        s3_client.put_object_legal_hold(**target, VersionId=held, LegalHold={"Status": "OFF"})
        s3_server.advance_time()
        assert held not in versions()
        assert len(versions()) == 2
    with pytest.raises(ClientError, match="404"):
        s3_client.head_bucket(Bucket=name)
