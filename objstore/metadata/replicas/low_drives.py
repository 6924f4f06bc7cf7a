"""Low-space tracking: finds from periodic probes which drives have reached their reserve at the same time.

Probes are up to 0.5 seconds apart. In between, space may have been freed on one drive while another filled up, so the latest
probes do not prove that both were full at once. Two drives count as full together only if the periods in which probes found them
full overlap.
"""

from __future__ import annotations

from collections.abc import Iterator

from objstore.consensus import ReplicaId

__all__ = ["LowDrives"]


class LowDrives:
    """The stores whose drives have reached their free-space reserve."""

    def __init__(self) -> None:
        self._spans: dict[ReplicaId, tuple[float, float]] = {}
        """The times of the first and the latest consecutive probe that found each drive at its reserve."""

    def note(self, replica: ReplicaId, now: float, *, lacks_room: bool) -> None:
        """Record whether a free-space probe found a store's drive at its reserve."""
        if not lacks_room:
            self._spans.pop(replica, None)
        else:
            first, _ = self._spans.get(replica, (now, now))
            self._spans[replica] = (first, now)

    def __contains__(self, replica: object) -> bool:
        return replica in self._spans

    @property
    def replicas(self) -> frozenset[ReplicaId]:
        """The stores whose drives were down to their free-space reserve at the latest probe."""
        return frozenset(self._spans)

    def simultaneous(self) -> Iterator[frozenset[ReplicaId]]:
        """Yield the sets of stores that are known to have been at their reserve at the same time."""
        for moment in {first for first, _ in self._spans.values()}:
            yield frozenset(
                replica
                for replica, (first, latest) in self._spans.items()
                if first <= moment <= latest
            )
