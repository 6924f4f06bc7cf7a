"""Metrics of the imports that report to this store."""

from __future__ import annotations

from collections.abc import Iterator

from objstore.jobs.job import Job, JobState, Scope
from objstore.model.instant import Clock
from objstore.observability.metrics import Gauge
from objstore.service.imports import ImportReports, ImportStatus

__all__ = ["ImportGauges"]


class ImportGauges(Job):
    """Reads the reports periodically. Every node shows the same values."""

    name = "import-gauges"
    scope = Scope.NODE
    interval_s = 10.0

    def __init__(self, reports: ImportReports, clock: Clock) -> None:
        super().__init__()
        self._reports = reports
        self._clock = clock
        self._latest: list[ImportStatus] = []

    async def work(self) -> JobState:
        self._latest = await self._reports.list(self._clock.now())
        return JobState.IDLE

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_import_versions_left",
            "Versions that imports into this store have listed and not yet copied.",
            lambda: sum(report.progress.versions_left for report in self._latest),
        )
        yield Gauge(
            "objstore_import_bytes_left",
            "The size of the versions that imports have not yet copied.",
            lambda: sum(report.progress.bytes_left for report in self._latest),
        )
        yield Gauge(
            "objstore_import_failures",
            "Versions, configurations and identities that failed in the latest pass of each import.",
            lambda: sum(report.progress.failed for report in self._latest),
        )
        yield Gauge(
            "objstore_import_lag_seconds",
            "The longest time since a running import began its last complete pass. It keeps growing if the importer dies.",
            self._lag_s,
        )

    def _lag_s(self) -> float:
        now = self._clock.now()
        lags = [
            (report.progress.lag_seconds or 0) + (now - report.updated) / 1000
            for report in self._latest
            if report.is_running
        ]
        return max([0.0, *lags])
