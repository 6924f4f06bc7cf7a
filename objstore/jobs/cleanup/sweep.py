"""The sweep: finds orphaned shards on the drives and moves them to the trash (trap T9).

Orphans are left by crashes, by uploads with an unknown outcome, by drives that respond too late, and on handoff drives after a
shard has returned to its primary drive. The order of the steps makes the sweep safe:

    1. fence       every metadata partition durably rejects further commits of data whose ID has a timestamp < T
    2. references  collect all references to data with a timestamp < T; after the fence, none can be added
    3. drives      shards with a timestamp < T that step 2 did not see go to the trash
    4. copies      a shard on a drive other than its recorded one goes to the trash, if the recorded copy is intact

An unresponsive partition or an unreadable row stops the sweep before step 3. An unresponsive drive is skipped and retried. In
both cases the sweep is not complete.

A sweep saves its progress (`sweep_progress`) and its references (`sweep_references`), and resumes with the same T. That is safe
after any delay, because the references to data older than T can only become fewer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final, TypeVar

import structlog
from msgspec import Struct, field

from objstore.cluster.control.store import ControlStore
from objstore.jobs.cleanup.sweep_plan import (
    HASHES_MAX,
    Findings,
    HashSet,
    Share,
    judge_names,
    name_hash,
)
from objstore.jobs.cleanup.sweep_progress import (
    SweepProgress,
    forget_progress,
    load_progress,
    save_progress,
)
from objstore.jobs.cleanup.sweep_references import CatalogPosition, References, SweepScratch
from objstore.jobs.healing.repair import MoveGuard
from objstore.jobs.job import NO_BUCKET, Job, JobState, JobStatus, Scope
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.reference_scan import SLICE_ROWS, ReferenceScan
from objstore.metadata.state_machine.commands import RaiseFence
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.errors import Corrupt, CorruptRecord, ShardMissing, Unavailable
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import DriveId, PartitionId
from objstore.model.objects import Extent
from objstore.observability.metrics import Gauge
from objstore.replication.locations import Drives, ShardLocations, located
from objstore.service.ports import Ids
from objstore.storage import Drive, ShardId
from objstore.storage.format import DIRECTORIES_COUNT, PREFIX_BYTES, extent_hash
from objstore.storage.offline_drive import OfflineDrive

__all__ = ["Places", "SweepReport", "SweepSettings", "Sweeper"]

T = TypeVar("T")

_UNKNOWN: Final = Instant(0)

DOUBLED_MAX: Final = 1_000_000
"""The most duplicated shards that one attempt examines. The directories of the others count as skipped."""
_TRASH_BATCH: Final = 64
_FIRST_S_MAX: Final = 300.0
_RETRY_S: Final = 10.0
_RETRY_S_MAX: Final = 1800.0
_BACK_MS_MAX: Final = 10_000
"""If the clock was set back by more, writes of this process could look older than its start."""
_DUTY_PERCENT: Final = 33
"""Of the time while a sweep runs."""
_SHARE_PERCENT: Final = 5
"""Of all time. After a long sweep, this delays the next one beyond its interval."""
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
    trusted_now: Callable[[], Instant]
    """The earliest trusted time. It exposes a clock that was already ahead when the process started."""
    is_coordinator: Callable[[], bool]
    save_every_s: float = 10.0
    """A shorter sweep saves nothing, unless it is incomplete."""
    references_max: int = HASHES_MAX
    slice_rows: int = SLICE_ROWS


class Places(Struct, frozen=True):
    """The drives, the ring that assigns shards to them, and the places where a sweep saves its state."""

    drives: Drives
    homes: ShardLocations
    control: ControlStore
    directories: Callable[[], Sequence[Path]] = lambda: ()
    """Returns the data directories of this node that are in service."""
    ring_slots: Callable[[], Iterable[DriveId]] = lambda: ()
    """Returns the drives of the current data ring."""
    abandoned: Callable[[], Collection[DriveId]] = lambda: ()
    """Returns the offline drives whose data was rebuilt elsewhere."""

    def all_drives(self) -> dict[DriveId, Drive]:
        """`drives` lacks those of a node that has been offline since this node started, so they are taken from the ring."""
        unknown = (slot for slot in self.ring_slots() if slot not in self.drives)
        found = {
            **{slot: OfflineDrive(slot, "drive is offline") for slot in unknown},
            **{slot: one for slot, one in self.drives.items() if not is_catalog_drive(slot)},
        }
        for slot in self.abandoned():
            found.pop(slot, None)
        return found


class SweepReport(Struct):
    """The results of one attempt at a sweep. The counts grow while it runs."""

    before: Instant
    """T: data with an older timestamp is swept."""
    passes: int = 0
    """Walks through the catalog for references. There are several only if no scratch files can be written."""
    scanned: int = 0
    """Shard files examined."""
    trashed_shards: int = 0
    trashed_bytes: int = 0
    left_over_copies: int = 0
    """Trashed shards that were surplus copies of referenced data."""
    skipped_drives: set[DriveId] = field(default_factory=set)
    """The drives on which work remains. The sweep is complete only without any."""


class Sweeper(Job):
    """Moves unreferenced shard files to the trash."""

    name = "sweeper"
    is_housekeeping = True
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
        self._scratch = SweepScratch(places.directories)
        self._progress = SweepProgress(Instant(0))
        self._one_at_a_time = asyncio.Lock()
        self._save_at_s = self._busy_s = 0.0
        self._retry_s = _RETRY_S
        self._offline: set[DriveId] = set()
        """The drives that the current attempt no longer calls."""
        self._skipped: set[DriveId] = set()
        """The skipped drives of the last attempt that ended."""
        self._is_failing = False
        self.is_running = False
        self.report = SweepReport(Instant(0))
        """The report of the current or last sweep."""
        self.ended_at = Instant(0)
        """The end of the last complete sweep; 0 before the first."""
        self.trashed_bytes = 0
        """Bytes that sweeps moved to the trash since the start."""

    async def work(self) -> JobState:
        if self._clock.monotonic_s() < self._due_s:
            return JobState.IDLE
        self.is_running = True
        try:
            report = await self.sweep()
        except Exception:
            self._is_failing = True
            raise
        finally:
            self.is_running = False
        self._is_failing = False
        self._due_s = self._clock.monotonic_s() + self._wait_after(report)
        return JobState.IDLE

    def _wait_after(self, report: SweepReport) -> float:
        """Offline drives are polled often, because that costs little. Attempts that read the other drives back off."""
        every_s = self._settings.every_s
        if not report.skipped_drives:
            self._retry_s = _RETRY_S
            long_s, self._busy_s = self._busy_s - self._settings.save_every_s, 0.0
            return max(every_s, long_s * (100 / _SHARE_PERCENT - 100 / _DUTY_PERCENT))
        if report.skipped_drives <= self._offline:
            return min(_RETRY_S, every_s / 2)
        self._retry_s = min(2 * self._retry_s, _RETRY_S_MAX)
        return min(self._retry_s, every_s / 2)

    async def wait_for_work(self) -> None:
        await self.pause(max(0.0, self._due_s - self._clock.monotonic_s()))

    async def status(self) -> JobStatus:
        skipped = ", ".join(sorted(self._skipped_drives()))
        return JobStatus(
            is_running=self.is_running,
            done=self.report.scanned,
            ended=self.ended_at,
            error=skipped and f"the sweep is incomplete, and will retry these drives: {skipped}",
        )

    def notice(self) -> str:
        """Return a warning while the sweep cannot complete. The text is public, so it names no drive."""
        if self._is_failing and self._settings.is_coordinator():
            cause = "it fails with an error"
        elif count := len(self._skipped_drives()):
            cause = f"it has skipped {count} of {len(self._places.all_drives())} drives"
        else:
            return ""
        return f"the sweep for orphaned shards is incomplete, because {cause}; the status of the job `sweep` has details"

    def _skipped_drives(self) -> set[DriveId]:
        if not self._settings.is_coordinator():
            return set()
        return (self._skipped | self._progress.skipped.keys()) & self._places.all_drives().keys()

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_sweep_ended_seconds",
            "Unix time at which the last complete sweep ended; 0 before the first.",
            lambda: self.ended_at / MS_PER_SECOND,
        )
        yield Gauge(
            "objstore_sweep_skipped_drives",
            "Drives that the sweep has skipped in whole or in part, and will retry.",
            lambda: len(self._skipped_drives()),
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
        """Run a sweep, or continue an unfinished one. It can be cancelled at any point."""
        async with self._one_at_a_time:
            return await self._attempt()

    async def _attempt(self) -> SweepReport:
        saved = await self._saved_progress()
        progress = self._progress = saved or SweepProgress(self._limit())
        self._offline = set()
        self._save_at_s = self._clock.monotonic_s() + self._settings.save_every_s
        await self._choose_retries()
        if progress.visited and progress.skipped and not progress.pending:
            self._skipped = set(progress.skipped)
            return SweepReport(progress.before, skipped_drives=set(progress.skipped))
        self.report = SweepReport(progress.before)
        _log.info("sweep_started", before_ms=progress.before, directories=len(progress.pending))
        # Mark first: once a partition acknowledges its fence, every earlier command has a known outcome.
        await self._guard.mark()
        await self._raise_fences()
        references = await asyncio.to_thread(self._scratch.find, saved.before) if saved else None
        if references is None:
            wanted = progress.pending.union(*progress.skipped.values())
            references = self._scratch.start(progress.before, wanted)
        await self._sweep_with(references)
        while progress.pending:
            references = self._scratch.start(progress.before, progress.pending)
            await self._sweep_with(references)
        await self._end(references)
        return self.report

    async def remove_unused_scratch(self) -> None:
        if not self.is_running:
            progress = await self._saved_progress()
            await asyncio.to_thread(self._scratch.clear, keep=progress.before if progress else None)

    async def _sweep_with(self, references: References) -> None:
        """Sweep the pending directories that a collection of references covers."""
        await self._collect(references)
        for directory in sorted(self._progress.pending & references.directories):
            await self._sweep_directory(directory, references)
            self._progress.pending.remove(directory)
            await self._save_if_due(references)
        await self._trash_left_over(references)

    async def _end(self, references: References) -> None:
        report, progress = self.report, self._progress
        report.skipped_drives = progress.skipped.keys() & self._places.all_drives().keys()
        self._skipped = set(report.skipped_drives)
        if report.skipped_drives:
            progress.visited = progress.visited or self._clock.now()
            await self._save(references)
        else:
            with suppress(Unavailable):
                await forget_progress(self._places.control)
            await asyncio.to_thread(self._scratch.clear)
            self.ended_at = self._clock.now()
        (_log.warning if report.skipped_drives else _log.info)(
            "sweep_incomplete" if report.skipped_drives else "sweep_ended",
            scanned=report.scanned,
            trashed=report.trashed_shards,
            trashed_bytes=report.trashed_bytes,
            left_over_copies=report.left_over_copies,
            skipped_drives=sorted(report.skipped_drives),
        )

    def _limit(self) -> Instant:
        """Return T. A clock that is ahead must not fence current uploads, because a fence is never lowered."""
        settings, run_s = self._settings, self._clock.monotonic_s() - self._opened_s
        expected = self._opened_at + int(run_s * MS_PER_SECOND)
        now = self._clock.now()
        earliest = min(now, expected, settings.trusted_now())
        limit = earliest - int(settings.age_s * MS_PER_SECOND)
        if now >= expected - _BACK_MS_MAX:
            limit = max(limit, min(settings.begun_at, earliest))
        return Instant(max(0, limit))

    # --- saved state

    async def _saved_progress(self) -> SweepProgress | None:
        """A cutoff that this node would not choose yet is ignored, because it may not be fenced in a restored catalog."""
        progress = await load_progress(self._places.control)
        if progress is None or progress.before > self._limit():
            return None
        if (
            progress.saved < self.ended_at
        ):  # That sweep is complete, but its item could not be deleted.
            return None
        interval_ms = int(self._settings.every_s * MS_PER_SECOND)
        return progress if progress.is_current(self._clock.now(), interval_ms) else None

    async def _choose_retries(self) -> None:
        """After an incomplete attempt, make the skipped directories of the drives that respond pending again."""
        progress, drives = self._progress, self._places.all_drives()
        progress.skipped = {slot: left for slot, left in progress.skipped.items() if slot in drives}
        if progress.visited and not progress.pending:
            for slot, directories in progress.skipped.items():
                if await self._responds(slot, drives[slot]):
                    progress.pending |= directories

    async def _responds(self, slot: DriveId, drive: Drive) -> bool:
        try:
            await drive.ping()
        except Unavailable:
            self._offline.add(slot)
            return False
        return True

    async def _save_if_due(self, references: References) -> None:
        if self._clock.monotonic_s() >= self._save_at_s:
            await self._save(references)
            self._is_failing = False

    async def _save(self, references: References) -> None:
        """Save what can be saved. A sweep must work on a full drive too, because it frees space."""
        progress = self._progress
        try:
            await asyncio.to_thread(references.save)
        except OSError as error:
            _log.warning("sweep_scratch_failed", cause=str(error))
        progress.saved = self._clock.now()
        with suppress(Unavailable):
            await save_progress(self._places.control, progress)
        self._save_at_s = self._clock.monotonic_s() + self._settings.save_every_s
        _log.info(
            "sweep_progress",
            partitions=PARTITIONS_COUNT - len(references.walk.progress.pending),
            directories=DIRECTORIES_COUNT - len(progress.pending),
            scanned=self.report.scanned,
        )

    async def _load(self, load: Callable[[], HashSet]) -> HashSet:
        try:
            return await self._throttled(asyncio.to_thread(load))
        except CorruptRecord:
            await asyncio.to_thread(self._scratch.clear)  # The next attempt reads the catalog.
            raise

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

    async def _collect(self, references: References) -> None:
        if references.walk.progress.is_at_end or not references.directories:
            return
        self.report.passes += 1
        count_max = self._settings.references_max
        scan = self._scan(references.walk)
        while scan.has_work:
            references.add(await self._next_extents(scan))
            if references.unsaved_count > count_max and len(references.directories) > 1:
                await self._save(references)
                references.shrink(count_max // 2)
            await self._save_if_due(references)

    def _scan(self, walk: CatalogPosition) -> ReferenceScan:
        catalog, rows = self._catalog, self._settings.slice_rows
        return ReferenceScan(
            catalog, walk.progress, all_extents=catalog.references, slice_rows=rows
        )

    async def _next_extents(self, scan: ReferenceScan) -> Sequence[Extent]:
        return [reference.extent for _, reference in await self._throttled(scan.read())]

    # --- drives

    async def _sweep_directory(self, directory: int, references: References) -> None:
        self._progress.begin(directory)
        count = references.count(directory)
        total = max(1, -(-count // self._settings.references_max))
        for share in (Share(number, total) for number in range(total)):
            load = partial(references.load, directory, share)
            drives = self._places.all_drives()
            judge = partial(
                judge_names,
                referenced=await self._load(load) if count else HashSet(),
                seen=HashSet() if self._settings.judges_copies and len(drives) > 1 else None,
                directory=directory,
                share=share,
                before=self.report.before,
            )
            for slot, drive in drives.items():
                scanned = self.report.scanned
                if not await self._sweep_drive(slot, drive, directory, judge, references):
                    self._skip(slot, directory)
                if share.number:  # The first share has counted these files.
                    self.report.scanned = scanned

    async def _sweep_drive(
        self,
        slot: DriveId,
        drive: Drive,
        directory: int,
        judge: Callable[[Sequence[str]], Findings],
        references: References,
    ) -> bool:
        """Sweep one directory of one drive, page by page. Return whether nothing was left out."""
        if slot in self._offline:
            return False
        is_whole = True

        async def sweep_page(cursor: bytes) -> bytes:
            nonlocal is_whole
            page = await drive.list_page(directory, cursor)
            if page.names:
                self.report.scanned += len(page.names)
                findings = await asyncio.to_thread(judge, page.names)
                await self._trash(drive, findings.unreferenced)
                if findings.doubled and references.doubled_count >= DOUBLED_MAX:
                    is_whole = False
                else:
                    references.add_doubled(findings.doubled)
            return page.cursor

        try:
            cursor = await self._throttled(sweep_page(b""))
            while cursor:
                cursor = await self._throttled(sweep_page(cursor))
        except Unavailable as error:
            if slot not in self._progress.skipped:
                _log.warning("sweep_skipped", drive=slot, directory=directory, cause=str(error))
            await self._responds(slot, drive)
            return False
        return is_whole

    def _skip(self, slot: DriveId, directory: int) -> None:
        self._progress.skipped.setdefault(slot, set()).add(directory)

    async def _trash(self, drive: Drive, shards: Sequence[ShardId]) -> None:
        """Move shards to the trash of a drive, from which they can still be read."""
        for start in range(0, len(shards), _TRASH_BATCH):
            batch = shards[start : start + _TRASH_BATCH]
            sizes = {shard: await _size_of(drive, shard) for shard in batch}
            present = {shard: size for shard, size in sizes.items() if size is not None}
            if present:
                self.report.trashed_shards += await drive.delete(tuple(present))
                self.report.trashed_bytes += sum(present.values())
                self.trashed_bytes += sum(present.values())

    # --- shards on several drives

    async def _trash_left_over(self, references: References) -> None:
        """Walk the catalog again, to read the records of the doubled shards."""
        if not references.doubled_count or not self._settings.judges_copies:
            return
        doubled = await self._load(references.load_doubled)
        scan = self._scan(references.copies_walk)
        while scan.has_work:
            for extent in await self._next_extents(scan):
                if extent_hash(extent.data_id, extent.part) not in doubled:
                    continue
                for block, index in product(range(extent.blocks_count), range(extent.scheme.width)):
                    shard = ShardId(extent.data_id, extent.part, block, index)
                    if name_hash(shard.name) in doubled:
                        await self._throttled(self._trash_copies(shard, extent))
            await self._save_if_due(references)
        references.forget_doubled()

    async def _trash_copies(self, shard: ShardId, extent: Extent) -> None:
        """Trash the surplus copies of a shard, if the copy on its recorded drive is intact."""
        async with self._guard.unmoved(extent) as is_unmoved:
            if not is_unmoved:
                return
            drives = self._places.all_drives()
            place = located(self._places.homes, extent, shard.block)[shard.shard]
            if place is None or place not in drives:
                return
            directory = extent_hash(shard.data_id, shard.part) % DIRECTORIES_COUNT
            try:
                await drives.pop(place).verify(shard)
            except Corrupt:
                return
            except Unavailable:
                self._skip(place, directory)
                return
            trashed_before = self.report.trashed_shards
            for slot in drives.keys() - self._offline:
                try:
                    await self._trash(drives[slot], (shard,))
                except Unavailable:
                    self._skip(slot, directory)
            self.report.left_over_copies += self.report.trashed_shards - trashed_before

    async def _throttled(self, step: Awaitable[T]) -> T:
        """Run a step, then pause to keep the duty cycle."""
        started_s = self._clock.monotonic_s()
        result = await step
        used_s = min(_STEP_S_MAX, self._clock.monotonic_s() - started_s)
        self._busy_s += used_s
        await self.throttle(used_s, _DUTY_PERCENT)
        return result


async def _size_of(drive: Drive, shard: ShardId) -> int | None:
    """Return the size of a shard file: 0 if its header is damaged, and None if it does not exist."""
    try:
        return PREFIX_BYTES + (await drive.stat(shard)).payload_bytes
    except ShardMissing:
        return None
    except Corrupt:
        return 0
