"""`objstore-node cluster check`, with a node that answers what the test wants."""

from __future__ import annotations

import asyncio

import msgspec

from objstore.cli.cluster import check as cluster_check
from objstore.cli.cluster.check import check_cluster, summary_of
from objstore.integrity.cluster_check import CheckRequest, SeenSlice
from objstore.integrity.extent_check import DriveFindings


def test_cluster_check_requests_every_page_of_every_partition_and_merges_the_findings(monkeypatch):
    """One that is left out hides what is wrong in it."""
    whole, torn = DriveFindings(shards=2), DriveFindings(shards=1, damaged=["x: torn"])
    answers = [
        SeenSlice(partitions=2, after=b"more", drives={"a /d": whole}, agreement="the same"),
        SeenSlice(partitions=2, drives={"a /d": torn}),
        SeenSlice(partitions=2, agreement="behind", finding="a /d"),
    ]
    looks = []

    class Node:
        async def call(self, _method, body, *, deadline_s):
            looks.append(msgspec.msgpack.decode(body, type=CheckRequest))
            return msgspec.msgpack.encode(answers.pop(0))

    monkeypatch.setattr(
        cluster_check,
        "dial_node",
        lambda _given, _environ, _config, talk: asyncio.run(talk(Node())),
    )
    result = check_cluster({}, {}, None)
    assert looks == [CheckRequest(0), CheckRequest(0, b"more"), CheckRequest(1)]
    assert list(result.lines())[:2] == [
        "a /d: 3 shards verified, 0 missing, 1 damaged",
        "  damaged x: torn",
    ]
    assert list(result.lines())[-3] == "  1 behind (a /d)"
    assert not summary_of(result)["is_whole"]
