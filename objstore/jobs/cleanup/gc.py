"""Garbage collection: deletes the shards of unreferenced extents, and empties the trash of the drives.

Shards are deleted before their row in the GC queue, so a crash repeats a delete and never forgets a shard. Deleted shards stay in
the trash for the retention period, because downloads in flight still read them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from math import ceil
from typing import Final

from objstore.jobs.job import COUNTED_MAX, NO_BUCKET, Job, JobState, JobStatus, Scope
from objstore.jobs.queue_scan import QueueScan
from objstore.metadata.catalog import ANY_TIME_MS, Catalog
from objstore.metadata.state_machine.commands import ForgetGarbage
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.limits import MIB
from objstore.model.names import PartitionId
from objstore.replication.shard_migration import gone_for_good
from objstore.replication.store import DataStore
from objstore.service.ports import Ids
from objstore.storage import Drive

__all__ = ["GarbageCollector", "TrashPurger"]

_BATCH: Final = 256
_IDLE_S: Final = 5.0
_BLOCKED_S: Final = 60.0
_PURGE_EVERY_S: Final = 300.0
_FULL_RETENTION_S: Final = 5.0
"""How long a full drive keeps deleted shards, for downloads that are in flight."""
_EXPIRY_MARGIN_S: Final = 0.05
"""Delays the next check of a full drive, so that the folder which a purge has just closed has expired by then."""
_NEARLY_FULL_BYTES: Final = 64 * MIB
"""With less space above its reserve, a drive gives up its trash. That is before writes have to purge it themselves."""


class GarbageCollector(Job):
    """Deletes the shards of unreferenced extents."""

    name = "garbage-collector"
    title = "garbage"
    scope = Scope.PARTITION_LEADER

    def __init__(self, catalog: Catalog, data: DataStore, ids: Ids, clock: Clock) -> None:
        super().__init__()
        self._catalog = catalog
        self._data = data
        self._ids = ids
        self._clock = clock
        self._rounds: QueueScan[int] = QueueScan(lambda sequence: sequence - 1)

    async def work(self) -> JobState:
        """Delete the next batch of the queue, and start again at its end.

        An extent with shards on an offline drive stays queued without blocking the others. Entry times are ignored, so data that
        was deleted while the clock was ahead does not wait for that time.
        """
        rounds = self._rounds
        rounds.begin(self._data.lives())
        entries = await self._catalog.garbage(
            before_ms=ANY_TIME_MS, limit=_BATCH, after=rounds.after
        )
        done: dict[PartitionId, list[int]] = {}
        # If a drive that was marked out returns, the sweep removes its shards.
        gone = gone_for_good(self._data.drives, self._data.locations)
        for partition, entry in entries:
            rounds.after[partition] = max(entry.sequence, rounds.after.get(partition, -1))
            waits = not gone.issuperset(await self._data.remove(entry.extent))
            rounds.note(partition, entry.sequence, waits=waits)
            if not waits:
                done.setdefault(partition, []).append(entry.sequence)
        for partition, sequences in done.items():
            command = ForgetGarbage(
                op_id=self._ids.op(),
                at=self._clock.now(),
                bucket_id=NO_BUCKET,
                sequences=tuple(sequences),
            )
            await self._catalog.submit_to(partition, command)
        if len(entries) == _BATCH:
            return JobState.BUSY
        rounds.end()
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait longer while entries are blocked by offline drives, because each run retries them."""
        pause_s = _BLOCKED_S if self._rounds.kept_count else _IDLE_S
        await self.pause(pause_s)
        self._rounds.rest(pause_s, self._data.lives())

    async def status(self) -> JobStatus:
        queue = await self._catalog.garbage(before_ms=ANY_TIME_MS, limit=COUNTED_MAX)
        return JobStatus.of_queue(len(queue), is_blocked=self._rounds.is_blocked)


class TrashPurger(Job):
    """Frees the space of deleted shards after the retention period."""

    name = "trash-purger"
    is_housekeeping = True
    scope = Scope.NODE

    def __init__(
        self,
        drives: Collection[Drive],
        clock: Clock,
        *,
        retention_s: float,
        trusted_now: Callable[[], Instant],
    ) -> None:
        """The retention period ends by `trusted_now`, so that a jump of the clock does not empty the trash."""
        super().__init__()
        self._trusted_now = trusted_now
        self._drives = drives
        self._clock = clock
        self._retention_s = retention_s
        self.interval_s = max(1.0, min(_PURGE_EVERY_S, retention_s / 2))

    async def work(self) -> JobState:
        """Purge every drive once; a drive that is offline keeps its trash."""
        for drive in tuple(self._drives):
            with suppress(DriveUnavailable):
                await _purge(drive, self._trusted_now(), self._retention_s)
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait for the next run, and meanwhile purge the drives that are full."""
        steps = ceil(self.interval_s / _FULL_RETENTION_S)
        for _ in range(steps):
            await self.pause(self.interval_s / steps)
            for drive in () if self.are_drives_asleep() else tuple(self._drives):
                with suppress(ObjstoreError):
                    usage = await drive.usage()
                    if not usage.takes(min(_NEARLY_FULL_BYTES, usage.reserve_bytes)):
                        await _purge(drive, self._clock.now(), _FULL_RETENTION_S)
                        await self.pause(_EXPIRY_MARGIN_S)


async def _purge(drive: Drive, now: Instant, retention_s: float) -> None:
    await drive.purge_trash(Instant(now - int(retention_s * MS_PER_SECOND)))
