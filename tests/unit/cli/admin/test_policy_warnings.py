"""Warnings about policies that an older version stored."""

from __future__ import annotations

import json

import anyio
import pytest
from click.testing import CliRunner

from objstore.cli.admin.client import AdminClient, _over_http
from objstore.cli.main import cli
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import Secret
from tests.kit.machines.legacy_policies import UNSUPPORTED_KEY, legacy_server


@pytest.fixture(scope="module")
def legacy(tmp_path_factory):
    with legacy_server(tmp_path_factory.mktemp("legacy")) as server:
        yield server


def run(server, *words):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    arguments = [*words, "--url", server.endpoint_url]
    return CliRunner().invoke(cli, arguments, env=keys, standalone_mode=False)


def kinds_seen_by(server, access_key, secret_key):
    keys = RootKeys(access_key, Secret(secret_key), next(iter(KeyOrigin)))
    ask = AdminClient(keys, _over_http(server.endpoint_url, is_verified=False))
    answer = anyio.run(ask.api, "GET", "policy-warnings")
    return sorted(warning["kind"] for warning in answer["policy_warnings"])


def test_status_warns_without_failing(legacy):
    """An administrator has to learn of these after an upgrade, but monitoring scripts must not start to fail."""
    shown = run(legacy, "status")
    assert shown.return_value == 0
    assert "warning: bucket policy arn:aws:s3:::old has parts" in shown.stdout
    warnings = json.loads(run(legacy, "status", "--json").stdout)["policy_warnings"]
    assert sorted(one["kind"] for one in warnings) == ["bucket", "inline", "managed", "trust"]
    assert all(UNSUPPORTED_KEY in one["unsupported"][0] for one in warnings)


def test_warnings_cover_only_policies_that_the_caller_may_read(legacy):
    """A warning reveals that a policy exists, and quotes from it."""
    iam = legacy.client("iam")
    iam.create_user(UserName="auditor")
    key = iam.create_access_key(UserName="auditor")["AccessKey"]
    for action, kinds in (
        ("s3:GetObject", []),
        ("s3:GetBucketPolicy", ["bucket"]),
        ("iam:GetPolicyVersion", ["managed"]),
        ("iam:GetGroupPolicy", ["inline"]),
        ("iam:GetRole", ["trust"]),
    ):
        document = json.dumps({"Statement": {"Effect": "Allow", "Action": action, "Resource": "*"}})
        iam.put_user_policy(UserName="auditor", PolicyName="p", PolicyDocument=document)
        assert kinds_seen_by(legacy, key["AccessKeyId"], key["SecretAccessKey"]) == kinds
    tenant = run(legacy, "account", "add", "tenant").stdout.split()
    assert kinds_seen_by(legacy, tenant[2], tenant[5]) == []
