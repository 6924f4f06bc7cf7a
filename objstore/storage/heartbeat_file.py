"""The heartbeat file, which shows that a drive is in use on a filesystem whose locks cannot be trusted.

The process that has the drive open keeps changing `tmp/heartbeat`. Others watch the file, so they need no common clock, process
IDs or sockets, and can be in another container. A file that stops changing was left by a killed process. If that process was only
paused, it finds the file replaced when it continues, and gives up the drive.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from secrets import token_hex
from threading import Event, Lock
from time import monotonic, sleep
from typing import Final

from objstore.operating_system import machine
from objstore.runtime import timeouts
from objstore.runtime.tasks import supervised_thread
from objstore.storage.layout import HEARTBEAT_NAME

__all__ = ["Heartbeat", "clear_heartbeat", "is_beating"]

_BEAT_S: Final = 0.25
_POLL_S: Final = 0.05
_SILENT: Final[dict[Path, bytes]] = {}
"""The content of each file that this process has watched in vain."""
_TAKEN: Final = "another process has opened the drive, which its filesystem's locks did not prevent"


def is_beating(directory: Path) -> bool:
    """Return whether a process keeps a drive's heartbeat. Blocks for `heartbeat_s` if one was killed. Raises `OSError`."""
    path = directory / HEARTBEAT_NAME
    try:
        first = path.read_bytes()
        deadline_s = monotonic() + timeouts.current.heartbeat_s
        while _SILENT.get(path) != first and monotonic() < deadline_s:
            sleep(_POLL_S)
            if path.read_bytes() != first:
                return True
    except (FileNotFoundError, NotADirectoryError):
        return False
    _SILENT[path] = first
    return False


def clear_heartbeat(directory: Path) -> bool:
    """Remove the file of a killed process. Return False if the process is alive. Blocks like `is_beating`."""
    if is_beating(directory):
        return False
    if _SILENT.pop(path := directory / HEARTBEAT_NAME, None) is not None:
        path.unlink(missing_ok=True)
    return True


class Heartbeat:
    """Keeps the heartbeat of a drive until `stop`."""

    def __init__(self, directory: Path, on_lost: Callable[[str], None]) -> None:
        """Raises `FileExistsError` if another process was first. `on_lost` gets the cause, on any thread."""
        self._path, self._on_lost = directory / HEARTBEAT_NAME, on_lost
        self._owner = token_hex(8).encode()
        self._stopped, self._writing = Event(), Lock()
        self._create(0)
        supervised_thread(self._run, "heartbeat").start()

    def stop(self) -> None:
        """Remove the file, unless the drive hangs."""
        self._stopped.set()
        if self._writing.acquire(timeout=timeouts.current.stall_s):
            with suppress(OSError):
                if self._path.read_bytes().startswith(self._owner):
                    self._path.unlink()
            self._writing.release()

    def _content(self, beat: int) -> bytes:
        return b"%b %012d\n" % (self._owner, beat)

    def _run(self) -> None:
        beaten_s = machine.boot_time_s()
        for beat in count(1):
            self._stopped.wait(_BEAT_S)
            # The drive monitor reports other errors.
            with self._writing, suppress(OSError):
                if self._stopped.is_set():
                    return
                begun_s = machine.boot_time_s()
                if not (self._write(beat) or self._restore(beat, beaten_s)):
                    self._on_lost(_TAKEN)
                    return
                beaten_s = begun_s

    def _restore(self, beat: int, beaten_s: float) -> bool:
        """Create the file again if it was deleted. After a pause, another process may have deleted it and used the drive."""
        if machine.boot_time_s() - beaten_s >= timeouts.current.heartbeat_s:
            return False
        with suppress(FileExistsError):
            self._create(beat)
            return True
        return False

    def _create(self, beat: int) -> None:
        with self._path.open("xb") as file:
            file.write(self._content(beat))

    def _write(self, beat: int) -> bool:
        """Open the file each time: some filesystems show a write to others only after the close."""
        with suppress(FileNotFoundError), self._path.open("r+b", buffering=0) as file:
            if file.read(len(self._owner)) == self._owner:
                file.seek(0)
                file.write(self._content(beat))
                return True
        return False
