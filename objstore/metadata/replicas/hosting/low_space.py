"""Low-space tracking: uses periodic probes to find drives that are down to their free-space reserve at the same time.

Probes are up to 0.5 seconds apart. In between, space may have been freed on one drive while another filled up, so the latest
probes do not prove that both were full at once. Two drives count as full together only if the periods in which probes found them
full overlap.
"""

from __future__ import annotations

from collections.abc import Iterator

from objstore.consensus import ReplicaId

__all__ = ["LowDrives"]


class LowDrives:
    """Tracks which replica stores are on drives that are down to their free-space reserve."""

    def __init__(self) -> None:
        self._spans: dict[ReplicaId, tuple[float, float]] = {}
        """For each drive that has only its reserve space left: the times of the first and the latest probe that saw this."""

    def note(self, replica: ReplicaId, now: float, *, lacks_room: bool) -> None:
        """Record the result of a free-space probe. `lacks_room` means that the replica's drive has only its reserve left."""
        if not lacks_room:
            self._spans.pop(replica, None)
        else:
            first, _ = self._spans.get(replica, (now, now))
            self._spans[replica] = (first, now)

    def __contains__(self, replica: object) -> bool:
        return replica in self._spans

    @property
    def replicas(self) -> frozenset[ReplicaId]:
        """The replica stores whose drives were down to their free-space reserve at the latest probe."""
        return frozenset(self._spans)

    def simultaneous(self) -> Iterator[frozenset[ReplicaId]]:
        """Yield sets of replica stores whose drives all had only their reserve space left at one and the same time.

        Only drives that were still that full at their latest probe are included. The sets can overlap.
        """
        for moment in {first for first, _ in self._spans.values()}:
            yield frozenset(
                replica
                for replica, (first, latest) in self._spans.items()
                if first <= moment <= latest
            )
