"""A phi accrual failure detector based on heartbeat intervals. Pure: time is an argument, and state transitions are returned.

The detector learns the usual heartbeat interval of each peer, and its suspicion grows with the length of a silence. A peer with
regular heartbeats is suspected sooner than one with irregular heartbeats. If the local process was paused, the detector cannot
tell how long a peer was silent, so it waits before it decides. A refused connection is stronger evidence than silence.

For each peer, exponentially weighted moving averages estimate the mean m and the standard deviation s of the heartbeat intervals,
so old behavior is forgotten. The suspicion level after a silence t is

    phi(t) = -log10 P(an interval is longer than t)

with normally distributed intervals: phi = 1 is wrong once in ten intervals, phi = 8 once in 10^8 (N. Hayashibara et al., "The phi
accrual failure detector", 2004). The tail of the normal distribution uses its logistic approximation, which can be inverted to
turn a level into a timeout:

    timeout(phi) = m + z(phi) * s + r + 4 * d          r, d: mean and deviation of the round trip

A timeout is never below the fixed limits of the settings (`suspect_ms`, `down_ms`), and never above `stretch_max` times those
limits. So a steady peer gets the fixed limits, and an unsteady one gets a bounded extension.

    ALIVE --silence or refused--> SUSPECT --silence or still refused--> DOWN --silence--> OUT
      ^------------------------------- a heartbeat ---------------------------------------|

Guarantees
    * A silent peer is SUSPECT within `suspect_ms * stretch_max`, DOWN within `down_ms * stretch_max`, and OUT after `out_ms`,
      except during a grace period.
    * Without a heartbeat, a state only gets worse and phi only grows.
    * No state gets worse during a grace period, which gives the node time to read the heartbeats that arrived during a local
      stall. A grace period lasts `grace_ms`. It starts when the event loop has lagged or `handle_timer` is called late.
    * Intervals observed during a grace period, and those that end a DOWN state, do not update the estimates.

A verdict is only a hint for choosing a peer and for reassigning leaders. Safety must never depend on it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from objstore.model.errors import check
from objstore.model.instant import Instant
from objstore.model.names import NodeId

__all__ = ["DetectorSettings", "FailureDetector", "Health", "Reason", "Transition"]


class Health(IntEnum):
    """The detector's verdict on a peer, from best to worst."""

    ALIVE = 0
    SUSPECT = 1
    """The peer may have failed, so requests should prefer other peers."""
    DOWN = 2
    """The peer is considered failed, so the partitions that it leads should get new leaders."""
    OUT = 3
    """The peer has been down for so long that its data should be rebuilt on other nodes."""


class Reason(IntEnum):
    """The cause of a health transition."""

    HEARTBEAT = 0
    SILENCE = 1
    REFUSED = 2


@dataclass(frozen=True, slots=True)
class DetectorSettings:
    """Timeouts and thresholds of the failure detector."""

    heartbeat_ms: int = 500
    """The expected interval between heartbeats."""
    suspect_ms: int = 1_500
    down_ms: int = 3_000
    """The time without a heartbeat after which a peer is declared DOWN. It is extended for a peer with irregular heartbeats.

    If this were less than four heartbeat intervals, a few lost packets would cause leader changes.
    """
    out_ms: int = 15 * 60 * 1_000
    """The time without a heartbeat after which a peer is shown as OUT. Its data moves after `node_out_after_s`."""
    stretch_max: float = 2.0
    """The maximum factor by which the timeouts `suspect_ms` and `down_ms` are extended for a peer with irregular heartbeats."""
    phi_suspect: float = 8.0
    phi_down: float = 30.0
    """The phi accrual threshold for declaring a peer DOWN. It is set high so that a few lost heartbeats do not reach it."""
    refused_down_ms: int = 150
    """A peer that refuses connections for this long is marked DOWN, because its process has evidently exited."""
    lag_max_ms: int = 500
    """If the local event loop lags by more than this, heartbeats look late, so failure detection is suspended for `grace_ms`."""
    grace_ms: int = 1_000
    weight: float = 0.1
    """The weight of the newest sample in the exponential moving averages of a peer's heartbeat interval and round-trip time."""

    def __post_init__(self) -> None:
        check(0 < self.heartbeat_ms < self.suspect_ms, "suspect_ms must exceed heartbeat_ms")
        check(self.suspect_ms < self.down_ms, "down_ms must exceed suspect_ms")
        check(self.down_ms * self.stretch_max < self.out_ms, "out_ms must exceed down_ms")
        check(self.stretch_max >= 1, "stretch_max must be at least 1")
        check(0 < self.phi_suspect <= self.phi_down, "phi_down must not be below phi_suspect")
        check(0 < self.weight < 1, "weight must be between 0 and 1")


@dataclass(frozen=True, slots=True)
class Transition:
    """A change in a peer's health."""

    peer: NodeId
    before: Health
    after: Health
    reason: Reason
    silence_ms: int
    """Time since the peer's last heartbeat, or since monitoring began if it has sent none."""


@dataclass(slots=True)
class _Average:
    mean: float
    variance: float

    def learn(self, value: float, weight: float) -> None:
        off = value - self.mean
        self.mean += weight * off
        self.variance = (1 - weight) * (self.variance + weight * off * off)

    @property
    def deviation(self) -> float:
        return math.sqrt(self.variance)


@dataclass(slots=True)
class _Peer:
    last_seen_at: Instant
    interval: _Average
    health: Health = Health.ALIVE
    round_trip: _Average | None = None
    first_refused_at: Instant | None = None
    last_refused_at: Instant | None = None

    @property
    def slack_ms(self) -> float:
        """The allowance for network delay that is added to the expected heartbeat interval."""
        if self.round_trip is None:
            return 0.0
        return self.round_trip.mean + 4 * self.round_trip.deviation


class FailureDetector:
    """Tracks the health of peers from their heartbeats.

    The caller must call `handle_timer` at the time that `next_deadline` returns. Any input can change that time.
    """

    def __init__(self, settings: DetectorSettings) -> None:
        self._settings = settings
        self._peers: dict[NodeId, _Peer] = {}
        self._now = Instant(0)
        self._grace_until = Instant(0)
        self._z_suspect = _deviations(settings.phi_suspect)
        self._z_down = _deviations(settings.phi_down)
        # A floor for the deviation, so that a very regular peer is not suspected after a tiny delay.
        self._deviation_min_ms = settings.heartbeat_ms / 10

    # --- inputs

    def add(self, peer: NodeId, now: Instant) -> None:
        """Start monitoring a peer, as if it had just sent a heartbeat. Does nothing if it is already monitored."""
        self._advance(now)
        if peer not in self._peers:
            expected_ms = self._settings.heartbeat_ms
            self._peers[peer] = _Peer(self._now, _Average(expected_ms, (expected_ms / 4) ** 2))

    def remove(self, peer: NodeId) -> None:
        self._peers.pop(peer, None)

    def heartbeat(
        self, peer: NodeId, now: Instant, rtt_ms: float | None = None
    ) -> Sequence[Transition]:
        """Record a heartbeat, with its round-trip time if known. Return the transition to ALIVE, if there is one.

        Peers that are not monitored are ignored.
        """
        self._advance(now)
        known = self._peers.get(peer)
        if known is None:
            return ()
        silence_ms = self._now - known.last_seen_at
        if known.health < Health.DOWN and not self.is_in_grace_period(self._now):
            known.interval.learn(silence_ms, self._settings.weight)
            if rtt_ms is not None:
                self._learn_round_trip(known, rtt_ms)
        known.last_seen_at = self._now
        known.first_refused_at = known.last_refused_at = None
        before, known.health = known.health, Health.ALIVE
        if before is Health.ALIVE:
            return ()
        return (Transition(peer, before, Health.ALIVE, Reason.HEARTBEAT, silence_ms),)

    def connection_refused(self, peer: NodeId, now: Instant) -> None:
        """Record a refused connection, which is stronger evidence of a failure than silence."""
        self._advance(now)
        known = self._peers.get(peer)
        if known is None:
            return
        if known.first_refused_at is None:
            known.first_refused_at = self._now
        known.last_refused_at = self._now

    def loop_lag(self, now: Instant, lag_ms: float) -> None:
        """Record how late the local event loop is running.

        A long lag makes heartbeats look late, so failure detection is then suspended for `grace_ms`.
        """
        self._advance(now)
        if lag_ms > self._settings.lag_max_ms:
            self._grace_until = Instant(self._now + self._settings.grace_ms)

    # --- time

    def next_deadline(self) -> Instant | None:
        """Return when `handle_timer` must be called next, or None if no timeout is pending."""
        due = [when for peer in self._peers.values() if (when := self._due(peer)) is not None]
        return min(due, default=None)

    def is_calm_until(self, when: Instant) -> bool:
        """Return True only if peers are monitored, and no timeout ends by `when`. This is cheaper than `next_deadline`."""
        oldest = when - self._settings.suspect_ms
        return bool(self._peers) and all(
            peer.last_seen_at > oldest and peer.first_refused_at is None
            for peer in self._peers.values()
        )

    def handle_timer(self, now: Instant) -> Sequence[Transition]:
        """Move each peer whose timeout has expired along ALIVE, SUSPECT, DOWN, OUT. Return one transition for each step taken."""
        self._advance(now)
        planned = None if self.is_calm_until(self._now) else self.next_deadline()
        if planned is None or planned > self._now:
            return []
        self.loop_lag(self._now, self._now - planned)
        found: list[Transition] = []
        for name, peer in self._peers.items():
            while (when := self._due(peer)) is not None and when <= self._now:
                found.append(self._downgrade(name, peer))
        return found

    # --- queries

    def health(self, peer: NodeId) -> Health:
        """Return a peer's health. A peer that is not monitored is OUT."""
        known = self._peers.get(peer)
        return Health.OUT if known is None else known.health

    def is_in_grace_period(self, now: Instant) -> bool:
        """Return whether failure detection is suspended because the local event loop has recently lagged."""
        return max(now, self._now) < self._grace_until

    # --- internals

    def _advance(self, now: Instant) -> None:
        # Keep time monotonic, even if the caller's clock is not.
        self._now = max(now, self._now)

    def _learn_round_trip(self, peer: _Peer, rtt_ms: float) -> None:
        if peer.round_trip is None:
            peer.round_trip = _Average(rtt_ms, (rtt_ms / 2) ** 2)
        else:
            peer.round_trip.learn(rtt_ms, self._settings.weight)

    def _due(self, peer: _Peer) -> Instant | None:
        """Return when the peer will move to the next worse health state unless a heartbeat arrives. None if it is OUT."""
        match peer.health:
            case Health.ALIVE:
                limit_ms, refused_at = self._suspect_after_ms(peer), peer.first_refused_at
            case Health.SUSPECT:
                limit_ms, refused_at = self._down_after_ms(peer), self._gone_at(peer)
            case Health.DOWN:
                limit_ms, refused_at = self._settings.out_ms, None
            case Health.OUT:
                return None
        when = peer.last_seen_at + limit_ms
        if refused_at is not None:
            when = min(when, refused_at)
        return Instant(max(when, self._grace_until))

    def _downgrade(self, name: NodeId, peer: _Peer) -> Transition:
        silence_ms = self._now - peer.last_seen_at
        before, peer.health = peer.health, Health(peer.health + 1)
        limits_ms = {
            Health.SUSPECT: self._suspect_after_ms(peer),
            Health.DOWN: self._down_after_ms(peer),
            Health.OUT: self._settings.out_ms,
        }
        reason = Reason.SILENCE if silence_ms >= limits_ms[peer.health] else Reason.REFUSED
        return Transition(name, before, peer.health, reason, silence_ms)

    def _gone_at(self, peer: _Peer) -> Instant | None:
        """Return the time of the peer's latest refused connection, if the refusals have lasted long enough to declare it down.

        Return None if they span less than the setting `refused_down_ms`. Such a peer may only be restarting.
        """
        if peer.first_refused_at is None or peer.last_refused_at is None:
            return None
        lasted_ms = peer.last_refused_at - peer.first_refused_at
        return peer.last_refused_at if lasted_ms >= self._settings.refused_down_ms else None

    def _suspect_after_ms(self, peer: _Peer) -> int:
        return self._timeout_ms(peer, self._z_suspect, self._settings.suspect_ms)

    def _down_after_ms(self, peer: _Peer) -> int:
        return self._timeout_ms(peer, self._z_down, self._settings.down_ms)

    def _timeout_ms(self, peer: _Peer, deviations: float, limit_ms: int) -> int:
        deviation_ms = max(peer.interval.deviation, self._deviation_min_ms)
        estimate_ms = peer.interval.mean + deviations * deviation_ms + peer.slack_ms
        return math.ceil(min(max(estimate_ms, limit_ms), limit_ms * self._settings.stretch_max))


# --- the tail of the normal distribution: P(y or more deviations late) = 1 / (1 + exp(y * (A + B * y * y)))

_A: Final = 1.5976
_B: Final = 0.070566
_LN_10: Final = math.log(10)


def _phi(deviations: float) -> float:
    exponent = deviations * (_A + _B * deviations * deviations)
    # log10(1 + e^x), without overflow where x is large.
    return max(exponent, 0.0) / _LN_10 + math.log1p(math.exp(-abs(exponent))) / _LN_10


def _deviations(phi: float) -> float:
    """Return how many standard deviations late a heartbeat must be for the suspicion level to reach `phi`. Uses bisection."""
    low, high = -10.0, 100.0
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if _phi(middle) < phi else (low, middle)
    return high
