"""Rebalancing: migrates existing data to the current ring and redundancy scheme after drives or nodes change.

If the scheme changed, the extent is rewritten like an upload. One command then points its record to the new data and queues the
old data for garbage collection. Readers see either version whole. If only the placement changed, just the affected shards move
(`replication.shard_migration`). A rewrite needs room on most drives. If the old drives are full, the extent is first migrated in
its old scheme, which needs room only on the new ones.

Moves leave a margin for uploads on each drive (`replication.upload_margin`). While a round could reach it, the coordinator runs
the round itself, so that one process admits all steps. A drive that is down to its margin gives up its trash, which holds the
old copies of moved data.

Extents that one more loss would destroy go first, then extents with reduced redundancy, then the rest (`engine`). The control
store records the last balanced ring, so a start skips the walk. An unrecoverable extent is reported, and blocks the rebalance
until it is deleted.

A walk sees applied writes only. In a cluster the ring changes while writes are in flight, so one that the old ring placed can be
committed behind the walk. After a move the catalog is therefore checked again, at doubling intervals, for as long as such a write
can still be committed. The control store records that period and the position of a long check, so a new coordinator continues it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from time import monotonic
from typing import Final, Protocol

import msgspec
import structlog

from objstore.cluster.control.keys import LATE_WRITES_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.drive_capacities import read_drive_counts
from objstore.cluster.stored_rings import BALANCED_RING, is_balanced
from objstore.jobs.heal_progress import cost_of
from objstore.jobs.healing.batch import BATCH_TIMEOUT_S, Batch, Failure, Outcomes, Task, Verdict
from objstore.jobs.healing.checkpoint import Goal, HealCheckpoint, Urgency
from objstore.jobs.healing.engine import HealingJob, HealingNodes, LossReport
from objstore.jobs.healing.partition_walk import PartitionWalk, WalkReader
from objstore.jobs.healing.rebalance_progress import (
    MoveProgress,
    note_progress,
    obstacle,
    read_progress,
    read_throttle,
    space_advice,
)
from objstore.jobs.healing.reference_lookup import look_up
from objstore.jobs.healing.repair import MoveGuard
from objstore.jobs.healing.rewrite import Rewriter
from objstore.jobs.healing.sorted_extents import Entry
from objstore.jobs.job import NO_BUCKET, JobState, JobStatus, Pause
from objstore.metadata.catalog import Catalog
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.reference_scan import ScannedCatalog
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.metadata.state_machine.commands import Command, CommandResult, MoveShards
from objstore.model.errors import (
    CorruptRecord,
    DriveUnavailable,
    ObjstoreError,
    StorageFull,
    UnknownFormat,
    UnreadableData,
)
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import DriveId, NodeId, PartitionId
from objstore.model.objects import Extent, Scheme
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Gauge
from objstore.replication.locations import located
from objstore.replication.parallel import in_parallel
from objstore.replication.shard_migration import as_placed_by
from objstore.replication.store import DataStore
from objstore.replication.upload_margin import MarginReached, UploadMargin
from objstore.rpc.method import SizedMethod
from objstore.service.ports import Ids

__all__ = ["MovableCatalog", "NodeCatalog", "Rebalancer", "Urgency"]

_IDLE_S: Final = 5.0
_IDLE_S_MAX: Final = 600.0
_LOST_RETRY_S_MAX: Final = 30.0
"""An operator who has deleted the unrecoverable objects is waiting for the next attempt."""
_POLL_S: Final = 1.0
_SAVE_EVERY_S: Final = 2.0
_LOOKUPS_AT_ONCE: Final = 8
_TRASH_MS: Final = 5000
"""How long a drive that is down to its margin keeps deleted shards, for downloads that are in flight."""
_STALLED_S: Final = 12.0
"""A shortage is reported when nothing has moved for this long. Until then, the old copies of the last moves may end it."""
_NO_SPACE: Final = "a destination drive is offline or short of free space"
_ON_LEAVING_DRIVES: Final = (
    "their shards are only on drained, removed or retired drives that are offline. "
    "If those drives are lost, delete the objects that `objstore-node cluster check` lists"
)
_NO_NODE: Final = NodeId("")
replace = msgspec.structs.replace
_log = structlog.get_logger("objstore.mover")


class LateWriteWindow(msgspec.Struct, frozen=True, array_like=True):
    """The period after a rebalance in which writes placed by an older ring can still be committed."""

    ring_version: int
    start: Instant
    is_closed: bool = False
    """A check that began after the period found no late write."""
    walk: PartitionWalk | None = None
    """The position of a check that is in progress."""
    walk_started: Instant = Instant(0)


_WINDOW_CODEC: Final = RecordCodec(LateWriteWindow, version=1)


class MovableCatalog(ScannedCatalog, Protocol):
    """The catalog operations that the rebalancer uses to find extents and update their records."""

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult: ...


class NodeCatalog(Catalog, MovableCatalog, Protocol):
    """The catalog of a main process. Jobs can walk it."""


class Rebalancer(HealingJob):
    """Moves extents until all of them match the current ring and scheme."""

    name = "mover"
    title = "move"
    method = SizedMethod[Batch, Outcomes]("jobs.move", BATCH_TIMEOUT_S)

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        control: ControlStore,
        catalog: MovableCatalog,
        data: DataStore,
        ring_version: Callable[[], int],
        ids: Ids,
        clock: Clock,
        *,
        guard: MoveGuard,
        node: NodeId = _NO_NODE,
        late_writes_s: float = 0.0,
        is_standalone: bool = False,
        on_loss: LossReport | None = None,
        nodes: HealingNodes | None = None,
        pause: Pause | None = None,
        directory_of: Callable[[DriveId], str] = lambda slot: slot,
        failed_drives: Callable[[], Sequence[str]] = lambda: (),
    ) -> None:
        """`late_writes_s` is how long after a ring change a write placed by the old ring can still be committed.

        On a standalone server, such writes matter only if a drive is draining. `failed_drives` names the offline drives
        of the current ring.
        """
        super().__init__(control, catalog, nodes, pause)
        self._late_writes_s = late_writes_s
        self._is_standalone = is_standalone
        self._checked_at = Instant(0)
        """The start of this node's last complete check for late writes."""
        self._catalog = catalog
        self._data = data
        self._ring_version = ring_version
        self._ids = ids
        self._clock = clock
        self._guard = guard
        self._on_loss = on_loss
        self._node = node
        self._directory_of = directory_of
        self._failed_drives = failed_drives
        self._margin = UploadMargin(data)
        self._rewriter = Rewriter(catalog, data, ids, clock)
        self._moved_s = -_STALLED_S
        self._is_tight = False
        """The current round could reach the margin of a drive."""
        self._balanced_version = 0
        self.interval_s = _IDLE_S
        self._is_paused = False
        self.moved_bytes = 0
        """Object bytes moved since the start."""
        self.progress = MoveProgress(ring_version=0)
        """The progress of the current or last rebalance."""

    @property
    def is_done(self) -> bool:
        """Whether all data matches the current ring and scheme."""
        return self._balanced_version == self._ring_version()

    @property
    def _expects_late_writes(self) -> bool:
        return bool(
            self._late_writes_s and (self._data.locations.leaving or not self._is_standalone)
        )

    async def work(self) -> JobState:
        """Move all data that does not match the current ring and scheme, unless the ring is recorded as balanced."""
        version = self._ring_version()
        self._margin.shortages.clear()
        if await is_balanced(self._control, version):
            self._balanced_version, self.saved_progress = version, None
            if not await self._has_late_writes(version):
                return JobState.IDLE
            await self._control.delete(BALANCED_RING)
        self._balanced_version = 0
        moved_before = self.moved_bytes
        state = await self._move_all(Goal(ring_version=version))
        waits = not state.is_complete
        # On full drives, each pass frees the space for the next one.
        is_blocked = waits and self.moved_bytes == moved_before
        limit_s = _LOST_RETRY_S_MAX if state.has_only_lost else _IDLE_S_MAX
        self.interval_s = min(limit_s, self.interval_s * 2) if is_blocked else _IDLE_S
        if not waits:
            if self._expects_late_writes:
                await self._save_window(LateWriteWindow(version, self._clock.now()))
            await self._control.put(BALANCED_RING, b"%d" % version)
            self._balanced_version = version
        return JobState.IDLE if self._ring_version() == version else JobState.BUSY

    async def wait_for_work(self) -> None:
        """Wait for the next attempt. A new ring, a drive that returns or free space ends the backoff of a blocked rebalance."""
        before, waited_s = (self._ring_version(), dict(self._data.lives())), 0.0
        while waited_s < self.interval_s:
            await self.pause(min(_POLL_S, self.interval_s))
            waited_s += _POLL_S
            if before != (self._ring_version(), self._data.lives()) or await self._find_space():
                return

    async def _find_space(self) -> bool:
        """Purge the trash of the drives that refused a step. Return whether one of them could take its step now."""
        shortages = dict(self._margin.shortages)
        for drive in filter(None, map(self._data.drives.get, shortages)):
            with suppress(ObjstoreError):
                await drive.purge_trash(Instant(self._clock.now() - _TRASH_MS))
        found = await self._margin.measure(shortages)
        return any(space >= shortages[slot][0] for slot, (space, _) in found.items())

    async def _has_late_writes(self, version: int) -> bool:
        """If a check is due, look for an extent that an older ring placed and that has to move."""
        if not self._expects_late_writes or version <= 1:
            return False
        now = self._clock.now()
        window = await self._load_window(version, now)
        age_s = (now - window.start) / MS_PER_SECOND
        checked_age_s = (self._checked_at - window.start) / MS_PER_SECOND
        is_due = age_s >= min(max(_IDLE_S, 2 * checked_age_s), self._late_writes_s)
        if window.is_closed or not (is_due or window.walk):
            return False
        walk = window.walk or PartitionWalk.start()
        started = window.walk_started if window.walk else now
        return await self._check(window, walk, started)

    async def _check(self, window: LateWriteWindow, walk: PartitionWalk, started: Instant) -> bool:
        """Continue a check until it finds a late write or ends. A new ring ends it too."""
        version, saved_s = window.ring_version, monotonic()
        reader = WalkReader(self._catalog, walk)
        while walk.pending and self._ring_version() == version:
            started_s = monotonic()
            if started_s - saved_s >= _SAVE_EVERY_S:
                window, saved_s = replace(window, walk=walk, walk_started=started), started_s
                with suppress(ObjstoreError):  # The check continues while etcd is down.
                    await self._save_window(window)
            references = await reader.read()
            if reader.error is not None:
                raise reader.error
            for extent in (reference.extent for _, reference in references):
                if extent.ring_version < version and await self._urgency(extent):
                    return True
            is_idle = not references and len(reader.walk.pending) < len(walk.pending)
            walk.follow(reader)
            if not is_idle:
                await self.throttle(monotonic() - started_s)
        if not walk.pending:
            self._checked_at = started
            is_closed = (started - window.start) / MS_PER_SECOND >= self._late_writes_s
            if is_closed or window.walk:
                await self._save_window(LateWriteWindow(version, window.start, is_closed))
        return False

    async def _load_window(self, version: int, now: Instant) -> LateWriteWindow:
        """Return the window of a balanced ring. It starts now if an older release did the move, or the clock went back."""
        if (item := await self._control.get(LATE_WRITES_KEY)) is not None:
            with suppress(CorruptRecord, UnknownFormat):
                window = _WINDOW_CODEC.decode(item.value)
                if window.ring_version == version and (window.is_closed or window.start <= now):
                    return window
        window, self._checked_at = LateWriteWindow(version, now), Instant(0)
        await self._save_window(window)
        return window

    async def _save_window(self, window: LateWriteWindow) -> None:
        await self._control.put(LATE_WRITES_KEY, _WINDOW_CODEC.encode(window))

    async def status(self) -> JobStatus:
        version = self._ring_version()
        if await is_balanced(self._control, version):
            return JobStatus(left=0)
        status = await self._running_status(Goal(ring_version=version))
        throttle = await read_throttle(self._control)
        error = obstacle(await read_progress(self._control), version, throttle)
        status = replace(status, is_paused=not throttle)
        part = replace(status, error=error)
        return replace(status, parts={f"rebalance or drain to ring {version}": part})

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_data_moved_bytes",
            "Object bytes that the rebalancer moved since the start.",
            lambda: self.moved_bytes,
        )

    async def _move_all(self, goal: Goal) -> HealCheckpoint:
        """Continue or start the run for a ring, and return its final state."""
        earlier = await read_progress(self._control)
        if earlier is None or earlier.ring_version != goal.ring_version:
            earlier = MoveProgress(ring_version=goal.ring_version, partitions=PARTITIONS_COUNT)
        self.progress = replace(earlier, superseded="")
        for slot, space in earlier.most_free_bytes.items():
            self._margin.note_space(slot, goal.ring_version, space)
        if (state := await self._load(goal)) is not None:
            await self._run(state)
        # A restored catalog can be older than the checkpoint, so a resumed run is confirmed by a new one. A run that
        # counted nothing is such a confirmation. Repeating it could go on forever, because a long walk is often interrupted.
        if state is None or (state.is_complete and state.total[0]):
            state = HealCheckpoint(goal)
            await self._save(state)
            await self._run(state)
        if state.is_complete:
            await self._end()
            await self._report(state)
        done = self.progress
        if done.missing_bytes.keys() - earlier.missing_bytes.keys():
            _log.warning("rebalance_lacks_space", advice=space_advice(done))
        if done.moved or done.waiting:
            _log.info(
                "data_moved",
                extents=done.moved,
                bytes=done.moved_bytes,
                waiting=done.waiting,
                urgency=done.urgency,
            )
        return state

    async def _save(self, state: HealCheckpoint) -> None:
        with suppress(ObjstoreError):
            await self._report(state)
        await super()._save(state)

    async def _report(self, state: HealCheckpoint) -> None:
        """Publish the progress in the record that `cluster plan` and older releases read."""
        is_done, progress, version = state.is_complete, state.progress(), state.goal.ring_version
        # `cluster status` takes this share of the data as safe while the urgency is `last`.
        percent = 100 if is_done else 0 if state.has_missed_urgent else progress.percent
        is_stalled = not is_done and monotonic() - self._moved_s >= _STALLED_S
        shortages = self._margin.shortages if is_stalled else {}
        waiting = 0 if is_done else state.waiting
        if waiting > state.waiting_lost and not progress.is_counting:
            # A round that an offline drive has blocked is repeated, and counts its extents again.
            waiting = min(waiting, max(progress.extents_left, state.waiting_lost + 1))
        self.progress = replace(
            self.progress,
            partitions_done=PARTITIONS_COUNT * percent // 100,
            urgency=state.urgency.name.lower(),
            waiting=waiting,
            lost=0 if is_done else state.waiting_lost,
            has_only_lost=state.has_only_lost and not is_done,
            cause="" if is_done else self._with_failed_drives(state.cause),
            is_stopped=self._is_paused,
            is_done=is_done,
            missing_bytes={self._directory_of(slot): one[1] for slot, one in shortages.items()},
            most_free_bytes={s: most for s, (v, most) in self._margin.most.items() if v == version},
            progress=None if is_done else progress,
        )
        await note_progress(self._control, self._node, self.progress)

    def _with_failed_drives(self, cause: str) -> str:
        names = ", ".join(self._failed_drives())
        return f"{cause} (offline: {names})" if cause and names else cause

    async def _goal(self) -> Goal:
        return Goal(ring_version=self._ring_version())

    async def _accept(self, goal: Goal) -> None:
        await self._data.locations.catch_up(goal.ring_version)

    async def _assess(self, _goal: Goal, extent: Extent) -> Urgency:
        return await self._urgency(extent)

    async def _spread(self, goal: Goal, taken: list[Entry]) -> Outcomes:
        if await self._find_space():
            self._margin.shortages.clear()
        with suppress(ObjstoreError):
            self._margin.sharing = await read_drive_counts(self._control)
        size = cost_of(len(taken), sum(found.reference.extent.size for found in taken))
        self._is_tight = not await self._margin.is_ample(size)
        current = await in_parallel(taken, self._refresh, _LOOKUPS_AT_ONCE)
        due = [one for one in current if isinstance(one, Entry)]
        outcomes = iter(await super()._spread(goal, due) if due else ())
        return [next(outcomes) if isinstance(one, Entry) else one for one in current]

    async def _refresh(self, found: Entry) -> Entry | Failure | None:
        """Return the entry with its current record, or the outcome if there is nothing to move.

        A plan can be days old, and a move would overwrite the locations that a repair has recorded since.
        """
        old = found.reference
        try:
            new = await look_up(
                self._catalog, found.partition, old, is_quick=not old.extent.misplaced
            )
        except ObjstoreError as error:
            return Failure(str(error))
        return None if new is None else found._replace(reference=new)

    def _sources(self, _goal: Goal, extent: Extent) -> Sequence[DriveId]:
        """Return the online drives that give up a shard of the first block, or else all that hold one."""
        if self._is_tight:
            return ()
        locations, online = self._data.locations, self._data.lives()
        moved = replace(extent, ring_version=locations.version, misplaced=())
        places = zip(located(locations, extent, 0), located(locations, moved, 0), strict=True)
        holders = {place: home for place, home in places if place in online and place}
        return [place for place, home in holders.items() if place != home] or list(holders)

    async def _urgency(self, extent: Extent) -> Urgency:
        is_at_home, lost = await self._data.standing(extent)
        target = self._target_scheme(extent)
        survives = extent.scheme.m - lost
        if extent.scheme == target and is_at_home and not lost:
            return Urgency.NONE
        # A code with several shards on a node has more parity shards than copies, but survives no more nodes.
        if survives >= (
            min(target.m, 2) if self._data.locations.schemes.has_goal and not lost else target.m
        ):
            return Urgency.TIDY
        return Urgency.SHORT if survives > 0 else Urgency.LAST

    def _target_scheme(self, extent: Extent) -> Scheme:
        """Return the scheme that the extent would get if it were uploaded now. Its ring must be loaded.

        A marked extent may keep its fallback scheme, because the repair job converts it as soon as enough nodes are online.
        """
        schemes = self._data.schemes_to_try(extent.size, is_reduced=self._data.is_reduced(extent))
        return extent.scheme if extent.marks and extent.scheme in schemes else schemes[0]

    async def _before_round(self, state: HealCheckpoint) -> None:
        """Wait while the rebalance is paused."""
        while await read_throttle(self._control) == 0 and await self._goal() == state.goal:
            if not self._is_paused:
                self._is_paused, state.eta_s = True, None
                await self._save(state)
            await self.pause(_POLL_S)
            self._metered_s = monotonic()
        if self._is_paused:
            self._is_paused = False
            await self._save(state)

    async def _settle(
        self, state: HealCheckpoint, found: Entry, failure: Failure | None
    ) -> Failure | None:
        if failure is not None and failure.verdict is Verdict.LOST:
            return await self._confirm_loss(state, found, failure)
        if failure is None:
            size, done = found.reference.extent.size, self.progress
            self.moved_bytes, self._moved_s = self.moved_bytes + size, monotonic()
            self.progress = replace(done, moved=done.moved + 1, moved_bytes=done.moved_bytes + size)
        return failure

    async def _lose(self, _state: HealCheckpoint, found: Entry, failure: Failure) -> Failure:
        lost = found.reference
        if self._on_loss and not await self._on_loss(found.partition, lost, failure.cause):
            name = f"version {lost.version_id} of {lost.key.decode(errors='replace')!r}"
            self.progress = replace(self.progress, superseded=name)
        return failure

    async def _heal(self, _goal: Goal, task: Task) -> Failure | None:
        return await self._try(*task)

    async def _try(self, partition: PartitionId, reference: Reference) -> Failure | None:
        old, has_scheme = reference.extent, True
        try:
            await self._data.locations.catch_up(old.ring_version)
            has_scheme = old.scheme == self._target_scheme(old)
            if not has_scheme:
                return await self._rewrite_or_make_room(partition, reference)
            if not await self._migrate(partition, reference):
                return Failure(_NO_SPACE)
        except MarginReached:
            return Failure(_NO_SPACE)
        except (StorageFull, DriveUnavailable) as error:
            if (await self._data.standing(old)).lost > old.scheme.m:
                return Failure(_ON_LEAVING_DRIVES)  # The other extents can still move.
            return Failure(str(error), Verdict.WAITS if has_scheme else Verdict.BLOCKS_ALL)
        except ObjstoreError as error:
            _log.warning("data_waits", data_id=old.data_id.hex(), cause=str(error))
            is_lost = isinstance(error, UnreadableData)
            return Failure(str(error), Verdict.LOST if is_lost else Verdict.WAITS)
        return None

    async def _rewrite_or_make_room(
        self, partition: PartitionId, reference: Reference
    ) -> Failure | None:
        try:
            await self._rewriter.rewrite(
                partition, reference, self._margin if self._is_tight else None
            )
        except (StorageFull, MarginReached) as error:
            if not self._migration_makes_room(reference.extent):
                raise
            await self._migrate(partition, reference)
            return Failure(str(error) or _NO_SPACE)
        return None

    def _migration_makes_room(self, extent: Extent) -> bool:
        """Return whether to migrate an extent that cannot be rewritten yet. That is no use if every drive needs a full copy."""
        locations = self._data.locations
        if extent.scheme == Scheme(1, 1) and not self._data.is_reduced(extent):
            # In a wider ring, two copies mean reduced redundancy: for a small body, and for any body in an older release.
            is_standalone = self._is_standalone or not self._late_writes_s
            if not is_standalone or extent.size <= self._data.copied_bytes_max:
                return False
        elif extent.scheme.m == 1 and not self._data.is_reduced(extent):
            return False  # Under another ring, this scheme would count as reduced redundancy too.
        if locations.schemes.has_goal and extent.scheme.k > 1:
            return False  # The table of one code does not spread the shards of another one safely.
        return locations.schemes.large.k > 1

    async def _migrate(self, partition: PartitionId, reference: Reference) -> bool:
        """Move the misplaced shards of an extent and record that. Return whether all reached their primary drives."""
        old, lives = reference.extent, self._data.lives()
        store = self._margin if self._is_tight else self._data
        async with self._guard.moving(old):
            extent = await store.rehome(old)
            is_refused = self._margin.shortages and extent.misplaced_shards
            if is_refused and extent == as_placed_by(old, self._data.locations):
                return False  # Recording that would only fill the repair queue.
            command = MoveShards(
                op_id=self._ids.op(),
                at=self._clock.now(),
                bucket_id=reference.bucket_id or NO_BUCKET,
                key=reference.key,
                version_id=reference.version_id,
                upload_id=reference.upload_id,
                data_id=old.data_id,
                part=old.part,
                misplaced=extent.misplaced,
                placed_by=old.ring_version,
                ring_version=extent.ring_version,
            )
            await self._catalog.submit_to(partition, command)
        self._data.report_replaced(extent, lives)
        await self._data.leave(old, extent)
        if extent != old:
            self._moved_s = monotonic()
        return not extent.misplaced_shards
