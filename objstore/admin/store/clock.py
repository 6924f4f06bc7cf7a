"""The admin API operations on trusted time: `GET clock` and `POST clock/accept`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.jobs.monitoring.clock_guard import ClockGuard
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.s3.syntax.dates import iso_date

__all__ = ["ClockStatus", "clock_operations"]

_OUTVOTED = "the system clock differs from the time of the cluster, which this node uses instead. Correct the clock"


class ClockStatus(msgspec.Struct, frozen=True):
    """The clocks of the node that responds."""

    system_time: str
    trusted_time: str
    offset_s: float
    """How far the system clock is ahead; negative if it is behind."""
    problem: str
    """Empty while the system clock is trusted."""
    silent: list[str] = []
    """The addresses of nodes that did not confirm `clock/accept`."""


def clock_operations(guard: ClockGuard) -> Iterator[Operation]:
    def status(silent: Sequence[str] = ()) -> ClockStatus:
        state, correction_ms = guard.state(), guard.correction_ms()
        system = Instant(state.wall + correction_ms)
        problem = guard.notice() or (_OUTVOTED if correction_ms else "")
        offset_s = (system - state.estimate) / MS_PER_SECOND
        times = iso_date(system), iso_date(state.estimate)
        return ClockStatus(*times, offset_s, problem, list(silent))

    async def get(_principal: AdminPrincipal, _: Nothing) -> ClockStatus:
        return status()

    async def accept(_principal: AdminPrincipal, _: Nothing) -> ClockStatus:
        return status(await guard.accept())

    yield Operation(
        method="GET",
        path="clock",
        summary="Compare the system clock with the trusted time of object lock and lifecycle rules.",
        serve=get,
        action="objstore:GetCluster",
    )
    yield Operation(
        method="POST",
        path="clock/accept",
        summary="Make every node trust its system clock after a jump.",
        serve=accept,
        action="objstore:ChangeCluster",
    )
