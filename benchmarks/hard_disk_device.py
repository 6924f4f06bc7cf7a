"""Simulated hard disks that count their work: loop devices whose backing file is a slow FUSE mount.

A disk serves one request at a time, in order of arrival, and has no cache. A request takes its transfer time, plus a seek. If it
starts shortly after the end of the last one, it instead waits for the gap to pass under the head. The request after a flush
always seeks. Run as a program, this file is the FUSE server of one disk. The constants and structures are those of
<linux/fuse.h> and <linux/loop.h>.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import stat
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

SEEK_S = 0.005
BYTES_PER_S = 180e6
DISK_BYTES = 40 << 30
REQUEST_BYTES_MAX = 1 << 20
BUSY_TIMEOUT_S = 120.0

FORGET, GETATTR, OPEN, READ, WRITE, FSYNC = 2, 3, 14, 15, 16, 20
INIT, INTERRUPT, BATCH_FORGET = 26, 36, 42
FUSE_BIG_WRITES, FUSE_MAX_PAGES, FOPEN_DIRECT_IO = 1 << 5, 1 << 22, 1
IN_HEADER, OUT_HEADER, TRANSFER = map(struct.Struct, ("=4xIQ24x", "=IiQ", "=8xQI20x"))
LOOP_CONFIGURE, LOOP_CTL_ADD, LOOP_CTL_REMOVE = 0x4C0A, 0x4C80, 0x4C81
LO_FLAGS_AUTOCLEAR, LO_FLAGS_DIRECT_IO = 4, 16
CLONE_NEWNS, MS_NOATIME, MS_REC, MS_PRIVATE = 1 << 17, 1 << 10, 1 << 14, 1 << 18


class Work(NamedTuple):
    """What a disk has done."""

    reads: float = 0
    writes: float = 0
    flushes: float = 0
    busy_s: float = 0

    def since(self, before: Work) -> Work:
        return Work(*(now - earlier for now, earlier in zip(self, before, strict=True)))


class Disk:
    """A disk as its user and its FUSE server see it. They share a file: a byte for `waits`, then the fields of `Work`."""

    _WORK = struct.Struct("=4d")
    _WORK_AT = 8

    def __init__(self, image: Path) -> None:
        self.device = Path()
        with image.with_suffix(".state").open("r+b") as file:
            file.truncate(self._WORK_AT + self._WORK.size)
            self._shared = mmap.mmap(file.fileno(), 0)

    @property
    def waits(self) -> bool:
        """Whether requests take their time. Otherwise the disk only adds it to `busy_s`."""
        return bool(self._shared[0])

    @waits.setter
    def waits(self, value: bool) -> None:
        self._shared[0] = value

    def work(self) -> Work:
        return Work(*self._WORK.unpack_from(self._shared, self._WORK_AT))

    def add(self, more: Work) -> None:
        self._WORK.pack_into(
            self._shared, self._WORK_AT, *map(sum, zip(self.work(), more, strict=True))
        )


def libc(function: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def isolate_mounts() -> None:
    """Move this process into a new mount namespace, so that other programs cannot keep its disks busy."""
    libc("unshare", CLONE_NEWNS)
    libc("mount", None, b"/", None, MS_REC | MS_PRIVATE, None)


def retry_while_busy(function: Callable, *arguments: object) -> None:
    """Retry on EBUSY: a killed server closes its files only after its I/O has completed."""
    deadline_s = time.monotonic() + BUSY_TIMEOUT_S
    while True:
        try:
            function(*arguments)
        except OSError as error:
            if error.errno != errno.EBUSY or time.monotonic() > deadline_s:
                raise
            time.sleep(0.1)
        else:
            return


@contextlib.contextmanager
def mounted(source: Path, target: Path, kind: str, options: str = "") -> Iterator[None]:
    libc("mount", bytes(source), bytes(target), kind.encode(), MS_NOATIME, options.encode())
    try:
        yield
    finally:
        retry_while_busy(libc, "umount", bytes(target))


@contextlib.contextmanager
def loop_device(file: Path, *, rotates: bool) -> Iterator[Path]:
    """Create a loop device. The kernel detaches it from `file` when its last user closes it."""
    with Path("/dev/loop-control").open("rb", 0) as control:
        number = fcntl.ioctl(control, LOOP_CTL_ADD, -1)
        path = Path(f"/dev/loop{number}")
        try:
            with file.open("r+b", 0) as backing, path.open("r+b", 0) as device:
                flags = LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO
                config = struct.pack("=I56xI240x", backing.fileno(), flags)
                fcntl.ioctl(device, LOOP_CONFIGURE, config)
                Path(f"/sys/block/{path.name}/queue/rotational").write_text(str(int(rotates)))
                yield path
        finally:
            retry_while_busy(fcntl.ioctl, control, LOOP_CTL_REMOVE, number)


@contextlib.contextmanager
def hard_disk(image: Path) -> Iterator[Disk]:
    """Create a disk with an empty ext4 filesystem in the new file `image`."""
    slow = image.with_suffix(".fuse")
    with contextlib.ExitStack() as stack:
        for file in (image, slow, image.with_suffix(".state")):
            file.touch(exist_ok=False)
            stack.callback(file.unlink)
        os.truncate(image, DISK_BYTES)
        disk = Disk(image)
        disk.waits = True
        # Lazy initialization would use the disk during the measurements.
        eager = "lazy_itable_init=0,lazy_journal_init=0"
        subprocess.run(["mkfs.ext4", "-q", "-E", eager, image], check=True)
        after_unmount = stack.enter_context(contextlib.ExitStack())
        with Path("/dev/fuse").open("r+b", 0) as channel:
            options = f"fd={channel.fileno()},rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
            stack.enter_context(mounted(image, slow, "fuse", options))
            # Ctrl-C must not reach the server, because unmounting ext4 needs it.
            server = subprocess.Popen(
                [sys.executable, "-I", __file__, image], stdin=channel, start_new_session=True
            )
            after_unmount.callback(server.wait)
            after_unmount.callback(server.kill)
        disk.device = stack.enter_context(loop_device(slow, rotates=True))
        yield disk


@contextlib.contextmanager
def plain_filesystem(directory: Path) -> Iterator[None]:
    """Mount a new ext4 filesystem that is as fast as the one around the directory, but has a device of its own."""
    image = directory.with_suffix(".img")
    directory.mkdir(parents=True)
    with contextlib.ExitStack() as stack:
        image.touch(exist_ok=False)
        stack.callback(image.unlink)
        os.truncate(image, DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-q", image], check=True)
        device = stack.enter_context(loop_device(image, rotates=False))
        stack.enter_context(mounted(device, directory, "ext4"))
        yield


def serve(channel: int, image: int, disk: Disk) -> None:
    """Serve a FUSE filesystem whose root is a single file. Raises ENODEV when it is unmounted."""
    flags, pages = FUSE_BIG_WRITES | FUSE_MAX_PAGES, REQUEST_BYTES_MAX // os.sysconf("SC_PAGESIZE")
    fixed_replies = {
        INIT: struct.pack("=II4xI4xI4xH34x", 7, 28, flags, REQUEST_BYTES_MAX, pages),
        GETATTR: struct.pack("=16xQQ44xII20x", 1, DISK_BYTES, stat.S_IFREG | 0o600, 1),
        OPEN: struct.pack("=8xI4x", FOPEN_DIRECT_IO),
    }
    request, position = memoryview(bytearray(2 * REQUEST_BYTES_MAX)), 0
    while length := os.readv(channel, [request]):
        opcode, unique = IN_HEADER.unpack_from(request)
        reply = fixed_replies.get(opcode, b"")
        if opcode in (READ, WRITE):
            offset, size = TRANSFER.unpack_from(request, IN_HEADER.size)
            gap_s = (offset - position) / BYTES_PER_S if offset >= position else SEEK_S
            busy_s = min(gap_s, SEEK_S) + size / BYTES_PER_S
            due_s, position = time.monotonic() + busy_s, offset + size
            disk.add(Work(reads=opcode == READ, writes=opcode == WRITE, busy_s=busy_s))
            if opcode == READ:
                reply = os.pread(image, size, offset)
            else:
                written = os.pwrite(image, request[length - size : length], offset)
                reply = struct.pack("=I4x", written)
            if disk.waits:
                time.sleep(max(0, due_s - time.monotonic()))
        elif opcode == FSYNC:
            disk.add(Work(flushes=1))
            position = DISK_BYTES
        if opcode not in (FORGET, BATCH_FORGET, INTERRUPT):
            status = 0 if reply or opcode == FSYNC else -errno.ENOSYS
            header = OUT_HEADER.pack(OUT_HEADER.size + len(reply), status, unique)
            os.writev(channel, [header, reply])


if __name__ == "__main__":
    try:
        serve(sys.stdin.fileno(), os.open(sys.argv[1], os.O_RDWR), Disk(Path(sys.argv[1])))
    except OSError as failure:
        if failure.errno not in (errno.ENODEV, errno.ENOENT):  # Unmounted in a read, or a reply.
            raise
