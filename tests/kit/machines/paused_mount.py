"""A FUSE mount that a test can pause. It then responds to nothing, like the mount of a dead NFS server.

A frozen filesystem (`loop_drives`) blocks only writes. A paused mount also blocks `stat`, `open`, `close` and directory listings.
"""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from objstore.operating_system.machine.mounts import read_mounts
from tests.kit.waiting import wait_until
from tests.needs import require

__all__ = ["PausableMount", "pausable_mount"]

_NO_CACHE = "attr_timeout=0,entry_timeout=0,negative_timeout=0"


class PausableMount:
    """`point` shows the files of the ordinary directory `backing`."""

    def __init__(self, point: Path, backing: Path, process: subprocess.Popen[bytes]) -> None:
        self.point = point
        self.backing = backing
        self._process = process

    def pause(self) -> None:
        self._process.send_signal(signal.SIGSTOP)
        wait_until(self._is_paused, "bindfs does not stop")

    def resume(self) -> None:
        self._process.send_signal(signal.SIGCONT)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Pause the mount during the block. A process that has files open in it may be unable to exit until the block ends."""
        self.pause()
        try:
            yield
        finally:
            self.resume()

    def _is_paused(self) -> bool:
        return "State:\tT" in Path(f"/proc/{self._process.pid}/status").read_text()


@contextmanager
def pausable_mount(point: Path) -> Iterator[PausableMount]:
    """Mount a directory over itself, or create it. The mount and its process end with the block."""
    require("bindfs")
    point.mkdir(parents=True, exist_ok=True)
    backing = point.parent / f".{point.name}-backing" / "files"
    backing.parent.mkdir()
    point.rename(backing)
    point.mkdir()
    # If the test process is killed, so is bindfs. All calls on the mount then fail instead of blocking.
    command = ["setpriv", "--pdeathsig", "KILL", "bindfs", "-f", "-o", _NO_CACHE]
    process = subprocess.Popen([*command, str(backing), str(point)], stdin=subprocess.DEVNULL)
    try:
        wait_until(lambda: process.poll() is not None or point in read_mounts(), "no mount appears")
        assert process.poll() is None, "bindfs has exited"
        yield PausableMount(point, backing, process)
    finally:
        process.kill()
        process.wait()
        if point in read_mounts():
            subprocess.run(["umount", "--lazy", "--no-canonicalize", point], check=True)
