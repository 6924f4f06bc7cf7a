"""Allocation of free local TCP ports for test servers."""

from __future__ import annotations

import random
import socket
from typing import Final

__all__ = ["free_port", "give_back"]

_PORTS: Final = range(20_000, 32_000)
"""Below what systems give to outgoing connections: none of these may take the port before its server does."""
_ATTEMPTS: Final = 100


_given_back: list[int] = []
"""Ports of servers of this process that are gone, the latest last."""


def free_port() -> int:
    """Return a port of 127.0.0.1 that nobody uses now: one given back, or any at random, as tests run beside each other."""
    while _given_back:
        port = _given_back.pop()
        if _is_free(port):
            return port
    chance = random.SystemRandom()
    for _ in range(_ATTEMPTS):
        port = chance.choice(_PORTS)
        if _is_free(port):
            return port
    raise OSError(f"no free port among {_ATTEMPTS}")


def give_back(port: int) -> None:
    """Let the next server of this process have a port: libraries remember where the first one was."""
    _given_back.append(port)


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        # Connections that have ended are in nobody's way.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
