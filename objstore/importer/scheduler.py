"""The workers that process keys. They outlast a pass, so that a slow key holds up neither other buckets nor the next pass.

Large and small keys have separate lanes. A key never has two jobs at once, which keeps its changes in order.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from objstore.runtime.tasks import Loop

__all__ = ["Job", "Scheduler"]


class Job(NamedTuple):
    """The work on one key. `run` returns the reason of its last failure, or an empty string."""

    key: bytes
    run: Callable[[], Awaitable[str]]


class _Lane:
    def __init__(self) -> None:
        self.queues: dict[str, Iterator[Job]] = {}
        self.has_work = asyncio.Event()

    def put(self, bucket: str, jobs: Iterator[Job]) -> None:
        self.queues[bucket] = jobs
        self.has_work.set()

    def take(self) -> tuple[str, Job] | None:
        while self.queues:
            bucket = next(iter(self.queues))
            if job := next(self.queues[bucket], None):
                return bucket, job
            del self.queues[bucket]
        self.has_work.clear()
        return None


class Scheduler:
    """Run `workers` in the background. In each pass, call `new_pass`, then `submit` for each bucket, then `wait`."""

    def __init__(self) -> None:
        self._small, self._large = _Lane(), _Lane()
        self._running: set[tuple[str, bytes]] = set()
        self._inherited: set[tuple[str, bytes]] = set()
        """Running keys whose jobs began in an earlier pass."""
        self._skipped: set[tuple[str, bytes]] = set()
        self._failing: dict[tuple[str, bytes], str] = {}
        """Slow keys whose last job failed. They count as failures instead of as backlog while they are tried again."""
        self._changed = asyncio.Event()
        self._error: Exception | None = None

    def workers(self, per_lane: int) -> list[Loop]:
        return [partial(self._work, self._small), partial(self._work, self._large)] * per_lane

    def new_pass(self) -> None:
        self._small.queues.clear()
        self._skipped.clear()
        self._inherited = set(self._running)

    def submit(self, bucket: str, small: Iterator[Job], large: Iterator[Job]) -> None:
        """Replace a bucket's waiting jobs. Large jobs may start during a later pass."""
        self._small.put(bucket, small)
        self._large.put(bucket, large)

    async def wait(self, timeout_s: float | None) -> None:
        """Wait until all small jobs have started, and then at most `timeout_s` for all jobs to end. Raises a job's exception."""
        await self._until(lambda: not self._small.queues)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._until(lambda: self.is_idle)

    @property
    def is_idle(self) -> bool:
        return not (self._running or self._small.queues or self._large.queues)

    def is_running(self, bucket: str, key: bytes) -> bool:
        return (bucket, key) in self._running

    def has_backlog(self, bucket: str) -> bool:
        """Return whether some change that this pass found has not been tried to the end."""
        unfinished = (self._running | self._skipped) - self._failing.keys()
        return bucket in self._large.queues or any(name == bucket for name, _ in unfinished)

    def repeated_failures(self) -> list[tuple[str, bytes, str]]:
        """Return the bucket, key and last failure of each slow key that is being tried again."""
        return [(*name, self._failing[name]) for name in self._running if name in self._failing]

    async def _until(self, condition: Callable[[], bool]) -> None:
        while self._error is None and not condition():
            self._changed.clear()
            await self._changed.wait()
        error, self._error = self._error, None
        if error is not None:
            raise error

    async def _work(self, lane: _Lane) -> None:
        while True:
            await lane.has_work.wait()
            try:
                while taken := lane.take():
                    await self._run(*taken)
            except Exception as error:  # noqa: BLE001 - `wait` raises it
                self._error = self._error or error
                self._small.queues.clear()
                self._large.queues.clear()
            self._changed.set()

    async def _run(self, bucket: str, job: Job) -> None:
        name = bucket, job.key
        if name in self._running:
            self._skipped.add(name)
            return
        self._running.add(name)
        try:
            failure = await job.run()
            if not failure:
                self._failing.pop(name, None)
            elif name in self._inherited:
                self._failing[name] = failure
        finally:
            self._running.remove(name)
            self._inherited.discard(name)
