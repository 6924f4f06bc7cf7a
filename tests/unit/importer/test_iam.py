"""The import of a MinIO IAM export."""

from __future__ import annotations

import json
import shutil
import zipfile

import pytest
from botocore.config import Config

from objstore.testing import S3Server


@pytest.fixture
def server():
    with S3Server() as running:
        yield running


def policy(effect, action, **more):
    statement = {"Effect": effect, "Action": [action], "Resource": ["arn:aws:s3:::*"], **more}
    return {"Version": "2012-10-17", "Statement": [statement]}


EXPORT = {
    "policies": {
        "readwrite": policy("Allow", "s3:*"),
        "no-create": policy("Deny", "s3:CreateBucket"),
        "ldap-only": policy("Deny", "s3:*", Condition={"StringEquals": {"ldap:user": ["x"]}}),
    },
    "users": {
        **{name: {"secretKey": f"{name}-secret"} for name in ("alice", "bob", "carol", "taken")},
        "off": {"secretKey": "off-secret", "status": "disabled"},
    },
    "groups": {"limited": {"members": ["bob"]}, "broken": {"members": ["carol"]}},
    "user_mappings": {
        name: {"policy": "readwrite,deleted"}
        for name in ("alice", "bob", "carol", "taken", "off", "cn=x")
    },
    "group_mappings": {"limited": {"policy": "no-create"}, "broken": {"policy": "ldap-only"}},
    "svcaccts": {
        "robot": {
            "parent": "alice",
            "secretKey": "robot-secret",
            "expiration": "1970-01-01T00:00:00Z",
        },
        "lister": {
            "parent": "alice",
            "secretKey": "lister-secret",
            "sessionPolicy": policy("Allow", "s3:ListAllMyBuckets"),
        },
        "orphan": {"parent": "cn=x", "secretKey": "orphan-secret"},
    },
}


def test_keys_keep_their_permissions_and_never_gain_any(server, run_import, tmp_path):
    export, empty = tmp_path / "iam.zip", tmp_path / "empty"
    empty.mkdir()
    with zipfile.ZipFile(export, "w") as archive:
        for name, document in EXPORT.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(document))
    server.client("iam").create_user(UserName="taken")

    def result(name):
        s3 = server.client(aws_access_key_id=name, aws_secret_access_key=f"{name}-secret")
        try:
            s3.list_buckets()
            s3.create_bucket(Bucket=f"of-{name}")
        except s3.exceptions.ClientError as error:
            return "lists" if error.operation_name == "CreateBucket" else "rejected"
        return "writes"

    assert "5 users" in run_import(empty, "--iam", export, "--dry-run").output
    assert result("alice") == "rejected"
    for _ in ("first run", "lost journal"):
        outcome = run_import(empty, "--iam", export)
        assert outcome.summary["failed"] == 5, outcome.output
        assert "user carol: it is skipped because the group broken" in outcome.output
        shutil.rmtree(tmp_path / "state")
    expected = {"alice": "writes", "robot": "writes", "bob": "lists", "lister": "lists"}
    expected |= dict.fromkeys(("carol", "off", "taken", "orphan"), "rejected")
    assert {name: result(name) for name in expected} == expected

    run_import(empty, "--iam", export, "--overwrite")
    lenient = Config(parameter_validation=False)
    iam = server.client("iam", config=lenient)
    iam.update_access_key(UserName="bob", AccessKeyId="bob", Status="Inactive")
    run_import(empty, "--iam", export)
    assert result("bob") == "rejected"
