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
_CRASH_S = 2.0


CLOSED_IN_CHILDREN: Final[weakref.WeakSet[machine.Channel]] = weakref.WeakSet()
"""What ties a server to the process that started it, and to no fork of that."""


class ServerSilent(Exception):
    """The server is gone, or did not say anything in time."""


class ServerLink:
    """One server process, as its owner talks to it."""

    def __init__(self) -> None:
        self._channel, self.theirs = machine.open_channel()
        """The server's end, a descriptor that the caller must close."""
        self._received = b""
        self._using = threading.Lock()
        CLOSED_IN_CHILDREN.add(self._channel)

    def receive(self, timeout_s: float) -> dict[str, Any]:
        """Return the next message. Raises `ServerSilent`."""
        self._channel.settimeout(timeout_s)
        while b"\n" not in self._received:
            try:
                piece = self._channel.recv(_READ_BYTES)
            except OSError as error:
                raise ServerSilent(str(error)) from error
            if not piece:
                raise ServerSilent("the server has exited")
            self._received += piece
        line, _, self._received = self._received.partition(b"\n")
        message: dict[str, Any] = json.loads(line)
        return message

    def ask(self, what: str, *, timeout_s: float, **arguments: Any) -> dict[str, Any]:
        """Send a call and return its answer. Raises `ServerSilent`."""
        with self._using:
            try:
                self._channel.sendall(json.dumps({"ask": what, **arguments}).encode() + b"\n")
            except OSError as error:
                raise ServerSilent(str(error)) from error
            return self.receive(timeout_s)

    def ask_to_stop(self) -> None:
        """Have the server handle SIGTERM. Windows cannot send that signal to another process."""
        with suppress(OSError):  # It has already exited.
            self._channel.sendall(b'{"stop": true}\n')

    def crash(self, wait: Callable[[float], int]) -> None:
        """On Windows, let the server kill itself between two socket calls. The caller kills a server that does not.

        Wine never frees the port of a process that is killed within such a call.
        """
        if machine.is_windows():
            with suppress(OSError, subprocess.TimeoutExpired):
                self._channel.sendall(b'{"crash": true}\n')
                wait(_CRASH_S)

    def close(self) -> None:
        """Let go of the server."""
        self._channel.close()


def _let_go_in_child() -> None:
    for connection in list(CLOSED_IN_CHILDREN):
        with suppress(OSError):
            connection.close()


machine.after_fork(_let_go_in_child)
