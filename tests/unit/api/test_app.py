"""The first two characters of the path decide who answers."""

from __future__ import annotations

import asyncio

import pytest

from objstore.api.app import NodeApp
from objstore.s3.routing.hosts import HostNames


def answered_by(raw_path, kind="http", host=b"127.0.0.1:9000", method="POST", **more):
    calls = []

    def application(name):
        async def answer(scope, _receive, _send):
            is_check = scope["raw_path"] != raw_path
            calls.append((name, scope["method"], scope["path"]) if is_check else name)

        return answer

    app = NodeApp(
        application("s3"),
        application("own"),
        application("own"),
        HostNames(("s3.example.com",), ("localhost",)),
    )
    headers = [(b"host", host), *more.get("headers", ())]
    scope = {"type": kind, "method": method, "raw_path": raw_path, "headers": headers}
    scope["query_string"] = more.get("query", b"")
    asyncio.run(app(scope, None, None))
    return calls


@pytest.mark.parametrize(
    ("raw_path", "who"),
    [
        (b"/", "s3"),
        (b"/_", "own"),
        (b"/_/health/live", "own"),
        (b"/_x/k", "s3"),
        (b"/bucket/_/k", "s3"),
        (b"/%5F/k", "s3"),
    ],
)
def test_only_the_reserved_prefix_leaves_s3(raw_path, who):
    """`_` is never a bucket; everything else is a bucket's business."""
    assert answered_by(raw_path) == [who]


@pytest.mark.parametrize(
    ("host", "who"),
    [
        (b"bucket.s3.example.com", "s3"),
        (b"bucket.localhost:9000", "s3"),
        (b"s3.example.com:443", "own"),
        (b"localhost:9000", "own"),
        (b"other.example", "own"),
    ],
)
def test_a_host_that_names_a_bucket_has_no_pages_of_its_own(host, who):
    """There the whole path is a key, and `_/metrics` is one like any other."""
    assert answered_by(b"/_/metrics", host=host) == [who]


def test_a_load_balancer_that_is_told_nothing_finds_out_whether_requests_are_taken():
    """`OPTIONS /` is how HAProxy asks, and takes 405 for a dead server; what browsers and buckets ask stays with S3."""
    check = {"raw_path": b"/", "method": "OPTIONS"}
    assert answered_by(**check, host=b"") == [("own", "GET", "/_/health/ready")]
    assert answered_by(**check, headers=[(b"origin", b"https://app.example")]) == ["s3"]
    assert answered_by(**check, query=b"x=y") == ["s3"]
    assert answered_by(**check, host=b"bucket.localhost") == ["s3"]
    assert answered_by(b"/bucket", method="OPTIONS") == ["s3"]


def test_other_protocols_are_not_served():
    """A web socket would end in nowhere."""
    with pytest.raises(RuntimeError, match="websocket"):
        answered_by(b"/", kind="websocket")
