"""Cluster time: a node whose system clock disagrees with the majority of the nodes uses the majority's time instead.

Every part of a cluster node reads a `CorrectedClock`. Timestamps, data IDs, signatures, sessions and the age limits of all jobs
therefore stay right when one system clock is wrong. If the majority of the system clocks jumps, all nodes follow the jump. Data
is then protected by `objstore.model.trusted_time`, a separate estimate of the time that ignores jumps.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from statistics import median_low
from typing import Final, NamedTuple, Protocol, runtime_checkable

import structlog

from objstore.cluster.peers.peer import BEAT
from objstore.model.errors import ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.trusted_time import BootClock
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router, is_unknown_method
from objstore.runtime.tasks import gather, until_tick

__all__ = ["CLOCK_WORD", "ClusterTime", "CorrectedClock", "MachineClock"]

CLOCK_WORD: Final = 2
"""Index of the shared memory word that tells worker processes the cluster time at which this machine booted, in Unix ms.

The word holds 0 if the server does not use a cluster time.
"""
_TOLERANCE_MS: Final = 10_000
"""The clock error limit. A node whose system clock is this far from the cluster time, or further, uses the cluster time."""
_START_TOLERANCE_MS: Final = 60_000
"""The clock skew allowed when a cluster starts: most responding nodes' clocks must be closer than this to their median.

Release 0.1.0 has the same limit.
"""
_CALL_S: Final = 2.0
_COMPARE_S: Final = 5.0
_CHECK_S: Final = 1.0
"""Interval between checks for a jump of the local system clock. A jump triggers a comparison with the other nodes' clocks."""
_UNCONFIRMED_S: Final = 0.2
_REMEDY: Final = "synchronize it with NTP (`timedatectl set-ntp true`)"

_log = structlog.get_logger("objstore.clock")


@runtime_checkable
class MachineClock(Clock, BootClock, Protocol):
    """A machine's uncorrected clocks: the system (wall) clock, the monotonic clock and the time since boot."""


class CorrectedClock:
    """A `Clock` that returns the system time while that is close to the cluster time, and otherwise the cluster time."""

    def __init__(self, system: MachineClock) -> None:
        self.system = system
        self.monotonic_s, self.uptime = system.monotonic_s, system.uptime
        self.base_ms = system.now() - self.boot_ms()
        """When this machine booted, in Unix ms of cluster time. Add the uptime to get the current cluster time.

        It is updated when the nodes compare their clocks, so a jump of the system clock alone does not change it.
        """
        self._publish: Callable[[int], None] | None = None
        """Set by `publish_to`. None until then, and always on a node without worker processes."""

    def set_base(self, base_ms: int) -> None:
        self.base_ms = base_ms
        if self._publish is not None:
            self._publish(max(base_ms, 1))

    def publish_to(self, publish: Callable[[int], None]) -> None:
        """Register a callback that passes the cluster time to worker processes.

        `publish` is called now and after each update. It receives the cluster time at which this machine booted, in Unix ms.
        """
        self._publish = publish
        self.set_base(self.base_ms)

    def boot_ms(self) -> int:
        """Return the time since boot. Unlike the monotonic clock, it includes the time that the machine was suspended."""
        return self.uptime().elapsed_ms

    def now(self) -> Instant:
        system = self.system.now()
        agreed = self.base_ms + self.uptime().elapsed_ms
        return system if abs(system - agreed) < _TOLERANCE_MS else Instant(agreed)

    def error_ms(self) -> int:
        """Return how far the system clock is ahead of the cluster time (negative if behind), or 0 if it is within tolerance."""
        error_ms = self.system.now() - self.base_ms - self.boot_ms()
        return 0 if abs(error_ms) < _TOLERANCE_MS else error_ms

    async def follow(self, read_base_ms: Callable[[], int]) -> None:
        """In a worker: copy the cluster time of the main process until cancelled."""
        while True:
            with suppress(ObjstoreError):  # The worker is about to exit.
                self.base_ms = read_base_ms()
            await asyncio.sleep(until_tick(_CHECK_S))


class _Reading(NamedTuple):
    """The clocks of one node, in milliseconds."""

    system: int
    corrected: int
    is_confirmed: bool
    """Whether the node's last comparison of clocks with its peers established the cluster time, so that `corrected` is valid."""

    def minus(self, boot_ms: int) -> _Reading:
        return _Reading(self.system - boot_ms, self.corrected - boot_ms, self.is_confirmed)


_READ: Final = Method[None, _Reading]("clock.cluster", _CALL_S)


def _agree(own: _Reading, others: Sequence[_Reading], nodes_count: int) -> int | None:
    """Derive the cluster time from the clocks of this node (`own`) and of its peers.

    Return None if too few clocks agree and no node has established the cluster time yet, as can happen at startup.
    """
    systems = [reading.system for reading in (own, *others)]
    median = median_low(systems)

    def count_within(tolerance_ms: int) -> int:
        return sum(abs(system - median) < tolerance_ms for system in systems)

    if 2 * count_within(_TOLERANCE_MS) > nodes_count:
        return own.system if abs(own.system - median) < _TOLERANCE_MS else median
    if own.is_confirmed:
        return own.corrected
    if confirmed := [reading.corrected for reading in others if reading.is_confirmed]:
        return median_low(confirmed)
    # At a cold start, the majority of the responding nodes decides.
    return median if others and 2 * count_within(_START_TOLERANCE_MS) > len(systems) else None


class ClusterTime:
    """Compares this node's clock with its peers' clocks, and corrects it to the majority's time. Runs in the main process."""

    def __init__(self, clock: CorrectedClock, peers: Sequence[RemoteNode]) -> None:
        self._clock = clock
        self._peers = peers
        self._is_confirmed = False
        self._logged_error = False

    def register(self, router: Router) -> None:
        router.register_immediate(_READ, lambda _: self._own())

    def notice(self) -> str:
        """Return a warning for the operator if the system clock is wrong, or else an empty string."""
        if not (error_ms := self._clock.error_ms()):
            return ""
        return f"the system clock is {_distance(error_ms)} the time of the cluster, which this node uses instead: {_REMEDY}"

    async def start(self, report_wait: Callable[[str], None]) -> None:
        """Adopt the cluster time (the time on which most nodes agree) at startup.

        Wait as long as the clocks conflict and no majority agrees on a time. Meanwhile, call `report_wait` with the reason.
        """
        while cause := await self.compare():
            report_wait(cause)
            await asyncio.sleep(_UNCONFIRMED_S)

    async def run(self) -> None:
        """Periodically compare this node's clock with its peers' clocks, and correct it. Runs until cancelled."""
        due_s = 0.0
        while True:
            await asyncio.sleep(until_tick(_CHECK_S) if self._is_confirmed else _UNCONFIRMED_S)
            now_s = self._clock.monotonic_s()
            if now_s >= due_s or not self._is_confirmed or self._clock.error_ms():
                due_s = now_s + _COMPARE_S
                await self.compare()

    async def compare(self) -> str:
        """Compare this node's clock with those of the responding peers, and correct it.

        If the clocks conflict and no majority agrees on a time, return a message for the operator. Otherwise return an empty
        string.
        """
        clock, peers = self._clock, [peer for peer in self._peers if peer.is_connected]
        readings = zip(peers, await gather(map(self._read, peers)), strict=True)
        others = {peer.address: reading for peer, reading in readings if reading is not None}
        own = self._own().minus(clock.boot_ms())
        agreed = _agree(own, [*others.values()], len(self._peers) + 1)
        self._is_confirmed = agreed is not None
        clock.set_base(own.system if agreed is None else agreed)
        self._log_change()
        for address, reading in others.items() if agreed is None else ():
            if abs(ahead_ms := reading.system - own.system) >= _START_TOLERANCE_MS:
                return (
                    f"the clock of {address} is {_distance(ahead_ms)} the clock of this node, and no majority agrees with "
                    f"either: start more nodes, or find the wrong clock and {_REMEDY}"
                )
        return ""

    def _own(self) -> _Reading:
        return _Reading(self._clock.system.now(), self._clock.now(), self._is_confirmed)

    async def _read(self, peer: RemoteNode) -> _Reading | None:
        """Read a peer's clocks, or return None if the peer is slow or fails.

        This machine's time since boot is subtracted from each value, so that readings from different moments can be compared.
        """
        asked_ms = self._clock.boot_ms()
        try:
            reading = await _read_clocks(peer)
        except ObjstoreError:
            return None
        now_ms = self._clock.boot_ms()
        is_timely = now_ms - asked_ms <= _CALL_S * MS_PER_SECOND  # This process may have paused.
        return reading.minus((asked_ms + now_ms) // 2) if is_timely else None

    def _log_change(self) -> None:
        error_ms = self._clock.error_ms()
        if error_ms and not self._logged_error:
            _log.error("system_clock_wrong", ahead_ms=error_ms)
        elif self._logged_error and not error_ms:
            _log.info("system_clock_right")
        self._logged_error = bool(error_ms)


async def _read_clocks(peer: RemoteNode) -> _Reading:
    try:
        return await _READ.call(peer, None)
    except ObjstoreError as error:
        if not is_unknown_method(error):
            raise
    # A node of release 0.1.0, which connects only if the two system clocks are close.
    system = (await BEAT.call(peer, None, timeout_s=_CALL_S)).clock
    return _Reading(system, system, is_confirmed=False)


def _distance(ahead_ms: int) -> str:
    """Format a clock offset, such as "30 s ahead of". It is rounded to 10 seconds, so that jitter rarely changes the text."""
    return f"{round(abs(ahead_ms), -4) // MS_PER_SECOND:,} s {'ahead of' if ahead_ms > 0 else 'behind'}"
