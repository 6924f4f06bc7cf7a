"""The scrub's state: one item of the control store, which holds the operator's commands and the checkpoint of the current pass.

Any node changes it on behalf of an operator while the coordinator saves its progress, so every change is a compare-and-set.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Final, Literal, NamedTuple, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from objstore.cluster.control.keys import SCRUB_KEY
from objstore.cluster.control.store import ControlStore
from objstore.jobs.healing.partition_walk import PartitionWalk
from objstore.model.errors import Corrupt, OperationAborted
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import DriveId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec

__all__ = [
    "Cursor",
    "PassRecord",
    "Phase",
    "Result",
    "ScrubState",
    "Walk",
    "change_state",
    "read_state",
]

_SKIPPED_MAX: Final = 20
_REASON_CHARS_MAX: Final = 300
_OBJECT_WEIGHT_BYTES: Final = 256 * 1024
"""For the progress estimate, an object costs as much time as reading this many bytes."""
_EXTENT_WEIGHT_BYTES: Final = 192 * 1024
"""The part of that which counts only when the object's shards are verified."""
_RETRY_S: Final = 24 * 3600.0
"""The wait after an incomplete or cancelled pass, unless the interval is shorter."""
_NO_SHARD_WALK: Final = (
    "an older release does not verify all shards for a pass that a newer one began"
)
"""Stored as a skip of the current pass, and removed on reading. An older coordinator therefore ends the pass as incomplete."""
_NO_CATCH_UP: Final = "an older release does not verify versioned and renamed objects for a pass that a newer one began"
"""Release 0.5.0 stores this in the same way."""

Result: TypeAlias = Literal["running", "complete", "incomplete", "cancelled"]


class Phase(IntEnum):
    """The steps of a pass, in order."""

    FILES = 0
    """Read each catalog file from its drive and check its structure."""
    OBJECTS = 1
    """Verify the catalog rows."""
    OTHER_ROWS = 2
    """Verify the rows of all buckets, before a pass over one bucket replaces a catalog file."""
    REPLACE = 3
    """Replace the catalog files that are still damaged."""
    DONE = 4


class Walk(IntEnum):
    """The walks after the row scan, in order (`catch_up`, `shard_walk`)."""

    ROWS = 0
    """Verify the rows of versioned buckets again, with their inline data."""
    SHARDS = 1
    """Verify the shards of all versions and parts."""
    LINKS = 2
    """Verify the shards that got a new name during the pass. Gateways verify those that they link once more."""


class Cursor(NamedTuple):
    """The current walk. `Walk.ROWS` is at a bucket, the index of one of its partitions, and the encoded position in that."""

    walk: int = 0
    bucket: str = ""
    share: int = 0
    position: bytes = b""


class PassRecord(Struct, array_like=True):
    """The scope, position and counters of one pass."""

    number: int
    started: Instant
    bucket: str = ""
    """Empty for the whole store."""
    bucket_id: bytes = b""
    ended: Instant = Instant(0)
    result: Result = "running"
    phase: Phase = Phase.FILES
    files_done: list[DriveId] = []
    partition: int = 0
    position: bytes = b""
    objects: int = 0
    objects_total: int = 0
    size_bytes: int = 0
    size_bytes_total: int = 0
    found: int = 0
    repaired: int = 0
    unrecoverable: int = 0
    skipped: list[str] = []
    """Why the pass is incomplete."""
    unverified: list[DriveId] = []
    """Drives whose catalog was not read in full."""
    damaged: dict[DriveId, list[int]] = {}
    """Catalog files that need replacing, with their damaged partitions. -1 stands for the file's structure."""
    lost_partitions: list[int] = []
    """Partitions with a row that is damaged in every replica. They cannot be copied to a new replica."""
    file_position: tuple[DriveId, int] | None = None
    """The catalog file that is being read, and the offset of its next range."""
    cursor: Cursor = Cursor()
    shards_left: PartitionWalk | None = None
    """What the current walk over shards has to read from the catalog; None for everything."""
    verified_until: bytes = b""
    """Of those extents, it has verified the ones up to this `disk_key`."""
    objects_waiting: int = 0
    """The part of `objects` whose shards are not verified yet."""

    @property
    def percent(self) -> float:
        """The estimated progress. The totals are those at the start, so only the end of the pass reports 100."""
        if self.result in {"complete", "incomplete"}:
            return 100.0
        done = self.size_bytes + self.objects * _OBJECT_WEIGHT_BYTES
        done -= self.objects_waiting * _EXTENT_WEIGHT_BYTES
        total = self.size_bytes_total + self.objects_total * _OBJECT_WEIGHT_BYTES
        return min(99.9, round(100 * done / max(1, total), 1))

    def skip(self, reason: str) -> None:
        """Record that something could not be verified or repaired."""
        reason = reason[:_REASON_CHARS_MAX]
        if reason not in self.skipped and len(self.skipped) < _SKIPPED_MAX:
            self.skipped.append(reason)


class ScrubState(Struct, array_like=True):
    """The current pass, the previous one, and the times from which the next one is scheduled."""

    is_paused: bool = False
    current: PassRecord | None = None
    last: PassRecord | None = None
    last_started: Instant = Instant(0)
    """The start of the last pass over the whole store that was not cancelled."""
    last_complete: Instant = Instant(0)
    """The end of the last complete pass over the whole store."""
    retry_after: Instant = Instant(0)
    """The end of the last pass over the whole store if it was incomplete, or the time of an unlisted loss. Otherwise 0."""
    first_started: Instant = Instant(0)

    @property
    def latest_number(self) -> int:
        """The number of the current or the last pass; 0 before the first."""
        return latest.number if (latest := self.current or self.last) else 0

    def start(self, now: Instant, bucket: BucketRecord | None = None) -> None:
        """Start a pass, or continue the current one if it has the same scope. Raises `OperationAborted` if it has another."""
        name, bucket_id = ("", b"") if bucket is None else (bucket.name, bucket.bucket_id)
        if self.current is None:
            number = 1 if self.last is None else self.last.number + 1
            self.current = PassRecord(number, now, name, bucket_id)
        elif self.current.bucket_id != bucket_id:
            scope = f"bucket {self.current.bucket}" if self.current.bucket else "the whole store"
            raise OperationAborted(
                f"A scrub of {scope} is in progress. Wait for it, or stop it with `objstore-node scrub cancel`."
            )
        self.is_paused = False
        self.first_started = self.first_started or now

    def finish(self, now: Instant, result: Result) -> None:
        """End the current pass, if there is one."""
        record = self.current
        if record is None:
            return
        record.ended, record.result = now, result
        self.current, self.last = None, record
        if not record.bucket and result != "cancelled":
            self.last_started = record.started
            self.retry_after = now if result == "incomplete" else Instant(0)
            if result == "complete":
                self.last_complete = now

    def due(self, now: Instant, interval_s: float) -> Instant | None:
        """Return when the next scheduled pass starts, or None if none is scheduled."""
        if not interval_s or self.is_paused or self.current is not None:
            return None
        interval_ms = int(interval_s * MS_PER_SECOND)
        retry_ms = min(interval_ms, int(_RETRY_S * MS_PER_SECOND))
        due = self.last_started + interval_ms
        if not self.last_started or self.last_started > now + interval_ms:
            due = now  # The first pass, or the last one ran while the clock was far ahead.
        elif self.retry_after:
            due = min(due, self.retry_after + retry_ms)
        if self.last is not None and self.last.result == "cancelled" and self.last.ended <= now:
            due = max(due, self.last.ended + retry_ms)
        return Instant(max(now, due))

    def is_overdue(self, now: Instant, interval_s: float) -> bool:
        since = self.last_complete or self.first_started
        return (
            bool(interval_s and since) and now - since > (2 * interval_s + _RETRY_S) * MS_PER_SECOND
        )


_CODEC: Final = RecordCodec(ScrubState, version=1)


async def read_state(control: ControlStore) -> ScrubState:
    return (await _read(control))[0]


async def change_state(control: ControlStore, change: Callable[[ScrubState], None]) -> ScrubState:
    """Apply a change to the latest state and return the result. `change` runs again after a conflict."""
    while True:
        state, revision = await _read(control)
        before = _encode(state)
        change(state)
        value = _encode(state)
        if value == before or await control.put(SCRUB_KEY, value, expected_revision=revision):
            return state


def _encode(state: ScrubState) -> bytes:
    record = state.current and replace(
        state.current, skipped=[*state.current.skipped, _NO_SHARD_WALK]
    )
    return _CODEC.encode(replace(state, current=record))


async def _read(control: ControlStore) -> tuple[ScrubState, int]:
    item = await control.get(SCRUB_KEY)
    if item is None:
        return ScrubState(), 0
    try:
        state = _CODEC.decode(item.value)
    except Corrupt:
        return ScrubState(), item.revision  # Only the schedule and the position are lost.
    if (record := state.current) is not None:
        markers = {_NO_SHARD_WALK, _NO_CATCH_UP}
        if markers <= set(record.skipped) and record.cursor.walk > Walk.SHARDS:
            # Release 0.5.0 has continued a newer pass, and its walk covers only versioned buckets.
            record.cursor = Cursor(Walk.SHARDS)
        record.skipped = [one for one in record.skipped if one not in markers]
    return state, item.revision
