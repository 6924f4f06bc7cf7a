"""Loop-device drives for fault injection: each directory is its own file-backed ext4 filesystem.

    with LoopDrives(base, count=6) as drives:
        drives.freeze(0)        # every write and every fsync hangs in the kernel until the thaw
        drives.thaw(0)

The errors come from the kernel; none is simulated. This needs root, loop devices and the ext4 tools; `why_not` reports what is
missing. Leaving the block thaws, unmounts and detaches everything, whatever the test did.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import struct
import subprocess
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory, mkstemp
from types import TracebackType
from typing import Final, Self

from tests.kit.machines.files import wipe

__all__ = ["LoopDrives", "why_not"]

_SIZE_MIB: Final = 192
_TOOLS: Final = ("mkfs.ext4", "mount", "umount", "losetup", "fsfreeze", "e2fsck")
_AGAIN_S: Final = 0.05
_FILLER: Final = "somebody-elses-file"
_EXT4_IOC_SHUTDOWN: Final = 0x8004587D
_NO_LOG_FLUSH: Final = 2


class LoopDrives:
    """Some directories, each the root of a small filesystem."""

    def __init__(
        self, base: Path, *, count: int, size_mib: int = _SIZE_MIB, inodes: int = 0
    ) -> None:
        """`inodes` is the number of inodes of each filesystem, or 0 for the default."""
        self._options = ("-N", str(inodes)) if inodes else ()
        self._base = base
        self._size_mib = size_mib
        self._frozen: set[int] = set()
        self.directories = [base / f"d{number}" for number in range(count)]

    def __enter__(self) -> Self:
        try:
            for number, directory in enumerate(self.directories):
                directory.mkdir(parents=True)
                self.mount_new(number)
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Give everything back."""
        self.thaw_all()
        for directory in self.directories:
            while os.path.ismount(directory):
                _run("umount", "-l", str(directory))

    def mount(self, number: int) -> None:
        """Put the filesystem in its place, as after a repair of the drive."""
        options = "loop,errors=remount-ro,discard"  # what is deleted takes no room in the image
        _run("mount", "-o", options, str(self._image(number)), str(self.directories[number]))

    def mount_new(self, number: int) -> None:
        """Mount an empty filesystem in place of one that is unmounted."""
        self._image(number).unlink(missing_ok=True)
        with self._image(number).open("wb") as image:
            image.truncate(self._size_mib << 20)
        _run("mkfs.ext4", "-q", "-m0", *self._options, str(image.name))
        self.mount(number)
        shutil.rmtree(self.directories[number] / "lost+found")

    def save(self, number: int) -> None:
        """Copy the image of a drive, as a volume snapshot does."""
        with self._quiescent(number):
            _run("cp", "--sparse=always", str(self._image(number)), str(self._saved(number)))

    def mount_saved(self, number: int) -> None:
        """Mount the copy that `save` made in place of a filesystem that is unmounted."""
        self._saved(number).replace(self._image(number))
        self.mount(number)

    def swap(self, one: int, other: int) -> None:
        """Mount two drives that are not in use at each other's directory."""
        self.unmount(one)
        self.unmount(other)
        spare = self._image(one).rename(self._base / "swapped.img")
        self._image(other).rename(self._image(one))
        spare.rename(self._image(other))
        self.mount(one)
        self.mount(other)

    def fail(self, number: int) -> None:
        """Shut the filesystem down. Calls then fail with EIO, and what was not synced is lost."""
        descriptor = os.open(self.directories[number], os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
        finally:
            os.close(descriptor)

    def unmount(self, number: int) -> None:
        """Take the filesystem away under those who use it."""
        _run("umount", "-l", str(self.directories[number]))

    def freeze(self, number: int) -> None:
        """Let every write, fsync and new file hang until `thaw`; what is in memory can be read."""
        self._frozen.add(number)
        _run("fsfreeze", "-f", str(self.directories[number]))

    def thaw(self, number: int) -> None:
        """Let go on what hangs."""
        self._frozen.discard(number)
        _run("fsfreeze", "-u", str(self.directories[number]))

    def thaw_all(self) -> None:
        """Let go on whatever hangs."""
        for number in sorted(self._frozen):
            self.thaw(number)

    def fail_read_only(self, number: int) -> None:
        """Report an error to the filesystem, which makes itself read-only: what a drive does that goes bad."""
        device = self._device(number)
        Path("/sys/fs/ext4", Path(device).name, "trigger_fs_error").write_text("1")

    def repair(self, number: int) -> None:
        """Check a copy of a filesystem that failed, and mount that, when whoever had files open in the old one has let go.

        Not the old one itself: it lives on in every container that began while it was mounted, and Linux would give it back.
        Where somebody does not let go, its name is taken away, as an operator does.
        """
        try:
            _run("umount", str(self.directories[number]), tries=400)
        except OSError:
            _run("umount", "-l", str(self.directories[number]))
        image, copy = self._image(number), self._base / "copy.img"
        _run("cp", "--sparse=always", str(image), str(copy))
        copy.replace(image)
        _run("e2fsck", "-fy", str(image), well=(0, 1))
        self.mount(number)

    def fill(self, number: int, *, leaving_bytes: int = 0) -> None:
        """Take all of the room but that much."""
        directory = self.directories[number]
        with (directory / _FILLER).open("ab", buffering=0) as file:
            size = 1 << 28
            while size >= 512:
                status = os.statvfs(directory)
                if leaving_bytes and status.f_bavail * status.f_frsize < leaving_bytes + size:
                    size //= 2
                    continue
                try:
                    os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2

    def use_up_inodes(self, number: int) -> None:
        """Create empty files until the filesystem has no inode left."""
        directory = self.directories[number]
        for _ in range(os.statvfs(directory).f_favail):
            with suppress(OSError):
                os.close(mkstemp(prefix=_FILLER, dir=directory)[0])

    def make_room(self, number: int) -> None:
        """Give the room back."""
        for path in self.directories[number].glob(f"{_FILLER}*"):
            path.unlink()

    def wipe(self, number: int) -> None:
        """Remove everything in the directory, as a person with a wrong command does."""
        wipe(self.directories[number])

    def _image(self, number: int) -> Path:
        return self._base / f"d{number}.img"

    def _saved(self, number: int) -> Path:
        return self._base / f"d{number}.saved.img"

    @contextmanager
    def _quiescent(self, number: int) -> Iterator[None]:
        is_mounted = os.path.ismount(self.directories[number])
        if is_mounted:
            self.freeze(number)
        try:
            yield
        finally:
            if is_mounted:
                self.thaw(number)

    def _device(self, number: int) -> str:
        listed = _run("losetup", "-n", "-O", "NAME", "-j", str(self._image(number)))
        return listed.split()[0]


@cache
def why_not() -> str:
    """Return why drives cannot be made on this machine; empty where they can."""
    if os.geteuid() != 0:
        return "it takes root"
    missing = [tool for tool in _TOOLS if shutil.which(tool) is None]
    if missing:
        return f"{', '.join(missing)} not installed"
    with TemporaryDirectory() as base:
        try:
            with LoopDrives(Path(base), count=1, size_mib=16):
                return ""
        except (OSError, subprocess.SubprocessError) as error:
            return f"no loop mounts: {error}"


def _run(*command: str, tries: int = 1, well: Collection[int] = (0,)) -> str:
    for left in reversed(range(tries)):
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=600)
        if done.returncode in well:
            return done.stdout
        if not left:
            raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
        time.sleep(_AGAIN_S)  # whoever still uses it lets go soon
    return ""
