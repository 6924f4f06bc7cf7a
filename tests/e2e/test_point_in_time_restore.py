"""A point-in-time restore on a real server: from a backup of its restore window, and through kills."""

from __future__ import annotations

import json
from random import Random

import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.operating_system.clock import SystemClock
from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from tests.kit.clients.restore import time_text
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

SLOW_RESTORE = """
import asyncio
from objstore.jobs.buckets import pitr as restore
from objstore.service.pitr.writer import RestoreWriter

restore.STEP_S, restore._CONCURRENCY, copy = 0.3, 2, RestoreWriter.copy

async def slow(*arguments):
    await copy(*arguments)
    while arguments[1].key == b"endless":
        await arguments[1].checkpoint()
        await asyncio.sleep(0.01)
    await asyncio.sleep(0.05)

RestoreWriter.copy = slow
"""


def api(server, method, path, **values):
    values["bucket"] = "box"
    query, body = (
        (tuple(values.items()), b"") if method == "GET" else ((), json.dumps(values).encode())
    )
    with OwnClient(server) as client:
        return json.loads(client.ask(RawCall(method, f"/_/api/v1/{path}", query, body=body)).body)


def command(*words, env=None):
    result = CliRunner().invoke(cli, list(map(str, words)), env=env, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_a_restore_from_a_backup_survives_kills(tmp_path):
    random = Random(1)
    old = {f"{number:02}": random.randbytes(random.choice([10, 200_000])) for number in range(60)}
    with S3Server(tmp_path / "first", buckets="box") as server:
        s3 = server.client()
        for key, body in old.items():
            s3.put_object(Bucket="box", Key=key, Body=body)
        at = api(server, "PUT", "restore-window", seconds=3600)["earliest"]
        s3.delete_objects(Bucket="box", Delete={"Objects": [{"Key": key} for key in old]})
        s3.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    command("backup", tmp_path / "first", "--to", tmp_path / "backups")
    (backup,) = (tmp_path / "backups").glob("2*")
    command("restore", backup, "--to", tmp_path / "second")

    (tmp_path / "sitecustomize.py").write_text(SLOW_RESTORE)
    with S3Server(tmp_path / "second", environment={"PYTHONPATH": str(tmp_path)}) as server:
        s3, path = server.client(), f"restores/{api(server, 'POST', 'restores', at=at)['id']}"
        for count in (5, 25):
            wait_until(
                lambda n=count: s3.list_objects_v2(Bucket="box")["KeyCount"] >= n, "progress"
            )
            server.kill()
            server.start()
        wait_until(lambda: api(server, "GET", path)["state"] == "done", "the restore")
        run = api(server, "GET", path)
        assert (run["restored"], run["scanned"]) == (len(old), len(old))
        assert [one["Key"] for one in s3.list_object_versions(Bucket="box")["Versions"]] == list(
            old
        )
        assert {key: s3.get_object(Bucket="box", Key=key)["Body"].read() for key in old} == old
        check_cancel(server)


def check_cancel(server):
    s3, keys = server.client(), ["early", "earlier", "endless", "f", "later"]
    for key in keys:
        s3.put_object(Bucket="box", Key=key, Body=b"old")
    at = time_text(SystemClock().now())
    root = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }

    def pitr(name, *more):
        return command("pitr", name, "box", *more, "--url", server.endpoint_url, env=root)

    def present():
        return {one["Key"] for one in s3.list_objects_v2(Bucket="box")["Contents"]} & set(keys)

    pitr("status")  # This also separates the deletions from `at`.
    s3.delete_objects(Bucket="box", Delete={"Objects": [{"Key": key} for key in keys]})
    name = pitr("restore", "--at", at, "--no-wait").split()[0]
    wait_until(lambda: len(present()) == 4, "the first keys")
    report = pitr("cancel", name)
    assert "(cancelled)" in report
    assert "To undo it" in report
    assert "later" not in present()
