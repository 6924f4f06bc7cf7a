"""The control channel to the owner, the process that started this test server. It carries status reports and requests.

The kernel closes the channel however the owner exits. The server then exits at once, stops its processes and removes its
temporary files. Messages are lines of JSON.
"""

from __future__ import annotations

import json
import os
import signal
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Self

from objstore.operating_system import machine

__all__ = ["OwnerLink"]

_READ_BYTES = 65_536


class OwnerLink:
    """The server's end of the control channel."""

    def __init__(
        self, connection: machine.Channel, scratch: Path, *, on_exit: Callable[[], None]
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
        """Take over the channel on standard input, and start listening."""
        connection = machine.channel_from_parent()
        owner = cls(connection, scratch, on_exit=lambda: _clean_up_and_exit(scratch))
        if machine.is_windows():
            # For `ServerLink.crash`. A handler runs on the main thread, and so between its socket calls.
            signal.signal(signal.SIGABRT, lambda *_: machine.kill_process(os.getpid()))
        threading.Thread(target=owner.listen, name="owner", daemon=True).start()
        return owner

    def send(self, **message: Any) -> None:
        """Send a message. It is dropped if the owner has exited."""
        with self._sending, suppress(OSError):
            self._connection.sendall(json.dumps(message).encode() + b"\n")

    def listen(self) -> None:
        rest = b""
        with suppress(OSError), closing(self._connection):
            while piece := self._connection.recv(_READ_BYTES):
                *lines, rest = (rest + piece).split(b"\n")
                for request in map(json.loads, lines):
                    if "stop" in request:
                        signal.raise_signal(signal.SIGTERM)
                    elif "crash" in request:
                        signal.raise_signal(signal.SIGABRT)
                    else:
                        self.on_request(request)
        self._on_exit()


def _clean_up_and_exit(scratch: Path) -> None:
    """Remove the scratch directory and kill the server's processes. Its data is either temporary or durable."""
    machine.remove_folder(scratch)
    machine.kill_group(os.getpid())
    machine.kill_process(os.getpid())  # if it leads no group
