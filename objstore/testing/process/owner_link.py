"""The control socket to the owner, the process that started this test server. It carries status reports and requests.

The kernel closes the socket however the owner exits. The server then exits at once, stops its processes and removes its temporary
files. Messages are lines of JSON.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

__all__ = ["OwnerLink"]

_ATTEMPTS = 20
"""Attempts to remove the scratch directory, because the server may create files in it meanwhile."""


class OwnerLink:
    """The server's end of the control socket."""

    def __init__(
        self, connection: socket.socket, scratch: Path, *, on_exit: Callable[[], None]
    ) -> None:
        self.scratch = scratch
        """The directory that is removed when the server exits."""
        self._connection = connection
        self._on_exit = on_exit
        self._sending = threading.Lock()
        self.on_request: Callable[[dict[str, Any]], None] = lambda _message: None
        """Called on the listener thread with each request of the owner."""

    @classmethod
    def from_standard_input(cls, scratch: Path) -> Self:
        """Take over the socket on standard input, so that no child process inherits it, and start listening."""
        connection = socket.socket(fileno=os.dup(0))
        connection.setblocking(True)
        nowhere = os.open(os.devnull, os.O_RDONLY)
        os.dup2(nowhere, 0)
        os.close(nowhere)
        owner = cls(connection, scratch, on_exit=lambda: _clean_up_and_exit(scratch))
        threading.Thread(target=owner.listen, name="owner", daemon=True).start()
        return owner

    def send(self, **message: Any) -> None:
        """Send a message. It is dropped if the owner has exited."""
        with self._sending, suppress(OSError):
            self._connection.sendall(json.dumps(message).encode() + b"\n")

    def listen(self) -> None:
        with suppress(OSError), self._connection, self._connection.makefile("rb") as lines:
            for line in lines:
                if line.endswith(b"\n"):  # otherwise the owner exited in the middle of it
                    self.on_request(json.loads(line))
        self._on_exit()


def _clean_up_and_exit(scratch: Path) -> None:
    """Remove the scratch directory and kill the server's processes. Its data is either temporary or durable."""
    for _ in range(_ATTEMPTS):
        shutil.rmtree(scratch, ignore_errors=True)
        if not scratch.exists():
            break
    if os.getpgrp() == os.getpid():
        os.killpg(0, signal.SIGKILL)
    os.kill(os.getpid(), signal.SIGKILL)
