"""The CPU cost of an access log record, and the speed of inventory reports, on a whole node without sockets.

Usage: python -m benchmarks.reports_bench [--objects 50000] [--requests 10000]
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from importlib.util import find_spec
from pathlib import Path
from time import perf_counter, process_time

from tests.http.conftest import Web, open_web
from tests.http.test_access_logs import enable
from tests.http.test_inventory import configure, status

BATCH = 500


async def head_cpu_us(web: Web, count: int) -> float:
    call, started_s = web.signed("HEAD", "/box/00000000"), process_time()
    for _ in range(count):
        await web.send(call)
        await asyncio.sleep(0)
    return (process_time() - started_s) / count * 1e6


async def measure(directory: Path, objects: int, requests: int) -> None:
    async with open_web(directory, buckets=("box", "logs")) as web:
        for start in range(0, objects, BATCH):
            numbers = range(start, min(objects, start + BATCH))
            await asyncio.gather(*(web.ask("PUT", f"/box/{n:08}", body=b"x") for n in numbers))
        print(f"HEAD without a log {await head_cpu_us(web, requests):6.0f} us of CPU")
        await enable(web)
        print(f"HEAD with a log    {await head_cpu_us(web, requests):6.0f} us of CPU")
        index = ("Size", "LastModifiedDate", "ETag", "StorageClass")
        for name in ("CSV", "Parquet") if find_spec("pyarrow") else ("CSV",):
            for label, fields in (("index", index), ("lookup", (*index, "EncryptionStatus"))):
                started_s = perf_counter()
                await configure(web, fields, format=name)
                while (found := await status(web))["state"] == "running":  # noqa: ASYNC110 - there is no event
                    await asyncio.sleep(0.02)
                rate = found["last"]["rows"] / (perf_counter() - started_s)
                print(f"{name:<8} {label:<7} columns {rate:9,.0f} rows/s before the 50% throttle")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=50_000)
    parser.add_argument("--requests", type=int, default=10_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(Path(folder) / "data", arguments.objects, arguments.requests))


if __name__ == "__main__":
    main()
