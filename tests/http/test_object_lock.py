"""Object lock on a whole node: every write path, every way to remove a version, permissions and clock jumps."""

from __future__ import annotations

import hashlib
from base64 import b64encode
from functools import partial

import anyio
import pytest
from prometheus_client.parser import text_string_to_metric_families

from objstore.config.settings import KmsSettings
from objstore.model.instant import MS_PER_DAY as DAY
from objstore.s3.objects.object_lock import date_text
from tests.http.conftest import START_MS, open_web
from tests.http.test_forms import post, signed
from tests.kit.clients.actor import Actor, allow, deny
from tests.kit.clients.browser import PAGE, Browser
from tests.kit.fakes.machine_clock import MachineClock

MODE, UNTIL, HOLD = (
    f"x-amz-object-lock-{name}" for name in ("mode", "retain-until-date", "legal-hold")
)
BYPASS = ("x-amz-bypass-governance-retention", "true")
WITH_LOCK = ("x-amz-bucket-object-lock-enabled", "true")
LOCKED = (403, "Access Denied because object protected by object lock.")


def after(days):
    return date_text(START_MS + int(days * DAY))


def lock(mode, days):
    return [(MODE, mode), (UNTIL, after(days))]


def md5(body):
    return "content-md5", b64encode(hashlib.md5(body).digest()).decode()


def outcome(answer):
    return answer.status, answer.element("Message")


def configuration(default=""):
    rule = f"<Rule><DefaultRetention>{default}</DefaultRetention></Rule>" if default else ""
    return f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"


class Box:
    """The requests of one caller for the bucket `box`."""

    def __init__(self, actor):
        self.actor = actor

    async def ask(self, method, key="", query="", body="", headers=(), version=None):
        pairs = [
            (name, value) for name, _, value in (p.partition("=") for p in query.split("&")) if name
        ]
        pairs += [("versionId", version)] if version else []
        content = body.encode()
        headers = [*headers, md5(content)] if content else headers
        return await self.actor.s3(method, f"/box/{key}", pairs, headers, content)

    async def configure(self, default=""):
        return await self.ask("PUT", "", "object-lock", configuration(default))

    async def set_versioning(self, status):
        body = f"<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
        return await self.ask("PUT", "", "versioning", body)

    async def put(self, key, headers=()):
        answer = await self.ask("PUT", key, body="data", headers=headers)
        assert answer.status == 200, answer.body
        return answer.headers["x-amz-version-id"]

    async def upload(self, key, headers=()):
        created = await self.ask("POST", key, "uploads", headers=headers)
        query = f"uploadId={created.element('UploadId')}"
        etag = (await self.ask("PUT", key, f"{query}&partNumber=1", "data")).headers["etag"]
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
        done = await self.actor.s3("POST", f"/box/{key}", [tuple(query.split("="))], body=body)
        assert done.status == 200, done.body

    async def lock_of(self, key):
        answer = await self.ask("HEAD", key)
        assert answer.status == 200
        return tuple(answer.headers.get(name) for name in (MODE, UNTIL, HOLD))

    async def retain(self, key, mode=None, until=None, headers=()):
        inner = f"<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>" if mode else ""
        return await self.ask("PUT", key, "retention", f"<Retention>{inner}</Retention>", headers)

    async def hold(self, key, status, headers=()):
        body = f"<LegalHold><Status>{status}</Status></LegalHold>"
        return await self.ask("PUT", key, "legal-hold", body, headers)

    async def delete(self, key, version, headers=()):
        return await self.ask("DELETE", key, headers=headers, version=version)

    async def delete_batch(self, key, version, headers=()):
        body = f"<Delete><Object><Key>{key}</Key><VersionId>{version}</VersionId></Object></Delete>"
        return (await self.ask("POST", "", "delete", body, headers)).code


async def locked_box(web, default=""):
    box = Box(Actor(web))
    assert (await box.ask("PUT", headers=[WITH_LOCK])).status == 200
    if default:
        assert (await box.configure(default)).status == 200
    return box


def lock_events(web):
    families = text_string_to_metric_families(web.node.metrics.exposition()[0].decode())
    samples = next(one for one in families if one.name == "objstore_object_lock_events").samples
    return {sample.labels["event"]: sample.value for sample in samples if sample.value}


def test_lock_is_enabled_on_an_existing_bucket_and_never_disabled(run):
    async def story(web):
        box = Box(Actor(web))
        await box.ask("PUT", "old", body="data")
        assert (await box.ask("GET", "", "object-lock")).status == 404
        assert (await box.configure()).code == "InvalidBucketState"
        assert (await box.ask("PUT", headers=[WITH_LOCK])).code == "BucketAlreadyOwnedByYou"
        assert (await box.ask("PUT", "k", "", "data", [(HOLD, "ON")])).code == "InvalidRequest"
        assert (await box.hold("old", "ON")).code == "InvalidRequest"
        assert (await box.delete("old", "null", [BYPASS])).code == "InvalidArgument"

        await box.set_versioning("Enabled")
        await box.configure("<Mode>COMPLIANCE</Mode><Years>1</Years>")
        assert (await box.ask("GET", "", "object-lock")).element("Years") == "1"
        assert await box.lock_of("old") == (None, None, None)
        for query in ("retention", "legal-hold"):
            assert (await box.ask("GET", "old", query)).code == "NoSuchObjectLockConfiguration"
        await box.retain("old", "COMPLIANCE", after(1))
        assert outcome(await box.delete("old", "null")) == LOCKED
        await box.put("new")

        assert (await box.configure()).status == 200
        assert (await box.set_versioning("Suspended")).code == "InvalidBucketState"
        assert (await box.ask("DELETE", "", "object-lock")).status in {405, 501}
        assert (await box.ask("GET", "", "object-lock")).element("ObjectLockEnabled") == "Enabled"
        assert await box.lock_of("new") == ("COMPLIANCE", after(365), None)

    run(story)


@pytest.mark.parametrize("directories", [1, 3])
def test_every_write_path_gets_the_default_or_its_own_lock(run, directories):
    """Other stores missed the default for multipart and form uploads or beside a legal hold, and let copies inherit a lock."""

    async def story(web):
        box = await locked_box(web, "<Mode>GOVERNANCE</Mode><Days>2</Days>")
        await box.put("source", [*lock("COMPLIANCE", 50), (HOLD, "ON")])
        browser = Browser(web)
        await browser.sign_in()

        async def copy(key, headers):
            await box.ask("PUT", key, headers=[("x-amz-copy-source", "box/source"), *headers])

        async def form(key, headers):
            await post(web, signed(key, dict(headers)))

        async def console(key, headers):
            await browser.ask("PUT", f"/s3/box/{key}", headers=(*PAGE, *headers), body=b"data")

        for write in (box.put, box.upload, copy, form, console):
            for headers, expected in (
                ([], ("GOVERNANCE", after(2), None)),
                ([(HOLD, "ON")], ("GOVERNANCE", after(2), "ON")),
                (lock("COMPLIANCE", 1), ("COMPLIANCE", after(1), None)),
            ):
                key = f"{write.__name__}{len(headers)}"
                await write(key, headers)
                assert await box.lock_of(key) == expected, key

    run(story, buckets=(), directories=directories)


def test_nothing_removes_a_compliance_version_before_its_date(run):
    async def story(web):
        box, root = await locked_box(web), Actor(web)
        writer = Box(await root.user("writer", allow("s3:*")))
        version = await writer.put("dir/k", lock("COMPLIANCE", 1))
        force = [("x-minio-force-delete", "true")]
        assert (await box.delete("dir/k", version, force)).status == 501
        assert await box.delete_batch("dir/k", version, force) == "NotImplemented"
        for headers in ([], [BYPASS]):
            assert outcome(await box.delete("dir/k", version, headers)) == LOCKED
            assert await box.delete_batch("dir/k", version, headers) == "AccessDenied"
        for mode, days in (("COMPLIANCE", 0.5), ("GOVERNANCE", 9), (None, 0)):
            assert outcome(await box.retain("dir/k", mode, after(days), [BYPASS])) == LOCKED
        browser = Browser(web)
        await browser.sign_in()
        query, headers = [("versionId", version)], (*PAGE, BYPASS)
        answer = await browser.ask("DELETE", "/s3/box/dir/k", query=query, headers=headers)
        assert outcome(answer) == LOCKED

        await box.ask("PUT", "dir/k", "tagging", "<Tagging><TagSet/></Tagging>")
        assert (await box.retain("dir/k", "COMPLIANCE", after(2))).status == 200
        await root.do("iam/DeleteAccessKey", UserName="writer", AccessKeyId=writer.actor.keys[0])
        await root.do("iam/DeleteUserPolicy", UserName="writer", PolicyName="own")
        await root.do("iam/DeleteUser", UserName="writer")
        await box.put("dir/k")
        for key in ("dir", "dir/", "dir/k"):
            assert (await box.delete(key, None)).headers["x-amz-delete-marker"] == "true"
        assert (await box.hold("dir/k", "ON")).status == 405
        assert (await box.ask("DELETE", headers=force)).code == "NotImplemented"

        web.clock.at += 2 * DAY - 1
        assert outcome(await box.delete("dir/k", version)) == LOCKED
        assert (await box.ask("GET", "dir/k", version=version)).body == b"data"
        web.clock.at += 1
        assert (await box.delete("dir/k", version, [BYPASS])).status == 204
        assert lock_events(web) == {"denied_deletion": 6, "denied_retention_change": 3}

    run(story, buckets=())


def test_an_account_with_locked_data_cannot_be_deleted(run):
    async def story(web):
        root = Actor(web)
        await root.do("iam/CreateAccount", AccountName="tenant")
        key = (await root.do("iam/CreateAccountKey", AccountName="tenant"))["AccessKey"]
        box = Box(Actor(web, (key["AccessKeyId"], key["SecretAccessKey"])))
        await box.ask("PUT", headers=[WITH_LOCK])
        await box.put("k", [(HOLD, "ON")])
        assert (await root.api("POST", "iam/DeleteAccount", {"AccountName": "tenant"}))[0] == 409
        assert await box.lock_of("k") == (None, None, "ON")

    run(story, buckets=())


def test_governance_needs_the_header_and_the_permission_and_yields_to_a_hold(run):
    async def story(web):
        box = await locked_box(web, "<Mode>GOVERNANCE</Mode><Days>5</Days>")
        no_bypass = deny("s3:BypassGovernanceRetention")
        user = Box(await Actor(web).user("user", allow("s3:*"), no_bypass))
        one, two = await box.put("one"), await box.put("two")
        assert outcome(await box.delete("one", one)) == LOCKED
        assert outcome(await user.delete("one", one, [(BYPASS[0], "false")])) == LOCKED
        assert outcome(await user.delete("one", one, [BYPASS])) == (403, "Access Denied")
        assert await user.delete_batch("one", one, [BYPASS]) == "AccessDenied"
        assert (await user.retain("one", headers=[BYPASS])).status == 403
        assert outcome(await box.retain("one", "COMPLIANCE", after(5))) == LOCKED
        assert (await user.retain("one", "GOVERNANCE", after(6))).status == 200

        await box.hold("one", "ON")
        assert (await box.retain("one", headers=[BYPASS])).status == 200
        assert await box.lock_of("one") == (None, None, "ON")
        assert outcome(await box.delete("one", one, [BYPASS])) == LOCKED
        await box.hold("one", "OFF")
        assert (await box.ask("GET", "one", "legal-hold")).element("Status") == "OFF"
        assert (await user.delete("one", one)).status == 204
        assert await box.delete_batch("two", two, [BYPASS]) == ""
        events = lock_events(web)
        assert (events["bypassed_deletion"], events["bypassed_retention_change"]) == (1, 1)

    run(story, buckets=())


def test_lock_headers_follow_the_permissions(run):
    async def story(web):
        box, both = await locked_box(web), [*lock("GOVERNANCE", 1), (HOLD, "ON")]
        await box.put("k", both)
        for subject, shown in (
            ("Retention", (None, None, "ON")),
            ("LegalHold", ("GOVERNANCE", after(1), None)),
        ):
            user = Box(await Actor(web).user(subject, allow("s3:*"), deny(f"s3:*Object{subject}")))
            assert await user.lock_of("k") == shown
            assert (await user.ask("PUT", "other", "", "data", both)).status == 403

    run(story, buckets=())


def test_conditions_see_the_lock_of_headers_and_documents(run):
    async def story(web):
        box = await locked_box(web)
        await box.put("k")
        conditions = (
            {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}},
            {"DateLessThan": {"s3:object-lock-retain-until-date": after(2)}},
            {"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}},
            {"StringEquals": {"s3:object-lock-legal-hold": "OFF"}},
        )
        actions = ["s3:PutObject", "s3:PutObjectRetention", "s3:PutObjectLegalHold"]
        denials = [deny(actions, Condition=condition) for condition in conditions]
        user = Box(await Actor(web).user("user", allow("s3:*"), *denials))
        decoy = [*lock("GOVERNANCE", 5), (HOLD, "ON")]
        for mode, days, status in (
            ("GOVERNANCE", 1, 403),
            ("COMPLIANCE", 5, 403),
            ("GOVERNANCE", 10.001, 403),
            ("GOVERNANCE", 10, 200),
        ):
            assert (await user.retain("k", mode, after(days), decoy)).status == status
            assert (await user.ask("PUT", "new", "", "data", lock(mode, days))).status == status
        assert (await user.hold("k", "OFF", decoy)).status == 403
        assert (await user.hold("k", "ON")).status == 200

    run(story, buckets=())


@pytest.mark.parametrize(("is_allowed", "status"), [(False, 400), (True, 200)])
def test_a_locked_upload_needs_a_checksum(run, is_allowed, status):
    async def story(web):
        box = await locked_box(web)

        async def statuses(headers=()):
            upload = (await box.ask("POST", "k", "uploads", headers=headers)).element("UploadId")
            part = [("uploadId", upload), ("partNumber", "1")]
            return [
                (await web.ask("PUT", "/box/k", (), headers, b"data")).status,
                (await web.ask("PUT", "/box/k", part, (), b"data")).status,
            ]

        assert await statuses() == [200, 200]
        assert await statuses(lock("GOVERNANCE", 1)) == [status, status]
        await box.configure("<Mode>GOVERNANCE</Mode><Days>1</Days>")
        assert await statuses() == [status, status]
        crc = [("x-amz-checksum-crc32", "rfPzYw==")]
        assert (await web.ask("PUT", "/box/k", (), crc, b"data")).status == 200

    run(story, buckets=(), allow_lock_without_checksum=is_allowed)


def test_far_dates_are_kept_and_bad_input_stores_nothing(run):
    async def story(web):
        box = await locked_box(web)
        await box.put("k")
        for until, code in (
            ("2030-02-30T00:00:00Z", "MalformedXML"),
            ("2030-01-01T25:00:00Z", "MalformedXML"),
            ("2030-01-01", "MalformedXML"),
            ("10000-01-01T00:00:00Z", "MalformedXML"),
            ("9999-12-31T23:59:59-01:00", "MalformedXML"),
            ("0001-01-01T00:00:00Z", "InvalidArgument"),
            (after(0), "InvalidArgument"),
        ):
            assert (await box.retain("k", "GOVERNANCE", until)).code == code, until
            headers = [(MODE, "GOVERNANCE"), (UNTIL, until)]
            assert (await box.ask("PUT", "bad", "", "data", headers)).code == "InvalidArgument"
        for headers in ([(MODE, "GOVERNANCE")], lock("governance", 1), [(HOLD, "on")]):
            assert (await box.ask("PUT", "bad", "", "data", headers)).code == "InvalidArgument"
        for default, code in (
            ("<Days>0</Days>", "InvalidRetentionPeriod"),
            ("<Days>36501</Days>", "InvalidArgument"),
            ("<Years>101</Years>", "InvalidArgument"),
            ("<Days>1.5</Days>", "MalformedXML"),
            ("<Days>1</Days><Years>1</Years>", "MalformedXML"),
            ("<Days>1</Days><Hours>1</Hours>", "MalformedXML"),
            ("<Days>1</Days><DefaultEventHold/>", "NotImplemented"),
        ):
            assert (await box.configure(f"<Mode>COMPLIANCE</Mode>{default}")).code == code, default
        assert (await box.hold("k", "on")).code == "MalformedXML"
        event = "<Retention><EventHold>ON</EventHold></Retention>"
        assert (await box.ask("PUT", "k", "retention", event)).status == 501
        assert (await box.ask("HEAD", "bad")).status == 404
        await box.put("k")
        assert await box.lock_of("k") == (None, None, None)

        for until, shown in (
            ("2106-02-07T08:28:16.123456+02:00", "2106-02-07T06:28:16.123Z"),
            ("9999-12-31T23:59:59.999Z", "9999-12-31T23:59:59.999Z"),
        ):
            await box.retain("k", "COMPLIANCE", until)
            assert (await box.ask("GET", "k", "retention")).element("RetainUntilDate") == shown

    run(story, buckets=())


def test_a_clock_jump_does_not_allow_the_reencryption_of_a_locked_version(tmp_path):
    clock = MachineClock(START_MS)
    arn = "<KMSKeyArn>arn:aws:kms:us-east-1:111122223333:key/app</KMSKeyArn>"
    body = f"<ObjectEncryption><SSE-KMS>{arn}</SSE-KMS></ObjectEncryption>".encode()

    async def story():
        kms = KmsSettings(kms_keys=("app",))
        async with open_web(tmp_path, clock=clock, buckets=(), kms=kms) as web:
            await locked_box(web, "<Mode>COMPLIANCE</Mode><Days>1</Days>")
            headers = [("x-amz-server-side-encryption", "AES256"), md5(b"")]
            assert (await web.ask("PUT", "/box/k", headers=headers)).status == 200
            update = partial(
                web.ask, "PUT", "/box/k", [("encryption", "")], body=body, headers=[md5(body)]
            )
            clock.jump(10 * DAY)
            assert (await update()).code == "AccessDenied"
            clock.run(2 * DAY)
            assert (await update()).status == 200

    anyio.run(story)


def test_a_clock_jump_releases_nothing_and_shortens_no_default(tmp_path):
    clock = MachineClock(START_MS)

    async def story():
        async with open_web(tmp_path, clock=clock, buckets=()) as web:
            box = await locked_box(web, "<Mode>COMPLIANCE</Mode><Days>1</Days>")
            version = await box.put("k")
            clock.jump(-9 * DAY)
            for write in (box.put, box.upload):
                await write("behind")
                assert (await box.lock_of("behind"))[1] == date_text(START_MS + DAY - 1000)
            clock.jump(19 * DAY)
            assert outcome(await box.delete("k", version)) == LOCKED

        async with open_web(tmp_path, clock=clock, buckets=()) as web:
            root = Actor(web)
            box = Box(root)
            assert outcome(await box.delete("k", version)) == LOCKED
            assert outcome(await box.retain("k")) == LOCKED
            assert "ahead of" in (await root.api("GET", "cluster"))[1]["problems"]["clock"]
            assert (await root.api("GET", "clock"))[1]["offset_s"] == 10 * DAY / 1000
            user = await root.user("user", allow("s3:*"))
            assert (await user.api("POST", "clock/accept", {}))[0] == 403
            assert (await root.api("POST", "clock/accept", {}))[1]["problem"] == ""
            assert (await box.delete("k", version)).status == 204

    anyio.run(story)
