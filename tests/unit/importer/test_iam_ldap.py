"""`import --iam` with LDAP users and groups, into a server with a real directory."""

from __future__ import annotations

import pytest

from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.machines.slapd import Slapd, group_dn, user_dn
from tests.unit.importer.test_iam import write_export


@pytest.fixture
def server(iam_server, tmp_path_factory):
    with Slapd(tmp_path_factory.mktemp("slapd")) as slapd:
        environment = {f"OBJSTORE_{k.upper()}": str(v) for k, v in slapd.settings().items()}
        with iam_server(**environment) as running:
            yield running


def test_attachments_follow_the_export_and_a_lost_deny_blocks_its_group(
    server, run_import, tmp_path
):
    export = {
        "policies": {
            "all": policy(allow("s3:*", Resource="arn:aws:s3:::*")),
            "unsupported": policy(
                deny(
                    "s3:*", Resource="*", Condition={"StringEquals": {"svc:DurationSeconds": ["x"]}}
                )
            ),
        },
        "group_mappings": {
            group_dn("staff"): {"policy": "all"},
            group_dn("contractors"): {"policy": "unsupported"},
        },
        "stsuser_mappings": {user_dn(name): {"policy": "all"} for name in ("dave", "gone")},
        "svcaccts": {
            name: {"parent": user_dn(name), "secretKey": "key-secret"}
            for name in ("alice", "bob", "dave", "gone")
        },
    }
    (tmp_path / "empty").mkdir()

    def run():
        write_export(tmp_path / "iam.zip", export)
        return run_import(tmp_path / "empty", "--iam", tmp_path / "iam.zip")

    def may_list(name):
        s3 = server.client(aws_access_key_id=name, aws_secret_access_key="key-secret")
        try:
            return bool(s3.list_buckets())
        except s3.exceptions.ClientError:
            return False

    output = run().output
    assert "denied everything because the policy unsupported" in output
    assert f"{user_dn('gone')}: it is skipped" in output
    assert list(filter(may_list, export["svcaccts"])) == ["alice", "dave"]

    del export["policies"]["unsupported"], export["group_mappings"][group_dn("contractors")]
    export["stsuser_mappings"] = {}
    outcome = run()
    assert outcome.code == 0, outcome.output
    assert "service account gone: it is skipped" in outcome.output
    assert list(filter(may_list, export["svcaccts"])) == ["alice", "bob"]
