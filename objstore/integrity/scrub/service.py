"""The scrub as the rest of a node sees it: its jobs, its RPC handlers, the operator's commands and its metrics.

A server starts with this module only. The code that verifies and repairs is imported when the first pass needs it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from objstore.cluster.control.keys import SCRUB_KEY
from objstore.integrity.scrub import calls
from objstore.integrity.scrub.findings import Finding, Findings
from objstore.integrity.scrub.parts import ScrubParts
from objstore.integrity.scrub.state import PassRecord, ScrubState, change_state, read_state
from objstore.jobs.job import Job, JobState, JobStatus, Scope
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import PartitionId
from objstore.model.plural import counted
from objstore.observability.metrics import Gauge
from objstore.rpc.router import Router
from objstore.runtime.tasks import TimedEvent, until_tick, wait_for_event
from objstore.service.object_data.lost_data import LISTED, NEW

if TYPE_CHECKING:
    from objstore.integrity.scrub.local import LocalScrub
    from objstore.integrity.scrub.nodes import Nodes
    from objstore.integrity.scrub.report import Report

__all__ = ["Scrub"]

_FIRST_PASS_S: Final = 600.0
"""No scheduled pass starts this soon after the node, so short-lived servers never scrub."""
_PRUNE_BATCH: Final = 100
_SEARCH_WAIT_S: Final = 5.0
_SEARCH_POLL_S: Final = 0.02
_SEARCH_PAUSE_MAX_S: Final = 600.0
"""An incomplete search is repeated after a pause that doubles up to this, because each reads the whole catalog."""
_LOSS_REPORT_S: Final = 10.0
"""Losses within this time share one `Report`, because loading it reads the whole list."""


class Scrub:
    """The scrub of one node."""

    def __init__(self, parts: ScrubParts) -> None:
        self.parts = parts
        self.state = ScrubState()
        """As of the last `refresh`."""
        self.unrecoverable_count = 0
        self.wake = TimedEvent()
        self._search = _DamageSearch(self)
        self.jobs = (_Scrubber(self), _ScrubStatus(self), self._search)
        self._findings = Findings(parts.control)
        self._loss_report: tuple[int, float, Report] | None = None
        """Its pass number, its expiry time and the report."""
        self._first_pass_s = monotonic() + min(_FIRST_PASS_S, parts.settings.scrub_interval_s)

    def register(self, router: Router) -> None:
        method: Any
        for method in calls.METHODS:
            router.register(method, partial(self._serve, method.name))

    async def command(self, change: Callable[[ScrubState], None]) -> None:
        """Change the state on behalf of an operator."""
        self.state = await change_state(self.parts.control, change)
        self.wake.set()

    async def refresh(self) -> None:
        """Read the state, then count the list, so that the count includes everything that a finished pass found."""
        state = await read_state(self.parts.control)
        self.state, self.unrecoverable_count = state, await self._findings.count()

    async def count_unrecoverable(self) -> int:
        self.unrecoverable_count = await self._findings.count()
        return self.unrecoverable_count

    async def report_loss(self, partition: PartitionId, lost: Reference, cause: str) -> bool:
        """List an extent that another job found unrecoverable. Return False instead if its damage is superseded.

        The entry belongs to the latest pass, so that one keeps it.
        """
        from objstore.integrity.scrub.report import Report  # noqa: PLC0415 - see the module docstring

        state = await read_state(self.parts.control)
        number = state.latest_number
        cached = self._loss_report
        if cached is None or cached[0] != number or cached[1] < monotonic():
            report = Report(self.parts, self.connect(), PassRecord(number, self.parts.clock.now()))
            await report.load()
            cached = self._loss_report = number, monotonic() + _LOSS_REPORT_S, report
        subject = calls.Subject.of(lost)
        is_listed = await cached[2].add(partition, subject, cause, data_id=lost.extent.data_id)
        if cached[2].has_overflowed and not state.retry_after:
            # The alarm ends when the listed objects are gone, so a pass has to list the others.
            await change_state(self.parts.control, self._schedule_retry)
        self.unrecoverable_count = self.unrecoverable_count or await self._findings.count()
        return is_listed

    def _schedule_retry(self, state: ScrubState) -> None:
        state.retry_after = self.parts.clock.now()

    async def unrecoverable(
        self, after: str = "", limit: int = _PRUNE_BATCH
    ) -> tuple[list[tuple[str, Finding]], str | None]:
        """Return a page of the list and the marker of the next one. Entries of deleted objects are removed on the way."""
        entries = await self._findings.page(after, limit)
        if not entries:
            return [], None
        from objstore.integrity.scrub.pruning import prune  # noqa: PLC0415 - see the module docstring

        kept = await prune(self.parts, self.connect(), entries)
        self.unrecoverable_count = await self._findings.count()
        return kept, entries[-1][0] if len(entries) == limit else None

    async def wait_for_names(self) -> bool:
        """Wait briefly until the names of all unreadable data are listed, and return whether they are."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_SEARCH_WAIT_S):
                while any(
                    one.value == NEW for one in (await self.parts.lost_data.marks()).values()
                ):
                    self._search.wake.set()
                    await asyncio.sleep(_SEARCH_POLL_S)
                return True
        return False

    async def snapshots_holding(self, findings: Sequence[Finding]) -> list[list[str]]:
        from objstore.integrity.scrub.pruning import snapshots_holding  # noqa: PLC0415 - see the module docstring

        return await snapshots_holding(self.parts, self.connect(), findings) if findings else []

    async def dismiss(self, bucket: str, key: bytes, version_id: str) -> int:
        """End the alarm for damaged versions that are no longer current, and return their number."""
        from objstore.integrity.scrub.pruning import dismiss  # noqa: PLC0415 - see the module docstring

        count = await dismiss(self.parts, self.connect(), bucket, key, version_id)
        await self.refresh()
        return count

    def next_pass(self, state: ScrubState, now: Instant) -> Instant | None:
        due = state.due(now, self.parts.settings.scrub_interval_s)
        wait_ms = int((self._first_pass_s - monotonic()) * MS_PER_SECOND)
        return None if due is None else Instant(max(due, now + wait_ms))

    def notice(self) -> str:
        """Return the problem for the store's status. It is served without authentication, so it names no object."""
        if not self.unrecoverable_count:
            return ""
        count = counted(self.unrecoverable_count, "damaged object")
        return f"{count} cannot be repaired; `objstore-node scrub list` shows which"

    def connect(self) -> Nodes:
        from objstore.integrity.scrub.nodes import Nodes  # noqa: PLC0415 - see the module docstring

        return Nodes(self.parts, self._serve)

    async def _serve(self, method: str, request: Any) -> Any:
        return await self._local.handlers[method](request)

    @cached_property
    def _local(self) -> LocalScrub:
        from objstore.integrity.scrub.local import LocalScrub  # noqa: PLC0415 - see the module docstring

        return LocalScrub(self.parts)


class _Scrubber(Job):
    """Starts scheduled passes, and runs the current one."""

    name = "scrubber"
    title = "scrub"
    scope = Scope.COORDINATOR
    interval_s = 2.0

    def __init__(self, scrub: Scrub) -> None:
        super().__init__()
        self._scrub = scrub

    async def work(self) -> JobState:
        scrub = self._scrub
        scrub.wake.clear()
        control, state = scrub.parts.control, ScrubState()
        self._start_if_due(state)
        # Until the first pass there is no item, and reading a missing item asks etcd.
        if state.current or await control.list(SCRUB_KEY, limit=1):
            state = await change_state(control, self._start_if_due)
        if state.current is not None and not state.is_paused:
            from objstore.integrity.scrub.run import ScrubPass  # noqa: PLC0415 - see the module docstring

            await ScrubPass(scrub.parts, scrub.connect(), state.current).run()
            await scrub.refresh()
        elif state.current is None:
            await scrub.parts.lost_data.guard_links(None)
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        await wait_for_event(self._scrub.wake, until_tick(self.interval_s))

    async def status(self) -> JobStatus | None:
        # A rebuild that has just ended may have added to the list.
        await (
            self._scrub.refresh if self._scrub.state.current else self._scrub.count_unrecoverable
        )()
        state = self._scrub.state
        record = state.current or state.last
        if record is None:
            return None
        is_running = state.current is not None and not state.is_paused
        status = JobStatus(is_running=is_running, done=record.objects, is_paused=state.is_paused)
        part = replace(status, total=max(record.objects, record.objects_total))
        parts = {record.bucket or "all buckets": part} if state.current else {}
        return replace(status, ended=state.last_complete, parts=parts)

    def _start_if_due(self, state: ScrubState) -> None:
        now = self._scrub.parts.clock.now()
        if self._scrub.next_pass(state, now) == now:
            state.start(now)


class _DamageSearch(Job):
    """Lists all names of the data that a read, a repair or a pass has found unreadable."""

    name = "damage-search"
    scope = Scope.COORDINATOR
    interval_s = 2.0

    def __init__(self, scrub: Scrub) -> None:
        super().__init__()
        self._scrub = scrub
        self.wake = TimedEvent()
        self._searched: set[tuple[str, int]] = set()
        self._pause_s = self._ended_s = 0.0

    async def work(self) -> JobState:
        scrub, parts = self._scrub, self._scrub.parts
        self.wake.clear()
        marks = [one for one in (await parts.lost_data.marks()).values() if one.value != LISTED]
        waiting = {(one.key, one.revision) for one in marks}
        if waiting - self._searched:
            self._pause_s = 0.0
        if marks and monotonic() >= self._ended_s + self._pause_s:
            from objstore.integrity.scrub.search import NameSearch  # noqa: PLC0415 - see the module docstring

            record = PassRecord((await read_state(parts.control)).latest_number, parts.clock.now())
            await NameSearch(parts, scrub.connect(), record, marks).run()
            self._searched, self._ended_s = waiting, monotonic()
            self._pause_s = min(2 * self._pause_s or self.interval_s, _SEARCH_PAUSE_MAX_S)
            await scrub.refresh()
        return JobState.IDLE

    async def wait_for_work(self) -> None:
        await wait_for_event(self.wake, until_tick(self.interval_s))


class _ScrubStatus(Job):
    """Keeps the status and the metrics of every node current. On the coordinator it also prunes the list, a page at a time."""

    name = "scrub-status"
    scope = Scope.NODE
    interval_s = 10.0

    def __init__(self, scrub: Scrub) -> None:
        super().__init__()
        self._scrub = scrub
        self._after = ""
        self._damaged: set[PartitionId] = set()
        self._scrubbed: set[PartitionId] = set()

    async def _scrub_damaged_replicas(self) -> None:
        """Start one pass for replicas that stay damaged, because their files cannot be replaced."""
        scrub = self._scrub
        damaged = set() if scrub.parts.host is None else scrub.parts.host.damaged_partitions()
        lasting, self._damaged = damaged & self._damaged, damaged
        self._scrubbed &= damaged

        def start(state: ScrubState) -> None:
            if state.current is None and not state.is_paused:
                state.start(scrub.parts.clock.now())

        if lasting - self._scrubbed and scrub.state.current is None and not scrub.state.is_paused:
            await scrub.command(start)
            self._scrubbed = lasting

    async def work(self) -> JobState:
        scrub = self._scrub
        await scrub.refresh()
        await self._scrub_damaged_replicas()
        if scrub.unrecoverable_count and scrub.parts.is_coordinator():
            self._after = (await scrub.unrecoverable(self._after))[1] or ""
        return JobState.IDLE

    def gauges(self) -> Iterator[Gauge]:
        scrub = self._scrub
        clock, settings = scrub.parts.clock, scrub.parts.settings

        def latest() -> PassRecord:
            return scrub.state.current or scrub.state.last or PassRecord(0, Instant(0))

        rows: dict[str, tuple[str, Callable[[], float]]] = {
            "running": (
                "1 while a scrub pass is running.",
                lambda: scrub.state.current is not None and not scrub.state.is_paused,
            ),
            "paused": ("1 while the scrub is paused.", lambda: scrub.state.is_paused),
            "progress_ratio": (
                "Progress of the current or the last scrub pass, from 0 to 1.",
                lambda: latest().percent / 100,
            ),
            "overdue": (
                "1 if scrub passes are scheduled, but none has been complete for two intervals and one day.",
                lambda: scrub.state.is_overdue(clock.now(), settings.scrub_interval_s),
            ),
            "last_complete_seconds": (
                "Unix time at which the last complete scrub of the whole store ended; 0 before the first.",
                lambda: scrub.state.last_complete / MS_PER_SECOND,
            ),
            "found": (
                "Damaged shards, rows and catalog replicas that the current or the last scrub pass found.",
                lambda: latest().found,
            ),
            "repaired": (
                "Damaged shards, rows and catalog replicas that the current or the last scrub pass repaired.",
                lambda: latest().repaired,
            ),
            "unrecoverable_objects": (
                "Damaged objects that the scrub or a rebuild cannot repair.",
                lambda: scrub.unrecoverable_count,
            ),
        }
        for name, (meaning, read) in rows.items():
            yield Gauge(f"objstore_scrub_{name}", meaning, read)
