"""A store gets more directories, and what it held before becomes as safe as the rest."""

from __future__ import annotations

import re

import pytest

from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.machines.layouts import QUICK
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.tiers import extended

pytestmark = pytest.mark.system

SOON = QUICK | {
    "objstore.jobs.cleanup.gc._IDLE_S": 0.1,
    "objstore.jobs.healing.repair._IDLE_S": 0.1,
    "objstore.jobs.healing.rebalance._IDLE_S": 0.1,
}
SIZES = {"empty": 0, "inline": 1_000, "copied": 400_000, "coded": 9_000_000}


def ask(client, method, key, body=b"", query=()):
    answer = client.send(client.signed(RawCall(method, f"/box/{key}", query, body=body)))
    assert answer.status < 300, answer
    return answer


def body_of(key):
    return (key.encode() * 2_000_000)[: SIZES[key]]


def store_all(client):
    """Store an object of each kind, and one in parts."""
    for key in SIZES:
        ask(client, "PUT", key, body_of(key))
    upload = ask(client, "POST", "parts", query=(("uploads", ""),)).body.decode()
    [upload_id] = re.findall("<UploadId>(.*?)<", upload)
    query = ("partNumber", "1"), ("uploadId", upload_id)
    etag = ask(client, "PUT", "parts", body_of("coded"), query).headers["etag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    end = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    ask(client, "POST", "parts", end, (("uploadId", upload_id),))


def wait_until_in_place(server):
    wait_until(
        lambda: b"\nobjstore_data_in_place 1.0\n" in server.get("/_/metrics")[1], server.log_tail
    )


@pytest.mark.parametrize("count", [extended(3), 4])
def test_the_first_directory_may_be_lost_when_others_came(tmp_path, count):
    """Its objects had one copy, and people add drives to be safe."""
    paths = [tmp_path / f"d{number}" for number in range(count)]
    with (
        WarmServer(paths[:1], buckets=["box"], tuned=SOON) as server,
        RawClient.of(server) as client,
    ):
        store_all(client)
    with WarmServer(paths, tuned=SOON) as server:
        wait_until_in_place(server)
    with WarmServer(paths[1:], tuned=SOON) as server, RawClient.of(server) as client:
        for key in SIZES:
            assert ask(client, "GET", key).body == body_of(key)
        assert ask(client, "GET", "parts").body == body_of("coded")
