"""Job status across a cluster: any node collects it from all nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from objstore.jobs.job import JobStatus, Scope
from objstore.jobs.runner import JobRunner
from objstore.model.instant import Instant
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["ClusterActivity", "JobActivity", "combine"]

_PARTS_MAX: Final = 100


class JobFigures(msgspec.Struct, frozen=True, kw_only=True):
    """The job status of one node. Nodes of the release fadf873 read and write only the fields before `jobs`."""

    repairs: int = 0
    garbage: int = 0
    rebuild_left: int = 0
    rebuilt: int = 0
    is_sweeping: bool = False
    swept: int = 0
    sweep_ended: Instant = Instant(0)
    silent: tuple[str, ...] = ()
    jobs: dict[str, JobStatus] = {}

    @classmethod
    def of(cls, jobs: dict[str, JobStatus]) -> JobFigures:
        repair, garbage, rebuild, sweep = (
            jobs.get(name, JobStatus()) for name in ("repair", "garbage", "rebuild", "sweep")
        )
        return cls(
            repairs=repair.left or 0,
            garbage=garbage.left or 0,
            rebuild_left=rebuild.left or 0,
            rebuilt=rebuild.done or 0,
            is_sweeping=sweep.is_running,
            swept=sweep.done or 0,
            sweep_ended=sweep.ended,
            jobs=jobs,
        )

    def statuses(self) -> Mapping[str, JobStatus]:
        return self.jobs or {
            "repair": JobStatus.of_queue(self.repairs),
            "garbage": JobStatus.of_queue(self.garbage),
            "rebuild": JobStatus(left=self.rebuild_left, done=self.rebuilt),
            "sweep": JobStatus(
                is_running=self.is_sweeping, done=self.swept, ended=self.sweep_ended
            ),
        }


class ClusterActivity(NamedTuple):
    """The job status of all nodes, combined."""

    jobs: dict[str, JobStatus]
    silent: list[str]
    """The addresses of the nodes that did not respond."""


_FIGURES: Final = Method[None, JobFigures]("jobs.figures", 2.0)


class JobActivity:
    """Collects job status from this node and its peers."""

    def __init__(
        self, runner: JobRunner, peers: Sequence[RemoteNode], unaligned: Callable[[], int]
    ) -> None:
        """`unaligned` counts this node's catalog partitions whose replicas have to move. No job does that work."""
        self._unaligned = unaligned
        self._runner = runner
        self._peers = peers

    def register(self, router: Router) -> None:
        router.register(_FIGURES, self._respond)

    async def collect(self, timeout_s: float | None = None) -> ClusterActivity:
        jobs = (await self._respond(None)).jobs
        responses, errors = await _FIGURES.broadcast(self._peers, None, timeout_s=timeout_s)
        shared = {
            job.title or job.name for job in self._runner.jobs if job.scope is Scope.COORDINATOR
        }
        for figures in responses.values():
            for name, status in figures.statuses().items():
                jobs[name] = combine(jobs.get(name, JobStatus()), status, is_shared=name in shared)
        return ClusterActivity(jobs, [peer.address for peer in errors])

    async def _respond(self, _request: None) -> JobFigures:
        jobs = await self._runner.statuses()
        if left := self._unaligned():
            jobs["catalog-rebalance"] = JobStatus.of_queue(left)
        for status in jobs.values():  # The counts of the job still include these subjects.
            for subject in sorted(status.parts)[_PARTS_MAX:]:
                del status.parts[subject]
        return JobFigures.of(jobs)


def combine(one: JobStatus, other: JobStatus, *, is_shared: bool = False) -> JobStatus:
    """Add the counts of two nodes. For a coordinator job both describe the same work, so the larger count is used.

    The result takes over `one.parts`.
    """

    def count(first: int | None, second: int | None) -> int | None:
        if first is None or second is None:
            return second if first is None else first
        return max(first, second) if is_shared else first + second

    parts = one.parts
    for subject, part in other.parts.items():
        parts[subject] = combine(parts.get(subject, JobStatus()), part, is_shared=is_shared)
    return JobStatus(
        is_running=one.is_running or other.is_running,
        left=count(one.left, other.left),
        done=count(one.done, other.done),
        ended=max(one.ended, other.ended),
        error=one.error or other.error,
        progress=one.progress or other.progress,
        total=count(one.total, other.total),
        is_paused=one.is_paused or other.is_paused,
        parts=parts,
        is_blocked={job.is_blocked for job in (one, other) if job.is_running} == {True},
    )
