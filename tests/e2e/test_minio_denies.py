"""With MinIO's dialect, a Deny covers what it covers on MinIO, whichever API saved it. Without it, AWS's rules apply."""

from __future__ import annotations

import asyncio
import json

import pytest
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.testing import S3Server
from tests.kit.clients.minio_admin import allow, deny, policy

EVERYTHING = allow("*", Resource="*")


@pytest.fixture(scope="module", params=[False, True], ids=["aws", "minio"])
def is_minio(request):
    return request.param


@pytest.fixture(scope="module")
def store(is_minio):
    with S3Server(arguments=("--minio-dialect",) * is_minio) as server:
        yield server


def is_denied(call, **parameters):
    try:
        return bool(call(**parameters).get("Errors"))
    except ClientError as error:
        return error.response["Error"]["Code"] == "AccessDenied"


def limited(store, kind, name, denial, service="s3"):
    """Return a client that may do everything, except what one kind of policy denies."""
    iam, text = store.client("iam"), json.dumps(policy(EVERYTHING, denial))
    if kind in {"bucket", "anonymous"}:
        statements = (allow("s3:*", Resource=denial["Resource"]), denial)
        text = json.dumps(policy(*(one | {"Principal": "*"} for one in statements)))
        store.client().delete_public_access_block(Bucket=name)
        store.client().put_bucket_policy(Bucket=name, Policy=text)
        assert store.client().get_bucket_policy(Bucket=name)["Policy"] == text
        return (
            store.client()
            if kind == "bucket"
            else store.client(config=Config(signature_version=UNSIGNED))
        )
    arn = iam.create_policy(PolicyName=name, PolicyDocument=text)["Policy"]["Arn"]
    if kind == "user":
        iam.create_user(UserName=name)
        iam.attach_user_policy(UserName=name, PolicyArn=arn)
        keys = iam.create_access_key(UserName=name)["AccessKey"]
    else:
        limit = {"Policy": text} if kind == "session" else {"PolicyArns": [{"arn": arn}]}
        keys = store.client("sts").assume_role(
            RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName=name, **limit
        )["Credentials"]
    return store.client(
        service,
        aws_access_key_id=keys["AccessKeyId"],
        aws_secret_access_key=keys["SecretAccessKey"],
        aws_session_token=keys.get("SessionToken"),
    )


@pytest.mark.parametrize("kind", ["session", "managed", "user", "bucket", "anonymous"])
def test_a_deny_covers_versions(store, is_minio, kind):
    store.client().create_bucket(Bucket=kind)
    for key in ("k", "other"):
        store.client().put_object(Bucket=kind, Key=key)
    s3 = limited(
        store,
        kind,
        kind,
        deny("s3:DeleteObject", "s3:GetObject", Resource=f"arn:aws:s3:::{kind}/*"),
    )
    version = {"Key": "k", "VersionId": "null"}
    assert not is_denied(s3.put_object, Bucket=kind, Key="new")
    assert is_denied(s3.get_object, Bucket=kind, **version) == is_minio
    assert (
        is_denied(s3.copy_object, Bucket=kind, Key="copy", CopySource={"Bucket": kind, **version})
        == is_minio
    )
    assert is_denied(s3.delete_object, Bucket=kind, **version) == is_minio
    assert (
        is_denied(s3.delete_objects, Bucket=kind, Delete={"Objects": [version | {"Key": "other"}]})
        == is_minio
    )


@pytest.mark.parametrize("kind", ["session", "user"])
def test_a_deny_of_all_objects_covers_the_bucket(store, is_minio, kind):
    store.client().create_bucket(Bucket=(name := f"whole-{kind}"))
    s3 = limited(store, kind, name, deny("s3:*", Resource=f"arn:aws:s3:::{name}/*"))
    assert is_denied(s3.list_objects_v2, Bucket=name) == is_minio


@pytest.mark.parametrize("kind", ["session", "user"])
@pytest.mark.parametrize("verb", ["Get", "Put"])
def test_a_deny_of_a_bucket_policy_action_covers_object_acls(store, is_minio, kind, verb):
    store.client().create_bucket(Bucket=(name := f"acl-{kind}-{verb.lower()}"))
    untagged = {"Null": {"s3:ExistingObjectTag/open": "true"}}
    denial = deny(
        f"s3:{verb}BucketPolicy",
        "s3:GetObject",
        Resource=f"arn:aws:s3:::{name}*",
        Condition=untagged,
    )
    s3, key, acl = (
        limited(store, kind, name, denial),
        {"Bucket": name, "Key": "k"},
        "bucket-owner-full-control",
    )
    s3.put_object(**key, ACL=acl)
    assert is_denied(s3.get_object_acl, **key) == (is_minio and verb == "Get")
    assert is_denied(s3.put_object_acl, **key, ACL=acl) == (is_minio and verb == "Put")


def test_a_deny_of_an_admin_action_covers_the_iam_api(store, is_minio):
    iam = limited(store, "user", "operator", deny("admin:CreateUser"), "iam")
    assert is_denied(iam.create_user, UserName="new") == is_minio
    assert not is_denied(iam.list_users)


def test_a_disabled_group_denies_everything_to_its_members(store, is_minio):
    s3, iam = limited(store, "user", "member", deny("admin:CreateUser")), store.client("iam")
    iam.create_group(GroupName="team")
    iam.add_user_to_group(GroupName="team", UserName="member")

    async def set_status(status):
        endpoint = S3Endpoint(store.endpoint_url, store.access_key, store.secret_key)
        async with S3Client(endpoint, SystemClock()) as client:
            query = {"group": "team", "status": status}
            await client.request("PUT", "minio", b"admin/v3/set-group-status", query=query)

    for status, expected in (("disabled", is_minio), ("enabled", False)):
        asyncio.run(set_status(status))
        assert is_denied(s3.create_bucket, Bucket=status) == expected
