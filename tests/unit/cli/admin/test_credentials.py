"""The choice of credentials for admin commands, and their denials."""

from __future__ import annotations

import fcntl
import json
import os
import shutil

import anyio
import boto3
import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.config.settings import build_settings
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node
from objstore.storage.layout import IDENTITY_NAME
from tests.kit.machines.failing_reads import failing_reads


@pytest.fixture
def reader(http_server, name):
    """The variables of a user who may only list buckets."""
    iam = boto3.client("iam", **http_server.client_arguments())
    iam.create_user(UserName=name)
    allowed = {"Statement": {"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*"}}
    iam.put_user_policy(UserName=name, PolicyName="list", PolicyDocument=json.dumps(allowed))
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return variables_of(key) | {"AWS_ENDPOINT_URL": http_server.endpoint_url}


def variables_of(key):
    return {
        "AWS_ACCESS_KEY_ID": key["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"],
        "AWS_SESSION_TOKEN": key.get("SessionToken"),
    }


@pytest.fixture
def run(monkeypatch, tmp_path, closed_address):
    for variable in [one for one in os.environ if one.startswith(("AWS_", "MINIO_", "OBJSTORE_"))]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("OBJSTORE_ADDRESS", closed_address)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("objstore.cli.admin.client.configure_logs", lambda _settings: None)
    return lambda line, **env: CliRunner().invoke(cli, line.split(), env=env, standalone_mode=False)


def test_a_user_does_what_the_policy_allows_and_a_denial_names_both(reader, run, name, tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/root-keys.toml").write_text('access_key = "other"\nsecret_key = "store"')
    assert run("bucket list", **reader).return_value == 0
    for line, permission in {
        "job list": "objstore:GetActivity",
        "user list": "iam:ListUsers",
        f"bucket add {name}": "s3:CreateBucket",
    }.items():
        denied = run(line, **reader)
        assert denied.return_value == 1
        assert permission in denied.stderr
        assert f"{name} ({reader['AWS_ACCESS_KEY_ID']} from AWS_ACCESS_KEY_ID)" in denied.stderr


def test_temporary_credentials_send_their_token(reader, run, http_server):
    sts = boto3.client("sts", **http_server.client_arguments())
    session = reader | variables_of(sts.get_session_token()["Credentials"])
    assert run("bucket list", **session).return_value == 0
    rejected = run("bucket list", **session | {"AWS_SESSION_TOKEN": None})
    assert "did not accept the keys from AWS_ACCESS_KEY_ID" in rejected.stderr
    assert rejected.stderr.startswith("objstore-node cannot authenticate:")


@pytest.mark.parametrize(
    "names",
    ["OBJSTORE_ROOT_ACCESS_KEY OBJSTORE_ROOT_SECRET_KEY", "MINIO_ROOT_USER MINIO_ROOT_PASSWORD"],
)
def test_root_keys_precede_the_aws_variables_but_not_a_profile(
    reader, run, http_server, tmp_path, names
):
    root = dict(zip(names.split(), (http_server.access_key, http_server.secret_key), strict=True))
    line = f"account list --url {http_server.endpoint_url}"
    assert run(line, **reader, **root).return_value == 0
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/credentials").write_text(
        "[ann]\n" + "".join(f"{key.lower()} = {value}\n" for key, value in reader.items() if value)
    )
    assert "from the AWS profile ann" in run(f"{line} --profile ann", **root).stderr
    assert "from the AWS profile ann" in run(line, AWS_PROFILE="ann").stderr
    assert "found in the AWS profile bob" in run(f"{line} --profile bob", **root).stderr
    (tmp_path / ".aws/credentials").write_text("aws_secret_access_key = hidden")
    damaged = run(f"{line} --profile ann")
    assert (damaged.return_value, "hidden" in damaged.stderr) == (2, False)


@pytest.mark.parametrize(
    ("prefix", "names", "variable"),
    [
        ("OBJSTORE_ROOT_", ("ACCESS_KEY", "SECRET_KEY"), "SSL_CERT_FILE"),
        ("AWS_", ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY"), "AWS_CA_BUNDLE"),
    ],
)
def test_the_advice_for_an_untrusted_certificate_works(
    run, https_server, tls_files, prefix, names, variable
):
    arguments = https_server.client_arguments()
    values = (arguments["aws_access_key_id"], arguments["aws_secret_access_key"])
    keys = {prefix + name: value for name, value in zip(names, values, strict=True)}
    line = f"bucket list --url {https_server.endpoint_url}"
    refused = run(line, **keys)
    assert refused.return_value == 2
    assert "is not trusted" in refused.stderr
    assert variable in refused.stderr
    trusted = run(line, **keys, **{variable: str(tls_files.authority)})
    assert (trusted.exception, trusted.return_value or 0) == (None, 0), trusted.stderr


def test_stored_root_keys_that_the_running_server_rejects_are_named(run, http_server, tmp_path):
    address = http_server.endpoint_url.removeprefix("http://")

    async def ask():
        async with open_node(build_settings({"dirs": (tmp_path / "store",)}), clock=SystemClock()):
            return await anyio.to_thread.run_sync(
                lambda: run("bucket list --data store", OBJSTORE_ADDRESS=address)
            )

    refused = anyio.run(ask)
    assert refused.return_value == 2
    assert refused.stderr.startswith("objstore-node cannot authenticate:")
    for text in ("did not accept the root credentials", "--url", "root-keys.toml"):
        assert text in refused.stderr


@pytest.mark.parametrize(("failed", "is_named"), [("a", True), ("b", False)])
def test_a_failed_drive_is_named_if_it_may_have_the_root_keys(run, tmp_path, failed, is_named):
    async def create():
        settings = build_settings({"dirs": (tmp_path / "a", tmp_path / "b")})
        async with open_node(settings, clock=SystemClock()):
            (tmp_path / "a/root-keys.toml").unlink()

    anyio.run(create)
    with failing_reads(tmp_path / failed):
        refused = run("bucket list --data a --data b")
    assert refused.return_value == 2
    assert ("a cannot be read: Input/output error" in refused.stderr) == is_named
    assert ("gets them from its settings" in refused.stderr) != is_named


def test_only_root_keys_open_a_stopped_store(reader, run, tmp_path):
    root = {"MINIO_ROOT_USER": "admin", "MINIO_ROOT_PASSWORD": "a-long-password"}

    async def create():
        settings = build_settings({"dirs": (tmp_path / "store",)})
        async with open_node(settings, clock=SystemClock()):
            (tmp_path / "store/root-keys.toml").unlink()

    anyio.run(create)
    refused = run("bucket list --data store", **reader)
    assert (refused.return_value, "no server uses the store" in refused.stderr) == (2, True)
    assert run("user add ann --data store", **reader, **root).return_value == 0
    assert not (tmp_path / "store/root-keys.toml").exists()


def test_the_keys_in_the_data_directory_of_make_run_are_found(run, http_server, tmp_path):
    address = {"OBJSTORE_ADDRESS": http_server.endpoint_url.removeprefix("http://")}
    (tmp_path / "data").mkdir()
    (tmp_path / "data/root-keys.toml").write_text(
        f'access_key = "{http_server.access_key}"\nsecret_key = "{http_server.secret_key}"'
    )
    assert run("account list", **address).return_value == 0
    assert "--data data" in run("account list").stderr


def test_a_copy_of_a_store_is_not_mistaken_for_the_running_original(
    run, http_server, tmp_path, name
):
    env = {
        "OBJSTORE_ADDRESS": http_server.endpoint_url.removeprefix("http://"),
        "OBJSTORE_ROOT_ACCESS_KEY": http_server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": http_server.secret_key,
    }
    (tmp_path / "link").symlink_to(http_server.directories[0])
    (tmp_path / "copy").mkdir()
    with open(shutil.copy(tmp_path / "link" / IDENTITY_NAME, tmp_path / "copy")) as served:
        fcntl.flock(served, fcntl.LOCK_EX)
        assert "pass its endpoint" in run(f"bucket add {name} --data copy", **env).stderr
    assert run(f"bucket add {name} --data link", **env).return_value == 0


def test_a_mistyped_directory_does_not_select_the_default_server(reader, run, http_server):
    local = {"OBJSTORE_ADDRESS": http_server.endpoint_url.removeprefix("http://")}
    failed = run("bucket list --data typo", **reader, **local)
    assert (failed.return_value, "there is no store in typo" in failed.stderr) == (2, True)


@pytest.mark.parametrize(
    ("denied", "target"),
    [("iam:DeleteUser", "other"), ("iam:ListUserPolicies", "other"), ("s3:*", "self")],
)
def test_a_removal_that_cannot_finish_leaves_the_user_whole(
    reader, run, http_server, name, denied, target
):
    iam = boto3.client("iam", **http_server.client_arguments())
    rules = [
        {"Effect": effect, "Action": action, "Resource": "*"}
        for effect, action in (("Allow", "iam:*"), ("Deny", denied))
    ]
    iam.put_user_policy(
        UserName=name, PolicyName="list", PolicyDocument=json.dumps({"Statement": rules})
    )
    user = name if target == "self" else f"{name}-other"
    if target == "other":
        assert run(f"user add {user} --bucket box", **reader).return_value == 0
    assert run(f"user remove {user}", **reader).return_value == 1
    assert len(iam.list_access_keys(UserName=user)["AccessKeyMetadata"]) == 1
    assert len(iam.list_user_policies(UserName=user)["PolicyNames"]) == 1
