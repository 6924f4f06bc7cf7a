"""Replication progress of one follower, as tracked by the leader.

    PROBE      the point of divergence is unknown, or entries have to be read: send one append, then wait
       | accepted                      ^ rejected, or no response
       v                               |
    REPLICATE  the logs agree: send optimistically within a window
       | needs entries that are compacted (also from PROBE)
       v
    IMAGE   wait until the image has arrived or timed out, then PROBE

`match` is the highest index that the follower has acknowledged, and `next` is the next index to send; match < next always holds.
Everything up to `match` is durable on the follower and equal to the leader's log, so `match` never decreases within an epoch, in
whatever order replies arrive.
"""

from __future__ import annotations

from enum import Enum

from objstore.model.instant import Instant

__all__ = ["Progress", "ProgressState"]


class ProgressState(Enum):
    """The leader's flow control state for one follower."""

    PROBE = "probe"
    REPLICATE = "replicate"
    IMAGE = "image"


PROBE, REPLICATE, IMAGE = ProgressState.PROBE, ProgressState.REPLICATE, ProgressState.IMAGE
"""Aliases of the `ProgressState` members for hot paths, because a global is ten times faster to read than an enum member."""


class Progress:
    """The leader's view of one follower or learner, like `tracker.Progress` in etcd's Raft library."""

    __slots__ = (
        "commit_known",
        "heard_at",
        "image_deadline",
        "image_index",
        "is_unresponsive",
        "match",
        "needs_heartbeat",
        "next",
        "paused",
        "round_acked",
        "round_sent",
        "state",
    )

    def __init__(self, *, next_index: int) -> None:
        self.state = PROBE
        self.match = 0
        self.next = next_index
        self.paused = False
        """Whether sending to the follower is paused. The leader is waiting for a probe's reply or for a disk read of entries."""
        self.needs_heartbeat = False
        """Whether the leader must send an append even without new entries. Set when the follower lags or has not replied."""
        self.heard_at = Instant(0)
        self.is_unresponsive = False
        """Whether the follower timed out and has not replied since. If so, the leader reads no old entries from disk for it."""
        self.round_sent = 0
        self.round_acked = 0
        self.commit_known = 0
        """The highest commit index that the follower has reported."""
        self.image_index = 0
        self.image_deadline = Instant(0)

    def capacity(self, window_entries: int) -> int:
        """Return how many more entries the leader may send to the follower now.

        At most `window_entries` may be unacknowledged, or only one while the leader probes the follower's log position.
        """
        if self.state is REPLICATE:
            return window_entries - (self.next - 1 - self.match)
        return int(self.state is PROBE and not self.paused)

    def sent(self, last_index: int) -> None:
        if self.state is REPLICATE:
            self.next = last_index + 1
        else:
            self.paused = True

    def accepted(self, index: int) -> bool:
        """Record that the follower has acknowledged the log up to `index`. Return whether that is further than before."""
        has_advanced = index > self.match
        if has_advanced:
            self.match = index
        if self.next <= self.match:
            self.next = self.match + 1
        if self.state is not REPLICATE:
            if self.state is IMAGE and self.match < self.image_index:
                return has_advanced
            self.state = REPLICATE
            self.next = self.match + 1
            self.is_unresponsive = False
        self.paused = False
        return has_advanced

    def rejected(self, *, probe_next: int) -> None:
        """Record that the follower rejected an append, and lower `next` (the next index to send) to `probe_next`.

        `next` never moves back to an entry that the follower has already acknowledged.
        """
        self.is_unresponsive = False
        if self.state is IMAGE:
            return
        self.state = PROBE
        self.next = max(self.match + 1, min(probe_next, self.next))
        self.paused = False

    def timed_out(self) -> None:
        """Record that the follower did not respond in time. Unacknowledged entries may be lost, so they are sent again."""
        if self.state is REPLICATE:
            self.state = PROBE
            self.next = self.match + 1
        self.paused = False
        self.is_unresponsive = True

    def wait_for_entries(self) -> None:
        """Pause sending until the older entries that the follower needs have been read from disk."""
        self.state = PROBE
        self.paused = True

    def needs_image(self, *, index: int, deadline: Instant) -> None:
        """Pause sending until the follower has installed a replica image at `index` or later, or until `deadline`."""
        self.state = IMAGE
        self.image_index = index
        self.image_deadline = deadline

    def end_image(self) -> None:
        """Record that sending a replica image failed or timed out, and go back to probing the follower's log position."""
        self.state = PROBE
        self.next = self.match + 1
        self.paused = False
