"""Shard backup: hard-links each shard where possible, and otherwise makes a verified copy.

Shards are immutable and their names are never reused, so a link to the file in the previous backup is as good as a copy. A shard
that is deleted during the backup is found in the trash of its drive.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import apsw

from objstore.integrity.backup.file_errors import writing
from objstore.model.errors import Corrupt, CorruptShard
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import located, shard_ids
from objstore.sqlite.file import NO_ROOM
from objstore.storage.format import ShardId
from objstore.storage.layout import TRASH_NAME, shard_path
from objstore.storage.shard_directory import verify_file

__all__ = ["ShardSaver", "copy_shard", "is_full", "link"]

_HOPELESS: Final = (errno.ENOENT, errno.EROFS, *NO_ROOM)
"""What keeps a link from being made, and would keep a copy as well."""


@dataclass(slots=True)
class ShardSaver:
    """Saves the shards of extents, each below the drive that it belongs to."""

    sources: Mapping[DriveId, Path]
    """The directories of the store by their names in the rings."""
    targets: Mapping[DriveId, Path]
    before: Mapping[DriveId, Path]
    """The same directories in the last backup."""
    rings: DataRings
    saved: int = 0
    copied_bytes: int = 0

    def save(self, extent: Extent) -> bool:
        """Save all shards of an extent that can be had; tell whether they are enough to read it."""
        is_readable = True
        for block in range(extent.blocks_count):
            homes = located(self.rings, extent, block)
            intact = sum(
                self._save(shard_id, home)
                for shard_id, home in zip(shard_ids(extent, block), homes, strict=True)
            )
            is_readable = is_readable and intact >= extent.scheme.k
        return is_readable

    def _save(self, shard_id: ShardId, home: DriveId | None) -> bool:
        """Save a shard where the catalogue will look for it; one without a place there is left out."""
        if home is None or home not in self.targets:
            return False
        target = shard_path(self.targets[home], shard_id)
        if target.exists():
            return True  # an object was copied: both refer to it
        target.parent.mkdir(parents=True, exist_ok=True)
        for source in self._candidates(shard_id, home):
            with suppress(
                FileNotFoundError, Corrupt
            ):  # other errors are those of the backup's disk
                if not link(source, target):
                    self.copied_bytes += copy_shard(source, target, shard_id)
                self.saved += 1
                return True
        return False

    def _candidates(self, shard_id: ShardId, home: DriveId) -> Iterator[Path]:
        if home in self.before:
            yield shard_path(self.before[home], shard_id)
        others = (path for slot, path in self.sources.items() if slot != home)
        for directory in (self.sources[home], *others):
            yield shard_path(directory, shard_id)
            yield directory / TRASH_NAME / shard_id.name


def link(source: Path, target: Path) -> bool:
    """Give a file a second name; tell whether it could be done. Raises `OSError` for what a copy would not mend."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in _HOPELESS:
            raise
        return False
    return True


def copy_shard(source: Path, target: Path, shard_id: ShardId) -> int:
    """Copy and verify a shard; nothing is left of one that is damaged.

    Raises `Corrupt` for a source that cannot be read, `OSError` for one that is not there and for a target that takes nothing.
    """
    try:
        content = source.read_bytes()
    except FileNotFoundError:
        raise
    except OSError as error:
        raise CorruptShard("shard cannot be read", reason=error.strerror or "") from error
    try:
        with writing(target):
            target.write_bytes(content)
            return verify_file(target, shard_id)
    except BaseException:
        target.unlink(missing_ok=True)
        raise


def is_full(error: Exception) -> bool:
    """Tell whether something went wrong because a disk is full, or a quota reached."""
    return isinstance(error, apsw.FullError) or (
        isinstance(error, OSError) and error.errno in NO_ROOM
    )
