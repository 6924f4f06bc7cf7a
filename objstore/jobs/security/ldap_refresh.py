"""The job that applies removals and group changes in the LDAP directory to the users' records."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.model.instant import Clock, Instant

__all__ = ["LdapRefreshJob"]


class LdapRefreshJob(Job):
    """Starts a pass early enough that it ends within `period_s` of the start of the previous one."""

    name = "ldap-refresh"
    scope = Scope.COORDINATOR

    def __init__(
        self, refresh: Callable[[], Awaitable[None]], period_s: float, clock: Clock
    ) -> None:
        super().__init__()
        self._refresh = refresh
        self._period_s = period_s
        self._clock = clock
        self._ended = Instant(0)

    async def work(self) -> JobState:
        started_s = self._clock.monotonic_s()
        await self._refresh()
        took_s, self._ended = self._clock.monotonic_s() - started_s, self._clock.now()
        self.interval_s = max(0.9 * self._period_s - 2 * took_s, 0.1 * self._period_s)
        return JobState.IDLE

    async def status(self) -> JobStatus:
        return JobStatus(ended=self._ended)
