"""The listing of deleted keys, and the restores that it suggests."""

from __future__ import annotations

import json
import subprocess

import anyio
import pytest
from click.testing import CliRunner

from objstore.cli.admin.client import AdminClient
from objstore.cli.main import cli
from objstore.service.pitr import history
from tests.http.test_restore import set_policy
from tests.kit.clients.restore import HOUR_S, RestoreClient

pytestmark = pytest.mark.usefixtures("small_layout")


@pytest.fixture
def play(opener, tmp_path):
    def run_story(story):
        async def main():
            async with opener(tmp_path / "data") as web:
                await story(RestoreClient(web))

        anyio.run(main)

    return run_story


async def undo_all(client):
    """Run each suggested restore. Return whether it had to be incomplete, by key."""
    listed = await client.deleted_keys()
    for one in listed:
        await client.restore(one["at"], prefix=one["key"], allow_incomplete=one["allow_incomplete"])
    assert await client.deleted_keys() == []
    return {one["key"]: one["allow_incomplete"] for one in listed}


@pytest.mark.parametrize(("is_versioned", "window_s"), [(True, 0), (False, HOUR_S), (True, HOUR_S)])
def test_the_listed_time_restores_the_last_content(play, monkeypatch, is_versioned, window_s):
    monkeypatch.setattr(history, "PAGE_ROWS", 2)

    async def story(client):
        if is_versioned:
            await client.versioning("Enabled")
        await client.window(window_s)
        for key in ("kept", "overwritten", "recreated", "twice"):
            await client.ok("PUT", key, b"first")
        await client.ok("PUT", "overwritten", b"last")
        for key in ("overwritten", "recreated", "twice", "twice", "unknown"):
            await client.ok("DELETE", key)
        await client.ok("PUT", "recreated", b"last")
        for method, body in (("PUT", b"last"), ("DELETE", b"")):  # In the same millisecond.
            await client.web.ask(method, "/box/brief", (), (), body)
        assert [one["key"] for one in await client.deleted_keys(prefix="t")] == ["twice"]
        assert await undo_all(client) == dict.fromkeys(("brief", "overwritten", "twice"), False)
        assert await client.contents() == {
            **dict.fromkeys(("kept", "twice"), b"first"),
            **dict.fromkeys(("brief", "overwritten", "recreated"), b"last"),
        }

    play(story)


@pytest.mark.parametrize("cause", ["later window", "suspended versioning"])
def test_a_deletion_that_only_versions_cover_needs_an_incomplete_restore(play, cause):
    async def story(client):
        await client.versioning("Enabled")
        await client.ok("PUT", "k", b"old")
        await client.ok("DELETE", "k")
        await (client.window(HOUR_S) if cause == "later window" else client.versioning("Suspended"))
        assert await undo_all(client) == {"k": True}
        assert await client.contents() == {"k": b"old"}

    play(story)


def test_a_key_that_cannot_be_restored_is_not_listed(play):
    async def story(client):
        for key in ("early", "late"):
            await client.ok("PUT", key, b"old")
        await client.ok("DELETE", "early")
        await client.window(60)
        await client.ok("DELETE", "late")
        assert [one["key"] for one in await client.deleted_keys()] == ["late"]
        client.web.clock.at += 60_000
        assert await client.deleted_keys() == []

    play(story)


@pytest.mark.parametrize("page_rows", [1, 2, 500])
@pytest.mark.parametrize("is_versioned", [True, False])
def test_a_key_that_longer_keys_start_with_is_marked(play, monkeypatch, is_versioned, page_rows):
    monkeypatch.setattr(history, "PAGE_ROWS", page_rows)

    async def story(client):
        await (client.versioning("Enabled") if is_versioned else client.window(HOUR_S))
        expected = {"a": True, "ab": False, "cat.jpg": True, "dir/": True, "dog": False}
        for key in expected:
            await client.ok("PUT", key)
            await client.ok("DELETE", key)
        for key in ("cat.jpg.bak", "dir/new", "dot"):
            await client.ok("PUT", key)
        assert {one["key"]: one["is_prefix"] for one in await client.deleted_keys()} == expected

    play(story)


def test_the_listing_needs_permission_for_its_prefix(play):
    async def story(client):
        ann = RestoreClient(client.web.as_user("ann-key", "ann-secret-0123"))
        await client.window(HOUR_S)
        for key in ("a", "b"):
            await client.ok("PUT", key)
            await client.ok("DELETE", key)
        assert (await ann.api("GET", "deleted-keys"))["code"] == "AccessDenied"
        await set_policy(client, ("Allow", "s3:ListBucketVersions", ""))
        policy = json.loads((await client.ok("GET", policy="")).body)
        policy["Statement"][0]["Condition"] = {"StringEquals": {"s3:prefix": "b"}}
        await client.ok("PUT", "", json.dumps(policy).encode(), policy="")
        assert (await ann.api("GET", "deleted-keys"))["code"] == "AccessDenied"
        for after, keys in (("", ["b"]), ("0", ["b"]), ("b", [])):
            page = await ann.api("GET", "deleted-keys", prefix="b", after=after)
            assert [one["key"] for one in page["keys"]] == keys

    play(story)


@pytest.fixture
def env(server):
    return {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }


@pytest.fixture
def pitr(server, bucket, env):
    def run(name, *more):
        line = ["pitr", name, bucket, *more, "--url", server.endpoint_url]
        return CliRunner().invoke(cli, line, env=env, catch_exceptions=False)

    return run


def test_a_command_that_covers_longer_keys_has_a_warning(pitr, s3, bucket, monkeypatch):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in ("cat.jpg", "dog.jpg"):
        s3.put_object(Bucket=bucket, Key=key)
        s3.delete_object(Bucket=bucket, Key=key)
    s3.put_object(Bucket=bucket, Key="cat.jpg.bak")
    assert "--prefix" not in pitr("list").output

    call = AdminClient.api

    async def with_older_node(*arguments, **more):
        return await call(*arguments, **more) | {"can_restore_key": False}

    monkeypatch.setattr(AdminClient, "api", with_older_node)
    assert ["WARNING" in line for line in pitr("list").stdout.splitlines()] == [True, False]


def test_a_server_without_the_route_is_reported_as_an_older_release(pitr, monkeypatch):
    call = AdminClient.api
    monkeypatch.setattr(
        AdminClient,
        "api",
        lambda self, method, path, **more: call(self, method, f"no-{path}", **more),
    )
    assert "NoSuchPath: This server's release cannot list deleted keys" in pitr("list").stderr


def test_the_printed_commands_undo_the_deletions(pitr, env, s3, bucket):
    assert "Found no deleted keys" in pitr("list").stderr
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    keys = ["--help", "it's $HOME", "line\n\x1b[2J\u202e'é"]
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        s3.delete_object(Bucket=bucket, Key=key)
    assert f"pitr list {bucket}" in pitr("restore", "--at", "10m ago").stderr
    assert [json.loads(row)["key"] for row in pitr("list", "--json").stdout.splitlines()] == keys
    for key, line in zip(keys, pitr("list").stdout.splitlines(), strict=True):
        assert line.isprintable()
        script = f"printf '%s\\0' {line.partition('objstore-node')[2]}"
        words = subprocess.check_output(["bash", "-c", script], text=True).split("\0")[:-1]
        CliRunner().invoke(cli, words, env=env, catch_exceptions=False)
        assert s3.get_object(Bucket=bucket, Key=key)["Body"].read() == key.encode()


def test_a_restore_of_one_key_fails_only_if_the_key_is_unknown(pitr, server, env, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="kept", Body=b"x")
    s3.put_object(Bucket=bucket, Key="gone", Body=b"x")
    s3.delete_object(Bucket=bucket, Key="gone")
    at = json.loads(pitr("list", "--json").stdout)["at"]
    for key, code in (("gone", 0), ("gone", 0), ("kept", 0), ("typo", 1)):
        words = ["pitr", "restore", bucket, "--key", key, "--at", at, "--url", server.endpoint_url]
        done = CliRunner().invoke(cli, words, env=env, standalone_mode=False)
        assert (done.return_value, "Check its spelling" in done.stderr) == (code, bool(code))
