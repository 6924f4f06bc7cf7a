"""The commands that manage users, beside a server and without one."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from unittest import mock

import anyio
import boto3
import click
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from click.testing import CliRunner

from objstore.api.query_api import refusal
from objstore.cli.admin.client import Message, signed_headers
from objstore.cli.main import cli
from objstore.cluster.control.problems import NO_LEASE, public_error
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret, build_settings
from objstore.model.errors import SlowDown
from objstore.model.instant import Instant
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node


def test_a_user_comes_and_goes_beside_the_server(command, http_server):
    """What a command says holds for the next request."""
    shown = command("user add cli-ann --policy readwrite").stdout.split()
    keys = {"aws_access_key_id": shown[2], "aws_secret_access_key": shown[5]}
    s3 = boto3.client("s3", **{**http_server.client_arguments(), **keys})
    s3.create_bucket(Bucket="cli-ann")
    assert "cli-ann              readwrite" in command("user list").stdout
    explained = command("access explain --user cli-ann --action s3:GetObject cli-ann/k")
    assert explained.stdout.startswith("yes: IAM Policy, arn:aws:iam::aws:policy/readwrite")
    command("policy detach cli-ann readwrite")
    explained = command("access explain --user cli-ann --action s3:GetObject cli-ann/k")
    assert (explained.return_value, explained.stdout[:3]) == (1, "no:")
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket="cli-ann", Key="k")
    refused = command("access denied").stdout
    assert "user/cli-ann  s3:GetObject" in command("access refused").stdout
    assert "user/cli-ann  s3:GetObject  arn:aws:s3:::cli-ann/k  nothing allows it" in refused
    assert shown[2] in command("key list cli-ann").stdout
    assert command("user remove cli-ann").return_value == 0
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        s3.list_buckets()
    assert command("user remove cli-ann").return_value == 1


def test_the_healing_throttle_of_a_standalone_server(command, http_server, monkeypatch):
    assert command("job throttle").stdout == "The throttle is 50%.\n"
    assert "paused" in command("job throttle 0").stdout
    monkeypatch.setenv("OBJSTORE_ADDRESS", http_server.endpoint_url.removeprefix("http://"))
    done = CliRunner().invoke(cli, ["cluster", "throttle", "80"], standalone_mode=False)
    assert (done.return_value, done.stdout) == (0, "The throttle is 80%.\n")
    assert json.loads(command("job throttle --json").stdout) == {"percent": 80}
    command("job throttle 50")


def test_accounts_do_not_reach_each_other(command, http_server):
    """Two tenants of one store are like two customers of AWS."""
    keys = {}
    for name in ("cli-east", "cli-west"):
        shown = command(f"account add {name}").stdout.split()
        keys[name] = {"aws_access_key_id": shown[2], "aws_secret_access_key": shown[5]}
    east, west = (
        boto3.client("s3", **{**http_server.client_arguments(), **one}) for one in keys.values()
    )
    east.create_bucket(Bucket="cli-east")
    assert [one["Name"] for one in east.list_buckets()["Buckets"]] == ["cli-east"]
    assert west.list_buckets()["Buckets"] == []
    with pytest.raises(ClientError, match="AccessDenied"):
        west.list_objects_v2(Bucket="cli-east")
    assert command("account add cli-east").return_value == 1
    assert command("account remove cli-east").return_value == 1
    east.delete_bucket(Bucket="cli-east")
    assert "0 of 1024" in command("account quota cli-east --bytes 1KiB").stdout
    assert "0 of no limit" in command("account quota cli-east --remove").stdout
    second = command("account add-key cli-east").stdout.split()[2]
    assert second in command("account list").stdout
    assert command(f"account remove-key cli-east {second}").return_value == 0
    for name in keys:
        assert command(f"account remove {name}").return_value == 0
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        west.list_buckets()


def test_buckets_and_their_policies(command, http_server, tmp_path):
    """Publishing a folder needs no other program."""
    assert command("bucket add cli-site").return_value == 0
    assert "cli-site" in command("bucket list").stdout.split()
    assert "NoSuchBucketPolicy" in command("bucket policy cli-site").stderr
    resource = "arn:aws:s3:::cli-site/*"
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": resource,
    }
    (tmp_path / "policy.json").write_text(json.dumps({"Statement": statement}))
    assert command("bucket policy cli-site policy.json").return_value == 0
    assert resource in command("bucket policy cli-site").stdout
    assert command("bucket policy cli-site --remove").return_value == 0
    assert command("bucket remove cli-site").return_value == 0
    assert "NoSuchBucket" in command("bucket policy cli-site").stderr


def test_a_store_without_a_server_is_opened_for_a_moment(command, tmp_path):
    """Who locked himself out can let himself in again; a mistyped directory does not become a store."""
    settings = build_settings({"dirs": (tmp_path / "store",)})

    async def found():
        async with open_node(settings, clock=SystemClock()):
            pass

    anyio.run(found)
    assert command("user add ann --policy readonly", data=tmp_path / "store").return_value == 0
    assert "ann                  readonly" in command("user list", data=tmp_path / "store").stdout
    nothing = command("user list", data=tmp_path / "none")
    assert nothing.return_value == 2
    assert not (tmp_path / "none").exists()


def test_a_server_at_another_port_is_asked_for_by_its_address(command, http_server, monkeypatch):
    """Told to end the server, somebody would end the one that he wants to speak to."""
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", http_server.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", http_server.secret_key)
    refused = command("user list", data=http_server.directories[0])
    assert refused.return_value == 2
    assert "pass its endpoint, for example --url http://127.0.0.1:9090" in refused.stderr


@pytest.mark.parametrize("error", [public_error(NO_LEASE), SlowDown("too many requests")])
def test_a_server_that_responds_with_503_is_not_blamed_on_the_keys(command, monkeypatch, error):
    async def send(_message):
        reply = refusal("sts", error, "request")
        return reply.status, reply.body

    monkeypatch.setattr("objstore.cli.admin.client._over_http", lambda *_, **__: send)
    refused = command("status")
    assert refused.return_value == 2
    assert "does not serve requests now" in refused.stderr
    assert "credentials" not in refused.stderr


def test_keys_that_only_the_server_was_given_are_asked_for(command, http_server):
    """They stand in the file of a service, and a shell has none of it: to name the directories again would help nobody."""
    refused = command("user list", data=http_server.directories[0])
    assert "the server gets them from its settings" in refused.stderr
    assert "OBJSTORE_ROOT_ACCESS_KEY and OBJSTORE_ROOT_SECRET_KEY" in refused.stderr


def test_what_the_commands_sign_is_what_aws_signs():
    """The server of another machine may be behind a proxy that knows only the real thing."""
    keys = RootKeys("AK", Secret("secret"), KeyOrigin.GIVEN)
    message = Message("POST", "/", "policy", {}, b"Action=ListUsers")
    found = signed_headers(keys, "iam", message, now=Instant(1_750_000_000_000))
    request = AWSRequest(
        "POST",
        "http://localhost/?policy",
        headers={k: v for k, v in found.items() if k in {"content-type", "x-amz-content-sha256"}},
        data=message.body,
    )
    moment = datetime(2025, 6, 15, 15, 6, 40, tzinfo=UTC)
    with mock.patch("botocore.auth.get_current_datetime", return_value=moment):
        SigV4Auth(Credentials("AK", "secret"), "iam", "us-east-1").add_auth(request)
    assert found["authorization"] == request.headers["Authorization"]


def test_a_quota_is_set_and_shown(command, http_server):
    """Sizes as people write them; a wrong one changes nothing."""
    command("bucket add cli-quota")
    shown = command("bucket quota cli-quota --bytes 1KiB --objects 7").stdout
    assert shown.split() == ["Bytes", "0", "of", "1024", "Objects", "0", "of", "7"]
    assert isinstance(command("bucket quota cli-quota --bytes many").exception, click.BadParameter)
    assert command("bucket quota cli-quota").stdout == shown
    s3 = boto3.client("s3", **http_server.client_arguments())
    with pytest.raises(ClientError, match="QuotaExceeded"):
        s3.put_object(Bucket="cli-quota", Key="k", Body=bytes(1025))
    assert "no limit" in command("bucket quota cli-quota --remove").stdout
