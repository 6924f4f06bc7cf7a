"""The test kit's end of the control channel to a test server: status reports, calls and liveness.

A server exits when the last holder of this end is gone. A forked child closes its copy at once: it did not start the server, so
it must neither stop it nor keep it alive.
"""

from __future__ import annotations

import json
import subprocess
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from objstore.operating_system import machine

__all__ = ["CLOSED_IN_CHILDREN", "ServerLink", "ServerSilent"]

_READ_BYTES = 65_536
_CRASH_TIMEOUT_S = 2.0
"""How long a server on Windows may take to kill itself, before the caller kills it from outside."""


CLOSED_IN_CHILDREN: Final[weakref.WeakSet[machine.Channel]] = weakref.WeakSet()
"""The connections that keep a server or a fork server alive. A forked child of this process closes its copies of them."""


class ServerSilent(Exception):
    """The server has exited, or did not send a message in time."""


class ServerLink:
    """The owner's end of the control channel to one server process. Messages are lines of JSON."""

    def __init__(self) -> None:
        self._channel, self.theirs = machine.open_channel()
        """`theirs` is the descriptor of the server's end. The caller passes it to the server, and must then close it."""
        self._received = b""
        """The bytes that have arrived after the last returned message."""
        self._call_lock = threading.Lock()
        CLOSED_IN_CHILDREN.add(self._channel)

    def receive(self, timeout_s: float) -> dict[str, Any]:
        """Return the server's next message. Raises `ServerSilent` if the server exits, or sends nothing for `timeout_s`."""
        self._channel.settimeout(timeout_s)
        while b"\n" not in self._received:
            try:
                chunk = self._channel.recv(_READ_BYTES)
            except OSError as error:
                raise ServerSilent(str(error)) from error
            if not chunk:
                raise ServerSilent("the server has exited")
            self._received += chunk
        line, _, self._received = self._received.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        return message

    def ask(self, what: str, *, timeout_s: float, **arguments: Any) -> dict[str, Any]:
        """Send the control command named `what`, and return the response, which has a `result` or an `error`.

        Raises `ServerSilent` if there is no response.
        """
        with self._call_lock:
            line = json.dumps({"ask": what, **arguments}).encode() + b"\n"
            try:
                self._channel.sendall(line)
            except OSError as error:
                raise ServerSilent(str(error)) from error
            return self.receive(timeout_s)

    def ask_to_stop(self) -> None:
        """Request a graceful stop. The server raises SIGTERM in itself, because Windows cannot send it to another process."""
        with suppress(OSError):  # It has already exited.
            self._channel.sendall(b'{"stop": true}\n')

    def crash(self, wait: Callable[[float], int]) -> None:
        """On Windows, make the server kill itself between two socket calls. On other systems, do nothing.

        `wait` waits for the server's exit, with a timeout in seconds. The caller kills a server that is still running
        afterwards. Killing it from outside comes second, because Wine never frees the port of a process that is killed within
        a socket call.
        """
        if machine.is_windows():
            with suppress(OSError, subprocess.TimeoutExpired):
                self._channel.sendall(b'{"crash": true}\n')
                wait(_CRASH_TIMEOUT_S)

    def close(self) -> None:
        """Close the channel. A server that is still running then exits and removes its temporary files."""
        self._channel.close()


def _close_connections_in_child() -> None:
    """Close the connections that a forked child has inherited, so that it does not keep its parent's servers alive."""
    for connection in list(CLOSED_IN_CHILDREN):
        with suppress(OSError):
            connection.close()


machine.after_fork(_close_connections_in_child)
