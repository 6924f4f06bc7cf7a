"""`objstore-node target`, and the test kit's event receiver."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from objstore.cli.admin.targets import target
from objstore.testing import S3Server
from objstore.testing.events import EventReceiver
from tests.kit.clients.notifications import subscribe


@pytest.fixture(scope="module")
def store():
    with S3Server(syncs=False) as server:
        yield server


def test_target_commands(store, tmp_path):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": store.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": store.secret_key,
    }

    def run(line):
        words = [*line.split(), "--url", store.endpoint_url]
        result = CliRunner().invoke(
            target, words, env=keys, standalone_mode=False, catch_exceptions=False
        )
        return result.return_value, result.output

    secret = tmp_path / "secret.txt"
    secret.write_text(f"{store.secret_key}\r\n", encoding="utf-16")
    site = f"add site s3 {store.endpoint_url} -o access_key={store.access_key}"
    assert "SignatureDoesNotMatch" in run(f"{site} -o secret_key=wrong")[1]
    assert "TargetExists" in run(f"{site} --option-file secret_key={secret}")[1]
    assert "Cannot read" in run(f"{site} --option-file secret_key={secret}.old")[1]
    assert "NAME=VALUE" in run(f"{site} -o secret_key")[1]
    added = run(f"{site} --option-file secret_key={secret} --replace")
    assert added == (0, "arn:aws:s3::000000000000:target/site\n")
    with EventReceiver() as receiver:
        run(f"add hook webhook {receiver.url}")
        assert run("test hook") == (0, "hook: OK\n")
    assert run("test hook")[0] == 1
    assert "OFFLINE" in run("list")[1]
    with store.bucket() as bucket:
        assert "Failing keys in this bucket: none" in run(f"skip hook {bucket} key")[1]
    assert run("remove hook") == (0, "")
    assert [one["status"] for one in json.loads(run("list --json")[1])["targets"]] == ["online"]


def test_kit_exposes_events(store):
    s3 = store.client()
    with store.bucket() as bucket, store.events(name="uploads") as own:
        subscribe(s3, bucket, "arn:aws:sqs:eu-west-1:123456789012:uploads")
        with store.events(bucket, ["s3:ObjectRemoved:*"]) as removals:
            s3.put_object(Bucket=bucket, Key="a")
            s3.delete_object(Bucket=bucket, Key="a")
            assert [record["eventName"] for record in removals.wait()] == ["ObjectRemoved:Delete"]
        s3.put_object(Bucket=bucket, Key="b")
        assert [record["s3"]["object"]["key"] for record in own.wait()] == ["b"]
        with pytest.raises(TimeoutError, match="1 of 2"):
            own.wait(2, timeout_s=0)
