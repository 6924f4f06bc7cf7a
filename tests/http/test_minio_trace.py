"""`mc admin trace` in process: entries, secrets, permissions and limits. `tests/clients/test_mc_trace.py` runs `mc`."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
from contextlib import asynccontextmanager
from urllib.parse import quote

import pytest

from objstore.api.minio import app
from objstore.api.respond import StreamDropped
from objstore.model.errors import ClientDisconnected
from objstore.observability import live_trace
from objstore.observability.live_trace import LiveTrace, Poll, Selection
from objstore.testing.raw_client import RawCall
from tests.kit.clients.browser import Browser
from tests.kit.clients.minio_admin import MC, SECRET, Admin, allow, cheap_key, deny
from tests.kit.waiting import until

PATH = "/minio/admin/v3/trace"


@pytest.fixture(autouse=True)
def _without_argon2(monkeypatch):
    monkeypatch.setattr(app, "derive_key", cheap_key)


class Watcher:
    """The client's end of a trace."""

    def __init__(self):
        self.status, self.raw = 0, b""
        self.is_gone = self.is_dropped = False
        self.is_reading = asyncio.Event()
        self.is_reading.set()

    async def keep(self, message):
        if self.is_gone:
            raise ClientDisconnected("gone")
        await self.is_reading.wait()
        self.status = message.get("status", self.status)
        self.raw += message.get("body", b"")

    @property
    def entries(self):
        return [json.loads(line) for line in self.raw.splitlines() if line.strip()]

    async def sees(self, text):
        await until(lambda: text.encode() in self.raw, lambda: self.raw)
        return next(one for one in self.entries if text in json.dumps(one))


@asynccontextmanager
async def watching(web, **query):
    watcher = Watcher()
    call = web.signed("GET", PATH, ({"s3": "true"} | query).items(), MC)

    async def serve():
        try:
            await web.send(call, send=watcher.keep)
        except StreamDropped:
            watcher.is_dropped = True

    async with asyncio.TaskGroup() as tasks:
        watcher.task = tasks.create_task(serve())
        await until(lambda: watcher.raw)
        yield watcher
        watcher.task.cancel()


def test_an_entry_describes_its_request(run):
    async def story(web):
        await web.ask("PUT", "/box/before")
        async with watching(web) as watcher:
            answer = await web.ask("PUT", "/box/a%20b%1B", body=b"hello")
            await web.as_user("ann-key", "ann-secret-0123").ask("GET", "/box", [("prefix", "p")])
            await watcher.sees("ListObjects")
        put, denied = watcher.entries
        assert (put["type"], put["funcname"], put["path"]) == (4, "s3.PutObject", "/box/a b%1B")
        assert put["http"]["stats"]["inputbytes"] == 5
        assert put["http"]["response"]["headers"]["Etag"] == [answer.headers["etag"]]
        assert put["custom"]["request_id"] == answer.headers["x-amz-request-id"]
        assert denied["http"]["request"]["rawquery"] == "prefix=p"
        assert (denied["http"]["response"]["statuscode"], denied["error"]) == (403, "AccessDenied")
        assert (denied["custom"]["access_key"], denied["custom"]["decision"]) == ("ann-key", "deny")

    run(story)


def test_each_watcher_has_its_own_filters(run):
    async def story(web):
        async with (
            watching(web, err="true") as errors,
            watching(web, s3="false", internal="true") as others,
            watching(web, threshold="1h2m0.5s") as slow,
        ):
            await web.ask("PUT", "/box/k")
            await web.ask("GET", "/box/missing")
            await Admin(web)("list-users")
            await errors.sees("missing")
            await others.sees("admin.ListUsers")
        assert (len(errors.entries), len(others.entries), slow.entries) == (1, 1, [])
        assert await Admin(web)("trace", threshold="soon") == "XMinioAdminInvalidArgument"
        assert "objstore-node job list" in (await Admin(web)("trace", storage="true"))["msg"]

    run(story)


def test_secrets_are_never_shown(run):
    key = base64.b64encode(b"k" * 32).decode()
    digest = base64.b64encode(hashlib.md5(b"k" * 32).digest()).decode()
    prefix = "x-amz-server-side-encryption-customer"
    headers = [(f"{prefix}-key", key), (f"{prefix}-key-md5", digest)]
    headers += [(name, "hidden") for name in ("cookie", "referer", "x-amz-meta-pin", "x-api-key")]

    async def story(web):
        async with watching(web, all="true") as watcher:
            signed, link = web.signed("PUT", "/box/k", (), headers), web.presigned("GET", "/box/k")
            escaped = RawCall("GET", f"/box/k{quote('?' + link.query_string)}")
            for call in (signed, link, escaped):
                await web.send(call)
            await web.ask("PUT", "/box/k", body=b"hidden")
            await web.ask("GET", "/box/k", headers=[("x-amz-security-token", "hidden")])
            await web.as_user("hidden", "hidden").ask("GET", "/box/k")
            login = [("Action", "AssumeRoleWithLDAPIdentity"), ("LDAPPassword", "hidden")]
            await web.send(RawCall("POST", "/", (*login, ("WebIdentityToken", "hidden"))))
            root = Admin(web)
            await root.user("bob")
            created = (await root.iam("CreateAccessKey", UserName="bob"))["AccessKey"]
            browser = Browser(web)
            await browser.sign_in()
            await web.ask("GET", "/box/last")
            await watcher.sees("/box/last")
        signatures = (
            dict(link.query)["X-Amz-Signature"],
            dict(signed.headers)["authorization"][-64:],
        )
        secrets = (key, digest, "hidden", SECRET, web.client.secret_key, created["SecretAccessKey"])
        assert browser.cookies
        for secret in (*secrets, *signatures, *browser.cookies.values()):
            assert secret.encode() not in watcher.raw
        assert len(watcher.entries) >= 11

    run(story)


def test_only_administrators_of_the_store_may_trace(run):
    async def story(web):
        root = Admin(web)
        pair = (await root.iam("CreateAccount", AccountName="tenant"))["AccessKey"]
        for caller in (
            root.using(pair["AccessKeyId"], pair["SecretAccessKey"]),
            await root.user("reader", allow("s3:*", "admin:ServerInfo", Resource="arn:aws:s3:::*")),
            await root.user("denied", allow("admin:*"), deny("admin:ServerTrace")),
        ):
            assert await caller("trace", s3="true") == "AccessDenied"
        diagnostics = await root.user("diagnostics")
        await root.attach("diagnostics", user="diagnostics")
        for caller in (diagnostics, await root.user("tracer", allow("admin:ServerTrace"))):
            async with watching(caller.web) as watcher:
                assert watcher.status == 200

    run(story)


@pytest.mark.parametrize(
    ("route", "document", "query"),
    [
        ("set-user-status", None, {"accessKey": "bob", "status": "disabled"}),
        ("add-user", {"secretKey": "another-secret"}, {"accessKey": "bob"}),
        ("idp/builtin/policy/detach", {"policies": ["bob"], "user": "bob"}, {}),
    ],
)
def test_a_trace_ends_with_its_permission(run, route, document, query):
    async def story(web):
        root = Admin(web)
        bob = await root.user("bob", allow("admin:ServerTrace"))
        async with watching(bob.web) as watcher:
            await root(route, document, **query)
            await web.ask("PUT", "/box/late")
            await watcher.task
        assert [one["funcname"] for one in watcher.entries] == ["objstore.TraceEnded"]

    run(story)


def test_requests_bypass_the_recording_while_nobody_watches(run):
    async def story(web):
        plain = web.node.app.s3
        assert type(plain).__name__ == "Pipeline"
        async with watching(web) as watcher:
            assert web.node.app.s3 is not plain
            watcher.is_gone = True
            await web.ask("PUT", "/box/k")
            await watcher.task
        assert web.node.app.s3 is plain

    run(story)


def test_a_slow_watcher_loses_entries_and_is_told_how_many(run, monkeypatch):
    monkeypatch.setattr(live_trace, "QUEUE_BYTES_MAX", 4000)

    def counts(watcher):
        lost = [int(one["msg"].split()[0]) for one in watcher.entries if "msg" in one]
        return len(watcher.entries) - len(lost), sum(lost)

    async def story(web):
        async with watching(web) as watcher:
            watcher.is_reading.clear()
            for _ in range(200):
                await web.ask("HEAD", "/box")
            watcher.is_reading.set()
            shown, _ = await until(lambda: counts(watcher), accept=lambda both: sum(both) == 200)
        assert 0 < shown < 20

    run(story)


def test_a_watcher_that_reads_nothing_does_not_delay_a_shutdown(run):
    async def story(web):
        plain = web.node.app.s3
        async with watching(web) as watcher:
            watcher.is_reading.clear()
            await web.ask("HEAD", "/box")
            plain.drain()
            await watcher.task
        assert watcher.is_dropped

    run(story)


def test_recording_ends_when_the_polls_stop(monkeypatch):
    monkeypatch.setattr(live_trace, "LEASE_S", 0)

    async def story():
        trace = LiveTrace("node")
        trace.poll(Poll("watcher", Selection()))
        assert trace.is_watched
        await until(lambda: not trace.is_watched)

    asyncio.run(story())
