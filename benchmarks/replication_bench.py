"""The cost and the lag of bucket replication between two sites on this machine.

The cases alternate in rounds, as in `notification_bench`. The second site shares the CPUs and the disk with the source, which
lowers the source's rate. A sink that only acknowledges shows the cost without that effect. A round's time includes the wait for
its last replica. The lag runs from the start of a sampled PUT until the second site serves the object.

Usage: python -m benchmarks.replication_bench [--seconds 8] [--rounds 8] [--connections 64] [--workers 1] [--boto3]
"""

from __future__ import annotations

import argparse
import asyncio
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from statistics import median
from threading import Thread
from time import perf_counter
from typing import ClassVar

import uvloop
from msgspec import msgpack

from benchmarks.notification_bench import costs, cpu_s, writer_for
from objstore.s3.objects.merge_batch import MergeOutcome
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.clients.bucket_replication import new_bucket, replicate, set_target

BODY = bytes(1024)
NUMBERS = count()
SAMPLE_STEP = 11


class Sink(BaseHTTPRequestHandler):
    """Acknowledges replicas without storing them, and so takes as little from this machine as a remote site would."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    keys: ClassVar[set[str]] = set()

    def do_GET(self):
        self.respond(b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")

    def do_POST(self):
        entries = msgpack.decode(self.rfile.read(int(self.headers["content-length"])))
        self.respond(msgpack.encode([MergeOutcome()] * len(entries)))
        self.keys.update(entry[1] for entry in entries)

    def respond(self, body):
        self.send_response_only(200)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)


async def arrival(client, path):
    """Wait until the destination has an object."""
    async with asyncio.timeout(60):
        call = client.signed(RawCall("HEAD", path))
        while (await asyncio.to_thread(client.send, call)).status != 200:  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.005)


async def load(source, destination, bucket, options, *, case, rate=0.0):
    """Write for a while. Return writes per second, CPU seconds per write of both sites, and the lags at a fixed rate."""
    sites, turns, lags = (source, destination), count(), []
    start, before, written = perf_counter(), [cpu_s(site.pid) for site in sites], []

    async def write():
        writer = writer_for(source, options)
        while perf_counter() < start + options.seconds:
            if rate:
                await asyncio.sleep(max(0, start + next(turns) / rate - perf_counter()))
            path, at = f"/{bucket}/{next(NUMBERS):09}", perf_counter()
            assert await writer.put(path, BODY)
            written.append((path, at))
        writer.close()

    async def sample():
        """Poll for a sample of the writes, oldest first. A write that arrives out of order counts with a longer lag."""
        position = 0
        while rate and (position < len(written) or perf_counter() < start + options.seconds):
            if position >= len(written):
                await asyncio.sleep(0.005)
                continue
            path, at = written[position]
            await arrival(client, path)
            lags.append(perf_counter() - at)
            position += SAMPLE_STEP

    with RawClient.of(destination) as client:
        await asyncio.gather(sample(), *(write() for _ in range(options.connections)))
        writing_s = perf_counter() - start
        if case == "site":
            await arrival(client, written[-1][0])
        async with asyncio.timeout(60):
            while case == "sink" and len(Sink.keys) < len(written):  # noqa: ASYNC110 - another thread
                await asyncio.sleep(0.005)
        Sink.keys.clear()
    seconds = perf_counter() - start
    used = [(cpu_s(s.pid) - cpu) / len(written) for s, cpu in zip(sites, before, strict=True)]
    return len(written) / seconds, *used, seconds - writing_s, lags


async def measure(source, destination, sink_url, options):
    clients = source.client(), destination.client()
    buckets = {case: new_bucket(*clients) for case in ("sink", "none", "site")}
    for case, url in (("site", destination.endpoint_url), ("sink", sink_url)):
        set_target(source, case, destination, url=url)
        replicate(clients[0], buckets[case], case)
    results = {case: [] for case in buckets}
    for number in range(options.rounds):
        for case in list(buckets)[:: -1 if number % 2 else 1]:
            row = await load(source, destination, buckets[case], options, case=case)
            results[case].append(row[:4])
    peak, cpu, *_ = map(median, zip(*results["none"], strict=True))
    *_, remote, drain_s = map(median, zip(*results["site"], strict=True))
    print(f"Without a rule: {peak:.0f} PUT/s, {cpu * 1e6:.0f} us of CPU time per PUT")
    for case in ("sink", "site"):
        print(f"To a {case}: {costs(results['none'], results[case])}")
    print(
        f"The site uses {remote * 1e6:.0f} us per PUT, and has the last one {drain_s * 1e3:.0f} ms after the source"
    )
    options.seconds *= 2
    rate, *_, lags = await load(
        source, destination, buckets["site"], options, case="site", rate=peak / 2
    )
    p99 = sorted(lags)[int(len(lags) * 0.99)]
    print(
        f"At {rate:.0f} PUT/s, {len(lags)} samples: lag p50 {median(lags) * 1e3:.0f} ms, p99 {p99 * 1e3:.0f} ms"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=8)
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--workers", default="1")
    parser.add_argument(
        "--boto3", action="store_true", help="write with boto3 instead of a minimal client"
    )
    options = parser.parse_args()
    arguments = ("--workers", options.workers)
    sink = ThreadingHTTPServer(("127.0.0.1", 0), Sink)
    Thread(target=sink.serve_forever, daemon=True).start()
    with S3Server(arguments=arguments) as source, S3Server(arguments=arguments) as destination:
        uvloop.run(measure(source, destination, f"http://127.0.0.1:{sink.server_port}", options))


if __name__ == "__main__":
    main()
