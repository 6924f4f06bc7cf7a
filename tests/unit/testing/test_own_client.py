"""Requests that the kit sends for itself."""

from __future__ import annotations

import http.client
import io

import pytest

from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall


def test_the_kits_own_requests_are_none_of_the_tests(s3_server, s3_bucket):
    """A failure that a test has arranged must not hit the fixture that cleans up, nor must its requests be counted."""
    s3_server.fail("*", "SlowDown")
    with OwnClient(s3_server) as client:
        for number in range(4):  # the later ones are recognised
            client.ask(RawCall("PUT", f"/{s3_bucket}/{number}"))
        headers = (("content-length", "3"),)
        client.upload(RawCall("PUT", f"/{s3_bucket}/file", headers=headers), io.BytesIO(b"abc"))
        assert client.ask(RawCall("GET", f"/{s3_bucket}/file")).body == b"abc"
    assert s3_server.requests == []


def test_a_refusal_is_told_unless_it_is_fine(s3_server):
    """A bucket that could not be made is said where it happens, not by the first test that misses it."""
    with OwnClient(s3_server) as client:
        with pytest.raises(ValueError, match="GET /no-such-bucket failed: 404 NoSuchBucket"):
            client.ask(RawCall("GET", "/no-such-bucket"))
        gone = client.ask(RawCall("GET", "/no-such-bucket"), refusals=("NoSuchBucket",))
        assert gone.status == 404


def test_what_replaces_http_for_a_test_does_not_reach_the_kit(s3_server, monkeypatch):
    """Recorders as vcrpy put a class of their own in the place of Python's: the requests of fixtures belong on no cassette."""
    monkeypatch.setattr(http.client, "HTTPConnection", None)
    with s3_server.bucket() as name:
        s3_server.put_object(name, "k")
