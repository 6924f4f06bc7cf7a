"""How long log entries are retained for offline replicas."""

from __future__ import annotations

from objstore.metadata.replicas.offline import CATCH_UP_S, KEPT_S, OfflineReplicas


def test_entries_are_retained_for_an_hour_and_briefly_after_a_return():
    """Too long would fill the drives. Too short would make every reboot need a full snapshot."""
    absence = OfflineReplicas()
    absence.come_back("never away", 0.0)
    assert absence.missed(0.0) == frozenset()
    absence.leave("a", 0.0)
    absence.leave("b", 0.0)
    absence.come_back("b", 60.0)
    assert absence.missed(60.0 + CATCH_UP_S - 1) == {"a", "b"}
    assert absence.missed(60.0 + CATCH_UP_S) == {"a"}
    absence.come_back("a", KEPT_S - 1)
    assert absence.missed(KEPT_S) == frozenset()
