"""What scripts read from the commands for users, policies, buckets and accounts."""

from __future__ import annotations

import json

import boto3
import pytest
from botocore.exceptions import ClientError

DOCUMENT = {
    "Version": "2012-10-17",
    "Statement": [
        {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/50%+ü *"}
    ],
}


@pytest.fixture
def read(command):
    def run(line, code=0):
        result = command(f"{line} --json")
        assert result.return_value == code, result.output
        return json.loads(result.stdout)

    return run


def client_of(server, key, service="s3"):
    keys = {"aws_access_key_id": key["access_key"], "aws_secret_access_key": key["secret_key"]}
    return boto3.client(service, **{**server.client_arguments(), **keys})


def test_a_key_for_one_bucket_reaches_only_its_objects(read, http_server, name):
    for bucket in (name, f"{name}-other"):
        assert read(f"bucket add {bucket}") == {"ok": True}
    writer = client_of(http_server, read(f"user add {name} --bucket {name}"))
    reader = client_of(http_server, read(f"user add {name}-ro --bucket {name} --read-only"))
    writer.put_object(Bucket=name, Key="k", Body=b"text", ACL="bucket-owner-full-control")
    assert reader.get_object(Bucket=name, Key="k")["Body"].read() == b"text"
    assert reader.list_objects_v2(Bucket=name)["KeyCount"] == 1
    for denied in (
        lambda: reader.delete_object(Bucket=name, Key="k"),
        lambda: writer.delete_object(Bucket=name, Key="k", VersionId="null"),
        lambda: writer.put_object(Bucket=name, Key="k", ACL="public-read"),
        lambda: writer.delete_bucket_policy(Bucket=name),
        lambda: writer.put_object(Bucket=f"{name}-other", Key="k"),
    ):
        with pytest.raises(ClientError, match="AccessDenied"):
            denied()
    rows = [row for row in read("access denied")["requests"] if row["principal"].endswith(name)]
    assert ("s3:PutObject", f"arn:aws:s3:::{name}-other/k") in [
        (row["action"], row["resource"]) for row in rows
    ]
    assert read(f"access explain --user {name} --action s3:GetObject {name}/k")["is_allowed"]
    assert not read(f"access explain --user {name}-ro --action s3:PutObject {name}/k", code=1)[
        "is_allowed"
    ]
    assert (
        "s3:PutObject" in read(f"policy show bucket-access --user {name}")["Statement"][0]["Action"]
    )
    read(f"policy remove bucket-access --user {name}")
    with pytest.raises(ClientError, match="AccessDenied"):
        writer.get_object(Bucket=name, Key="k")


@pytest.mark.parametrize(
    "options", ["--bucket *", "--bucket a/b", "--bucket ${aws:username}", "--read-only"]
)
def test_a_user_with_invalid_options_is_not_created(command, read, name, options):
    assert command(f"user add {name} {options}").return_value != 0
    assert name not in [user["name"] for user in read("user list")["users"]]


def test_a_policy_is_removed_with_its_versions_only_when_detached(
    command, read, http_server, tmp_path, name
):
    (tmp_path / "policy.json").write_text(
        json.dumps(DOCUMENT, ensure_ascii=False), encoding="utf-8"
    )
    read(f"policy add {name} policy.json")
    (arn,) = [one["arn"] for one in read("policy list")["policies"] if one["name"] == name]
    iam = boto3.client("iam", **http_server.client_arguments())
    iam.create_policy_version(
        PolicyArn=arn, PolicyDocument=json.dumps(read("policy show readonly"))
    )
    assert read(f"policy show {name}") == DOCUMENT
    key = read(f"user add {name}")
    assert [one["access_key"] for one in read(f"key list {name}")["keys"]] == [key["access_key"]]
    read(f"policy attach {name} --user {name}")
    assert [user["policies"] for user in read("user list")["users"] if user["name"] == name] == [
        [arn]
    ]
    failed = command(f"policy remove {name} --json")
    assert (failed.return_value, failed.stdout) == (1, "")
    assert len(iam.list_policy_versions(PolicyArn=arn)["Versions"]) == 2
    read(f"policy detach {name} --user {name}")
    read(f"policy remove {name}")
    assert arn not in [one["arn"] for one in read("policy list")["policies"]]
    assert "built-in" in command("policy remove readonly").stderr


def test_quotas_are_numbers(read, http_server, name):
    read(f"bucket add {name}")
    assert {"name": name} in read("bucket list")["buckets"]
    boto3.client("s3", **http_server.client_arguments()).put_object(
        Bucket=name, Key="k", Body=b"12345"
    )
    quota = read(f"bucket quota {name} --bytes 64K")
    assert (quota["bytes_max"], quota["objects_max"], quota["used_bytes"]) == (65_536, None, 5)
    key = read(f"account add {name}")
    assert [
        one["access_keys"] for one in read("account list")["accounts"] if one["name"] == name
    ] == [[key["access_key"]]]
    assert read(f"account quota {name} --objects 0")["objects_max"] == 0


@pytest.mark.parametrize("text", ["7", "1M", "0.5s"])
def test_an_ambiguous_window_does_not_shorten_it(command, read, name, text):
    read(f"bucket add {name}")
    assert read(f"pitr window {name} 1w1.5h")["seconds"] == 7 * 86_400 + 5400
    assert command(f"pitr window {name} {text}").return_value is None
    assert read(f"pitr window {name}")["seconds"] == 7 * 86_400 + 5400
