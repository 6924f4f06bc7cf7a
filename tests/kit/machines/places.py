"""Locations for a store's data directories, with the faults that operators and kernels cause on them.

    with folders(base, count=3) as places:            # on any machine: an unmounted directory is an empty one
        places.unmount(0)
    with filesystems(base, count=3) as places:        # as root: each location is a mount of its own ext4 filesystem
        places.fill(0)

The filesystems are created once. `reset` empties them and removes every mount, so each test gets fresh drives in about a
millisecond.
"""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.kit.machines.files import remove, wipe
from tests.kit.machines.loop_drives import LoopDrives

__all__ = ["Filesystems", "Folders", "filesystems", "folders"]

SPARE = 2
"""Filesystems beyond those that are mounted, for drives that are replaced."""
SIZE_MIB = 96
FILLER = "somebody-elses-file"
MS_RDONLY, MS_REMOUNT, MS_BIND = 1, 32, 4096
MNT_DETACH = 2
LIBRARY = ctypes.CDLL(None, use_errno=True)


class Folders:
    """Places that are folders. What is in them moves away when they are unmounted."""

    can_fail = False
    """Whether they can be full, read-only, and of somebody else."""

    def __init__(self, base: Path, count: int) -> None:
        self.base = base
        self.count = count
        self.paths: list[Path] = []

    def reset(self) -> None:
        """Begin anew: every place is there, and empty."""
        for path in self.base.iterdir():
            remove(path)
        self.paths = [self.base / f"d{number}" for number in range(self.count)]
        for path in self.paths:
            path.mkdir()

    def unmount(self, number: int) -> None:
        """Leave an empty directory where a drive was."""
        path = self.paths[number]
        path.rename(path.with_suffix(".away"))
        path.mkdir()

    def mount(self, number: int) -> None:
        """Put the drive back."""
        path = self.paths[number]
        away = path.with_suffix(".away")
        # An emptied drive is still that directory, unless a new one has begun in its place.
        if away.exists() and (any(away.iterdir()) or not any(path.iterdir())):
            remove(path)
            away.rename(path)

    def wipe(self, number: int) -> None:
        """Remove everything in a directory, as a person with a wrong command does."""
        wipe(self.paths[number])

    def replace(self, number: int) -> None:
        """Use another directory instead: an empty one in the same place would be taken for a missing mount."""
        old = self.paths[number]
        self.paths[number] = old.with_name(f"{old.name}x")
        self.paths[number].mkdir()
        remove(old)

    def save(self, number: int, name: str) -> Path:
        """Copy what is in a place, also while it changes, as a backup tool does that knows no better."""
        target = self.base / name
        remove(target)
        with suppress(shutil.Error):  # files that were gone before they were copied
            ignored = shutil.ignore_patterns("tmp", FILLER)
            shutil.copytree(self.paths[number], target, ignore=ignored)
        return target

    def restore(self, number: int, copy: Path) -> None:
        """Put a copy where it was made."""
        self.wipe(number)
        shutil.copytree(copy, self.paths[number], dirs_exist_ok=True)


class Filesystems(Folders):
    """Places that are mounts. The filesystems themselves stay mounted elsewhere, so that a mount takes a system call."""

    can_fail = True

    def __init__(self, base: Path, count: int, drives: LoopDrives, user: int) -> None:
        super().__init__(base, count)
        self._drives = drives
        self._user = user
        self._at: list[int] = []
        """Which filesystem belongs to each place."""
        self._spare: list[int] = []

    def reset(self) -> None:
        """Begin anew: every place is a mount of an empty filesystem."""
        self.release()
        for directory in self._drives.directories:
            for path in directory.iterdir():
                remove(path)
        super().reset()
        os.chown(self.base, self._user, self._user)
        self._at = list(range(self.count))
        self._spare = list(range(self.count, len(self._drives.directories)))
        for number in self._at:
            self.mount(number)

    def release(self) -> None:
        """Take all mounts away."""
        for path in self.paths:
            while os.path.ismount(path):
                self._call(LIBRARY.umount2, os.fsencode(path), MNT_DETACH)

    def unmount(self, number: int) -> None:
        """Take the mount away under those who use it."""
        self._call(LIBRARY.umount2, os.fsencode(self.paths[number]), MNT_DETACH)

    def mount(self, number: int) -> None:
        """Mount the filesystem that belongs to a place."""
        source, path = self._drives.directories[self._at[number]], self.paths[number]
        self._call(LIBRARY.mount, os.fsencode(source), os.fsencode(path), None, MS_BIND, None)
        os.chown(path, self._user, self._user)

    def replace(self, number: int) -> None:
        """Mount a new filesystem instead; where there is none left, the old one without its files."""
        if not self._spare:
            self.wipe(number)
            return
        self.unmount(number)
        self._at[number] = self._spare.pop()
        self.mount(number)

    def restore(self, number: int, copy: Path) -> None:
        """Put a copy where it was made; it belongs to whom it belonged to."""
        super().restore(number, copy)
        self.own(number, self._user)

    def fill(self, number: int) -> None:
        """Take all the room that there is."""
        with (self.paths[number] / FILLER).open("ab") as file:
            size, at = 64 << 20, 0
            while size >= 4096:  # a block
                try:
                    os.posix_fallocate(file.fileno(), at, size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2
                else:
                    at += size

    def make_room(self, number: int) -> None:
        """Give it back."""
        (self.paths[number] / FILLER).unlink(missing_ok=True)

    def protect(self, number: int) -> None:
        """Make the mount read-only; raises `OSError` while somebody has files open for writing."""
        self._remount(number, MS_RDONLY)

    def release_writes(self, number: int) -> None:
        """Let it be written again."""
        self._remount(number, 0)

    def own(self, number: int, user: int) -> None:
        """Give a place and all that is in it to a user."""
        top = self.paths[number]
        for folder, _, names in os.walk(top):
            for path in (folder, *(os.path.join(folder, name) for name in names)):
                with suppress(FileNotFoundError):
                    os.chown(path, user, user, follow_symlinks=False)

    def _remount(self, number: int, flags: int) -> None:
        path = os.fsencode(self.paths[number])
        self._call(LIBRARY.mount, None, path, None, MS_REMOUNT | MS_BIND | flags, None)

    @staticmethod
    def _call(function: object, *arguments: object) -> None:
        if function(*arguments):  # type: ignore[operator]  # of the C library
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), *arguments[:2])


@contextmanager
def folders(base: Path, count: int) -> Iterator[Folders]:
    """Give places on any machine."""
    (base / "places").mkdir()
    yield Folders(base / "places", count)


@contextmanager
def filesystems(base: Path, count: int, *, user: int) -> Iterator[Filesystems]:
    """Give mounts for a server that runs as a user; takes what `loop_drives.why_not` asks for."""
    (base / "places").mkdir()
    with LoopDrives(base, count=count + SPARE, size_mib=SIZE_MIB) as drives:
        places = Filesystems(base / "places", count, drives, user)
        try:
            yield places
        finally:
            places.release()
