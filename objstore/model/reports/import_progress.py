"""The progress that `objstore-node import` publishes to its destination."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

__all__ = ["FAILURES_MAX", "TEXT_MAX", "ImportFailure", "ImportProgress", "ImportState"]

FAILURES_MAX: Final = 20
TEXT_MAX: Final = 1024

ImportState = Literal["copying", "watching", "verifying", "finished", "failed", "stopped"]
_Text = Annotated[str, Meta(max_length=TEXT_MAX)]
_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class ImportFailure(Struct, frozen=True):
    """Something that was not imported. The key is empty for a bucket, and the bucket too for an IAM entity."""

    bucket: _Text
    key: _Text
    version_id: _Text
    reason: _Text


class ImportProgress(Struct, kw_only=True):
    """The counters of one run of the importer."""

    versions_copied: _Count = 0
    bytes_copied: _Count = 0
    versions_left: _Count = 0
    bytes_left: _Count = 0
    is_listed: bool = False
    """Whether the source has been listed, so that the backlog is known."""
    deleted: _Count = 0
    failed: _Count = 0
    """Failures of the current pass, or of the last one between passes."""
    failures: Annotated[list[ImportFailure], Meta(max_length=FAILURES_MAX)] = []
    """The first of those failures."""
    bytes_per_second: _Count = 0
    lag_seconds: _Count | None = None
    """The time since the last complete pass began. Later changes at the source may be missing."""
    error: _Text = ""
    """The cause of the request that is being retried, or of the end of the last pass."""
