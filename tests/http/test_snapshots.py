"""Bucket snapshots through the S3 API: the headers, permissions, pinned credentials and quotas."""

from __future__ import annotations

import json
import re

import pytest

from objstore.metadata.state_machine import snapshots as snapshot_commands
from tests.kit.clients.iam import Iam
from tests.kit.clients.restore import RestoreClient

SNAPSHOT, VERSION = "x-tigris-snapshot", "x-tigris-snapshot-version"
LARGE = b"large" * 40_000
READS = ["s3:GetObject", "s3:ListBucket"]
VERSION_READS = ["s3:GetObjectVersion", "s3:ListBucketVersions"]


class Client(RestoreClient):
    async def take(self, name=""):
        value = f"true; name={name}" if name else "true"
        return (await self.ok("PUT", "", b"", {SNAPSHOT: value})).headers[VERSION]

    async def names(self):
        response = await self.web.ask("GET", "/", (), [(SNAPSHOT, "box")])
        assert response.status == 200, response.body
        return re.findall("<Name>(.*?)</Name>", response.body.decode())

    async def frozen(self, snapshot):
        headers = {VERSION: snapshot}
        keys = re.findall(
            "<Key>(.*?)</Key>", (await self.ok("GET", "", b"", headers)).body.decode()
        )
        return {key: (await self.ok("GET", key, b"", headers)).body for key in keys}

    async def user(self, name, *statements):
        iam = Iam(self.web)
        keys = await iam.make(name)
        await iam.do(
            "PutUserPolicy", UserName=name, PolicyName="p", PolicyDocument=policy(*statements)
        )
        return Client(self.web.as_user(*keys))

    async def pinned(self, snapshot):
        """Return a function that sends requests with this user's credentials, pinned to a snapshot."""
        web, path = self.web, f"/_/api/v1/buckets/box/snapshots/{snapshot}/credentials"
        issued = json.loads((await web.ask("POST", path, body=b"{}")).body)
        keys = issued["access_key_id"], issued["secret_access_key"], issued["session_token"]

        async def ask(method, path, query=(), headers=(), body=b""):
            sent = [("x-amz-security-token", keys[2]), *dict(headers).items()]
            return await web.as_user(*keys[:2]).ask(method, path, dict(query).items(), sent, body)

        ask.keys = keys
        return ask


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def statement(actions, resource="arn:aws:s3:::box*", effect="Allow", **more):
    return {"Effect": effect, "Action": actions, "Resource": resource, **more}


@pytest.fixture
def play(run):
    return lambda story, **options: run(lambda web: story(Client(web)), **options)


@pytest.mark.parametrize(("directories", "versioning"), [(1, ""), (1, "Enabled"), (3, "Suspended")])
def test_overwrites_and_deletes_do_not_change_a_snapshot(play, directories, versioning):
    async def story(client):
        if versioning:
            await client.versioning(versioning)
        before = {"kept": b"k", "large": LARGE, "parts": LARGE[1:], "small": b"s"}
        for key in ("kept", "large", "small"):
            await client.ok("PUT", key, before[key], {"x-amz-meta-of": key})
        await client.upload("parts", [before["parts"]])
        first = await client.take("first")
        await client.ok("PUT", "large", b"now small")
        await client.ok("PUT", "new/key", b"n")
        await client.ok("DELETE", "parts")
        second, after = await client.take(), await client.contents()
        for key, version_id in await client.versions():
            await client.ok("DELETE", key, versionId=version_id)
        assert await client.contents() == {}
        assert (await client.frozen(first), await client.frozen(second)) == (before, after)
        assert await client.names() == [f"{first}; name=first", second]
        assert (await client.ok("HEAD", "large", b"", {VERSION: first})).headers[
            "x-amz-meta-of"
        ] == "large"
        folders = await client.ok("GET", "", b"", {VERSION: first}, delimiter="/")
        assert b"new/" not in folders.body
        assert (await client.ok("GET", "small", **{VERSION: first})).body == b"s"
        await client.ok("PUT", "large", b"", {"x-amz-copy-source": "box/large", VERSION: first})
        await client.ok("DELETE", "", b"", {VERSION: second})
        assert await client.frozen(first) == before
        await client.ok("DELETE", "", b"", {VERSION: first})
        assert (await client.names(), await client.contents()) == ([], {"large": LARGE})

    play(story, directories=directories)


def test_bad_input_changes_nothing(play, monkeypatch):
    monkeypatch.setattr(snapshot_commands, "SNAPSHOTS_MAX", 2)

    async def story(client):
        async def code(method, key="", **headers):
            return (
                await client.s3(
                    method, key, b"", {k.replace("_", "-"): v for k, v in headers.items()}
                )
            ).code

        for header in (VERSION, SNAPSHOT):
            for value in ("", "true", "17", "-1", "9" * 19):
                assert (await client.s3("DELETE", "", b"", {header: value})).status in {400, 404}
        assert (await client.s3("DELETE", **{VERSION: "17"})).status == 400
        assert await code("GET", x_tigris_snapshot_version="17") == "NoSuchSnapshot"
        first = await client.take("a")
        assert await code("PUT", x_tigris_snapshot="true; name=a") == "SnapshotAlreadyExists"
        for value in (
            "false",
            "true; name=12",
            "true; name=a/b",
            f"true; name={'n' * 129}",
            "true; name=<",
        ):
            assert await code("PUT", x_tigris_snapshot=value) == "InvalidArgument"
        second = await client.take()
        assert await code("PUT", x_tigris_snapshot="true") == "TooManySnapshots"
        assert await code("GET", "key", x_tigris_snapshot_version="17") == "NoSuchSnapshot"
        assert await code("GET", "key", x_tigris_snapshot_version=first) == "NoSuchKey"
        for method in ("PUT", "DELETE"):
            assert await code(method, "key", x_tigris_snapshot_version=first) == "InvalidArgument"
        assert (
            await code("PUT", "key", x_amz_copy_source="box/a", x_tigris_snapshot_version="a")
            == "InvalidArgument"
        )
        assert await code("PUT", x_tigris_fork_source_bucket="box") == "NotImplemented"
        # A client that purges soft-deleted objects must not list or delete the live ones.
        for method, key in (("GET", ""), ("DELETE", "key")):
            assert await code(method, key, x_tigris_soft_delete="true") == "NotImplemented"
        assert b"has snapshots" in (await client.s3("DELETE")).body
        assert (await client.names(), await client.contents()) == ([f"{first}; name=a", second], {})

    play(story)


def test_snapshot_shows_no_more_than_its_reader_may_read_today(play):
    async def story(root):
        for key in ("open", "secret"):
            await root.ok("PUT", key, b"old")
        headers = {VERSION: await root.take()}
        await root.ok("PUT", "open", b"new")
        plain = await root.user("plain", statement(READS))
        denial = statement("s3:GetObject", "arn:aws:s3:::box/secret", "Deny")
        reader = await root.user("reader", statement(READS + VERSION_READS), denial)
        assert (await reader.ok("GET", "open", b"", headers)).body == b"old"
        assert (await reader.s3("GET", "secret", b"", headers, versionId="null")).status == 403
        for key, missing in zip(("open", ""), VERSION_READS, strict=True):
            assert missing.encode() in (await plain.s3("GET", key, b"", headers)).body
        assert (await reader.s3("PUT", "", b"", {SNAPSHOT: "true"})).status == 403
        assert (await reader.s3("DELETE", "", b"", headers)).status == 403
        assert (await reader.web.ask("GET", "/", (), [(SNAPSHOT, "box")])).status == 403
        assert (
            await root.web.as_user("ann-key", "ann-secret-0123").ask(
                "GET", "/box/open", (), headers.items()
            )
        ).status == 403

        public = policy(
            statement(
                READS + VERSION_READS, ["arn:aws:s3:::box", "arn:aws:s3:::box/*"], Principal="*"
            )
        )
        await root.ok("PUT", "", public.encode(), policy="")
        link = root.web.presigned("GET", "/box/open")
        anonymous = type(link)("GET", "/box/open", (), (("host", "store.example"),))
        for call in (link, anonymous):
            assert (await root.web.send(call)).body == b"new"
            assert (await root.web.send(call.with_headers(*headers.items()))).status == 403

    play(story)


def test_a_deny_of_one_version_applies_in_a_snapshot(play):
    async def story(root):
        await root.versioning("Enabled")
        await root.ok("PUT", "open", b"old")
        version_id = (await root.ok("PUT", "secret", b"old")).headers["x-amz-version-id"]
        headers = {VERSION: await root.take()}
        await root.ok("PUT", "secret", b"new")
        condition = {"StringEquals": {"s3:VersionId": version_id}}
        denial = statement("s3:GetObjectVersion", effect="Deny", Condition=condition)
        user = await root.user("user", statement("s3:*"), denial)
        assert (await user.ok("GET", "secret")).body == b"new"
        for key, status in (("open", 200), ("secret", 403), ("missing", 404)):
            assert (await user.s3("GET", key, b"", headers)).status == status
            copy = {**headers, "x-amz-copy-source": f"box/{key}"}
            assert (await user.s3("PUT", "copy", b"", copy)).status == status

    play(story)


def test_acls_open_a_snapshot_only_to_the_account_of_the_bucket(play):
    async def story(root):
        ann = Client(root.web.as_user("ann-key", "ann-secret-0123"))
        await root.ok("DELETE", publicAccessBlock="")
        rule = "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>"
        controls = f"<OwnershipControls>{rule}</OwnershipControls>".encode()
        await root.ok("PUT", "", controls, ownershipControls="")
        await root.ok("PUT", "", b"", {"x-amz-acl": "public-read-write"}, acl="")
        await root.ok("PUT", "public", b"old", {"x-amz-acl": "public-read"})
        await ann.ok("PUT", "given", b"old", {"x-amz-acl": "bucket-owner-full-control"})
        await ann.ok("PUT", "withheld", b"old")
        headers = {VERSION: await root.take()}
        await root.ok("PUT", "public", b"private")
        member = await root.user("member", statement(READS + VERSION_READS))
        outsider = await root.user("outsider", statement("s3:ListBucket"))
        for reader, key, status in (
            (ann, "public", 403),
            (outsider, "public", 403),
            (member, "public", 200),
            (member, "given", 200),
            (member, "withheld", 403),
        ):
            assert (await reader.s3("GET", key, b"", headers)).status == status

    play(story)


def test_pinned_credentials_read_the_snapshot_and_nothing_else(play):
    async def story(root):
        await root.web.ask("PUT", "/other")
        for key in ("open", "secret"):
            await root.ok("PUT", key, b"old")
        snapshot = await root.take()
        await root.ok("PUT", "open", b"new")
        await root.ok("PUT", "later", b"new")
        everyone = statement("s3:*", ["arn:aws:s3:::box", "arn:aws:s3:::box/*"], Principal="*")
        await root.ok("PUT", "", policy(everyone).encode(), policy="")
        ask = await root.pinned(snapshot)
        assert (await ask("GET", "/box/open")).body == b"old"
        assert (await ask("GET", "/box/later")).status == 404
        assert b"later" not in (await ask("GET", "/box", {"list-type": "2"})).body
        assert re.findall(b"<Name>(.*?)</Name>", (await ask("GET", "/")).body) == [b"box"]
        for request in (
            ("PUT", "/box/open"),
            ("DELETE", "/box/open"),
            ("PUT", "/box/copy", {}, {"x-amz-copy-source": "box/open"}),
            ("PUT", "/third"),
            ("GET", "/other"),
            ("GET", "/box", {"uploads": ""}),
            ("GET", "/box/open", {}, {VERSION: await root.take()}),
            ("DELETE", "/box", {}, {VERSION: snapshot}),
            ("GET", "/_/api/v1/restores", {"bucket": "box", "prefix": "x"}),
            ("GET", "/_/api/v1/buckets"),
            ("GET", "/minio/admin/v3/datausageinfo"),
        ):
            assert (await ask(*request)).status in {400, 403}, request
        assert (await Iam(root.web, ask.keys).send("ListUsers")).status == 403
        assert (await Iam(root.web, ask.keys, "sts").send("GetSessionToken")).status == 403

        denial = statement("s3:GetObject", "arn:aws:s3:::box/secret", "Deny")
        lists = statement("s3:ListBucketSnapshots")
        limited = await (await root.user("limited", denial, lists)).pinned(snapshot)
        assert [(await limited("GET", f"/box/{key}")).status for key in ("open", "secret")] == [
            200,
            403,
        ]
        await root.ok("DELETE", "", b"", {VERSION: snapshot})
        assert (await ask("GET", "/box/open")).code == "AccessDenied"

    play(story)


def test_what_snapshots_keep_counts_toward_the_quota(play):
    async def story(client):
        await client.ok("PUT", "key", b"1" * 60)
        await client.ok(
            "PUT", "", b"<QuotaConfiguration><Bytes>100</Bytes></QuotaConfiguration>", quota=""
        )
        await client.ok("PUT", "key", b"2" * 60)
        snapshot = await client.take()
        assert (await client.s3("PUT", "key", b"3" * 60)).code == "QuotaExceeded"
        await client.ok("DELETE", "key")
        assert (await client.s3("PUT", "other", b"3" * 60)).code == "QuotaExceeded"
        await client.ok("DELETE", "", b"", {VERSION: snapshot})
        await client.ok("PUT", "other", b"3" * 60)

    play(story)


def test_snapshot_outlasts_the_restore_window_and_lifecycle_expiration(play):
    async def story(client):
        await client.window(60)
        await client.ok("PUT", "key", LARGE)
        snapshot = await client.take()
        rule = (
            "<Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>"
        )
        await client.ok(
            "PUT",
            "",
            f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>".encode(),
            lifecycle="",
        )
        assert "x-amz-expiration" in (await client.ok("HEAD", "key")).headers
        assert (
            "x-amz-expiration"
            not in (await client.ok("HEAD", "key", b"", {VERSION: snapshot})).headers
        )
        for _ in range(2):
            await client.advance(3 * 24 * 3600)
            assert (await client.contents(), await client.frozen(snapshot)) == ({}, {"key": LARGE})
        assert (await client.window(120))["versions"] == 0

    play(story)
