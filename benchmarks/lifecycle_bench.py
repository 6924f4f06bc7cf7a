"""The CPU cost of lifecycle in a whole node: the walk after a rule change, idle polling, and expiration.

Objects are written straight into the catalog, and the node's own jobs do the rest. The idle cost is the CPU time of the jobs'
polls, each after a real pause so that caches are cold, multiplied by the number of polls in an hour.

Usage: python -m benchmarks.lifecycle_bench [--objects 1000000] [--partitions 32] [--directories 1]
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
from collections.abc import Awaitable, Iterable
from pathlib import Path
from statistics import median
from time import perf_counter, process_time
from typing import Any

from objstore.clock import SystemClock
from objstore.config.settings import build_settings
from objstore.jobs.job import JobState
from objstore.jobs.lifecycle import LifecycleJob
from objstore.metadata.state_machine.commands import ApplySettings, OpenShard
from objstore.model.bucket_settings import BucketSettings
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.lifecycle import Expiration, Lifecycle, Rule
from objstore.server.node import open_node
from tests.kit.catalogues.commands import CommandKit, bucket_record

BATCH = 500
POLLS = 40
RULES = Lifecycle((Rule("expire", expiration=Expiration(days=30)),))


class Clock:
    """The real time plus an offset."""

    offset_ms = 0

    def now(self) -> Instant:
        return Instant(SystemClock().now() + self.offset_ms)

    def monotonic_s(self) -> float:
        return perf_counter()


async def report(name: str, count: int, work: Awaitable[None]) -> None:
    cpu_s, wall_s = process_time(), perf_counter()
    await work
    cpu_s, wall_s = process_time() - cpu_s, perf_counter() - wall_s
    print(
        f"{name:<18} {cpu_s / count * 1e6:7.0f} us of CPU per object {count / wall_s:9,.0f} objects/s"
    )


async def drain(job: LifecycleJob) -> None:
    while await job.work() is JobState.BUSY:
        continue


async def idle_cpu_s_per_hour(job: LifecycleJob) -> float:
    """The median excludes the polls during which another thread of the node was busy."""
    samples = []
    for _ in range(POLLS):
        await asyncio.sleep(0.1)
        started_s = process_time()
        await job.work()
        samples.append(process_time() - started_s)
    return median(samples) * 3600 / job.interval_s


async def measure(directories: tuple[Path, ...], count: int, partitions: int) -> None:
    clock, bucket = Clock(), bucket_record(spread=partitions)
    kit = CommandKit(bucket.bucket_id, at=clock.now())
    async with open_node(build_settings({"dirs": directories, "dev": True}), clock=clock) as node:
        jobs = [job for job in node.jobs if isinstance(job, LifecycleJob)]
        catalog: Any = jobs[0]._catalog  # noqa: SLF001 - a node does not expose its catalog

        async def write(numbers: range) -> None:
            for start in range(0, len(numbers), BATCH):
                await submit(numbers[start : start + BATCH])

        async def submit(numbers: Iterable[int]) -> None:
            commands = [kit.put(b"logs/%09d" % number, b"x") for number in numbers]
            await asyncio.gather(*(catalog.submit(bucket, c.version.key, c) for c in commands))

        half = count // 2
        await catalog.submit_all(bucket, OpenShard, op_id=kit.next_id(), at=kit.at)
        await report("write, no rules", half, write(range(half)))
        settings = BucketSettings(1, lifecycle=RULES)
        await catalog.submit_all(
            bucket, ApplySettings, op_id=kit.next_id(), at=kit.at, settings=settings
        )
        await report("walk", half, drain(jobs[0]))
        await report("write, with rules", count - half, write(range(half, count)))
        idle_s = sum([await idle_cpu_s_per_hour(job) for job in jobs])
        print(f"{'nothing due':<18} {idle_s:7.2f} s of CPU per hour")
        clock.offset_ms = 31 * MS_PER_DAY
        await report("expiration", count, drain(jobs[0]))
        print(f"{(await catalog.usage(bucket)).objects} of {count:,} objects are left")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=1_000_000)
    parser.add_argument("--partitions", type=int, default=32)
    parser.add_argument("--directories", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        directories = tuple(Path(folder, f"d{number}") for number in range(options.directories))
        asyncio.run(measure(directories, options.objects, options.partitions))


if __name__ == "__main__":
    main()
