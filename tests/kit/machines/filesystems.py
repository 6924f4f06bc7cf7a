"""Small filesystems of several kinds on image files, with the options that home servers use. They need root."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.needs import program, require

__all__ = ["mounted"]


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
