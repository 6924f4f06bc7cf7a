"""Point-in-time restore through the admin API and the command line."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
from base64 import b64encode
from datetime import datetime
from functools import partial
from random import Random
from unittest.mock import AsyncMock

import anyio
import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.jobs.buckets import pitr as restore_job
from objstore.model.errors import DriveUnavailable
from objstore.service.pitr import history
from objstore.service.pitr.writer import RestoreWriter
from tests.http.conftest import scope_of
from tests.kit.clients.restore import HOUR_S, RestoreClient, counts, time_text
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import until

LARGE = Random(1).randbytes(200_000)
PARTS = [bytes(5 * 1024 * 1024), b"tail"]
SSE = "x-amz-server-side-encryption"


@pytest.fixture
def play(opener):
    """Run a story on a store that persists between stories."""
    with quick_directory() as folder:

        def run_story(story, **storage):
            async def main():
                async with opener(folder / "data", **storage) as web:
                    return await story(RestoreClient(web))

            return anyio.run(main)

        yield run_story


@pytest.fixture
def before(monkeypatch):
    """Give a function that makes a method of the writer first await a hook with its arguments."""

    def install(name, hook):
        method = getattr(RestoreWriter, name)

        async def hooked(self, *arguments):
            await hook(*arguments)
            return await method(self, *arguments)

        monkeypatch.setattr(RestoreWriter, name, hooked)

    return install


def test_versioned_bucket_with_dry_run_repetition_and_undo(play):
    async def story(client):
        await client.versioning("Enabled")
        for key in ("a/changed", "a/deleted", "a/gone earlier", "a/same", "outside"):
            await client.ok("PUT", key, b"old")
        await client.ok("DELETE", "a/gone earlier")
        at, old = client.mark(), await client.contents()
        for key in ("a/changed", "a/new%20+ü", "outside"):
            await client.ok("PUT", key, b"newer")
        await client.ok("DELETE", "a/deleted")
        new, versions = await client.contents(), await client.versions()

        expected = {"restored": 2, "deleted": 1, "unchanged": 2}
        dry = await client.restore(at, prefix="a/", dry_run=True)
        assert (counts(dry), dry["bytes"], dry["exact"]) == (expected, 6, False)
        assert await client.versions() == versions
        run = await client.restore(at, prefix="a/")
        assert (counts(run), run["changes"]) == (expected, dry["changes"])
        assert run["changes"][-1] == {"key": "a/new%20+ü", "action": "delete", "size": 0}
        assert await client.contents() == old | {"outside": b"newer"}
        assert len(await client.versions()) == len(versions) + 3
        assert counts(await client.restore(at, prefix="a/")) == {"unchanged": 5}
        assert counts(await client.restore(run["started"])) == {
            "restored": 2,
            "deleted": 1,
            "unchanged": 3,
        }
        assert await client.contents() == new
        listed = (await client.api("GET", "restores"))["restores"]
        assert [one["id"] for one in listed[2:]] == [run["id"], dry["id"]]

    play(story)


def test_a_copy_keeps_attributes_checksums_parts_and_encryption(play):
    secret = os.urandom(32)
    customer = {
        f"{SSE}-customer-algorithm": "AES256",
        f"{SSE}-customer-key": b64encode(secret).decode(),
        f"{SSE}-customer-key-md5": b64encode(hashlib.md5(secret).digest()).decode(),
    }
    attributes = {
        "content-type": "text/x-old",
        "x-amz-meta-color": "blue",
        "x-amz-tagging": "team=a",
        "x-amz-acl": "public-read",
        "x-amz-storage-class": "STANDARD_IA",
    }
    keys = ["plain", "kms", "customer", "parts", "composite", "encrypted parts"]

    async def described(client, key):
        headers = {"x-amz-checksum-mode": "ENABLED"} | (customer if key == "customer" else {})
        call = client.web.signed("GET", f"/box/{key.replace(' ', '%20')}", (), headers.items())
        found = await client.web.send(call, app=secure(client))
        assert found.status == 200, found.body
        varying = {"date", "last-modified", "x-amz-request-id", "x-amz-id-2"}
        stable = {name: value for name, value in found.headers.items() if name not in varying}
        others = [(await client.ok("GET", key, **{name: ""})).body for name in ("acl", "tagging")]
        return stable, hashlib.md5(found.body).digest(), others

    def secure(client):
        return lambda scope, *rest: client.web.node.app(scope | {"scheme": "https"}, *rest)

    async def story(client):
        rule = "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>"
        body = f"<OwnershipControls>{rule}</OwnershipControls>".encode()
        await client.ok("PUT", "", body, ownershipControls="")
        await client.s3("DELETE", publicAccessBlock="")
        await client.window(HOUR_S)
        await client.ok("PUT", "plain", LARGE, attributes)
        await client.ok("PUT", "kms", b"small", attributes | {SSE: "aws:kms"})
        call = client.web.signed("PUT", "/box/customer", (), customer.items(), LARGE)
        assert (await client.web.send(call, app=secure(client))).status == 200
        await client.upload("parts", PARTS, attributes)
        await client.upload("composite", [LARGE], {"x-amz-checksum-algorithm": "SHA256"})
        await client.upload("encrypted parts", PARTS, {SSE: "AES256"})
        at, old = client.mark(), [await described(client, key) for key in keys]
        for key in keys:
            await client.ok("PUT", key, LARGE)
        run = await client.restore(at)
        assert (counts(run), run["customer_encrypted"]) == ({"restored": 6}, 1)
        await client.window(0)
        await client.advance(1)
        assert [await described(client, key) for key in keys] == old

    play(story)


def test_plaintext_is_encrypted_if_the_bucket_now_requires_it(play):
    async def story(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "single", LARGE)
        await client.upload("parts", [LARGE], {"x-amz-checksum-algorithm": "SHA256"})
        at, mode = client.mark(), {"x-amz-checksum-mode": "ENABLED"}
        old = {key: await client.ok("GET", key, b"", mode) for key in ("single", "parts")}
        default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
        root = "ServerSideEncryptionConfiguration"
        await client.ok(
            "PUT", "", f"<{root}><Rule>{default}</Rule></{root}>".encode(), encryption=""
        )
        for key in old:
            await client.ok("DELETE", key)
        assert counts(await client.restore(at)) == {"restored": 2}
        for key, response in old.items():
            found = await client.ok("GET", key, b"", mode)
            assert (found.body, found.headers[SSE]) == (LARGE, "AES256")
            checksums = {pair for pair in response.headers.items() if "checksum" in pair[0]}
            assert checksums
            assert checksums <= found.headers.items()

    play(story)


def test_an_upload_counts_from_its_commit(play):
    async def story(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "slow", b"old")
        upload = (await client.ok("POST", "parts", uploads="")).element("UploadId")
        part = await client.ok("PUT", "parts", b"x", uploadId=upload, partNumber="1")
        call, marks = client.web.signed("PUT", "/box/slow", body=b"new"), []

        async def receive():
            marks.append(client.mark())
            client.mark()
            return {"type": "http.request", "body": b"new", "more_body": False}

        await client.web.node.app(scope_of(call), receive, lambda _: asyncio.sleep(0))
        listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        await client.ok("POST", "parts", body, uploadId=upload)
        assert await client.contents() == {"slow": b"new", "parts": b"x"}
        await client.restore(marks[0])
        assert await client.contents() == {"slow": b"old"}

    play(story)


def test_writes_during_a_restore_are_kept(play, before, monkeypatch):
    monkeypatch.setattr(history, "PAGE_ROWS", 1)

    async def story(client):
        async def interfere(to, *_):
            await client.ok("PUT", to.key.decode(), b"new", {"x-amz-meta-by": "client"})
            await client.ok("PUT", "z later", b"client")

        await client.window(HOUR_S)
        for key in ("deleted", "same bytes", "z later"):
            await client.ok("PUT", key, LARGE)
        await client.upload("parts", [LARGE])
        at = client.mark()
        for key in ("created", "parts", "same bytes", "z later"):
            await client.ok("PUT", key, b"new")
        await client.ok("DELETE", "deleted")
        before("copy", interfere)
        before("delete", interfere)
        run = await client.restore(at)
        assert counts(run) == {"skipped": 5}
        assert {failure["code"] for failure in run["failures"]} == {"ChangedDuringRestore"}
        assert set((await client.contents()).values()) == {b"new", b"client"}
        assert b"<Upload>" not in (await client.ok("GET", uploads="")).body

    play(story)


@pytest.fixture
def without_links(monkeypatch):
    """A multipart object that cannot be linked is copied through an upload."""
    monkeypatch.setattr(
        "objstore.service.object_data.linking.link_extents", AsyncMock(return_value=None)
    )


@pytest.mark.usefixtures("without_links")
def test_an_outage_is_shown_and_a_restart_continues_an_upload(play, before):
    copied = []

    async def fail_second_part(_to, part, *_):
        if part.number == 2 and "up" not in copied:
            raise DriveUnavailable("no drive")
        copied.append(part.number)

    async def begin(client):
        await client.window(HOUR_S)
        await client.ok("PUT", "a", b"old")
        await client.upload("parts", PARTS)
        await client.ok("PUT", "z", b"old")
        at, old = client.mark(), await client.contents()
        for key in old:
            await client.ok("DELETE", key)
        run = await client.start(at)
        poll = partial(client.api, "GET", f"restores/{run['id']}")
        run = await until(poll, accept=lambda run: run["error"])
        assert (run["state"], run["position"], run["restored"]) == ("running", "a", 1)
        assert (await client.start(at, prefix="p"))["code"] == "RestoreInProgress"
        assert (await client.job("restore").status()).done == 1
        return client.web.clock, run, old

    async def finish(client):
        assert counts(await client.finish(run)) == {"restored": 3}
        assert await client.contents() == old

    before("_copy_part", fail_second_part)
    clock, run, old = play(begin)
    copied.append("up")
    play(finish, clock=clock)
    assert copied == [1, "up", 2]


@pytest.mark.usefixtures("without_links")
@pytest.mark.parametrize("cause", ["cancel", "window", "policy"])
def test_a_restore_ends_early(play, before, monkeypatch, cause):
    monkeypatch.setattr(history, "PAGE_ROWS", 1)
    monkeypatch.setattr(restore_job, "STEP_S", -1)

    async def story(client):
        async def interfere(*_):
            if cause == "cancel":
                (run,) = (await client.api("GET", "restores"))["restores"]
                await client.api("DELETE", f"restores/{run['id']}")
                assert "being cancelled" in str(await client.start(at))
            elif cause == "window":
                assert "uses the window" in str(await client.window(0))
                await client.advance(2 * HOUR_S)
            else:
                await set_policy(client, ("Deny", "s3:ListBucketVersions", ""), principal="*")
                denied.set()

        denied = asyncio.Event()
        await client.window(HOUR_S)
        await client.upload("a", PARTS)
        for key in "bcd":
            await client.ok("PUT", key, b"old")
        at = client.mark()
        for key in "abcd":
            await client.ok("DELETE", key)
        before("_copy_part", interfere)
        run = await client.start(at)
        if cause == "policy":
            await denied.wait()
            await until(client.job("restore").status, accept=lambda status: not status)
            await client.ok("DELETE", policy="")
        run = await client.finish(run)
        assert run["state"] == ("cancelled" if cause == "cancel" else "failed")
        assert {"cancel": "", "window": "no longer covers", "policy": "lost access"}[cause] in run[
            "error"
        ]
        assert "d" not in await client.contents()
        await until(client.job("restore").status, accept=lambda status: not status)
        assert b"<Upload>" not in (await client.ok("GET", uploads="")).body

    play(story)


async def set_policy(client, *rows, principal=None):
    if principal is None:
        ann = client.web.as_user("ann-key", "ann-secret-0123")
        principal = {"CanonicalUser": (await ann.ask("GET", "/")).element("ID")}
    statements = [
        {
            "Effect": effect,
            "Principal": principal,
            "Action": action,
            "Resource": f"arn:aws:s3:::box{path}",
        }
        for effect, action, path in rows
    ]
    body = json.dumps({"Version": "2012-10-17", "Statement": statements}).encode()
    await client.ok("PUT", "", body, policy="")


def test_a_restore_has_only_the_permissions_of_its_requester(play):
    async def story(client):
        ann = RestoreClient(client.web.as_user("ann-key", "ann-secret-0123"))
        await client.window(HOUR_S)
        for key in ("allowed", "unreadable", "unwritable"):
            await client.ok("PUT", key, b"old")
        await client.ok("PUT", "tagged", b"old", {"x-amz-tagging": "a=b"})
        at = client.mark()
        for key in ("allowed", "created", "tagged", "unreadable", "unwritable"):
            await client.ok("PUT", key, b"new")
        other = await client.restore(at, dry_run=True)
        assert (await ann.restore(at))["code"] == "AccessDenied"
        assert (await ann.api("GET", f"restores/{other['id']}"))["code"] == "AccessDenied"
        assert await ann.api("GET", "restores") == {"restores": []}
        await set_policy(
            client,
            ("Allow", "s3:ListBucketVersions", ""),
            ("Allow", ["s3:GetObjectVersion", "s3:PutObject"], "/*"),
            ("Deny", "s3:GetObjectVersion", "/unreadable"),
            ("Deny", "s3:PutObject", "/unwritable"),
        )
        for is_dry in (True, False):
            run = await ann.restore(at, dry_run=is_dry)
            assert counts(run) == {"restored": 1, "failed": 4}
            assert {failure["code"] for failure in run["failures"]} == {"AccessDenied"}
        assert [k for k, body in (await client.contents()).items() if body == b"old"] == ["allowed"]
        assert (await ann.api("DELETE", f"restores/{other['id']}"))["code"] == "AccessDenied"
        assert {(await ann.window(seconds))["code"] for seconds in (None, 0)} == {"AccessDenied"}

    play(story)


def test_times_that_are_invalid_or_not_covered_are_rejected(play):
    async def story(client):
        early = client.mark()
        for at in ("", "yesterday", "2025-06-15", "2025-06-15T10:00:00", "2999-01-01T00:00Z"):
            assert (await client.restore(at))["code"] == "InvalidParameter"
        assert (await client.restore(early, prefix="x" * 1025))["code"] == "InvalidParameter"
        assert (await client.restore(early, bucket="other"))["code"] == "NoSuchBucket"
        assert (await client.api("GET", "restores/0"))["code"] == "NoSuchRestore"
        assert (await client.window(-1))["code"] == "InvalidParameter"
        assert (await client.restore(early, allow_incomplete=True))["code"] == "TimeNotCovered"
        await client.window(HOUR_S)
        assert (await client.restore(early))["code"] == "TimeNotCovered"
        inside = client.mark()
        run = await client.restore(inside.replace("T15", "T17").replace("+00:00", "+02:00"))
        assert datetime.fromisoformat(run["at"]) == datetime.fromisoformat(inside)
        await client.advance(HOUR_S + 1)
        earliest = time_text(client.web.clock.at - HOUR_S * 1000)
        longer = await client.window(24 * HOUR_S)
        assert datetime.fromisoformat(longer["earliest"]) == datetime.fromisoformat(earliest)
        assert (await client.restore(inside))["code"] == "TimeNotCovered"
        await client.versioning("Enabled")
        assert (await client.restore(inside))["code"] == "TimeNotCovered"
        assert (await client.restore(inside, allow_incomplete=True))["exact"] is False

    play(story)


def test_command_line(server, s3, bucket):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }

    def command(name, *more, is_error=False):
        line = ["pitr", name, bucket, *more, "--url", server.endpoint_url]
        result = CliRunner().invoke(cli, line, env=keys, catch_exceptions=False)
        return result.output if is_error else result.stdout

    assert command("window") == "The restore window is off.\n"
    assert command("status") == "The bucket has no restores.\n"
    assert "such as 7d" in command("window", "7", is_error=True)
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    length, earliest, _ = command("window", "48h").splitlines()
    assert length == "Restore window: 2d"
    at = earliest.split()[-1]
    assert "time zone" in command("restore", "--at", "2020-01-01", is_error=True)
    s3.delete_object(Bucket=bucket, Key="k")
    assert command("window").endswith("Holds 1 version (3 B)\n")
    assert command("restore", "--at", at, "--dry-run").splitlines()[1:] == [
        "  restore  k",
        "1 restored (3 B), 0 deleted, 0 unchanged, 0 skipped, 0 failed",
        "This dry run changed nothing.",
    ]
    run = json.loads(command("restore", "--at", at, "--json"))
    assert s3.get_object(Bucket=bucket, Key="k")["Body"].read() == b"old"
    assert command("status").startswith(f"{run['id']}  Restore of {bucket}/ to ")
    assert command("status", run["id"]).endswith(
        f"restore {bucket} --at {run['started']} --url {server.endpoint_url}\n"
    )
    assert "(done)" in command("cancel", run["id"])
    assert command("window", "off").startswith("The restore window is off.")


def test_command_line_names_the_option_that_destroys_data(server, s3, bucket):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    line = ["pitr", "restore", bucket, "--at", "2020-01-01T00:00Z", "--allow-incomplete"]
    line += ["--url", server.endpoint_url]
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Suspended"})
    s3.put_object(Bucket=bucket, Key="k", Body=b"only copy")
    for options, code, text in (
        (["--dry-run"], 1, "`pitr restore --allow-data-loss`"),
        ([], 1, "`pitr restore --allow-data-loss`"),
        (["--allow-data-loss"], 0, "cannot bring back"),
    ):
        result = CliRunner().invoke(cli, line + options, env=keys, standalone_mode=False)
        assert (result.return_value, text in result.stdout) == (code, True)
        assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == code


def test_a_quota_limits_restores_and_reserves_longer_windows_for_root(play):
    async def story(client):
        ann = RestoreClient(client.web.as_user("ann-key", "ann-secret-0123"))
        await set_policy(client, ("Allow", "s3:PutBucketVersioning", ""))
        assert (await ann.window(HOUR_S))["seconds"] == HOUR_S
        await client.ok("PUT", "single", LARGE)
        await client.upload("parts", [LARGE])
        at = client.mark()
        for key in ("single", "parts"):
            await client.ok("DELETE", key)
        quota = b"<QuotaConfiguration><Bytes>1000</Bytes></QuotaConfiguration>"
        await client.ok("PUT", "", quota, quota="")
        run = await client.restore(at)
        assert (run["state"], run["scanned"]) == ("failed", 0)
        assert "quota of the bucket" in run["error"]
        assert (await ann.window(2 * HOUR_S))["code"] == "AccessDenied"
        assert (await ann.window(60))["seconds"] == 60

    play(story)
