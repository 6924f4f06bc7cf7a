"""Shard backup: hard-links each shard where possible, otherwise copies it, and verifies the result in both cases.

A link shares its bytes with the source, which may have been damaged since it was last verified. A file that fails is therefore
replaced by the next source: the previous backup, the store, the trash of its drives, and then the older backups.
Only a file from the previous backup or an interrupted run can remain unverified, if the operator asks for that (`rotation`).
"""

from __future__ import annotations

import errno
import os
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import apsw

from objstore.backup.file_errors import writing
from objstore.backup.shards.links import link_to_sibling, remember_origin, saved_path
from objstore.backup.shards.rotation import Rotation
from objstore.backup.shards.unfinished import Reuse, Unfinished
from objstore.integrity.extent_check import DriveFindings, ExtentCheck
from objstore.model.errors import Corrupt, CorruptShard, ShardMissing
from objstore.model.names import DriveId
from objstore.model.objects import Extent
from objstore.replication.data_rings import DataRings
from objstore.replication.erasure_coding import shard_bytes
from objstore.sqlite.opening import NO_SPACE
from objstore.storage.format import PREFIX_BYTES, NewShard, ShardId, encode_prefix
from objstore.storage.layout import shard_path
from objstore.storage.open_shards import verify_file
from objstore.storage.trash import trash_paths

__all__ = [
    "ShardSaver",
    "copy_shard",
    "is_full",
    "link",
    "link_shard",
    "link_unless_due",
    "write_shard",
]

_HOPELESS: Final = (errno.ENOENT, errno.EROFS, *NO_SPACE)
"""Link errors that would also make a copy fail."""


@dataclass(slots=True)
class ShardSaver:
    """Saves the shards of extents, each in the backup directory of its drive."""

    sources: Mapping[DriveId, Path]
    """The store's directories, by ring slot."""
    targets: Mapping[DriveId, Path]
    earlier: Sequence[Mapping[DriveId, Path]]
    """The same directories in the earlier backups, newest first."""
    unfinished: Unfinished
    rings: DataRings
    rotation: Rotation
    saved: int = 0
    unverified: int = 0
    copied_bytes: int = 0
    has_gaps: bool = False
    """Whether `try_save` has left out a shard."""
    degraded: set[ShardId] = field(default_factory=set)
    """Damaged shards that were left out of extents which can still be read."""
    _counting: threading.Lock = field(default_factory=threading.Lock)

    def try_save(self, home: DriveId, shard_id: ShardId, payload_bytes: int) -> None:
        """Save a shard if any source is intact. Different drives may be saved from different threads."""
        try:
            self._save(set(), home, shard_id, payload_bytes)
        except ShardMissing:
            self.has_gaps = True

    def save(self, extent: Extent) -> bool:
        """Save all intact shards of an extent that are not saved yet. Return whether the backup has enough to read it."""
        damaged: set[ShardId] = set()
        is_readable = self.visit(extent, partial(self._save, damaged))
        if is_readable:
            self.degraded |= damaged
        return is_readable

    def visit(self, extent: Extent, action: Callable[[DriveId, ShardId, int], None]) -> bool:
        """Call `action` for each shard on the saved drives, with its payload size.

        Return whether it succeeded for enough shards to read the extent.
        """

        def act(home: DriveId, shard_id: ShardId) -> None:
            block_bytes = min(extent.block_size, extent.size - shard_id.block * extent.block_size)
            action(home, shard_id, shard_bytes(extent.scheme, block_bytes))

        check = ExtentCheck(extent, self.rings)
        check.run(dict.fromkeys(self.targets, DriveFindings()), act)
        return check.is_readable

    def _save(
        self, damaged: set[ShardId], home: DriveId, shard_id: ShardId, payload_bytes: int
    ) -> None:
        """Save a shard where the catalog will look for it. Raises `ShardMissing` if no source is intact."""
        drive = self.targets[home]
        target = shard_path(drive, shard_id)
        if target.exists():
            return  # The walk can return an extent twice.
        target.parent.mkdir(parents=True, exist_ok=True)
        previous = self.earlier[0].get(home) if self.earlier else None
        copied_bytes, reuse = 0, Reuse.VERIFIED
        if not link_to_sibling(drive, shard_id):
            wanted = target, shard_id, payload_bytes, self.rotation
            reuse = self.unfinished.take_over(drive, *wanted)
            if reuse is Reuse.NONE and link_unless_due(previous, *wanted):
                reuse = Reuse.UNVERIFIED
            if reuse is Reuse.NONE:
                copied_bytes = self._save_verified(damaged, home, shard_id, target)
            remember_origin(drive, shard_id)
        with self._counting:
            self.saved += 1
            self.unverified += reuse is Reuse.UNVERIFIED
            self.copied_bytes += copied_bytes

    def _save_verified(
        self, damaged: set[ShardId], home: DriveId, shard_id: ShardId, target: Path
    ) -> int:
        """Take a shard from the first intact source, and return the number of bytes copied."""
        for source in self._candidates(shard_id, home):
            try:
                is_linked = link_shard(source, target, shard_id)
                copied_bytes = 0 if is_linked else copy_shard(source, target, shard_id)
            except FileNotFoundError:  # Other errors are those of the backup's disk.
                continue
            except Corrupt:
                damaged.add(shard_id)
            else:
                damaged.discard(shard_id)
                return copied_bytes
        raise ShardMissing

    def _candidates(self, shard_id: ShardId, home: DriveId) -> Iterator[Path]:
        for drives in self.earlier[:1]:
            if home in drives:
                yield saved_path(drives[home], shard_id)
        others = (path for slot, path in self.sources.items() if slot != home)
        for directory in (self.sources[home], *others):
            yield shard_path(directory, shard_id)
            yield from trash_paths(directory, shard_id.name)
        for drives in self.earlier:
            yield from (saved_path(directory, shard_id) for directory in drives.values())


def link_unless_due(
    previous: Path | None, target: Path, shard_id: ShardId, payload_bytes: int, rotation: Rotation
) -> bool:
    """Link a shard from a drive of the previous backup without reading it.

    Return False if the shard is new, must be verified, or has the wrong size there.
    """
    if previous is None or rotation.is_due(shard_id):
        return False
    source = saved_path(previous, shard_id)
    try:
        size = source.stat().st_size
    except OSError:
        return False
    try:
        return size == PREFIX_BYTES + payload_bytes and link(source, target)
    except FileNotFoundError:
        return False


def link_shard(source: Path, target: Path, shard_id: ShardId) -> bool:
    """Link and verify a shard. Return False if it must be copied. Raises `Corrupt` and leaves nothing if it is damaged."""
    if not link(source, target):
        return False
    try:
        verify_file(target, shard_id)
    except (Corrupt, OSError) as error:
        target.unlink()
        raise CorruptShard(f"{source} is damaged: {error}") from error
    return True


def link(source: Path, target: Path) -> bool:
    """Create a hard link. Return False if the caller should copy instead. Raises `OSError` if a copy would fail too."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in _HOPELESS:
            raise
        return False
    return True


def copy_shard(source: Path, target: Path, shard_id: ShardId) -> int:
    """Copy and verify a shard. A failed copy is deleted.

    Raises `Corrupt` for a damaged or unreadable source, and `OSError` for a missing source or an unwritable target.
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


def write_shard(drive: Path, shard: NewShard) -> None:
    """Create and verify the file of a shard, without syncing it. Raises `OSError`."""
    shard_id = shard.header.shard_id
    path = shard_path(drive, shard_id)
    with writing(path), path.open("xb") as file:
        file.write(encode_prefix(shard))
        file.write(shard.payload)
    try:
        verify_file(path, shard_id)
    except Corrupt as error:
        raise OSError(errno.EIO, "the file differs from what was written", str(path)) from error


def is_full(error: BaseException) -> bool:
    """Return whether an error is due to a full disk or an exceeded disk quota."""
    return isinstance(error, apsw.FullError) or (
        isinstance(error, OSError) and error.errno in NO_SPACE
    )
