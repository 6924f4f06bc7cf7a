"""A server whose log goes to a pipe, with a reader that can stall or exit."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.kit.machines.warm_server import WarmServer

__all__ = ["LogPipe", "PipedServer"]

TAIL_CHARS = 4_000


class LogPipe:
    """A named pipe, and its reader: this process."""

    def __init__(self, path: Path) -> None:
        os.mkfifo(path)
        self.path = path
        self._reader: int | None = None
        self._text = b""

    def listen(self) -> None:
        """Read again from now on."""
        if self._reader is None:
            self._reader = os.open(self.path, os.O_RDONLY | os.O_NONBLOCK)
        self.tail()
        self._text = b""

    def tail(self) -> str:
        """Return what was written last."""
        while self._reader is not None:
            try:
                data = os.read(self._reader, 1 << 16)
            except BlockingIOError:
                break
            if not data:
                break
            self._text += data
        return self._text.decode(errors="replace")[-TAIL_CHARS:]

    def clog(self) -> None:
        """Take nothing more out of the pipe, which is full."""
        if self._reader is None:
            return
        writer = os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        for size in (4096, 1):
            try:
                while os.write(writer, b"\n" * size):
                    pass
            except BlockingIOError:
                continue
        os.close(writer)

    def close(self) -> None:
        """End the reader."""
        if self._reader is not None:
            os.close(self._reader)
            self._reader = None


class PipedServer(WarmServer):
    """A server whose log goes into a pipe."""

    def __init__(self, *arguments: Any, log: LogPipe, **more: Any) -> None:
        super().__init__(*arguments, **more)
        self.log_path, self._log = log.path, log

    def ends_within(self, seconds: float) -> bool:
        """Tell whether the process ends by itself: its connections are closed a moment before."""
        if self._process is not None:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(seconds)
        return self.has_ended

    def log_tail(self) -> str:
        """Return the last lines of the server's output."""
        return self._log.tail()
