"""An imitation of macOS on Linux: a Python that says `darwin`, and lacks what only Linux has.

    .venv/bin/python -m tests.kit.machines.macos -m pytest -m core

The imitation is a virtual environment, so every process that starts with `sys.executable` is in it, whatever its variables.
It finds calls that macOS lacks. It cannot show how APFS, kqueue or the wheels for macOS behave, or what C code does.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import importlib
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any, Final

__all__ = ["FULL_SYNCS", "imitate", "install"]

FULL_SYNCS: Final = "MACOS_FULL_SYNCS"
"""The environment variable that names a file to which each `F_FULLFSYNC` adds the path that it synced."""
_F_FULLFSYNC, _F_NOCACHE = 51, 48
_LINUX_ONLY: Final = {
    "os": (
        "copy_file_range|eventfd.*|fdatasync|[gs]etres[ug]id|getrandom|.*xattr|memfd_create|pidfd_open|pipe2|posix_f.*|"
        "sched_[gs]et(affinity|param|scheduler)|setns|splice|timerfd.*|unshare|waitid|O_(DIRECT|LARGEFILE|NOATIME|PATH|RSYNC|TMPFILE)|"
        "(CLONE|EFD|MFD|POSIX_FADV|RWF)_.*|P_PIDFD|SCHED_(BATCH|IDLE)|ST_(?!RDONLY|NOSUID).*"
    ),
    "fcntl": "F_([GS]ET(PIPE_SZ|SIG|LEASE)|NOTIFY|.*SEAL.*)|FICLONE.*",
    "mmap": "MADV_(.*HUGEPAGE|DO.*(FORK|DUMP)|REMOVE)|MAP_POPULATE",
    "resource": "prlimit|RUSAGE_THREAD",
    "select": "epoll|EPOLL.*|POLLRDHUP",
    "selectors": "EpollSelector",
    "signal": "pidfd_send_signal|sigtimedwait|sigwaitinfo|SIG(PWR|RTM..)",
    "socket": (
        "AF_(NETLINK|PACKET)|MSG_MORE|SCM_CREDENTIALS|SO_(BINDTODEVICE|DOMAIN|PASSCRED|PEERCRED|PROTOCOL)|SOCK_(CLOEXEC|NONBLOCK)|"
        "TCP_(CORK|DEFER_ACCEPT|INFO|KEEPIDLE|QUICKACK|USER_TIMEOUT)"
    ),
    "time": "CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid",
}
_LINUX_FUNCTIONS: Final = re.compile(
    "fallocate(64)?|gnu_get_libc_version|malloc_trim|mallopt|prctl|renameat2|statx|sync_file_range|syncfs"
)
_LINUX_PATH: Final = re.compile(r"\0|/(proc|sys|dev/shm)(/|$)")
"""The first alternative is the name of an abstract socket."""
_READ_PLATFORM_AT_IMPORT: Final = ("ctypes.util", "urllib.request", "uuid")
"""As `darwin`, they would import modules or load libraries that only a Mac has."""


def install(folder: Path) -> Path:
    """Create the imitation in `folder`, with the packages of this environment. Return its Python."""
    packages = Path(sysconfig.get_path("purelib"))
    own_packages = folder / packages.relative_to(sys.prefix)
    own_packages.mkdir(parents=True)
    (own_packages / "macos.pth").write_text(
        f"import site; site.addsitedir({str(packages)!a}); import tests.kit.machines.macos as macos; macos.imitate()\n"
    )
    (folder / "pyvenv.cfg").write_text(Path(sys.prefix, "pyvenv.cfg").read_text())
    (folder / "bin").mkdir()
    python, program = folder / "bin/python", folder / "bin/objstore-node"
    python.symlink_to(Path(sys.executable).resolve())
    program.write_text(f"#!{python}\nfrom objstore.cli.entry import main\nmain()\n")
    program.chmod(0o755)
    return python


def imitate() -> None:
    """Turn this process into the imitation."""
    if platform.system() == "Darwin":  # A virtual environment reads its .pth files twice.
        return
    sysconfig.get_config_vars()
    for name in _READ_PLATFORM_AT_IMPORT:
        importlib.import_module(name)
    for name, pattern in _LINUX_ONLY.items():
        members = vars(importlib.import_module(name))
        for member in [*filter(re.compile(pattern).fullmatch, members)]:
            del members[member]
    selectors = vars(sys.modules["selectors"])
    selectors["DefaultSelector"] = selectors["PollSelector"]
    vars(tempfile).update(_O_TMPFILE_WORKS=False)
    vars(shutil).update(_copyxattr=lambda *_, **__: None)
    vars(sys).update(platform="darwin")
    vars(platform).update(system=lambda: "Darwin", libc_ver=lambda: ("", ""))
    vars(fcntl).update(F_FULLFSYNC=_F_FULLFSYNC, F_NOCACHE=_F_NOCACHE, fcntl=_control_file)
    vars(os).update(access=_access, stat=_stat)
    if hasattr(os, "process_cpu_count"):
        vars(os).update(process_cpu_count=os.cpu_count)
    _hide_c_functions()
    sys.addaudithook(_refuse_linux_paths)


def _control_file(file: Any, command: int, argument: Any = 0, *, real: Any = fcntl.fcntl) -> Any:
    if command == _F_FULLFSYNC:
        os.fsync(file)
        if record := os.environ.get(FULL_SYNCS):
            descriptor = file if isinstance(file, int) else file.fileno()
            with Path(record).open("a", encoding="utf-8") as paths:
                paths.write(os.readlink(f"/proc/self/fd/{descriptor}") + "\n")
    return 0 if command in {_F_FULLFSYNC, _F_NOCACHE} else real(file, command, argument)


def _access(path: Any, mode: int, *, real: Any = os.access, **options: Any) -> bool:
    return not _LINUX_PATH.match(str(path)) and bool(real(path, mode, **options))


def _stat(path: Any, *, real: Any = os.stat, **options: Any) -> Any:
    _refuse_linux_paths("open", (path,))
    return real(path, **options)


def _hide_c_functions() -> None:
    find = ctypes.CDLL.__getitem__

    def find_unless_linux(library: ctypes.CDLL, name: str) -> Any:
        if _LINUX_FUNCTIONS.fullmatch(name):
            raise AttributeError(f"macOS has no {name}")
        return find(library, name)

    ctypes.CDLL.__getitem__ = find_unless_linux  # type: ignore[method-assign]  # the purpose of this module


def _refuse_linux_paths(event: str, arguments: tuple[Any, ...]) -> None:
    if event in {"open", "os.listdir", "os.scandir", "os.mkdir"}:
        path = arguments[0]
    elif event in {"socket.bind", "socket.connect"}:
        path = arguments[1]
    else:
        return
    if isinstance(path, (str, bytes, Path)) and _LINUX_PATH.match(os.fsdecode(path)):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="objstore-macos-") as scratch:
        sys.exit(subprocess.call([install(Path(scratch)), *sys.argv[1:]]))
