"""Work in the background: each job does one unit and then waits for more; one runner serves all.

The garbage collector turns rows of the GC queue into deleted shards. The order is the safe one: shards first, row after, so
that a crash repeats a delete instead of forgetting a shard. Deleted shards rest in the trash of the drives, from which running
downloads still read, and are removed for good after the retention. The repairer rebuilds what is missing or damaged from what
is left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from enum import Enum
from time import monotonic
from typing import Final, Generic, Protocol, TypeVar

import anyio
import msgspec
import structlog

from objstore.metadata.catalog import ANY_TIME_MS, Catalog
from objstore.metadata.state_machine.commands import ForgetGarbage, MoveShards
from objstore.metadata.state_machine.records import RepairItem, RepairPosition
from objstore.model.errors import DriveUnavailable, ObjstoreError, OperationAborted
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import BucketId, DataId, DriveId, PartitionId
from objstore.model.objects import Extent, Misplaced
from objstore.service.ports import DataStore, Ids
from objstore.storage import Drive

__all__ = [
    "GarbageCollector",
    "Job",
    "MoveGuard",
    "RepairableStore",
    "Repairer",
    "TrashPurger",
    "WorkerState",
    "run_worker",
    "survives",
]

NO_BUCKET: Final = BucketId(bytes(16))
"""Commands that concern a partition and no bucket carry this."""

_BATCH: Final = 256
_REPAIR_BATCH: Final = 64
_DAMAGED_MAX: Final = 10_000
_MOVED_MAX: Final = 100_000
_IDLE_S: Final = 5.0
_AWAY_S: Final = 60.0
_REST_PER_ROUND: Final = 9
"""A round through all that waits takes a tenth of the time at most ..."""
_REST_S_MAX: Final = 3600.0
"""... but that it is made once an hour: a full drive may have room again."""
_BACKOFF_S_MAX: Final = 60.0
_PURGE_EVERY_S: Final = 300.0

_log = structlog.get_logger("objstore.worker")


class RepairableStore(Protocol):
    """The part of the data store that repairs."""

    async def repair(
        self, extent: Extent, block: int, *, expected: DriveId | None = None
    ) -> tuple[Misplaced, ...]:
        """Rebuild a block's missing shards; return what must be recorded as misplaced for it.

        Raises `Unavailable` where the shard on the `expected` drive could not be looked at.
        """
        ...

    def lives(self) -> Mapping[DriveId, DriveId]:
        """See `DataStore`."""
        ...

    def report_replaced(self, extent: Extent, before: Mapping[DriveId, DriveId]) -> None:
        """See `DataStore`."""
        ...


class WorkerState(Enum):
    """What a unit of work left behind."""

    BUSY = "more to do at once"
    IDLE = "nothing to do"


class MoveGuard:
    """Keeps the sweep away from copies of shards whose record is about to change.

    A repair puts a shard somewhere and then records the place. In between, and as long as nobody knows whether the record
    was changed, the record says which copy is *not* wanted any more.
    """

    def __init__(self) -> None:
        self._lock = anyio.Lock()
        self._moved: set[tuple[DataId, int]] = set()
        self._is_overfull = False

    async def mark(self) -> None:
        """Begin to note moves, when none is under way."""
        async with self._lock:
            self._moved.clear()
            self._is_overfull = False

    @asynccontextmanager
    async def moving(self, extent: Extent) -> AsyncIterator[None]:
        """Hold the sweep off while shards of an extent are placed and their places recorded."""
        async with self._lock:
            self._is_overfull = self._is_overfull or len(self._moved) >= _MOVED_MAX
            if not self._is_overfull:
                self._moved.add((extent.data_id, extent.part))
            yield

    @asynccontextmanager
    async def unmoved(self, extent: Extent) -> AsyncIterator[bool]:
        """Hold moves off; says whether none of this extent has begun since the mark."""
        async with self._lock:
            yield not self._is_overfull and (extent.data_id, extent.part) not in self._moved


class Job(Protocol):
    """A background job."""

    @property
    def name(self) -> str:
        """Name for logs and metrics."""
        ...

    async def work(self) -> WorkerState:
        """Do one bounded unit; may raise, and is then tried again later."""
        ...

    async def wait_for_work(self) -> None:
        """Return when there may be something to do."""
        ...


async def run_worker(worker: Job) -> None:
    """Run a job until cancelled; a failing one backs off, up to a minute."""
    failures = 0
    while True:
        try:
            state = await worker.work()
        except ObjstoreError as error:
            failures += 1
            delay_s = min(_BACKOFF_S_MAX, 2.0**failures)
            _log.warning("worker_failed", worker=worker.name, cause=str(error), retry_s=delay_s)
            await anyio.sleep(delay_s)
            continue
        failures = 0
        if state is WorkerState.IDLE:
            await worker.wait_for_work()


def survives(extent: Extent) -> int:
    """Return how many more losses the worst block of an extent survives, as its record knows it."""
    lost = Counter(entry.block for entry in extent.misplaced if entry.drive is None)
    return extent.scheme.m - max(lost.values(), default=0)


_Position = TypeVar("_Position")


class _Rounds(Generic[_Position]):
    """Where a job is in a queue of which entries may have to wait for drives.

    Trying them costs the more the longer a drive is away, since what is written and deleted meanwhile waits for it. So all are
    tried again when other drives can be reached, when the last one that had to wait need not any more (a drive that hung, or was
    full), and else after a rest; until then only that one, and what is new.
    """

    def __init__(self, before: Callable[[_Position], _Position]) -> None:
        """Make an empty one; `before` returns the position that only this one and later ones are behind."""
        self._before = before
        self.after: dict[PartitionId, _Position] = {}
        """Behind what the next unit of work begins; empty for a round through everything."""
        self.kept_count = 0
        """How often something had to wait, since the last round through everything began."""
        self._kept_before = 0
        self._last_kept: tuple[PartitionId, _Position] | None = None
        self._tried: dict[PartitionId, _Position] = {}
        self._lives: dict[DriveId, DriveId] = {}
        self._began_s: float | None = None
        self._rest_s = 0.0

    def begin(self, lives: Mapping[DriveId, DriveId]) -> None:
        """Begin a unit of work, with the drives that can be reached."""
        if not self.after:
            self.kept_count = 0
            self._lives = dict(lives)
            self._began_s = monotonic()

    def note(self, partition: PartitionId, position: _Position, *, waits: bool) -> None:
        """Note whether an entry has to wait."""
        if waits:
            self.kept_count += 1
            self._last_kept = partition, position

    def end(self) -> None:
        """End a round: the next one goes through everything, unless `rest` says otherwise."""
        if self._began_s is not None:
            self._rest_s = min(_REST_S_MAX, _REST_PER_ROUND * (monotonic() - self._began_s))
            self._began_s = None
        elif self.kept_count == self._kept_before:
            self._rest_s = 0.0  # the last one that had to wait is done, or gone
        self._tried, self.after = self.after, {}

    def rest(self, seconds: float, lives: Mapping[DriveId, DriveId]) -> None:
        """Note a pause; while there is no reason to try again what waits, go on behind it."""
        self._rest_s -= seconds
        if self._last_kept and self.kept_count and self._rest_s > 0 and lives == self._lives:
            partition, position = self._last_kept
            self.after = {**self._tried, partition: self._before(position)}
            self._kept_before = self.kept_count


class GarbageCollector:
    """Deletes the shards of extents that nothing refers to any more."""

    name = "garbage-collector"

    def __init__(self, catalog: Catalog, data: DataStore, ids: Ids, clock: Clock) -> None:
        self._catalog = catalog
        self._data = data
        self._ids = ids
        self._clock = clock
        self._rounds: _Rounds[int] = _Rounds(lambda sequence: sequence - 1)

    async def work(self) -> WorkerState:
        """Delete one batch, from where the last one ended; at the end of the queue begin again.

        What a drive that cannot be reached still holds stays in the queue and must not keep the rest from going. What was deleted
        while the clock was ahead need not wait until it is that late again.
        """
        rounds = self._rounds
        rounds.begin(self._data.lives())
        entries = await self._catalog.garbage(
            before_ms=ANY_TIME_MS, limit=_BATCH, after=rounds.after
        )
        done: dict[PartitionId, list[int]] = {}
        for partition, entry in entries:
            rounds.after[partition] = max(entry.sequence, rounds.after.get(partition, -1))
            waits = bool(await self._data.remove(entry.extent))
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
            return WorkerState.BUSY
        rounds.end()
        return WorkerState.IDLE

    async def wait_for_work(self) -> None:
        """Look again after a while; later where drives are away, because what waits for them is tried again."""
        pause_s = _AWAY_S if self._rounds.kept_count else _IDLE_S
        await anyio.sleep(pause_s)
        self._rounds.rest(pause_s, self._data.lives())


class TrashPurger:
    """Gives the space of deleted shards back after the retention."""

    name = "trash-purger"

    def __init__(self, drives: Collection[Drive], clock: Clock, *, retention_s: float) -> None:
        self._drives = drives
        self._clock = clock
        self._retention_s = retention_s

    async def work(self) -> WorkerState:
        """Purge every drive once; a drive that is offline keeps its trash."""
        before = Instant(self._clock.now() - int(self._retention_s * MS_PER_SECOND))
        for drive in tuple(self._drives):
            try:
                await drive.purge_trash(before)
            except DriveUnavailable:
                continue
        return WorkerState.IDLE

    async def wait_for_work(self) -> None:
        """Look again after a part of the retention, five minutes at most."""
        await anyio.sleep(max(1.0, min(_PURGE_EVERY_S, self._retention_s / 2)))


class Repairer:
    """Brings blocks back to full strength: those that were written short, and those that readers found damaged."""

    name = "repairer"

    def __init__(self, catalog: Catalog, ids: Ids, clock: Clock) -> None:
        self._catalog = catalog
        self._ids = ids
        self._clock = clock
        self.guard = MoveGuard()
        self._data: RepairableStore | None = None
        self._damaged: dict[tuple[DataId, int, int], Extent] = {}
        self._rounds: _Rounds[RepairPosition] = _Rounds(lambda at: (at[0], at[1], at[2] - 1))
        self._wake = anyio.Event()

    def serve(self, data: RepairableStore) -> None:
        """Take the store to repair; it is built after its reporter."""
        self._data = data

    def report_damage(self, extent: Extent, block: int, shard: int, error: ObjstoreError) -> None:
        """Note a damaged shard; bounded, because every further read of it reports it again."""
        if isinstance(error, DriveUnavailable) or len(self._damaged) >= _DAMAGED_MAX:
            return
        _log.warning(
            "shard_damaged",
            data_id=extent.data_id.hex(),
            block=block,
            shard=shard,
            cause=str(error),
        )
        self._damaged[extent.data_id, extent.part, block] = extent
        self._wake.set()

    async def work(self) -> WorkerState:
        """Repair what readers reported, then one batch of the queue, from where the last one ended.

        An extent that has to wait for a drive must not keep the others waiting. What the next loss would take comes first, and
        at once; from the rest half of the time is left to clients.
        """
        data = self._data
        if data is None:
            return WorkerState.IDLE
        while self._damaged:
            (_, _, block), extent = self._damaged.popitem()
            await data.repair(extent, block)
        rounds = self._rounds
        rounds.begin(data.lives())
        entries = await self._catalog.repairs(limit=_REPAIR_BATCH, after=rounds.after)
        for partition, item in entries:
            rounds.after[partition] = item.position
        for partition, item in sorted(entries, key=lambda entry: survives(entry[1].extent)):
            started_s = monotonic()
            async with self.guard.moving(item.extent):
                is_changed = await self._repair(data, partition, item)
            rounds.note(partition, item.position, waits=not is_changed)
            if survives(item.extent) > 0:
                await anyio.sleep(monotonic() - started_s)
        if len(entries) == _REPAIR_BATCH:
            return WorkerState.BUSY
        rounds.end()
        return WorkerState.IDLE

    async def wait_for_work(self) -> None:
        """Return when damage is reported, or after a while."""
        with anyio.move_on_after(_IDLE_S) as pause:
            await self._wake.wait()
        self._wake = anyio.Event()
        if self._data is not None:
            self._rounds.rest(_IDLE_S if pause.cancelled_caught else 0.0, self._data.lives())

    async def _repair(
        self, data: RepairableStore, partition: PartitionId, item: RepairItem
    ) -> bool:
        """Repair one extent, as far as that can be done yet, and record where its shards are now; False if nothing changed."""
        extent, lives = item.extent, data.lives()
        misplaced: list[Misplaced] = []
        for block in sorted({entry.block for entry in extent.misplaced}):
            try:
                misplaced += await data.repair(extent, block)
            except ObjstoreError as error:
                _log.warning(
                    "repair_waits", data_id=extent.data_id.hex(), block=block, cause=str(error)
                )
                misplaced += [entry for entry in extent.misplaced if entry.block == block]
        if tuple(misplaced) == extent.misplaced:
            return False
        command = MoveShards(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=item.bucket_id,
            key=item.key,
            version_id=item.version_id,
            upload_id=item.upload_id,
            data_id=extent.data_id,
            part=extent.part,
            misplaced=tuple(misplaced),
            placed_by=extent.ring_version,
        )
        try:
            await self._catalog.submit_to(partition, command)
        except OperationAborted:
            return True  # moved meanwhile: the queue has it as it is now
        data.report_replaced(msgspec.structs.replace(extent, misplaced=tuple(misplaced)), lives)
        return True
