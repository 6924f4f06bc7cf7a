"""Statistics that the writer of a catalog file collects for metrics."""

from __future__ import annotations

from msgspec import Struct, field

from objstore.model.reports.histogram import BATCH_BOUNDS, SYNC_BOUNDS_S, Histogram

__all__ = ["CatalogStats"]


class CatalogStats(Struct):
    """Counters that only grow, and gauges. Written by one thread each, read by any."""

    queue_depth: int = 0
    """Commands that wait for, or are in, a commit (gauge)."""
    batches: int = 0
    commands: int = 0
    slow_downs: int = 0
    """Commands turned away because the queue was full."""
    checkpoints: int = 0
    wal_bytes: int = 0
    """Size of the WAL's content after the last commit (gauge)."""
    batch_sizes: Histogram = field(default_factory=lambda: Histogram(BATCH_BOUNDS))
    """Commands that shared one commit."""
    commit_times: Histogram = field(default_factory=lambda: Histogram(SYNC_BOUNDS_S))
    """Seconds of one COMMIT, which is one fsync."""

    def count_batch(self, commands_count: int, *, commit_s: float) -> None:
        self.batches += 1
        self.commands += commands_count
        self.batch_sizes.observe(commands_count)
        self.commit_times.observe(commit_s)
