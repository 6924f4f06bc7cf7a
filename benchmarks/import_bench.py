"""`objstore-node import` from a running MinIO, from its stopped drives, and `mc mirror`, each into a new objstore server.

    python -m benchmarks.import_bench [--objects 5000] [--medium 250] [--large 6] [--drives 1] [--rounds 3]
    python -m benchmarks.import_bench --objects 100000 --medium 0 --large 64 --drives 4 --rounds 1 --no-mirror

It needs `minio` and `mc` from `make client-programs`. Times include the start of each program. The page cache is not dropped.
Peak memory is the resident size of the tool's largest process. MinIO is filled in /dev/shm if that has enough space, because
it then need not wait for the disk, and its drives are moved to TMPDIR for the measurement.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from contextlib import nullcontext
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from objstore.operating_system.clock import SystemClock
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.testing import S3Server
from tests.kit.clients.importing import (
    PROGRAM,
    drive_import_environment,
    import_environment,
    put_parts,
)
from tests.kit.machines.minio_server import MinioServer
from tests.needs import CLIENTS_CACHE, TMPFS, tmpfs

MIB = 1024 * 1024
PART = 16 * MIB
BUCKET = "objects"
PROGRAMS = CLIENTS_CACHE / "conda/bin"
SERVER, DRIVES, MIRROR = "import from the server", "import from the drives", "mc mirror"
MEASURE = """
import resource, subprocess, sys, time
started = time.perf_counter()
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(time.perf_counter() - started, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
"""
"""Runs in a small process of its own, because a child's peak memory starts at that of its parent."""


async def put_objects(minio, count, size):
    endpoint = S3Endpoint(minio.endpoint_url, minio.access_key, minio.secret_key)
    numbers, body = iter(range(count)), os.urandom(size)
    async with S3Client(endpoint, SystemClock()) as client:

        async def work():
            for number in numbers:
                await client.request("PUT", BUCKET, b"%d/%d" % (number % 20, number), body=body)

        await asyncio.gather(*(work() for _ in range(8)))


def fill(directory, drives, count, size):
    lacks_memory = tmpfs(count * (2 * size + 8192 * drives) // MIB + 4096)()
    with tempfile.TemporaryDirectory(dir=None if lacks_memory else TMPFS) as scratch:
        with MinioServer(PROGRAMS, Path(scratch), drives) as minio:
            s3 = minio.client()
            s3.create_bucket(Bucket=BUCKET)
            if size < PART:
                asyncio.run(put_objects(minio, count, size))
            else:
                parts = [os.urandom(PART) for _ in range(size // PART)]
                for number in range(count):
                    put_parts(s3, BUCKET, str(number), parts)
        for drive in minio.drives:
            shutil.move(drive, directory)


def copy(tool, minio, count):
    """Return the elapsed seconds, and the tool's own CPU seconds and peak memory in MiB."""
    with S3Server(buckets=BUCKET) as server, tempfile.TemporaryDirectory() as state:
        command = [PROGRAM, "import", "--to", server.endpoint_url]
        if tool == MIRROR:
            url = f"http://{server.access_key}:{server.secret_key}@127.0.0.1:{server.port}"
            variables = minio.environment | {"MC_HOST_new": url}
            command = [PROGRAMS / "mc", "--quiet", "mirror", f"minio/{BUCKET}", f"new/{BUCKET}"]
        elif tool == SERVER:
            variables = import_environment(minio, server, Path(state))
            command.append(minio.endpoint_url)
        else:
            variables = drive_import_environment(minio, server, Path(state))
            command += minio.drives
        os.sync()
        measured = subprocess.check_output(
            [sys.executable, "-c", MEASURE, *command], env=os.environ | variables
        )
        pages = server.client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        assert sum(page["KeyCount"] for page in pages) == count
    return tuple(map(float, measured.split()))


def compare(options, count, size, label):
    runs = {tool: [] for tool in (SERVER, DRIVES, MIRROR) if options.mirror or tool != MIRROR}
    with tempfile.TemporaryDirectory() as directory:
        fill(directory, options.drives, count, size)
        minio = MinioServer(PROGRAMS, Path(directory), options.drives)
        for _ in range(options.rounds):
            for tool, results in runs.items():
                with nullcontext() if tool == DRIVES else minio:
                    results.append(copy(tool, minio, count))
    baseline = statistics.median(result[0] for result in runs[SERVER])
    for tool, results in runs.items():
        times, cpu, memory = zip(*results, strict=True)
        median = statistics.median(times)
        print(
            f"| {count:,} of {label} | {tool} | {median:.2f} | {min(times):.2f} to {max(times):.2f} "
            f"| {median / baseline:.2f} | {statistics.median(cpu):.2f} | {max(memory):.0f} |",
            flush=True,
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=5000, help="objects of 4 KiB")
    parser.add_argument("--medium", type=int, default=250, help="objects of 1 MiB")
    parser.add_argument("--large", type=int, default=6, help="multipart objects of 64 MiB")
    parser.add_argument("--drives", type=int, default=1, help="MinIO's drives")
    parser.add_argument("--mirror", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(
        "| Objects | Tool | Seconds (median) | Range | Time ratio | CPU seconds of the tool | Peak MiB |"
    )
    print("|---|---|---|---|---|---|---|")
    for count, size, label in (
        (options.objects, 4096, "4 KiB"),
        (options.medium, MIB, "1 MiB"),
        (options.large, 64 * MIB, "64 MiB"),
    ):
        if count:
            compare(options, count, size, label)


if __name__ == "__main__":
    main()
