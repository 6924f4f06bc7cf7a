"""Tracking of recently offline replicas, for which the other replicas retain log entries. Does no I/O."""

from __future__ import annotations

from typing import Final

from objstore.consensus import ReplicaId

__all__ = ["OfflineReplicas"]

RETAIN_S: Final = 3_600.0
"""How long the other replicas retain log entries for an offline replica. After that, it needs a replica image to catch up."""
CATCH_UP_S: Final = 600.0
"""How long log entries are still retained for a replica after it is back online, so that it can catch up."""


class OfflineReplicas:
    """Tracks the offline replicas for which the others retain log entries, and until when. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._until: dict[ReplicaId, float] = {}

    def leave(self, replica: ReplicaId, now: float) -> None:
        """Record that a replica has gone offline, so that the others retain log entries for it for up to `RETAIN_S`."""
        self._until[replica] = now + RETAIN_S

    def record_return(self, replica: ReplicaId, now: float) -> None:
        """Record that a replica is back online. Log entries stay retained for up to `CATCH_UP_S`, so that it can catch up."""
        if replica in self._until:
            self._until[replica] = min(self._until[replica], now + CATCH_UP_S)

    def retained_for(self, now: float) -> frozenset[ReplicaId]:
        """Return the offline or recently returned replicas for which log entries are currently retained."""
        if self._until:
            self._until = {replica: until for replica, until in self._until.items() if now < until}
        return frozenset(self._until)
