"""Rebalancing: migrates existing data to the current ring and redundancy scheme after drives or nodes change.

If the scheme changed, the extent is rewritten like an upload. One command then points its record to the new data and queues the
old data for garbage collection. Readers see either version whole. If only the placement changed, just the affected shards move
(`replication.migration`).

Extents that one more loss would destroy go first, then extents with reduced redundancy, then the rest. The job works 50% of the
time unless an operator sets another throttle. The control store records the last balanced ring, so a start skips the walk.

A walk sees applied writes only. In a cluster the ring changes while writes are in flight, so one that the old ring placed can be
committed behind the walk. After a move the catalog is therefore checked again, at doubling intervals, for as long as such a write
can still be committed. The control store records the start of that period, so a new coordinator continues the checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from enum import IntEnum
from time import monotonic
from typing import Final, Protocol

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.rings import BALANCED_RING, is_balanced
from objstore.jobs.extent_copy import copy_extent
from objstore.jobs.job import NO_BUCKET, Job, JobState, JobStatus, Pause, Scope
from objstore.jobs.partition_walk import PartitionWalk
from objstore.jobs.rebalance_progress import (
    THROTTLE_DEFAULT,
    MoveProgress,
    note_progress,
    read_progress,
    read_throttle,
)
from objstore.jobs.repair import MoveGuard
from objstore.metadata.partitioning import PARTITIONS_COUNT
from objstore.metadata.sqlite.reference_walk import Reference, ReferencePosition
from objstore.metadata.state_machine.commands import (
    Command,
    CommandResult,
    MoveShards,
    ReplaceExtent,
)
from objstore.model.errors import (
    CorruptRecord,
    DriveUnavailable,
    ObjstoreError,
    StorageFull,
    UnknownFormat,
)
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import NodeId, PartitionId
from objstore.model.objects import Extent, Scheme
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Gauge
from objstore.replication.store import DataStore
from objstore.service.ports import Ids

__all__ = ["MovableCatalog", "Rebalancer"]

_LATE_WRITES: Final = "jobs/late-writes"
_IDLE_S: Final = 5.0
_IDLE_S_MAX: Final = 600.0
_THROTTLE_POLL_S: Final = 1.0
_REPORT_EVERY_S: Final = 2.0
_NO_NODE: Final = NodeId("")
replace = msgspec.structs.replace
_log = structlog.get_logger("objstore.mover")


class Urgency(IntEnum):
    """The priority of moving an extent."""

    NONE = 0
    TIDY = 1
    """It has full redundancy, but another scheme or placement than new data."""
    SHORT = 2
    """It has less redundancy than new data."""
    LAST = 3
    """One more loss would destroy it."""


class LateWriteWindow(msgspec.Struct, frozen=True, array_like=True):
    """The period after a rebalance in which writes placed by an older ring can still be committed."""

    ring_version: int
    start: Instant
    is_closed: bool = False
    """A check that began after the period found no late write."""


_WINDOW_CODEC: Final = RecordCodec(LateWriteWindow, version=1)


class MovableCatalog(Protocol):
    """The catalog operations that the rebalancer uses to find extents and update their records."""

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Return a slice of references and the next position, which is None at the end."""
        ...

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult: ...


class Rebalancer(Job):
    """Moves extents until all of them match the current ring and scheme."""

    name = "mover"
    title = "move"
    scope = Scope.COORDINATOR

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
        pause: Pause | None = None,
    ) -> None:
        """`late_writes_s` is how long after a ring change a write placed by the old ring can still be committed."""
        super().__init__(pause)
        self._late_writes_s = late_writes_s
        self._checked_at = Instant(0)
        """The start of this node's last complete check for late writes."""
        self._control = control
        self._catalog = catalog
        self._data = data
        self._ring_version = ring_version
        self._ids = ids
        self._clock = clock
        self._guard = guard
        self._node = node
        self._balanced_version = 0
        self.interval_s = _IDLE_S
        self._reported_s = 0.0
        self._throttle_read_s = 0.0
        self._duty_percent = THROTTLE_DEFAULT
        self.moved_bytes = 0
        """Object bytes moved since the start."""
        self.progress = MoveProgress(ring_version=0)
        """The progress of the current or last rebalance."""

    @property
    def is_done(self) -> bool:
        """Whether all data matches the current ring and scheme."""
        return self._balanced_version == self._ring_version()

    async def work(self) -> JobState:
        """Move all data that does not match the current ring and scheme, unless the ring is recorded as balanced."""
        version = self._ring_version()
        if await is_balanced(self._control, version):
            self._balanced_version = version
            if not await self._has_late_writes(version):
                return JobState.IDLE
            await self._control.delete(BALANCED_RING)
        self._balanced_version = 0
        if self.progress.ring_version != version:
            self.progress = MoveProgress(ring_version=version, partitions=PARTITIONS_COUNT)
        waits, left = 0, Urgency.LAST
        while left is not Urgency.NONE:
            waits, left = await self._move_all(left)
        self.interval_s = min(_IDLE_S_MAX, self.interval_s * 2) if waits else _IDLE_S
        await self._report(is_done=not waits, cause=self.progress.cause if waits else "")
        if not waits:
            if self._late_writes_s:
                await self._save_window(LateWriteWindow(version, self._clock.now()))
            await self._control.put(BALANCED_RING, b"%d" % version)
            self._balanced_version = version
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait for the next attempt. A new ring or a drive that returns ends the backoff of a blocked rebalance."""
        before, waited_s = (self._ring_version(), dict(self._data.lives())), 0.0
        while waited_s < self.interval_s:
            await self.pause(min(_IDLE_S, self.interval_s))
            waited_s += _IDLE_S
            if before != (self._ring_version(), self._data.lives()):
                return

    async def _has_late_writes(self, version: int) -> bool:
        """If a check is due, look for an extent that an older ring placed and that has to move."""
        if not self._late_writes_s or version <= 1:
            return False
        now = self._clock.now()
        window = await self._load_window(version, now)
        age_s = (now - window.start) / MS_PER_SECOND
        checked_age_s = (self._checked_at - window.start) / MS_PER_SECOND
        if window.is_closed or age_s < min(max(_IDLE_S, 2 * checked_age_s), self._late_writes_s):
            return False
        walk = PartitionWalk.start(PARTITIONS_COUNT)
        async for _, _, references in walk.slices(self._catalog.readable, self.throttle):
            for extent in (reference.extent for reference in references):
                if extent.ring_version < version and await self._urgency(extent):
                    return True
        self._checked_at = now
        if age_s >= self._late_writes_s:
            await self._save_window(replace(window, is_closed=True))
        return False

    async def _load_window(self, version: int, now: Instant) -> LateWriteWindow:
        """Return the window of a balanced ring. It starts now if an older release did the move, or the clock went back."""
        if (item := await self._control.get(_LATE_WRITES)) is not None:
            with suppress(CorruptRecord, UnknownFormat):
                window = _WINDOW_CODEC.decode(item.value)
                if window.ring_version == version and (window.is_closed or window.start <= now):
                    return window
        window, self._checked_at = LateWriteWindow(version, now), Instant(0)
        await self._save_window(window)
        return window

    async def _save_window(self, window: LateWriteWindow) -> None:
        await self._control.put(_LATE_WRITES, _WINDOW_CODEC.encode(window))

    async def status(self) -> JobStatus:
        version = self._ring_version()
        if await is_balanced(self._control, version):
            return JobStatus(left=0)
        move = await read_progress(self._control)
        if move is None or move.ring_version != version:
            return JobStatus(is_running=True)
        left = move.partitions - move.partitions_done
        return JobStatus(is_running=True, left=left or None, done=move.partitions_done)

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_data_moved_bytes",
            "Object bytes that the rebalancer moved since the start.",
            lambda: self.moved_bytes,
        )

    async def _move_all(self, urgency: Urgency) -> tuple[int, Urgency]:
        """Move the extents of at least this urgency. Return how many failed, and the highest urgency of the rest."""
        left = Urgency.NONE
        await self._report(waiting=0, urgency=urgency.name.lower())
        walk = PartitionWalk.start(PARTITIONS_COUNT)
        async for partition, _, references in walk.slices(self._catalog.readable, self._yield_time):
            self.progress = replace(self.progress, partitions_done=partition)
            for reference in references:
                found = await self._urgency(reference.extent)
                if found < urgency:
                    left = max(left, found)
                elif found is not Urgency.NONE:
                    await self._move(partition, reference)
        self.progress = replace(self.progress, partitions_done=PARTITIONS_COUNT)
        done = self.progress
        if done.moved or done.waiting:
            _log.info(
                "data_moved",
                extents=done.moved,
                bytes=done.moved_bytes,
                waiting=done.waiting,
                urgency=done.urgency,
            )
        return done.waiting, left

    async def _report(self, **change: object) -> None:
        """Update the progress and publish it in the control store."""
        self.progress = replace(self.progress, **change)
        self._reported_s = monotonic()
        await note_progress(self._control, self._node, self.progress)

    async def _urgency(self, extent: Extent) -> Urgency:
        is_at_home, lost = await self._data.standing(extent)
        target = self._target_scheme(extent)
        survives = extent.scheme.m - lost
        if extent.scheme == target and is_at_home and not lost:
            return Urgency.NONE
        if survives >= target.m:
            return Urgency.TIDY
        return Urgency.SHORT if survives > 0 else Urgency.LAST

    def _target_scheme(self, extent: Extent) -> Scheme:
        """Return the scheme that the extent would get if it were uploaded now. Its ring must be loaded."""
        return self._data.scheme_of(extent.size, is_reduced=self._data.is_reduced(extent))

    async def _move(self, partition: PartitionId, reference: Reference) -> None:
        """Move one extent and count the result. Wait first while the rebalance is paused."""
        while await self._current_throttle() == 0:
            if not self.progress.is_stopped:
                await self._report(is_stopped=True)
            await self.pause(_THROTTLE_POLL_S)
            self._throttle_read_s = 0.0
        if self.progress.is_stopped:
            await self._report(is_stopped=False)
        started_s, size = monotonic(), reference.extent.size
        is_done = await self._try(partition, reference)
        done = self.progress
        self.moved_bytes += size * is_done
        self.progress = replace(
            done,
            moved=done.moved + is_done,
            moved_bytes=done.moved_bytes + size * is_done,
            waiting=done.waiting + (not is_done),
        )
        if monotonic() - self._reported_s > _REPORT_EVERY_S:
            await self._report()
        await self._yield_time(monotonic() - started_s)

    async def _yield_time(self, busy_s: float) -> None:
        await self.throttle(busy_s, max(1, self._duty_percent))

    async def _current_throttle(self) -> int:
        """Return the duty cycle in percent. It is read from the control store at most once a second."""
        if monotonic() - self._throttle_read_s > _THROTTLE_POLL_S:
            self._duty_percent = await read_throttle(self._control)
            self._throttle_read_s = monotonic()
        return self._duty_percent

    async def _try(self, partition: PartitionId, reference: Reference) -> bool:
        """Move one extent. Return whether that succeeded."""
        old = reference.extent
        has_scheme = old.scheme == self._target_scheme(old)
        try:
            if has_scheme:
                is_moved = await self._migrate(partition, reference)
                cause = "" if is_moved else "a destination drive is offline or full"
            else:
                await self._rewrite(partition, reference)
                cause = ""
        except (StorageFull, DriveUnavailable) as error:
            if not has_scheme:  # The other extents would fail too. The runner retries the job.
                await self._report(waiting=self.progress.waiting + 1, cause=str(error))
                raise
            cause = str(error)
        except ObjstoreError as error:
            cause = str(error)
            _log.warning("data_waits", data_id=old.data_id.hex(), cause=cause)
        if cause:
            self.progress = replace(self.progress, cause=cause)
        return not cause

    async def _rewrite(self, partition: PartitionId, reference: Reference) -> None:
        """Copy an extent with the current scheme, and point its record to the copy."""
        old, lives = reference.extent, self._data.lives()
        data_id = self._ids.data(self._clock.now())
        extent = await copy_extent(self._data, old, data_id, is_reduced=self._data.is_reduced(old))
        command = ReplaceExtent(
            op_id=self._ids.op(),
            at=self._clock.now(),
            bucket_id=reference.bucket_id or NO_BUCKET,
            key=reference.key,
            version_id=reference.version_id,
            upload_id=reference.upload_id,
            data_id=old.data_id,
            part=old.part,
            extent=extent,
        )
        await self._catalog.submit_to(partition, command)
        self._data.report_replaced(extent, lives)

    async def _migrate(self, partition: PartitionId, reference: Reference) -> bool:
        """Move the misplaced shards of an extent and record that. Return whether all reached their primary drives."""
        old, lives = reference.extent, self._data.lives()
        async with self._guard.moving(old):
            extent = await self._data.rehome(old)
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
        return not extent.misplaced
