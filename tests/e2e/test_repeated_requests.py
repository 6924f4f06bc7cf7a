"""A client that asks the same again is answered by a shorter way: the answers must not tell which."""

from __future__ import annotations

import re

import boto3
import pytest

from objstore.testing.raw_client import RawCall
from tests.kit.clients.wire import Wire, rendered

BODY = bytes(range(256)) * 16
ALIKE = ("date", "x-amz-request-id", "last-modified", "x-amz-version-id")
"""Headers that may differ between two answers to the same request."""


def taken(client) -> int:
    """Return how many requests the server has answered the short way."""
    answer = client.send(RawCall("GET", "/_/metrics"))
    assert answer.status == 200, answer
    found = re.search(rb"^objstore_requests_recognised ([0-9.e+]+)$", answer.body, re.MULTILINE)
    assert found, answer.body[-4000:]
    return int(float(found[1]))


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


TRIES = 10
"""Now and then a read takes the long way to look whether the drive is still there; on a busy machine nearly each does."""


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


@pytest.mark.parametrize(
    ("line", "recognised"),
    [
        ("GET plain", 2),
        ("GET dressed", 2),
        ("GET empty", 2),
        ("HEAD plain", 2),
        ("HEAD large", 2),
        ("GET large", 2),
        ("HEAD huge", 2),
        ("GET huge", 0),
        ("GET missing", 0),
        ("HEAD missing", 0),
        ("DELETE missing", 0),
        ("GET ?list-type=2", 0),
    ],
)
def test_reads_are_answered_alike(stocked, line, recognised):
    """The first answers come by the long way, the last ones by the short way where there is one: nobody can tell."""
    for _ in range(TRIES):
        before = taken(stocked.client)
        first, *others = again(stocked, line, b"", ("x-amz-checksum-mode", "ENABLED"))
        assert [shown(other) for other in others] == [shown(first)] * 3
        if taken(stocked.client) - before == recognised:
            return
    raise AssertionError(f"{taken(stocked.client) - before} came by the short way")


def test_the_fast_path_declines_encryption(place):
    """It would store plaintext and return ciphertext. The same requests without encryption do take it."""
    sse = "x-amz-server-side-encryption"

    def fast_count(*headers, expected):
        before = taken(place.client)
        written, read = again(place, "PUT key", BODY, *headers), again(place, "GET key")
        assert {answer.headers.get(sse) for answer in written + read} == {expected}
        assert {answer.body for answer in read} == {BODY}
        return taken(place.client) - before

    assert any(fast_count(expected=None) for _ in range(TRIES))
    assert fast_count((sse, "AES256"), expected="AES256") == 0
    default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
    document = f"<ServerSideEncryptionConfiguration><Rule>{default}</Rule></ServerSideEncryptionConfiguration>"
    with Wire(
        place.server
    ) as wire:  # This connection takes the fast path until the default is set.

        def put():
            return wire.send(rendered(place.client.signed(place.call("PUT key", BODY)))).answer(
                "PUT"
            )

        assert [put().headers.get(sse) for _ in range(4)] == [None] * 4
        assert place.ask("PUT ?encryption", document.encode()).status == 200
        assert put().headers[sse] == "AES256"
    assert fast_count(expected="AES256") == 0


def test_writes_are_answered_alike(everywhere):
    """A recognised PUT stores what it was sent, with all that belongs to it."""
    place = everywhere
    headers = (("content-type", "text/plain"), ("x-amz-meta-a", "b"), ("x-amz-tagging", "t=1"))
    before = taken(place.client)
    first, *others = again(place, "PUT key", BODY, *headers)
    assert taken(place.client) - before == 2
    assert [shown(other) for other in others] == [shown(first)] * 3
    stored = place.ask("GET key", b"", ("x-amz-checksum-mode", "ENABLED"))
    assert stored.body == BODY
    assert stored.headers["x-amz-meta-a"] == "b"
    assert stored.headers["x-amz-tagging-count"] == "1"
    assert stored.headers["x-amz-checksum-crc64nvme"] == first.headers["x-amz-checksum-crc64nvme"]


def test_versions_are_kept(everywhere):
    """In a bucket with versioning every recognised PUT makes a version, and says which."""
    everywhere.version("Enabled")
    ids = [answer.headers["x-amz-version-id"] for answer in again(everywhere, "PUT key", BODY)]
    assert len(set(ids)) == 4
    read = again(everywhere, "GET key")
    assert [answer.headers["x-amz-version-id"] for answer in read] == [ids[-1]] * 4


def test_wrong_hash_stores_nothing(everywhere):
    """A body that is not the one that was signed gets S3's error by either way (s3 rule 2.2.10)."""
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
    """A head that is remembered does not bring a bucket back."""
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
    """Requests sent without waiting are answered one after the other, whichever way each goes."""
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


@pytest.mark.transports("http", "https")
def test_boto3_is_recognised(everywhere):
    """The client that most people use repeats its heads like any other, with a number for each call."""
    place = everywhere
    s3 = boto3.client("s3", **place.server.client_arguments())
    s3.put_object(Bucket=place.bucket, Key="key", Body=BODY)
    before = taken(place.client)
    for _ in range(10):
        assert s3.get_object(Bucket=place.bucket, Key="key")["Body"].read() == BODY
    for _ in range(10):
        assert s3.head_object(Bucket=place.bucket, Key="key")["ContentLength"] == len(BODY)
    assert taken(place.client) - before >= 16
