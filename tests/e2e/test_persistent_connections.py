"""Successive requests on one connection: no response depends on the requests before it."""

from __future__ import annotations

import re

import pytest

from tests.kit.clients.wire import Wire, rendered

BODY = bytes(range(256)) * 16
ALIKE = ("date", "x-amz-request-id", "last-modified", "x-amz-version-id")
"""Headers that may differ between two answers to the same request."""


def again(place, line, body=b"", *headers, times=4):
    """Send a call several times on one connection, freshly signed; return the answers."""
    method = line.partition(" ")[0]
    with Wire(place.server) as wire:
        answers = []
        for _ in range(times):
            call = place.client.signed(place.call(line, body, *headers))
            answers.append(wire.send(rendered(call)).answer(method))
    return answers


def shown(answer):
    """Return what a client can rely on."""
    headers = {name: value for name, value in answer.headers.items() if name not in ALIKE}
    body = re.sub(rb"<(RequestId|HostId)>[^<]*", b"", answer.body)
    return answer.status, list(headers.items()), set(answer.headers), body


@pytest.fixture
def stocked(everywhere):
    """A place with objects of every kind."""
    place = everywhere
    meta = (("content-type", "text/plain"), ("x-amz-meta-a", "b"), ("cache-control", "no-store"))
    assert place.ask("PUT plain", BODY).status == 200
    assert place.ask("PUT dressed", BODY, *meta).status == 200
    assert place.ask("PUT empty").status == 200
    assert place.ask("PUT large", BODY * 64).status == 200
    assert place.ask("PUT huge", BODY * 512).status == 200
    return place


def test_reads_are_answered_alike(stocked):
    lines = [f"GET {key}" for key in ("plain", "dressed", "empty", "large", "huge", "missing")]
    lines += ["HEAD plain", "HEAD huge", "HEAD missing", "DELETE missing", "GET ?list-type=2"]
    for line in lines:
        first, *others = again(stocked, line, b"", ("x-amz-checksum-mode", "ENABLED"))
        assert [shown(other) for other in others] == [shown(first)] * 3, line


def test_an_open_connection_follows_a_new_default_encryption(place):
    sse = "x-amz-server-side-encryption"
    default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
    document = f"<ServerSideEncryptionConfiguration><Rule>{default}</Rule></ServerSideEncryptionConfiguration>"
    with Wire(place.server) as wire:

        def put():
            call = place.client.signed(place.call("PUT key", BODY))
            return wire.send(rendered(call)).answer("PUT")

        assert [put().headers.get(sse) for _ in range(4)] == [None] * 4
        assert place.ask("PUT ?encryption", document.encode()).status == 200
        assert put().headers[sse] == "AES256"


def test_writes_are_answered_alike(everywhere):
    place = everywhere
    headers = (("content-type", "text/plain"), ("x-amz-meta-a", "b"), ("x-amz-tagging", "t=1"))
    first, *others = again(place, "PUT key", BODY, *headers)
    assert [shown(other) for other in others] == [shown(first)] * 3
    stored = place.ask("GET key", b"", ("x-amz-checksum-mode", "ENABLED"))
    assert stored.body == BODY
    assert stored.headers["x-amz-meta-a"] == "b"
    assert stored.headers["x-amz-tagging-count"] == "1"
    assert stored.headers["x-amz-checksum-crc64nvme"] == first.headers["x-amz-checksum-crc64nvme"]


def test_versions_are_kept(everywhere):
    """In a bucket with versioning every PUT makes a version, and says which."""
    everywhere.version("Enabled")
    ids = [answer.headers["x-amz-version-id"] for answer in again(everywhere, "PUT key", BODY)]
    assert len(set(ids)) == 4
    read = again(everywhere, "GET key")
    assert [answer.headers["x-amz-version-id"] for answer in read] == [ids[-1]] * 4


def test_wrong_hash_stores_nothing(everywhere):
    """A body that is not the one that was signed gets S3's error (s3 rule 2.2.10)."""
    place = everywhere
    with Wire(place.server) as wire:
        for number in range(4):
            call = place.client.signed(place.call("PUT key", BODY))
            data = rendered(call)
            if number == 3:
                data = data[:-1] + b"x"
            answer = wire.send(data).answer("PUT")
    assert (answer.status, answer.code) == (400, "XAmzContentSHA256Mismatch")
    assert place.ask("GET key").body == BODY


def test_bucket_that_went_is_gone(everywhere):
    """An open connection does not bring a bucket back."""
    place = everywhere
    with Wire(place.server) as wire:

        def put():
            call = place.client.signed(place.call("PUT key", BODY))
            return wire.send(rendered(call)).answer("PUT")

        assert [put().status for _ in range(3)] == [200] * 3
        assert place.ask("DELETE key").status == 204
        assert place.ask("DELETE ").status == 204
        answer = put()
    assert (answer.status, answer.code) == (404, "NoSuchBucket")


def test_requests_in_a_row_keep_their_order(everywhere):
    """Requests sent without waiting are answered one after the other."""
    place = everywhere
    lines = ["PUT a", "GET a", "PUT a", "GET a", "GET missing", "PUT a", "HEAD a", "GET a"] * 3
    with Wire(place.server) as wire:
        for line in ["PUT a", "GET a", "HEAD a"] * 3:
            body = BODY if line[0] == "P" else b""
            wire.send(rendered(place.client.signed(place.call(line, body)))).answer(
                line[:4].strip()
            )
        sent = []
        for number, line in enumerate(lines):
            body = b"%04d" % number if line[0] == "P" else b""
            sent.append(rendered(place.client.signed(place.call(line, body))))
        for data in sent:
            wire.send(data)
        last = b""
        for number, line in enumerate(lines):
            answer = wire.answer(line.split()[0])
            assert answer.status == (404 if "missing" in line else 200), line
            if line == "PUT a":
                last = b"%04d" % number
            elif line == "GET a":
                assert answer.body == last
