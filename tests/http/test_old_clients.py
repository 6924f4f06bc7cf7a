"""What older S3 clients need: Signature Version 2 in the Authorization header, and display names."""

from __future__ import annotations

import base64
import hmac
import json
import urllib.error
import urllib.request
from email.utils import formatdate

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.testing import S3Server

V2 = Config(signature_version="s3")


@pytest.fixture(scope="module")
def store():
    with S3Server(arguments=["--signature-v2", "--enable-acls"]) as server:
        server.client().create_bucket(Bucket="old")
        yield server


def error_code(action, **parameters):
    with pytest.raises(ClientError) as refused:
        action(**parameters)
    return refused.value.response["Error"]["Code"]


def signed_get(store, resource, lines, headers, sent=None):
    """Sign the given date and x-amz-* lines by hand. Return the response's status and body."""
    text = f"GET\n\n\n{lines}\n{resource}".encode()
    signature = base64.b64encode(hmac.digest(store.secret_key.encode(), text, "sha1")).decode()
    headers = {"Authorization": f"AWS {store.access_key}:{signature}", **headers}
    request = urllib.request.Request(store.endpoint_url + (sent or resource), headers=headers)
    try:
        with urllib.request.urlopen(request) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_boto3_works_with_version_2(store):
    s3, key = store.client(config=V2), {"Bucket": "signed", "Key": "day=03/a b+ü"}
    s3.create_bucket(Bucket="signed")
    s3.put_object(**key, Body=b"data", ContentType="text/plain", Metadata={"b": "2", "a": "1"})
    assert s3.get_object(**key, ResponseContentType="a/b; c")["Body"].read() == b"data"
    assert s3.list_objects_v2(Bucket="signed", Prefix="day=")["KeyCount"] == 1
    assert s3.get_object_attributes(**key, ObjectAttributes=["ObjectSize"])["ObjectSize"] == 4
    assert "Status" not in s3.get_bucket_versioning(Bucket="signed")
    upload = {**key, "UploadId": s3.create_multipart_upload(**key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    deleted = s3.delete_objects(Bucket="signed", Delete={"Objects": [{"Key": key["Key"]}]})
    assert len(deleted["Deleted"]) == 1
    assert "signed" in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]


def test_version_2_is_off_by_default(server):
    assert error_code(server.client(config=V2).list_buckets) == "InvalidRequest"


def test_wrong_credentials_are_rejected(store):
    wrong = store.client(config=V2, aws_secret_access_key="wrong-secret")
    assert error_code(wrong.list_buckets) == "SignatureDoesNotMatch"
    unknown = store.client(config=V2, aws_access_key_id="unknown")
    assert error_code(unknown.list_buckets) == "InvalidAccessKeyId"
    assert "InvalidArgument" in signed_get(store, "/", "", {"Authorization": "AWS no-colon"})[1]


def test_the_date_is_signed_and_checked(store):
    now, old = formatdate(usegmt=True), formatdate(1_600_000_000, usegmt=True)
    assert signed_get(store, "/old/", now, {"Date": now})[0] == 200
    assert signed_get(store, "/", f"\nx-amz-date:{now}", {"Date": old, "x-amz-date": now})[0] == 200
    for lines, headers, code in [
        (old, {"Date": old}, "RequestTimeTooSkewed"),
        (old, {"Date": old, "x-amz-date": now}, "SignatureDoesNotMatch"),
        (f"\nx-amz-date:{old}", {"Date": now, "x-amz-date": old}, "RequestTimeTooSkewed"),
        ("", {}, "AccessDenied"),
    ]:
        assert f"<Code>{code}</Code>" in signed_get(store, "/old/", lines, headers)[1]
    assert signed_get(store, "/old?location", now, {"Date": now}, sent="/old?location=")[0] == 200
    assert signed_get(store, "/old/", now, {"Date": now}, sent="/old/?acl")[0] == 403


def test_a_policy_can_deny_version_2(store):
    s3 = store.client()
    s3.create_bucket(Bucket="strict")
    user = store.client("iam").create_user(UserName="legacy")["User"]
    key = store.client("iam").create_access_key(UserName="legacy")["AccessKey"]
    allow = {"Effect": "Allow", "Principal": {"AWS": user["Arn"]}, "Action": "s3:ListBucket"}
    allow["Resource"] = "arn:aws:s3:::strict"
    deny = allow | {"Effect": "Deny", "Condition": {"StringEquals": {"s3:signatureversion": "AWS"}}}
    s3.put_bucket_policy(Bucket="strict", Policy=json.dumps({"Statement": [allow, deny]}))
    keys = {
        "aws_access_key_id": key["AccessKeyId"],
        "aws_secret_access_key": key["SecretAccessKey"],
    }
    assert store.client(**keys).list_objects_v2(Bucket="strict")["KeyCount"] == 0
    assert (
        error_code(store.client(config=V2, **keys).list_objects_v2, Bucket="strict")
        == "AccessDenied"
    )


def test_owners_have_display_names(store):
    s3, key = store.client(), {"Bucket": "old", "Key": "named"}
    s3.put_object(**key, Body=b"")
    s3.create_multipart_upload(**key)
    acl, [upload] = s3.get_object_acl(**key), s3.list_multipart_uploads(Bucket="old")["Uploads"]
    owners = [
        s3.list_buckets()["Owner"],
        s3.list_objects(Bucket="old")["Contents"][0]["Owner"],
        s3.list_object_versions(Bucket="old")["Versions"][0]["Owner"],
        acl["Owner"],
        acl["Grants"][0]["Grantee"],
        upload["Owner"],
        upload["Initiator"],
    ]
    assert {owner["DisplayName"] for owner in owners} == {"root"}
    s3.put_object_acl(**key, AccessControlPolicy={"Owner": acl["Owner"], "Grants": acl["Grants"]})
    assert s3.get_object_acl(**key)["Grants"] == acl["Grants"]
