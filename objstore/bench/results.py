"""Results of one measurement: rates and percentiles computed from the counts of the clients. Pure."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import msgspec

from objstore.bench.load import LoadResult
from objstore.bench.units import render_size

__all__ = ["Figures", "figures_of", "percentile"]


class Figures(msgspec.Struct, frozen=True):
    """One line of the report. An operation of `multipart` is a whole upload; of every other case one request."""

    case: str
    size_bytes: int
    concurrency: int
    processes: int
    requests: int
    """Operations that succeeded."""
    seconds: float
    requests_per_s: float
    mb_per_s: float
    """Object data moved, in 1,000,000 bytes a second; headers and XML do not count."""
    p50_ms: float
    p90_ms: float
    p99_ms: float
    max_ms: float
    errors: int
    error_kinds: dict[str, int]
    reconnects: int

    def as_line(self) -> dict[str, Any]:
        """Return the figures as a JSON object, with a human-readable size."""
        line: dict[str, Any] = msgspec.to_builtins(self)
        return line | {"size": render_size(self.size_bytes)}


def percentile(ordered: Sequence[float], percent: float) -> float:
    """Return the smallest value that at least `percent` of all values do not exceed (nearest rank); 0 for none."""
    if not ordered:
        return 0.0
    rank = math.ceil(len(ordered) * percent / 100)
    return ordered[max(0, rank - 1)]


def figures_of(
    result: LoadResult, *, case: str, size_bytes: int, concurrency: int, processes: int
) -> Figures:
    """Compute the rates and latency percentiles of one measurement."""
    ordered = sorted(result.latencies_s)
    seconds = result.elapsed_s

    def latency_ms(percent: float) -> float:
        return round(percentile(ordered, percent) * 1e3, 3)

    return Figures(
        case=case,
        size_bytes=size_bytes,
        concurrency=concurrency,
        processes=processes,
        requests=len(ordered),
        seconds=round(seconds, 3),
        requests_per_s=round(len(ordered) / seconds, 2) if seconds else 0.0,
        mb_per_s=round(result.moved_bytes / seconds / 1e6, 2) if seconds else 0.0,
        p50_ms=latency_ms(50),
        p90_ms=latency_ms(90),
        p99_ms=latency_ms(99),
        max_ms=latency_ms(100),
        errors=result.errors.total(),
        error_kinds=dict(result.errors),
        reconnects=result.reconnects,
    )
