"""Bucket snapshots: the time to create one, their reads beside those of the live bucket, and the test kit's `rollback()`.

    python -m benchmarks.snapshot_bench                  all cases; `cluster` needs root, `ip` and `etcd`
    python -m benchmarks.snapshot_bench reads rollback   some of them

Filling the catalog for `create` takes most of the time, 1 to 2 minutes per million objects.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import perf_counter
from typing import Any
from urllib.parse import urlsplit

from benchmarks.sdk_load import ACCESS_KEY, SECRET_KEY
from benchmarks.sdk_servers import Shape, cpu_s, isolate_network, start_objstore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.metadata.catalog_files import CatalogStore
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry
from objstore.testing import S3Server
from objstore.testing.raw_client import RawAnswer, RawCall, RawClient
from tests.kit.catalogues.commands import CommandKit

BUCKET = "keys"
SELECTOR = "x-tigris-snapshot-version"
SNAPSHOTS = 100
ROUNDS = 20
WRITERS = 16
FILL_BATCH = 500


def key_of(number: int) -> str:
    return f"year=2026/part-{number:09}"


def send(client: RawClient, method: str, key: str = "", **more: Any) -> RawAnswer:
    path = f"/{BUCKET}/{key.replace('=', '%3D')}" if key else f"/{BUCKET}"
    response = client.send(client.signed(RawCall(method, path, **more)))
    assert response.status < 300, response
    return response


def take_snapshot(client: RawClient) -> str:
    return send(client, "PUT", headers=(("x-tigris-snapshot", "true"),)).headers[SELECTOR]


def timed_ms(work: Callable[[], object]) -> float:
    begun = perf_counter()
    work()
    return (perf_counter() - begun) * 1000


def with_cpu_ms(server: S3Server, work: Callable[[], object]) -> tuple[float, float]:
    """Return the elapsed time and the server's CPU time."""
    before_s = cpu_s([server.pid])
    return timed_ms(work), (cpu_s([server.pid]) - before_s) * 1000


def report(title: str, times_ms: Sequence[float]) -> None:
    summary = f"first {times_ms[0]:.1f} ms, median {statistics.median(times_ms):.1f} ms"
    print(f"{title}: {summary}, max {max(times_ms):.1f} ms", flush=True)


@contextmanager
def filled_server(count: int, *, syncs: bool) -> Iterator[S3Server]:
    async def fill_catalog(data: Path) -> None:
        store = CatalogStore(data / CATALOG_FILE_NAME, on_fatal=print)
        async with store, SqliteControlStore(data / CONTROL_FILE_NAME, on_fatal=print) as control:
            catalog = SqlCatalog([store])
            record = await BucketRegistry(control, catalog, Ids(os.urandom)).find(BUCKET)
            kit = CommandKit(record.bucket_id, at=record.created + 1)
            for first in range(0, count, FILL_BATCH):
                keys = (key_of(n).encode() for n in range(first, min(count, first + FILL_BATCH)))
                await asyncio.gather(*(catalog.submit(record, key, kit.put(key)) for key in keys))

    with S3Server(buckets=[BUCKET], syncs=syncs) as server:
        server.stop()
        asyncio.run(fill_catalog(server.directories[0]))
        yield server.start()


def create(options: argparse.Namespace) -> None:
    with filled_server(options.objects, syncs=True) as server, RawClient.of(server) as client:
        # The first write after the fill and the start is slow whatever it is, so it is timed separately.
        print(f"first PUT: {timed_ms(partial(send, client, 'PUT', 'warm', body=b'x')):.1f} ms")
        times = [timed_ms(partial(take_snapshot, client)) for _ in range(ROUNDS)]
        report(f"create, one directory, {options.objects:,} objects", times)


def cluster(options: argparse.Namespace) -> None:
    program, count = Path(sys.executable).with_name("objstore-node"), options.cluster_objects
    with (
        tempfile.TemporaryDirectory() as base,
        start_objstore(program, Path(base, "cluster"), Shape(3, 1, None), []) as server,
    ):
        address = urlsplit(server.endpoint)
        connect = partial(RawClient, address.hostname, address.port, ACCESS_KEY, SECRET_KEY)

        def write(first: int) -> None:
            with connect() as writer:
                for number in range(first, count, WRITERS):
                    send(writer, "PUT", key_of(number), body=b"data")

        with connect() as client, ThreadPoolExecutor(WRITERS) as pool:
            send(client, "PUT")
            list(pool.map(write, range(WRITERS)))
            times = [timed_ms(partial(take_snapshot, client)) for _ in range(ROUNDS)]
        report(f"create, three nodes, {count:,} objects", times)


def light_reads(client: RawClient, snapshot: str) -> dict[str, Callable[[str], object]]:
    headers = ((SELECTOR, snapshot),) if snapshot else ()
    return {
        "GET": lambda key: send(client, "GET", key, headers=headers),
        "LIST": lambda key: send(
            client, "GET", query=(("list-type", "2"), ("start-after", key)), headers=headers
        ),
    }


def sdk_reads(server: S3Server, snapshot: str) -> dict[str, Callable[[str], object]]:
    s3 = server.client()
    if snapshot:
        s3.meta.events.register(
            "before-sign.s3", lambda request, **_: request.headers.add_header(SELECTOR, snapshot)
        )
    return {
        "GET": lambda key: s3.get_object(Bucket=BUCKET, Key=key)["Body"].read(),
        "LIST": lambda key: s3.list_objects_v2(Bucket=BUCKET, StartAfter=key),
    }


def reads(options: argparse.Namespace) -> None:
    """The live bucket and the snapshots take turns, so that noise affects them alike."""
    rng, count, changes = random.Random(0), options.read_objects, options.changes
    with filled_server(count, syncs=False) as server, RawClient.of(server) as client:
        snapshots = []
        for _ in range(SNAPSHOTS):
            snapshots.append(take_snapshot(client))
            for number in rng.sample(range(count), changes):
                send(client, "PUT", key_of(number), body=b"changed")
        print(
            f"reads: {count:,} keys, {SNAPSHOTS} snapshots, {changes} random keys overwritten after each"
        )
        views = ("", snapshots[0], snapshots[-1])
        for name, make in (
            ("light client", partial(light_reads, client)),
            ("boto3", partial(sdk_reads, server)),
        ):
            readers = [make(view) for view in views]
            for operation, rounds in (("GET", 20 * ROUNDS), ("LIST", ROUNDS)):
                keys = [key_of(rng.randrange(max(1, count - 1000))) for _ in range(rounds)]
                rows = [
                    [with_cpu_ms(server, partial(one[operation], key)) for one in readers]
                    for key in keys
                ]
                print(
                    f"  {name:12} {operation:4} elapsed {ratios(rows, 0)}; server CPU {ratios(rows, 1)}",
                    flush=True,
                )


def ratios(rows: Sequence[Sequence[tuple[float, float]]], column: int) -> str:
    live, oldest, newest = (
        statistics.median(one[column] for one in view) for view in zip(*rows, strict=True)
    )
    return f"{live:6.2f} ms live, {oldest / live:.2f}x oldest, {newest / live:.2f}x newest"


def rollback(options: argparse.Namespace) -> None:
    count = options.read_objects
    with filled_server(count, syncs=False) as server:
        print(f"test kit, {count:,} objects: snapshot() {timed_ms(server.snapshot):.1f} ms")
        for changes in (0, 1, 10, 100):
            times = []
            for turn in range(ROUNDS):
                for number in range(changes):
                    server.put_object(BUCKET, key_of((turn * changes + number) % count), b"changed")
                times.append(with_cpu_ms(server, server.rollback))
            elapsed, cpu = zip(*times, strict=True)
            report(
                f"  rollback() of {changes} keys, {statistics.median(cpu):.1f} ms of CPU", elapsed
            )
        with RawClient.of(server) as client:
            send(client, "DELETE", key_of(0), query=(("tagging", ""),))
        print(f"  rollback() that replaces the files: {timed_ms(server.rollback):.1f} ms")


CASES = {case.__name__: case for case in (create, reads, rollback, cluster)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("cases", nargs="*", help=", ".join(CASES))
    parser.add_argument("--objects", type=int, default=1_000_000, help="for `create`")
    parser.add_argument("--cluster-objects", type=int, default=5_000)
    parser.add_argument(
        "--read-objects", type=int, default=20_000, help="for `reads` and `rollback`"
    )
    parser.add_argument(
        "--changes", type=int, default=100, help="keys that change between snapshots"
    )
    options = parser.parse_args()
    if unknown := set(options.cases) - CASES.keys():
        parser.error(f"unknown cases: {', '.join(unknown)}")
    cases = options.cases or [*CASES]
    if "cluster" in cases:
        isolate_network()
    for name in cases:
        CASES[name](options)


if __name__ == "__main__":
    main()
