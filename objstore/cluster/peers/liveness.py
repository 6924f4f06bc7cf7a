"""Peer liveness: feeds heartbeats and scheduling lag to the failure detector, and publishes its verdicts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import structlog

from objstore.cluster.failure_detector import (
    DetectorSettings,
    FailureDetector,
    Health,
    Transition,
)
from objstore.model.instant import Clock, Instant
from objstore.model.names import NodeId
from objstore.runtime.tasks import QUIET_S, Changes, TimedEvent, until_tick, wait_for_event

__all__ = ["LivenessMonitor"]

_POLL_S: Final = 0.5
"""The longest interval, in seconds, between checks for event loop lag.

Without these checks, a process that was paused would wrongly conclude that its peers had been silent. The checks run on the
same timer ticks as this node's heartbeats, so the measured lag also shows how late those heartbeats were sent.
"""

_log = structlog.get_logger("objstore.peers")


class LivenessMonitor:
    """Tracks the health of this node's peers while `run` is running."""

    def __init__(self, clock: Clock, settings: DetectorSettings) -> None:
        self._clock = clock
        self._detector = FailureDetector(settings)
        self._wakeup = TimedEvent()
        self.heartbeats: Counter[str] = Counter()
        """How often each node has responded since this process started."""
        self.changes = Changes()
        """Notified when a peer comes or goes, or its connection, its health or the content of its heartbeats changes."""
        self.drive_digests: dict[NodeId, int] = {}
        """From the last heartbeat of each node."""
        self.reported: dict[NodeId, Health] = {}
        """In a worker: the verdicts of the main process. Each counts until this process hears from that node."""
        self._resting: set[NodeId] = set()
        self.on_change: Callable[[Transition], None] | None = None
        """Called for every change in a peer's health.

        It is None while a node joins its cluster, and in a command. A change is then only logged and announced through `changes`.
        """

    def add(self, node: NodeId) -> None:
        if self._detector.health(node) is Health.OUT:
            self._detector.add(node, self._now())
            self._wakeup.set()

    def remove(self, node: NodeId) -> None:
        self._detector.remove(node)
        self._resting.discard(node)

    @contextmanager
    def resting(self, node: NodeId) -> Iterator[None]:
        """Expect no heartbeats from a node for the length of the block."""
        self._detector.remove(node)
        self._resting.add(node)
        try:
            yield
        finally:
            if node in self._resting:
                self._resting.remove(node)
                self.add(node)

    def health(self, node: NodeId) -> Health:
        own = Health.ALIVE if node in self._resting else self._detector.health(node)
        return max(own, self.reported.get(node, own))

    def record_heartbeat(self, node: NodeId, round_trip_ms: float | None = None) -> None:
        """Record a response from a node as a heartbeat."""
        self.heartbeats[node] += 1
        self.reported.pop(node, None)
        for transition in self._detector.heartbeat(node, self._now(), round_trip_ms):
            self._wakeup.set()
            self._report(transition)

    def refused(self, node: NodeId) -> None:
        """Record that a node refused a connection."""
        self._detector.connection_refused(node, self._now())
        self._wakeup.set()

    async def run(self) -> None:
        """Run the failure detector until cancelled. It also measures event loop lag, to avoid blaming peers for a local stall."""
        while True:
            self._wakeup.clear()
            pause_s = self._pause_s()
            planned = self._clock.monotonic_s() + pause_s
            await wait_for_event(self._wakeup, pause_s)
            lag_ms = (self._clock.monotonic_s() - planned) * 1000
            self._detector.loop_lag(self._now(), max(0.0, lag_ms))
            for transition in self._detector.handle_timer(self._now()):
                self._report(transition)

    def _pause_s(self) -> float:
        tick_s = until_tick(_POLL_S)
        if self._detector.is_calm_until(Instant(self._now() + int(tick_s * 1000))):
            return tick_s
        if (deadline := self._detector.next_deadline()) is None:
            return until_tick(QUIET_S)
        return min(max((deadline - self._now()) / 1000, 0.001), tick_s)

    def _report(self, transition: Transition) -> None:
        log = _log.info if transition.after is Health.ALIVE else _log.warning
        log(
            f"node_{transition.after.name.lower()}",
            node=transition.peer,
            reason=transition.reason.name.lower(),
            silence_ms=transition.silence_ms,
        )
        self.changes.notify()
        if self.on_change is not None:
            self.on_change(transition)

    def _now(self) -> Instant:
        return Instant(int(self._clock.monotonic_s() * 1000))
