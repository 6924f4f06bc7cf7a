"""Partial verification: which of the shards that a backup links from the previous one it reads again.

Each shard is in one of 100 groups, by the hash of its name. A backup verifies the groups that follow those of the backup before
it, so every shard has its turn, also if the percentage changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import xxhash

from objstore.backup.manifest import BackupManifest
from objstore.storage.format import ShardId

__all__ = ["Rotation", "next_rotation"]

_GROUPS: Final = 100


class Rotation(NamedTuple):
    """The groups that one backup verifies."""

    start: int
    """The sum of the percentages of all earlier backups."""
    percent: int

    @property
    def end(self) -> int:
        return self.start + self.percent

    def is_due(self, shard_id: ShardId) -> bool:
        if self.percent == _GROUPS:
            return True
        # Linked copies share a file, so they share a turn.
        group = xxhash.xxh3_64_intdigest(shard_id.origin.name.encode())
        return (group - self.start) % _GROUPS < self.percent


def next_rotation(earlier: Sequence[BackupManifest], percent: int, *, is_resumed: bool) -> Rotation:
    """Return the turn of the backup that follows the `earlier` ones of its series, oldest first.

    It covers everything after a backup that was not verified, and if there is nothing to take files from.
    """
    is_trusted = earlier[-1].problems is not None if earlier else is_resumed
    start = max((manifest.rotation_end for manifest in earlier), default=0)
    return Rotation(start, percent if is_trusted else _GROUPS)
