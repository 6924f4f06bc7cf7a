"""The Win32 calls behind the platform layer. Only the other modules of this package import it, and only on Windows."""

from __future__ import annotations

import ctypes
import errno
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from ctypes import wintypes
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

assert sys.platform == "win32" or not TYPE_CHECKING  # noqa: S101 - mypy skips the rest on other systems

if sys.platform == "win32":
    import _winapi
    import msvcrt
    from multiprocessing.connection import Pipe, PipeConnection

    _KERNEL: Final = ctypes.WinDLL("kernel32", use_last_error=True)
    _KERNEL.CreateFileW.restype = wintypes.HANDLE

__all__ = [
    "PipeEnd",
    "despite_sharing",
    "is_running",
    "kill",
    "lock",
    "open_file",
    "open_pipe",
    "path_of",
    "physical_bytes",
    "read_into",
    "remove_after_exit",
    "rename",
    "resident_bytes",
    "unlock",
    "write_at",
]

_T = TypeVar("_T")

_INVALID_HANDLE: Final = wintypes.HANDLE(-1).value

_READ, _WRITE = 0x80000000, 0x40000000
_ACCESS: Final = {
    os.O_RDONLY: _READ,
    os.O_WRONLY: _WRITE | 0x80,  # `os.fstat` needs FILE_READ_ATTRIBUTES.
    os.O_RDWR: _READ | _WRITE,
}
_CREATE_NEW, _OPEN_EXISTING, _OPEN_ALWAYS = 1, 3, 4
_SHARE_READ_WRITE, _SHARE_DELETE = 3, 4
_ALSO_DIRECTORIES: Final = 0x02000000
"""`FILE_FLAG_BACKUP_SEMANTICS`."""
_FAIL_IMMEDIATELY, _EXCLUSIVE = 1, 2
_LOCKED_BYTE: Final = 1 << 62
"""A lock keeps others from reading its range, so it lies beyond the end of any file."""
_ACCESS_DENIED, _SHARING_VIOLATION, _LOCK_VIOLATION, _END_OF_FILE = 5, 32, 33, 38
_PAUSES_S: Final = (0.001, 0.004, 0.015, 0.03, 0.05, 0.1, 0.2, 0.4, 0.8)
_PATH_CHARS_MAX: Final = 32_768
_PROCESS_TERMINATE: Final = 1

_REMOVER: Final = """
import os, shutil, sys, time
sys.stdin.buffer.read()
for _ in range(300):
    shutil.rmtree(sys.argv[1], ignore_errors=True)
    if not os.path.exists(sys.argv[1]):
        break
    time.sleep(0.1)
"""
_removers: Final[list[subprocess.Popen[bytes]]] = []


class _Position(ctypes.Structure):
    """`OVERLAPPED`, which gives a synchronous call its offset."""

    _fields_ = (
        ("status", ctypes.c_void_p * 2),
        ("offset", ctypes.c_uint64),
        ("event", wintypes.HANDLE),
    )


def _at(offset: int) -> Any:
    return ctypes.byref(_Position(offset=offset))


def _handle(descriptor: int) -> wintypes.HANDLE:
    return wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))


def _last_error() -> OSError:
    return ctypes.WinError(ctypes.get_last_error())


def open_file(path: Path | str | bytes, flags: int, *, allows_deletion: bool = True) -> int:
    """Open a file in binary mode. Unlike with `os.open`, it can be renamed and deleted while it is open."""
    creation = _OPEN_EXISTING
    if flags & os.O_CREAT:
        creation = _CREATE_NEW if flags & os.O_EXCL else _OPEN_ALWAYS
    access = wintypes.DWORD(_ACCESS[flags & (os.O_WRONLY | os.O_RDWR)])
    sharing = _SHARE_READ_WRITE | (_SHARE_DELETE if allows_deletion else 0)
    name = os.fsdecode(path)

    def create() -> int:
        handle = _KERNEL.CreateFileW(name, access, sharing, None, creation, _ALSO_DIRECTORIES, None)
        if handle == _INVALID_HANDLE:
            error = _last_error()
            error.filename = name
            raise error
        return int(handle)

    handle = despite_sharing(create)
    try:
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT | (flags & os.O_APPEND))
    except OSError:
        _winapi.CloseHandle(handle)
        raise


def despite_sharing(call: Callable[[], _T]) -> _T:
    """Repeat a call for up to 2 seconds while another program, such as a virus scanner, has the file open."""
    for pause_s in _PAUSES_S:
        try:
            return call()
        except PermissionError as error:
            if error.winerror not in {_ACCESS_DENIED, _SHARING_VIOLATION}:
                raise
        sleep(pause_s)
    return call()


def rename(source: Path, target: Path) -> None:
    """A directory cannot replace another one (`FileExistsError`), nor move while a file in it is open (`PermissionError`)."""
    if source.is_dir():
        source.rename(target)
    else:
        despite_sharing(lambda: source.replace(target))


def read_into(descriptor: int, buffer: memoryview, offset: int) -> int:
    target, count = (ctypes.c_char * len(buffer)).from_buffer(buffer), wintypes.DWORD()
    is_read = _KERNEL.ReadFile(
        _handle(descriptor), target, len(buffer), ctypes.byref(count), _at(offset)
    )
    if not is_read and ctypes.get_last_error() != _END_OF_FILE:
        raise _last_error()
    return count.value


def write_at(descriptor: int, data: bytes, offset: int) -> int:
    """`WriteFile` moves the position of the file, so that is restored."""
    count, position = wintypes.DWORD(), os.lseek(descriptor, 0, os.SEEK_CUR)
    if not _KERNEL.WriteFile(
        _handle(descriptor), data, len(data), ctypes.byref(count), _at(offset)
    ):
        raise _last_error()
    os.lseek(descriptor, position, os.SEEK_SET)
    return count.value


def path_of(descriptor: int) -> Path:
    name = ctypes.create_unicode_buffer(_PATH_CHARS_MAX)
    if not _KERNEL.GetFinalPathNameByHandleW(_handle(descriptor), name, len(name), 0):
        raise _last_error()
    return Path(name.value)


def lock(descriptor: int, *, is_shared: bool, waits: bool) -> None:
    flags = (0 if is_shared else _EXCLUSIVE) | (0 if waits else _FAIL_IMMEDIATELY)
    if not _KERNEL.LockFileEx(_handle(descriptor), flags, 0, 1, 0, _at(_LOCKED_BYTE)):
        if ctypes.get_last_error() == _LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, "another process has locked the file")
        raise _last_error()


def unlock(descriptor: int) -> None:
    if not _KERNEL.UnlockFileEx(_handle(descriptor), 0, 1, 0, _at(_LOCKED_BYTE)):
        raise _last_error()


def remove_after_exit(folder: Path) -> None:
    """Start a process that removes a folder when its standard input ends, which is when this process exits."""
    remover = subprocess.Popen(  # noqa: S603 - this interpreter
        [sys.executable, "-I", "-S", "-c", _REMOVER, str(folder)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd=folder.parent,
        creationflags=subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP,
    )
    _removers.append(remover)


def _open_process(pid: int, access: int) -> int:
    try:
        return _winapi.OpenProcess(access | _winapi.SYNCHRONIZE, False, pid)
    except OSError as error:
        raise ProcessLookupError(errno.ESRCH, f"there is no process {pid}") from error


def is_running(pid: int) -> bool:
    try:
        process = _open_process(pid, 0)
    except ProcessLookupError:
        return False
    try:
        return _winapi.WaitForSingleObject(process, 0) == _winapi.WAIT_TIMEOUT
    finally:
        _winapi.CloseHandle(process)


def kill(pid: int) -> None:
    """Terminate a process, and wait until it has closed its files."""
    process = _open_process(pid, _PROCESS_TERMINATE)
    try:
        with suppress(PermissionError):  # It is already exiting.
            _winapi.TerminateProcess(process, 1)
        _winapi.WaitForSingleObject(process, _winapi.INFINITE)
    finally:
        _winapi.CloseHandle(process)


def physical_bytes() -> int:
    status = (ctypes.c_uint64 * 8)(64)  # `MEMORYSTATUSEX` begins with its size.
    if not _KERNEL.GlobalMemoryStatusEx(status):
        raise _last_error()
    return int(status[1])


def resident_bytes() -> int:
    counters = (ctypes.c_size_t * 9)(72)  # `PROCESS_MEMORY_COUNTERS` begins with its size.
    process = wintypes.HANDLE(_winapi.GetCurrentProcess())
    if not _KERNEL.K32GetProcessMemoryInfo(process, counters, ctypes.sizeof(counters)):
        raise _last_error()
    return int(counters[2])


class PipeEnd:
    """One end of a two-way named pipe, with the methods of a socket. `recv` returns a whole message."""

    def __init__(self, connection: PipeConnection[Any, Any]) -> None:
        self._connection = connection
        self._timeout_s: float | None = None

    @classmethod
    def of(cls, descriptor: int) -> Self:
        return cls(PipeConnection(_duplicate(msvcrt.get_osfhandle(descriptor))))

    def sendall(self, data: bytes, /) -> None:
        self._connection.send_bytes(data)

    def recv(self, _size_bytes: int, /) -> bytes:
        try:
            if self._timeout_s is not None and not self._connection.poll(self._timeout_s):
                raise TimeoutError("timed out")
            return self._connection.recv_bytes()
        except (BrokenPipeError, EOFError):
            return b""

    def settimeout(self, timeout_s: float | None, /) -> None:
        self._timeout_s = timeout_s

    def close(self) -> None:
        self._connection.close()


def open_pipe() -> tuple[PipeEnd, int]:
    ours, theirs = Pipe()
    with theirs:
        return PipeEnd(ours), msvcrt.open_osfhandle(_duplicate(theirs.fileno()), os.O_NOINHERIT)


def _duplicate(handle: int) -> int:
    process = _winapi.GetCurrentProcess()
    return _winapi.DuplicateHandle(
        process, handle, process, 0, False, _winapi.DUPLICATE_SAME_ACCESS
    )
