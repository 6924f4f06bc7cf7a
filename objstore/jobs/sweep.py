"""The sweep: finds orphaned shards on the drives and moves them to the trash (trap T9).

Orphans are left by crashes, by uploads with an unknown outcome, by drives that respond too late, and on handoff drives after a
shard has returned to its primary drive. The order of the steps makes the sweep safe:

    1. fence       every metadata partition durably rejects further commits of data whose ID has a timestamp < T
    2. references  collect all references to data with a timestamp < T; after the fence, none can be added
    3. drives      shards with a timestamp < T that step 2 did not see go to the trash
    4. copies      a shard on a drive other than its recorded one goes to the trash, if the recorded copy is intact

An unresponsive partition or an unreadable row aborts the sweep before step 3. An unresponsive drive is skipped until the next
sweep. No state is kept between sweeps, so a crash loses only the work in progress.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final, TypeVar

import structlog
from msgspec import Struct, field

from objstore.jobs.job import NO_BUCKET, Job, JobState, JobStatus, Scope
from objstore.jobs.repair import MoveGuard
from objstore.jobs.sweep_plan import REFERENCES_MAX, References, judge_directory
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.metadata.state_machine.commands import RaiseFence
from objstore.model.errors import Corrupt, Unavailable
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import DataId, DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.observability.metrics import Gauge
from objstore.replication.locations import Drives, ShardLocations, located
from objstore.service.ports import Ids
from objstore.storage import Drive, ShardId
from objstore.storage.format import DIRECTORIES_COUNT, PREFIX_BYTES

__all__ = ["Places", "SweepReport", "SweepSettings", "Sweeper"]

T = TypeVar("T")

_UNKNOWN: Final = Instant(0)

DOUBLED_MAX: Final = 10_000
"""The most duplicated shards that one sweep examines. The others wait for the next sweep."""
_SLICE_ROWS: Final = 250
"""Rows of one read: two or three milliseconds of the event loop."""
_TRASH_BATCH: Final = 64
_FIRST_S_MAX: Final = 300.0
_BACK_MS_MAX: Final = 10_000
"""If the clock was set back by more, writes of this process could look older than its start."""
_DUTY_PERCENT: Final = 33
_STEP_S_MAX: Final = 2.5
"""A slower step waited for a drive, and the pause after it does not grow further."""

_log = structlog.get_logger("objstore.sweep")


class SweepSettings(Struct, frozen=True, kw_only=True):
    """What to sweep, and when."""

    age_s: float
    """Data whose write began longer ago is swept unless something refers to it, and can no longer be committed."""
    every_s: float
    begun_at: Instant = _UNKNOWN
    """The start of a standalone server. No earlier write is still in flight, so its orphans need not reach `age_s`."""
    judges_copies: bool = True
    """Whether all repairs run in this process. Only then can the sweep distinguish a new copy from a surplus one."""
    trusted_now: Callable[[], Instant] | None = None
    """The earliest trusted time. It exposes a clock that was already ahead when the process started."""
    references_max: int = REFERENCES_MAX
    slice_rows: int = _SLICE_ROWS


class Places(Struct, frozen=True):
    """The drives, and the ring that assigns shards to them."""

    drives: Drives
    homes: ShardLocations


class SweepReport(Struct):
    """The results of a sweep. The counts grow while it runs."""

    before: Instant
    """T: data with an older timestamp is swept."""
    passes: int = 0
    scanned: int = 0
    """Shard files examined."""
    trashed_shards: int = 0
    trashed_bytes: int = 0
    left_over_copies: int = 0
    """Trashed shards that were surplus copies of referenced data."""
    skipped_drives: set[DriveId] = field(default_factory=set)
    """Drives that did not respond."""


class Sweeper(Job):
    """Moves unreferenced shard files to the trash."""

    name = "sweeper"
    title = "sweep"
    scope = Scope.COORDINATOR

    def __init__(
        self,
        catalog: Catalog,
        places: Places,
        ids: Ids,
        clock: Clock,
        *,
        settings: SweepSettings,
        guard: MoveGuard,
    ) -> None:
        super().__init__()
        self._catalog = catalog
        self._places = places
        self._ids = ids
        self._clock = clock
        self._settings = settings
        self._guard = guard
        self._opened_at, self._opened_s = clock.now(), clock.monotonic_s()
        self._due_s = self._opened_s + min(_FIRST_S_MAX, settings.every_s)
        self.is_running = False
        self.report = SweepReport(Instant(0))
        """The report of the current or last sweep."""
        self.ended_at = Instant(0)
        """The end of the last complete sweep; 0 before the first."""
        self.trashed_bytes = 0
        """Bytes that complete sweeps moved to the trash since the start."""

    async def work(self) -> JobState:
        if self._clock.monotonic_s() >= self._due_s:
            self.is_running = True
            try:
                await self.sweep()
            finally:
                self.is_running = False
            self._due_s = self._clock.monotonic_s() + self._settings.every_s
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        await self.pause(max(0.0, self._due_s - self._clock.monotonic_s()))

    async def status(self) -> JobStatus:
        return JobStatus(is_running=self.is_running, done=self.report.scanned, ended=self.ended_at)

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_sweep_ended_seconds",
            "Unix time at which the last complete sweep ended; 0 before the first.",
            lambda: self.ended_at / MS_PER_SECOND,
        )
        yield Gauge(
            "objstore_sweep_scanned_files",
            "Shard files scanned by the current or the last sweep.",
            lambda: self.report.scanned,
        )
        yield Gauge(
            "objstore_sweep_trashed_bytes",
            "Unreferenced bytes that sweeps moved to the trash since the start.",
            lambda: self.trashed_bytes,
        )

    async def sweep(self) -> SweepReport:
        """Run one sweep. It can be cancelled at any point."""
        self.report = report = SweepReport(self._limit())
        _log.info("sweep_started", before_ms=report.before)
        # Mark first: once a partition acknowledges its fence, every earlier command has a known outcome.
        await self._guard.mark()
        await self._raise_fences()
        doubled: dict[ShardId, tuple[DriveId, ...]] = {}
        directory = 0
        while directory < DIRECTORIES_COUNT:
            references = await self._read_references(directory)
            report.passes += 1
            for directory in range(references.first, references.stop):
                await self._throttled(self._sweep_directory(directory, references, doubled))
            directory = references.stop
            _log.info("sweep_progress", directories=directory, scanned=report.scanned)
        if self._settings.judges_copies:
            await self._trash_left_over(doubled)
        self.ended_at = self._clock.now()
        self.trashed_bytes += report.trashed_bytes
        _log.info(
            "sweep_ended",
            scanned=report.scanned,
            trashed=report.trashed_shards,
            trashed_bytes=report.trashed_bytes,
            left_over_copies=report.left_over_copies,
            skipped_drives=sorted(report.skipped_drives),
        )
        return report

    def _limit(self) -> Instant:
        """Return T. A clock that is ahead must not fence current uploads, because a fence is never lowered."""
        settings, run_s = self._settings, self._clock.monotonic_s() - self._opened_s
        expected = self._opened_at + int(run_s * MS_PER_SECOND)
        now = self._clock.now()
        earliest = min(now, expected, settings.trusted_now() if settings.trusted_now else now)
        limit = earliest - int(settings.age_s * MS_PER_SECOND)
        if now >= expected - _BACK_MS_MAX:
            limit = max(limit, min(settings.begun_at, earliest))
        return Instant(max(0, limit))

    # --- the fence

    async def _raise_fences(self) -> None:
        """Raise the fence of every partition. An empty one stores it for its future buckets."""
        outcomes = await asyncio.gather(
            *(self._raise_fence(PartitionId(number)) for number in range(PARTITIONS_COUNT)),
            return_exceptions=True,
        )
        for outcome in outcomes:
            if isinstance(outcome, BaseException):
                raise outcome

    async def _raise_fence(self, partition: PartitionId) -> None:
        command = RaiseFence(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=NO_BUCKET,
            stamp=self.report.before,
        )
        await self._catalog.submit_to(partition, command)

    # --- references

    async def _read_references(self, first: int) -> References:
        """Read the references of as many fan-out directories as fit into memory, starting at `first`."""
        references = References(first, count_max=self._settings.references_max)
        async for extents in self._extents():
            references.add(extents, before=self.report.before)
        return references

    async def _extents(self) -> AsyncIterator[Sequence[Extent]]:
        for number in range(PARTITIONS_COUNT):
            position: ReferencePosition | None = None
            while True:
                extents, position = await self._throttled(
                    self._catalog.references(
                        PartitionId(number), position, limit=self._settings.slice_rows
                    )
                )
                yield extents
                if position is None:
                    break

    # --- drives

    async def _sweep_directory(
        self, directory: int, references: References, doubled: dict[ShardId, tuple[DriveId, ...]]
    ) -> None:
        names: dict[DriveId, Sequence[str]] = {}
        for drive_id, drive in tuple(self._places.drives.items()):
            try:
                names[drive_id] = await drive.list_names(directory)
            except Unavailable:
                self.report.skipped_drives.add(drive_id)
        self.report.scanned += sum(map(len, names.values()))
        # A directory of a large store has tens of thousands of names: too many for the event loop.
        findings = await asyncio.to_thread(
            judge_directory, names, references.of(directory), before=self.report.before
        )
        for drive_id, shards in findings.unreferenced.items():
            await self._trash(drive_id, shards)
        for shard, holders in findings.doubled.items():
            if len(doubled) < DOUBLED_MAX:
                doubled[shard] = holders

    async def _trash(self, drive_id: DriveId, shards: Sequence[ShardId]) -> None:
        """Move shards to the trash of a drive, from which they can still be read."""
        drive = self._places.drives.get(drive_id)
        if drive is None:
            return
        report = self.report
        try:
            for start in range(0, len(shards), _TRASH_BATCH):
                batch = shards[start : start + _TRASH_BATCH]
                sizes = [await _size_of(drive, shard) for shard in batch]
                report.trashed_shards += await drive.delete(batch)
                report.trashed_bytes += sum(sizes)
        except Unavailable:
            report.skipped_drives.add(drive_id)

    # --- shards on several drives

    async def _trash_left_over(self, doubled: Mapping[ShardId, tuple[DriveId, ...]]) -> None:
        if not doubled:
            return
        wanted = {(shard.data_id, shard.part) for shard in doubled}
        found: dict[tuple[DataId, int], Extent] = {}
        async for extents in self._extents():
            for extent in extents:
                if (extent.data_id, extent.part) in wanted:
                    found[extent.data_id, extent.part] = extent
        for shard, holders in doubled.items():
            known = found.get((shard.data_id, shard.part))
            if known is not None:
                await self._throttled(self._trash_copies(shard, holders, known))

    async def _trash_copies(
        self, shard: ShardId, holders: Sequence[DriveId], extent: Extent
    ) -> None:
        """Trash the surplus copies of a shard, if the copy on its recorded drive is intact."""
        async with self._guard.unmoved(extent) as is_unmoved:
            if not is_unmoved or shard.shard >= extent.scheme.width:
                return
            place = located(self._places.homes, extent, shard.block)[shard.shard]
            drive = None if place is None else self._places.drives.get(place)
            if place not in holders or drive is None:
                return
            try:
                await drive.verify(shard)
            except (Corrupt, Unavailable):
                return
            for holder in holders:
                if holder != place:
                    trashed_before = self.report.trashed_shards
                    await self._trash(holder, (shard,))
                    self.report.left_over_copies += self.report.trashed_shards - trashed_before

    async def _throttled(self, step: Awaitable[T]) -> T:
        """Run a step, then pause to keep the duty cycle."""
        started_s = self._clock.monotonic_s()
        result = await step
        used_s = self._clock.monotonic_s() - started_s
        await self.throttle(min(_STEP_S_MAX, used_s), _DUTY_PERCENT)
        return result


async def _size_of(drive: Drive, shard: ShardId) -> int:
    """Return the size of a shard file, or 0 if its header is damaged."""
    try:
        return PREFIX_BYTES + (await drive.stat(shard)).payload_bytes
    except Corrupt:
        return 0
