"""The cost and the delay of notifications: peak PUT rate with no target, a webhook and NATS JetStream, and delay at half of peak.

The cases alternate in rounds on one server. A cost is the median of the ratios within each round, with its quartiles. A rate
counts the time until the last event has arrived. The receivers share the machine with the server, so the server's CPU time for a
write is shown too. The delay runs from the start of the PUT to the arrival of its event.

Usage: python -m benchmarks.notification_bench [--seconds 3] [--rounds 12] [--connections 64] [--workers 1] [--boto3]
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import tempfile
from contextlib import ExitStack
from functools import cache
from itertools import count
from pathlib import Path
from statistics import median, quantiles
from time import perf_counter

import nats
import uvloop

from objstore.testing import S3Server
from objstore.testing.own_client import OwnClient
from objstore.testing.raw_client import RawCall
from tests import needs
from tests.kit.clients.light_writer import LightWriter
from tests.kit.clients.notifications import subscribe
from tests.kit.machines.brokers import PASSWORD, Nats

BODY = bytes(1024)
KEY = re.compile(rb'"key":"(\d+)"')
NUMBERS = count()
started: dict[int, float] = {}
delays: list[float] = []


def arrived(data):
    now = perf_counter()
    for key in KEY.findall(data):
        if (start := started.pop(int(key), None)) is not None:
            delays.append(now - start)  # noqa: PERF401 - the loop also removes


class Webhook(asyncio.Protocol):
    def connection_made(self, transport):
        self.transport, self.data = transport, b""

    def data_received(self, data):
        self.data += data
        if self.data.endswith(b"}]}"):
            self.transport.write(b"HTTP/1.1 204 No Content\r\n\r\n")
            arrived(self.data)
            self.data = b""


class SdkWriter:
    """Writes with boto3, which needs several times more CPU time for a request than the server does."""

    def __init__(self, server):
        self._s3 = sdk_client(server)

    async def put(self, path, body):
        bucket, key = path[1:].split("/")
        return await asyncio.to_thread(self._s3.put_object, Bucket=bucket, Key=key, Body=body)

    def close(self):
        """The client is shared."""


@cache
def sdk_client(server):
    return server.client()


def writer_for(server, options):
    if options.boto3:
        return SdkWriter(server)
    return LightWriter(server.endpoint_url, server.access_key, server.secret_key)


def cpu_s(pid):
    """Return the CPU time of a process and its children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    children = " ".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children"))
    own = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return own + sum(map(cpu_s, children.split()))


async def load(server, bucket, options, rate=0.0):
    """Write for a while, at a fixed rate or as fast as possible. Return writes per second and CPU seconds per write."""
    started.clear()
    delays.clear()
    start, cpu, turns, done = perf_counter(), cpu_s(server.pid), count(), 0

    async def write():
        nonlocal done
        writer = writer_for(server, options)
        while perf_counter() < start + options.seconds:
            if rate:
                await asyncio.sleep(max(0, start + next(turns) / rate - perf_counter()))
            started[number := next(NUMBERS)] = perf_counter()
            assert await writer.put(f"/{bucket}/{number:09}", BODY)
            done += 1
        writer.close()

    await asyncio.gather(*(write() for _ in range(options.connections)))
    async with asyncio.timeout(60):
        while started and bucket != "none":  # noqa: ASYNC110 - a counter
            await asyncio.sleep(0.002)
    return done / (perf_counter() - start), (cpu_s(server.pid) - cpu) / done


def costs(base, measured):
    """Describe the loss of rate and the gain of CPU time. Both arguments have a rate and a CPU time for each round."""
    pairs = list(zip(base, measured, strict=True))
    lower = quantiles([1 - new[0] / old[0] for old, new in pairs], method="inclusive")
    more = quantiles([new[1] / old[1] - 1 for old, new in pairs], method="inclusive")
    text = "{1:.1%} ({0:.1%} to {2:.1%})"
    return f"rate lower by {text.format(*lower)}, CPU time higher by {text.format(*more)}"


def add_bucket(server, name, kind="", url="", **options):
    s3 = server.client()
    s3.create_bucket(Bucket=name)
    if kind:
        target = json.dumps({"name": name, "kind": kind, "url": url, "options": options})
        with OwnClient(server) as client:
            added = client.ask(RawCall("POST", "/_/api/v1/targets", body=target.encode()))
        subscribe(s3, name, json.loads(added.body)["arn"], SkipDestinationValidation=True)
    return name


async def measure(server, broker, options):
    webhook = await asyncio.get_running_loop().create_server(Webhook, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{webhook.sockets[0].getsockname()[1]}/"
    cases = [add_bucket(server, "none"), add_bucket(server, "webhook", "webhook", url)]
    cases.append(add_bucket(server, "webhook-batch", "webhook", url, batch="100"))
    if broker is not None:
        await broker.prepare()
        client = await nats.connect(broker.url, token=PASSWORD)

        async def on_message(message):
            arrived(message.data)

        await client.subscribe("events", cb=on_message)
        cases.append(add_bucket(server, "nats", "nats", broker.url, **broker.options))
    results = {case: [] for case in cases}
    for number in range(options.rounds):
        for case in cases[:: -1 if number % 2 else 1]:
            results[case].append(await load(server, case, options))
    peak, cpu = map(median, zip(*results["none"], strict=True))
    print(f"Without a target: {peak:.0f} PUT/s, {cpu * 1e6:.0f} us of CPU time per PUT")
    options.seconds *= 3
    for case in cases[1:]:
        await load(server, case, options, peak / 2)
        p99 = sorted(delays)[int(len(delays) * 0.99)]
        print(
            f"{case:14} {costs(results['none'], results[case])}; "
            f"delay at half of peak p50 {median(delays) * 1e3:.0f} ms, p99 {p99 * 1e3:.0f} ms"
        )
    if broker is not None:
        await client.close()
    webhook.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--workers", default="1")
    parser.add_argument(
        "--boto3", action="store_true", help="write with boto3 instead of a minimal client"
    )
    options = parser.parse_args()
    with ExitStack() as stack:
        broker = None
        if needs.program("nats-server"):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            broker = stack.enter_context(Nats(folder))
            broker.wait_ready()
        server = stack.enter_context(S3Server(arguments=("--workers", options.workers)))
        uvloop.run(measure(server, broker, options))


if __name__ == "__main__":
    main()
