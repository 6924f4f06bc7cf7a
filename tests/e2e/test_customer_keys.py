"""SSE-C at a real server: which connections may carry a key, and that no key reaches a log, an audit record or a trace."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import replace

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.fakes.otlp_receiver import otlp_environment, otlp_receiver

SECRET = b"customer key, thirty-two bytes.."
KEY = base64.b64encode(SECRET).decode()
HEADERS = tuple(
    (f"x-amz-server-side-encryption-customer-{name}", value)
    for name, value in (
        ("algorithm", "AES256"),
        ("key", KEY),
        ("key-md5", base64.b64encode(hashlib.md5(SECRET).digest()).decode()),
    )
)
PUT = RawCall("PUT", "/box/k", (), (*HEADERS, ("content-length", "1")), b"x")
GET = RawCall("GET", "/box/k", (), HEADERS)


def forwarded(client, call, scheme):
    headers = (("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", scheme))
    return client.signed(call).with_headers(*headers)


def test_keys_need_tls_and_are_never_recorded(tmp_path):
    audit = tmp_path / "audit.log"
    options = ["--trusted-proxy", "127.0.0.1", "--log-level", "debug"]
    options += ["--traces", "--audit-log", str(audit)]
    with (
        otlp_receiver() as (port, spans),
        S3Server(buckets="box", arguments=options, environment=otlp_environment(port)) as server,
        RawClient.of(server) as client,
    ):
        for call, status in (
            (client.signed(PUT), 200),
            (forwarded(client, GET, "https"), 200),
            (forwarded(client, GET, "http"), 400),
            (client.presigned(RawCall("GET", "/box/k", HEADERS)), 200),
            (client.signed(RawCall("GET", "/box/k", (), HEADERS[1:])), 400),
            (replace(client, secret_key="wrong").signed(GET), 403),
        ):
            assert client.send(call).status == status
        client.close()
        server.stop()
        recorded = (server.log_path.read_text(), audit.read_text(), repr(spans))
    for text in recorded:
        assert "GetObject" in text
        assert KEY[:16] not in text
        assert SECRET[:16].decode() not in text


def test_a_setting_allows_keys_over_http():
    with (
        S3Server(buckets="box", arguments="--allow-sse-c-over-http", syncs=False) as server,
        RawClient.of(server) as client,
    ):
        assert client.send(forwarded(client, PUT, "http")).status == 200
