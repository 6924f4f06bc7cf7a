"""The checkpoint of a rebuild or a rebalance: its passes, its position and its remaining work.

A run starts with a pass that only counts. Each further pass heals the extents of the highest urgency that the previous pass left
over, and all that are more urgent. A pass whose extents are all in one plan goes on with the lower urgencies instead. A run is
complete after a pass that left nothing over and had no failure.
"""

from __future__ import annotations

from contextlib import suppress
from enum import IntEnum
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.jobs.heal_progress import HealProgress, cost_of
from objstore.jobs.healing.partition_walk import PartitionWalk, WalkReader
from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.names import DriveId, PartitionId
from objstore.model.versioned import RecordCodec

__all__ = ["Goal", "HealCheckpoint", "Urgency", "load_checkpoint", "save_checkpoint"]


class Urgency(IntEnum):
    """The priority of healing an extent."""

    NONE = 0
    TIDY = 1
    """It is misplaced, or it survives several more losses."""
    SHORT = 2
    """It has less redundancy than new data."""
    LAST = 3
    """One more loss would destroy it."""


_COUNTING: Final = Urgency.LAST + 1


class Goal(msgspec.Struct, frozen=True, array_like=True):
    """What a run is to achieve. Its checkpoint is void for any other goal."""

    ring_version: int = 0
    """The ring of a rebalance."""
    drives: dict[DriveId, DriveId] = {}
    """The slots that a rebuild fills, with their drive incarnations."""
    marks: dict[DriveId, int] = {}
    """The revision of every slot's rebuild mark."""


class HealCheckpoint(msgspec.Struct, array_like=True):
    """The state of one run."""

    goal: Goal
    walk: PartitionWalk = msgspec.field(default_factory=PartitionWalk.start)
    min_urgency: int = _COUNTING
    """The lowest urgency that the current pass heals."""
    skipped_urgency: int = 0
    """The highest urgency that the current pass has skipped, and so that of the next pass. 0 if it has skipped nothing."""
    total: tuple[int, int] = (0, 0)
    """The extents that were counted, and their bytes."""
    remaining: dict[PartitionId, tuple[int, int]] = {}
    """The part of the total that is not healed yet. Later passes read only these partitions."""
    eta_s: int | None = None
    """The estimated time until the run ends. None while that is unknown, or the run is paused."""
    waiting: int = 0
    """Extents that failed in the current pass."""
    cause: str = ""
    """Why the last of them failed."""
    has_missed_urgent: bool = False
    """An earlier pass may have left an extent without redundancy."""
    waiting_lost: int = 0
    """The waiting extents that are unrecoverable. A rebalance retries them until they are deleted."""
    abandoned: int = 0
    """The unrecoverable extents that a rebuild has skipped in the finished rounds of this run.

    A retry or a later pass can count one again if the coordinator has restarted or changed since it was found.
    """
    tried_until: bytes = b""
    """The pass has tried the pending extents of `min_urgency` up to this `disk_key`."""
    lowest_urgency: int = 0
    """The lowest urgency in the plan to which `tried_until` refers."""

    @property
    def has_only_lost(self) -> bool:
        """Whether the attempt is over, and only unrecoverable extents are left."""
        is_over = not self.walk.pending and not self.skipped_urgency
        return is_over and 0 < self.waiting == self.waiting_lost

    @property
    def is_counting(self) -> bool:
        return self.min_urgency == _COUNTING

    @property
    def is_complete(self) -> bool:
        return not self.walk.partitions_left and not self.skipped_urgency

    @property
    def urgency(self) -> Urgency:
        """The highest urgency that an extent may still have."""
        is_last = self.is_counting or self.has_missed_urgent
        return Urgency.LAST if is_last else Urgency(self.min_urgency)

    @property
    def cost_left(self) -> int:
        return cost_of(*self._sum_left())

    def count(self, partition: PartitionId, size: int) -> None:
        extents, size_bytes = self.remaining.get(partition, (0, 0))
        self.remaining[partition] = extents + 1, size_bytes + size
        self.total = self.total[0] + 1, self.total[1] + size

    def count_done(self, partition: PartitionId, size: int) -> None:
        extents, size_bytes = self.remaining.get(partition, (0, 0))
        self.remaining[partition] = max(0, extents - 1), max(0, size_bytes - size)

    def forget_unfinished(self) -> None:
        """Undo the count of the partitions that will be read from their start again."""
        walk = self.walk
        for partition in (p for p, at in (walk.pending | walk.failed).items() if not at):
            extents, size_bytes = self.remaining.pop(partition, (0, 0))
            self.total = self.total[0] - extents, self.total[1] - size_bytes

    def recount(self, reader: WalkReader, counts: dict[PartitionId, tuple[int, int]]) -> None:
        """Take the counts of a new plan for the partitions that it has in full. The counting pass may have missed them."""
        walk = self.walk
        partial = walk.failed | walk.pending_ranges | reader.walk.pending
        whole = (p for p, start in walk.pending.items() if not start and p not in partial)
        self.remaining |= {partition: counts.get(partition, (0, 0)) for partition in whole}
        extents, size_bytes = self._sum_left()
        self.total = max(self.total[0], extents), max(self.total[1], size_bytes)

    def advance(self, reader: WalkReader) -> None:
        """Move the position. A finished partition has no work left, even if clients deleted some of its extents."""
        self.walk.follow(reader)
        if not self.skipped_urgency:
            unfinished = self.walk.pending | self.walk.failed
            self.remaining = {p: left for p, left in self.remaining.items() if p in unfinished}

    def planned_urgency(self, urgency: Urgency, key: bytes) -> Urgency:
        """Return the urgency with which a resumed pass plans an extent.

        One that seems to have been tried may have been less urgent then. So it is left out only if no other was.
        """
        if urgency < self.min_urgency or key > self.tried_until:
            return urgency
        return Urgency(self.lowest_urgency * (self.lowest_urgency < self.min_urgency))

    def lower_urgency(self, urgency: int) -> None:
        """Go on with the less urgent extents of the same plan."""
        if self.min_urgency >= Urgency.LAST:
            self.has_missed_urgent = bool(self.walk.failed)
        self.min_urgency, self.tried_until = urgency, b""

    def next_pass(self) -> bool:
        """Start the pass for what the finished one skipped. Return False if there is nothing."""
        if not self.skipped_urgency:
            return False
        self.lower_urgency(self.skipped_urgency)
        self.remaining = dict.fromkeys(self.walk.failed, (0, 0)) | self.remaining
        self.walk = PartitionWalk(dict.fromkeys(sorted(self.remaining), ()))
        self.skipped_urgency, self.waiting, self.waiting_lost, self.cause = 0, 0, 0, ""
        return True

    def retry(self) -> None:
        """Read the failed ranges of the last pass again."""
        self.walk, self.waiting, self.waiting_lost = self.walk.retry(), 0, 0
        self.tried_until = b""

    def progress(self) -> HealProgress:
        extents_left, bytes_left = self._sum_left()
        share_left = cost_of(extents_left, bytes_left) / (cost_of(*self.total) or 1)
        is_counting = self.is_counting or not self.total[0]
        return HealProgress(
            is_counting=is_counting,
            percent=0 if is_counting else min(99, int(100 * (1 - share_left))),
            extents=self.total[0],
            extents_left=extents_left,
            size_bytes=self.total[1],
            bytes_left=bytes_left,
            left_s=self.eta_s,
        )

    def _sum_left(self) -> tuple[int, int]:
        left = self.remaining.values()
        return sum(extents for extents, _ in left), sum(size for _, size in left)


_CODEC: Final = RecordCodec(HealCheckpoint, version=1)


async def load_checkpoint(control: ControlStore, key: str, goal: Goal) -> HealCheckpoint | None:
    """Return None if the checkpoint is missing, damaged or for another goal."""
    # A listing reads only the mirror, whereas `get` asks etcd for a missing item.
    for item in await control.list(key, limit=1):
        with suppress(CorruptRecord, UnknownFormat):
            if (saved := _CODEC.decode(item.value)).goal == goal:
                return saved
    return None


async def save_checkpoint(control: ControlStore, key: str, checkpoint: HealCheckpoint) -> None:
    await control.put(key, _CODEC.encode(checkpoint))
