"""For whom entries are kept, and how long."""

from __future__ import annotations

from objstore.metadata.replicas.offline import CATCH_UP_S, KEPT_S, OfflineReplicas


def test_entries_are_kept_for_an_hour_and_for_whoever_is_back_until_it_caught_up():
    """Kept for ever they would fill the drives; a moment too short, and a reboot costs a copy of everything."""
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
