"""How much a bucket grew: people see from it which one fills their drives, long before they are full."""

from __future__ import annotations

import pytest

from objstore.jobs.monitoring import usage_history as growth
from objstore.jobs.monitoring.usage_history import (
    SPANS,
    BucketUsage,
    Sample,
    UsageSampler,
    read_samples,
)
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.model.names import BucketId

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
FIRST = "01bb0792e9320a30ed92cf0000018bcfe5680081c410626262626262626262626262626262629205cd012c"


@pytest.mark.parametrize("span", SPANS, ids=lambda span: span.name)
def test_what_is_needed_is_never_written_over(span) -> None:
    """A sample lies where an old one lay: if that is still looked for, growth begins too late, or jumps."""
    for at in range(400 * DAY_MS, 440 * DAY_MS, HOUR_MS):
        numbers = span.numbers(Instant(at))
        keys = {span.key(number) for number in numbers}
        assert len(keys) == len(numbers)
        assert abs(at - span.length_ms - numbers[0] * span.step_ms) <= span.step_ms / 2


def test_growth_is_counted_from_a_day_and_a_month_ago(run) -> None:
    """And from the first sample as long as there are no older ones; buckets that were made since held nothing."""

    async def story(world) -> None:
        box = await world.bucket()
        await world.put(box, b"first", b"12345")
        sampler = UsageSampler(world.control, world.registry, world.catalog, world.clock)
        began = world.clock.at
        await sampler.work()
        assert await read_samples(world.control, world.clock.now()) == []  # a start has more to do
        for hour in range(40 * 24):
            world.clock.at = Instant(began + (hour + 1) * HOUR_MS)
            await sampler.work()
            samples = await read_samples(world.control, world.clock.now())
            ages_h = [(world.clock.at - sample.at) / HOUR_MS for sample in samples]
            if hour == 0:
                assert ages_h == [0]
                young = await world.bucket("young")
                await world.put(box, b"second", b"1234567")
            if hour > 2 * 24:
                assert 20 <= ages_h[0] <= 28
                assert min(hour, 28 * 24) <= ages_h[1] <= 32 * 24
                assert samples[0].held(box.bucket_id) == BucketUsage(12, 2)
                assert samples[1].held(young.bucket_id) == BucketUsage(0, 0)
            if 2 * 24 < hour < 28 * 24:
                assert samples[1].held(box.bucket_id) == BucketUsage(5, 1)
        kept = await world.control.list("console/growth/")
        assert len(kept) == 5 + 11

    run(story)


def test_growth_is_shown_while_etcd_is_away(run, monkeypatch) -> None:
    """A node asks etcd for each item that it does not know: a list of buckets must not wait for that, nor fail."""

    async def away(_key: str) -> None:
        raise Unavailable("etcd is away")

    async def story(world) -> None:
        sampler = UsageSampler(world.control, world.registry, world.catalog, world.clock)
        world.clock.at = Instant(world.clock.at + HOUR_MS)
        await sampler.work()
        monkeypatch.setattr(world.control, "get", away)
        assert len(await read_samples(world.control, world.clock.now())) == 1

    run(story)


def test_a_sample_holds_the_largest_and_says_nothing_of_others(run, monkeypatch) -> None:
    """One item of the control store has an end; a bucket that was left out must not look as if all of it was new."""
    monkeypatch.setattr(growth, "BUCKETS_MAX", 1)

    async def story(world) -> None:
        small, large = await world.bucket("small"), await world.bucket("large")
        await world.put(small, b"k", b"1")
        await world.put(large, b"k", b"12")
        sampler = UsageSampler(world.control, world.registry, world.catalog, world.clock)
        world.clock.at = Instant(world.clock.at + HOUR_MS)
        await sampler.work()
        (sample,) = await read_samples(world.control, world.clock.now())
        assert sample.held(large.bucket_id) == BucketUsage(2, 1)
        assert sample.held(small.bucket_id) is None

    run(story)


def test_a_sample_of_the_first_version_is_understood(run) -> None:
    """These very bytes lie in stores; what is damaged there takes growth away, and not the list of buckets."""

    async def story(world) -> None:
        now = world.clock.now()
        day, month = (span.key(span.number(now)) for span in SPANS)
        await world.control.put(day, bytes.fromhex(FIRST))
        await world.control.put(month, b"damaged")
        expected = Sample(now, {BucketId(b"b" * 16): BucketUsage(5, 300)})
        assert await read_samples(world.control, now) == [expected]

    run(story)
