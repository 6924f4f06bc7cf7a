"""The text for the progress of a rebuild or a rebalance."""

from __future__ import annotations

from typing import TYPE_CHECKING

from objstore.cli.output import format_size
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.jobs.heal_progress import HealProgress

__all__ = ["duration_text", "progress_text"]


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
