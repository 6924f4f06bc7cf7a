"""The backup monitor: compares the time of the last complete backup with `backup_interval_s`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.cluster.control.keys import FAILED_BACKUP_KEY, LAST_BACKUP_KEY
from objstore.config.quantities import format_duration
from objstore.drive_management.last_backup import (
    BackupRecord,
    LastBackups,
    decode_record,
    encode_record,
    encode_time,
    read_last_backups,
)
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.reports.backup_result import BackupResult
from objstore.observability.metrics import Gauge
from objstore.rpc.method import Method

if TYPE_CHECKING:
    from objstore.cluster.control.store import ControlStore
    from objstore.drive_management.directories import DataDirectories
    from objstore.storage.posix_drive import PosixDrive

__all__ = ["RECORD_BACKUP", "RECORD_RESULT", "BackupMonitor", "BackupStatus"]

RECORD_BACKUP: Final = Method[None, None]("backup.record", 15.0)
"""Reports a complete backup. Release 0.5.0 has only this method."""
RECORD_RESULT: Final = Method[BackupResult, None]("backup.record_result", 15.0)
_OVERDUE_INTERVALS: Final = 1.25
"""A backup may take longer than the previous one, and a day may have 25 hours."""
_DRIVE_S: Final = 2.0


class BackupStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The last complete backup, and a later run that did not succeed."""

    finished: Instant | None = None
    """Null if none is recorded."""
    interval_s: float = 0.0
    """The setting `backup_interval_s`; 0 if no backups are expected."""
    is_overdue: bool = False
    last_complete: BackupResult | None = None
    """Null if none is recorded, or if a release up to 0.5.0 made or recorded it."""
    last_failure: BackupResult | None = None
    """The latest run, if it failed or is incomplete. Its `problems` need `objstore:ExplainObject` and `objstore:ListTargets`."""

    def lines(self) -> Iterator[str]:
        if self.finished:
            yield f"Last backup: {_time_text(self.finished)}"
        if (complete := self.last_complete) and complete.excluded_buckets:
            more = f" and {complete.omitted_buckets:,} more" if complete.omitted_buckets else ""
            yield f"  Buckets left out: {', '.join(complete.excluded_buckets)}{more}"
        if failure := self.last_failure:
            yield f"The backup of {_time_text(failure.finished)} {_verdict(failure)}:"
            yield from (f"  {problem}" for problem in failure.problems)
            if failure.omitted_problems:
                yield f"  and {failure.omitted_problems:,} more"

    def problem(self) -> str:
        """The causes of a failure can name object keys, so they are not in this text."""
        found = (
            "the last complete one was not in that time" if self.finished else "none is recorded"
        )
        latest = f"The latest run {_verdict(self.last_failure)}. " if self.last_failure else ""
        return (
            f"a backup is overdue: one is expected every {format_duration(self.interval_s)}, and {found}. "
            f"{latest}Run the backup job, and read its output"
        )


def _time_text(time: Instant) -> str:
    return f"{datetime.fromtimestamp(time // MS_PER_SECOND, UTC):%F %T} UTC"


def _verdict(failure: BackupResult) -> str:
    return "failed" if failure.outcome == "failed" else "is incomplete"


class BackupMonitor(Job):
    """Reads the record from the `directories` of a standalone store, and otherwise from the control store."""

    name = "backup-monitor"
    scope = Scope.NODE

    def __init__(
        self,
        control: ControlStore,
        directories: DataDirectories | None,
        clock: Clock,
        expected_s: float,
    ) -> None:
        super().__init__()
        self.interval_s = 10.0 if expected_s else 60.0
        self._control = control
        self._directories = directories
        self._clock = clock
        self._expected_s = expected_s
        self._last = LastBackups()

    async def record(self, _request: None) -> None:
        """Use the cluster's time, because the backup can run on any machine."""
        await self._control.put(LAST_BACKUP_KEY, encode_time(self._clock.now()))

    async def record_result(self, result: BackupResult) -> None:
        content = encode_record(msgspec.structs.replace(result, finished=self._clock.now()))
        if result.outcome != "complete":
            await self._control.put(FAILED_BACKUP_KEY, content)
            return
        await self._control.put(LAST_BACKUP_KEY, content)
        with suppress(ObjstoreError):  # `check` also compares the times.
            await self._control.delete(FAILED_BACKUP_KEY)

    async def work(self) -> JobState:
        if self._directories is None:
            # A listing reads only the mirror. Other checks report it if that fails.
            with suppress(ObjstoreError):
                self._last = LastBackups(
                    await self._record_at(LAST_BACKUP_KEY), await self._record_at(FAILED_BACKUP_KEY)
                )
        else:
            drives = [one.drive for one in self._directories.listed if one.drive]
            found = [one for one in await asyncio.gather(*map(_records_on, drives)) if one]
            if found:
                self._last = LastBackups(
                    _newest(one.complete for one in found), _newest(one.failed for one in found)
                )
        return JobState.IDLE

    async def check(self) -> BackupStatus:
        await self.work()
        complete, failed = self._last
        return BackupStatus(
            finished=complete.finished or None,
            interval_s=self._expected_s,
            is_overdue=self._is_overdue(),
            last_complete=complete.result,
            last_failure=failed.result if failed.finished > complete.finished else None,
        )

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_backup_finished_seconds",
            "Unix time at which the last complete backup finished; 0 if none is recorded.",
            lambda: self._last.complete.finished / MS_PER_SECOND,
        )
        yield Gauge(
            "objstore_backup_overdue",
            "1 if backup_interval_s is set, and no backup has been complete for 1.25 intervals.",
            lambda: float(self._is_overdue()),
        )

    async def _record_at(self, key: str) -> BackupRecord:
        items = await self._control.list(key, limit=1)
        return decode_record(items[0].value if items else b"")

    def _is_overdue(self) -> bool:
        """A record from a clock that was far ahead must not hide missed backups."""
        age_s = abs(self._clock.now() - self._last.complete.finished) / MS_PER_SECOND
        return 0 < self._expected_s * _OVERDUE_INTERVALS < age_s


def _newest(records: Iterable[BackupRecord]) -> BackupRecord:
    return max(records, key=lambda record: record.finished)


async def _records_on(drive: PosixDrive) -> LastBackups | None:
    with suppress(ObjstoreError, TimeoutError):
        async with asyncio.timeout(_DRIVE_S):
            return await drive.run(partial(read_last_backups, drive.directory))
    return None
