"""Platform portability: optional system calls, and the fallbacks for machines that lack them.

Kernels, C libraries and interpreters differ. A Python built against an old C library lacks calls that the kernel has, musl does
not emulate preallocation where the filesystem lacks it, and a container may have no /proc. Calls that are not available on every
Linux are made only in this module. `LACKING`, set at process start, lists what this machine lacks:

    missing            fallback
    RWF_NOWAIT         data in the page cache is read on a thread, too
    memfd_create       the page shared with workers is an unnamed temporary file
    posix_fallocate    a full drive is detected during the write
    fallocate          files keep the blocks of deleted content and reuse them for later writes
    O_TMPFILE, /proc   a repaired shard has a name under `tmp/` until it is complete
    O_DIRECT           bodies are written through the page cache
    large pages        ordinary pages
    SIOCOUTQ           a slow download shows progress only when its socket becomes writable
    /proc              open files are not counted, and a worker is replaced only when its exit is complete
    close_range        starting a child process waits for a hung FUSE or network filesystem
    more threads       work waits for the existing threads (`ThreadPool`)

Each drive detects the features of its own filesystem (`objstore.storage`). If `inotify` is denied, a failed drive is retried
after a delay.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import mmap
import os
import resource
import select
import signal
import socket
import struct
import sys
import tempfile
import termios
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from objstore.machine.filesystems import is_copy_on_write, reports_errors_at_sync
from objstore.machine.platforms import C_LIBRARY, is_linux

__all__ = [
    "DIRECT",
    "LACKING",
    "READ_AT_ONCE",
    "UNNAMED",
    "UNSUPPORTED",
    "ThreadPool",
    "descriptors",
    "descriptors_of",
    "forget_pages",
    "full_segments",
    "give_back",
    "has_hung_up",
    "has_seccomp",
    "is_copy_on_write",
    "is_exiting",
    "is_linux",
    "is_locked_by_others",
    "limit_unsent_bytes",
    "lower_thread_priority",
    "prefer_second_listener",
    "release_ports",
    "reports_errors_at_sync",
    "reserve",
    "resident_bytes",
    "separate_descriptors",
    "shared_memory",
    "sync_content",
    "sync_directory",
    "unacknowledged_bytes",
    "use_large_pages",
]

_OWN_DESCRIPTORS: Final = Path("/proc/self/fd")
_PR_GET_SECCOMP: Final = 21
_PIDFD_GETFD: Final = 438
_CLOSE_RANGE: Final = 436
_CLOSE_RANGE_UNSHARE: Final = 2
_LAST_DESCRIPTOR: Final = 2**32 - 1
_SO_ATTACH_REUSEPORT_CBPF: Final = 51
_BPF_RETURN: Final = 6
_DATA_NICE: Final = 5
UNSUPPORTED: Final = (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS)
_FALLOCATE: Final = getattr(C_LIBRARY, "fallocate64", None) or getattr(C_LIBRARY, "fallocate", None)
"""Offsets have 64 bits under the first name everywhere; musl has the second one only, with 64 bits, too."""
_PUNCH_HOLE: Final = 0x02 | 0x01
"""`FALLOC_FL_PUNCH_HOLE`, which takes `FALLOC_FL_KEEP_SIZE`, of `fallocate(2)`."""

READ_AT_ONCE: Final[int | None] = getattr(os, "RWF_NOWAIT", None)
"""Flag of `os.preadv`: only what needs no wait."""
DIRECT: Final[int | None] = getattr(os, "O_DIRECT", None)
"""Flag of a file: past the page cache."""
UNNAMED: Final[int | None] = getattr(os, "O_TMPFILE", None) if _OWN_DESCRIPTORS.is_dir() else None
"""Flag of `os.open`: a file that gets its name later, through /proc."""

LACKING: Final = tuple(
    name
    for name, is_there in {
        "RWF_NOWAIT": READ_AT_ONCE is not None,
        "memfd_create": hasattr(os, "memfd_create"),
        "posix_fallocate": hasattr(os, "posix_fallocate"),
        "fallocate": _FALLOCATE is not None,
        "O_TMPFILE": hasattr(os, "O_TMPFILE"),
        "O_DIRECT": DIRECT is not None,
        "/proc": _OWN_DESCRIPTORS.is_dir(),
    }.items()
    if not is_there
)
"""What this machine does without."""


def shared_memory(size_bytes: int) -> int:
    """Return a descriptor of memory that children can map; it has no name. Raises `OSError`."""
    try:
        descriptor = os.memfd_create("objstore", os.MFD_CLOEXEC)
    except (AttributeError, OSError):  # not in this interpreter, or refused by a container's rules
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.ftruncate(descriptor, size_bytes)
    return descriptor


def sync_content(descriptor: int) -> None:
    """Bring the bytes of a file to its drive, without what only tells of them where the system makes a difference."""
    getattr(os, "fdatasync", os.fsync)(descriptor)


def sync_directory(directory: Path, sync: Callable[[int], None] | None = None) -> bool:
    """Make a directory's entries durable. Return False if the filesystem has no such call, like many network shares."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        (sync or os.fsync)(descriptor)
    except OSError as error:
        if error.errno not in UNSUPPORTED:
            raise
        return False
    finally:
        os.close(descriptor)
    return True


def is_locked_by_others(descriptor: int, offset: int = 0, size_bytes: int = 0) -> bool:
    """Return whether another process has a POSIX lock within a range, by default the whole file. Works only on Linux."""
    query = struct.pack("hhqqq", fcntl.F_WRLCK, os.SEEK_SET, offset, size_bytes, 0)
    kind: int = struct.unpack_from("h", fcntl.fcntl(descriptor, fcntl.F_GETLK, query))[0]
    return kind != fcntl.F_UNLCK


def forget_pages(descriptor: int) -> None:
    """Have the next reader ask the drive; a system without this keeps what it has in memory."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def reserve(descriptor: int, size_bytes: int) -> bool:
    """Give the beginning of a file its blocks; False where nobody can. Raises `OSError`, for a full drive above all."""
    if not hasattr(os, "posix_fallocate"):
        return False
    try:
        os.posix_fallocate(descriptor, 0, size_bytes)
    except OSError as error:
        if error.errno not in UNSUPPORTED:
            raise
        return False
    return True


def give_back(descriptor: int, offset: int, size_bytes: int) -> bool:
    """Give the blocks of a part of a file back to the filesystem: it reads as zeros then. False where that was not done."""
    if _FALLOCATE is None:
        return False
    offsets = ctypes.c_int64(offset), ctypes.c_int64(size_bytes)
    return bool(_FALLOCATE(descriptor, _PUNCH_HOLE, *offsets) == 0)


def has_seccomp() -> bool:
    return is_linux() and bool(C_LIBRARY.prctl(_PR_GET_SECCOMP))


def prefer_second_listener(host: str, port: int) -> bool:
    """Give all connections to the next socket that listens beside the only one on a port. False if that lacks `SO_REUSEPORT`.

    The rule stays with the port's listeners, and has no effect while there is only one. It needs no privilege.
    """
    # As in Go, a wildcard means both IP versions. A socket of another kind would not join the same group.
    is_dual = host in {"0.0.0.0", "::"} and socket.has_dualstack_ipv6()  # noqa: S104 - a comparison
    address = ("::" if is_dual else host, port)
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    code = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, 1))
    program = struct.pack("HP", 1, ctypes.addressof(code))
    try:
        with socket.create_server(
            address, family=family, reuse_port=True, dualstack_ipv6=is_dual
        ) as end:
            end.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_REUSEPORT_CBPF, program)
    except OSError:
        return False
    return True


def release_ports(child: int) -> None:
    """Shut down the TCP sockets of a child that is about to be killed. A hung drive can keep it from closing them."""
    if not hasattr(os, "pidfd_open") or has_seccomp():
        return  # A seccomp filter could kill this process for the attempt.
    with suppress(OSError), ExitStack() as stack:
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # Fails for a stranger.
        stack.callback(os.close, process := os.pidfd_open(child))
        for link in Path(f"/proc/{child}/fd").iterdir():
            with suppress(OSError, ValueError):
                if str(link.readlink()).startswith("socket:"):
                    copy = C_LIBRARY.syscall(_PIDFD_GETFD, process, int(link.name), 0)
                    with socket.socket(fileno=copy) as end:
                        if end.proto == socket.IPPROTO_TCP:
                            end.shutdown(socket.SHUT_RDWR)


def is_exiting(pid: int) -> bool:
    """Return whether a process has been killed or has released its memory. A hung drive can keep it from completing its exit."""
    try:
        lines = Path(f"/proc/{pid}/status").read_bytes().splitlines()
    except OSError:
        return False
    status = {name: value for name, _, value in (line.partition(b":") for line in lines)}
    if b"ShdPnd" not in status:  # Not Linux's format.
        return False
    is_killed = int(status[b"ShdPnd"], 16) & (1 << (signal.SIGKILL - 1))
    return bool(is_killed) or b"VmSize" not in status


def separate_descriptors(*, keep: int) -> None:
    """Give the calling thread its own table of descriptors, with only the standard streams and `keep`. Raises `OSError`."""
    arguments = map(ctypes.c_ulong, (keep + 1, _LAST_DESCRIPTOR, _CLOSE_RANGE_UNSHARE))
    if not is_linux() or C_LIBRARY.syscall(_CLOSE_RANGE, *arguments) != 0:
        raise OSError(errno.ENOSYS, "close_range is not available")
    os.closerange(3, keep)


class ThreadPool(ThreadPoolExecutor):
    """Threads whose work waits where a limit of processes, as containers have one, allows no further one.

    The standard pool fails such work, and does it all the same.
    """

    def _adjust_thread_count(self) -> None:
        try:
            super()._adjust_thread_count()
        except RuntimeError:
            if not self._threads:
                raise


def lower_thread_priority() -> None:
    """Mark the calling thread as one that processes object data, so that the event loop, the logs and etcd get a CPU first.

    The thread keeps a third of the normal weight. With less, it would hold the GIL for too long while other programs run.
    """
    if is_linux():  # Elsewhere, a priority belongs to the whole process.
        with suppress(OSError):
            nice = os.getpriority(os.PRIO_PROCESS, os.getpid()) + _DATA_NICE
            os.setpriority(os.PRIO_PROCESS, 0, nice)


def use_large_pages(region: mmap.mmap) -> None:
    """Ask for pages of 2 MiB, which cost less to fill; kernels may be built without them."""
    with suppress(AttributeError, OSError):
        region.madvise(mmap.MADV_HUGEPAGE)


def descriptors() -> list[int] | None:
    """Return the files that this process has open; None where the machine does not tell."""
    try:
        return [int(name) for name in os.listdir(_OWN_DESCRIPTORS)]  # noqa: PTH208 -- names, no paths
    except OSError:
        return None


def descriptors_of(path: Path) -> list[int]:
    """Return the descriptors that this process has open for a file.

    Use these instead of opening the file again, because closing a second descriptor would drop SQLite's POSIX locks.
    """
    target = os.path.realpath(path)
    return [number for number in descriptors() or () if _refers_to(number, target)]


def _refers_to(descriptor: int, target: str) -> bool:
    try:
        return os.readlink(f"/proc/self/fd/{descriptor}") == target  # noqa: PTH115 - runs for every open file
    except OSError:
        return False  # closed concurrently


def resident_bytes() -> int:
    """Return the memory that this process has; where the machine does not tell, the most that it ever had."""
    try:
        pages = Path("/proc/self/statm").read_text(encoding="ascii").split()[1]
    except OSError:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    return int(pages) * os.sysconf("SC_PAGE_SIZE")


@contextmanager
def full_segments(connected: socket.socket) -> Iterator[None]:
    """Combine the writes of a block into full TCP segments. TLS writes 16 KiB at a time, and each write would wake the peer."""
    cork = getattr(socket, "TCP_CORK", None)
    if cork is not None:
        connected.setsockopt(socket.IPPROTO_TCP, cork, 1)
    yield
    if cork is not None:
        connected.setsockopt(socket.IPPROTO_TCP, cork, 0)


def unacknowledged_bytes(descriptor: int) -> int:
    """Return the length of a TCP socket's send queue in the kernel, or 0 if the system does not report it."""
    try:
        count = fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4))  # SIOCOUTQ on Linux
    except (OSError, ValueError):
        return 0
    return int.from_bytes(count, sys.byteorder)


def has_hung_up(descriptor: int) -> bool:
    """Return whether the peer has closed or reset a connection, even if its bytes have not all been read."""
    poll = select.poll()
    poll.register(descriptor, getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


def limit_unsent_bytes(connected: socket.socket, size_bytes: int) -> None:
    """Bound the bytes that the kernel queues for a slow peer, without bounding those in flight to a distant one."""
    with suppress(AttributeError, OSError):
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, size_bytes)
