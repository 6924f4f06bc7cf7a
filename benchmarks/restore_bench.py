"""The cost of a restore window for small overwrites, and the speed of a dry run and of a restore, in a whole node.

Requests go straight to the node's ASGI application, so the times include signing them but no sockets.

Usage: python -m benchmarks.restore_bench [--objects 10000] [--directories 1]
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from collections.abc import Awaitable
from pathlib import Path
from time import perf_counter, process_time

from tests.http.conftest import open_web
from tests.kit.clients.restore import HOUR_S, RestoreClient

CONCURRENCY = 32


async def report(name: str, count: int, work: Awaitable[None]) -> None:
    cpu_s, wall_s = process_time(), perf_counter()
    await work
    cpu_s, wall_s = process_time() - cpu_s, perf_counter() - wall_s
    print(f"{name:<26} {cpu_s / count * 1e6:7.0f} us of CPU per key {count / wall_s:9,.0f} keys/s")


async def measure(directories: list[Path], count: int) -> None:
    async with open_web(*directories) as web:
        client = RestoreClient(web)

        async def write(body: bytes) -> None:
            for start in range(0, count, CONCURRENCY):
                keys = range(start, min(count, start + CONCURRENCY))
                await asyncio.gather(*(client.ok("PUT", f"{key:08}", body) for key in keys))

        async def restore(at: str, *, is_dry: bool = False) -> None:
            run = await client.start(at, dry_run=is_dry)
            while await client.job("restore").status():  # noqa: ASYNC110 - the job has no event
                await asyncio.sleep(0.02)
            assert (await client.finish(run))["scanned"] == count

        await write(b"a" * 1024)
        await report("overwrite without a window", count, write(b"b" * 1024))
        await client.window(24 * HOUR_S)
        at = client.mark()
        await report("scan of unchanged keys", count, restore(at))
        await report("overwrite with a window", count, write(b"c" * 1024))
        await report("dry run", count, restore(at, is_dry=True))
        await report("restore", count, restore(at))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=10_000)
    parser.add_argument("--directories", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        directories = [Path(folder) / f"d{number}" for number in range(options.directories)]
        asyncio.run(measure(directories, options.objects))


if __name__ == "__main__":
    main()
