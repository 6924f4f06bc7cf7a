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
