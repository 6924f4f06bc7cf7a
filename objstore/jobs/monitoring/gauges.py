"""Jobs that poll the drives, the repair queue and the import reports for metrics, so that a scrape never waits for I/O."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from time import monotonic
from typing import Final

import msgspec

from objstore.jobs.healing.repair import survives
from objstore.jobs.job import COUNTED_MAX, Job, JobState, Scope
from objstore.metadata.catalog import Catalog
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.model.limits import MIB
from objstore.model.names import DriveId
from objstore.observability.metrics import Gauge
from objstore.operating_system.free_space import EXHAUSTED
from objstore.runtime import timeouts
from objstore.service.bucket_replication.imports import ImportReports, ImportStatus
from objstore.storage.drive import Drive, DriveUsage

__all__ = ["DriveGauges", "ImportGauges", "RepairGauges"]

_TIMEOUT_S: Final = 5.0
_REMOTE_S_MAX: Final = 15.0
_CALM_S: Final = 5
_FILL_BYTES_PER_S: Final = 256 * MIB
"""The assumed highest rate at which a drive fills up."""
_OFFLINE: Final = DriveUsage(0, 0, 0, 0, 0, 0)
_DRIVE_GAUGES: Final[tuple[tuple[str, str, Callable[[DriveUsage], float]], ...]] = (
    ("up", "1 if the drive is in service.", lambda usage: float(usage.total_bytes > 0)),
    ("size_bytes", "Size of the drive's filesystem.", lambda usage: usage.total_bytes),
    ("free_bytes", "Free space, including the reserve.", lambda usage: usage.free_bytes),
    (
        "reserve_bytes",
        "Space reserved for deletes, the catalog and repairs.",
        lambda usage: usage.reserve_bytes,
    ),
    ("inodes", "Inodes; 0 if the filesystem has no limit.", lambda usage: usage.total_files),
    (
        "free_inodes",
        "Free inodes; 0 if the filesystem has no limit.",
        lambda usage: usage.free_files,
    ),
    (
        "errors",
        "Failed operations and damaged shards since the drive was opened.",
        lambda usage: usage.errors_count,
    ),
)


class DriveGauges(Job):
    """Caches the usage of each drive. The gauges show the local ones.

    Local drives are polled at every run. A remote drive is polled before it could have become full, and when a local one has.
    """

    name = "drive-gauges"
    scope = Scope.NODE
    interval_s = 1.0

    def __init__(
        self,
        local: Mapping[DriveId, Drive],
        all_drives: Mapping[DriveId, Drive] | None = None,
        on_remote_low: Callable[[frozenset[DriveId]], None] | None = None,
        shown: Callable[[], Iterable[DriveId]] | None = None,
        usages: dict[DriveId, DriveUsage] | None = None,
    ) -> None:
        """`on_remote_low` gets the IDs of the remote drives that are down to their free-space reserve, after each run.

        If it is None, those drives are not reported.
        """
        super().__init__()
        self._drives = local if all_drives is None else all_drives
        self._local = local
        self._on_remote_low = on_remote_low
        self._shown = shown or local.keys
        """Returns the slots that the gauges show. One that is not in `local` is offline."""
        self._due_s: dict[DriveId, float] = {}
        self.usages = {} if usages is None else usages
        """The last response of each drive, by slot. An offline drive has a size of 0."""

    def gauges(self) -> Iterator[Gauge]:
        for name, meaning, value in _DRIVE_GAUGES:
            yield Gauge(f"objstore_drive_{name}", meaning, partial(self._read, value), "drive")

    async def work(self) -> JobState:
        """Poll the drives that are due. A drive that does not respond counts as out of service."""
        now_s, drives = monotonic(), dict(self._drives)
        due = [slot for slot in drives if now_s >= self._due_s.get(slot, 0.0)]
        await asyncio.gather(*(self._poll(slot, drives[slot]) for slot in due))
        for slot in self.usages.keys() - drives.keys():
            del self.usages[slot]
        if self._on_remote_low is not None:
            low = (slot for slot, usage in self.usages.items() if not usage.takes_bytes(0))
            self._on_remote_low(frozenset(drives[s].drive_id for s in low if s not in self._local))
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait up to `_CALM_S` while no drive can fill up in that time, and the local ones stay in service."""
        local, ample_bytes = dict(self._local), _CALM_S * _FILL_BYTES_PER_S
        has_room = all(usage.takes(ample_bytes) for usage in self.usages.values())
        for _ in range(_CALM_S):
            await super().wait_for_work()
            if not has_room or EXHAUSTED or self._local != local:
                return

    async def _poll(self, slot: DriveId, drive: Drive) -> None:
        before = self.usages.get(slot, _OFFLINE)
        try:
            async with asyncio.timeout(_TIMEOUT_S + timeouts.current.spin_up_s):
                usage = await drive.usage()
        except (ObjstoreError, TimeoutError):
            usage = msgspec.structs.replace(_OFFLINE, errors_count=before.errors_count)
        self.usages[slot] = usage
        if slot not in self._local:
            fill_s = (usage.free_bytes - usage.reserve_bytes) / _FILL_BYTES_PER_S
            self._due_s[slot] = monotonic() + (
                0.0 if usage.shortage else min(fill_s, _REMOTE_S_MAX)
            )
        elif usage.shortage != before.shortage:
            self._due_s.clear()

    def _read(self, value: Callable[[DriveUsage], float]) -> dict[str, float]:
        known = (slot for slot in self._shown() if slot in self.usages or slot not in self._local)
        return {str(slot): value(self.usages.get(slot, _OFFLINE)) for slot in known}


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
