"""The failure detector, by example. tests/properties has the properties that hold for all traces."""

from __future__ import annotations

import pytest

from objstore.cluster.failure_detector import (
    DetectorSettings,
    FailureDetector,
    Health,
    Reason,
)
from objstore.model.errors import InvariantError


def regular(until_ms=20_000, *, rtt_ms=None, settings=None):
    """Return a detector that heard a peer every half second up to a moment."""
    detector = FailureDetector(settings or DetectorSettings())
    detector.add("p", 0)
    for now in range(500, until_ms + 1, 500):
        assert detector.heartbeat("p", now, rtt_ms) == ()
        assert detector.next_deadline() > now
    return detector


def step(detector):
    """Let the time of the next deadline come; return it with what was decided then."""
    due = detector.next_deadline()
    return due, [(each.before, each.after, each.reason) for each in detector.handle_timer(due)]


def test_silent_peer_becomes_suspect_then_down_then_out():
    """A regular peer gets the fixed limits: 1.5 s, 3 s and 15 minutes."""
    detector = regular()
    assert step(detector) == (21_500, [(Health.ALIVE, Health.SUSPECT, Reason.SILENCE)])
    assert step(detector) == (23_000, [(Health.SUSPECT, Health.DOWN, Reason.SILENCE)])
    assert step(detector) == (920_000, [(Health.DOWN, Health.OUT, Reason.SILENCE)])
    assert detector.next_deadline() is None


@pytest.mark.parametrize("after", [Health.SUSPECT, Health.DOWN, Health.OUT])
def test_heartbeat_makes_a_peer_alive_from_any_state(after):
    detector = regular()
    while detector.health("p") < after:
        due, _ = step(detector)
    (recovery,) = detector.heartbeat("p", due + 5)
    assert (recovery.before, recovery.after) == (after, Health.ALIVE)
    assert recovery.silence_ms == due + 5 - 20_000
    assert detector.health("p") is Health.ALIVE


def test_timer_before_the_deadline_leaves_the_peer_alive():
    detector = regular()
    assert detector.handle_timer(21_499) == []
    assert detector.health("p") is Health.ALIVE


def test_peer_with_irregular_heartbeats_gets_a_longer_but_bounded_timeout():
    """A bad link must not cause constant leader changes, but a dead peer must still be detected."""
    steady, unsteady = regular(), FailureDetector(DetectorSettings())
    unsteady.add("p", 0)
    now = 0
    for number in range(200):
        now += 500 if number % 3 else 2_500
        unsteady.heartbeat("p", now)
    suspect_ms = unsteady.next_deadline() - now
    assert steady.next_deadline() - 20_000 == 1_500
    assert 1_500 < suspect_ms <= 3_000
    step(unsteady)
    assert 3_000 < unsteady.next_deadline() - now <= 6_000


def test_long_round_trip_extends_the_timeout():
    settings = DetectorSettings(suspect_ms=1_050)
    near, far = (regular(rtt_ms=rtt_ms, settings=settings) for rtt_ms in (1.0, 400.0))
    assert near.next_deadline() < far.next_deadline() <= 20_000 + 2_100


def test_refused_connections_mark_a_peer_down_sooner_than_missed_heartbeats():
    detector = regular()
    detector.connection_refused("p", 20_100)
    assert step(detector) == (20_100, [(Health.ALIVE, Health.SUSPECT, Reason.REFUSED)])
    detector.connection_refused("p", 20_200)
    assert detector.handle_timer(20_200) == []
    detector.connection_refused("p", 20_250)
    assert step(detector) == (20_250, [(Health.SUSPECT, Health.DOWN, Reason.REFUSED)])


def test_peer_that_returns_after_one_refused_connection_is_not_down():
    """A restart is shorter than `refused_down_ms`."""
    detector = regular()
    detector.connection_refused("p", 20_100)
    step(detector)
    detector.heartbeat("p", 20_300)
    detector.connection_refused("p", 20_700)
    assert step(detector)[1] == [(Health.ALIVE, Health.SUSPECT, Reason.REFUSED)]
    assert detector.next_deadline() == 20_300 + 3_000


def test_local_event_loop_lag_suspends_failure_detection():
    """After a local pause all peers look silent, because their heartbeats are still in the socket buffers."""
    detector = regular()
    detector.loop_lag(30_000, 9_500)
    assert detector.is_in_grace_period(30_000)
    assert detector.handle_timer(30_000) == []
    assert detector.health("p") is Health.ALIVE
    detector.heartbeat("p", 30_200)
    assert detector.next_deadline() == 30_200 + 1_500


def test_silent_peer_is_marked_down_when_the_grace_period_after_local_event_loop_lag_ends():
    detector = regular()
    detector.loop_lag(30_000, 9_500)
    due, found = step(detector)
    assert due == 31_000
    assert [after for _, after, _ in found] == [Health.SUSPECT, Health.DOWN]


def test_timer_that_fires_late_suspends_failure_detection():
    """After a pause, the detector's timer may run before the lag is measured."""
    detector = regular()
    assert detector.handle_timer(30_000) == []
    assert detector.is_in_grace_period(30_500)
    assert detector.next_deadline() == 31_000


def test_small_event_loop_lag_does_not_suspend_failure_detection():
    """Otherwise a busy node would never detect a failure."""
    detector = regular()
    detector.loop_lag(21_400, 500)
    assert step(detector) == (21_500, [(Health.ALIVE, Health.SUSPECT, Reason.SILENCE)])


def test_refused_connection_marks_a_peer_suspect_only_after_the_grace_period_for_event_loop_lag():
    detector = regular()
    detector.loop_lag(20_050, 600)
    detector.connection_refused("p", 20_100)
    assert detector.handle_timer(20_100) == []
    assert step(detector) == (21_050, [(Health.ALIVE, Health.SUSPECT, Reason.REFUSED)])


def test_peer_outage_does_not_change_its_estimated_heartbeat_interval():
    detector = regular()
    for _ in range(2):
        step(detector)
    detector.heartbeat("p", 3_600_000)
    assert detector.next_deadline() == 3_601_500


def test_heartbeat_with_an_earlier_timestamp_does_not_move_the_peers_deadline():
    detector = regular()
    detector.heartbeat("p", 100)
    assert detector.next_deadline() == 21_500


def test_events_for_unknown_or_removed_peers_are_ignored():
    """Messages from a removed node may still be in flight."""
    detector = regular()
    detector.remove("p")
    assert detector.heartbeat("p", 20_100) == ()
    detector.connection_refused("p", 20_100)
    assert detector.next_deadline() is None
    assert detector.health("p") is Health.OUT


def test_adding_a_peer_twice_is_not_a_heartbeat():
    """Repeated membership updates must not keep a dead peer alive."""
    detector = regular()
    detector.add("p", 21_400)
    assert detector.next_deadline() == 21_500
    assert detector.health("p") is Health.ALIVE


@pytest.mark.parametrize(
    "wrong",
    [
        {"suspect_ms": 500},
        {"down_ms": 1_500},
        {"out_ms": 6_000},
        {"stretch_max": 0.5},
        {"phi_down": 1.0},
        {"weight": 1.0},
    ],
)
def test_contradictory_settings_are_rejected(wrong):
    with pytest.raises(InvariantError):
        DetectorSettings(**wrong)
