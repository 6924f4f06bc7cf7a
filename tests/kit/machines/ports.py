"""Reservations of consecutive loopback ports for test clusters, exclusive across test processes.

A node's ports must stay unused while the node is down. A reservation binds the UDP ports with the same numbers. That leaves
the TCP ports to the servers, and the kernel releases the reservation if the test process dies.
"""

from __future__ import annotations

import random
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

__all__ = ["reserved_ports"]

_FIRST_PORTS: Final = range(10_000, 19_000)
"""Below the fixed ports of the sample cluster (19,400) and the range of `objstore.testing` (20,000)."""
_POLL_S: Final = 0.1


@contextmanager
def reserved_ports(count: int, *, first: int = 0, timeout_s: float = 600.0) -> Iterator[int]:
    """Reserve `count` consecutive ports and yield the first. With `first`, wait for those ports. Raises `TimeoutError`."""
    deadline = time.monotonic() + timeout_s
    while True:
        candidate = first or random.SystemRandom().choice(_FIRST_PORTS)
        with ExitStack() as held:
            if all(_reserve(port, held) for port in range(candidate, candidate + count)):
                yield candidate
                return
        if time.monotonic() >= deadline:
            raise TimeoutError(f"{count} ports from {candidate} on are not free")
        time.sleep(_POLL_S)


def _reserve(port: int, held: ExitStack) -> bool:
    address = ("127.0.0.1", port)
    try:
        held.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(address)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind(address)
    except OSError:
        return False
    return True
