"""How long log entries are retained for offline replicas."""

from __future__ import annotations

from objstore.metadata.replicas.hosting.offline_log_retention import (
    CATCH_UP_S,
    RETAIN_S,
    OfflineReplicas,
)


def test_log_retention_for_an_offline_replica_ends_after_an_hour_or_soon_after_it_returns():
    """Too long would fill the drives. Too short would make every reboot need a full image."""
    absence = OfflineReplicas()
    absence.record_return("never away", 0.0)
    assert absence.retained_for(0.0) == frozenset()
    absence.leave("a", 0.0)
    absence.leave("b", 0.0)
    absence.record_return("b", 60.0)
    assert absence.retained_for(60.0 + CATCH_UP_S - 1) == {"a", "b"}
    assert absence.retained_for(60.0 + CATCH_UP_S) == {"a"}
    absence.record_return("a", RETAIN_S - 1)
    assert absence.retained_for(RETAIN_S) == frozenset()
