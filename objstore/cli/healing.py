"""The text for the progress of background jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from objstore.cli.output import format_size
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.admin.store.jobs import OtherJob
    from objstore.jobs.heal_progress import HealProgress

__all__ = ["duration_text", "progress_text", "work_text"]


def work_text(job: OtherJob) -> str:
    """Return the text that follows a job's state in `status` and `job list`."""
    if job.progress:
        return f": {progress_text(job.progress)}"
    cause = ", last attempt blocked by an offline or full drive" if job.is_blocked else ""
    if job.left is None:
        return ""
    left = counted(job.left, "partition") if job.name == "catalog-rebalance" else job.left
    return f", {left} remaining{cause}"


def progress_text(progress: HealProgress) -> str:
    if progress.is_counting:
        return f"counting its work, {progress.extents} objects and parts so far"
    left = f"{progress.extents_left} of {progress.extents} objects and parts left"
    text = f"{progress.percent}% done, {left} ({format_size(progress.bytes_left)})"
    return (
        text if progress.left_s is None else f"{text}, about {duration_text(progress.left_s)} to go"
    )


def duration_text(seconds: int) -> str:
    if seconds < 120:
        return counted(max(1, seconds), "second")
    return f"{round(seconds / 60)} minutes" if seconds < 7200 else f"{seconds / 3600:.1f} hours"
