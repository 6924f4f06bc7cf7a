"""Tracking of recently offline replicas, for which the other replicas retain log entries. Pure."""

from __future__ import annotations

from typing import Final

from objstore.consensus import ReplicaId

__all__ = ["OfflineReplicas"]

KEPT_S: Final = 3_600.0
"""Whoever is away for longer gets a copy of everything."""
CATCH_UP_S: Final = 600.0
"""How long entries are kept for one that is back."""


class OfflineReplicas:
    """The replicas for which log entries are retained, each until a deadline. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._until: dict[ReplicaId, float] = {}

    def leave(self, replica: ReplicaId, now: float) -> None:
        """Begin to miss a replica."""
        self._until[replica] = now + KEPT_S

    def come_back(self, replica: ReplicaId, now: float) -> None:
        """Go on for a while, in which it catches up."""
        if replica in self._until:
            self._until[replica] = min(self._until[replica], now + CATCH_UP_S)

    def missed(self, now: float) -> frozenset[ReplicaId]:
        """Return those for whom entries are kept."""
        if self._until:
            self._until = {who: until for who, until in self._until.items() if now < until}
        return frozenset(self._until)
