"""The trash of a drive: deleted shards, which stay readable until they are purged (`docs/formats/drive.md`).

    trash/dated/TIME/NAME    deleted at or before TIME: the last millisecond of an hour, unless the folder was closed early
    trash/NAME               deleted by release 0.2.0 or earlier, at the file's modification time

A purge chooses folders by their names, so it reads only the entries that it removes. Folders are read as streams, never as lists.
All functions block and raise `OSError`. Several threads and processes may use one trash, so any entry can vanish at any time.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from threading import Lock
from typing import Final

from objstore.model.instant import Instant
from objstore.operating_system import machine
from objstore.storage.layout import TRASH_NAME, files_in, remove_folder
from objstore.storage.origins import Origins
from objstore.storage.system_calls import System

__all__ = ["DATED_NAME", "Trash", "trash_paths"]

DATED_NAME: Final = "dated"

_HOUR_MS: Final = 3_600_000
_NS_PER_MS: Final = 1_000_000
_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
_TAKEN: Final = (errno.EEXIST, errno.ENOTEMPTY)
_OPEN: Final = (errno.EACCES, errno.EBUSY)
"""How SMB and Windows refuse to rename or remove a folder in which a file is open. The next purge tries again."""
_MOVE_ATTEMPTS: Final = 3
_FREED_FILES_MAX: Final = 20_000
"""The most files that one write removes. The limit matters if they free nothing, as links to live shards do."""
_SMALL_FILES_MAX: Final = 1_000
"""With more undated files than this, they are examined once an hour instead of in every purge."""
_LINKED_FILES_MAX: Final = 100_000
"""The most files with several names that a measurement tracks. Further ones count as freeing nothing."""


def trash_paths(directory: Path, name: str) -> Iterator[Path]:
    """Yield the paths at which the trash of a data directory may hold a file, the latest deletions first."""
    trash = directory / TRASH_NAME
    tried: set[int] = set()
    # A purge may rename a folder meanwhile, so the search ends only when a listing shows no new one.
    while times := [time for time in _folder_times(trash / DATED_NAME) if time not in tried]:
        tried.update(times)
        yield from (trash / f"{DATED_NAME}/{time}/{name}" for time in reversed(times))
    yield trash / name


class Trash:
    """Adds files to the trash of one data directory, and removes them."""

    def __init__(self, directory: Path, system: System, on_removed: Callable[[str], None]) -> None:
        """`on_removed` gets the name of each purged file."""
        self.path = directory / TRASH_NAME
        self._dated = self.path / DATED_NAME
        self._system = system
        self._on_removed = on_removed
        self.origins = Origins(directory, system)
        """The index must not keep a file whose last name the trash removes."""
        self._undated_limit: Instant | None = None
        """The time limit of the last purge that examined many undated files."""
        self.freed_bytes = 0
        """The space that this process has freed. Concurrent removals can be missed."""
        self._freeing = Lock()
        self._oldest: Iterator[int | None] | None = None
        """The position of `free`. Starting over for each write would reread the emptied part of a large folder."""

    def add(self, path: Path, now: Instant) -> bool:
        """Move a file to the trash. Return False if the drive lacks the space, the inodes or the folder `trash` for that."""
        folder = self._dated / str(now - now % _HOUR_MS + _HOUR_MS - 1)
        try:
            for _ in range(_MOVE_ATTEMPTS):
                try:
                    self._system.rename(path, folder / path.name)
                except FileNotFoundError:
                    path.lstat()  # Raises if it is the file that is missing.
                    for missing in (self._dated, folder):
                        with suppress(FileExistsError, FileNotFoundError):
                            self._system.make_directory(missing)
                else:
                    return True
        except OSError as error:
            if error.errno not in _FULL:
                raise
        return False

    def purge(self, deleted_before: Instant, now: Instant) -> Iterator[int | None]:
        """Remove expired files, one per iteration. Yield the bytes that each one freed, or None for an entry that stays.

        A file stays for up to an hour longer, until its whole folder has expired.
        """
        for time in _folder_times(self._dated):
            begin = time - time % _HOUR_MS
            if time > now and (begin < deleted_before or begin > now):
                self._close_folder(time, now)
        for time in _folder_times(self._dated):
            if time < deleted_before:
                yield from self._remove_folder(time)
        yield from self._purge_undated(deleted_before, now)
        self.origins.prune()

    def free(self, is_enough: Callable[[], bool]) -> None:
        """Remove the oldest files, whether or not they have expired, until `is_enough` returns True."""
        with self._freeing:
            left = _FREED_FILES_MAX
            # A position from an earlier call does not cover the folders that were created since.
            for is_resumed in (self._oldest is not None, False):
                if is_enough():
                    return
                self._oldest = self._oldest or self._remove_all()
                for _ in islice(self._oldest, left):
                    left -= 1
                    if not left or is_enough():
                        return
                self._oldest = None
                if not is_resumed:
                    return

    def close(self) -> None:
        """Release the folders that `free` and `purge` keep open."""
        self.origins.close()
        if self._freeing.acquire(blocking=False):
            self._oldest = None
            self._freeing.release()

    def sizes(self, *, in_blocks: bool = False) -> Iterator[int]:
        """Yield for each file the bytes that purging would free. Only the last name of a file frees its space.

        `in_blocks` counts the allocated blocks instead of the length.
        """
        names_seen: dict[int, int] = {}
        folders = (self._dated / str(time) for time in _folder_times(self._dated))
        for folder in (self.path, *folders):
            for path, status in files_in(folder):
                seen = 1 + (
                    names_seen.pop(status.st_ino, 0) or self.origins.holds(path.name, status)
                )
                if seen < status.st_nlink and len(names_seen) < _LINKED_FILES_MAX:
                    names_seen[status.st_ino] = seen
                size = machine.allocated_bytes(status) if in_blocks else status.st_size
                yield size if seen >= status.st_nlink else 0

    def _close_folder(self, time: int, now: int) -> None:
        """Date a folder `now` instead of the end of its hour. Later deletes create a new one.

        That serves a retention of less than an hour, and the files that were deleted while the clock was ahead.
        """
        for free_time in range(now, time):
            try:
                self._system.rename(self._dated / str(time), self._dated / str(free_time))
            except OSError as error:
                if error.errno in _TAKEN:
                    continue
                if error.errno in _FULL:  # Even a new name needs space, so the files must go now.
                    self.free(lambda: False)
                elif error.errno not in {errno.ENOENT, errno.EXDEV, *_OPEN}:
                    raise
            return

    def _purge_undated(self, deleted_before: Instant, now: Instant) -> Iterator[int | None]:
        last = self._undated_limit
        if last is not None and abs(deleted_before - last) < _HOUR_MS:
            return
        kept = 0
        for path, status in files_in(self.path):
            if status.st_mtime_ns < deleted_before * _NS_PER_MS:
                yield self._remove(path, status)
                continue
            if status.st_mtime_ns > now * _NS_PER_MS:  # The clock was ahead.
                with suppress(FileNotFoundError):
                    os.utime(path, ns=(now * _NS_PER_MS, now * _NS_PER_MS))
            kept += 1
            yield None
        is_large = kept > _SMALL_FILES_MAX and now - deleted_before >= _HOUR_MS
        self._undated_limit = deleted_before if is_large else None

    def _remove_all(self) -> Iterator[int | None]:
        for path, status in files_in(self.path):
            yield self._remove(path, status)
        for time in _folder_times(self._dated):
            yield from self._remove_folder(time)

    def _remove_folder(self, time: int) -> Iterator[int | None]:
        folder = self._dated / str(time)
        for path, status in files_in(folder):
            yield self._remove(path, status)
        try:
            remove_folder(folder)
        except OSError as error:
            if error.errno not in {errno.ENOENT, *_TAKEN, *_OPEN}:
                raise

    def _remove(self, path: Path, status: os.stat_result) -> int | None:
        try:
            self._system.unlink(path)
        except OSError as error:
            # A file server can refuse while the file is open.
            if error.errno not in {errno.ENOENT, errno.EBUSY}:
                raise
            return None
        self._on_removed(path.name)
        size_bytes = status.st_size if status.st_nlink == 1 else self.origins.release(path.name)
        self.freed_bytes += size_bytes
        return size_bytes


def _folder_times(dated: Path) -> list[int]:
    """Return the times of the dated folders in ascending order. There is about one for each hour of the retention period."""
    try:
        with os.scandir(dated) as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except FileNotFoundError:
        return []
    return sorted(int(name) for name in names if name.isascii() and name.isdigit())
