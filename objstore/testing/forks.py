"""The fork server's client: starts test servers without import time. All pytest-xdist workers share one fork server.

A process that starts several servers also uses a fork server, from the second server on or after `warm_up`. Where that is not
possible (another operating system, a plugin that forbids sockets), each server is started as a new process.
"""

from __future__ import annotations

import atexit
import errno
import hashlib
import json
import os
import socket
import subprocess
import threading
import uuid
import warnings
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from time import sleep
from typing import Final, Protocol

from objstore.operating_system import machine
from objstore.testing.aws_sessions import read_ahead
from objstore.testing.process.fork_server import WIRE_INTEGER, is_same_user
from objstore.testing.program import command_line, inherited_environment
from objstore.testing.server_link import CLOSED_IN_CHILDREN

__all__ = ["ForkedProcess", "ServerProcess", "fork_from", "forked", "warm_up"]

_RUN: Final = "PYTEST_XDIST_TESTRUNUID"
"""Has the same value in all workers of a run, and another one in every other run."""
_OWN_RUN: Final = uuid.uuid4().hex
_ATTEMPTS: Final = 20
_PAUSE_S: Final = 0.05
"""The wait for another worker that is starting the fork server."""
_START_S: Final = 300.0


class ServerProcess(Protocol):
    """The part of `subprocess.Popen` that the test kit uses."""

    pid: int
    returncode: int | None

    def poll(self) -> int | None:
        """Return the exit code; None while the process runs."""
        ...

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the end and return the exit code. Raises `subprocess.TimeoutExpired`."""
        ...

    def send_signal(self, sig: int) -> None:
        """Send a signal, unless the process has ended."""
        ...


class ForkedProcess:
    """A server that another process has forked for this one."""

    def __init__(self, connection: socket.socket, pid: int, name: str = "") -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._name = name
        self._connection = connection

    def poll(self) -> int | None:
        return self._ended(0)

    def wait(self, timeout: float | None = None) -> int:
        code = self._ended(timeout)
        if code is None:
            raise subprocess.TimeoutExpired("objstore-node", timeout or 0)
        return code

    def send_signal(self, sig: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, sig)

    def _ended(self, timeout_s: float | None) -> int | None:
        if self.returncode is None:
            self._connection.settimeout(timeout_s)
            try:
                told = self._connection.recv(WIRE_INTEGER.size)
            except (BlockingIOError, TimeoutError):
                return None
            # If the fork server died, the server exits as soon as its control channel is closed.
            self.returncode = WIRE_INTEGER.unpack(told)[0] if told else machine.KILLED
            _keep(self._name, self._connection)
        return self.returncode


def _keep(name: str, connection: socket.socket | None) -> None:
    """Hold one connection to each fork server, so that it stays alive between two servers of this process."""
    with _keeping:
        if earlier := _kept.pop(name, None):
            earlier.close()
        if connection:
            _kept[name] = connection


@atexit.register
def _disconnect() -> None:
    for name in [*_kept]:
        _keep(name, None)


_kept: dict[str, socket.socket] = {}
_keeping: Final = threading.Lock()


def forked(
    launch: list[str],
    command: Sequence[str],
    environment: Mapping[str, str],
    files: tuple[int, int],
) -> ForkedProcess | None:
    """Fork a server with a control channel and a log. Return None if the caller has to start a new process instead."""
    name = _name(launch)
    _starts[name] += 1
    if _starts[name] == 1 and _RUN not in os.environ:
        return None  # most processes want only one
    try:
        return fork_from(launch, command, environment, files, launch_environment=environment)
    except (OSError, RuntimeError):  # pytest-socket raises the latter.
        return None


def fork_from(
    launch: list[str],
    command: Sequence[str],
    environment: Mapping[str, str],
    files: tuple[int, int],
    *,
    launch_environment: Mapping[str, str],
) -> ForkedProcess:
    """Fork a process from the fork server that `launch` starts. `files` are its input and output. Raises `OSError`."""
    name = _name(launch)
    order = {"command": command, "environment": dict(environment), "folder": str(Path.cwd())}
    connection = _connected(name, launch, launch_environment)
    try:
        pid = _ordered(connection, json.dumps(order).encode() + b"\n", files)
    except BaseException:
        connection.close()
        raise
    return ForkedProcess(connection, pid, name)


def warm_up() -> None:
    """Start the fork server in the background, so that it has done its imports when the first server is needed."""
    launch = command_line()
    name = _name(launch)
    _starts[name] += 1
    with suppress(OSError, RuntimeError):
        _keep(name, _connected(name, launch, inherited_environment()))


def _name(launch: list[str]) -> str:
    """Return the socket name of this run's fork server. Each set of resource limits has its own."""
    run = os.environ.get(_RUN) or f"{_OWN_RUN}-{os.getpid()}"
    facts = (run, *launch, *map(str, machine.all_limits()))
    return "\0objstore-" + hashlib.sha256("\0".join(facts).encode()).hexdigest()[:32]


_starts: Counter[str] = Counter()


def _connected(name: str, launch: list[str], environment: Mapping[str, str]) -> socket.socket:
    """Connect to this run's fork server, and start it if there is none. Raises `OSError`."""
    if not machine.is_linux():
        raise OSError(errno.ENOTSUP, "the fork server needs abstract sockets")
    for _ in range(_ATTEMPTS):
        connection = machine.unix_socket()
        CLOSED_IN_CHILDREN.add(connection)
        try:
            _connect(connection, name, launch, environment)
        except BaseException as error:
            connection.close()
            if getattr(error, "errno", None) != errno.EADDRINUSE:
                raise
            sleep(_PAUSE_S)
        else:
            return connection
    raise TimeoutError(name)


def _connect(
    connection: socket.socket, name: str, launch: list[str], environment: Mapping[str, str]
) -> None:
    try:
        with warnings.catch_warnings(action="ignore"):  # of pytest-socket, before it refuses
            connection.connect(name)
    except ConnectionRefusedError:
        with machine.unix_socket() as listener:
            listener.bind(name)
            listener.listen()
            connection.connect(name)  # it ends when nobody is connected
            # All workers share it, so no `Popen` object may expect it to exit with this process.
            machine.spawn_detached(launch, environment, listener.fileno())


def _ordered(connection: socket.socket, message: bytes, files: tuple[int, int]) -> int:
    """Send an order and return the process ID. Raises `OSError` if the process ends instead."""
    if not is_same_user(connection):
        raise PermissionError
    connection.settimeout(_START_S)
    sent = machine.send_descriptors(connection, message, files)
    connection.sendall(message[sent:])
    read_ahead()  # the other process may still be importing
    told = connection.recv(WIRE_INTEGER.size, socket.MSG_WAITALL)
    if not told:
        raise ConnectionResetError
    return int(WIRE_INTEGER.unpack(told)[0])
