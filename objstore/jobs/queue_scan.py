"""The position of a job in a catalog queue whose entries may have to wait for offline drives."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from time import monotonic
from typing import Final, Generic, TypeVar

from objstore.model.names import DriveId, PartitionId

__all__ = ["QueueScan"]

_REST_PER_ROUND: Final = 9
"""Full scans take at most 10% of the time."""
_REST_S_MAX: Final = 3600.0
"""A full scan runs at least once an hour, because a full drive may have free space again."""

_Position = TypeVar("_Position")


class QueueScan(Generic[_Position]):
    """The position of a job in a queue, and the schedule for retrying blocked entries.

    The blocked entries grow for as long as a drive is offline, so retrying all of them is costly. A full scan runs only when the
    set of reachable drives changes, when the last blocked entry succeeds (a drive had hung or was full), or after a rest period.
    Other scans try only the last blocked entry and the entries behind those already tried.
    """

    def __init__(self, before: Callable[[_Position], _Position]) -> None:
        """`before` returns the position just before the given one."""
        self._before = before
        self.after: dict[PartitionId, _Position] = {}
        """The positions after which the next batch starts; empty for a full scan."""
        self.kept_count = 0
        """Blocked attempts since the last full scan began."""
        self._kept_before = 0
        self._last_kept: tuple[PartitionId, _Position] | None = None
        self._tried: dict[PartitionId, _Position] = {}
        self._lives: dict[DriveId, DriveId] = {}
        self._began_s: float | None = None
        self._rest_s = 0.0

    @property
    def is_blocked(self) -> bool:
        """Whether the scan has ended and left blocked entries."""
        return self.kept_count > 0 and not self.after

    def begin(self, lives: Mapping[DriveId, DriveId]) -> None:
        """Start a batch. `lives` holds the reachable drives."""
        if not self.after:
            self.kept_count = 0
            self._lives = dict(lives)
            self._began_s = monotonic()

    def note(self, partition: PartitionId, position: _Position, *, waits: bool) -> None:
        """Record whether an entry is blocked."""
        if waits:
            self.kept_count += 1
            self._last_kept = partition, position

    def end(self) -> None:
        """End a scan. The next one is a full scan, unless `rest` decides otherwise."""
        if self._began_s is not None:
            self._rest_s = min(_REST_S_MAX, _REST_PER_ROUND * (monotonic() - self._began_s))
            self._began_s = None
        elif self.kept_count == self._kept_before:
            self._rest_s = 0.0  # The last blocked entry succeeded or was deleted.
        self._tried, self.after = self.after, {}

    def rest(self, seconds: float, lives: Mapping[DriveId, DriveId]) -> None:
        """Record a pause. Unless a full scan is due, make the next scan start at the last blocked entry."""
        self._rest_s -= seconds
        if self._last_kept and self.kept_count and self._rest_s > 0 and lives == self._lives:
            partition, position = self._last_kept
            self.after = {**self._tried, partition: self._before(position)}
            self._kept_before = self.kept_count
