"""Identities and configurations in old, damaged and unusual records, which these tests construct."""

from __future__ import annotations

import json
from base64 import b64encode

import msgspec
import pytest

from objstore.importer.minio.configuration import bucket_documents
from objstore.importer.minio.identities import read_identities
from objstore.importer.minio.settings import server_warnings
from objstore.importer.options import Secrets
from objstore.importer.records import DamageError, ItemError
from tests.kit.clients.tokens import sign
from tests.unit.importer.test_iam import policy

pytestmark = pytest.mark.filterwarnings("ignore:The HMAC key")
SECRET = "secret-of-everyone"
USER = {"credentials": {"secretKey": SECRET, "status": "on"}}


class Files(dict):
    """Implements `SystemFiles`."""

    secrets = Secrets("root", "root-password")
    read = dict.get

    def paths(self, prefix):
        return (path for path in self if path.startswith(prefix))


def iam_files(records, **settings):
    config = {name: {"_": [{"key": key, "value": one}]} for name, (key, one) in settings.items()}
    records = {f"iam/{path}": one for path, one in records.items()} | {"config": config}
    return Files({f"config/{path}.json": json.dumps(one).encode() for path, one in records.items()})


def account(parent, claims=(), signer=SECRET, **more):
    claims = {"parent": parent, "sa-policy": "inherited-policy", **dict(claims)}
    token = sign(claims, signer, "HS512")
    return {
        "credentials": {"secretKey": SECRET, "parentUser": parent, "sessionToken": token, **more}
    }


@pytest.fixture
def server(iam_server):
    with iam_server() as running:
        yield running


def test_records_of_old_releases():
    records = {
        "users/ann/identity": {"secretKey": SECRET, "status": "disabled"},
        "users/ann/policy": "readonly",
        "policies/readonly/policy": policy("Deny", "s3:*"),
        "service-accounts/old/identity": account("ann", signer="root-password"),
    }
    export = read_identities(iam_files(records))
    assert not export.obstacles
    assert (export.status_of("ann"), export.user_policies("ann")) == ("disabled", ["readonly"])
    assert export.policies["readonly"] == policy("Deny", "s3:*")


def test_a_service_account_needs_claims_that_prove_its_access():
    limit, embedded = policy("Allow", "s3:GetObject"), {"sa-policy": "embedded-policy"}
    encoded = b64encode(json.dumps(limit).encode()).decode()
    unusable = {
        "oidc": account("ann", {"sub": "ann"}),
        "unsigned": account("ann", signer="an earlier root password"),
        "no-policy": account("ann", embedded),
        "other-parent": account("ann", {"parent": "bob"}),
    }
    accounts = unusable | {"site-replicator-0": account("root")}
    accounts["limited"] = account("root", embedded | {"sessionPolicy": encoded})
    records = {f"service-accounts/{name}/identity": one for name, one in accounts.items()}
    export = read_identities(iam_files(records, api=("root_access", "off")))
    assert export.obstacles["svcaccts"].keys() == unusable.keys()
    assert export.svcaccts.keys() - unusable.keys() == {"limited"}
    assert (export.svcaccts["limited"].limit, export.svcaccts["limited"].status) == (limit, "off")


def test_settings_that_override_the_records():
    records = {"users/ann/identity": USER}
    for files in (
        iam_files(records, policy_plugin=("url", "x")),
        iam_files(records, etcd=("endpoints", "x")),
        Files(iam_files(records) | {"config/config.json": b"{"}),
    ):
        assert len(server_warnings(files)) == 1
        with pytest.raises(ItemError):
            read_identities(files)
    for files in (
        iam_files(records, identity_ldap=("server_addr", "x")),
        iam_files(records | {"policydb/groups/cn=x": {"policy": "readonly"}}),
    ):
        assert "LDAP" in read_identities(files).obstacle("user", "ann")


def test_a_damaged_record_disables_only_its_dependents(server, run_import, tmp_path, monkeypatch):
    users = ("ann", "bob", "cat")
    records = {f"users/{name}/identity": USER for name in users} | {
        "policies/limit/policy": {"Policy": policy("Deny", "s3:PutObject")},
        "groups/staff/members": {"members": ["bob"]},
        "policydb/groups/staff": {"policy": "limit"},
        **{f"policydb/users/{name}": {"policy": "readwrite"} for name in users},
        "service-accounts/expired/identity": account("ann", expiration="2020-01-01T00:00:00Z"),
    }
    (tmp_path / "empty").mkdir()
    (tmp_path / "iam.zip").touch()

    def is_rejected(name):
        s3 = server.client(aws_access_key_id=name, aws_secret_access_key=SECRET)
        try:
            return not s3.list_buckets()
        except s3.exceptions.ClientError:
            return True

    for damaged, expected in {
        (): [],
        ("policies/limit/policy",): ["bob"],
        ("policydb/groups/staff", "policydb/users/cat"): ["bob", "cat"],
        ("groups/staff/members", "users/cat/identity"): list(users),
    }.items():
        export = read_identities(iam_files(records | dict.fromkeys(damaged, "damaged")))
        monkeypatch.setattr("objstore.importer.run.read_export", lambda _, found=export: found)
        outcome = run_import(tmp_path / "empty", "--iam", tmp_path / "iam.zip")
        assert list(filter(is_rejected, users)) == expected, outcome.output
        assert all(f"failure: user {name}:" in outcome.output for name in expected)
        assert bool(outcome.code) == bool(expected)
        assert "Removed" not in outcome.output


def test_bucket_configurations_of_old_releases():
    record = b"\1\0\1\0" + msgspec.msgpack.encode({"LockEnabled": True, "PolicyConfigJSON": b"{}"})
    files = Files({"buckets/a/.metadata.bin": record, "buckets/cut/.metadata.bin": record[:-1]})
    files["buckets/b/policy.json"] = b"{}"
    files["buckets/b/object-lock-enabled.json"] = b'{"x-amz-bucket-object-lock-enabled":true}'
    assert bucket_documents(files, "a").keys() == {"policy", "versioning", "object-lock"}
    assert bucket_documents(files, "a") == bucket_documents(files, "b")
    assert bucket_documents(files, "none") == {}
    with pytest.raises(DamageError):
        bucket_documents(files, "cut")
