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
_MANY_FORKS: Final = 10
_RETRY_TIMEOUT_S: Final = 10.0
"""Time limit for the rest of a launch request after its first byte. Other owners wait meanwhile."""

LaunchRequest = dict[str, Any]


class ForkServer:
    """The fork server: forks one server for each launch request."""

    def __init__(
        self, listener: socket.socket, import_rest: Callable[[], None] = lambda: None
    ) -> None:
        """`import_rest` loads the modules that a server imports during and after its start. Only long runs wait for it."""
        self._import_rest = import_rest
        self._forks_count = 0
        self._owners_count = 0
        self._selector = machine.fork_safe_selector()
        self._watch(listener, partial(self._accept, listener))

    def wait_for_launch(self) -> list[str]:
        """Return the command line in each fork. The fork server never returns: it exits with its last owner."""
        while True:
            for key, _ in self._selector.select():
                request: LaunchRequest | None = key.data()
                if request is not None:
                    return _adopt(request)
            if not self._owners_count:
                raise SystemExit

    def _watch(
        self, connection: socket.socket, when_readable: Callable[[], LaunchRequest | None]
    ) -> None:
        self._selector.register(connection, selectors.EVENT_READ, when_readable)

    def _accept(self, listener: socket.socket) -> None:
        owner, _ = listener.accept()
        self._owners_count += 1
        self._watch(owner, partial(self._launch, owner))

    def _launch(self, owner: socket.socket) -> LaunchRequest | None:
        """Fork for an owner. Return the request in the fork, and None in the fork server."""
        request = _receive_request(owner) if is_same_user(owner) else None
        if request is None:
            self._disconnect(owner)
            return None
        self._selector.modify(owner, selectors.EVENT_READ, partial(self._disconnect, owner))
        self._forks_count += 1
        if self._forks_count == _MANY_FORKS:
            self._import_rest()
        exit_watch, exit_signal = socket.socketpair()
        pid = machine.fork_session()
        if pid == 0:  # Only now can the owner kill the whole process group.
            _send_integer(owner, os.getpid())
            exit_signal.detach()  # open until the process ends
            for key in (*self._selector.get_map().values(),):
                key.fileobj.close()  # type: ignore[union-attr]  # all are sockets
            exit_watch.close()
            return request
        exit_signal.close()
        for file in request["files"]:
            os.close(file)
        self._watch(exit_watch, partial(self._reap, pid, exit_watch, owner))
        return None

    def _disconnect(self, owner: socket.socket) -> None:
        self._selector.unregister(owner)
        owner.close()
        self._owners_count -= 1

    def _reap(self, pid: int, exit_watch: socket.socket, owner: socket.socket) -> None:
        self._selector.unregister(exit_watch)
        exit_watch.close()
        _, status = os.waitpid(pid, 0)
        _send_integer(owner, os.waitstatus_to_exitcode(status))


def is_same_user(connection: socket.socket) -> bool:
    """Return whether the peer runs as this user. Any local user can connect to an abstract socket."""
    return machine.peer_user_id(connection) == machine.user_id()


def _receive_request(owner: socket.socket) -> LaunchRequest | None:
    """Return an owner's launch request, or None if it is incomplete."""
    owner.settimeout(_RETRY_TIMEOUT_S)
    files: list[int] = []
    text = b""
    with suppress(OSError):
        text, files, _ = machine.receive_descriptors(owner, _READ_BYTES, _FILES_COUNT)
        while not text.endswith(b"\n") and (more := owner.recv(_READ_BYTES)):
            text += more
    if text.endswith(b"\n") and len(files) == _FILES_COUNT:
        return {**json.loads(text), "files": files}
    for file in files:
        os.close(file)
    return None


def _send_integer(owner: socket.socket, number: int) -> None:
    with suppress(OSError):  # the owner has exited
        owner.sendall(WIRE_INTEGER.pack(number))


def _adopt(request: LaunchRequest) -> list[str]:
    """Adopt the working directory, environment and files of a launch request, and return its command line."""
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    link, log = request["files"]
    for file, number in ((link, 0), (log, 1), (log, 2)):
        os.dup2(file, number)
    os.close(link)
    os.close(log)
    command: list[str] = request["command"]
    return command
