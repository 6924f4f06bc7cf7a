"""Trusted time: an estimate of the time that does not follow jumps of the wall clock. Pure.

The estimate advances with the boot clock, which cannot be set. It approaches a wall clock that differs from it by at most 1% of
the elapsed time. A real correction is therefore followed in the end, and a wrong clock gains at most 15 minutes a day.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, NamedTuple, Protocol, TypeAlias, runtime_checkable

import msgspec

from objstore.model.instant import MS_PER_DAY, Instant

__all__ = [
    "BootClock",
    "ClockState",
    "ReadTrustedTime",
    "TrustedTime",
    "Uptime",
    "advance",
    "agree",
    "resume",
]

_SLEW_DIVISOR: Final = 100
_TOLERANCE_MS: Final = 1_000
"""A smaller difference is measurement error. It is never added to the estimate, so small steps do not accumulate."""
_DOWNTIME_MAX_MS: Final = 30 * MS_PER_DAY
"""After a reboot, a longer downtime counts as a jump of the clock."""
_UNSET_BEFORE: Final = 1_577_836_800_000
"""2020-01-01. An earlier time comes from a machine without a hardware clock, before its first synchronization."""


class Uptime(NamedTuple):
    """A reading of the boot clock. Readings can be compared only if they have the same, non-empty `boot_id`."""

    boot_id: str
    elapsed_ms: int


@runtime_checkable
class BootClock(Protocol):
    """A clock that also counts the time since boot, including suspension."""

    def uptime(self) -> Uptime: ...


class TrustedTime(msgspec.Struct, frozen=True, array_like=True):
    """The bounds of the present time. Both equal the wall clock unless it has jumped."""

    earliest: Instant
    """Decides whether a retention period has ended or data has expired."""
    latest: Instant
    """The start of a default retention period."""


ReadTrustedTime: TypeAlias = Callable[[], Awaitable[TrustedTime]]


class ClockState(msgspec.Struct, frozen=True, array_like=True):
    """The boot clock, the wall clock and the estimate at one moment."""

    uptime: Uptime
    wall: Instant
    estimate: Instant

    @property
    def offset_ms(self) -> int:
        """How far the wall clock is ahead of the estimate; negative if it is behind."""
        return self.wall - self.estimate

    @property
    def trusted(self) -> TrustedTime:
        return TrustedTime(
            Instant(min(self.wall, self.estimate + _TOLERANCE_MS)),
            Instant(max(self.wall, self.estimate - _TOLERANCE_MS)),
        )


def advance(state: ClockState, uptime: Uptime, wall: Instant) -> ClockState:
    """Return the state at a later moment in the same process."""
    if state.estimate < _UNSET_BEFORE:
        return ClockState(uptime, wall, wall)
    elapsed_ms = uptime.elapsed_ms - state.uptime.elapsed_ms
    expected, slew_ms = state.estimate + elapsed_ms, elapsed_ms // _SLEW_DIVISOR
    return ClockState(uptime, wall, Instant(_clamp(wall, expected - slew_ms, expected + slew_ms)))


def resume(saved: ClockState, uptime: Uptime, wall: Instant) -> ClockState:
    """Return the state at the start of a process, given the last one that was saved."""
    elapsed_ms = uptime.elapsed_ms - saved.uptime.elapsed_ms
    if not uptime.boot_id or uptime.boot_id != saved.uptime.boot_id or elapsed_ms < 0:
        # Only the wall clock can measure the downtime. It has either kept its offset or been corrected.
        downtimes = (wall - saved.wall, wall - saved.estimate)
        elapsed_ms = min((ms for ms in downtimes if 0 <= ms <= _DOWNTIME_MAX_MS), default=0)
    return ClockState(uptime, wall, Instant(saved.estimate + elapsed_ms))


def agree(state: ClockState, votes: Sequence[int], error_ms: int) -> ClockState:
    """Move the estimate to the median of the nodes' estimates, unless `error_ms` explains the difference.

    With an even number of votes, any time between the two middle ones is kept.
    """
    ordered = sorted(votes)
    agreed = _clamp(state.estimate, ordered[(len(votes) - 1) // 2], ordered[len(votes) // 2])
    if abs(agreed - state.estimate) <= error_ms + _TOLERANCE_MS:
        return state
    return ClockState(state.uptime, state.wall, Instant(agreed))


def _clamp(value: int, low: int, high: int) -> int:
    return max(low, min(value, high))
