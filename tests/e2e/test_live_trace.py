"""MinIO's trace and declined downloads over real connections, against a server with workers."""

from __future__ import annotations

import http.client
import json
import socket
from contextlib import closing

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.clients.minio_admin import MC


def _start(server, path, query=(), headers=()):
    client = RawClient("127.0.0.1", server.port, server.access_key, server.secret_key)
    call = client.signed(RawCall("GET", path, query, (*MC, *headers)))
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    connection.request("GET", f"{path}?{call.query_string}", headers=dict(call.headers))
    return closing(connection)


def test_a_trace_shows_each_request_once_and_ends_at_a_shutdown():
    with (
        S3Server(buckets=("box",), arguments=("--workers", "2"), syncs=False) as server,
        _start(server, "/minio/admin/v3/trace", (("s3", "true"),)) as watcher,
    ):
        trace, paths = watcher.getresponse(), [f"/box/{number}" for number in range(20)]
        for path in paths:
            with _start(server, path) as connection:
                assert connection.getresponse().status == 404
        assert sorted(json.loads(trace.readline())["path"] for _ in paths) == sorted(paths)
        server.stop()
        assert "shutting down" in json.loads(trace.readline())["msg"]


def test_a_declined_export_is_never_a_complete_download():
    path = "/minio/admin/v3/export-iam"
    with S3Server(syncs=False) as server:
        with _start(server, path) as direct:
            sent = b"".join(iter(lambda: direct.sock.recv(4096, socket.MSG_WAITALL), b""))
        assert sent.endswith(b"\r \r\n\r\n")
        assert b"objstore-node setup export" in sent
        with _start(server, path, headers=[("x-forwarded-for", "127.0.0.1")]) as proxied:
            response = proxied.getresponse()
            assert (response.status, json.load(response)["Code"]) == (501, "NotImplemented")
