"""A head that is recognised must mean what reading it would have found; here both ways judge the same bytes."""

from __future__ import annotations

from hashlib import sha256

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.clock import SystemClock
from objstore.model.errors import ObjstoreError
from objstore.s3.hosts import HostNames
from objstore.s3.repeated_head import learn
from objstore.s3.request import RawRequest, Transport
from objstore.s3.resolve import resolve
from objstore.s3.signature import Authenticator, SignedParts, SigningKeyCache
from objstore.s3.target import parse_target
from objstore.testing.raw_client import RawCall, RawClient, shifted
from tests.kit.clients.wire import rendered

CLIENT = RawClient("127.0.0.1", 9000, "AKIDEXAMPLE", "secret")
NAMES = HostNames(("s3.example.com",), ("localhost",))
AGENT = ("user-agent", "a client")
ATTEMPT = ("amz-sdk-invocation-id", "0b5ae4b0-6a3f-4a0b-9a39-0d4e7a9d6c10")


class Users:
    """One user, who may be disabled."""

    secret: str | None = "secret"

    def secret_of(self, access_key):
        return self.secret if access_key == "AKIDEXAMPLE" else None


AUTHENTICATOR = Authenticator(Users(), SigningKeyCache())


def now():
    return SystemClock().now()


def request(method, path, *headers, body=b"", **signing):
    return rendered(CLIENT.signed(RawCall(method, path, headers=headers, body=body), **signing))


def learnt(data, authenticator=AUTHENTICATOR):
    end = data.index(b"\r\n\r\n") + 4
    return learn(
        data[:end],
        body_bytes=len(data) - end,
        transport=Transport("http"),
        authenticator=authenticator,
        names=NAMES,
        now=now(),
    )


def recognised(head, data):
    return head.recognise(data, data.find(b"\r\n\r\n") + 4, now=now())


def read(data):
    """Return operation, input and caller of a request as the pipeline finds them; raises what it refuses."""
    line, *lines = data.partition(b"\r\n\r\n")[0].split(b"\r\n")
    method, target, _ = line.split(b" ")
    path, _, query = target.partition(b"?")
    pairs = [tuple(text.split(b": ", 1)) for text in lines]
    headers = [(name.lower(), value.strip()) for name, value in pairs]
    parsed = parse_target(RawRequest(method.decode(), path, query, headers, "http"), NAMES)
    operation = resolve(parsed)
    parts = SignedParts(method.decode(), path, query, headers)
    proof = AUTHENTICATOR.authenticate(parts, now=now())
    return operation, operation.decode(parsed, None), proof.access_key


@pytest.mark.parametrize(
    ("method", "headers", "body"),
    [
        ("GET", (AGENT, ATTEMPT), b""),
        ("GET", (("x-amz-checksum-mode", "ENABLED"), ("connection", "keep-alive")), b""),
        ("HEAD", (AGENT,), b""),
        ("PUT", (AGENT, ("content-type", "text/100%"), ("x-amz-meta-a", "b  %s c")), b"12345"),
    ],
)
def test_next_key_is_recognised(method, headers, body):
    """What clients send all day is recognised, with another key, time, hash and number of the call."""
    head = learnt(request(method, "/bucket/a/first", *headers, body=body, at=shifted(-60)))
    assert head is not None
    again = [(n, v.replace("0b5a", "1234")) for n, v in headers]
    data = request(method, "/bucket/other~key_2.txt", *again, body=body[::-1])
    found = recognised(head, data)
    assert found is not None
    assert found.key == b"other~key_2.txt"
    operation, typed, access_key = read(data)
    assert head.meaning.operation is operation
    assert msgspec.structs.replace(head.meaning.typed, key=found.key) == typed
    assert head.meaning.access_key == access_key


@pytest.mark.parametrize(
    "data",
    [
        request("GET", "/bucket/a", ("range", "bytes=0-1")),
        request("GET", "/bucket/a", ("if-none-match", '"x"')),
        request("GET", "/bucket/a", ("x-amz-expected-bucket-owner", "123456789012")),
        request("GET", "/bucket/a", ("connection", "close")),
        request("GET", "/bucket"),
        request("GET", "/bucket/%C3%A9"),
        request("DELETE", "/bucket/a"),
        request("PUT", "/bucket/a", ("if-none-match", "*"), body=b"1"),
        request("PUT", "/bucket/a", ("expect", "100-continue"), body=b"1"),
        request("PUT", "/bucket/a", ("x-amz-copy-source", "/bucket/b")),
        request("PUT", "/bucket/a", ("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg=="), body=b"1"),
        request("PUT", "/bucket/a", ("content-length", "2"), body=b"1"),
        request("PUT", "/bucket/a", ("x-amz-decoded-content-length", "2"), body=b"1"),
        request("PUT", "/bucket/a", ("x-amz-checksum-crc32", "g9DvQw=="), body=b"1"),
        request("PUT", "/bucket/a", body=b"1", payload="STREAMING-UNSIGNED-PAYLOAD-TRAILER"),
        rendered(CLIENT.signed(RawCall("GET", "/bucket/a", (("versionId", "null"),)))),
        rendered(CLIENT.presigned(RawCall("GET", "/bucket/a"))),
        rendered(RawCall("GET", "/bucket/a", headers=(("host", "h"),))),
        request("GET", "/bucket/a").replace(b"HTTP/1.1", b"HTTP/1.0"),
        request("GET", "/bucket/a").replace(b"\r\n\r\n", b"\r\n folded\r\n\r\n"),
        request("GET", "/bucket/a", at=shifted(-3600)),
        request("PUT", "/bucket/a", body=b"1", payload=sha256(b"1").hexdigest().upper()),
        request("PUT", "/bucket/a", ("content-length", "0" * 5000 + "1"), body=b"1"),
        request("GET", "/bucket/a", ("x-amz-meta-a", "b" * 4096)),
        request("GET", "/bucket/a", dated_by="date"),
        request("GET", "/bucket/a", host="store").replace(b"host: store", b"host: store:80"),
        request("GET", "/bucket/a", host=" ").replace(b"host:  \r\n", b""),
    ],
)
def test_what_is_not_plain_is_not_learnt(data):
    """Whatever has more to be judged than signature and key is read in full every time."""
    assert learnt(data) is None


@pytest.mark.parametrize(
    "data",
    [
        request("GET", "/bucket/b", AGENT, at=shifted(-3600)),
        request("GET", "/bucket/b", ("user-agent", "b client")),
        request("GET", "/bucket/b", AGENT).replace(b"Signature=", b"Signature=f", 1),
        request("GET", "/bucket/b", AGENT).replace(b"/bucket/b", b"/bucket/c"),
        request("GET", "/bucket/b c", AGENT),
        request("GET", "/bucket//b", AGENT),
        request("GET", "/bucket/b%20c", AGENT),
        request("GET", "/bucket/" + "k" * 1025, AGENT),
        request("GET", "/bucket/", AGENT),
        request("GET", "/bucket/b", AGENT) + b"x",
        request("GET", "/bucket/b", AGENT) * 2,
        request("GET", "/bucket/b", AGENT)[:-2],
        request("GET", "/bucket/b", AGENT)[:40],
        b"GET /bucket/\r\n\r\n",
        b"",
    ],
)
def test_other_heads_are_not_recognised(data):
    """One that is late, wrongly signed, incomplete or for an unusual key goes the way where the error is found."""
    head = learnt(request("GET", "/bucket/a", AGENT))
    assert recognised(head, request("GET", "/bucket/b", AGENT)) is not None
    assert recognised(head, data) is None


def test_number_of_a_call_cannot_hide_a_request():
    """The one field that nobody signs here may hold nothing but a number: a line end in it would be another request."""
    call = CLIENT.signed(RawCall("GET", "/bucket/a"), unsigned=[ATTEMPT])
    head = learnt(rendered(call))
    assert recognised(head, rendered(call)) is not None
    smuggled = b"x\r\n\r\nGET /bucket/b HTTP/1.1\r\na:bcdef"
    assert len(smuggled) == len(ATTEMPT[1])
    data = rendered(call).replace(ATTEMPT[1].encode(), smuggled)
    assert head.recognise(data, len(data), now=now()) is None


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT"])
def test_hash_of_a_body_cannot_hide_a_request(method):
    """Who may sign for himself must not write a head in which a proxy sees another length than we do (request smuggling)."""
    body = b"1" if method == "PUT" else b""
    head = learnt(request(method, "/bucket/a", body=body))
    smuggled = "x\r\ncontent-length: 40\r\na: ".ljust(64, "b")
    data = request(method, "/bucket/a", body=body, payload=smuggled, is_folded=False)
    assert recognised(head, data) is None


def test_names_of_headers_do_not_stand_for_fields():
    """A header is judged by its own value, whatever it is called."""
    names = (("key", "other"), ("signature", "other"))
    head = learnt(request("GET", "/bucket/key", *names))
    assert recognised(head, request("GET", "/bucket/key", *names)) is not None
    signed = request("GET", "/bucket/key", ("key", "key"), ("signature", "other"))
    assert recognised(head, signed.replace(b"key: key", b"key: other")) is None


def test_own_pages_are_nowhere_below_a_bucket():
    """Behind a host that names the bucket the whole path is a key, and it may begin like the server's own pages."""
    host = "bucket.s3.example.com"
    head = learnt(request("GET", "/a", host=host))
    assert recognised(head, request("GET", "/b/_/c", host=host)) is not None
    assert recognised(head, request("GET", "/_/metrics", host=host)).key == b"_/metrics"


def test_disabled_key_ends_at_once():
    """Who loses a key must not go on because the server remembers a head."""
    users = Users()
    head = learnt(request("GET", "/bucket/a"), Authenticator(users, SigningKeyCache()))
    data = request("GET", "/bucket/b")
    assert recognised(head, data) is not None
    users.secret = None
    assert recognised(head, data) is None


edits = st.lists(
    st.tuples(st.integers(0, 700), st.integers(0, 2), st.binary(max_size=3)), max_size=3
)


@given(st.sampled_from(["GET", "HEAD", "PUT"]), st.text("ab/.-%_~ =\u00e9", max_size=6), edits)
def test_yes_is_what_reading_says(method, key, changes):
    """Twin: whatever bytes are recognised, reading them in full finds the same operation, input and caller."""
    body = b"1" if method == "PUT" else b""
    head = learnt(request(method, "/bucket/key", AGENT, body=body))
    call = CLIENT.signed(RawCall(method, f"/bucket/{key}", headers=(AGENT,), body=body))
    data = rendered(call)
    for at, cut, more in changes:
        data = data[:at] + more + data[at + cut :]
    found = recognised(head, data)
    if found is None:
        return
    operation, typed, access_key = read(data)
    assert operation is head.meaning.operation
    assert msgspec.structs.replace(head.meaning.typed, key=found.key) == typed
    assert access_key == head.meaning.access_key


def test_twin_can_refuse():
    """The reading way of this test does refuse what is wrong, or the twin would prove nothing."""
    with pytest.raises(ObjstoreError):
        read(request("GET", "/bucket/b").replace(b"/bucket/b", b"/bucket/c"))
