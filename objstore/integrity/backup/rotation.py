"""Partial verification: which of the shards that a backup links from the previous one it reads again.

Each shard is in one of 100 groups, by the hash of its name. A backup verifies the groups that follow those of the backup before
it, so every shard has its turn, also if the percentage changes.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

import xxhash

from objstore.integrity.backup.manifest import backups_in
from objstore.storage.format import ShardId

__all__ = ["EVERYTHING", "Rotation", "next_rotation"]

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


EVERYTHING: Final = Rotation(0, _GROUPS)


def next_rotation(to: Path, store: str, percent: int) -> Rotation:
    """Return the turn of a store's next backup below `to`. After a backup that was not verified, it covers everything."""
    earlier = [manifest for _, manifest in backups_in(to, store)]
    is_trusted = bool(earlier) and earlier[-1].problems is not None
    start = max((manifest.rotation_end for manifest in earlier), default=0)
    return Rotation(start, percent if is_trusted else _GROUPS)
