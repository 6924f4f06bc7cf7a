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
_RESERVATIONS_MAX: Final = 32

_given_back: list[int] = []
"""Ports of this process's closed servers, the latest last."""
_reservations: deque[socket.socket] = deque()


def free_port() -> int:
    """Return an unused port of 127.0.0.1: one that was given back, or a random one."""
    while _given_back:
        port = _given_back.pop()
        if _is_free(port):
            return port
    chance = random.SystemRandom()
    for _ in range(_ATTEMPTS):
        port = chance.choice(_PORTS)
        if _is_free(port) and _reserve(port):
            return port
    raise OSError(f"no free port among {_ATTEMPTS}")


def give_back(port: int) -> None:
    """Let the next server of this process have a port, because libraries remember where the first one was."""
    _given_back.append(port)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        machine.ignore_closed_connections(probe)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def _reserve(port: int) -> bool:
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind(("127.0.0.1", port))
    except OSError:
        reservation.close()
        return False
    _reservations.append(reservation)
    _release(keep=_RESERVATIONS_MAX)
    return True


@atexit.register
def _release(keep: int = 0) -> None:
    """Close the oldest reservations. An open socket would cause a `ResourceWarning` at exit."""
    while len(_reservations) > keep:
        _reservations.popleft().close()
