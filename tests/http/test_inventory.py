"""Inventory on a whole node: configurations, reports, their schedule and their failures (s3 rule 6.10)."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import re
from datetime import datetime
from importlib import import_module

import anyio
import pytest

from objstore.jobs.buckets import inventory as job_module
from objstore.model.instant import MS_PER_DAY
from objstore.model.merge import Provenance
from objstore.s3.configurations.inventory import OPTIONAL_FIELDS
from objstore.s3.objects.merge import merge_headers
from objstore.service.reports import inventory, inventory_rows
from objstore.service.reports.delivery import Delivery
from tests.http.test_access_logs import keys, send, set_policy, user_with
from tests.kit.clients.actor import Actor
from tests.kit.clients.reports import csv_rows
from tests.kit.waiting import until

BUCKETS = ("box", "logs")
SERVICE = {"Service": "s3.amazonaws.com"}
VERSIONED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


def document(name="daily", fields=("Size",), *, target="logs", destination="", more="", **values):
    values = {"format": "CSV", "frequency": "Daily", "versions": "Current", "on": "true"} | values
    listed = "".join(f"<Field>{field}</Field>" for field in fields)
    return (
        f"<InventoryConfiguration><Id>{name}</Id><IsEnabled>{values['on']}</IsEnabled>{more}"
        f"<Destination><S3BucketDestination><Bucket>arn:aws:s3:::{target}</Bucket><Format>{values['format']}</Format>"
        f"{destination}</S3BucketDestination></Destination><Schedule><Frequency>{values['frequency']}</Frequency></Schedule>"
        f"<IncludedObjectVersions>{values['versions']}</IncludedObjectVersions>"
        f"<OptionalFields>{listed}</OptionalFields></InventoryConfiguration>"
    )


async def ask(web, method, text="", name="daily"):
    return await web.ask(method, "/box", (("inventory", ""), ("id", name)), body=text.encode())


async def configure(web, *arguments, **values):
    answer = await ask(web, "PUT", document("daily", *arguments, **values))
    assert answer.status == 204, answer.body


async def status(web):
    answer = await web.ask("GET", "/_/api/v1/inventories", (("bucket", "box"),))
    return json.loads(answer.body)["inventories"][0]


async def run_now(web, name="daily"):
    body = json.dumps({"bucket": "box", "id": name}).encode()
    return await web.ask("POST", "/_/api/v1/inventories/run", body=body)


async def settled(web):
    async def is_settled():
        return (await status(web))["state"] != "running"

    await until(is_settled)
    return await status(web)


async def report(web):
    """Return the manifest and the data files of the last report, after verifying their checksums."""
    current = await settled(web)
    assert current["state"] == "scheduled", current
    path = f"/{current['last']['manifest_bucket']}/{current['last']['manifest_key']}"
    text = (await web.ask("GET", path)).body
    checksum = await web.ask("GET", path.replace(".json", ".checksum"))
    assert checksum.body.decode().strip() == hashlib.md5(text).hexdigest()
    manifest, files = json.loads(text), []
    for file in manifest["files"]:
        data = (await web.ask("GET", f"/{current['last']['manifest_bucket']}/{file['key']}")).body
        assert (len(data), hashlib.md5(data).hexdigest()) == (file["size"], file["MD5checksum"])
        files.append(data)
    return manifest, files


def job_of(web):
    return next(job for job in web.node.jobs if job.name == "inventory")


@pytest.fixture
def small_files(monkeypatch):
    monkeypatch.setattr(inventory_rows, "_PAGE", 2)
    monkeypatch.setattr(job_module, "FILE_ROWS_MAX", 4)


def test_invalid_configurations_are_rejected(run, monkeypatch):
    monkeypatch.setattr(inventory, "find_spec", lambda _: None)
    both = "<Encryption><SSE-S3/><SSE-KMS/></Encryption>"

    async def story(web):
        for text, code in [
            (document("other"), "IdMismatch"),
            (document().replace("arn:aws:s3:::", ""), "InvalidS3DestinationBucket"),
            (document(target="missing"), "InvalidS3DestinationBucket"),
            (document(fields=("Color",)), "MalformedXML"),
            (document(frequency="Hourly"), "MalformedXML"),
            (document(format="JSON"), "MalformedXML"),
            (document(more=f"<Filter><Prefix>{'x' * 1025}</Prefix></Filter>"), "MalformedXML"),
            (document(destination=both), "MalformedXML"),
            (document(destination="<AccountId>1</AccountId>"), "InvalidArgument"),
            (document(destination="<AccountId>111111111111</AccountId>"), "AccessDenied"),
            (document(format="Parquet"), "NotImplemented"),
        ]:
            assert (await ask(web, "PUT", text)).code == code, text
        assert (await ask(web, "PUT", document("a/b"), "a/b")).code == "InvalidArgument"
        for answer in (await ask(web, "GET"), await ask(web, "DELETE")):
            assert answer.code == "NoSuchConfiguration"
        assert (await run_now(web)).status == 404

    run(story, buckets=BUCKETS)


def test_configurations_are_read_back_paged_and_deleted_with_their_bucket(run, monkeypatch):
    monkeypatch.setattr(inventory, "_PAGE", 2)
    monkeypatch.setattr(inventory, "_CONFIGURATIONS_MAX", 3)
    destination = "<Prefix>p</Prefix><Encryption><SSE-KMS><KeyId>k</KeyId></SSE-KMS></Encryption>"
    more = "<Filter><Prefix>a&amp;b</Prefix></Filter>"

    async def story(web):
        for name in ("a", "b", "daily", "extra"):
            text = document(name, ("ETag", "Size"), on="false", destination=destination, more=more)
            answer = await ask(web, "PUT", text, name)
        assert answer.code == "TooManyConfigurations"
        inner = text.replace("extra", "daily").partition(">")[2]
        assert (await ask(web, "GET")).body.decode().endswith(inner)
        first = await web.ask("GET", "/box", (("inventory", ""),))
        token = ("continuation-token", first.element("NextContinuationToken"))
        second = await web.ask("GET", "/box", (("inventory", ""), token))
        assert re.findall(r"<Id>(\w+)", (first.body + second.body).decode()) == ["a", "b", "daily"]
        assert second.element("IsTruncated") == "false"
        assert (await status(web))["state"] == "disabled"
        assert (await run_now(web)).status == 409
        assert (await ask(web, "DELETE")).status == 204
        await web.ask("DELETE", "/box")
        await web.ask("PUT", "/box")
        assert b"<Id>" not in (await web.ask("GET", "/box", (("inventory", ""),))).body
        await job_of(web).work()
        assert not await job_of(web)._control.list(inventory.INVENTORIES)

    run(story, buckets=BUCKETS)


def test_a_report_of_all_versions_has_the_layout_and_the_columns_of_s3(run):
    async def story(web):
        await web.ask("PUT", "/box/in/a%20%2B%22%0A%C3%A4", body=b"null version")
        await send(web, "versioning", VERSIONED)
        lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"
        await send(web, "object-lock", lock)
        rule = (
            "<Rule><Filter/><Status>Enabled</Status><Expiration><Days>2</Days></Expiration></Rule>"
        )
        await send(web, "lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>")
        headers = (
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-object-lock-mode", "GOVERNANCE"),
            ("x-amz-object-lock-retain-until-date", "2030-01-01T00:00:00.123Z"),
            ("x-amz-object-lock-legal-hold", "ON"),
            ("x-amz-tagging", "team=a%20b"),
            ("x-amz-meta-note", 'say "x", y'),
            ("content-md5", base64.b64encode(hashlib.md5(b"").digest()).decode()),
        )
        put = await web.ask("PUT", "/box/in/locked", (), headers)
        await web.ask("DELETE", "/box/in/locked")
        await web.ask("PUT", "/box/outside", body=b"x")
        destination = "<Prefix>reports/</Prefix><Encryption><SSE-S3/></Encryption>"
        more = "<Filter><Prefix>in/</Prefix></Filter>"
        fields = OPTIONAL_FIELDS[::-1]
        await configure(web, fields, versions="All", destination=destination, more=more)
        manifest, (data,) = await report(web)
        names = manifest["fileSchema"].split(", ")
        assert names[:7] == [
            *("Bucket", "Key", "VersionId", "IsLatest", "IsDeleteMarker"),
            *("Size", "LastModifiedDate"),
        ]
        plain, marker, locked = (dict(zip(names, row, strict=True)) for row in csv_rows(data))
        assert (plain["Key"], plain["VersionId"]) == ("in/a%20%2B%22%0A%C3%A4", "")
        assert (plain["Size"], plain["EncryptionStatus"]) == ("12", "NOT-SSE")
        assert plain["LastModifiedDate"] == "2025-06-15T15:06:40.000Z"
        assert plain["LifecycleExpirationDate"] == "2025-06-18T00:00:00.000Z"
        (grant,) = json.loads(base64.b64decode(plain["ObjectAccessControlList"]))["grants"]
        assert grant["canonicalId"] == plain["ObjectOwner"]
        assert (marker["IsLatest"], marker["IsDeleteMarker"], marker["Size"]) == (
            "true",
            "true",
            "",
        )
        expected = {
            "VersionId": put.headers["x-amz-version-id"],
            "IsLatest": "false",
            "Size": "0",
            "EncryptionStatus": "SSE-S3",
            "ChecksumAlgorithm": "CRC64NVME",
            "ObjectLockMode": "GOVERNANCE",
            "ObjectLockRetainUntilDate": "2030-01-01T00:00:00.123Z",
            "ObjectLockLegalHoldStatus": "ON",
            "ObjectTags": '{"team": "a b"}',
            "UserMetadata": json.dumps({"note": 'say "x", y'}),
        }
        assert {name: locked[name] for name in expected} == expected
        folder, data_key = "reports/box/daily/", manifest["files"][0]["key"]
        symlink = f"{folder}hive/dt=2025-06-15-15-06/symlink.txt"
        assert await keys(web) == [
            f"{folder}2025-06-15T15-06Z/manifest.checksum",
            f"{folder}2025-06-15T15-06Z/manifest.json",
            data_key,
            symlink,
        ]
        links = await web.ask("GET", f"/logs/{symlink.replace('=', '%3D')}")
        assert links.body.decode() == f"s3://logs/{data_key}\n"
        assert links.headers["x-amz-server-side-encryption"] == "AES256"

    run(story, buckets=BUCKETS)


@pytest.mark.parametrize("name", ["Parquet", "ORC"])
def test_columnar_reports_have_typed_columns(run, monkeypatch, name):
    monkeypatch.setattr(inventory_rows, "_PAGE", 1)

    async def story(web):
        for number in range(20):
            headers = (("x-amz-tagging", "team=a"), ("x-amz-meta-n", "1")) if number else ()
            await web.ask("PUT", f"/box/k%20{number:02}", (), headers, b"x" * number)
        await configure(web, OPTIONAL_FIELDS, versions="All", format=name)
        manifest, (data,) = await report(web)
        assert "e_tag" in manifest["fileSchema"]
        rows = import_module(f"pyarrow.{name.lower()}").read_table(io.BytesIO(data)).to_pylist()
        assert [(row["key"], row["size"]) for row in rows] == [(f"k {n:02}", n) for n in range(20)]
        assert (rows[0]["is_latest"], rows[0]["version_id"]) == (True, None)
        maps = [(row["object_tags"], row["user_metadata"]) for row in rows[:2]]
        assert maps == [([], []), ([("team", "a")], [("n", "1")])]
        modified = rows[0]["last_modified_date"].replace(tzinfo=None)
        assert modified == datetime.fromisoformat("2025-06-15T15:06:40")

    run(story, buckets=BUCKETS)


def test_reports_follow_the_schedule_and_can_be_started(run):
    async def story(web):
        await configure(web)
        assert (await report(web))[0]["files"] == []
        assert (await status(web))["next_run"] == "2025-06-16T00:00:00.000Z"
        await web.ask("PUT", "/box/k", body=b"x")
        await configure(web)
        assert (await settled(web))["last"]["rows"] == 0
        web.clock.at += MS_PER_DAY
        await job_of(web).work()
        assert (await settled(web))["last"]["rows"] == 1
        await configure(web, frequency="Weekly")
        assert (await settled(web))["next_run"] == "2025-06-22T00:00:00.000Z"
        await web.ask("PUT", "/box/more", body=b"x")
        assert (await run_now(web.as_user("ann-key", "ann-secret-0123"))).status == 403
        assert (await run_now(web)).status == 200
        assert (await settled(web))["last"]["rows"] == 2

    run(story, buckets=BUCKETS)


@pytest.mark.usefixtures("small_files")
@pytest.mark.parametrize("loses_file", [False, True])
def test_a_report_continues_after_a_restart(run, monkeypatch, loses_file):
    deliver, delivered, saved = Delivery.deliver, [], []

    async def hang_after_second(self, route, key, *rest):
        await deliver(self, route, key, *rest)
        delivered.append(key)
        if len(delivered) == 2:
            await anyio.sleep_forever()

    monkeypatch.setattr(Delivery, "deliver", hang_after_second)

    async def begin(web):
        await send(web, "versioning", VERSIONED)
        for number in range(11):
            put = await web.ask("PUT", f"/box/k{number % 2}", body=b"x")
            saved.append(put.headers["x-amz-version-id"])
        await configure(web, versions="All")

        async def is_hanging():
            return len(delivered) == 2

        await until(is_hanging)
        assert (await status(web))["rows"] == 4
        assert (await job_of(web).status()).is_running
        assert not [key for key in await keys(web) if "manifest" in key]
        if loses_file:
            await web.ask("DELETE", f"/logs/{delivered[0]}")

    async def finish(web):
        manifest, files = await report(web)
        assert sorted(row[2] for data in files for row in csv_rows(data)) == sorted(saved)
        assert (manifest["files"][0]["key"] == delivered[0]) != loses_file
        assert delivered[-1].endswith("manifest.checksum")

    run(begin, buckets=BUCKETS)
    run(finish, buckets=BUCKETS)


@pytest.mark.usefixtures("small_files")
def test_overlapping_coordinators_write_one_complete_report(run):
    async def story(web):
        for number in range(15):
            await web.ask("PUT", f"/box/k{number:02}", body=b"x")
        await configure(web)
        while (await status(web))["state"] == "running":
            await job_of(web).work()
        _, files = await report(web)
        assert [r[1] for data in files for r in csv_rows(data)] == [f"k{n:02}" for n in range(15)]

    run(story, buckets=BUCKETS, directories=3)


def test_a_failing_destination_is_shown_and_retried(run):
    async def story(web):
        await web.ask("PUT", "/box/k", body=b"x")
        await send(
            web, "quota", "<QuotaConfiguration><Bytes>1</Bytes></QuotaConfiguration>", "/logs"
        )
        await configure(web)
        failing = await settled(web)
        assert (failing["state"], failing["next_run"]) == ("failing", "2025-06-15T15:06:45.000Z")
        assert failing["error"].startswith("QuotaExceeded")
        await job_of(web).work()
        assert "bucket box, inventory daily: QuotaExceeded" in (await job_of(web).status()).error
        assert web.node.metrics.value("objstore_inventory_reports")["failing"] == 1
        await send(web, "quota", "<QuotaConfiguration/>", "/logs")
        web.clock.at += 5000
        await job_of(web).work()
        assert len((await report(web))[1]) == 1

    run(story, buckets=BUCKETS)


def test_a_destination_must_be_writable_by_the_caller_or_granted_to_the_service(run):
    async def story(web):
        eve = await user_with(web, ("s3:*", "arn:aws:s3:::box"))
        assert (await ask(eve, "PUT", document())).code == "AccessDenied"
        ann = web.as_user("ann-key", "ann-secret-0123")
        await ann.ask("PUT", "/anns")
        assert (await ask(web, "PUT", document(target="anns"))).code == "AccessDenied"
        condition = {
            "ArnLike": {"aws:SourceArn": "arn:aws:s3:::box"},
            "StringEquals": {"s3:x-amz-acl": "bucket-owner-full-control"},
        }
        await set_policy(ann, "anns", "Allow", SERVICE, condition)
        await configure(eve, target="anns")
        await report(web)
        assert len(await keys(ann, "anns")) == 3
        await ann.ask("DELETE", "/anns", (("policy", ""),))
        await run_now(eve)
        assert "Allow s3:PutObject to the service s3.amazonaws.com" in (await settled(web))["error"]

    run(story, buckets=BUCKETS)


def test_reports_stop_when_their_author_loses_the_destination(run):
    async def story(web):
        await configure(await user_with(web, ("s3:*", "*")))
        await report(web)
        await Actor(web).do("iam/DeleteUserPolicy", UserName="eve", PolicyName="p")
        await run_now(web)
        assert "eve, who saved the configuration" in (await settled(web))["error"]
        await configure(web)
        await job_of(web).work()
        await report(web)

    run(story, buckets=BUCKETS)


def test_a_report_shows_the_replication_status(run):
    async def story(web):
        await send(web, "versioning", VERSIONED)
        headers = merge_headers(Provenance("a" * 32, web.clock.at, is_replica=True))
        assert (await web.ask("PUT", "/box/copy", (), headers.items(), b"x")).status == 200
        await web.ask("PUT", "/box/local", body=b"x")
        await configure(web, ("ReplicationStatus",))
        _, (data,) = await report(web)
        assert csv_rows(data) == [["box", "copy", "REPLICA"], ["box", "local", ""]]

    run(story, buckets=BUCKETS)
