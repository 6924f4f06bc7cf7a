"""What one run of `objstore-node backup` reports to the store, for `status` and the console."""

from __future__ import annotations

from typing import Literal, TypeAlias

import msgspec

from objstore.model.instant import Instant

__all__ = ["BackupOutcome", "BackupResult"]

BackupOutcome: TypeAlias = Literal["complete", "incomplete", "failed"]
"""These stand for the exit codes 0, 1 and 2. A run that failed has created no backup."""


class BackupResult(msgspec.Struct, frozen=True, kw_only=True):
    """One run of the backup command."""

    outcome: BackupOutcome
    duration_s: float = 0.0
    folder: str = ""
    """The absolute path of the backup on the machine that ran the command. After a failure, the path given with `--to`."""
    is_one_copy: bool = False
    """Whether the backup has one copy of everything, instead of every drive's shards and catalog."""
    buckets: int = 0
    """The number of buckets in the backup."""
    excluded_buckets: tuple[str, ...] = ()
    """The buckets that the operator left out."""
    shards: int = 0
    copied_bytes: int = 0
    """The bytes that the previous backup did not have."""
    verified_percent: int = 100
    ran_command: bool = False
    """Whether the command of `--then` ran and succeeded."""
    problems: tuple[str, ...] = ()
    """Why the run failed or is incomplete."""
    finished: Instant = Instant(0)
    """A cluster takes it from its own clock."""
    omitted_buckets: int = 0
    """The number of further excluded buckets. A stored result names only the first ones."""
    omitted_problems: int = 0
    """The number of further problems."""
