"""The origin index of a drive, by which the names of one shard share a file after they were written one by one.

    tmp/origins/XX/NAME    a hard link to the file of a linked shard, under the name of its origin (`docs/formats/drive.md`)

Only a write of a linked shard adds an entry, so uploads and ordinary copies add none. The index is a hint. It is never synced,
its errors are ignored, and a missing entry costs one more file. All methods block, and any entry can vanish at any time.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from threading import Condition, Lock
from time import time  # noqa: TID251 - only compared with the times of files
from typing import Final

from objstore.storage.format import DIRECTORIES_COUNT, ShardId, parse_name
from objstore.storage.layout import ORIGINS_NAME, files_in, origin_entry, remove_folder, shard_path
from objstore.storage.system_calls import System

__all__ = ["Origins"]

_IDLE_S_MAX: Final = 30 * 86_400
"""An entry expires when no name of its file has changed for this long. That is more than two scrubs at the default interval."""
_PRUNE_STEP_FILES: Final = 10_000


class Origins:
    """Finds the file that a drive already has for a shard under another name."""

    def __init__(self, directory: Path, system: System) -> None:
        self._root = directory
        self._folder = directory / ORIGINS_NAME
        self._system = system
        self._is_used = self._folder.exists()
        """Without an index, an upload makes no system call here."""
        self._writing: set[ShardId] = set()
        self._written = Condition()
        self._pruning = Lock()
        self._unpruned: Iterator[tuple[Path, os.stat_result]] | None = None

    @contextmanager
    def exclusive(self, shard_id: ShardId) -> Iterator[None]:
        """Wait for other writes with the same origin. Healing handles neighboring keys at once, and those are often copies."""
        origin = shard_id.origin
        with self._written:
            while origin in self._writing:
                self._written.wait()
            self._writing.add(origin)
        try:
            yield
        finally:
            with self._written:
                self._writing.remove(origin)
                self._written.notify_all()

    def siblings(self, shard_id: ShardId) -> list[Path]:
        """Return the existing files that should have the same content as a shard. They are not verified."""
        origin = shard_id.origin
        paths = (
            [origin_entry(self._root, shard_id)] if self._is_used or origin is not shard_id else []
        )
        if origin is not shard_id:
            paths.append(shard_path(self._root, origin))
        return [path for path in paths if os.access(path, os.F_OK)]

    def remember(self, shard_id: ShardId, source: Path | None) -> None:
        """Index the file of a linked shard, which was just linked to `source` or newly written. It replaces an unusable one."""
        if shard_id.origin is shard_id or source == (entry := origin_entry(self._root, shard_id)):
            return
        self._is_used = True
        with suppress(OSError):
            for folder in (self._folder, entry.parent):
                with suppress(FileExistsError):
                    self._system.make_directory(folder)
            with suppress(FileNotFoundError):
                self._system.unlink(entry)
            self._system.link(shard_path(self._root, shard_id), entry)

    def holds(self, name: str, status: os.stat_result) -> bool:
        """Return whether one of the links of a shard file is an entry of the index."""
        found = self._find(name) if status.st_nlink > 1 else None
        return found is not None and found[1].st_ino == status.st_ino

    def release(self, name: str) -> int:
        """After a shard file was removed, remove its entry if that is the last link. Return the bytes that this freed."""
        found = self._find(name)
        return self._remove(*found) if found and found[1].st_nlink == 1 else 0

    def prune(self) -> None:
        """Examine the next entries. Remove the expired ones, and those whose last other link went with a backup or a crash."""
        with self._pruning, suppress(OSError):
            self._is_used = self._folder.exists()
            entries, self._unpruned = self._unpruned or self._entries(), None
            count = 0
            for path, status in islice(entries, _PRUNE_STEP_FILES):
                count += 1
                if status.st_nlink == 1 or time() - status.st_ctime > _IDLE_S_MAX:
                    self._remove(path, status)
            self._unpruned = entries if count == _PRUNE_STEP_FILES else None

    def close(self) -> None:
        """Release the folder that `prune` keeps open."""
        self._unpruned = None

    def _entries(self) -> Iterator[tuple[Path, os.stat_result]]:
        """Yield all entries, and remove the folders that are empty afterwards."""
        if not self._is_used:
            return
        for number in range(DIRECTORIES_COUNT):
            folder = self._folder / f"{number:02x}"
            yield from files_in(folder)
            with suppress(OSError):
                remove_folder(folder)
        remove_folder(self._folder)

    def _find(self, name: str) -> tuple[Path, os.stat_result] | None:
        if self._is_used and (shard_id := parse_name(name)) is not None:
            entry = origin_entry(self._root, shard_id)
            with suppress(OSError):
                return entry, entry.stat()
        return None

    def _remove(self, entry: Path, status: os.stat_result) -> int:
        with suppress(OSError):
            self._system.unlink(entry)
            return status.st_size
        return 0
