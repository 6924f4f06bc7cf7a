"""Replication progress of one follower, as tracked by the leader.

    PROBE      the point of divergence is unknown, or entries have to be read: send one append, then wait
       | accepted                      ^ rejected, or no response
       v                               |
    REPLICATE  the logs agree: send optimistically within a window
       | needs entries that are compacted (also from PROBE)
       v
    SNAPSHOT   wait until the snapshot has arrived or timed out, then PROBE

Invariants: match < next. Everything up to `match` is durable on the follower and equal to the leader's log, so `match` never
decreases within an epoch, in whatever order replies arrive.
"""

from __future__ import annotations

from enum import Enum

from objstore.model.instant import Instant

__all__ = ["Progress", "ProgressState"]


class ProgressState(Enum):
    """How entries are sent."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


PROBE, REPLICATE, SNAPSHOT = ProgressState.PROBE, ProgressState.REPLICATE, ProgressState.SNAPSHOT
"""The same for the hot path, where a name of the module costs a tenth of an enum's attribute."""


class Progress:
    """One follower, or learner, as its leader sees it."""

    __slots__ = (
        "commit_known",
        "heard_at",
        "is_silent",
        "match",
        "must_hear",
        "next",
        "paused",
        "round_acked",
        "round_sent",
        "snapshot_deadline",
        "snapshot_index",
        "state",
    )

    def __init__(self, *, next_index: int) -> None:
        self.state = PROBE
        self.match = 0
        self.next = next_index
        self.paused = False
        """PROBE: an append is out, wait for its answer or the timer."""
        self.must_hear = False
        """An append is due even if it carries no entries: the follower is behind and silent."""
        self.heard_at = Instant(0)
        self.is_silent = False
        """Nothing came back since it was probed: it is not worth reading anything for it."""
        self.round_sent = 0
        self.round_acked = 0
        self.commit_known = 0
        """Highest commit index that the follower said it knows."""
        self.snapshot_index = 0
        self.snapshot_deadline = Instant(0)

    def room(self, window_entries: int) -> int:
        """Return how many entries may be sent now; a probe needs one."""
        if self.state is REPLICATE:
            return window_entries - (self.next - 1 - self.match)
        return int(self.state is PROBE and not self.paused)

    def sent(self, last_index: int) -> None:
        """Note that entries up to the index went out."""
        if self.state is REPLICATE:
            self.next = last_index + 1
        else:
            self.paused = True

    def accepted(self, index: int) -> bool:
        """Note that everything up to the index is durable there; tell whether that was news."""
        news = index > self.match
        if news:
            self.match = index
        if self.next <= self.match:
            self.next = self.match + 1
        if self.state is not REPLICATE:
            if self.state is SNAPSHOT and self.match < self.snapshot_index:
                return news
            self.state = REPLICATE
            self.next = self.match + 1
            self.is_silent = False
        self.paused = False
        return news

    def refused(self, *, probe_next: int) -> None:
        """The logs part before what was sent: probe, no earlier than what is known to match."""
        self.is_silent = False
        if self.state is SNAPSHOT:
            return
        self.state = PROBE
        self.next = max(self.match + 1, min(probe_next, self.next))
        self.paused = False

    def silent(self) -> None:
        """Nothing was heard for a while: what was sent may be lost."""
        if self.state is REPLICATE:
            self.state = PROBE
            self.next = self.match + 1
        self.paused = False
        self.is_silent = True

    def wait_for_entries(self) -> None:
        """What it needs has to be read first."""
        self.state = PROBE
        self.paused = True

    def needs_snapshot(self, *, index: int, deadline: Instant) -> None:
        """Entries that the follower needs are compacted: wait for a snapshot of at least this index."""
        self.state = SNAPSHOT
        self.snapshot_index = index
        self.snapshot_deadline = deadline

    def snapshot_over(self) -> None:
        """The time for the snapshot is over, or it failed: find out where the follower is."""
        self.state = PROBE
        self.next = self.match + 1
        self.paused = False
