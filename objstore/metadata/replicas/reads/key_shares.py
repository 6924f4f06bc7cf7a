"""The shares of a bucket's keys that its replicas serve. Pure.

A share is a range of keys, because neighbors are stored in the same pages. Each page of the key order is then cached for one
replica only. The ranges are learned from the lookups that had to queue for the disk, so a bucket without any is never divided.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

from objstore.model.names import BucketId

__all__ = ["RANGES_COUNT", "KeyShares"]

RANGES_COUNT: Final = 60
"""Two to six replicas can divide this many ranges evenly."""
FIRST_SAMPLE: Final = 30
SAMPLE: Final = 240
SHIFT_MAX: Final = 0.15
"""The share of a sample by which a boundary may be wrong. Moving it costs cached pages, and chance rarely exceeds this."""
BUCKETS_MAX: Final = 16


class KeyShares:
    """Divides the keys of the busiest buckets into ranges that need the disk equally often."""

    def __init__(self) -> None:
        self.bounds: dict[BucketId, list[bytes]] = {}
        """For each divided bucket, the first key of every range but the first."""
        self._samples: dict[BucketId, list[bytes]] = {}

    def note(self, bucket_id: BucketId, key: bytes) -> None:
        """Record that a lookup had to queue for the disk."""
        sample = self._samples[bucket_id] = self._samples.pop(bucket_id, [])
        sample.append(key)
        if len(self._samples) > BUCKETS_MAX:
            oldest = next(iter(self._samples))
            del self._samples[oldest]
            self.bounds.pop(oldest, None)
        bounds = self.bounds.get(bucket_id)
        if len(sample) < (FIRST_SAMPLE if bounds is None else SAMPLE):
            return
        sample.sort()
        if bounds is None or _shift(bounds, sample) > SHIFT_MAX:
            places = (number * len(sample) // RANGES_COUNT for number in range(1, RANGES_COUNT))
            self.bounds[bucket_id] = [sample[place] for place in places]
        sample.clear()


def _shift(bounds: list[bytes], sample: list[bytes]) -> float:
    return max(
        abs(bisect_right(sample, bound) / len(sample) - number / RANGES_COUNT)
        for number, bound in enumerate(bounds, 1)
    )
