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

_XDIST_RUN_VARIABLE: Final = "PYTEST_XDIST_TESTRUNUID"
"""The variable with pytest-xdist's run ID, which is the same in all workers of a run and differs between runs."""
_FALLBACK_RUN_ID: Final = uuid.uuid4().hex
"""Takes the place of the run ID without pytest-xdist."""
_CONNECT_ATTEMPTS: Final = 20
"""With the pauses between them, the attempts give another worker 1 second to get from `bind` to `listen`."""
_CONNECT_PAUSE_S: Final = 0.05
"""The wait for another worker that is starting the fork server."""
_FORK_TIMEOUT_S: Final = 300.0
"""The limit for a fork, including the fork server's imports. It is long so that a busy machine fails no test."""

_start_counts: Counter[str] = Counter()
"""How often this process has requested a server or a warm-up, by the socket name of the fork server."""
_kept_connections: dict[str, socket.socket] = {}
"""One connection to each fork server, by socket name. A fork server exits when its last connection closes."""
_kept_connections_lock: Final = threading.Lock()


class ServerProcess(Protocol):
    """The part of `subprocess.Popen` that the test kit uses."""

    pid: int
    returncode: int | None

    def poll(self) -> int | None:
        """Return the exit code; None while the process runs."""
        ...

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit, and return the exit code. Raises `subprocess.TimeoutExpired`."""
        ...

    def send_signal(self, sig: int) -> None:
        """Send a signal, unless the process has ended."""
        ...


class ForkedProcess:
    """A server that the fork server has forked for this process. It is not a child, so its exit code arrives on a socket."""

    def __init__(self, connection: socket.socket, pid: int, name: str = "") -> None:
        """`connection` leads to the fork server, and `name` is the name of that server's socket."""
        self.pid = pid
        self.returncode: int | None = None
        self._fork_server_name = name
        self._connection = connection

    def poll(self) -> int | None:
        """Return the exit code without waiting, or None while the process runs."""
        return self._receive_exit_code(timeout_s=0)

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit, and return its exit code. Raises `subprocess.TimeoutExpired`."""
        code = self._receive_exit_code(timeout)
        if code is None:
            raise subprocess.TimeoutExpired("objstore-node", timeout or 0)
        return code

    def send_signal(self, sig: int) -> None:
        """Send a signal, unless the process has exited."""
        if self.poll() is None:
            os.kill(self.pid, sig)

    def _receive_exit_code(self, timeout_s: float | None) -> int | None:
        """Return the exit code that the fork server reports, or None if the process still runs after `timeout_s`."""
        if self.returncode is not None:
            return self.returncode
        self._connection.settimeout(timeout_s)
        try:
            report = self._connection.recv(WIRE_INTEGER.size)
        except (BlockingIOError, TimeoutError):
            return None
        if report:
            self.returncode = WIRE_INTEGER.unpack(report)[0]
        else:
            # The fork server has died. The server exits as soon as its control channel is closed.
            self.returncode = machine.KILLED
        # An open connection keeps the fork server alive for the next server of this process.
        _keep_connection(self._fork_server_name, self._connection)
        return self.returncode


def _keep_connection(name: str, connection: socket.socket | None) -> None:
    """Keep a connection open, so that its fork server stays alive between two servers of this process.

    The connection that was kept under this socket name before is closed. With None, no new one is kept.
    """
    with _kept_connections_lock:
        previous = _kept_connections.pop(name, None)
        if previous is not None:
            previous.close()
        if connection is not None:
            _kept_connections[name] = connection


@atexit.register
def _disconnect() -> None:
    """Close all kept connections, which lets each fork server exit unless it has other clients."""
    for name in list(_kept_connections):
        _keep_connection(name, None)


def forked(
    launch: list[str],
    command: Sequence[str],
    environment: Mapping[str, str],
    files: tuple[int, int],
) -> ForkedProcess | None:
    """Fork a server from the fork server. Return None if the caller has to start a new process instead.

    `launch` is the command line that starts the fork server, and `command` has the server's arguments. `files` are the
    descriptors of the server's control channel and log.
    """
    name = _socket_name(launch)
    _start_counts[name] += 1
    if _start_counts[name] == 1 and _XDIST_RUN_VARIABLE not in os.environ:
        # Most processes start only one server, and a fork server would not speed that up.
        return None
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
    """Fork a process that runs with the arguments `command` and the variables `environment`. Raises `OSError`.

    `files` are the descriptors of its input and output. If the fork server is not running yet, it is started with the command
    line `launch` and the variables `launch_environment`.
    """
    name = _socket_name(launch)
    request = {"command": command, "environment": dict(environment), "folder": str(Path.cwd())}
    connection = _connect_with_retries(name, launch, launch_environment)
    try:
        message = json.dumps(request).encode() + b"\n"
        pid = _request_fork(connection, message, files)
    except BaseException:
        connection.close()
        raise
    return ForkedProcess(connection, pid, name)


def warm_up() -> None:
    """Start the fork server in the background, so that it has done its imports when the first server is needed."""
    launch = command_line()
    name = _socket_name(launch)
    _start_counts[name] += 1
    with suppress(OSError, RuntimeError):
        connection = _connect_with_retries(name, launch, inherited_environment())
        _keep_connection(name, connection)


def _socket_name(launch: list[str]) -> str:
    """Return the name of the abstract socket on which this test run's fork server listens.

    A fork inherits the fork server's code and resource limits, so each command line and each set of limits has its own name.
    """
    run_id = os.environ.get(_XDIST_RUN_VARIABLE) or f"{_FALLBACK_RUN_ID}-{os.getpid()}"
    limits = [str(limit) for limit in machine.all_limits()]
    identity = "\0".join([run_id, *launch, *limits])
    digest = hashlib.sha256(identity.encode()).hexdigest()
    return f"\0objstore-{digest[:32]}"


def _connect_with_retries(
    name: str, launch: list[str], environment: Mapping[str, str]
) -> socket.socket:
    """Connect to this run's fork server, and start it if there is none. Raises `OSError`."""
    if not machine.is_linux():
        raise OSError(errno.ENOTSUP, "the fork server needs abstract sockets")
    for _ in range(_CONNECT_ATTEMPTS):
        connection = machine.unix_socket()
        CLOSED_IN_CHILDREN.add(connection)
        try:
            _connect_once(connection, name, launch, environment)
        except BaseException as error:
            connection.close()
            if getattr(error, "errno", None) != errno.EADDRINUSE:
                raise
            # Another worker has bound the name first, and is about to listen.
            sleep(_CONNECT_PAUSE_S)
        else:
            return connection
    raise TimeoutError(name)


def _connect_once(
    connection: socket.socket, name: str, launch: list[str], environment: Mapping[str, str]
) -> None:
    """Connect to the socket `name`. If nothing listens there, create the socket and start a fork server on it.

    Raises `OSError` with EADDRINUSE if another process creates the socket at the same time.
    """
    try:
        with warnings.catch_warnings(action="ignore"):  # pytest-socket warns before it raises.
            connection.connect(name)
    except ConnectionRefusedError:
        with machine.unix_socket() as listener:
            listener.bind(name)
            listener.listen()
            # Connect before the fork server starts, because it exits only after it has had a client.
            connection.connect(name)
            # All workers share it, so no `Popen` object may expect it to exit with this process.
            machine.spawn_detached(launch, environment, listener.fileno())


def _request_fork(connection: socket.socket, message: bytes, files: tuple[int, int]) -> int:
    """Send a launch request with its two descriptors to the fork server, and return the ID of the forked process.

    Raises `OSError` if the fork server belongs to another user, exits, or does not respond in time.
    """
    if not is_same_user(connection):
        raise PermissionError
    connection.settimeout(_FORK_TIMEOUT_S)
    sent_bytes = machine.send_descriptors(connection, message, files)
    connection.sendall(message[sent_bytes:])
    read_ahead()  # Use the time in which the fork server may still be importing.
    response = connection.recv(WIRE_INTEGER.size, socket.MSG_WAITALL)
    if not response:
        raise ConnectionResetError
    (pid,) = WIRE_INTEGER.unpack(response)
    return int(pid)
