"""Names and long listings on the command line."""

from __future__ import annotations

import json

import pytest

from objstore.cli.admin.client import AdminClient
from objstore.cli.admin.policies import resolve
from objstore.cli.errors import RequestError

BUILT_IN = "arn:aws:iam::aws:policy/"
OWN = "arn:aws:iam::123456789012:policy/"


@pytest.fixture
def iam(http_server):
    return http_server.client("iam")


def document(bucket="any", **more):
    statement = {
        "Effect": "Allow",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/ü*",
    }
    return json.dumps({"Statement": [statement | more]}, indent=1, ensure_ascii=False)


def test_a_name_shared_with_a_built_in_policy_needs_an_arn(command, iam, name, tmp_path):
    """Picking the built-in `writeonly` would grant every bucket instead of one."""
    (tmp_path / "p.json").write_text(document(), encoding="utf-8")
    assert "ARN" in command("policy add writeonly p.json").stderr
    own = iam.create_user(UserName=name)["User"]["Arn"].replace(f"user/{name}", "policy/writeonly")
    iam.create_group(GroupName=name)
    try:
        refused = command(f"policy attach {name} writeonly")
        assert (refused.return_value, own in refused.stderr) == (1, True)
        assert iam.list_attached_user_policies(UserName=name)["AttachedPolicies"] == []
        assert command(f"policy attach {name} {own}").return_value == 0
        assert f"{name:<20} {own}\n" in command("user list").stdout
        assert iam.list_attached_group_policies(GroupName=name)["AttachedPolicies"] == []
        assert command(f"policy detach {name} writeonly").return_value == 0
    finally:
        command(f"user remove {name}")
        iam.delete_group(GroupName=name)
        iam.delete_policy(PolicyArn=own)


def test_names_that_differ_in_case_never_select_the_built_in_policy():
    """IAM ignores case in policy names, so people do too."""
    arns = [f"{BUILT_IN}readwrite", f"{OWN}ReadWrite"]
    assert resolve("ReadWrite", arns) == f"{OWN}ReadWrite"
    with pytest.raises(RequestError, match="More than one"):
        resolve("readwrite", arns)
    with pytest.raises(RequestError, match="Did you mean readwrite"):
        resolve("READWRITE", arns[:1])


def test_user_add_is_all_or_nothing(command, name, monkeypatch):
    """A half-made user makes the corrected command fail."""
    for policy in ("readwrit", f"{BUILT_IN}readwrit"):
        assert command(f"user add {name} --policy readonly --policy {policy}").return_value == 1
    with monkeypatch.context() as patch:
        send = AdminClient.__call__

        async def without_keys(ask, service, action, **parameters):
            if action == "CreateAccessKey":
                raise RequestError("ServiceUnavailable", "")
            return await send(ask, service, action, **parameters)

        patch.setattr(AdminClient, "__call__", without_keys)
        assert command(f"user add {name} --policy readonly").return_value == 1
    assert command(f"user add {name} --policy readwrite").return_value == 0
    assert command(f"user remove {name}").return_value == 0


def test_a_bucket_command_never_acts_on_an_object(command, http_server, name):
    """`bucket remove photos/cat.jpg` must not delete that object, nor `bucket add` overwrite it."""
    s3 = http_server.client()
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="k", Body=b"kept")
    for line in (f"add {name}/k", f"remove {name}/k", f"remove {name}?cors", "policy büro"):
        assert "InvalidBucketName" in command(f"bucket {line}").stderr
    assert s3.get_object(Bucket=name, Key="k")["Body"].read() == b"kept"


def test_listings_follow_every_page(command, iam, name, monkeypatch):
    """With pages of one item, every listing has to continue after its first page."""
    lines = ("policy list", "user list", f"key list {name}-a", "account list", "bucket list")
    for suffix in "ab":
        for kind in ("user", "account", "bucket"):
            command(f"{kind} add {name}-{suffix}")
        iam.put_user_policy(UserName=f"{name}-a", PolicyName=suffix, PolicyDocument=document())
    command(f"key add {name}-a")
    whole = [command(line).stdout for line in lines]
    assert min(text.count("\n") for text in whole) > 1
    monkeypatch.setattr("objstore.cli.admin.client._PAGE_ITEMS", 1)
    assert [command(line).stdout for line in lines] == whole
    assert command(f"policy attach {name}-a writeonly").return_value == 0
    for suffix in "ab":
        for kind in ("user", "account", "bucket"):
            assert command(f"{kind} remove {name}-{suffix}").return_value == 0


def test_keys_are_escaped_in_every_output(command, http_server, name):
    """A key can contain terminal escape sequences, and line breaks that forge rows."""
    key = "a\x1b[2J\x9b\u202e"
    s3 = http_server.client()
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key=key, Body=b"")
    command(f"share add {name} {key}")
    for line in (f"search {name}", "share list", f"bucket add {key}"):
        assert r"a\x1b[2J\x9b\u202e" in command(line).output
    assert json.loads(command(f"search {name} --json").stdout)["objects"][0]["key"] == key
    shares = json.loads(command("share list --json").stdout)["shares"]
    for share in (one for one in shares if one["bucket"] == name):
        command(f"share remove {share['id']}")
