"""The store on machines that differ from the one it is written on: other interpreters, other C libraries, other kernels.

What such a machine lacks is taken away from a real server before it starts.
"""

from __future__ import annotations

import random
import socket

import pytest

from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.clients.wire import Wire, rendered
from tests.needs import require

pytestmark = pytest.mark.system

MIB = 1024 * 1024


@pytest.fixture
def changed(tmp_path):
    """Return settings for a server whose interpreters, workers too, run some lines of Python before anything else."""

    def _changed(lines):
        (tmp_path / "sitecustomize.py").write_text(lines)
        return {"PYTHONPATH": str(tmp_path), "PYTHONDONTWRITEBYTECODE": "1"}

    return _changed


class SlowReader(Wire):
    """Takes the beginning of an answer, and the rest much later: most of it waits in the memory of the server."""

    def __init__(self, client, key):
        small = socket.socket()
        small.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        small.settimeout(20)
        small.connect((client.host, client.port))
        self._socket, self._buffer = small, b""
        self.send(rendered(client.signed(RawCall("GET", f"/slow/{key}"))))
        self._receive()

    def rest_of_answer(self):
        """Take it all, quickly."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MIB)
        return self.answer().body


COUNTS_LIKE_3_14 = """
import sys
counted = sys.getrefcount
sys.getrefcount = lambda thing: counted(thing) - 2  # one for the argument of this function
"""


def test_slow_readers_get_their_own_bytes(changed):
    """Memory that is used again while a client still reads from it sends the bytes of another object, with status 200.

    CPython 3.14 leaves references out that older ones count, which must not make memory look free.
    """
    bodies = {f"k{number}": random.Random(number).randbytes(4 * MIB) for number in range(3)}
    with (
        S3Server(buckets=["slow"], environment=changed(COUNTS_LIKE_3_14)) as server,
        RawClient.of(server) as client,
    ):
        for key, body in bodies.items():
            put = RawCall("PUT", f"/slow/{key}", body=body)
            assert client.send(client.signed(put)).status == 200
        readers = {key: SlowReader(client, key) for key in bodies}
        for key, body in bodies.items():
            SlowReader(client, key).reset()
            assert client.send(client.signed(RawCall("GET", f"/slow/{key}"))).body == body
        for key, reader in readers.items():
            assert reader.rest_of_answer() == bodies[key], f"{key} has bytes of another object"
            reader.close()


OLD_C_LIBRARY = """
import ctypes, os
for name in ("RWF_NOWAIT", "memfd_create", "MFD_CLOEXEC"):
    vars(os).pop(name, None)

class Library(ctypes.CDLL):
    def __getattr__(self, name):
        if name == "preadv64v2":
            raise AttributeError(name)
        return super().__getattr__(name)

ctypes.CDLL = Library
"""
MAC = """
import ctypes, errno, mmap, os, select, socket, sys
lacking = "memfd_create fdatasync posix_fadvise posix_fallocate sched_getaffinity RWF_NOWAIT O_TMPFILE O_DIRECT O_PATH pidfd_open"
for name in lacking.split():
    vars(os).pop(name, None)
os.process_cpu_count = os.cpu_count  # as Python 3.13 has it there
del errno.EUCLEAN, mmap.MADV_HUGEPAGE, socket.TCP_KEEPIDLE, select.epoll
sys.modules |= dict.fromkeys(("uvloop", "pyeclib"))

class Library(ctypes.CDLL):
    def __getattr__(self, name):
        if name in ("fallocate", "fallocate64", "inotify_init1", "mallopt", "preadv64v2"):
            raise AttributeError(name)
        return super().__getattr__(name)

ctypes.CDLL = Library
"""
POOR_FILESYSTEM = """
import errno, fcntl, mmap, os

def refuse(*_):
    raise OSError(errno.EOPNOTSUPP, "not supported")

class OrdinaryPages(mmap.mmap):
    madvise = refuse

def lock(fd, how):  # as network filesystems do
    if fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
        raise OSError(errno.EBADF, "not open for writing")
    whole(fd, how)

whole, fcntl.flock = fcntl.flock, lock
os.posix_fallocate = refuse
mmap.mmap = OrdinaryPages
del os.O_TMPFILE, os.O_DIRECT
"""
NO_PROC = """
import ctypes
libc = ctypes.CDLL(None, use_errno=True)
if libc.unshare(0x20000) or libc.mount(b"none", b"/", None, 0x44000, None):  # own mounts, seen by nobody else
    raise SystemExit("cannot")
libc.mount(b"none", b"/proc", b"tmpfs", 1, None)
"""


@pytest.mark.parametrize(
    ("lines", "lacking", "directories_count"),
    [
        pytest.param(MAC, "posix_fallocate, fallocate, O_TMPFILE", 3, id="Mac"),
        pytest.param(OLD_C_LIBRARY, "RWF_NOWAIT, memfd_create", 1, id="old C library"),
        pytest.param(POOR_FILESYSTEM, "O_TMPFILE, O_DIRECT", 3, id="poor filesystem"),
        pytest.param(NO_PROC, "/proc", 3, id="no /proc"),
    ],
)
def test_store_works_without(changed, tmp_path, lines, lacking, directories_count):
    """A call that this machine has and another one lacks must cost speed there, not objects."""
    if lines is NO_PROC:
        require("drives")  # taking /proc away is a mount, too
    directories = [tmp_path / f"d{number}" for number in range(directories_count)]
    with (
        S3Server(
            directories, buckets=["any"], arguments=["--workers", "2"], environment=changed(lines)
        ) as server,
        RawClient.of(server) as client,
    ):
        for size in (10, 300_000, 5 * MIB):
            body = random.Random(size).randbytes(size)
            put = RawCall("PUT", f"/any/{size}", body=body)
            assert client.send(client.signed(put)).status == 200
            for _ in range(3):  # from the drive, from memory, from another process
                got = client.send(client.signed(RawCall("GET", f"/any/{size}")))
                assert got.body == body, got.body[:500]
                client.close()
        assert server.get("/_/metrics")[0] == 200
        assert lacking in server.log_tail()
