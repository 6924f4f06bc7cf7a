"""Server access logs on a whole node: configuration, permissions, records and delivery (s3 rule 6.4.4)."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from dataclasses import replace
from urllib.parse import quote

import anyio
import pytest

from objstore.api.minio import app as minio_app
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.model.instant import MS_PER_DAY
from objstore.server.node import open_node
from objstore.service.reports import access_log
from objstore.testing.process.due_actions import run_due_actions
from objstore.testing.raw_client import RawCall
from tests.http.conftest import HOST, Clock, Web, settings_for
from tests.kit.clients.actor import S3, Actor, allow, policy
from tests.kit.clients.minio_admin import SECRET, Admin, cheap_key
from tests.kit.clients.reports import parse_records
from tests.kit.waiting import until

PARTITIONED = (
    "<TargetObjectKeyFormat><PartitionedPrefix><PartitionDateSource>{}</PartitionDateSource>"
    "</PartitionedPrefix></TargetObjectKeyFormat>"
)
SERVICE = {"Service": "logging.s3.amazonaws.com"}


@pytest.fixture
def run(tmp_path):
    """Run a story on a node with the buckets `box` and `logs`. Each call restarts the node."""

    def run_story(story, flush_s=0.02):
        async def main():
            settings, clock = settings_for(tmp_path / "d", buckets=("box", "logs")), Clock()
            settings = replace(settings, s3=replace(settings.s3, access_log_flush_s=flush_s))
            async with open_node(settings, clock=clock) as node:
                await story(Web(node, clock, "root-key", "root-secret-0123456789"))

        anyio.run(main)

    return run_story


async def send(web, subresource, document, path="/box", method="PUT"):
    digest = base64.b64encode(hashlib.md5(document.encode()).digest()).decode()
    headers = (("content-md5", digest),)
    return await web.ask(method, path, ((subresource, ""),), headers, document.encode())


async def enable(web, target="logs", prefix="p/", more="", path="/box"):
    inner = f"<TargetBucket>{target}</TargetBucket><TargetPrefix>{prefix}</TargetPrefix>{more}"
    document = (
        f"<BucketLoggingStatus><LoggingEnabled>{inner}</LoggingEnabled></BucketLoggingStatus>"
    )
    return await send(web, "logging", document, path)


async def set_policy(web, bucket, effect, principal, condition=None):
    statement = {"Effect": effect, "Principal": principal, "Action": "s3:PutObject"}
    statement["Resource"] = f"arn:aws:s3:::{bucket}/*"
    if condition:
        statement["Condition"] = condition
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    answer = await send(web, "policy", policy, f"/{bucket}")
    assert answer.status == 204, answer.body


async def user_with(web, *statements):
    async def iam(action, **parameters):
        body = json.dumps({"UserName": "eve", **parameters}).encode()
        return json.loads((await web.ask("POST", f"/_/api/v1/iam/{action}", body=body)).body)

    allowed = [{"Effect": "Allow", "Action": a, "Resource": r} for a, r in statements]
    await iam("CreateUser")
    policy = json.dumps({"Version": "2012-10-17", "Statement": allowed})
    await iam("PutUserPolicy", PolicyName="p", PolicyDocument=policy)
    key = (await iam("CreateAccessKey"))["AccessKey"]
    return web.as_user(key["AccessKeyId"], key["SecretAccessKey"])


async def keys(web, bucket="logs"):
    return re.findall(r"<Key>(.*?)</Key>", (await web.ask("GET", f"/{bucket}")).body.decode())


def counted(web, state):
    return web.node.metrics.counts().counters["objstore_access_log_records"][state]


async def records(web, bucket="logs"):
    async def is_flushed():
        return counted(web, "accepted") == counted(web, "delivered") + counted(web, "dropped")

    await until(is_flushed)
    paths = [f"/{bucket}/{quote(key)}" for key in await keys(web, bucket)]
    return parse_records(b"".join([(await web.ask("GET", path)).body for path in paths]))


async def status(web):
    return json.loads((await web.ask("GET", "/_/api/v1/access-log", (("bucket", "box"),))).body)


async def until_error(web, text):
    async def has_error():
        error = (await status(web))["error"]
        return text in error if text else not error

    await until(has_error)


def test_a_configuration_is_validated_and_read_back(run):
    async def story(web):
        assert await status(web) == {
            "enabled": False,
            "target_bucket": "",
            "target_prefix": "",
            "error": "",
            "failing_since": None,
        }
        ann = web.as_user("ann-key", "ann-secret-0123")
        await ann.ask("PUT", "/anns")
        grants = "<TargetGrants><Grant/></TargetGrants>"
        both = "<TargetObjectKeyFormat><SimplePrefix/><PartitionedPrefix/></TargetObjectKeyFormat>"
        for answer, code in [
            (await enable(web, "missing"), "InvalidTargetBucketForLogging"),
            (await enable(web, "anns"), "InvalidTargetBucketForLogging"),
            (await enable(ann, "logs", path="/anns"), "InvalidTargetBucketForLogging"),
            (await enable(web, prefix="x" * 513), "InvalidArgument"),
            (await enable(web, more=grants), "NotImplemented"),
            (await enable(web, more=both), "MalformedXML"),
            (await enable(web, more=PARTITIONED.format("Soon")), "MalformedXML"),
        ]:
            assert answer.code == code
        more = PARTITIONED.format("EventTime")
        assert (await enable(web, more=more)).status == 200
        assert more.encode() in (await web.ask("GET", "/box", (("logging", ""),))).body
        denied = await ann.ask("GET", "/_/api/v1/access-log", (("bucket", "box"),))
        assert denied.status == 403
        await send(web, "logging", "<BucketLoggingStatus/>")
        assert b"LoggingEnabled" not in (await web.ask("GET", "/box", (("logging", ""),))).body

    run(story)


def test_a_rename_logs_both_keys_and_snapshots_have_their_own_operations(run):
    async def story(web):
        await web.ask("PUT", "/box/old", body=b"x")
        assert (await enable(web)).status == 200
        await web.ask("PUT", "/box/new", [("renameObject", "")], [("x-amz-rename-source", "old")])
        taken = await web.ask("PUT", "/box", (), [("x-tigris-snapshot", "true")])
        await web.ask("GET", "/", (), [("x-tigris-snapshot", "box")])
        header = "x-tigris-snapshot-version"
        await web.ask("DELETE", "/box", (), [(header, taken.headers[header])])
        # The log objects of one second have random names, but a process numbers its requests.
        logged = sorted(await records(web), key=lambda record: record.request_id)
        assert [(r.operation, r.key) for r in logged][-5:] == [
            ("REST.PUT.RENAME_OBJECT", "new"),
            ("REST.PUT.RENAME_OBJECT_SOURCE", "old"),
            ("REST.PUT.SNAPSHOT", "-"),
            ("REST.GET.SNAPSHOTS", "-"),
            ("REST.DELETE.SNAPSHOT", "-"),
        ]

    run(story)


def test_a_user_needs_write_permission_or_a_grant_to_the_service(run):
    async def story(web):
        eve = await user_with(
            web, ("s3:*", "arn:aws:s3:::box"), ("s3:PutObject", "arn:aws:s3:::logs/eve/*")
        )
        assert (await enable(eve)).code == "AccessDenied"
        assert (await enable(eve, prefix="eve/")).status == 200
        for source, expected in (("other", 403), ("box", 200)):
            condition = {"ArnLike": {"aws:SourceArn": f"arn:aws:s3:::{source}"}}
            await set_policy(web, "logs", "Allow", SERVICE, condition)
            assert (await enable(eve)).status == expected
        await eve.ask("GET", "/box")
        (listing,) = [r for r in await records(web) if r.operation == "REST.GET.BUCKET"]
        assert listing.requester.endswith(":user/eve")
        await web.ask("DELETE", "/logs", (("policy", ""),))
        await eve.ask("GET", "/box")
        await until_error(web, "logging.s3.amazonaws.com")

    run(story)


async def enable_as(actor):
    inner = "<TargetBucket>logs</TargetBucket><TargetPrefix>p/</TargetPrefix>"
    body = f"<BucketLoggingStatus><LoggingEnabled>{inner}</LoggingEnabled></BucketLoggingStatus>"
    return await actor.s3("PUT", "/box", [("logging", "")], body=body.encode())


async def expect_delivery(web, key):
    await web.ask("GET", f"/box/{key}")
    assert key in [record.key for record in await records(web)]


async def expect_denial(web, author):
    delivered = await keys(web)
    await web.ask("GET", "/box/held")
    await until_error(web, f"{author}, who saved the configuration, may not write there")
    assert await keys(web) == delivered


def test_delivery_follows_the_permissions_of_the_user_that_configured_it(run):
    async def story(web):
        root = Actor(web)
        eve = await root.user("eve", allow("s3:*"))
        assert (await enable_as(await eve.session())).status == 200
        await root.do("iam/UpdateUser", UserName="eve", NewUserName="eva")
        await root.do("iam/CreateAccessKey", UserName="eva")
        await root.do("iam/DeleteAccessKey", UserName="eva", AccessKeyId=eve.keys[0])
        await expect_delivery(web, "renamed")
        own = {"UserName": "eva", "PolicyName": "own"}
        await root.do("iam/DeleteUserPolicy", **own)
        await expect_denial(web, "eve")
        await root.do("iam/PutUserPolicy", **own, PolicyDocument=policy(allow("s3:*")))
        await expect_delivery(web, "permitted")
        (key,) = (await root.do("iam/ListAccessKeys", UserName="eva"))["AccessKeyMetadata"]
        await root.do("iam/DeleteAccessKey", UserName="eva", AccessKeyId=key["AccessKeyId"])
        await expect_denial(web, "eve")
        await root.do("iam/DeleteUserPolicy", **own)
        await root.do("iam/DeleteUser", UserName="eva")
        await root.user("eve", allow("s3:*"))
        await expect_denial(web, "eve")
        await set_policy(web, "logs", "Allow", SERVICE)
        await expect_delivery(web, "granted")
        assert counted(web, "dropped") == 0

    run(story)


def test_delivery_outlives_a_session_but_not_its_role(run):
    async def story(web):
        root = Actor(web)
        role = await root.role("admin", allow("s3:*"))
        eve = await root.user("eve", allow("sts:*", "*"))
        narrow = await eve.session(RoleArn=role, Policy=policy(allow("s3:*", f"{S3}box")))
        assert (await enable_as(narrow)).code == "AccessDenied"
        assert (await enable_as(await eve.session(RoleArn=role))).status == 200
        web.clock.at += MS_PER_DAY
        await expect_delivery(web, "expired")
        await root.do("iam/DeleteRolePolicy", RoleName="admin", PolicyName="own")
        await root.do("iam/DeleteRole", RoleName="admin")
        await expect_denial(web, "admin/job")
        await enable(web)
        await expect_delivery(web, "saved-again")

    run(story)


def test_delivery_ends_with_the_service_account_that_configured_it(run, monkeypatch):
    monkeypatch.setattr(minio_app, "derive_key", cheap_key)

    async def story(web):
        await Admin(web).service_account("robot-key")
        assert (await enable_as(Actor(web, ("robot-key", SECRET)))).status == 200
        await expect_delivery(web, "k")
        await Admin(web)("delete-service-account", accessKey="robot-key")
        await expect_denial(web, "root")

    run(story)


def test_records_show_whether_an_acl_was_required(run):
    async def story(web):
        await enable(web)
        rule = "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>"
        await send(web, "ownershipControls", f"<OwnershipControls>{rule}</OwnershipControls>")
        await web.ask("DELETE", "/box", (("publicAccessBlock", ""),))
        for key in ("public-read", "bucket-owner-full-control"):
            await web.ask("PUT", f"/box/{key}", (), (("x-amz-acl", key),), b"x")
            await web.ask("GET", f"/box/{key}")
            await web.as_user("ann-key", "ann-secret-0123").ask("HEAD", f"/box/{key}")
        found = [(r.operation, r.key, r.status, r.acl_required) for r in await records(web)]
        assert sorted(row for row in found if row[3] != "-") == [
            ("REST.HEAD.OBJECT", "public-read", "200", "Yes"),
            ("REST.PUT.OBJECT", "public-read", "200", "Yes"),
        ]

    run(story)


def test_records_describe_each_kind_of_request(run):
    async def story(web):
        await enable(web)
        put = await web.ask("PUT", "/box/a%20b", (), (("user-agent", "sdk/1 x"),), b"12345")
        await web.ask("GET", "/box/a%20b", (), (("range", "bytes=0-1"),))
        await web.ask("PUT", "/box/copy", (), (("x-amz-copy-source", "box/a%20b"),))
        await web.ask("PUT", "/plain")
        await web.ask("PUT", "/plain/out", (), (("x-amz-copy-source", "box/copy"),))
        upload = (await web.ask("POST", "/box/big", (("uploads", ""),))).element("UploadId")
        query = (("uploadId", upload),)
        part = await web.ask("PUT", "/box/big", (("partNumber", "1"), *query), body=b"123")
        parts = f"<Part><PartNumber>1</PartNumber><ETag>{part.headers['etag']}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        await web.ask("POST", "/box/big", query, body=body)
        await web.ask("GET", "/box/big", (("tagging", ""),))
        objects = "<Object><Key>big</Key></Object><Object><Key>new&#10;line</Key></Object>"
        await send(web, "delete", f"<Delete><Quiet>true</Quiet>{objects}</Delete>", method="POST")
        await web.as_user("root-key", "wrong-secret").ask("GET", "/box/secret")
        await web.send(RawCall("GET", "/box/copy", (), (("host", HOST),)))
        found = await records(web)
        assert sorted((r.operation, r.key, r.status, r.error, r.size) for r in found) == [
            ("BATCH.DELETE.OBJECT", "big", "204", "-", "-"),
            ("BATCH.DELETE.OBJECT", "new%0Aline", "204", "-", "-"),
            ("REST.COPY.OBJECT", "copy", "200", "-", "5"),
            ("REST.COPY.OBJECT_GET", "a%20b", "200", "-", "5"),
            ("REST.COPY.OBJECT_GET", "copy", "200", "-", "5"),
            ("REST.GET.OBJECT", "a%20b", "206", "-", "5"),
            ("REST.GET.OBJECT", "copy", "403", "AccessDenied", "-"),
            ("REST.GET.OBJECT", "secret", "403", "SignatureDoesNotMatch", "-"),
            ("REST.GET.OBJECT_TAGGING", "big", "200", "-", "-"),
            ("REST.POST.MULTI_OBJECT_DELETE", "-", "200", "-", "-"),
            ("REST.POST.UPLOAD", "big", "200", "-", "3"),
            ("REST.POST.UPLOADS", "big", "200", "-", "-"),
            ("REST.PUT.OBJECT", "a%20b", "200", "-", "5"),
            ("REST.PUT.PART", "big", "200", "-", "3"),
        ]
        (record,) = [r for r in found if r.request_id == put.headers["x-amz-request-id"]]
        assert (record.bucket, record.requester) == ("box", record.owner)
        assert record.time == "[15/Jun/2025:15:06:40 +0000]"
        assert (record.uri, record.agent) == ('"PUT /box/a%20b HTTP/1.1"', '"sdk/1 x"')
        assert (record.signature, record.authentication) == ("SigV4", "AuthHeader")
        assert [r.bytes_sent for r in found if r.status == "206"] == ["2"]
        for key in await keys(web):
            assert re.fullmatch(r"p/2025-06-15-15-06-40-[0-9A-F]{16}", key)

    run(story)


def test_a_form_upload_is_logged_with_its_key_and_size(run):
    async def story(web):
        await enable(web)
        await set_policy(web, "box", "Allow", "*")
        field = '--b\r\nContent-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
        body = (field.format("key", "form") + field.format("file", "1234") + "--b--\r\n").encode()
        headers = (("host", HOST), ("content-type", "multipart/form-data; boundary=b"))
        headers += (("content-length", str(len(body))),)
        assert (await web.send(RawCall("POST", "/box", (), headers, body))).status == 204
        found = [(r.operation, r.key, r.size, r.requester) for r in await records(web)]
        assert ("REST.POST.OBJECT", "form", "4", "-") in found

    run(story)


def test_credentials_are_hidden_and_text_cannot_forge_a_field(run):
    async def story(web):
        await enable(web)
        call = web.presigned("GET", "/box/k")
        signature = dict(call.query)["X-Amz-Signature"]
        referer = (
            f"https://a.example/?X-Amz-Security-Token={signature}&X-Amz-%53ignature={signature}"
        )
        await web.send(call.with_headers(("referer", referer), ("user-agent", 'a" "b\\ \t\u2028')))
        await web.ask("GET", "/box/k", (("versionId", 'a b\n"c'),))
        found = {record.status: record for record in await records(web)}
        assert signature not in "".join(found["404"])
        assert "X-Amz-Signature=XXXX" in found["404"].uri
        assert found["404"].authentication == "QueryString"
        assert found["404"].agent == '"a%22 %22b%5C %09%E2%80%A8"'
        assert found["400"].version_id == "a%20b%0A%22c"

    run(story)


def test_records_go_to_the_target_of_their_time_and_are_flushed_at_shutdown(run):
    async def write(web):
        await enable(web, prefix="old/")
        await web.ask("PUT", "/box/first", body=b"x")
        await enable(web, prefix="new/", more=PARTITIONED.format("EventTime"))
        await web.ask("GET", "/box")
        web.clock.at += MS_PER_DAY
        await web.ask("PUT", "/box/second", body=b"x")
        assert await keys(web) == []

    async def read(web):
        names = [re.sub(r"\d{12}/|-[0-9A-F]{16}$", "", key) for key in await keys(web)]
        assert names == [
            "new/us-east-1/box/2025/06/15/2025-06-15-00-00-00",
            "new/us-east-1/box/2025/06/16/2025-06-16-00-00-00",
            "old/2025-06-16-15-06-40",
        ]
        assert [r.key for r in await records(web) if r.key != "-"] == ["second", "first"]

    run(write, flush_s=3600)
    run(read)


def test_a_large_group_does_not_wait_for_the_interval(run, monkeypatch):
    monkeypatch.setattr(access_log, "OBJECT_BYTES", 2000)

    async def story(web):
        await enable(web)
        for _ in range(10):
            await web.ask("GET", "/box")
        await until(lambda: keys(web))

    run(story, flush_s=3600)


def test_the_target_applies_its_encryption_lock_and_quota(run):
    async def story(web):
        await web.ask("PUT", "/vault", (), (("x-amz-bucket-object-lock-enabled", "true"),))
        rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
        lock = f"<ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}"
        default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
        for subresource, root, inner in (
            ("object-lock", "ObjectLockConfiguration", lock),
            ("encryption", "ServerSideEncryptionConfiguration", f"<Rule>{default}</Rule>"),
            ("quota", "QuotaConfiguration", "<Bytes>1</Bytes>"),
        ):
            answer = await send(web, subresource, f"<{root}>{inner}</{root}>", "/vault")
            assert answer.status == 200, answer.body
        await enable(web, "vault")
        await web.ask("PUT", "/box/k", body=b"x")
        await until_error(web, "QuotaExceeded")
        assert (await status(web))["failing_since"] == "2025-06-15T15:06:40.000Z"
        await send(web, "quota", "<QuotaConfiguration/>", "/vault")
        assert [r.key for r in await records(web, "vault") if r.key != "-"] == ["k"]
        await until_error(web, "")
        headers = (await web.ask("HEAD", f"/vault/{(await keys(web, 'vault'))[0]}")).headers
        assert headers["x-amz-server-side-encryption"] == "AES256"
        assert headers["x-amz-object-lock-mode"] == "COMPLIANCE"
        assert "x-amz-version-id" in headers

    run(story)


def test_records_of_a_failing_target_follow_a_new_configuration(run):
    async def story(web):
        await web.ask("PUT", "/gone")
        await enable(web, "gone")
        await set_policy(web, "gone", "Deny", SERVICE)
        await web.ask("PUT", "/box/k", body=b"x")
        await until_error(web, "denies s3:PutObject")
        await enable(web)
        assert "k" in [record.key for record in await records(web)]
        assert (counted(web, "dropped"), (await status(web))["error"]) == (0, "")

    run(story)


def test_a_target_name_that_another_account_takes_receives_nothing(run):
    async def story(web):
        await enable(web)
        assert (await web.ask("DELETE", "/logs")).status == 204
        await web.ask("GET", "/box")
        await until_error(web, "NoSuchBucket")
        ann = web.as_user("ann-key", "ann-secret-0123")
        await ann.ask("PUT", "/logs")
        await set_policy(ann, "logs", "Allow", SERVICE)
        await until_error(web, "another account")
        await send(web, "logging", "<BucketLoggingStatus/>")
        assert await records(ann) == []
        assert counted(web, "delivered") == 0 < counted(web, "dropped")

    run(story)


def test_a_full_buffer_drops_the_largest_backlog(run, monkeypatch):
    monkeypatch.setattr(access_log, "BUFFER_BYTES_MAX", 10_000)

    async def write(web):
        await web.ask("PUT", "/quiet")
        await enable(web, path="/quiet")
        await enable(web)
        await web.ask("GET", "/quiet/kept")
        for _ in range(100):
            await web.ask("GET", "/box")
        assert 0 < counted(web, "accepted") - counted(web, "dropped") < 50

    async def read(web):
        assert "kept" in [record.key for record in await records(web)]

    run(write, flush_s=3600)
    run(read)


def test_lifecycle_actions_are_logged(run):
    async def story(web):
        await enable(web)
        await web.ask("PUT", "/box/old", body=b"x")
        await web.ask("POST", "/box/upload", (("uploads", ""),))
        abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
        rule = f"<Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>{abort}</Rule>"
        await send(web, "lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>")
        web.clock.at += 3 * MS_PER_DAY
        await run_due_actions(web.node)
        found = {(r.operation, r.key) for r in await records(web) if r.requester == "AmazonS3"}
        assert found == {("S3.EXPIRE.OBJECT", "old"), ("S3.DELETE.UPLOAD", "upload")}

    run(story)


def test_lifecycle_action_while_caching_is_forbidden_uses_current_logging(run, monkeypatch):
    """The generation is 0 while a mirror is behind or a write is in flight."""
    monkeypatch.setattr(SqliteControlStore, "generation", 0)

    async def story(web):
        rule = (
            "<Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
        )
        await send(web, "lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>")
        for key in ("unlogged", "logged"):
            await web.ask("PUT", f"/box/{key}", body=b"x")
            web.clock.at += 3 * MS_PER_DAY
            await run_due_actions(web.node)
            await enable(web)
        await web.ask("GET", "/box")
        assert [r.key for r in await records(web) if r.requester == "AmazonS3"] == ["logged"]

    run(story)
