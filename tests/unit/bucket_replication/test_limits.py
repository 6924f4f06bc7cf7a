"""The part layout for other stores, and the retry times of failures that do not fit in the list."""

from __future__ import annotations

import pytest

from objstore.bucket_replication.failures import forget_failure, note_failure
from objstore.bucket_replication.part_layout import Span, equal_spans, is_portable
from objstore.model.buckets.replication import Progress
from objstore.model.limits import GIB, MIB, PARTS_MAX


@pytest.mark.parametrize("size", [0, 64 * MIB, 64 * MIB + 1, 5 * GIB, 5000 * GIB + 1])
def test_equal_parts_suit_every_store(size):
    spans = equal_spans(size)
    assert is_portable(spans, size)
    assert len(spans) <= PARTS_MAX
    assert not spans or sum(span.size for span in spans) == size


@pytest.mark.parametrize("sizes", [[5, 6, 1], [5, 6], [5, 0], [5 * GIB, 1], []])
def test_layouts_that_some_store_rejects(sizes):
    assert not is_portable([Span(1, size) for size in sizes], sum(sizes) or 5 * GIB)


def test_unlisted_final_failures_wait_a_day_and_displace_no_other():
    progress = Progress()
    note_failure(progress, (b"passing", "1"), "down", 1, is_delete=False)
    for number in range(40):
        note_failure(progress, (b"k", str(number)), "no", 2, is_delete=False, is_final=True)
    assert (progress.failures[0].key, progress.unlisted) == (b"passing", 16)
    forget_failure(progress, (b"passing", "1"), 3)
    assert progress.rescan_at == 2 + 86_400_000
    for number in range(26):
        note_failure(progress, (b"passing", str(number)), "down", 4, is_delete=False)
    assert progress.rescan_at == 4 + 900_000
