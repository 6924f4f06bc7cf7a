"""Heartbeat and control traffic per node of an idle cluster, in simulation.

    .venv/bin/python -m benchmarks.control_traffic_bench [--nodes 60]

The simulated nodes run the real coordination code with 256 partitions and one drive each. Reports and availability polls are
recorded as they are sent. Heartbeats are encoded from typical values, at the real intervals. A message is an RPC
request or response. Bytes are those of RPC frames, sent plus received, without TLS, TCP and IP headers. Traffic with etcd is
not included: an idle cluster writes nothing, and the coordinator reads one key every 2 seconds.
"""

from __future__ import annotations

import argparse
from collections import Counter, defaultdict
from random import Random
from statistics import median

import pytest

from objstore.cluster.peers import peer
from objstore.metadata.cluster_catalog import availability, coordination
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.rpc.frames import Answer, Request, encode_frame
from tests.kit import simulated_cluster
from tests.kit.simulated_cluster import Cluster, finish

REQUEST_ID = 1_000_000
NOW_MS = 1_800_000_000_000
INTERVALS_S = {
    peer.BEAT.name: peer._BEAT_S,  # noqa: SLF001 - the real interval
    availability.AVAILABILITY.name: availability.POLL_S,
    coordination.REPORT.name: coordination.REPORT_S,
}


def measure(cluster):
    """Return the messages and the bytes per second, by method and node."""
    messages, size = defaultdict(Counter), defaultdict(Counter)

    def record(link, method, request, response):
        frames = Request(REQUEST_ID, method, request), Answer(REQUEST_ID, response)
        for node in (link.source, link.target):
            messages[method][node] += len(frames) / INTERVALS_S[method]
            size[method][node] += sum(len(encode_frame(f)) for f in frames) / INTERVALS_S[method]

    async def call(link, method, body=b"", *, deadline_s):
        response = await send(link, method, body, deadline_s=deadline_s)
        record(link, method, body, response)
        return response

    send = simulated_cluster.Peer.call
    beat = peer.BEAT.response.encode(peer.Beat(NOW_MS, (0, 0, 1_000_000, 1), 1 << 63))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(simulated_cluster.Peer, "call", call)
        for node in cluster.nodes:
            finish(node.coordination.report())
            finish(node.availability.poll())
            for link in node.peers:
                record(link, peer.BEAT.name, b"", beat)
    return messages, size


def show(title, cluster):
    coordinator = next(node for node in cluster.nodes if node.coordination.driver.is_coordinator)
    while not coordinator.coordination.driver.is_balanced:
        cluster.tick()
    messages, size = measure(cluster)
    messages["total"], size["total"] = (sum(t.values(), Counter()) for t in (messages, size))
    print(f"\n{title}\n{'':24}{'median node':>24}{'coordinator':>24}")
    for method in (*INTERVALS_S, "total"):
        rates, sizes = messages[method], size[method]
        typical = (median(table[node] for node in cluster.nodes) for table in (rates, sizes))
        cells = (typical, (rates[coordinator], sizes[coordinator]))
        print(f"{method:24}" + "".join(f"{m:7.0f} msg/s {b / 1000:5.1f} kB/s" for m, b in cells))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=60)
    count = parser.parse_args().nodes
    simulated_cluster.prepare(pytest.MonkeyPatch(), PARTITIONS_COUNT)
    show(f"{count} nodes from the start", Cluster(Random(1), count, name_format="{:016x}"))
    cluster = Cluster(Random(1), 3, name_format="{:016x}")
    while len(cluster.nodes) < count:
        for _ in range(min(len(cluster.nodes), count - len(cluster.nodes))):
            cluster.register().start()
        cluster.rewire()
        for _ in range(30):
            cluster.tick()
    show(
        f"{count} nodes, grown from 3 by doubling (nodes also report their former replicas)",
        cluster,
    )


if __name__ == "__main__":
    main()
