"""Imports from a minimal S3 server that lacks most APIs and can be told to misbehave."""

from __future__ import annotations

import hashlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest


class Handler(BaseHTTPRequestHandler):
    """Serves ListObjectsV2 with two keys a page, and whole objects."""

    def log_message(self, *_):
        pass

    def do_HEAD(self):
        self.respond(501, b"")

    def do_GET(self):
        url, stub = urlsplit(self.path), self.server
        query, key = (
            parse_qs(url.query, keep_blank_values=True),
            url.path.removeprefix("/bucket")[1:],
        )
        if "list-type" in query:
            self.listing(int(query.get("continuation-token", ["0"])[0]))
        elif query:
            self.respond(501, b"<Error><Code>NotImplemented</Code></Error>")
        elif key not in stub.objects:
            self.respond(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif key == "archived":
            self.respond(403, b"<Error><Code>InvalidObjectState</Code></Error>")
        elif stub.busy:
            stub.busy -= 1
            self.respond(503, b"<Error><Code>SlowDown</Code></Error>")
        else:
            body = stub.objects[key]
            sent = {"damaged": b"?" + body[1:], "cut": body[:-1]}.get(key.partition("-")[0], body)
            self.respond(200, sent, {"ETag": self.etag(key), "Content-Length": len(body)})

    def etag(self, key):
        return "opaque" if key == "opaque" else hashlib.md5(self.server.objects[key]).hexdigest()

    def listing(self, start):
        fault, objects = self.server.fault, self.server.objects
        keys = [] if fault == "empty" else sorted(objects)
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(objects[key])}</Size><ETag>{self.etag(key)}</ETag>"
            "<LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
            for key in keys[start : start + 2]
        )
        more = start + 2 < len(keys) or fault == "loop"
        token = (
            f"<NextContinuationToken>{2 if fault == 'loop' else start + 2}</NextContinuationToken>"
        )
        end = (
            f"<IsTruncated>{str(more).lower()}</IsTruncated>{'' if fault == 'no marker' else token}"
        )
        body = f"<ListBucketResult>{rows}{end}</ListBucketResult>".encode()
        if start and fault == "error":
            self.respond(500, b"")
        else:
            self.respond(200, body[:-30] if start and fault == "cut" else body)

    def respond(self, status, body, headers=None):
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


class Stub(ThreadingHTTPServer):
    request_queue_size = 64
    fault, busy = "", 0

    def handle_error(self, *_):
        """The importer closes connections whose body it does not need."""


@pytest.fixture
def stub():
    with Stub(("127.0.0.1", 0), Handler) as running:
        running.objects = {key: key.encode() for key in "abcde"}
        running.url = f"http://127.0.0.1:{running.server_port}/bucket"
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        yield running
        running.shutdown()
        thread.join()


def keys_of(s3, bucket):
    return [row["Key"] for row in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


@pytest.mark.parametrize("fault", ["error", "cut", "no marker", "loop", "empty"])
def test_a_bad_listing_deletes_nothing(stub, s3, target, run_import, fault):
    assert run_import(stub.url).code == 0
    stub.fault = fault
    assert run_import(stub.url, "--retries", 0).code == 1
    assert keys_of(s3, target) == list("abcde")
    stub.fault = ""
    del stub.objects["c"]
    outcome = run_import(stub.url)
    assert (outcome.code, outcome.summary["versions_copied"]) == (0, 0)
    assert keys_of(s3, target) == list("abde")


def test_bad_bodies_are_not_stored(stub, s3, target, run_import):
    large = bytes(2 << 20)
    bad = {
        "damaged": b"123",
        "damaged-large": large,
        "cut": b"123",
        "cut-large": large,
        "archived": b"1",
    }
    stub.objects = {**bad, "good": b"1", "opaque": b"2"}
    outcome = run_import(stub.url)
    assert keys_of(s3, target) == ["good", "opaque"], outcome.output
    assert set(outcome.failures) == set(bad)
    assert "restore it" in outcome.failures["archived"]
    assert "does not match" in outcome.failures["damaged-large"]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=target)


def test_an_overloaded_source_is_retried_and_then_ends_the_pass(stub, s3, target, run_import):
    stub.busy = 1
    assert run_import(stub.url).code == 0
    stub.objects |= {f"new{number}": b"" for number in range(60)}
    stub.busy = 1000
    outcome = run_import(stub.url, "--retries", 0, "--parallel", 2)
    assert "SlowDown" in outcome.failures[""]
    assert outcome.summary["versions_left"] > 0


def test_another_server_is_no_destination(stub, run_import, tmp_path):
    outcome = run_import(tmp_path, to=stub.url)
    assert (outcome.code, "not the S3 endpoint of an objstore" in outcome.output) == (2, True)
