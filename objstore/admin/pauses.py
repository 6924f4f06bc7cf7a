"""The admin API operation `POST resume`, which resumes the paused jobs of a restored backup."""

from __future__ import annotations

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.jobs.pauses import Kind, Pauses

__all__ = ["resume_operation"]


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
        meaning="Resume lifecycle, replication or notifications in a store that was restored from a backup.",
        serve=resume,
        takes=JobsToResume,
        gives=PausedJobs,
        action="objstore:ChangeCluster",
    )
