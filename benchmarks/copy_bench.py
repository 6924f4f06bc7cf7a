"""Server-side copy and rename: latency, server CPU time and added disk space, optionally beside MinIO. Linux only.

    python -m benchmarks.copy_bench                            one directory
    python -m benchmarks.copy_bench --nodes 3 --minio PATH     two clusters; needs root, `ip` and `etcd`

The large object is a multipart upload in parts of 8 MiB, as the AWS CLI makes it. MinIO gets only the 8 MiB row.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from time import perf_counter
from typing import Any

import boto3
from botocore.config import Config

from benchmarks.sdk_load import ACCESS_KEY, SECRET_KEY
from benchmarks.sdk_servers import (
    Server,
    Shape,
    cpu_s,
    isolate_network,
    session_pids,
    start_minio,
    start_objstore,
)
from objstore.model.limits import MIB

BUCKET = "copies"
PART = os.urandom(8 * MIB)
ROUNDS = 5
ONE_PARTITION = {"Tags": [{"Key": "objstore:partitions", "Value": "1"}]}


class Bench:
    """Measures requests to one store."""

    def __init__(self, server: Server, home: Path) -> None:
        self._server, self._home = server, home
        self.s3 = boto3.client(
            "s3",
            endpoint_url=server.endpoint,
            region_name="us-east-1",
            aws_access_key_id=ACCESS_KEY,
            aws_secret_access_key=SECRET_KEY,
            config=Config(s3={"payload_signing_enabled": False}),
        )

    def row(self, title: str, size: int, request: Callable[[int], object]) -> None:
        pids, times = session_pids(self._server.pid), []
        used, started_s = self._used_bytes(), cpu_s(pids)
        for number in range(ROUNDS):
            begun = perf_counter()
            request(number)
            times.append(perf_counter() - begun)
        cpu_ms = (cpu_s(pids) - started_s) / ROUNDS * 1000
        added = " ".join(
            f"{(now - old) / ROUNDS / size:8.2%}"
            for now, old in zip(self._used_bytes(), used, strict=True)
        )
        latency = f"{statistics.median(times) * 1000:8.1f} {max(times) * 1000:8.1f}"
        print(f"{self._server.name:9} {title:34} {latency} {cpu_ms:8.1f} {added}", flush=True)

    def copy(self, key: str, source: str, **arguments: Any) -> None:
        self.s3.copy_object(Bucket=BUCKET, Key=key, CopySource=f"{BUCKET}/{source}", **arguments)

    def multipart(self, key: str, count: int, source: str = "", **options: Any) -> None:
        """Upload an object, or copy `source`, with ten requests at a time like the AWS CLI."""
        named = {"Bucket": BUCKET, "Key": key}
        named["UploadId"] = self.s3.create_multipart_upload(**named, **options)["UploadId"]

        def part(index: int) -> dict[str, Any]:
            own = named | {"PartNumber": index + 1}
            if source:
                span = f"bytes={index * len(PART)}-{(index + 1) * len(PART) - 1}"
                found = self.s3.upload_part_copy(
                    **own, CopySource=f"{BUCKET}/{source}", CopySourceRange=span
                )["CopyPartResult"]
            else:
                found = self.s3.upload_part(**own, Body=PART)
            return {"PartNumber": index + 1, "ETag": found["ETag"]}

        with ThreadPoolExecutor(10) as pool:
            parts = list(pool.map(part, range(count)))
        self.s3.complete_multipart_upload(**named, MultipartUpload={"Parts": parts})

    def _used_bytes(self) -> tuple[int, int]:
        """Return the space of the data and of the rest: catalogs, their bounded logs, and etcd. Each file counts once."""
        data, rest = {}, {}
        for folder, _, names in os.walk(self._home):
            for path in (Path(folder), *(Path(folder, name) for name in names)):
                try:
                    status = path.stat()
                except FileNotFoundError:
                    continue
                sizes = data if {"shards", "trash", "small"} & set(path.parts) else rest
                sizes[status.st_ino] = status.st_blocks * 512
        return sum(data.values()), sum(rest.values())


def measure_small(bench: Bench) -> None:
    bench.s3.create_bucket(Bucket="small")
    bench.s3.put_object(Bucket="small", Key="source", Body=PART)

    def copy(number: int) -> None:
        bench.s3.copy_object(Bucket="small", Key=f"copy{number}", CopySource="small/source")

    copy(-1)
    bench.row("CopyObject, 8 MiB", len(PART), copy)


def measure_large(bench: Bench, mib: int, options: dict[str, str]) -> None:
    s3, count, size = bench.s3, mib // 8, mib * MIB
    s3.create_bucket(Bucket=BUCKET, CreateBucketConfiguration=ONE_PARTITION)
    bench.multipart("name0", count, **options)
    bench.row(f"CopyObject, {mib} MiB", size, lambda n: bench.copy(f"copy{n}", "name0", **options))
    bench.row(
        f"Change of metadata, {mib} MiB",
        size,
        lambda _: bench.copy("name0", "name0", MetadataDirective="REPLACE", **options),
    )
    bench.row(
        f"RenameObject, {mib} MiB",
        size,
        lambda n: s3.rename_object(Bucket=BUCKET, Key=f"name{n + 1}", RenameSource=f"name{n}"),
    )
    if not options:
        title = f"UploadPartCopy, {count} x 8 MiB"
        bench.row(title, size, lambda n: bench.multipart(f"parts{n}", count, "copy0"))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--drives", type=int, default=1, help="directories of each node")
    parser.add_argument("--mib", type=int, default=1024, help="size of the large object")
    parser.add_argument("--sse", action="store_true", help="encrypt it with SSE-S3")
    parser.add_argument("--minio", type=Path, help="the MinIO server")
    parser.add_argument("--dir", type=Path, help="a folder on the disk to measure")
    args = parser.parse_args()
    if args.nodes > 1:
        isolate_network()
    shape = Shape(args.nodes, args.drives, None)
    print(f"{'':44} {'median':>8} {'max ms':>8} {'CPU ms':>8} {'data':>8} {'metadata':>8}")
    with tempfile.TemporaryDirectory(dir=args.dir) as base:
        home = Path(base, "objstore")
        with start_objstore(
            Path(sys.executable).with_name("objstore-node"), home, shape, []
        ) as server:
            bench = Bench(server, home)
            measure_small(bench)
            measure_large(bench, args.mib, {"ServerSideEncryption": "AES256"} if args.sse else {})
        if args.minio:
            home = Path(base, "MinIO")
            with start_minio(args.minio, home, shape, []) as server:
                measure_small(Bench(server, home))


if __name__ == "__main__":
    main()
