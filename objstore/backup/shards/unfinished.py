"""The folder of a backup that is being written, and the shards that interrupted runs have left for it.

A run marks its folder with the store that it saves. The next run for that store moves the shards that it needs out of such a
folder, instead of copying them again. It verifies them like the shards of the previous backup.

The marker's modification time says which files are durable. A newer file may have been lost in a power failure although it has
the right size, so it is always verified.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from pathlib import Path
from typing import Final

import msgspec

from objstore.backup.file_errors import writing
from objstore.backup.manifest import OWN_NAME, UNFINISHED, BackupManifest, backups_in
from objstore.backup.shards.links import ORIGINS_NAME, saved_path
from objstore.backup.shards.rotation import Rotation
from objstore.model.errors import Corrupt
from objstore.model.instant import Instant
from objstore.operating_system import machine
from objstore.operating_system.machine.disk_order import sync_filesystem
from objstore.runtime.tasks import supervised_thread
from objstore.storage.format import PREFIX_BYTES, ShardId
from objstore.storage.layout import SHARDS_NAME
from objstore.storage.open_shards import verify_file

__all__ = [
    "MARKER_NAME",
    "Reuse",
    "Series",
    "Unfinished",
    "keep_shards",
    "remove_marker",
    "series_of",
]

MARKER_NAME: Final = "objstore-backup.resume.json"
_NEXT_MARKER_NAME: Final = f".{MARKER_NAME}.tmp"
SYNC_EVERY_S: Final = 60.0
"""After a power failure, the next run verifies what was written in about this time."""


class Series(msgspec.Struct, frozen=True):
    """The backups that can share files: those of one store in one form."""

    store: str
    is_one_copy: bool


class Reuse(Enum):
    """How a shard was taken from another backup."""

    NONE = "no backup has it intact"
    VERIFIED = "it was read"
    UNVERIFIED = "its turn for verification comes later"


class Unfinished:
    """The folder of the running backup. Its methods block."""

    def __init__(self, path: Path, made: Instant) -> None:
        self.path = path
        self.made = made
        self._series: Series | None = None
        self._interrupted: dict[Path, int] = {}
        """The folders of interrupted runs, each with the time in nanoseconds before which its files are durable."""

    @property
    def is_resumed(self) -> bool:
        return bool(self._interrupted)

    def begin(self, series: Series) -> list[tuple[Path, BackupManifest]]:
        """Mark the folder, and find the interrupted runs of a series. Return its finished backups, oldest first."""
        for path in self.path.parent.glob(f"*{UNFINISHED}"):
            if series_of(path) == series:
                self._interrupted[path] = (path / MARKER_NAME).stat().st_mtime_ns
        self._mark(series, MARKER_NAME)
        self._series = series
        found = backups_in(self.path.parent, series.store)
        return [(path, one) for path, one in found if one.is_one_copy == series.is_one_copy]

    def take_over(
        self, drive: Path, target: Path, shard_id: ShardId, payload_bytes: int, rotation: Rotation
    ) -> Reuse:
        """Move a shard from an interrupted run to `target`, which is in the numbered folder `drive`."""
        for path, durable_ns in self._interrupted.items():
            source = saved_path(path / drive.name, shard_id)
            with suppress(OSError, Corrupt):
                status = source.stat()
                is_trusted = (
                    status.st_size == PREFIX_BYTES + payload_bytes
                    and max(status.st_mtime_ns, status.st_ctime_ns) < durable_ns
                    and not rotation.is_due(shard_id)
                )
                if not is_trusted:
                    verify_file(source, shard_id)
                source.rename(target)
                return Reuse.UNVERIFIED if is_trusted else Reuse.VERIFIED
        return Reuse.NONE

    @contextmanager
    def syncing(self) -> Iterator[None]:
        """Sync the folder and advance its marker regularly, for the length of the block."""
        has_ended = threading.Event()

        def repeat() -> None:
            with suppress(OSError):  # The next run then verifies more.
                while not has_ended.wait(SYNC_EVERY_S):
                    self._sync()

        thread = supervised_thread(repeat, "backup-sync")
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()

    def _sync(self) -> None:
        if self._series is None:
            return
        self._mark(self._series, _NEXT_MARKER_NAME)
        descriptor = machine.open_file(self.path / _NEXT_MARKER_NAME, os.O_RDONLY)
        try:
            sync_filesystem(descriptor)
        finally:
            os.close(descriptor)
        (self.path / _NEXT_MARKER_NAME).replace(self.path / MARKER_NAME)

    def _mark(self, series: Series, name: str) -> None:
        with writing(self.path / name):
            (self.path / name).write_bytes(msgspec.json.encode(series))


def remove_marker(path: Path) -> None:
    for name in (MARKER_NAME, _NEXT_MARKER_NAME):
        (path / name).unlink(missing_ok=True)


def series_of(path: Path) -> Series | None:
    """Return what the interrupted run in a folder was saving, or None if the folder is something else."""
    with suppress(OSError, msgspec.DecodeError, UnicodeError):
        if OWN_NAME.fullmatch(path.stem) and not path.is_symlink():
            return msgspec.json.decode((path / MARKER_NAME).read_bytes(), type=Series)
    return None


def keep_shards(path: Path) -> bool:
    """Delete all that the next run cannot use from an interrupted one. Return whether the folder has anything left for it."""
    if series_of(path) is None:
        return False
    drives = [entry for entry in path.glob("*") if entry.name.isdigit()]
    unused = [
        entry for entry in path.glob("*") if entry not in drives and entry.name != MARKER_NAME
    ]
    for drive in drives:
        unused += [one for one in drive.glob("*") if one.name not in {SHARDS_NAME, ORIGINS_NAME}]
    for entry in unused:
        shutil.rmtree(entry, ignore_errors=True)
        with suppress(OSError):
            entry.unlink()
    return any(names for drive in drives for _, _, names in os.walk(drive))
