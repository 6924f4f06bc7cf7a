"""The division of a bucket's bytes into current objects and noncurrent versions."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.admin.buckets.contents import ContentsReader
from objstore.metadata.catalog import SizeSample
from objstore.model.errors import Unavailable
from objstore.model.objects import Usage


@pytest.mark.parametrize(
    ("sample", "expected"),
    [
        (SizeSample(10, 10, 100, 9000), (9000, False)),
        (SizeSample(300, 1000, 10, 10), (9000, False)),
        (SizeSample(30, 100, 10, 900), (9000, True)),
        (None, (2500, True)),
    ],
)
def test_a_sample_is_exact_if_it_covers_either_kind(sample, expected):
    """Without a sample, as from an older node, all versions are taken to have the same size."""

    async def size_samples(_bucket, _limit):
        if sample is None:
            raise Unavailable
        return [sample]

    reader = ContentsReader(SimpleNamespace(size_samples=size_samples))
    bucket = SimpleNamespace(spread=1, has_configuration=lambda _name: False)
    found = asyncio.run(reader.read(bucket, Usage(objects=300, versions=400, size_bytes=10_000)))
    assert (found.noncurrent_bytes, found.is_estimate) == expected
    assert found.current_bytes + found.noncurrent_bytes == 10_000
