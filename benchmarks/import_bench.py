"""`objstore-node import` against `mc mirror`: the same MinIO buckets are copied into new objstore servers, in turns.

    python -m benchmarks.import_bench [--objects 5000] [--large 6] [--rounds 3]

It needs `minio` and `mc` from `make client-programs`. Times include the start of each program.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from objstore.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.testing import S3Server
from tests.kit.clients.importing import PROGRAM, import_environment, put_parts
from tests.kit.machines.minio_server import MinioServer
from tests.needs import CLIENTS_CACHE

MIB = 1024 * 1024


async def fill(minio, bucket, count, size):
    endpoint = S3Endpoint(minio.endpoint_url, minio.access_key, minio.secret_key)
    numbers, body = iter(range(count)), os.urandom(size)
    async with S3Client(endpoint, SystemClock()) as client:
        await client.request("PUT", bucket)

        async def work():
            for number in numbers:
                await client.request("PUT", bucket, b"%d/%d" % (number % 20, number), body=body)

        await asyncio.gather(*(work() for _ in range(8)))


def copy(tool, minio, bucket, count):
    """Return the elapsed seconds and the tool's own CPU seconds."""
    with S3Server(buckets=bucket) as server, tempfile.TemporaryDirectory() as state:
        keys = f"{server.access_key}:{server.secret_key}"
        minio.environment["MC_HOST_new"] = f"http://{keys}@127.0.0.1:{server.port}"
        environment = os.environ | import_environment(minio, server, Path(state))
        before, started = resource.getrusage(resource.RUSAGE_CHILDREN), time.perf_counter()
        if tool == "mc mirror":
            minio.mc("mirror", f"minio/{bucket}", f"new/{bucket}")
        else:
            command = [
                PROGRAM,
                "import",
                f"{minio.endpoint_url}/{bucket}",
                "--to",
                server.endpoint_url,
            ]
            subprocess.run(command, env=environment, stdout=subprocess.DEVNULL, check=True)
        elapsed, after = time.perf_counter() - started, resource.getrusage(resource.RUSAGE_CHILDREN)
        pages = server.client().get_paginator("list_objects_v2").paginate(Bucket=bucket)
        assert sum(page["KeyCount"] for page in pages) == count
    return elapsed, sum(after[:2]) - sum(before[:2])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=5000, help="objects of 4 KiB")
    parser.add_argument("--large", type=int, default=6, help="multipart objects of 64 MiB")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    counts = {"small": options.objects, "medium": options.objects // 20, "large": options.large}
    sizes = {"small": "4 KiB", "medium": "1 MiB", "large": "64 MiB"}
    with (
        tempfile.TemporaryDirectory() as directory,
        MinioServer(CLIENTS_CACHE / "conda/bin", Path(directory)) as minio,
    ):
        asyncio.run(fill(minio, "small", counts["small"], 4096))
        asyncio.run(fill(minio, "medium", counts["medium"], MIB))
        minio.client().create_bucket(Bucket="large")
        for number in range(options.large):
            put_parts(minio.client(), "large", str(number), [os.urandom(16 * MIB)] * 4)
        print("| Objects | Tool | Seconds (median) | Range | CPU seconds of the tool |")
        print("|---|---|---|---|---|")
        for bucket, count in counts.items():
            runs = {"import": [], "mc mirror": []}
            for _ in range(options.rounds):
                for tool, results in runs.items():
                    results.append(copy(tool, minio, bucket, count))
            for tool, results in runs.items():
                times, cpu = zip(*results, strict=True)
                print(
                    f"| {count:,} of {sizes[bucket]} | {tool} | {statistics.median(times):.2f} "
                    f"| {min(times):.2f} to {max(times):.2f} | {statistics.median(cpu):.2f} |",
                    flush=True,
                )


if __name__ == "__main__":
    main()
