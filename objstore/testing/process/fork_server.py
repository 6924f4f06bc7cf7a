"""The fork server: imports the server once, then forks itself for each server of a test run.

Standard input is a listening socket. Each client that connects is an *owner*. It sends one launch request at any time, with the
server's control channel and log, and receives the process ID and later the exit code. The fork server has one thread and opens
nothing, so a fork is equivalent to a fresh start. It exits when no owner is left.
"""

from __future__ import annotations

import json
import os
import selectors
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from objstore.operating_system import machine

__all__ = ["WIRE_INTEGER", "ForkServer", "is_same_user"]

WIRE_INTEGER: Final = struct.Struct("!i")
"""The wire format of a process ID and of an exit code."""
_READ_BYTES: Final = 65_536
_FILES_COUNT: Final = 2
"""A launch request carries two descriptors: the server's control channel and its log."""
_FORKS_BEFORE_PRELOAD: Final = 10
"""Before this fork, the lazily imported modules are loaded too. That takes time once, which only a long run wins back."""
_REQUEST_TIMEOUT_S: Final = 10.0
"""Time limit for the rest of a launch request after its first byte. Other owners wait meanwhile."""

LaunchRequest = dict[str, Any]
"""The `command`, `environment` and `folder` that an owner has sent, and its descriptors as `files`."""


class ForkServer:
    """The fork server: forks one server for each launch request."""

    def __init__(
        self, listener: socket.socket, import_rest: Callable[[], None] | None = None
    ) -> None:
        """`import_rest` loads the modules that a server imports during and after its start. It is called once in a long run.

        It is optional. With None, each fork imports those modules itself.
        """
        self._import_rest = import_rest
        self._forks_count = 0
        self._owners_count = 0
        self._selector = machine.fork_safe_selector()
        self._watch(listener, partial(self._accept, listener))

    def wait_for_launch(self) -> list[str]:
        """Serve launch requests. This returns only in a forked child, with the command-line arguments that it is to run.

        In the fork server itself it raises `SystemExit` when the last owner has disconnected.
        """
        while True:
            for key, _ in self._selector.select():
                when_readable = key.data
                request: LaunchRequest | None = when_readable()
                if request is not None:  # This process is a new fork.
                    return _adopt(request)
            if not self._owners_count:
                raise SystemExit

    def _watch(
        self, connection: socket.socket, when_readable: Callable[[], LaunchRequest | None]
    ) -> None:
        """Call `when_readable` whenever the socket has data or is closed. It returns a request only in a new fork."""
        self._selector.register(connection, selectors.EVENT_READ, when_readable)

    def _accept(self, listener: socket.socket) -> None:
        """Accept the connection of a new owner, and watch it for its launch request."""
        owner, _ = listener.accept()
        self._owners_count += 1
        self._watch(owner, partial(self._launch, owner))

    def _launch(self, owner: socket.socket) -> LaunchRequest | None:
        """Read an owner's launch request, and fork a server for it. Return the request in the fork, and None in the fork server.

        The owner is the test process that wants the server. One that runs as another user, or sends an incomplete request, is
        disconnected instead.
        """
        request = _receive_request(owner) if is_same_user(owner) else None
        if request is None:
            self._disconnect(owner)
            return None
        # An owner sends only one request, so its socket is next readable when it closes.
        self._selector.modify(owner, selectors.EVENT_READ, partial(self._disconnect, owner))
        self._forks_count += 1
        if self._forks_count == _FORKS_BEFORE_PRELOAD and self._import_rest is not None:
            self._import_rest()
        # The fork holds `exit_signal` open until it exits, which then makes `exit_watch` readable.
        exit_watch, exit_signal = socket.socketpair()
        pid = machine.fork_session()
        if pid == 0:
            # The fork reports its own ID, because the owner can kill its process group only once that exists.
            _send_integer(owner, os.getpid())
            exit_signal.detach()
            self._close_watched_sockets()
            exit_watch.close()
            return request
        exit_signal.close()
        for descriptor in request["files"]:
            os.close(descriptor)
        self._watch(exit_watch, partial(self._reap, pid, exit_watch, owner))
        return None

    def _close_watched_sockets(self) -> None:
        """In a fork, close its copies of the listener, of the owners' connections and of the other forks' exit sockets."""
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()  # type: ignore[union-attr]  # all are sockets

    def _disconnect(self, owner: socket.socket) -> None:
        """Close an owner's connection. It then no longer keeps the fork server alive."""
        self._selector.unregister(owner)
        owner.close()
        self._owners_count -= 1

    def _reap(self, pid: int, exit_watch: socket.socket, owner: socket.socket) -> None:
        """Collect the exit code of a fork that has exited, and send it to its owner."""
        self._selector.unregister(exit_watch)
        exit_watch.close()
        _, status = os.waitpid(pid, 0)
        _send_integer(owner, os.waitstatus_to_exitcode(status))


def is_same_user(connection: socket.socket) -> bool:
    """Return whether the peer runs as this user. Any local user can connect to an abstract socket."""
    return machine.peer_user_id(connection) == machine.user_id()


def _receive_request(owner: socket.socket) -> LaunchRequest | None:
    """Read an owner's launch request: one line of JSON with two descriptors attached. Return None if it is incomplete."""
    owner.settimeout(_REQUEST_TIMEOUT_S)
    descriptors: list[int] = []
    line = b""
    with suppress(OSError):
        line, descriptors, _ = machine.receive_descriptors(owner, _READ_BYTES, _FILES_COUNT)
        while not line.endswith(b"\n"):
            chunk = owner.recv(_READ_BYTES)
            if not chunk:
                break
            line += chunk
    if line.endswith(b"\n") and len(descriptors) == _FILES_COUNT:
        return {**json.loads(line), "files": descriptors}
    for descriptor in descriptors:
        os.close(descriptor)
    return None


def _send_integer(owner: socket.socket, number: int) -> None:
    """Send a process ID or an exit code to an owner. It is dropped if the owner has exited."""
    with suppress(OSError):
        owner.sendall(WIRE_INTEGER.pack(number))


def _adopt(request: LaunchRequest) -> list[str]:
    """Adopt the working directory, environment and files of a launch request, and return its command line."""
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    link, log = request["files"]
    os.dup2(link, 0)  # standard input
    os.dup2(log, 1)  # standard output
    os.dup2(log, 2)  # standard error
    os.close(link)
    os.close(log)
    command: list[str] = request["command"]
    return command
