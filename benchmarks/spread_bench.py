"""The cost of a spread bucket beside a bucket in one partition, in the same cluster of real processes on this machine.

Each row shows the median latency, and the CPU time of all nodes without etcd per request, less their idle load. The nodes share
this machine's cores, so work that separate machines would do in parallel adds up in the latency.

Usage: python -m benchmarks.spread_bench [--nodes 3] [--keys-per-folder 4] [--rounds 40]
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import http.client
import statistics
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import chain, count, product
from pathlib import Path
from time import perf_counter, sleep

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.kit.machines.mixed_cluster import CURRENT, ROOT_KEYS, MixedCluster

KINDS = ("single", "spread")
PAGE = 1000
SETTLE_S = 10
"""Leaders are balanced a few seconds after the start."""
TURNS = 6
WRITERS = 16
UNSPREAD_BY_NAME = """
from objstore.metadata.partitioning import CLUSTER_SPREAD
from objstore.service.buckets.operations import BucketService

create = BucketService.create_bucket

async def create_by_name(self, call, request):
    self._spread = 1 if request.bucket.startswith("single") else CLUSTER_SPREAD
    return await create(self, call, request)

BucketService.create_bucket = create_by_name
"""
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
QUOTA = b"<QuotaConfiguration><Bytes>1000000000</Bytes></QuotaConfiguration>"

Request = tuple[str, str, bytes]


class Bench:
    """Sends requests to the nodes in turn."""

    def __init__(self, cluster: MixedCluster, rounds: int) -> None:
        self.cluster, self.rounds = cluster, rounds
        self._signer = S3SigV4Auth(Credentials(*ROOT_KEYS), "s3", "us-east-1")
        sleep(SETTLE_S)
        before_s = self.cpu_s()
        sleep(2)
        self._idle_load = (self.cpu_s() - before_s) / 2

    def cpu_s(self) -> float:
        total_ns = 0
        for process in self.cluster.processes.values():
            for path in Path(f"/proc/{process.pid}/task").glob("*/schedstat"):
                with suppress(OSError):
                    total_ns += int(path.read_text().split()[0])
        return total_ns / 1e9

    def send(self, node: int, requests: Sequence[Request]) -> list[float]:
        """Send requests over one connection. Return their latencies."""
        url, seconds = self.cluster.url(node % len(self.cluster.nodes)), []
        with closing(http.client.HTTPConnection(url.removeprefix("http://"))) as connection:
            for method, path, body in requests:
                request = AWSRequest(method, url + path, data=body)
                self._signer.add_auth(request)
                if body.startswith(b"<Delete"):
                    request.headers["Content-MD5"] = _md5(body)
                started = perf_counter()
                connection.request(method, path, body, dict(request.headers))
                response = connection.getresponse()
                text = response.read()
                seconds.append(perf_counter() - started)
                if response.status >= http.HTTPStatus.BAD_REQUEST:
                    raise RuntimeError(f"{method} {path}: {text!r}")
        return seconds

    def compare(
        self, name: str, make: Callable[[str, int], Request], total: int = 0, clients: int = 1
    ) -> None:
        """Print one row. `make` returns the nth request for a kind of bucket."""
        total = total or self.rounds
        seconds: dict[str, list[float]] = {kind: [] for kind in KINDS}
        cpu_s = dict.fromkeys(KINDS, 0.0)
        # The kinds take turns, so that other load on the machine affects both alike.
        for turn, kind in product(range(TURNS), KINDS):
            requests = [make(kind, number) for number in range(turn, total, TURNS)]
            lanes = [requests[lane::clients] for lane in range(clients)]
            started, before_s = perf_counter(), self.cpu_s()
            with ThreadPoolExecutor(clients) as pool:
                seconds[kind] += chain.from_iterable(pool.map(self.send, count(turn), lanes))
            cpu_s[kind] += self.cpu_s() - before_s - self._idle_load * (perf_counter() - started)
        figures = [
            (statistics.median(seconds[kind]) * 1000, cpu_s[kind] / total * 1000) for kind in KINDS
        ]
        columns = (
            f"{one:8.2f} {spread:8.2f} {spread / one:5.1f}x"
            for one, spread in zip(*figures, strict=True)
        )
        print(f"{name:34}", *columns, flush=True)


def _md5(body: bytes) -> str:
    return base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()


def _delete_objects(kind: str, number: int) -> Request:
    keys = b"".join(
        b"<Object><Key>files/%d</Key></Object>" % (number * 250 + n) for n in range(250)
    )
    return "POST", f"/{kind}?delete=", b"<Delete>%s</Delete>" % keys


def measure(bench: Bench, keys_per_folder: int) -> None:
    """Print all rows."""
    print(f"{'':34} {'latency in ms':>24} {'CPU in ms':>24}")
    print(f"{'':34}", *[f"{'single':>8} {'spread':>8} {'':6}"] * 2)
    bench.send(0, [("PUT", f"/{kind}", b"") for kind in KINDS])
    small = b"x" * 100
    bench.compare("PUT, 1 client", lambda kind, n: ("PUT", f"/{kind}/one/{n}", small), 200)
    bench.compare(
        f"PUT, {WRITERS} clients",
        lambda kind, n: ("PUT", f"/{kind}/folders/{n % PAGE}/{n}", small),
        PAGE * keys_per_folder,
        WRITERS,
    )
    bench.compare("PUT, 64 clients", lambda kind, n: ("PUT", f"/{kind}/files/{n}", small), 1500, 64)
    for name, query in {
        "list 1,000 keys": "",
        "list 1,000 keys, delimiter": "&delimiter=%2F&prefix=files%2F",
        "list 1,000 common prefixes": "&delimiter=%2F&prefix=folders%2F",
        "list 3 common prefixes": "&delimiter=%2F",
        "list, max-keys=1": "&max-keys=1",
    }.items():
        bench.compare(
            name,
            lambda kind, _, query=query: ("GET", f"/{kind}?list-type=2{query}", b""),  # type: ignore[misc]  # binds the loop variable
            bench.rounds * (2 if "1,000" in name else 10),
        )
    bench.compare("HeadBucket", lambda kind, _: ("HEAD", f"/{kind}", b""), 400)
    bench.compare("usage", lambda kind, _: ("GET", f"/{kind}?quota=", b""), 400)
    bench.compare("DeleteObjects, 250 keys", _delete_objects, TURNS)
    bench.send(0, [("PUT", f"/{kind}?quota=", QUOTA) for kind in KINDS])
    bench.compare("PUT with a bucket quota", lambda kind, n: ("PUT", f"/{kind}/q/{n}", small), 200)
    bench.compare("CreateBucket", lambda kind, n: ("PUT", f"/{kind}-{n}", b""))
    bench.compare(
        "PutBucketVersioning", lambda kind, n: ("PUT", f"/{kind}-{n}?versioning=", VERSIONING)
    )
    bench.compare("DeleteBucket", lambda kind, n: ("DELETE", f"/{kind}-{n}", b""))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--keys-per-folder", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=40)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "objstore").symlink_to(CURRENT / "objstore")
        (folder / "sitecustomize.py").write_text(UNSPREAD_BY_NAME)
        with MixedCluster(folder / "cluster", nodes=options.nodes) as cluster:
            cluster.start_all(folder)
            measure(Bench(cluster, options.rounds), options.keys_per_folder)


if __name__ == "__main__":
    main()
