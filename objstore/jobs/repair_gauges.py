"""Repair queue metrics. A job polls the catalog, so that a scrape never waits for it."""

from __future__ import annotations

from collections.abc import Iterator

from objstore.jobs.job import COUNTED_MAX, Job, JobState, Scope
from objstore.jobs.repair import survives
from objstore.metadata.catalog import Catalog
from objstore.observability.metrics import Gauge

__all__ = ["RepairGauges"]


class RepairGauges(Job):
    """Counts the queued extents of the partitions that this node leads."""

    name = "repair-gauges"
    scope = Scope.PARTITION_LEADER
    interval_s = 15.0

    def __init__(self, catalog: Catalog) -> None:
        super().__init__()
        self._catalog = catalog
        self._counts = {"none": 0, "reduced": 0}

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_repair_queue_extents",
            f"Extents with missing shards, by remaining redundancy. A node counts up to {COUNTED_MAX}.",
            lambda: self._counts,
            label="redundancy",
        )

    async def work(self) -> JobState:
        entries = await self._catalog.repairs(limit=COUNTED_MAX)
        at_risk = sum(survives(item.extent) <= 0 for _, item in entries)
        self._counts = {"none": at_risk, "reduced": len(entries) - at_risk}
        return JobState.IDLE
