"""Buckets that last for a block."""

from __future__ import annotations

import json

import pytest

from objstore.operating_system import machine
from objstore.testing.buckets import lasting_bucket
from objstore.testing.raw_client import RawCall, RawClient
from objstore.testing.server import S3Server


@pytest.fixture
def own_server():
    with S3Server(syncs=False) as server:
        yield server


def test_a_bucket_goes_with_all_that_is_in_it(s3_server):
    """Old versions, delete markers, open uploads, keys that no XML document can hold, and a policy that forbids everything."""
    with RawClient.of(s3_server) as client, lasting_bucket(s3_server) as name:

        def ask(method, path="", body=b"", **query):
            call = RawCall(method, f"/{name}{path}", tuple(query.items()), body=body)
            answer = client.send(client.signed(call))
            assert answer.status < 300, answer

        ask("PUT", "/before")
        status = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        ask("PUT", body=status, versioning="")
        for key in ("before", "a%20b%2Bc%26", "%01", "%C3%A4/"):
            ask("PUT", f"/{key}", b"x")
        ask("DELETE", "/before")
        ask("POST", "/begun", uploads="")
        resources = [f"arn:aws:s3:::{name}", f"arn:aws:s3:::{name}/*"]
        rule = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources}
        policy = {"Version": "2012-10-17", "Statement": [rule]}
        ask("PUT", body=json.dumps(policy).encode(), policy="")
    with RawClient.of(s3_server) as client:
        answer = client.send(client.signed(RawCall("GET", f"/{name}")))
        assert answer.code == "NoSuchBucket"


def test_a_bucket_of_somebody_else_is_not_taken(s3_server):
    """It would not be empty, and be gone for those who still need it."""
    with lasting_bucket(s3_server, "photos"):
        with (
            pytest.raises(ValueError, match="bucket 'photos' already exists"),
            s3_server.bucket("photos"),
        ):
            pass
        s3_server.put_object("photos", "k")


def test_a_server_that_died_first_is_no_trouble(own_server):
    """A test of what happens then must fail for that, and not for the bucket that cannot be removed any more."""
    with own_server.bucket():
        machine.kill_process(own_server.pid)
        assert own_server._process.wait() != 0
    assert own_server.has_ended
