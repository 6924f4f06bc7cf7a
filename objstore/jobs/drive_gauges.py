"""Drive metrics. A job polls the drives, so that a hanging drive never delays a scrape."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

import msgspec

from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import ObjstoreError
from objstore.model.names import DriveId
from objstore.observability.metrics import Gauge
from objstore.storage.drive import Drive, DriveUsage

__all__ = ["DriveGauges"]

_ANSWER_S: Final = 5.0
_NO_ROOM: Final = DriveUsage(0, 0, 0, 0, 0, 0)
_GAUGES: Final[tuple[tuple[str, str, Callable[[DriveUsage], float]], ...]] = (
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
    """Caches the last response of each drive."""

    name = "drive-gauges"
    scope = Scope.NODE
    interval_s = 15.0

    def __init__(self, drives: Mapping[DriveId, Drive]) -> None:
        super().__init__()
        self._drives = drives
        self._found: dict[DriveId, DriveUsage] = {}

    def gauges(self) -> Iterator[Gauge]:
        for name, meaning, value in _GAUGES:
            yield Gauge(f"objstore_drive_{name}", meaning, partial(self._read, value), "drive")

    async def work(self) -> JobState:
        """Poll each drive once. A drive that does not respond counts as out of service."""
        slots = list(self._drives)
        answers = await asyncio.gather(*map(self._usage, slots))
        self._found = dict(zip(slots, answers, strict=True))
        return JobState.IDLE

    async def _usage(self, slot: DriveId) -> DriveUsage:
        try:
            async with asyncio.timeout(_ANSWER_S):
                return await self._drives[slot].usage()
        except (ObjstoreError, TimeoutError):
            before = self._found.get(slot, _NO_ROOM)
            return msgspec.structs.replace(_NO_ROOM, errors_count=before.errors_count)

    def _read(self, value: Callable[[DriveUsage], float]) -> dict[str, float]:
        return {str(slot): value(usage) for slot, usage in self._found.items()}
