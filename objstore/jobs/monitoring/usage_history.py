"""Bucket usage history: the size of each bucket 1 day and 30 days ago, or at its first sample.

Samples of all buckets are kept in the control store, in one ring buffer per time span. A new sample replaces the oldest, so
storage is bounded and a crash leaves no garbage. In a cluster, one node takes the samples and any node can read them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from heapq import nlargest
from typing import Final

import msgspec

from objstore.cluster.control.keys import USAGE_HISTORY
from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, Scope
from objstore.metadata.catalog import Catalog
from objstore.model.errors import CorruptRecord, NoSuchBucket, UnknownFormat
from objstore.model.instant import Clock, Instant
from objstore.model.names import BucketId
from objstore.model.versioned import RecordCodec
from objstore.service.registry import BucketRegistry

__all__ = ["SPANS", "BucketUsage", "Sample", "Span", "UsageSampler", "read_samples"]

BUCKETS_MAX: Final = 20_000
"""A sample stores only the largest buckets, and so takes at most 760 KB."""
_HOUR_MS: Final = 3_600_000
_FIRST_S: Final = 60
"""The first sample waits until the startup work is done."""


class BucketUsage(msgspec.Struct, frozen=True, array_like=True):
    """The bytes and the number of objects in a bucket at one time."""

    bytes: int
    objects: int


_NOTHING: Final = BucketUsage(0, 0)


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """The usage of all non-empty buckets at one time."""

    at: Instant
    buckets: dict[BucketId, BucketUsage]

    def held(self, bucket: BucketId) -> BucketUsage | None:
        """Return a bucket's usage: zero before it was created, and None if it is unknown."""
        is_whole = len(self.buckets) < BUCKETS_MAX
        return self.buckets.get(bucket, _NOTHING if is_whole else None)


class Span(msgspec.Struct, frozen=True):
    """A period over which growth is shown, and its sampling interval."""

    name: str
    length_ms: int
    step_ms: int

    def number(self, at: Instant) -> int:
        """Return the number of the step that a moment is in."""
        return at // self.step_ms

    def key(self, number: int) -> str:
        """Return the key of a step's sample. The keys rotate, so it replaces the oldest sample."""
        return f"{USAGE_HISTORY}{self.name}/{number % (self.length_ms // self.step_ms + 1)}"

    def numbers(self, now: Instant) -> range:
        """Return the steps to look at, from the one that began closest to the span's length ago."""
        return range(round((now - self.length_ms) / self.step_ms), self.number(now) + 1)


SPANS: Final = (
    Span("day", 24 * _HOUR_MS, 6 * _HOUR_MS),
    Span("month", 30 * 24 * _HOUR_MS, 3 * 24 * _HOUR_MS),
)
_CODEC: Final = RecordCodec(Sample, version=1)


async def read_samples(control: ControlStore, now: Instant) -> Sequence[Sample]:
    """Return the baseline sample of each span. A sample that both spans share is returned once."""
    samples: dict[Instant, Sample] = {}
    for span in SPANS:
        for number in span.numbers(now):
            sample = await _read(control, span, number)
            if sample is not None:
                samples[sample.at] = sample
                break
    return list(samples.values())


async def _read(control: ControlStore, span: Span, number: int) -> Sample | None:
    """Return the sample of a step, or None if it is missing, outdated or unreadable."""
    key = span.key(number)
    # `get` queries etcd for a missing key. etcd may be down, and most steps have no sample at first.
    found = await control.list(key, limit=1)
    if not found or found[0].key != key:
        return None
    try:
        sample = _CODEC.decode(found[0].value)
    except (CorruptRecord, UnknownFormat):
        return None
    return sample if span.number(sample.at) == number else None


class UsageSampler(Job):
    """Records the size of each bucket."""

    name = "growth-sampler"
    is_housekeeping = True
    scope = Scope.COORDINATOR

    def __init__(
        self, control: ControlStore, registry: BucketRegistry, catalog: Catalog, clock: Clock
    ) -> None:
        super().__init__()
        self._control = control
        self._registry = registry
        self._catalog = catalog
        self._clock = clock
        self._due_s = clock.monotonic_s() + _FIRST_S

    async def work(self) -> JobState:
        """Take the samples of the current steps, unless they exist."""
        if self._clock.monotonic_s() < self._due_s:
            return JobState.IDLE
        now = self._clock.now()
        due = [span for span in SPANS if not await _read(self._control, span, span.number(now))]
        if due:
            value = _CODEC.encode(Sample(now, _largest(await self._look())))
            for span in due:
                await self._control.put(span.key(span.number(now)), value)
        left_ms = min(span.step_ms - now % span.step_ms for span in SPANS)
        self._due_s = self._clock.monotonic_s() + left_ms / 1000
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        await self.pause(max(0.0, self._due_s - self._clock.monotonic_s()))

    async def _look(self) -> dict[BucketId, BucketUsage]:
        """Read the usage of every bucket. Other tasks run between buckets."""
        held: dict[BucketId, BucketUsage] = {}
        async for record in self._registry.scan():
            with suppress(NoSuchBucket):  # It was deleted after the listing.
                usage = await self._catalog.usage(record)
                held[record.bucket_id] = BucketUsage(usage.size_bytes, usage.objects)
            await asyncio.sleep(0)
        return held


def _largest(held: Mapping[BucketId, BucketUsage]) -> dict[BucketId, BucketUsage]:
    filled = ((bucket, one) for bucket, one in held.items() if one != _NOTHING)
    return dict(nlargest(BUCKETS_MAX, filled, key=lambda pair: pair[1].bytes))
