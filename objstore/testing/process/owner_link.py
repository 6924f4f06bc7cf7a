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
from objstore.runtime.hooks import unset_hook

__all__ = ["OwnerLink"]

_READ_BYTES = 65_536


class OwnerLink:
    """The server's end of the control channel."""

    def __init__(
        self, connection: machine.Channel, scratch: Path, *, on_exit: Callable[[], None]
    ) -> None:
        """`on_exit` is called on the listener thread when the owner has exited or closed the channel."""
        self.scratch = scratch
        """The directory that is removed when the server exits."""
        self._connection = connection
        self._on_exit = on_exit
        self._send_lock = threading.Lock()
        self.on_request: Callable[[dict[str, Any]], None] = unset_hook("OwnerLink.on_request")
        """Called on the listener thread with each request. The owner sends none before the server has reported readiness."""

    @classmethod
    def from_standard_input(cls, scratch: Path) -> Self:
        """Take over the channel on standard input, and listen to it on a new thread.

        When the owner exits, that thread removes `scratch` and kills this server.
        """
        connection = machine.channel_from_parent()
        owner = cls(connection, scratch, on_exit=lambda: _clean_up_and_exit(scratch))
        if machine.is_windows():
            # For `ServerLink.crash`. A handler runs on the main thread, and so between its socket calls.
            signal.signal(signal.SIGABRT, lambda *_: machine.kill_process(os.getpid()))
        threading.Thread(target=owner.listen, name="owner", daemon=True).start()
        return owner

    def send(self, **message: Any) -> None:
        """Send a message. It is dropped if the owner has exited."""
        with self._send_lock, suppress(OSError):
            self._connection.sendall(json.dumps(message).encode() + b"\n")

    def listen(self) -> None:
        """Handle the owner's messages until the channel closes, and then call `on_exit`."""
        incomplete_line = b""
        with suppress(OSError), closing(self._connection):
            while chunk := self._connection.recv(_READ_BYTES):
                received = incomplete_line + chunk
                *lines, incomplete_line = received.split(b"\n")
                for line in lines:
                    self._dispatch(json.loads(line))
        self._on_exit()

    def _dispatch(self, request: dict[str, Any]) -> None:
        """Turn a request to stop or to crash into a signal for this process. Pass any other request to `on_request`."""
        if "stop" in request:
            signal.raise_signal(signal.SIGTERM)
        elif "crash" in request:
            signal.raise_signal(signal.SIGABRT)
        else:
            self.on_request(request)


def _clean_up_and_exit(scratch: Path) -> None:
    """Remove the scratch directory, and kill this server and its child processes.

    A graceful stop is not needed: the data is either temporary, or durable already.
    """
    machine.remove_folder(scratch)
    machine.kill_group(os.getpid())
    machine.kill_process(os.getpid())  # Reached only if this process leads no process group.
