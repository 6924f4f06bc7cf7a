"""The change feed, through the admin API and the command line."""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
from base64 import b64encode

import anyio
import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.jobs.job import JobState
from objstore.metadata.sqlite.state import SqlState
from objstore.model.instant import MS_PER_DAY
from objstore.testing import S3Server
from tests.kit.waiting import until

ENABLED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
EXPIRY = (
    b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>2</Days></Expiration>"
    b"<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>"
    b"</Rule></LifecycleConfiguration>"
)


@pytest.fixture(autouse=True)
def fast_polls(monkeypatch):
    monkeypatch.setattr("objstore.jobs.events.change_log._ACTIVE_POLL_S", 0.05)


async def api(web, method, path, body=None, **query):
    data = b"" if body is None else json.dumps(body).encode()
    pairs = tuple((name, str(value)) for name, value in query.items())
    answer = await web.ask(method, f"/_/api/v1/buckets/box/{path}", pairs, body=data)
    return json.loads(answer.body)


async def start(web):
    return (await api(web, "GET", "changes"))["token"]


async def seen(web, token, *fields, **query):
    page = await api(web, "GET", "changes", token=token, **query)
    assert page["gap"] is False
    return [tuple(change[field] for field in fields) for change in page["changes"]]


async def send(web, method, path, subresource="", body=b"", headers=(), **query):
    digest = b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
    pairs = (*([(subresource, "")] if subresource else []), *query.items())
    answer = await web.ask(method, path, pairs, (*headers, ("content-md5", digest)), body)
    assert answer.status < 300, answer.body
    return answer


@pytest.mark.parametrize("directories", [1, 3])
def test_every_kind_of_change_appears_once_and_in_order(run, directories):
    async def story(web):
        await send(web, "PUT", "/box/before")
        token = await start(web)
        await send(web, "PUT", "/box/a", body=b"abc")
        assert (await web.ask("PUT", "/box/a", headers=[("if-none-match", "*")])).status == 412
        await send(web, "PUT", "/box/b", headers=[("x-amz-copy-source", "/box/a")])
        upload = (await send(web, "POST", "/box/c", "uploads")).element("UploadId")
        part = await send(web, "PUT", "/box/c", body=b"part", uploadId=upload, partNumber="1")
        listed = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        document = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
        for _ in range(2):
            await send(web, "POST", "/box/c", body=document, uploadId=upload)
        await send(web, "PUT", "/box/a", "tagging", TAGS)
        await send(web, "DELETE", "/box/a", "tagging")
        for _ in range(2):
            await send(web, "DELETE", "/box/a")
        assert await seen(web, token, "cause", "key", "size") == [
            ("put", "a", 3),
            ("copy", "b", 3),
            ("multipart", "c", 4),
            ("tags", "a", 3),
            ("tags-delete", "a", 3),
            ("delete", "a", 3),
        ]

    run(story, directories=directories)


def test_versions_locks_and_lifecycle(run):
    async def story(web):
        await send(web, "PUT", "/box", "versioning", ENABLED)
        lock = b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
        await send(web, "PUT", "/box", "object-lock", lock)
        await api(web, "PUT", "change-feed", {"retention_seconds": 30 * 86400})
        token = await start(web)
        old = (await send(web, "PUT", "/box/a")).headers["x-amz-version-id"]
        await send(web, "PUT", "/box/a")
        await send(
            web, "PUT", "/box/a", "legal-hold", b"<LegalHold><Status>OFF</Status></LegalHold>"
        )
        await send(web, "DELETE", "/box/a", versionId=old)
        marker = (await send(web, "DELETE", "/box/a")).headers["x-amz-version-id"]
        await send(web, "DELETE", "/box/a", versionId=marker)
        await send(web, "PUT", "/box", "lifecycle", EXPIRY)
        (job,) = (job for job in web.node.jobs if job.name == "lifecycle")
        web.clock.at += 10 * MS_PER_DAY
        while await job.work() is JobState.BUSY:
            continue
        everything = await seen(web, token, "cause", "is_current", "version_id", versions="true")
        assert [row[:2] for row in everything] == [
            *(("put", True), ("put", True), ("legal-hold", True), ("delete", False)),
            *(("marker", True), ("delete", True), ("expire-marker", True)),
        ]
        assert (everything[3][2], everything[5][2]) == (old, marker)
        assert await seen(web, token, "is_current", "version_id") == [(True, None)] * 6

    run(story)


def test_caller_sees_only_what_it_may_list(run):
    async def story(web):
        ann = web.as_user("ann-key", "ann-secret-0123")
        assert (await api(ann, "GET", "changes"))["code"] == "AccessDenied"
        assert (await api(web, "GET", "change-feed"))["enabled"] is False
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": "s3:ListBucket",
            "Resource": "arn:aws:s3:::box",
            "Condition": {"StringLike": {"s3:prefix": "ann/*"}},
        }
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
        await send(web, "PUT", "/box", "policy", policy)
        token = await start(web)
        for key in ("secret", "other", "ann/a"):
            await send(web, "PUT", f"/box/{key}")
        assert await seen(ann, token, "key", prefix="ann/", limit=1, wait=10) == [("ann/a",)]
        for query in ({}, {"prefix": "a"}, {"prefix": "ann/", "versions": "true"}):
            assert (await api(ann, "GET", "changes", token=token, **query))[
                "code"
            ] == "AccessDenied"
        for method, body in (("GET", None), ("DELETE", None), ("PUT", {"retention_seconds": 1})):
            assert (await api(ann, method, "change-feed", body))["code"] == "AccessDenied"

    run(story)


def test_long_poll_and_bad_input(run):
    async def story(web):
        token = await start(web)
        assert await seen(web, token, "key", wait=0.05) == []
        found, _ = await asyncio.gather(
            seen(web, token, "key", wait=20), send(web, "PUT", "/box/a")
        )
        assert found == [("a",)]
        for bad in ("x", "é", token[:-4], token + "AAAA"):
            assert (await api(web, "GET", "changes", token=bad))["code"] == "InvalidArgument"
        refused = await api(web, "PUT", "change-feed", {"retention_seconds": 0})
        assert refused["code"] == "InvalidParameter"
        assert (await web.ask("GET", "/_/api/v1/buckets/none/changes")).status == 404
        token = await start(web)
        web.node.readiness.begin_drain()
        with anyio.fail_after(20):
            assert await seen(web, token, "key", wait=60) == []

    run(story)


@pytest.mark.parametrize("cause", ["age", "size", "disabled", "recreated"])
def test_missing_changes_are_a_gap(run, cause):
    async def story(web):
        await api(web, "PUT", "change-feed", {"retention_seconds": 60})
        token = await start(web)
        if cause == "disabled":
            await api(web, "DELETE", "change-feed")
        for _ in range(20 if cause == "size" else 1):
            await send(web, "PUT", "/box/a")
        if cause == "age":
            web.clock.at += 61_000
        if cause == "recreated":
            for method, path in (("DELETE", "/box/a"), ("DELETE", "/box"), ("PUT", "/box")):
                await send(web, method, path)

        async def has_gap():
            return (await api(web, "GET", "changes", token=token))["gap"]

        await until(has_gap)
        page = await api(web, "GET", "changes", token=token)
        await send(web, "PUT", "/box/b")
        assert (page["changes"], await seen(web, page["token"], "key")) == ([], [("b",)])

    run(story, change_log_bytes=1000)


def test_deletion_trims_a_long_log_in_steps(run, monkeypatch):
    for module in ("metadata.state_machine.changes", "service.events.change_log"):
        monkeypatch.setattr(f"objstore.{module}.TRIMMED_ROWS_MAX", 3)
    drop, left = SqlState.drop_bucket, []

    def count_and_drop(state, shard):
        left.append(shard.log.end - shard.log.state.trimmed)
        drop(state, shard)

    monkeypatch.setattr(SqlState, "drop_bucket", count_and_drop)

    async def story(web):
        token = await start(web)
        for _ in range(12):
            await send(web, "PUT", "/box/a")
        assert (await web.ask("DELETE", "/box")).code == "BucketNotEmpty"
        await send(web, "DELETE", "/box/a")
        assert len(await seen(web, token, "key")) == 13
        await send(web, "DELETE", "/box")
        assert left == [4]

    run(story)


def test_temporary_feed_ends_and_frees_its_log(run):
    async def story(web):
        await start(web)
        await send(web, "PUT", "/box/a")
        status = await api(web, "GET", "change-feed")
        assert (status["enabled"], bool(status["expires"]), status["size_bytes"] > 0) == (True,) * 3
        web.clock.at += MS_PER_DAY

        async def has_ended():
            status = await api(web, "GET", "change-feed")
            return not status["enabled"] and not status["size_bytes"]

        await until(has_ended)
        await send(web, "PUT", "/box/a")
        await until(has_ended)

    run(story)


def test_token_survives_a_restart_but_not_a_return_to_an_earlier_state(tmp_path, opener):
    live, copy = tmp_path / "live", tmp_path / "copy"

    async def story():
        async with opener(live) as web:
            early = await start(web)
        shutil.copytree(live, copy)
        async with opener(live) as web:
            await send(web, "PUT", "/box/undone")
            late = (await api(web, "GET", "changes", token=early))["token"]
        shutil.rmtree(live)
        copy.rename(live)
        async with opener(live) as web:
            assert (await api(web, "GET", "changes", token=late))["gap"]
            await send(web, "PUT", "/box/same-number")
            assert (await api(web, "GET", "changes", token=late))["gap"]
            assert await seen(web, early, "key") == [("same-number",)]

    anyio.run(story)


def test_watch_resumes_from_its_token_file(tmp_path):
    saved = tmp_path / "token"
    with S3Server(buckets=("box",), syncs=False) as server:
        s3 = server.client("s3")
        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }

        def watch(*more, bucket="box"):
            line = ["watch", bucket, "--once", "--url", server.endpoint_url]
            line += ["--token-file", str(saved), *more]
            result = CliRunner().invoke(cli, line, env=keys, standalone_mode=False)
            assert result.exception is None
            return result.return_value, result.stdout, result.stderr

        assert watch() == (0, "", "")
        s3.put_object(Bucket="box", Key="a\x1b", Body=b"abc")
        _, text, _ = watch("--versions")
        assert (text.split()[1:5], "\x1b" in text) == (["put", "3", "B", "null"], False)
        s3.delete_object(Bucket="box", Key="a\x1b")
        saved.write_text(saved.read_text() + "\r\n", encoding="utf-16")
        assert json.loads(watch("--json")[1])["key"] == "a\x1b"
        assert watch() == (0, "", "")
        s3.delete_bucket(Bucket="box")
        assert watch()[0] == 1
        s3.create_bucket(Bucket="box")
        assert watch("--json")[:2] == (3, '{"gap": true}\n')
