"""Peer liveness: feeds heartbeats and scheduling lag to the failure detector, and publishes its verdicts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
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

__all__ = ["LivenessMonitor"]

_LOOK_S: Final = 0.2
"""How often at least the own lateness is measured: a process that stood still must know it before it judges."""

_log = structlog.get_logger("objstore.peers")


class LivenessMonitor:
    """What this node thinks of the others, for as long as `run` runs."""

    def __init__(self, clock: Clock, settings: DetectorSettings) -> None:
        self._clock = clock
        self._detector = FailureDetector(settings)
        self._news = asyncio.Event()
        self.on_change: Callable[[Transition], None] = lambda _transition: None
        """Told of every change of mind."""

    def add(self, node: NodeId) -> None:
        """Begin to watch a node."""
        self._detector.add(node, self._now())

    def remove(self, node: NodeId) -> None:
        """Stop watching a node."""
        self._detector.remove(node)

    def health(self, node: NodeId) -> Health:
        """Return what is thought of a node."""
        return self._detector.health(node)

    def heard(self, node: NodeId, round_trip_ms: float | None = None) -> None:
        """Take note of an answer."""
        for transition in self._detector.heartbeat(node, self._now(), round_trip_ms):
            self._tell(transition)

    def refused(self, node: NodeId) -> None:
        """Take note that nobody listens where a node should be."""
        self._detector.connection_refused(node, self._now())
        self._news.set()

    async def run(self) -> None:
        """Come to verdicts until cancelled. They are made here alone, where lateness has been noticed before."""
        while True:
            self._news.clear()
            planned = self._clock.monotonic_s() + self._pause_s()
            try:
                async with asyncio.timeout(self._pause_s()):
                    await self._news.wait()
            except TimeoutError:
                pass
            late_ms = (self._clock.monotonic_s() - planned) * 1000
            self._detector.loop_lag(self._now(), max(0.0, late_ms))
            for transition in self._detector.handle_timer(self._now()):
                self._tell(transition)

    def _pause_s(self) -> float:
        deadline = self._detector.next_deadline()
        if deadline is None:
            return _LOOK_S
        return min(max((deadline - self._now()) / 1000, 0.001), _LOOK_S)

    def _tell(self, transition: Transition) -> None:
        tell = _log.info if transition.after is Health.ALIVE else _log.warning
        tell(
            f"node_{transition.after.name.lower()}",
            node=transition.peer,
            reason=transition.reason.name.lower(),
            silence_ms=transition.silence_ms,
        )
        self.on_change(transition)

    def _now(self) -> Instant:
        return Instant(int(self._clock.monotonic_s() * 1000))
