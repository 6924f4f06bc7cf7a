"""Storage of the progress reports of imports in the control store."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.keys import IMPORTS
from objstore.cluster.control.store import ControlStore
from objstore.model.instant import Instant
from objstore.model.reports.import_progress import ImportProgress, ImportState

__all__ = ["ImportReports", "ImportStatus"]

_REPORTS_MAX: Final = 32
_STALE_MS: Final = 120_000


class ImportStatus(msgspec.Struct, frozen=True):
    """The last report of an importer."""

    id: str
    source: str
    state: ImportState
    updated: int
    """Milliseconds since the Unix epoch."""
    progress: ImportProgress
    is_stale: bool = False
    """The importer was running, but has not reported for 2 minutes."""

    @property
    def is_running(self) -> bool:
        return self.state in ("copying", "watching", "verifying")


class ImportReports:
    """The latest report of each import. Reports are only displayed; an import never depends on them."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control

    async def list(self, now: Instant) -> list[ImportStatus]:
        """Return the reports, newest first."""
        reports = []
        for item in await self._control.list(IMPORTS):
            report = msgspec.json.decode(item.value, type=ImportStatus)
            is_stale = report.is_running and now - report.updated > _STALE_MS
            reports.append(msgspec.structs.replace(report, is_stale=is_stale))
        return sorted(reports, key=lambda report: -report.updated)

    async def put(self, report: ImportStatus) -> None:
        """Store a report, and drop the oldest ones beyond the limit."""
        await self._control.put(IMPORTS + report.id, msgspec.json.encode(report))
        for old in (await self.list(Instant(report.updated)))[_REPORTS_MAX:]:
            await self.remove(old.id)

    async def remove(self, import_id: str) -> None:
        await self._control.delete(IMPORTS + import_id)
