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

__all__ = ["Owner"]

_ATTEMPTS = 20
"""Files may come into a folder while it is removed."""


class Owner:
    """Who started this process."""

    def __init__(
        self, connection: socket.socket, scratch: Path, *, gone: Callable[[], None]
    ) -> None:
        self.scratch = scratch
        """Folder for what goes with the server."""
        self._connection = connection
        self._gone = gone
        self._sending = threading.Lock()
        self.asks: Callable[[dict[str, Any]], None] = lambda _message: None
        """Takes what the owner asks for, on a thread of its own."""

    @classmethod
    def at_standard_input(cls, scratch: Path) -> Self:
        """Watch over the owner from now on; nobody else inherits the socket."""
        connection = socket.socket(fileno=os.dup(0))
        connection.setblocking(True)
        nowhere = os.open(os.devnull, os.O_RDONLY)
        os.dup2(nowhere, 0)
        os.close(nowhere)
        owner = cls(connection, scratch, gone=lambda: _end_with(scratch))
        threading.Thread(target=owner.listen, name="owner", daemon=True).start()
        return owner

    def tell(self, **news: Any) -> None:
        """Send a message; one who is gone needs none."""
        with self._sending, suppress(OSError):
            self._connection.sendall(json.dumps(news).encode() + b"\n")

    def listen(self) -> None:
        """Take messages until the owner is gone."""
        with suppress(OSError), self._connection, self._connection.makefile("rb") as lines:
            for line in lines:
                if line.endswith(b"\n"):  # else the owner went in the middle of it
                    self.asks(json.loads(line))
        self._gone()


def _end_with(scratch: Path) -> None:
    """Remove the files and end every process of this server. Nothing is lost: its data was temporary, or is durable."""
    for _ in range(_ATTEMPTS):
        shutil.rmtree(scratch, ignore_errors=True)
        if not scratch.exists():
            break
    if os.getpgrp() == os.getpid():
        os.killpg(0, signal.SIGKILL)
    os.kill(os.getpid(), signal.SIGKILL)
