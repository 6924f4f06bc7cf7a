"""The bytes of a bucket by kind: current objects, noncurrent versions, retained versions and incomplete uploads.

The catalog counts the bytes of all versions together. A sample of limited size divides them, exactly if it covers either kind.
"""

from __future__ import annotations

from contextlib import suppress
from time import monotonic
from typing import Final

from msgspec.structs import astuple

from objstore.metadata.catalog import Catalog, SizeSample
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.model.errors import ObjstoreError
from objstore.model.objects import BucketRecord, Usage
from objstore.model.restore_window import TOTALS_KEY, parse_totals
from objstore.model.sizes import Contents
from objstore.service.pitr.window import has_window

__all__ = ["ContentsReader", "add_contents"]

_SAMPLE_ROWS: Final = 4096
"""The most rows of each kind that are read from one bucket."""
_SAMPLING_S: Final = 1.0
"""After this time, a request divides the bytes of further buckets by their numbers of versions."""


class ContentsReader:
    """Reads the contents of buckets for one request."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._left_s = _SAMPLING_S

    async def read(self, bucket: BucketRecord, usage: Usage) -> Contents:
        sample = await self._sample(bucket) if 0 < usage.objects < usage.versions else SizeSample()
        noncurrent, is_exact = _noncurrent_bytes(usage, sample)
        noncurrent = min(max(noncurrent, 0), usage.size_bytes)  # Writes may come between the reads.
        in_window = await self._window_bytes(bucket) if has_window(bucket) else 0
        return Contents(
            current_bytes=usage.size_bytes - noncurrent,
            noncurrent_bytes=noncurrent,
            # A version that both keep is in both counters.
            retained_bytes=max(in_window, usage.snapshot_bytes),
            upload_bytes=usage.part_bytes,
            is_estimate=not is_exact or bool(in_window and usage.snapshot_bytes),
        )

    async def _sample(self, bucket: BucketRecord) -> SizeSample:
        started_s, found = monotonic(), SizeSample()
        if self._left_s > 0:
            with suppress(ObjstoreError):  # An older node does not know the query.
                samples = await self._catalog.size_samples(bucket, _SAMPLE_ROWS // bucket.spread)
                found = SizeSample(*map(sum, zip(*map(astuple, samples), strict=True)))
        self._left_s -= monotonic() - started_s
        return found

    async def _window_bytes(self, bucket: BucketRecord) -> int:
        page = await self._catalog.list_versions(
            bucket, prefix=TOTALS_KEY, delimiter=b"", after=(b"", None), limit=PARTITIONS_COUNT
        )
        return sum(parse_totals(row[2])[1] for row in page.rows)


def _noncurrent_bytes(usage: Usage, sample: SizeSample) -> tuple[int, bool]:
    """Return the bytes, and whether they are exact."""
    count = usage.versions - usage.objects
    if sample.noncurrent >= count:
        return sample.noncurrent_bytes, True
    if sample.current >= usage.objects:
        return usage.size_bytes - sample.current_bytes, True
    old, new = count, usage.objects
    if sample.noncurrent_bytes and sample.current_bytes:
        old *= sample.noncurrent_bytes * sample.current
        new *= sample.current_bytes * sample.noncurrent
    return usage.size_bytes * old // (old + new), False


def add_contents(first: Contents, second: Contents) -> Contents:
    return Contents(
        current_bytes=first.current_bytes + second.current_bytes,
        noncurrent_bytes=first.noncurrent_bytes + second.noncurrent_bytes,
        retained_bytes=first.retained_bytes + second.retained_bytes,
        upload_bytes=first.upload_bytes + second.upload_bytes,
        is_estimate=first.is_estimate or second.is_estimate,
    )
