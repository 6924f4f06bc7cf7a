"""Rebalancing: migrates existing data to the current ring and redundancy scheme after drives or nodes change.

If the scheme changed, the extent is rewritten like an upload. One command then points its record to the new data and queues the
old data for garbage collection. Readers see either version whole. If only the placement changed, just the affected shards move
(`replication.migration`).

Extents that one more loss would destroy go first, then extents with reduced redundancy, then the rest. The job works 50% of the
time unless an operator sets another throttle. The control store records the last balanced ring, so a start skips the walk.

A walk sees applied writes only. In a cluster the ring changes while writes are in flight, so one that the old ring placed can be
committed behind the walk. After a move the catalog is therefore checked again, at doubling intervals, for as long as such a write
can still be committed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import IntEnum
from time import monotonic
from typing import Final, Protocol

import msgspec
import structlog

from objstore.cluster.control.store import ControlStore
from objstore.cluster.rings import BALANCED_RING, is_balanced
from objstore.jobs.extent_copy import RewritableStore, copy_extent
from objstore.jobs.job import NO_BUCKET, Job, JobState, JobStatus, Pause, Scope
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
from objstore.model.errors import DriveUnavailable, ObjstoreError, StorageFull
from objstore.model.instant import Clock
from objstore.model.names import NodeId, PartitionId
from objstore.model.objects import Extent, Scheme
from objstore.observability.metrics import Gauge
from objstore.replication.migration import ExtentPlacement
from objstore.service.ports import Ids

__all__ = ["MovableCatalog", "Rebalancer"]

_BATCH: Final = 256
_IDLE_S: Final = 5.0
_IDLE_S_MAX: Final = 600.0
_PACE_S: Final = 1.0
_NOTE_EVERY_S: Final = 2.0
_NO_NODE: Final = NodeId("")
replace = msgspec.structs.replace
_log = structlog.get_logger("objstore.mover")


class Urgency(IntEnum):
    """How much an extent wants to be moved."""

    NONE = 0
    TIDY = 1
    """It is as safe as new data."""
    SHORT = 2
    LAST = 3
    """The next loss would take it."""


class MovableCatalog(Protocol):
    """The catalog operations that the rebalancer uses to find extents and update their records."""

    async def readable(
        self, partition: PartitionId, after: ReferencePosition | None, *, limit: int
    ) -> tuple[Sequence[Reference], ReferencePosition | None]:
        """Return references in an order of their own, and where to go on; None at the end."""
        ...

    async def submit_to(self, partition: PartitionId, command: Command) -> CommandResult:
        """Propose a command to one partition."""
        ...


class MovableStore(RewritableStore, Protocol):
    """The operations of `DataStore` that the rebalancer uses to rewrite and migrate extents."""

    async def standing(self, extent: Extent) -> ExtentPlacement: ...

    async def rehome(self, extent: Extent) -> Extent: ...

    async def leave(self, before: Extent, after: Extent) -> None: ...


class Rebalancer(Job):
    """Moves extents until all of them match the current ring and scheme."""

    name = "mover"
    title = "move"
    scope = Scope.COORDINATOR

    def __init__(  # noqa: PLR0913 - what it works with, each named
        self,
        control: ControlStore,
        catalog: MovableCatalog,
        data: MovableStore,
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
        self._recheck_after_s = 0.0
        """Time between the end of the last move and the next check for late writes; 0 for no check."""
        self._moved_at_s = 0.0
        self._control = control
        self._catalog = catalog
        self._data = data
        self._ring_version = ring_version
        self._ids = ids
        self._clock = clock
        self._guard = guard
        self._node = node
        self._in_place = 0
        self.interval_s = _IDLE_S
        self._noted_s = 0.0
        self._asked_s = 0.0
        self._pace = THROTTLE_DEFAULT
        self.moved_bytes = 0
        """Of objects, since the start."""
        self.progress = MoveProgress(ring_version=0)
        """Of the move that is under way, or of the last one."""

    @property
    def is_done(self) -> bool:
        """Whether all data is kept as new data is."""
        return self._in_place == self._ring_version()

    async def work(self) -> JobState:
        """Move everything that is not kept as new data is; nothing where that was done for the present ring."""
        if self.is_done:
            if not await self._has_late_writes():
                return JobState.IDLE
            await self._control.delete(BALANCED_RING)
            self._in_place = 0
        version = self._ring_version()
        if not await is_balanced(self._control, version):
            if self.progress.ring_version != version:
                self.progress = MoveProgress(ring_version=version, partitions=PARTITIONS_COUNT)
            waits, left = 0, Urgency.LAST
            while left is not Urgency.NONE:
                waits, left = await self._move_all(left)
            self.interval_s = min(_IDLE_S_MAX, self.interval_s * 2) if waits else _IDLE_S
            await self._note(is_done=not waits, cause=self.progress.cause if waits else "")
            if waits:
                return JobState.IDLE
            await self._control.put(BALANCED_RING, b"%d" % version)
            self._moved_at_s = self._clock.monotonic_s()
            self._recheck_after_s = min(_IDLE_S, self._late_writes_s)
        self._in_place = version
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        """Wait for the next attempt. A new ring or a drive that returns ends the backoff of a blocked rebalance."""
        before, waited_s = (self._ring_version(), dict(self._data.lives())), 0.0
        while waited_s < self.interval_s:
            await self.pause(min(_IDLE_S, self.interval_s))
            waited_s += _IDLE_S
            if before != (self._ring_version(), self._data.lives()):
                return

    async def _has_late_writes(self) -> bool:
        """If a check is due, look for an extent that an older ring placed and that has to move."""
        elapsed_s = self._clock.monotonic_s() - self._moved_at_s
        if not 0 < self._recheck_after_s <= elapsed_s:
            return False
        for partition in map(PartitionId, range(PARTITIONS_COUNT)):
            position = None
            while True:
                started_s = monotonic()
                found, position = await self._catalog.readable(partition, position, limit=_BATCH)
                for extent in (reference.extent for reference in found):
                    if extent.ring_version < self._in_place and await self._urgency(extent):
                        return True
                await self.throttle(monotonic() - started_s)
                if position is None:
                    break
        self._recheck_after_s = 2 * elapsed_s if elapsed_s < self._late_writes_s else 0.0
        return False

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
        """Move what is as urgent as that, or more; return how many extents have to wait, and how urgent the rest is."""
        left = Urgency.NONE
        await self._note(waiting=0, urgency=urgency.name.lower())
        for number in range(PARTITIONS_COUNT):
            partition, position = PartitionId(number), None
            while True:
                found, position = await self._catalog.readable(partition, position, limit=_BATCH)
                for reference in found:
                    wanted = await self._urgency(reference.extent)
                    if wanted < urgency:
                        left = max(left, wanted)
                    elif wanted is not Urgency.NONE:
                        await self._move(partition, reference)
                if position is None:
                    break
            self.progress = replace(self.progress, partitions_done=number + 1)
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

    async def _note(self, **change: object) -> None:
        """Change what is known of the move, and let others see it."""
        self.progress = replace(self.progress, **change)
        self._noted_s = monotonic()
        await note_progress(self._control, self._node, self.progress)

    async def _urgency(self, extent: Extent) -> Urgency:
        is_at_home, lost = await self._data.standing(extent)
        wanted = self._wanted(extent)
        survives = extent.scheme.m - lost
        if extent.scheme == wanted and is_at_home and not lost:
            return Urgency.NONE
        if survives >= wanted.m:
            return Urgency.TIDY
        return Urgency.SHORT if survives > 0 else Urgency.LAST

    def _wanted(self, extent: Extent) -> Scheme:
        """Return how an extent would be kept if it was uploaded now; its ring is known."""
        return self._data.scheme_of(extent.size, is_reduced=self._data.is_reduced(extent))

    async def _move(self, partition: PartitionId, reference: Reference) -> None:
        """Bring an extent to how new data is kept, as soon as that may be done."""
        while await self._pace_now() == 0:
            if not self.progress.is_stopped:
                await self._note(is_stopped=True)
            await self.pause(_PACE_S)
            self._asked_s = 0.0
        if self.progress.is_stopped:
            await self._note(is_stopped=False)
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
        if monotonic() - self._noted_s > _NOTE_EVERY_S:
            await self._note()
        await self.throttle(monotonic() - started_s, max(1, self._pace))

    async def _pace_now(self) -> int:
        """Return how much of the time may be taken, asked again after a moment: with several nodes that is a question to etcd."""
        if monotonic() - self._asked_s > _PACE_S:
            self._pace = await read_throttle(self._control)
            self._asked_s = monotonic()
        return self._pace

    async def _try(self, partition: PartitionId, reference: Reference) -> bool:
        """Move one extent. Return whether that succeeded."""
        old = reference.extent
        has_scheme = old.scheme == self._wanted(old)
        try:
            if has_scheme:
                is_moved = await self._rehome(partition, reference)
                cause = "" if is_moved else "a destination drive is offline or full"
            else:
                await self._write_anew(partition, reference)
                cause = ""
        except (StorageFull, DriveUnavailable) as error:
            if not has_scheme:  # The other extents would fail too. The runner retries the job.
                await self._note(waiting=self.progress.waiting + 1, cause=str(error))
                raise
            cause = str(error)
        except ObjstoreError as error:
            cause = str(error)
            _log.warning("data_waits", data_id=old.data_id.hex(), cause=cause)
        if cause:
            self.progress = replace(self.progress, cause=cause)
        return not cause

    async def _write_anew(self, partition: PartitionId, reference: Reference) -> None:
        """Write an extent again, and let its record refer to that."""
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

    async def _rehome(self, partition: PartitionId, reference: Reference) -> bool:
        """Move the shards of an extent that are not at home, and record that; tell whether all found their way."""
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
