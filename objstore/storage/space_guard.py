"""Room for the writes to one drive. The trash gives way if the drive is near its reserve, or if a write runs out of space."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate, islice
from pathlib import Path
from time import monotonic
from typing import Final

from msgspec.structs import replace

from objstore.model.errors import StorageFull
from objstore.model.limits import GIB, MIB
from objstore.model.names import DriveId
from objstore.operating_system.free_space import EXHAUSTED, note_exhausted
from objstore.storage.drive import DriveUsage
from objstore.storage.free_space_reserve import full_error, usage_of
from objstore.storage.trash import Trash

__all__ = ["SpaceGuard"]

_AMPLE_BYTES: Final = 8 * GIB
_AMPLE_FILES: Final = 100_000
_AMPLE_S: Final = 0.1
"""How long, in seconds, shard writes skip further free-space checks after one check has found plenty of space and inodes."""
_MARGIN_BYTES: Final = 16 * MIB
"""The space above the reserve that writes keep free at the expense of the trash, for the catalog and for concurrent writes."""
_EXAMINED_FILES_MAX: Final = 1_000


class SpaceGuard:
    """Its methods block, and may run in several threads."""

    def __init__(
        self, directory: Path, drive: DriveId, reserve_bytes: int | None, trash: Trash
    ) -> None:
        self._root = directory
        self._drive = drive
        self._trash = trash
        self._reserve_bytes = reserve_bytes
        self._ample_until_s = 0.0

    def usage(self) -> DriveUsage:
        return usage_of(self._root, self._reserve_bytes)

    def report(self) -> DriveUsage:
        """Return the usage, and whether the trash keeps the drive from being full.

        Below the reserve it does not: the catalog then rejects uploads until the trash has been purged.
        """
        usage = self.usage()
        if usage.shortage != "space" or not usage.takes(0):
            return usage
        freed = accumulate(islice(self._trash.sizes(), _EXAMINED_FILES_MAX))
        has_room = any(usage.takes_bytes(usage.needed_bytes - size) for size in freed)
        return replace(usage, has_room_in_trash=has_room)

    def require(self, size_bytes: int) -> None:
        """Free as much of the trash as a write needs. Raises `OSError`, and `StorageFull` if it would still use the reserve."""
        now_s = monotonic()
        if now_s < self._ample_until_s:
            return
        usage = self.usage()
        has_files = not usage.total_files or usage.free_files > usage.reserve_files + _AMPLE_FILES
        if has_files and usage.takes_bytes(size_bytes + _AMPLE_BYTES):
            self._ample_until_s = now_s + _AMPLE_S
        wanted_bytes = size_bytes + min(_MARGIN_BYTES, usage.reserve_bytes)
        if not usage.takes(wanted_bytes):
            before = self._trash.freed_bytes
            self._trash.free(lambda: self.usage().takes(wanted_bytes))
            if self._trash.freed_bytes > before:
                EXHAUSTED.pop(self._root.resolve(), None)  # The write tests it.
            usage = self.usage()
        if not usage.takes(size_bytes):
            raise full_error(usage, size_bytes, self._drive, self._root)

    def run(self, write: Callable[[], None], size_bytes: int) -> None:
        """Run a write. While it raises `StorageFull` and the trash yields space, run it again."""
        wanted_bytes = size_bytes + _MARGIN_BYTES
        while True:
            before = self._trash.freed_bytes
            try:
                return write()
            except StorageFull:
                self._free_until(before + wanted_bytes)
                if self._trash.freed_bytes == before:
                    self._ample_until_s = 0.0
                    note_exhausted(self._root)
                    raise
            wanted_bytes *= 2

    def _free_until(self, freed_bytes: int) -> None:
        with suppress(OSError):
            self._trash.free(lambda: self._trash.freed_bytes >= freed_bytes)
