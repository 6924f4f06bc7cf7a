"""The clock guard: keeps a node's trusted time (`objstore.model.trusted_time`), saves it, and compares it with the peers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import structlog

from objstore.cluster.control.keys import CLOCKS
from objstore.cluster.control.store import ControlStore
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import CorruptRecord
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import NodeId
from objstore.model.trusted_time import (
    BootClock,
    ClockState,
    TrustedTime,
    Uptime,
    advance,
    agree,
    resume,
)
from objstore.model.versioned import RecordCodec
from objstore.observability.metrics import Gauge
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["TRUSTED_TIME", "ClockGuard"]

TRUSTED_TIME: Final = Method[None, TrustedTime]("clock.trusted", 10.0)
"""Workers have no estimate of their own. They ask the main process."""
_ESTIMATE: Final = Method[None, Instant]("clock.estimate", 2.0)
_ACCEPT: Final = Method[None, None]("clock.accept", 10.0)

_CODEC: Final = RecordCodec(ClockState, version=1)
_ALARM_MS: Final = 10_000
_ACCEPT_SPREADS_MS: Final = 30_000
"""For this long, peers that have not accepted their clocks yet cannot outvote a node that has."""
_SAVE_EVERY_MS: Final = 3_600_000
_SAVE_ASLEEP_EVERY_MS: Final = 15 * 24 * _SAVE_EVERY_MS
"""After a reboot, a state that is older than 30 days looks like a jump of the clock."""
_SAVE_STEP_MS: Final = 5_000
"""The state is also saved when the offset, or the estimate relative to the boot clock, has changed by this much."""

_log = structlog.get_logger("objstore.clock")


class ClockGuard(Job):
    """The source of trusted time in a main process. A clock without a boot clock, such as a test's, is trusted as it is."""

    name = "clock-guard"
    scope = Scope.NODE

    def __init__(
        self,
        clock: Clock,
        control: ControlStore,
        node_id: NodeId | None,
        peers: Sequence[RemoteNode] = (),
        correction_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        """`node_id` is None on a gateway, which saves nothing and starts from the time of its peers."""
        super().__init__()
        self.correction_ms = correction_ms
        """How far the system clock is ahead of `clock`, which on a cluster node is the cluster time."""
        self._clock = clock
        self._boot_clock = clock if isinstance(clock, BootClock) else None
        self._control = control
        self._key = None if node_id is None or self._boot_clock is None else CLOCKS + node_id
        self._peers = peers
        self._state = self._from_wall_clock()
        self._saved: ClockState | None = None
        self._is_alarmed = False
        self._ignores_peers_until_ms = 0

    async def load(self) -> None:
        """Continue from the saved state and the time of the peers. Call it before serving."""
        # A listing reads only the mirror. `get` asks etcd for a missing item, and fails while etcd has no leader.
        items = () if self._key is None else await self._control.list(self._key, limit=1)
        item = next((item for item in items if item.key == self._key), None)
        try:
            self._saved = None if item is None else _CODEC.decode(item.value)
        except CorruptRecord as error:
            _log.error("clock_state_damaged", cause=str(error))
        if self._saved is not None:
            now = self._from_wall_clock()
            self._state = resume(self._saved, now.uptime, now.wall)
        await self._compare_with_peers(has_vote=self._key is not None)

    def register(self, router: Router) -> None:
        async def estimate(_request: None) -> Instant:
            return self.state().estimate

        router.register(_ESTIMATE, estimate)
        router.register(_ACCEPT, lambda _: self._accept_here())

    def state(self) -> ClockState:
        now = self._from_wall_clock()
        return now if self._boot_clock is None else advance(self._state, now.uptime, now.wall)

    def earliest(self) -> Instant:
        """Return the time that decides whether a retention period has ended or data has expired."""
        return self.state().trusted.earliest

    async def read(self) -> TrustedTime:
        return self.state().trusted

    async def accept(self) -> list[str]:
        """Make every node trust its wall clock as it is now. Return the addresses of the nodes that did not respond."""
        _, errors = await _ACCEPT.broadcast(self._peers, None)
        await self._accept_here()
        return [peer.address for peer in errors]

    def notice(self) -> str:
        """Return a text for the operator while the wall clock is not trusted."""
        offset_ms = self.state().offset_ms
        if abs(offset_ms) < _ALARM_MS:
            return ""
        direction, effect = "ahead of", "Object lock and lifecycle rules use the trusted time"
        if offset_ms < 0:
            direction, effect = "behind", "Default retention periods start at the trusted time"
        return (
            f"the system clock is {abs(offset_ms) // MS_PER_SECOND:,} s {direction} the trusted time. {effect}. "
            "Correct the clock, or run `objstore-node clock --accept` if it is right"
        )

    async def work(self) -> JobState:
        self._state = self.state()
        await self._compare_with_peers(has_vote=True)
        self._log_change()
        every_ms = _SAVE_ASLEEP_EVERY_MS if self.are_drives_asleep() else _SAVE_EVERY_MS
        if self._saved is None or _is_outdated(self._saved, self._state, every_ms):
            await self._save()
        return JobState.IDLE

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_clock_offset_seconds",
            "How far the system clock is ahead of the trusted time; negative if it is behind.",
            lambda: (self.state().offset_ms + self.correction_ms()) / MS_PER_SECOND,
        )

    def _from_wall_clock(self) -> ClockState:
        uptime = Uptime("", 0) if self._boot_clock is None else self._boot_clock.uptime()
        wall = self._clock.now()
        return ClockState(uptime, wall, wall)

    async def _compare_with_peers(self, *, has_vote: bool) -> None:
        started_ms = self.state().uptime.elapsed_ms
        responses, _ = await _ESTIMATE.broadcast(self._peers, None)
        if responses and started_ms >= self._ignores_peers_until_ms:
            state = self.state()
            votes = [*responses.values(), *([state.estimate] if has_vote else [])]
            self._state = agree(state, votes, state.uptime.elapsed_ms - started_ms)

    async def _accept_here(self) -> None:
        _log.warning("clock_accepted", offset_ms=self.state().offset_ms)
        self._state = self._from_wall_clock()
        self._ignores_peers_until_ms = self._state.uptime.elapsed_ms + _ACCEPT_SPREADS_MS
        self._log_change()
        await self._save()

    def _log_change(self) -> None:
        offset_ms = self._state.offset_ms
        was_alarmed, self._is_alarmed = self._is_alarmed, abs(offset_ms) >= _ALARM_MS
        if self._is_alarmed and not was_alarmed:
            _log.error("clock_untrusted", offset_ms=offset_ms)
        elif was_alarmed and not self._is_alarmed:
            _log.info("clock_trusted")

    async def _save(self) -> None:
        state = self._state
        if self._key is not None:
            await self._control.put(self._key, _CODEC.encode(state))
        self._saved = state


def _is_outdated(saved: ClockState, state: ClockState, every_ms: int) -> bool:
    elapsed_ms = state.uptime.elapsed_ms - saved.uptime.elapsed_ms
    changes = (state.offset_ms - saved.offset_ms, state.estimate - saved.estimate - elapsed_ms)
    is_other_boot = state.uptime.boot_id != saved.uptime.boot_id
    return is_other_boot or elapsed_ms >= every_ms or max(map(abs, changes)) >= _SAVE_STEP_MS
