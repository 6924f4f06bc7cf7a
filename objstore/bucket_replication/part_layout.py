"""The parts in which a version is uploaded, and the layout that every S3 store accepts. Pure."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from objstore.model.checksums.algorithms import Checksum
from objstore.model.limits import GIB, MIB, PARTS_MAX

__all__ = ["Span", "equal_spans", "is_portable", "renumbered"]

_REQUEST_BYTES_MAX: Final = 5 * GIB - 5 * MIB
"""The limit of Cloudflare R2, a little below that of Amazon S3."""
_PART_BYTES: Final = 64 * MIB


class Span(NamedTuple):
    """One part. An upload without any is a single PUT."""

    number: int
    size: int
    checksum: Checksum | None = None
    lists_checksum: bool = False
    """Whether the object's checksum is made of those of its parts."""


def is_portable(spans: Sequence[Span], size: int) -> bool:
    """Return whether all parts have one size that fits in a request. The last may be smaller, but not empty."""
    *first, last = [span.size for span in spans] or [size]
    if not first:
        return last <= _REQUEST_BYTES_MAX
    return len(set(first)) == 1 and 0 < last <= first[0] <= _REQUEST_BYTES_MAX


def equal_spans(size: int) -> list[Span]:
    step = max(_PART_BYTES, math.ceil(size / PARTS_MAX))
    starts = range(0, size, step) if size > step else ()
    return [Span(number, min(step, size - start)) for number, start in enumerate(starts, 1)]


def renumbered(spans: Sequence[Span]) -> list[Span]:
    """Close the gaps between part numbers, which not every store permits. The ETag does not depend on them."""
    return [span._replace(number=number) for number, span in enumerate(spans, 1)]
