"""The admin API operations on background jobs: their status on all nodes, their resumption, and the healing throttle."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal, TypeAlias, get_args

import msgspec
from msgspec.structs import astuple

from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.admin.redaction import job_error
from objstore.cluster.control.store import ControlStore
from objstore.jobs.activity import JobActivity
from objstore.jobs.heal_progress import HealProgress
from objstore.jobs.healing.rebalance_progress import read_throttle, set_throttle
from objstore.jobs.job import JobStatus
from objstore.jobs.pauses import Kind, Pauses
from objstore.s3.syntax.dates import iso_date

__all__ = [
    "Activity",
    "HealingThrottle",
    "Job",
    "OtherJob",
    "activity_operation",
    "resume_operation",
    "throttle_operations",
]

_StandardJob: TypeAlias = Literal["repair", "rebuild", "move", "sweep", "garbage"]
"""The released API limits `Activity.jobs` to these names."""


class OtherJob(msgspec.Struct, frozen=True):
    """A background job."""

    name: str
    is_running: bool
    left: int | None
    """Remaining items; null if unknown. Each node counts a queue up to 1,000."""
    done: int | None
    """Items completed in the current or last run."""
    ended: str | None
    error: str = ""
    """Why the last attempt failed; empty if it succeeded. The job is retried."""
    progress: HealProgress | None = None
    """The remaining work and time of a running rebuild or rebalance."""
    total: int | None = None
    is_paused: bool = False
    """A paused rebalance also has `is_running`, because it has not finished."""
    parts: list[OtherJob] = []
    """The unfinished work by subject, such as a bucket, which is the `name`. Each node reports up to 100."""
    is_blocked: bool = False
    """All of the remaining work was tried, and waits for a drive that is offline or full."""


class Job(OtherJob, frozen=True):
    """A background job that every version reports."""

    name: _StandardJob


class Activity(msgspec.Struct, frozen=True):
    """The background jobs of the store."""

    jobs: list[Job]
    silent: list[str] = []
    """The addresses of nodes that did not respond. Their work is not counted."""
    other_jobs: list[OtherJob] = []
    """Further jobs that report progress or are failing."""


def _view(principal: AdminPrincipal, name: str, job: JobStatus) -> OtherJob:
    ended, error = iso_date(job.ended) if job.ended else None, job_error(principal, job.error)
    fields = job.is_running, job.left, job.done, ended, error, job.progress, job.total
    parts = [_view(principal, subject, job.parts[subject]) for subject in sorted(job.parts)]
    return OtherJob(name, *fields, job.is_paused, parts, job.is_blocked)


def activity_operation(activity: JobActivity) -> Operation:
    async def serve(principal: AdminPrincipal, _: Nothing) -> Activity:
        statuses, silent = await activity.collect()
        others = {name: _view(principal, name, job) for name, job in statuses.items()}
        standard = [others.pop(name) for name in statuses if name in get_args(_StandardJob)]
        return Activity([Job(*astuple(job)) for job in standard], silent, list(others.values()))

    return Operation(
        method="GET",
        path="activity",
        summary="Get the status of repair, rebalancing and other background jobs.",
        serve=serve,
        action="objstore:GetActivity",
    )


class JobsToResume(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The kinds of jobs to resume. A kind that is not paused is ignored."""

    kinds: list[Kind]


class PausedJobs(msgspec.Struct, frozen=True):
    """The kinds of jobs that are still paused."""

    paused: list[Kind]


def resume_operation(pauses: Pauses) -> Operation:
    async def resume(principal: AdminPrincipal, request: JobsToResume) -> PausedJobs:
        await pauses.resume(request.kinds, principal.now)
        return PausedJobs(pauses.paused)

    return Operation(
        method="POST",
        path="resume",
        summary="Resume lifecycle, replication or notifications in a store that was restored from a backup.",
        serve=resume,
        action="objstore:ChangeCluster",
    )


class HealingThrottle(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The throttle of repair, rebuild and rebalance."""

    percent: Annotated[int, msgspec.Meta(ge=0, le=100)]
    """The default is 50. 0 pauses the rebalance, and leaves repair and rebuild at the default."""


def throttle_operations(control: ControlStore) -> Iterator[Operation]:
    async def get(_principal: AdminPrincipal, _: Nothing) -> HealingThrottle:
        return HealingThrottle(await read_throttle(control))

    async def put(_principal: AdminPrincipal, request: HealingThrottle) -> HealingThrottle:
        await set_throttle(control, request.percent)
        return request

    yield Operation(
        method="GET",
        path="throttle",
        summary="Get the throttle of repair, rebuild and rebalance.",
        serve=get,
        action="objstore:GetCluster",
    )
    yield Operation(
        method="PUT",
        path="throttle",
        summary="Set the throttle of repair, rebuild and rebalance.",
        serve=put,
        action="objstore:ChangeCluster",
    )
