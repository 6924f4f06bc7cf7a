"""Status 503 for new connections while the event loop is blocked. The watchdog's thread sends it, to one client at a time."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from time import monotonic, sleep
from typing import Final

from objstore.operating_system import machine
from objstore.server.http.head import error_answer

__all__ = ["reject_waiting"]

_WAIT_S: Final = 0.5
"""The limit of each wait, so that a slow client delays the others only briefly."""
_READ_BYTES: Final = 65_536
_CAUSE: Final = "blocked, probably by a drive that hangs"


def reject_waiting(ports: Sequence[socket.socket], tls: ssl.SSLContext | None) -> None:
    """Wait briefly for a connection on the listening sockets, and respond to its request with 503."""
    listening = {port.fileno(): port for port in ports if port.fileno() >= 0}
    for descriptor in machine.wait_readable(listening, _WAIT_S):
        try:
            connection, _ = listening[descriptor].accept()
        except OSError:  # If no descriptor is free, the socket stays readable.
            sleep(_WAIT_S)
        else:
            with suppress(OSError):
                _reject(connection, tls)


def _reject(connection: socket.socket, tls: ssl.SSLContext | None) -> None:
    with ExitStack() as stack:
        stack.enter_context(connection).settimeout(_WAIT_S)
        if tls is not None:
            connection = stack.enter_context(tls.wrap_socket(connection, server_side=True))
        connection.sendall(_response(connection.recv(_READ_BYTES)))
        # Closing with unread data would reset the connection, which can destroy the response.
        connection.shutdown(socket.SHUT_WR)
        until_s = monotonic() + _WAIT_S
        while monotonic() < until_s and connection.recv(_READ_BYTES):
            pass


def _response(request: bytes) -> bytes:
    method, _, target = request.partition(b" ")
    if target.startswith(b"/_/health/"):
        headers = [(b"Content-Type", b"application/json"), (b"Cache-Control", b"no-store")]
        body = json.dumps({"status": "not ready", "problems": {"requests": _CAUSE}}).encode()
    else:
        headers, body = error_answer("ServiceUnavailable", f"The server is {_CAUSE}.")
    headers += [(b"Content-Length", b"%d" % len(body)), (b"Connection", b"close")]
    lines = [b"HTTP/1.1 503 Service Unavailable", *map(b": ".join, headers)]
    return b"\r\n".join([*lines, b"", b"" if method == b"HEAD" else body])
