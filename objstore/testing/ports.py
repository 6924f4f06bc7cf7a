"""Allocation of free local TCP ports for test servers.

A server binds its port some time after the port was chosen. Until then, this process holds the UDP port with the same number,
so that tests in other processes choose a different one. The kernel releases the reservation if the process dies.
"""

from __future__ import annotations

import atexit
import random
import socket
from collections import deque
from typing import Final

from objstore.operating_system import machine

__all__ = ["free_port", "give_back"]

_PORTS: Final = range(20_000, 32_000)
"""Below the ports that systems give to outgoing connections, which could otherwise take a port before its server does."""
_ATTEMPTS: Final = 100
"""How many random ports are tried. The limit turns a fully occupied range into an error instead of an endless loop."""
_RESERVATIONS_MAX: Final = 32
"""How many of the latest reservations are kept. Each one uses a file descriptor, and is needed only until its server starts."""

_given_back: list[int] = []
"""Ports of this process's closed servers, the latest last."""
_reservations: deque[socket.socket] = deque()
"""The UDP sockets that reserve port numbers, the oldest first."""


def free_port() -> int:
    """Return an unused TCP port of 127.0.0.1: the latest free one from `give_back`, or a random one. Raises `OSError`."""
    while _given_back:
        port = _given_back.pop()
        if _is_free(port):
            return port
    generator = random.SystemRandom()
    for _ in range(_ATTEMPTS):
        port = generator.choice(_PORTS)
        if _is_free(port) and _reserve(port):
            return port
    raise OSError(f"no free port among {_ATTEMPTS}")


def give_back(port: int) -> None:
    """Offer a closed server's port to the next `free_port` call, because client libraries may have cached the old endpoint."""
    _given_back.append(port)


def _is_free(port: int) -> bool:
    """Return whether a server could bind this TCP port of 127.0.0.1 at the moment."""
    with socket.socket() as probe:
        machine.ignore_closed_connections(probe)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def _reserve(port: int) -> bool:
    """Reserve a port number by binding its UDP port. Return False if another socket has it already."""
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind(("127.0.0.1", port))
    except OSError:
        reservation.close()
        return False
    _reservations.append(reservation)
    _release_oldest(keep=_RESERVATIONS_MAX)
    return True


@atexit.register
def _release_oldest(keep: int = 0) -> None:
    """Close all reservations except the latest `keep`.

    This also runs at exit, where an open socket would cause a `ResourceWarning`.
    """
    while len(_reservations) > keep:
        _reservations.popleft().close()
