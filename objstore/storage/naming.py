"""Gives shards their names: as a new file, or as a link to an intact file of the same origin.

All calls block and raise `OSError`. The caller syncs the directories afterwards.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from objstore.model.errors import Corrupt, CorruptShard
from objstore.model.names import DriveId
from objstore.storage.direct_reads import DirectReads
from objstore.storage.format import PREFIX_BYTES, NewShard, ShardId, encode_prefix
from objstore.storage.new_files import NewFiles
from objstore.storage.open_shards import OpenShards, read_once
from objstore.storage.origins import Origins
from objstore.storage.system_calls import System

__all__ = ["Naming"]


@dataclass(frozen=True, kw_only=True)
class Naming:
    """The naming of shards on one drive."""

    drive_id: DriveId
    quarantine: Path
    system: System
    new_files: NewFiles
    origins: Origins
    direct: DirectReads
    open_shards: OpenShards
    sync: Callable[[int], None]
    sync_directory: Callable[[Path], None]

    def publish(self, shard: NewShard, path: Path, synced: int | None = None) -> bool:
        """Give a shard its name. Return False if an identical shard already had that name.

        `synced` is an unnamed file that already holds the shard durably.
        """
        prefix, shard_id = encode_prefix(shard), shard.header.shard_id
        if synced is None and shard.is_fresh and shard_id.origin is shard_id:
            with suppress(FileExistsError):
                self.new_files.create(path, prefix, shard.payload)
                return True
        name = partial(self._name, shard=shard, path=path)
        with self.origins.exclusive(shard_id):
            for source in self.origins.siblings(shard_id):
                # The source can be damaged, be removed, or have too many links.
                with suppress(OSError, Corrupt):
                    self._require_content(source, shard_id, prefix)
                    is_new = name(partial(self.system.link, source))
                    self.origins.remember(shard_id, source)
                    return is_new
            if synced is None:
                is_new = self.new_files.publish(path, prefix, shard.payload, name)
            else:
                is_new = name(partial(self.system.link_unnamed, synced))
            self.origins.remember(shard_id, None)
            return is_new

    def _require_content(self, path: Path, shard_id: ShardId, prefix: bytes) -> None:
        """Raise `Corrupt` unless a file is intact and has this header and these checksums."""
        with path.open("rb", buffering=0) as file:
            if file.read(PREFIX_BYTES) != prefix:
                raise CorruptShard("a shard differs from another of its origin", shard=path.name)
            self.direct.verify(file.fileno(), shard_id)
            self.sync(file.fileno())  # Its upload may have been interrupted before the sync.

    def _name(self, link: Callable[[Path], None], shard: NewShard, path: Path) -> bool:
        """Link a shard file under its final name. Return False if an identical shard already has that name.

        If a corrupt file has that name, it is moved to the quarantine directory and replaced.
        """
        try:
            link(path)
        except FileExistsError:
            if self._has_identical(shard, path):
                return False
            self.system.rename(path, self.quarantine / path.name)
            self.open_shards.drop((shard.header.shard_id,))
            link(path)
        return True

    def _has_identical(self, shard: NewShard, path: Path) -> bool:
        """Return True if the stored shard with the same ID has the same payload, and False if the stored shard is corrupt.

        Raises `CorruptShard` if the stored shard is intact but has a different payload.
        """
        shard_id = shard.header.shard_id
        with path.open("rb", buffering=0) as file:
            try:
                size = self.direct.verify(file.fileno(), shard_id).payload_bytes
                held = read_once(file.fileno(), shard_id, 0, size)
            except (OSError, CorruptShard):
                return False
            self.sync(file.fileno())
        if held != memoryview(shard.payload):
            raise CorruptShard(
                "a different shard with this name already exists",
                drive=self.drive_id,
                shard=shard_id.name,
            )
        # The earlier write may have been interrupted before its syncs.
        self.sync_directory(path.parent)
        return True
