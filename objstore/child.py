"""The child processes of a running server.

uvloop starts a process with `fork`, which waits for all page faults and meanwhile stops every thread. A fault in the WAL index on
a hung drive would therefore stop the server. `subprocess` uses `vfork`, which copies no memory maps.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
from collections.abc import Sequence
from typing import Any, Final

__all__ = ["Child"]

_POLL_S: Final = 0.1


class Child:
    """A process without standard input. `options` are those of `Popen`. Raises `OSError`."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self._process = process = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)  # noqa: S603 - no shell
        self.pid, self.kill, self.terminate = process.pid, process.kill, process.terminate
        self.returncode: int | None = None
        self.stderr = asyncio.StreamReader()
        self._loop, self._exited = asyncio.get_running_loop(), asyncio.Event()
        try:
            self._loop.add_reader(handle := os.pidfd_open(self.pid), self._on_exit, handle)
        except (AttributeError, OSError):  # before Linux 5.3
            self._poll()

    async def open_stderr(self) -> asyncio.BaseTransport:
        """Feed `stderr` from the pipe, until the result is closed."""
        protocol = asyncio.StreamReaderProtocol(self.stderr)
        return (await self._loop.connect_read_pipe(lambda: protocol, self._process.stderr))[0]

    async def wait(self) -> int | None:
        await self._exited.wait()
        return self.returncode

    def _on_exit(self, handle: int) -> None:
        self._loop.remove_reader(handle)
        os.close(handle)
        self._poll()

    def _poll(self) -> None:
        self.returncode = self._process.poll()
        if self.returncode is None:
            self._loop.call_later(_POLL_S, self._poll)
        else:
            self._exited.set()
