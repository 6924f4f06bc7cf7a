"""Targets, notification rules, webhook delivery and listeners in the assembled node."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import socket
import ssl
import sys
from contextlib import asynccontextmanager
from functools import partial
from urllib.parse import quote, unquote_plus

import pytest
from structlog.testing import capture_logs

from objstore.admin.replication import targets
from objstore.jobs.events import change_consumer, change_log
from objstore.model.errors import DriveUnavailable
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.service.events import change_feed, listeners
from objstore.testing.events import EventReceiver
from tests.kit.clients.browser import Browser
from tests.kit.clients.certificates import make_certificates
from tests.kit.waiting import until

RULES = (("notification", ""),)
SKIP = (("x-amz-skip-destination-validation", "true"),)
ARN = "arn:aws:sqs:us-east-1:000000000000:hook"
CREATED, REMOVED = "s3:ObjectCreated:*", "s3:ObjectRemoved:*"
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
ANN = {"access_key": "ann-key", "secret_key": "ann-secret-0123"}


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(change_consumer, "_BACKOFF_S_FIRST", 0.01)
    monkeypatch.setattr(change_consumer.ChangeConsumer, "backoff_s_max", 0.05)
    monkeypatch.setattr(listeners, "_WAIT_S", 0)
    monkeypatch.setattr(change_log, "_SAVE_S", 0.05)
    monkeypatch.setattr(targets, "_PROBE_S", 60)


@pytest.fixture
def closed():
    """Return a URL that refuses connections. Its port stays bound, so that no other test can listen on it."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{holder.getsockname()[1]}/"


@pytest.fixture
def receiver():
    with EventReceiver() as opened:
        yield opened


async def api(web, method, path, body=b"", **query):
    browser = Browser(web)
    await browser.sign_in()
    return await browser.api(method, path, body, **query)


async def add(web, url, *, name="hook", kind="webhook", **options):
    target = {"name": name, "kind": kind, "url": url, "options": options, "replace": True}
    return await api(web, "POST", "targets", target)


async def failure(web, text):
    async def error():
        (status,) = (await api(web, "GET", "buckets/box/change-feed"))[1]["consumers"]
        return status["error"]

    await until(error, accept=lambda message: text in message)


def rule(*events, arn=ARN, element="Queue", more="", **filters):
    content = f"{more}<{element}>{arn}</{element}>"
    content += "".join(f"<Event>{event}</Event>" for event in events)
    pairs = "".join(
        f"<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>"
        for name, value in filters.items()
    )
    content += f"<Filter><S3Key>{pairs}</S3Key></Filter>" if pairs else ""
    return f"<{element}Configuration>{content}</{element}Configuration>"


async def configure(web, *rules, headers=SKIP):
    body = f"<NotificationConfiguration>{''.join(rules)}</NotificationConfiguration>"
    return await web.ask("PUT", "/box", RULES, headers, body.encode())


async def put(web, path, query=(), body=b"", headers=()):
    digest = ("content-md5", base64.b64encode(hashlib.md5(body).digest()).decode())
    answer = await web.ask("PUT", path, query, (digest, *headers), body)
    assert answer.status == 200, answer.body
    return answer


def test_targets_hide_their_secrets(run, receiver, closed, tmp_path):
    async def story(web):
        url = receiver.url.replace("//", "//user:url-secret@") + "in?key=query-secret"
        status, added = await add(web, url, auth_token="token-secret", buckets="b*x, other")
        assert (status, added["arn"], added["status"]) == (200, ARN, "online")
        assert (added["url"], added["secrets"]) == (f"{receiver.url}in", ["auth_token"])
        again = {"name": "hook", "kind": "webhook", "url": receiver.url}
        assert (await api(web, "POST", "targets", again))[1]["code"] == "TargetExists"
        await add(web, closed, name="down", buckets="other")
        await add(web, closed, name="site", kind="s3", access_key="a", secret_key="s3-secret")
        _, listed = await api(web, "GET", "targets")
        assert "-secret" not in json.dumps(listed)
        refused = [one["name"] for one in listed["targets"] if "refused" in one["error"]]
        assert refused == ["down", "site"]
        _, usable = await api(web, "GET", "buckets/box/notification-targets")
        assert [one["arn"] for one in usable["targets"]] == [ARN]
        assert (await api(web, "POST", "targets/hook/test", {}))[1]["is_ok"]
        assert receiver.messages[0]["Event"] == "s3:TestEvent"

        ann = Browser(web)
        await ann.sign_in(ANN)
        assert (await ann.api("GET", "targets"))[0] == 403
        assert (await ann.api("POST", "targets", again))[0] == 403
        assert (await ann.api("POST", "targets/hook/test", {}))[0] == 403
        event = {"bucket": "box", "key": "a"}
        assert (await ann.api("POST", "targets/hook/skip", event))[0] == 403
        assert (await ann.api("DELETE", "targets/hook"))[0] == 403
        assert (await ann.api("GET", "buckets/box/notification-targets"))[0] == 403
        assert [(await api(web, "DELETE", "targets/down"))[0] for _ in "12"] == [200, 404]

    run(story)
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert not [word for word in (b"url-", b"query-", b"token-") if word + b"secret" in stored]


def test_invalid_targets(run, receiver):
    async def story(web):
        host = receiver.url.removeprefix("http://")
        for text, url, options in (
            ("target name", receiver.url, {"name": "a/b"}),
            ("kind of a target", receiver.url, {"kind": "smtp"}),
            ("must be like", f"ftp://{host}", {}),
            ("must be like", "http://127.0.0.1:99999/", {}),
            ("must be like", f"{receiver.url}a\r\nb", {}),
            ("must be like", "http://[", {}),
            ("has no option", receiver.url, {"topic": "t"}),
            ("control characters", receiver.url, {"auth_token": "a\r\nb: c"}),
            ("an integer", receiver.url, {"connections": "0"}),
            ("one of s3, minio", receiver.url, {"format": "xml"}),
            ("PEM", receiver.url, {"ca": "/etc/ca.pem"}),
            ("is required", f"nats://{host}", {"kind": "nats"}),
            ("wildcards", f"nats://{host}", {"kind": "nats", "subject": "a.>"}),
        ):
            status, error = await add(web, url, **options)
            assert (status, text in error["message"]) == (400, True), error

    run(story)


def test_rules_are_validated_and_read_back(run, receiver):
    async def story(web):
        await add(web, receiver.url)
        await add(web, receiver.url, name="private", buckets="other")
        twice = "<Id>same</Id>"
        for code, text, *rules in (
            ("InvalidArgument", "could not be parsed", rule(CREATED, arn=receiver.url)),
            ("InvalidArgument", "Unable to validate", rule(CREATED, arn=f"{ARN}2")),
            ("InvalidArgument", "Unable to validate", rule(CREATED, arn=ARN[:-4] + "private")),
            ("InvalidArgument", "not supported", rule("s3:Object*")),
            ("InvalidArgument", "either prefix or suffix", rule(CREATED, infix="a")),
            ("InvalidArgument", "more than one", rule(CREATED, prefix="a", Prefix="b")),
            ("InvalidArgument", "1024 bytes", rule(CREATED, prefix="é" * 513)),
            ("InvalidArgument", "overlap", rule(CREATED), rule("s3:ObjectCreated:Put", suffix="a")),
            (
                "InvalidArgument",
                "overlap",
                rule(CREATED, prefix="a="),
                rule(CREATED, prefix="a%3D1"),
            ),
            ("InvalidArgument", "overlap", rule(CREATED, suffix="+b"), rule(CREATED, suffix="a b")),
            ("InvalidArgument", "Same ID", rule(CREATED, more=twice), rule(REMOVED, more=twice)),
            ("InvalidArgument", "at most 100", *[rule(CREATED)] * 101),
            ("MalformedXML", "", rule()),
            ("NotImplemented", "s3:ObjectRestore:*", rule("s3:ObjectRestore:*")),
            ("NotImplemented", "EventBridge", "<EventBridgeConfiguration/>"),
        ):
            answer = await configure(web, *rules)
            assert (answer.code, text in answer.element("Message")) == (code, True), answer.body

        topic = rule(CREATED, element="Topic", more="<Id>1</Id>", Prefix="a/", Suffix=".jpg")
        queue = rule(CREATED, REMOVED, more="<Id>2</Id>", Prefix="b/")
        receiver.status = 500
        answer = await configure(web, queue, topic, headers=())
        assert "did not accept a test event" in answer.element("Message")
        assert b"127.0.0.1" not in answer.body
        receiver.status = 200
        assert (await configure(web, queue, topic, headers=())).status == 200
        assert [(one["Event"], one["Bucket"]) for one in receiver.messages] == [
            ("s3:TestEvent", "box")
        ]
        assert topic + queue in (await web.ask("GET", "/box", RULES)).body.decode()
        assert (await configure(web)).status == 200
        assert b"Queue" not in (await web.ask("GET", "/box", RULES)).body

    run(story)


@pytest.mark.parametrize("directories", [1, 3])
def test_records_of_each_kind_of_write(run, receiver, directories):
    async def story(web):
        await add(web, receiver.url)
        events = CREATED, REMOVED, "s3:ObjectTagging:*"
        await configure(web, rule(*events, more="<Id>all</Id>", prefix="a b/"))
        path = "/box/a%20b/%C3%A9%2B"
        await put(web, "/box/other")
        web.clock.at += 120
        first = await put(web, path, body=b"12345")
        versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        await put(web, "/box", (("versioning", ""),), versioning)
        await put(web, path, headers=(("x-amz-copy-source", "/box/other"),))
        await put(web, path, (("tagging", ""),), TAGS)
        upload = (
            ("uploadId", (await web.ask("POST", path, (("uploads", ""),))).element("UploadId")),
        )
        etag = (await put(web, path, (*upload, ("partNumber", "1")), b"123")).headers["etag"]
        parts = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        await web.ask("POST", path, upload, body=body)
        marker = (await web.ask("DELETE", path)).headers["x-amz-version-id"]
        await web.ask("DELETE", path, (("versionId", marker),))

        records = await asyncio.to_thread(receiver.wait, 6)
        objects = [record["s3"]["object"] for record in records]
        assert [(one["eventName"], one["s3"]["object"].get("size")) for one in records] == [
            ("ObjectCreated:Put", 5),
            ("ObjectCreated:Copy", 0),
            ("ObjectTagging:Put", 0),
            ("ObjectCreated:CompleteMultipartUpload", 3),
            ("ObjectRemoved:DeleteMarkerCreated", None),
            ("ObjectRemoved:Delete", None),
        ]
        assert {one["key"] for one in objects} == {"a+b/%C3%A9%2B"}
        assert objects == sorted(objects, key=lambda one: one["sequencer"])
        assert ("versionId" in objects[0], objects[5]["versionId"]) == (False, marker)
        assert objects[0]["eTag"] == first.headers["etag"].strip('"')
        assert (
            records[0]["responseElements"]["x-amz-request-id"] == first.headers["x-amz-request-id"]
        )
        assert records[0]["eventTime"].endswith(":40.120Z")
        assert records[0]["userIdentity"] == {"principalId": "root-key"}
        assert records[0]["s3"]["configurationId"] == "all"

    run(story, directories=directories)


def test_events_wait_through_an_outage_a_restart_and_a_removed_target(
    opener, receiver, closed, tmp_path
):
    async def story():
        async with opener(tmp_path / "d") as web:
            await add(web, closed)
            await configure(web, rule(CREATED))
            for size in range(5):
                for key in "abcd":
                    await put(web, f"/box/{key}", body=bytes(size))
            await failure(web, "Connection refused")
        async with opener(tmp_path / "d") as web:
            await api(web, "DELETE", "targets/hook")
            await failure(web, "has no target hook")
            receiver.status = 307
            await add(web, receiver.url, batch="3", format="minio")
            await failure(web, "redirects are not followed")
            receiver.status = 200
            objects = [one["s3"]["object"] for one in await asyncio.to_thread(receiver.wait, 20)]
        for key in "abcd":
            assert [one["size"] for one in objects if one["key"] == key] == list(range(5))
        assert max(len(message["Records"]) for message in receiver.messages) == 3

    asyncio.run(story())


def test_failed_requests_do_not_turn_a_later_timeout_into_a_cancellation(receiver):
    async def story():
        receiver.status = 500
        messages = [Message(key, b"{}") for key in "ab"]
        with pytest.raises(OutboundError, match="HTTP 500"):
            await send_once(Target("hook", "webhook", receiver.url), messages)
        assert asyncio.current_task().cancelling() == 0

    asyncio.run(story())


@pytest.mark.parametrize("batch", ["1", "10"])
def test_rejected_event_is_named_and_can_be_skipped(run, monkeypatch, batch):
    accept, attempts = EventReceiver._accept, []

    def reject_large(receiver, body):
        if b"large" not in body:
            return accept(receiver, body)
        attempts.append(body)
        return 413

    monkeypatch.setattr(EventReceiver, "_accept", reject_large)
    monkeypatch.setattr(change_log, "_ACTIVE_POLL_S", 0.05)

    async def skip(web, key, bucket="box"):
        return await api(web, "POST", "targets/hook/skip", {"bucket": bucket, "key": key})

    async def story(web):
        await add(web, receiver.url, batch=batch)
        await configure(web, rule(CREATED, prefix="a"))
        assert "this bucket: none" in (await skip(web, "a-large"))[1]["message"]
        await api(web, "DELETE", "targets/hook")
        for key in ("a1", "a1", "other", "a-large", "a2", "a1"):
            await put(web, f"/box/{key}")
        await add(web, receiver.url, batch=batch)
        await failure(web, "HTTP 413 (key 'a-large')")
        seen, tried = len(receiver.messages), len(attempts)
        await until(lambda: len(attempts) > tried + 1)
        assert len(receiver.messages) == seen
        assert "this bucket: 'a-large'" in (await skip(web, "a1"))[1]["message"]
        assert (await skip(web, "a-large", "missing"))[0] == 404
        assert [(await skip(web, "a-large"))[0] for _ in "12"] == [200, 400]
        records = await asyncio.to_thread(receiver.wait, 4)
        assert sorted(one["s3"]["object"]["key"] for one in records) == ["a1", "a1", "a1", "a2"]
        (status,) = (await api(web, "GET", "buckets/box/change-feed"))[1]["consumers"]
        assert (status["lost"], status["error"]) == (1, "")

    with EventReceiver() as receiver:
        run(story)


def test_bucket_deletion_is_no_delivery_failure(run, receiver, monkeypatch):
    # The consumer then reads its log again before the job can cancel it.
    monkeypatch.setattr(change_log, "_REFRESH_GAP_S", 0.2)
    monkeypatch.setattr(change_log, "_ACTIVE_POLL_S", 0.05)

    async def story(web):
        (job,) = (job for job in web.node.jobs if job.name == "changes")
        await add(web, receiver.url)
        await configure(web, rule(REMOVED))
        await put(web, "/box/a")
        await web.ask("DELETE", "/box/a")
        with capture_logs() as logs:
            assert (await web.ask("DELETE", "/box")).status == 204
            await until(job.status, accept=lambda status: not status)
        assert "change_delivery_failed" not in [one["event"] for one in logs]
        assert len(receiver.records) == 1

    run(story)


@asynccontextmanager
async def scripted_webhook(responses, tls=None):
    """Yield the URL of a server that sends each response and then closes, and the request heads that it has received."""
    heads = []

    async def serve(reader, writer):
        try:
            heads.append(await reader.readuntil(b"\r\n\r\n"))
            await reader.readuntil(b"}")
            if (response := responses.pop(0)) is None:
                await reader.read()
            writer.write(response or b"")
        except (EOFError, OSError):
            pass
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/in?a=1", heads


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\nno length", ""),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n", ""),
        (b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n", "check the option auth_token"),
        (b"220 mail.example ESMTP\r\n", "not HTTP"),
        (b"", "closed without a response"),
        (None, "did not respond in time"),
    ],
)
def test_unusual_webhook_responses(run, response, error):
    async def story(web):
        async with scripted_webhook([response, response]) as (url, heads):
            await add(web, url, auth_token="abc", timeout="1" if response is None else "60")
            _, result = await api(web, "POST", "targets/hook/test", {})
        assert (result["is_ok"], error in result["error"]) == (not error, True), result
        assert heads[0].startswith(b"POST /in?a=1 HTTP/1.1\r\n")
        assert b"\r\nAuthorization: Bearer abc\r\n" in heads[0]

    run(story)


def test_webhook_over_tls_needs_a_trusted_certificate(run, tmp_path):
    files = make_certificates(tmp_path)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.cert, files.key)

    async def story(web):
        async with scripted_webhook([b"HTTP/1.1 204 OK\r\n\r\n"], context) as (plain, heads):
            url = plain.replace("http://", "https://user:p%40ss@")
            assert "is not trusted" in (await add(web, url))[1]["error"]
            await add(web, url, ca=files.authority.read_text())
            assert (await api(web, "POST", "targets/hook/test", {}))[1]["is_ok"]
        assert b"Authorization: Basic " + base64.b64encode(b"user:p@ss") in heads[0]

    run(story)


@pytest.mark.parametrize(
    ("layout", "expected"),
    [("s3", ["%5Ba%5D%3F/%2A.jpg"]), ("minio", ["%5Ba%5D1%2Fcat.jpg", "%5Ba%5D%3F%2F%2A.jpg"])],
)
def test_filters_have_wildcards_only_for_minio(run, receiver, layout, expected):
    async def story(web):
        await add(web, receiver.url, format=layout, connections="1")
        await configure(web, rule(CREATED, prefix="[a]?/", suffix="*.jpg"))
        for key in ("a1/cat.jpg", "[a]1/cat.png", "[a]1/cat.jpg", "[a]?/*.jpg"):
            await put(web, f"/box/{key}")
        records = await asyncio.to_thread(receiver.wait, len(expected))
        assert [one["s3"]["object"]["key"] for one in records] == expected

    run(story)


@pytest.mark.parametrize(
    ("layout", "filters", "ignored", "selected"),
    [
        ("s3", {"prefix": "d%3D", "suffix": "+%C3%A9"}, "d=1é", ["d=1 é", "d=1+é", "d%3D+%C3%A9"]),
        ("s3", {"prefix": "100%", "suffix": "%ff"}, "100", ["100%ff"]),
        ("minio", {"prefix": "?%3D%5B%2a"}, "d=[1", ["d=[*", "e%3D%5B%2a"]),
    ],
)
def test_filters_match_as_written_and_decoded(run, receiver, layout, filters, ignored, selected):
    async def story(web):
        await add(web, receiver.url, format=layout, connections="1")
        await configure(web, rule(CREATED, **filters))
        stored = (await web.ask("GET", "/box", (("notification", ""),))).body.decode()
        assert all(f"<Value>{value}</Value>" in stored for value in filters.values())
        for key in (ignored, *selected):
            await put(web, f"/box/{quote(key)}")
        records = await asyncio.to_thread(receiver.wait, len(selected))
        assert sorted(unquote_plus(one["s3"]["object"]["key"]) for one in records) == sorted(
            selected
        )

    run(story)


def test_missing_client_library_is_named(run, receiver, monkeypatch):
    monkeypatch.setitem(sys.modules, "nats", None)
    monkeypatch.delitem(sys.modules, "objstore.outbound.senders.nats", raising=False)

    async def story(web):
        _, added = await add(web, receiver.url.replace("http", "nats"), kind="nats", subject="t")
        assert "pip install 'objstore[nats]'" in added["error"]

    run(story)


@pytest.mark.parametrize(("count", "is_first_slow"), [(1, False), (2, False), (2, True)])
def test_listener_gets_the_changes_that_follow_its_request_at_once(
    run, monkeypatch, count, is_first_slow
):
    """The first round enables the feed, and the second finds it enabled. A slow listener takes its position after the other."""
    query = (("events", CREATED), ("events", REMOVED))
    # A busy machine can stall for longer than a write waits for a listener.
    monkeypatch.setattr("objstore.service.writes.path._HOLD_S", 300.0)
    log_ends, delays_s = change_feed.log_ends, []

    async def delayed_log_ends(*arguments):
        await asyncio.sleep(delays_s.pop())
        return await log_ends(*arguments)

    if is_first_slow:
        monkeypatch.setattr(change_feed, "log_ends", delayed_log_ends)

    async def story(web):
        for _ in range(2):
            delays_s[:] = [0.0, 0.3]
            await put(web, "/box/earlier")
            await put(web, "/box/deleted")
            received = [[] for _ in range(count)]
            async with asyncio.TaskGroup() as tasks:
                listeners = [
                    tasks.create_task(
                        web.send(web.signed("GET", "/box", query), send=partial(collect, events))
                    )
                    for events in received
                ]
                copy = (("x-amz-copy-source", "/box/earlier"),)
                tasks.create_task(web.ask("DELETE", "/box/deleted"))
                tasks.create_task(web.ask("PUT", "/box/copy", (), copy))
                tasks.create_task(put(web, "/box/new"))
                await until(lambda: all(len(events) >= 3 for events in received))  # noqa: B023 - awaited here
                for listener in listeners:
                    listener.cancel()
            for events in received:
                assert sorted(events) == [
                    ("s3:ObjectCreated:Copy", "copy"),
                    ("s3:ObjectCreated:Put", "new"),
                    ("s3:ObjectRemoved:Delete", "deleted"),
                ]

    async def collect(events, message):
        for line in message.get("body", b"").splitlines():
            records = json.loads(line)["Records"] or ()
            events += [(one["eventName"], one["s3"]["object"]["key"]) for one in records]
        await asyncio.sleep(0.005)

    run(story)


def test_stuck_listener_does_not_block_writes(run, monkeypatch):
    monkeypatch.setattr("objstore.service.writes.path._HOLD_S", 0.05)

    async def story(web):
        is_stuck = asyncio.Event()

        async def never_return(*_):
            is_stuck.set()
            await asyncio.Event().wait()

        monkeypatch.setattr(change_feed, "log_ends", never_return)
        async with asyncio.TaskGroup() as tasks:
            listener = tasks.create_task(web.ask("GET", "/box", (("events", CREATED),)))
            await is_stuck.wait()
            await put(web, "/box/new")
            assert (await web.ask("HEAD", "/box/new")).status == 200
            assert not listener.done()
            listener.cancel()

    run(story)


def test_feed_that_only_the_catalog_has_ends(run, monkeypatch):
    async def unavailable(*_):
        raise DriveUnavailable("the control store does not respond")

    async def story(web):
        with monkeypatch.context() as patch:
            patch.setattr(change_feed.ChangeFeed, "configure", unavailable)
            assert (await web.ask("GET", "/box", (("events", CREATED),))).status == 503
            assert await logs(web)
        web.clock.at += 3 * 3_600_000
        await until(partial(logs, web), accept=lambda found: not found)

    async def logs(web):
        (job,) = (job for job in web.node.jobs if job.name == "changes")
        return await job.status()

    monkeypatch.setattr(change_log, "_ACTIVE_POLL_S", 0.05)
    run(story)


def test_listener_gets_events_until_it_loses_access(run):
    async def story(web):
        query = (("events", REMOVED), ("events", CREATED), ("suffix", ".txt"))
        ann = web.as_user(*ANN.values())
        assert (await ann.ask("GET", "/box", query)).status == 403
        assert (await web.ask("GET", "/box", (("events", "all"),))).code == "InvalidArgument"
        assert (await ann.ask("GET", "/", (("events", "all"),))).code == "InvalidArgument"
        allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListenBucketNotification"}
        policy = {"Version": "2012-10-17", "Statement": [allow | {"Resource": "arn:aws:s3:::box"}]}
        await web.ask("DELETE", "/box", (("publicAccessBlock", ""),))
        answer = await web.ask("PUT", "/box", (("policy", ""),), body=json.dumps(policy).encode())
        assert answer.status == 204, answer.body
        messages, records = [], []

        async def keep(message):
            messages.append(message)
            for line in message.get("body", b"").splitlines():
                records.extend(json.loads(line)["Records"] or ())
            await asyncio.sleep(0.005)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(ann.send(ann.signed("GET", "/box", query), send=keep))
            await until(lambda: messages)
            await put(web, "/box/a.jpg")
            metadata = ("content-type", "text/plain"), ("x-amz-meta-my-color", "red")
            await put(web, "/box/d/a%20%C3%A9.txt", headers=metadata)
            await until(lambda: records)
            await web.ask("DELETE", "/box", (("policy", ""),))
            await put(web, "/box/late.txt")
        (record,) = records
        assert (record["eventName"], messages[0]["status"]) == ("s3:ObjectCreated:Put", 200)
        assert record["s3"]["object"]["key"] == "d/a é.txt"
        assert record["s3"]["object"]["userMetadata"] == {
            "content-type": "text/plain",
            "X-Amz-Meta-My-Color": "red",
        }

    run(story)
