"""The import of a MinIO IAM export."""

from __future__ import annotations

import copy
import json
import re
import shutil
import zipfile
from contextlib import suppress

import pytest
from botocore.config import Config


@pytest.fixture
def server(iam_server):
    with iam_server() as running:
        yield running


def policy(effect, action, **more):
    statement = {"Effect": effect, "Action": [action], "Resource": ["arn:aws:s3:::*"], **more}
    return {"Version": "2012-10-17", "Statement": [statement]}


EXPORT = {
    "policies": {
        "readwrite": policy("Allow", "s3:*"),
        "no-create": policy("Deny", "s3:CreateBucket"),
        "oidc-only": policy(
            "Deny", "s3:*", Condition={"StringEquals": {"svc:DurationSeconds": ["x"]}}
        ),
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
    "group_mappings": {"limited": {"policy": "no-create"}, "broken": {"policy": "oidc-only"}},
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


def write_export(path, documents):
    with zipfile.ZipFile(path, "w") as archive:
        for name, document in documents.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(document))


def test_keys_keep_their_permissions_and_never_gain_any(server, run_import, tmp_path):
    export, empty = tmp_path / "iam.zip", tmp_path / "empty"
    empty.mkdir()
    write_export(export, EXPORT)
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


def test_the_summary_counts_in_the_singular(run_import, tmp_path):
    export, empty = tmp_path / "iam.zip", tmp_path / "empty"
    empty.mkdir()
    write_export(export, {"users": {"alone": {"secretKey": "alone-secret"}}})
    output = run_import(str(empty), "--iam", str(export)).output
    assert "MinIO has 0 policies, 1 user, 0 groups and 0 service accounts." in output


def test_a_later_export_takes_access_away(server, run_import, tmp_path):
    users = (
        "stays",
        "deleted",
        "leaves",
        "detached",
        "disabled",
        "rekeyed",
        "restricted",
        "locked",
    )
    first = {
        "policies": {name: policy("Allow", "s3:*") for name in ("all", "changed", "unused")},
        "users": {name: {"secretKey": "first-secret"} for name in users},
        "groups": {"staff": {"members": ["leaves", "locked"]}},
        "group_mappings": {"staff": {"policy": "all"}},
        "user_mappings": {name: {"policy": "all"} for name in users if name != "leaves"},
        "svcaccts": {
            name: {"parent": "stays", "secretKey": "first-secret"} for name in ("gone", "emptied")
        },
    }
    first["user_mappings"]["restricted"] = {"policy": "changed"}
    second = copy.deepcopy(first) | {"groups": {}, "group_mappings": {}}
    del second["users"]["deleted"], second["svcaccts"]["gone"], second["policies"]["unused"]
    del second["user_mappings"]["detached"]
    second["users"]["disabled"]["status"] = "disabled"
    second["users"]["rekeyed"]["secretKey"] = "second-secret"
    second["policies"]["changed"] = EXPORT["policies"]["oidc-only"]
    second["svcaccts"]["emptied"]["sessionPolicy"] = {"Version": "2012-10-17", "Statement": []}
    clients = {
        name: server.client(aws_access_key_id=name, aws_secret_access_key="first-secret")
        for name in (*users, *first["svcaccts"])
    }
    (tmp_path / "empty").mkdir()

    def run(documents, *options):
        write_export(tmp_path / "iam.zip", documents)
        return run_import(tmp_path / "empty", "--iam", tmp_path / "iam.zip", *options)

    def with_access():
        for name, s3 in clients.items():
            with suppress(s3.exceptions.ClientError):
                s3.list_buckets()
                yield name

    assert run(first).code == 0
    assert "Would remove the user deleted" in run(second, "--dry-run").output
    without_journal = run(second, "--journal", tmp_path / "another").output
    for name in clients.keys() - {"stays"}:
        assert re.search(f"failure: (user|service account) {name}:", without_journal)
    assert set(with_access()) == set(clients)

    iam = server.client("iam", config=Config(parameter_validation=False))
    iam.update_access_key(UserName="locked", AccessKeyId="locked", Status="Inactive")
    iam.create_user(UserName="local")
    assert "failure: user deleted: MinIO no longer" in run(second, "--no-delete").output
    assert set(with_access()) == {"stays", "deleted", "gone"}
    second["policies"]["changed"] = first["policies"]["changed"]
    assert run(second).code == 0
    assert set(with_access()) == {"stays", "restricted"}
    assert iam.list_groups()["Groups"] == []
    assert len(iam.list_policies(Scope="Local")["Policies"]) == 2
    assert iam.get_user(UserName="local")
