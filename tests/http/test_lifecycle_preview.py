"""The lifecycle dry run, through the admin API and the command line."""

from __future__ import annotations

import json
import re
from collections import Counter
from random import Random

import pytest
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.jobs.job import JobState
from objstore.model.instant import MS_PER_DAY
from objstore.s3.syntax.dates import iso_date
from objstore.testing import S3Server
from tests.http.test_lifecycle_configuration import (
    ABORT,
    EXPIRE,
    LIFECYCLE,
    MARKERS,
    TAG,
    document,
    element,
    move,
    noncurrent,
    rule,
)

RULES = document(
    rule(EXPIRE + noncurrent(NoncurrentDays=2) + ABORT, "<Prefix>logs/</Prefix>", "logs"),
    rule(noncurrent(NoncurrentDays=1), TAG, "tagged"),
    rule(noncurrent(NoncurrentDays=1, NewerNoncurrentVersions=2), "<Prefix>d</Prefix>", "keep"),
    rule(MARKERS, "<Prefix>docs/</Prefix>", "markers"),
    rule(move("STANDARD_IA", Days=4), "<ObjectSizeGreaterThan>2</ObjectSizeGreaterThan>", "cool"),
    rule(element("Expiration", Days=1), rule_id="off", status="Disabled"),
)
DELETIONS = {"delete_current", "delete_noncurrent", "remove_delete_marker", "abort_upload"}


async def set_versioning(web, status):
    body = element("VersioningConfiguration", Status=status).encode()
    assert (await web.ask("PUT", "/box", (("versioning", ""),), body=body)).status == 200


async def advance(web, days):
    web.clock.at += days * MS_PER_DAY
    jobs = [job for job in web.node.jobs if job.name in {"lifecycle", "transition"}]
    while JobState.BUSY in [await job.work() for job in jobs]:
        continue


async def page(web, **request):
    body = json.dumps({"bucket": "box", **request}).encode()
    return json.loads((await web.ask("POST", "/_/api/v1/lifecycle-preview", body=body)).body)


async def preview(web, **request):
    """Return the action and the sample of every event, from all pages."""
    events, after = [], ""
    while after is not None:
        found = await page(web, **request, samples=1000, after=after)
        after = found["next"]
        for result in found["results"]:
            assert result["count"] == len(result["samples"])
            assert result["bytes"] == sum(sample["size"] for sample in result["samples"])
            events += [(result["action"], sample) for sample in result["samples"]]
    return events


async def contents(web):
    """Return the storage class, or an empty string, by key and version or upload ID."""
    body = b"".join(
        [(await web.ask("GET", "/box", ((n, ""),))).body for n in ("versions", "uploads")]
    )
    rows = re.findall(r"<(Version|DeleteMarker|Upload)>(.*?)</\1>", body.decode())
    fields = [dict(re.findall(r"<(\w+)>([^<]*)</", row)) for _, row in rows]
    return {
        (f["Key"], f.get("VersionId") or f["UploadId"]): f.get("StorageClass", "") for f in fields
    }


async def fill(web, rng, versioning):
    if versioning:
        await set_versioning(web, "Enabled")
    for step in range(90):
        web.clock.at += rng.randrange(MS_PER_DAY // 8)
        path = f"/box/{rng.choice(('logs', 'docs', 'other'))}/{rng.randrange(4)}"
        choice = rng.random()
        if choice < 0.2:
            await web.ask("DELETE", path)
        elif choice < 0.3:
            await web.ask("POST", path, (("uploads", ""),))
        else:
            tags = (("x-amz-tagging", rng.choice(("a=1", "a=2", "b=1"))),)
            await web.ask("PUT", path, (), tags, b"x" * rng.randrange(10))
        if step == 70 and versioning == "Suspended":
            await set_versioning(web, versioning)


@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
def test_the_dry_run_predicts_what_happens_on_each_day(run, monkeypatch, versioning):
    monkeypatch.setattr("objstore.service.buckets.lifecycle_preview._PAGE_ROWS", 3)

    async def story(web):
        await fill(web, Random(versioning), versioning)
        before = await contents(web)
        end = iso_date(web.clock.at + 12 * MS_PER_DAY)
        events = await preview(web, rules=RULES.decode(), at=end)
        assert await contents(web) == before
        assert len({action for action, _ in events}) >= (5 if versioning else 3)
        await web.ask("PUT", "/box", LIFECYCLE, body=RULES)
        for day in range(13):
            await advance(web, min(day, 1))
            expected, new_markers = dict(before), Counter()
            for action, sample in events:
                name = (sample["key"], sample["version_id"] or sample["upload_id"])
                if sample["due"] > iso_date(web.clock.at):
                    continue
                if action == "transition":
                    expected[name] = "STANDARD_IA"
                elif action in DELETIONS and name[1]:
                    del expected[name]
                if versioning and action in {"add_delete_marker", "delete_current"}:
                    new_markers[name[0]] += 1
                new_markers[name[0]] -= name[1] is None
            found = await contents(web)
            old = {
                name: shown
                for name, shown in found.items()
                if shown or (before.get(name) == "" and name in expected)
            }
            assert old == expected, f"day {day}"
            assert Counter(key for key, _ in found.keys() - old.keys()) == +new_markers, (
                f"day {day}"
            )

    run(story)


def test_locked_versions_are_reported_until_their_retention_ends(run):
    async def story(web):
        await web.ask("PUT", "/locked", (), (("x-amz-bucket-object-lock-enabled", "true"),))
        retention = (
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-object-lock-retain-until-date", "2030-01-01T12:00:00Z"),
        )
        for lock in (retention, (("x-amz-object-lock-legal-hold", "ON"),), ()):
            empty_md5 = ("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")
            assert (await web.ask("PUT", "/locked/k", (), (*lock, empty_md5))).status == 200
        request = {
            "bucket": "locked",
            "rules": document(rule(noncurrent(NoncurrentDays=1))).decode(),
        }
        assert [action for action, _ in await preview(web, **request, at="2030-01-01")] == [
            "locked"
        ] * 2
        held, (action, sample) = await preview(web, **request, at="2030-01-02")
        assert (held[0], action, sample["due"]) == (
            "locked",
            "delete_noncurrent",
            "2030-01-01T12:00:00.000Z",
        )

    run(story)


def test_a_scan_survives_the_deletion_of_its_position_but_not_new_rules(run, monkeypatch):
    monkeypatch.setattr("objstore.service.buckets.lifecycle_preview._PAGE_ROWS", 3)

    async def story(web):
        await set_versioning(web, "Enabled")
        ids = [(await web.ask("PUT", "/box/k")).headers["x-amz-version-id"] for _ in range(5)]
        await web.ask("PUT", "/box", LIFECYCLE, body=document(rule(noncurrent(NoncurrentDays=1))))
        first = await page(web, at="2030-01-01")
        await web.ask("DELETE", "/box/k", (("versionId", ids[2]),))
        second = await page(web, after=first["next"])
        samples = first["results"][0]["samples"] + second["results"][0]["samples"]
        assert [sample["version_id"] for sample in samples] == ids[3::-1]
        await web.ask("PUT", "/box", LIFECYCLE, body=RULES)
        assert (await page(web, after=first["next"]))["code"] == "PreviewOutdated"

    run(story)


def test_bad_requests_and_missing_permissions(run):
    resource = {"Effect": "Allow", "Principal": "*", "Resource": "arn:aws:s3:::box"}
    in_docs = {"StringLike": {"s3:prefix": "logs/mine/*"}}
    statements = [
        {**resource, "Action": "s3:GetLifecycleConfiguration"},
        {**resource, "Action": "s3:ListBucket", "Condition": in_docs},
    ]

    async def story(web):
        assert (await page(web))["code"] == "NoSuchLifecycleConfiguration"
        assert (await page(web, bucket="none"))["code"] == "NoSuchBucket"
        assert (await page(web, rules=document(rule("")).decode()))["code"] == "InvalidRequest"
        await web.ask("PUT", "/box", LIFECYCLE, body=RULES)
        for wrong in (
            {"at": "2031-02-30"},
            {"at": "2020-01-01"},
            {"at": "9999-12-31"},
            {"after": "é"},
            {"after": "AAAA"},
        ):
            assert (await page(web, **wrong))["code"] == "InvalidParameter", wrong
        for key in ("logs/mine/a", "logs/other"):
            await web.ask("PUT", f"/box/{key}")
            await web.ask("POST", f"/box/{key}", (("uploads", ""),))
        ann = web.as_user("ann-key", "ann-secret-0123")
        assert (await page(ann))["action"] == "s3:GetLifecycleConfiguration"
        await web.ask(
            "PUT", "/box", (("policy", ""),), body=json.dumps({"Statement": statements}).encode()
        )
        assert (await page(ann))["action"] == "s3:ListBucket"
        assert (await page(ann, rules=RULES.decode()))["action"] == "s3:PutLifecycleConfiguration"
        found = await page(ann, prefix="logs/mine/", at="2030-01-01")
        assert (found["scanned"], found["includes_uploads"]) == (1, False)
        assert [result["samples"][0]["key"] for result in found["results"]] == ["logs/mine/a"]

    run(story)


def test_the_command_adds_up_the_results(tmp_path):
    rules = tmp_path / "rules.json"
    expire = {
        "ID": "old",
        "Status": "Enabled",
        "Filter": {"Prefix": "logs/"},
        "Expiration": {"Days": 3},
    }
    rules.write_text(json.dumps({"Rules": [expire]}), encoding="utf-16")
    with S3Server(buckets=("box",), syncs=False) as server:
        for key in ("logs/a", "logs/b", "logs/c", "other"):
            server.client("s3").put_object(Bucket="box", Key=key, Body=b"x" * 1024)
        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
        }

        def command(*more):
            line = [
                "lifecycle",
                "preview",
                "box",
                "--url",
                server.endpoint_url,
                "--rules",
                str(rules),
                *more,
            ]
            return CliRunner().invoke(cli, line, env=keys, catch_exceptions=False).output

        assert command().startswith("No action is due by ")
        lines = command("--at", "2099-01-01", "--samples", "1").splitlines()
        assert lines[0] == "Rule old permanently deletes 3 objects (3.0 KiB)"
        assert (lines[1].split()[-1], lines[2]) == ("logs/a", "  ... and 2 more")
        report = json.loads(command("--at", "2099-01-01", "--json"))
        assert (report["scanned"], report["results"][0]["bytes"]) == (3, 3072)
        rules.write_text('{"Rules": [}')
        assert command().startswith(f"InvalidRuleFile: {rules}: line 1: invalid JSON")
