"""Every answer of a node: its envelope, its errors, and what happens before a body is read."""

from __future__ import annotations

import hashlib
from dataclasses import replace

import pytest
import structlog

from objstore.api.respond import StreamAborted
from objstore.cluster.control.problems import BEHIND, public_error
from objstore.model.errors import AccessDenied
from objstore.s3.authorization import rules
from objstore.testing.raw_client import RawCall

BIG = bytes(range(256)) * 600


def test_every_answer_carries_the_envelope(run):
    """Success or not; the document's ids equal the headers (s3 rule 1.7.1). Date and Server are the server's to add."""

    async def story(web):
        seen = set()
        for answer in (
            await web.ask("GET", "/"),
            await web.ask("PUT", "/box/k", body=b"v"),
            await web.ask("GET", "/box/missing"),
            await web.ask("HEAD", "/nowhere"),
            await web.ask("DELETE", "/box/k"),
        ):
            headers = answer.headers
            seen.add(headers["x-amz-request-id"])
            assert len(headers["x-amz-request-id"]) == 16
            assert headers["x-amz-request-id"] == headers["x-amz-request-id"].upper()
            assert not {"server", "date"} & set(headers)
            if answer.code:
                assert answer.element("RequestId") == headers["x-amz-request-id"]
                assert answer.element("HostId") == headers["x-amz-id-2"]
        assert len(seen) == 5

    run(story)


def test_a_new_rule_speaks_before_anything_happens(run, monkeypatch):
    """It gets the request, who asks and for which bucket and key; what it raises is the answer."""

    def no_secrets(asked):
        if asked.key is not None and asked.key.startswith(b"secret/"):
            raise AccessDenied("not these")

    async def story(web):
        monkeypatch.setattr(rules, "RULES", [*rules.RULES, no_secrets])
        answer = await web.ask("PUT", "/box/secret/k", body=b"v")
        assert (answer.status, answer.code) == (403, "AccessDenied")
        assert (await web.ask("PUT", "/box/k", body=b"v")).status == 200
        monkeypatch.undo()
        assert (await web.ask("GET", "/box/secret/k")).status == 404

    run(story)


@pytest.mark.parametrize(
    ("method", "path", "query", "headers", "status", "code"),
    [
        ("GET", "/box", (("max-keys", "x"),), (), 400, "InvalidArgument"),
        ("GET", "/box/k", (), (("x-amz-expected-bucket-owner", "0" * 12),), 403, "AccessDenied"),
        ("GET", "/box/missing", (), (), 404, "NoSuchKey"),
        ("GET", "/nowhere/k", (), (), 404, "NoSuchBucket"),
        ("DELETE", "/full", (), (), 409, "BucketNotEmpty"),
        ("PUT", "/full/k", (), (("if-none-match", "*"),), 412, "PreconditionFailed"),
        ("GET", "/full/k", (), (("range", "bytes=9-"),), 416, "InvalidRange"),
        ("GET", "/box", (("abac", ""),), (), 501, "NotImplemented"),
        ("PUT", "/full/k", (), (("x-amz-security-token", "t"),), 400, "InvalidToken"),
    ],
    ids=lambda value: value if isinstance(value, str) and value[0] != "/" else "",
)
def test_each_family_of_errors_has_its_answer(run, method, path, query, headers, status, code):
    """Clients decide by code and status (s3 rules 1.7.5, 2.2.16)."""

    async def story(web):
        await web.ask("PUT", "/full")
        await web.ask("PUT", "/full/k", body=b"v")
        answer = await web.ask(method, path, query, headers)
        assert (answer.status, answer.code) == (status, code)
        assert answer.headers["content-type"] == "application/xml"
        assert int(answer.headers["content-length"]) == len(answer.body)
        assert b"xmlns" not in answer.body

    run(story)


def test_head_has_no_body_whatever_happens(run):
    """But the length that a GET would have (s3 rule 1.7.2)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=BIG)
        found = await web.ask("HEAD", "/box/k")
        assert (found.status, found.body) == (200, b"")
        assert found.headers["content-length"] == str(len(BIG))
        for path in ("/box/missing", "/nowhere/k"):
            answer = await web.ask("HEAD", path)
            assert (answer.status, answer.body) == (404, b"")

    run(story)


def test_heads_and_listings_of_a_bucket_name_its_region(run):
    """SDKs look it up by a HEAD without a signature, or take it from a refusal, and then sign for it (s3 rule 1.3.10). A bucket
    that is not there must not differ for whoever claims to be somebody and is not.
    """

    async def story(web):
        def region(answer):
            return answer.status, answer.headers.get("x-amz-bucket-region")

        for term in ("", "list-type=2", "versions", "uploads"):
            query = [tuple(term.partition("=")[::2])] if term else []
            assert region(await web.ask("GET", "/box", query)) == (200, "us-east-1"), term
        assert region(await web.ask("HEAD", "/box")) == (200, "us-east-1")
        for path in ("/box", "/nowhere"):
            unsigned = RawCall("HEAD", path, headers=(("host", "store.example"),))
            expected = (403, "us-east-1") if path == "/box" else (404, None)
            assert region(await web.send(unsigned)) == expected
            nonsense = unsigned.with_headers(("authorization", "nonsense"))
            assert region(await web.send(nonsense)) == (400, "us-east-1")
            stranger = web.as_user("root-key", "not-the-secret")
            assert region(await stranger.ask("HEAD", path)) == (403, "us-east-1")
        assert region(await web.ask("HEAD", "/nowhere")) == (404, None)
        assert region(await web.ask("HEAD", "/box/k")) == (404, None)

    run(story)


def test_nothing_is_read_before_every_check_that_needs_no_body(run):
    """A refused upload must not be sent first (s3 rule 1.6.1)."""

    async def story(web):
        await web.ask("PUT", "/box/there", body=b"v")
        web.bodies_asked = 0
        bad = web.as_user("ann-key", "wrong-secret")
        refused = [
            (await bad.ask("PUT", "/box/k", body=BIG), "SignatureDoesNotMatch"),
            (await web.ask("PUT", "/nowhere/k", body=BIG), "NoSuchBucket"),
            (
                await web.as_user("ann-key", "ann-secret-0123").ask("PUT", "/box/k", body=BIG),
                "AccessDenied",
            ),
            (
                await web.ask("PUT", "/box/there", (), (("if-none-match", "*"),), BIG),
                "PreconditionFailed",
            ),
            (await web.ask("PUT", "/box", (("abac", ""),), body=BIG), "NotImplemented"),
            (
                await web.ask(
                    "PUT", "/box/k", (("tagging", ""),), (("content-md5", "x"),), b"<x/>"
                ),
                "InvalidDigest",
            ),
        ]
        assert [answer.code for answer, _ in refused] == [code for _, code in refused]
        assert web.bodies_asked + bad.bodies_asked == 0

    run(story)


def test_unknown_operation_is_named_before_the_signature_is_judged(run):
    """The row of the table says how a body is signed, so it comes first; nothing leaks by it (s3 rule 1.6.1)."""

    async def story(web):
        answer = await web.as_user("nobody", "x" * 12).ask("GET", "/nowhere/k")
        assert answer.code == "InvalidAccessKeyId"
        metrics = (await web.ask("GET", "/_/metrics")).body.decode()
        assert 'operation="GetObject",status="403"' in metrics

    run(story)


def test_anonymous_callers_are_refused(run):
    """Nothing is public by itself; a bucket that is not there is told, as S3 does (s3 rule 6.1)."""

    async def story(web):
        from objstore.testing.raw_client import RawCall

        expected = dict.fromkeys(("/", "/box", "/box/k"), (403, "AccessDenied"))
        for path, refusal in {**expected, "/nowhere": (404, "NoSuchBucket")}.items():
            answer = await web.send(RawCall("GET", path, headers=(("host", "store.example"),)))
            assert (answer.status, answer.code) == refusal

    run(story)


def test_body_where_none_belongs(run):
    """Refused with PUT, ignored with GET and DELETE (s3 rule 1.6.7)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"v")
        copy = (("x-amz-copy-source", "box/k"),)
        answer = await web.ask("PUT", "/box/copy", (), copy, b"surplus")
        assert answer.code == "UnexpectedContent"
        call = web.client.signed(
            type(web.signed("PUT", "/"))(
                "PUT", "/box/copy", (), (*copy, ("transfer-encoding", "chunked"))
            ),
            at=web.moment,
        )
        assert (await web.send(call, pieces=[b"surplus"])).code == "UnexpectedContent"
        assert (await web.send(call, pieces=[])).status == 200
        assert (await web.ask("DELETE", "/box/copy", body=b"surplus")).status == 204

    run(story)


def test_documents_are_bounded_and_may_not_be_empty(run):
    """S3 differs from call to call (s3 rules 1.6.4, 4.11.4)."""

    async def story(web):
        digest = (("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg=="),)
        assert (
            await web.ask("PUT", "/box", (("tagging", ""),), digest)
        ).code == "MissingRequestBodyError"
        assert (await web.ask("POST", "/box/k", (("uploadId", "x"),))).code == "NoSuchUpload"
        created = await web.ask("POST", "/box/k", (("uploads", ""),))
        upload_id = created.body.split(b"<UploadId>")[1].split(b"</UploadId>")[0].decode()
        without_parts = await web.ask("POST", "/box/k", (("uploadId", upload_id),))
        assert without_parts.code == "InvalidRequest"
        assert b"You must specify at least one part" in without_parts.body
        huge = b"<CreateBucketConfiguration>" + b" " * 1_100_000
        answer = await web.ask("PUT", "/other", body=huge)
        assert answer.code == "MaxMessageLengthExceeded"
        assert (
            await web.ask("POST", "/box", (("delete", ""),), body=b"<Delete/>")
        ).code == "InvalidRequest"
        assert (await web.ask("PUT", "/other")).status == 200

    run(story)


def test_wrong_payload_stores_nothing(run):
    """The hash that was signed decides (s3 rule 2.2.10)."""

    async def story(web):
        call = web.signed("PUT", "/box/k", body=b"signed")
        answer = await web.send(call, pieces=[b"forged"])
        assert answer.code == "XAmzContentSHA256Mismatch"
        assert answer.element("S3ComputedContentSHA256") == hashlib.sha256(b"forged").hexdigest()
        assert (await web.ask("GET", "/box/k")).status == 404

    run(story)


def test_bug_of_ours_is_told_to_the_log_and_not_to_the_client(run):
    """InternalError with the request id, the traceback under the same id, once (STYLE: one broad catch)."""

    async def story(web):
        async def broken(_call, _request):
            raise RuntimeError("secret of the house")

        web.node.app.s3._handlers["get_object"] = broken
        with structlog.testing.capture_logs() as events:
            answer = await web.ask("GET", "/box/k")
        assert (answer.status, answer.code) == (500, "InternalError")
        assert b"secret" not in answer.body
        faults = [event for event in events if event["event"] == "request_fault"]
        assert [event["request_id"] for event in faults] == [answer.headers["x-amz-request-id"]]

    run(story)


def test_draining_node_takes_no_new_work(run):
    """503, so that clients try elsewhere; who is not allowed learns nothing new (s3 rule 1.7.8)."""

    async def story(web):
        web.node.readiness.begin_drain()
        answer = await web.ask("PUT", "/box/k", body=b"v")
        assert (answer.status, answer.code) == (503, "ServiceUnavailable")
        assert (await web.as_user("x", "y" * 10).ask("GET", "/box")).status == 403

    run(story)


def test_a_node_with_outdated_keys_serves_only_its_health_endpoints(run):
    async def refuse():
        raise public_error(BEHIND)

    async def story(web):
        web.node.app.s3.ensure_current = refuse
        form = [("content-type", "application/x-www-form-urlencoded")]
        for answer in (
            await web.ask("GET", "/box"),
            await web.ask("POST", "/", headers=form, body=b"Action=GetCallerIdentity"),
            await web.ask("GET", "/_/api/v1/buckets"),
            await web.send(web.signed("GET", "/"), app=web.node.console),
        ):
            assert (answer.status, b"lacks changes" in answer.body) == (503, True)
        assert (await web.ask("GET", "/_/health/live")).status == 200

    run(story)


def test_headers_hoisted_into_a_presigned_query_count(run):
    """A copy by URL, metadata by URL, and a real header wins (s3 rule 2.3.8)."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=b"v")
        call = web.presigned("PUT", "/box/copy", (("x-amz-copy-source", "box/k"),))
        assert b"CopyObjectResult" in (await web.send(call)).body
        query = (("x-amz-meta-a", "query"), ("x-amz-meta-b", "query"))
        call = web.presigned("PUT", "/box/m", query, (("x-amz-meta-a", "header"),))
        call = type(call)(
            call.method, call.path, call.query, (*call.headers, ("content-length", "1")), b"x"
        )
        assert (await web.send(call)).status == 200
        head = await web.ask("HEAD", "/box/m")
        assert (head.headers["x-amz-meta-a"], head.headers["x-amz-meta-b"]) == ("header", "query")
        # Passed over, this condition would let the URL overwrite what is there.
        call = web.presigned("PUT", "/box/m", (("If-None-Match", "*"),), (("content-length", "0"),))
        assert (await web.send(call)).code == "PreconditionFailed"
        expired = web.presigned("GET", "/box/k", expires_s=10)
        web.clock.at += 11_000
        assert (await web.send(expired)).code == "AccessDenied"

    run(story)


def test_stream_that_breaks_is_cut_and_counted(run, tmp_path):
    """After the head is out a short answer must never look complete."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=bytes(300_000))
        messages = []

        async def send(message):
            messages.append(message)
            if message["type"] == "http.response.start":
                for shard in sorted(tmp_path.glob("d0/shards/*/*"))[1:]:
                    shard.unlink()

        with structlog.testing.capture_logs() as events, pytest.raises(StreamAborted):
            await web.send(web.signed("GET", "/box/k"), send=send)
        assert messages[0]["status"] == 200
        assert messages[-1]["more_body"]
        assert any(event["event"] == "request_fault" for event in events)
        metrics = (await web.ask("GET", "/_/metrics")).body.decode()
        assert 'objstore_requests_total{operation="GetObject",status="200"} 1.0' in metrics

    run(story, block_bytes=65_536)


def test_unreadable_object_is_an_error_before_the_first_byte(run, tmp_path):
    """500, never a short 200."""

    async def story(web):
        await web.ask("PUT", "/box/k", body=BIG)
        for shard in tmp_path.glob("d0/shards/*/*"):
            shard.unlink()
        answer = await web.ask("GET", "/box/k")
        assert (answer.status, answer.code) == (500, "InternalError")
        assert answer.is_complete

    run(story)


def test_the_public_host_may_be_signed_whatever_host_arrives(run):
    """A proxy that names the server behind it in the Host header is the most frequent one."""

    async def story(web):
        for signed_for, status in (("s3.example", 200), ("s4.example", 403)):
            call = web.signed("GET", "/box", host=signed_for)
            headers = [(n, "127.0.0.1:9000" if n == "host" else v) for n, v in call.headers]
            answer = await web.send(replace(call, headers=tuple(headers)))
            assert answer.status == status

    run(story)
