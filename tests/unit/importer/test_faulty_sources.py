"""Imports from a minimal S3 server that lacks most APIs and can be told to misbehave."""

from __future__ import annotations

import hashlib
import os
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import pytest

from tests.kit.clients.importing import PROGRAM, import_environment
from tests.kit.waiting import wait_until


class Handler(BaseHTTPRequestHandler):
    """Serves ListObjectsV2 with two keys a page, and whole objects."""

    def log_message(self, *_):
        pass

    def do_HEAD(self):
        restored = {"x-amz-restore": 'ongoing-request="false"'}
        if "archived" in self.path:
            self.respond(200, b"", restored if "restored" in self.path else {})
        else:
            self.respond(501, b"")

    def do_GET(self):
        url, stub = urlsplit(self.path), self.server
        query, key = (
            parse_qs(url.query, keep_blank_values=True),
            url.path.removeprefix("/bucket")[1:],
        )
        signer = self.headers.get("Authorization", "").partition("=")[2].partition("/")[0]
        if stub.signers is not None and signer not in stub.signers:
            self.respond(403, b"<Error><Code>InvalidAccessKeyId</Code></Error>")
        elif "tagging" in query and stub.fault == "private tags":
            self.respond(403, b"<Error><Code>AccessDenied</Code></Error>")
        elif "list-type" in query:
            self.listing(int(query.get("continuation-token", ["0"])[0]))
        elif query:
            self.respond(501, b"<Error><Code>NotImplemented</Code></Error>")
        elif stub.busy or key.startswith("broken"):
            stub.busy = max(0, stub.busy - 1)
            self.respond(503, b"<Error><Code>SlowDown</Code></Error>")
        elif key not in stub.objects:
            self.respond(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif key == "archived":
            self.respond(403, b"<Error><Code>InvalidObjectState</Code></Error>")
        else:
            self.send_object(key)

    def send_object(self, key):
        stub = self.server
        body = stub.objects[key]
        headers = {"ETag": self.etag(key), "Content-Length": len(body), **stub.headers.get(key, {})}
        stub.reads.append(key)
        if key.startswith("0-slow"):
            stub.released.wait()
        sent = {"damaged": b"?" + body[1:], "cut": body[:-1]}.get(key.partition("-")[0], body)
        self.respond(200, body.upper() if stub.fault == "rot" else sent, headers)

    def etag(self, key):
        return "opaque" if key == "opaque" else hashlib.md5(self.server.objects[key]).hexdigest()

    def listing(self, start):
        fault, objects = self.server.fault, self.server.objects
        keys = [] if fault == "empty" else sorted(objects)
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(objects[key])}</Size><ETag>{self.etag(key)}</ETag>"
            f"<LastModified>{'never' if key == 'undated' else '2020-01-01T00:00:00Z'}</LastModified>"
            f"<StorageClass>{'GLACIER' if 'archived' in key else 'STANDARD'}</StorageClass>"
            f"{self.server.listed.get(key, '') if 'metadata=' in self.path else ''}</Contents>"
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
    fault, busy, signers = "", 0, None

    def handle_error(self, *_):
        """The importer closes connections whose body it does not need."""


@pytest.fixture
def stub():
    with Stub(("127.0.0.1", 0), Handler) as running:
        running.objects = {key: key.encode() for key in "abcde"}
        running.headers, running.listed, running.reads = {}, {}, []
        running.released = threading.Event()
        running.url = f"http://127.0.0.1:{running.server_port}/bucket"
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        yield running
        running.released.set()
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


@pytest.mark.parametrize("headers", [{}, {"x-amz-server-side-encryption": "AES256"}])
def test_bad_bodies_are_not_stored(stub, s3, target, run_import, headers):
    large = bytes(2 << 20)
    bad = {
        "damaged": b"123",
        "damaged-large": large,
        "cut": b"123",
        "cut-large": large,
        "archived": b"1",
    }
    stub.objects = {**bad, "good": b"1", "opaque": b"2"}
    stub.headers = dict.fromkeys(stub.objects, headers)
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


def test_a_damaged_original_does_not_replace_its_copy(stub, run_import, tmp_path):
    run_import(stub.url)
    stub.fault = "rot"
    for option in ("--verify", "--overwrite"):
        outcome = run_import(stub.url, option, "--journal", tmp_path / "new")
        assert "but the copy does" in outcome.failures["a"]


def test_odd_objects_fail_alone(stub, s3, target, run_import):
    bad = ["a-latin", "a-long", "undated", *(f"broken{number}" for number in range(40))]
    stub.objects |= dict.fromkeys(bad, b"1")
    stub.headers = {
        "a-latin": {"Content-Disposition": "caf\xe9"},
        "a-long": {"x-amz-meta-" + "n" * 9000: "1"},
    }
    names = "".join(f"<X-Amz-Meta-{n}!>1</X-Amz-Meta-{n}!>" for n in range(300))
    stub.listed = {
        "a": f"<UserMetadata>{names}</UserMetadata>",
        "e": "<UserMetadata>&#1;</UserMetadata>",
    }
    outcome = run_import(stub.url, "--retries", 0, "--parallel", 4)
    assert (keys_of(s3, target), set(outcome.failures)) == (list("abcde"), set(bad))
    assert "content-disposition" in outcome.failures["a-latin"]


@pytest.mark.parametrize(("mode", "unverified"), [("AES256", 0), ("aws:kms", 1)])
def test_an_encrypted_object_is_read_once(stub, run_import, mode, unverified):
    stub.objects, stub.headers = (
        {"k": bytes(2 << 20)},
        {"k": {"x-amz-server-side-encryption": mode}},
    )
    outcome = run_import(stub.url)
    assert (outcome.code, outcome.summary["size_only"], stub.reads) == (0, unverified, ["k"])
    assert run_import(stub.url, "--verify", "--deep").code == 0


def test_tags_that_cannot_be_read_are_unverified(stub, run_import):
    stub.objects, stub.fault = {"opaque": b"1"}, "private tags"
    for options in ([], ["--deep"]):
        outcome = run_import(stub.url, *options)
        assert (outcome.code, "denies access to tags" in outcome.output) == (0, True)
    outcome = run_import(stub.url, "--verify")
    assert (outcome.code, outcome.differences) == (1, {"opaque": ["unverified"]})


def test_a_dry_run_accepts_a_restored_object(stub, run_import):
    stub.objects = {"archived": b"1", "archived-restored": b"1"}
    assert list(run_import(stub.url, "--dry-run").failures) == ["archived"]


def test_aws_profiles_and_public_buckets(stub, run_import, tmp_path):
    file = tmp_path / "credentials"
    profile = "[{0}]\naws_access_key_id = {0}-key\naws_secret_access_key = secret\n"
    file.write_text(profile.format("default") + profile.format("old"))
    variables = {name: None for name in os.environ if name.startswith("AWS_")}
    variables |= {"AWS_SHARED_CREDENTIALS_FILE": str(file), "AWS_CONFIG_FILE": os.devnull}
    variables |= {"SOURCE_ACCESS_KEY": None, "SOURCE_SECRET_KEY": None}
    for signer, options, code in [
        ("default-key", [], 0),
        ("old-key", ["--source-profile", "old"], 0),
        ("", [], 0),
        ("", ["--source-profile", "old"], 1),
        ("", ["--source-profile", "unknown"], 2),
        ("default-key", ["--source-anonymous"], 1),
    ]:
        stub.signers = {signer}
        outcome = run_import(stub.url, *options, **variables)
        assert outcome.code == code, (options, outcome.output)


@pytest.mark.system
def test_a_watch_continues_beside_slow_keys(stub, server, s3, bucket, tmp_path):
    """Three large keys and a small one stall. One of them changes meanwhile, and must end with its new content."""
    stub.objects |= {f"0-slow{number}": bytes(4 << 20) for number in range(3)} | {"0-slow": b"1"}
    command = [PROGRAM, "import", stub.url, "--to", f"{server.endpoint_url}/{bucket}"]
    command += ["--watch", "--interval", "20ms", "--parallel", "2"]
    environment = os.environ | import_environment(server, server, tmp_path)

    def sizes():
        rows = s3.list_objects_v2(Bucket=bucket).get("Contents", [])
        return {row["Key"]: row["Size"] for row in rows}

    with subprocess.Popen(command, env=environment) as watch:
        try:
            wait_until(lambda: len(sizes()) == 5 and "0-slow0" in stub.reads, "the small keys")
            stub.objects = stub.objects | {"0-slow0": b"changed", "later": b"1"}
            wait_until(lambda: "later" in sizes(), "the next pass")
            assert stub.reads.count("0-slow0") == 1
            stub.released.set()
            wanted = {key: len(body) for key, body in stub.objects.items()}
            wait_until(lambda: sizes() == wanted, "the slow keys")
        finally:
            watch.kill()


def test_another_server_is_no_destination(stub, run_import, tmp_path):
    outcome = run_import(tmp_path, to=stub.url)
    assert (outcome.code, "not the S3 endpoint of an objstore" in outcome.output) == (2, True)
