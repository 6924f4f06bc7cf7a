"""Small filesystems of several kinds on image files, with the options that home servers use. They need root.

Other filesystems are imitated: `imitated` changes the system calls of a program.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.needs import program, require

__all__ = ["add_system_entries", "imitated", "mounted"]

_IMITATION = """
import errno, fcntl, os, pathlib
from objstore.operating_system.machine import filesystems
from objstore.operating_system.machine import mounts

def is_inside(fd):
    return os.readlink(f"/proc/self/fd/{fd}").startswith(TOP)

def replace(module, name, inside):
    real = getattr(module, name)
    setattr(module, name, lambda fd, *rest: inside(real, fd, *rest) if is_inside(fd) else real(fd, *rest))

def mount(point, kind, origin):
    entry = mounts.Mount(pathlib.Path(point), kind, "/", "0:99", origin)
    filesystems.read_mounts = lambda: mounts.read_mounts() | {entry.point: entry}

def no_upgrade(real, fd, how, *rest):
    if how & fcntl.LOCK_EX:
        raise OSError(errno.EACCES, "Permission denied")
    real(fd, how, *rest)
"""
_IMITATED = {
    "no exclusion": "replace(fcntl, 'flock', lambda *_: None)",
    "fakeowner": "replace(fcntl, 'flock', lambda *_: None); mount(TOP, 'fakeowner', '/run/host_mark/Users')",
    "smb": "replace(fcntl, 'lockf', no_upgrade)",
    "zfs": "replace(os, 'posix_fallocate', lambda _, fd, at, size: os.ftruncate(fd, max(at + size, os.fstat(fd).st_size)))",
}


def imitated(kind: str, top: Path) -> dict[str, str]:
    """Create a directory, and return the variables with which a new interpreter and its children see another filesystem there."""
    top.mkdir(exist_ok=True)
    (code := top.with_name(f"{top.name}-imitation")).mkdir(exist_ok=True)
    text = f"TOP = {str(top.resolve())!r}{_IMITATION}{_IMITATED[kind]}"
    (code / "sitecustomize.py").write_text(text)
    return {"PYTHONPATH": str(code), "PYTHONDONTWRITEBYTECODE": "1"}


def add_system_entries(top: Path) -> None:
    """Do to a tree what a NAS and the file managers of its clients do."""
    for folder, _, names in list(os.walk(top)):
        if "@eaDir" not in folder and "#recycle" not in folder:
            Path(folder, "@eaDir").mkdir(exist_ok=True)
            described = [name for name in names if not name.startswith(".")]
            sidecars = (
                f for name in described for f in (f"._{name}", f"@eaDir/{name}@SynoEAStream")
            )
            for name in (".DS_Store", "Thumbs.db", ".nfs0000000000a1b2c3", *sidecars):
                Path(folder, name).write_bytes(b"\0\5\x16\7")
    for name in ("#recycle", "$RECYCLE.BIN", ".Trash-1000", ".zfs", "@Recently-Snapshot"):
        (top / name).mkdir(exist_ok=True)
        (top / name / "file").write_text("deleted earlier")


@contextmanager
def mounted(kind: str, base: Path, size_mib: int = 96) -> Iterator[Path]:
    """Yield an empty directory that takes about `size_mib`. For `btrfs-quota` and `mergerfs`, statfs shows much more."""
    require("filesystems")
    base.mkdir(exist_ok=True)
    with ExitStack() as stack:

        def mount(name: str, *command: object) -> Path:
            (point := base / name).mkdir()
            _run(*command, point)
            stack.callback(_run, "umount", "-l", point)
            return point

        def disk(name: str, kind: str, mib: int, *options: str) -> Path:
            _run("truncate", "-s", f"{mib}M", image := base / f"{name}.img")
            stack.callback(image.unlink)
            _run(f"mkfs.{kind}", *options, image)
            driver = "exfat-fuse" if kind == "exfat" else kind
            return mount(name, "mount", "-t", driver, "-o", "loop", image)

        if kind == "btrfs-quota":
            pool = disk("disk", "btrfs", 2000)
            _run("btrfs", "quota", "enable", pool)
            _run("btrfs", "subvolume", "create", top := pool / "share")
            _run("btrfs", "qgroup", "limit", f"{size_mib}M", top)
        elif kind == "overlayfs":
            below = disk("disk", "ext4", size_mib)
            for layer in (layers := ("lowerdir", "upperdir", "workdir")):
                (below / layer).mkdir()
            options = ",".join(f"{layer}={below / layer}" for layer in layers)
            top = mount("union", "mount", "-t", "overlay", "-o", options, "overlay")
        elif kind == "mergerfs":
            branches = [disk(name, "ext4", size_mib // 2 + 128, "-m0") for name in "ab"]
            for branch in branches:  # This spreads the folders of a drive over both.
                (branch / "data").mkdir()
            options = "use_ino,cache.files=off,minfreespace=80M"
            top = mount("union", "mergerfs", "-o", options, ":".join(map(str, branches)))
        elif kind == "xfs":
            top = disk("disk", kind, size_mib + 256)  # Its minimum size is 300 MiB.
            _run("fallocate", "-l", "160M", top / "other")
        else:
            top = disk("disk", kind, size_mib + (96 if kind == "btrfs" else 0))
        (top / "data").mkdir(exist_ok=True)
        yield top / "data"


def _run(name: object, *words: object) -> None:
    command = [program(str(name)), *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, (command, done.stderr)
