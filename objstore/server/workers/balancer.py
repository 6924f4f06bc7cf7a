"""Connection balancing: the main process accepts every connection and passes it to the process that has the fewest.

Processes with equal counts take turns. The main process serves connections itself until enough workers do, so the server responds
while workers start, and also if none can start.

A connection cannot move, because TLS state and buffers belong to a process. Instead, a process with more than its share closes
the surplus after their next response, and the clients reconnect.
"""

from __future__ import annotations

import asyncio
import math
import re
import socket
from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from objstore.operating_system import machine
from objstore.runtime.tasks import until_tick
from objstore.server.http.listener import Listener
from objstore.server.workers.channel import ChannelSender
from objstore.server.workers.count import DEDICATED_MAIN_FROM

__all__ = ["Balancer"]

CHECK_EVERY_S: Final = 0.5
"""A new connection waits at most twice as long for a stopped worker."""
_TOLERANCE: Final = 1.1
"""The multiple of the average that a process may hold before it sheds connections."""
_LISTEN: Final = re.compile(rb"GET \S*[?&]events=")
_connections: Final = attrgetter("connections")


def _asks_for_events(connection: socket.socket) -> bool:
    """Return whether a ListenBucketNotification request has already arrived in plain text.

    The main process keeps that connection, because the client's next write would overtake its handover to a worker.
    """
    try:
        return bool(_LISTEN.match(machine.peek(connection, 2048)))
    except OSError:
        return False


class Balancer:
    """Distributes the connections of the main process's listener."""

    def __init__(self, listener: Listener, connections_max: int, *, divides_limit: bool) -> None:
        self._listener = listener
        self._connections_max = connections_max
        self._divides_limit = divides_limit
        self._workers: list[ChannelSender] = []
        self._turn = 0
        self._is_closed = False

    def add(self, worker: ChannelSender) -> None:
        self._workers.append(worker)

    def remove(self, worker: ChannelSender) -> None:
        """Stop using a worker, and redistribute the connections that it has not received."""
        if worker in self._workers:
            self._workers.remove(worker)
            self._redistribute(worker.reclaim())

    def close(self) -> None:
        """Close the connections that no worker has received, as closing a port does with its backlog."""
        self._is_closed = True
        for worker in list(self._workers):
            self.remove(worker)

    def dispatch(self, connection: socket.socket) -> None:
        """Pass a new connection on, together with the receiver's connection limit."""
        targets = self._targets()
        limit = math.ceil(self._connections_max / (len(targets) if self._divides_limit else 1))
        self._turn = first = (self._turn + 1) % len(targets)
        if _asks_for_events(connection):
            targets = []
        for target in sorted(targets[first:] + targets[:first], key=_connections):
            try:
                target.adopt(connection, limit)
            except OSError:  # The channel is full.
                continue
            return
        self._listener.adopt(connection, limit)

    async def run(self) -> None:
        """Call `rebalance` periodically until cancelled."""
        while True:
            await asyncio.sleep(until_tick(CHECK_EVERY_S))
            self.rebalance()

    def rebalance(self) -> None:
        """Take new connections away from stalled workers, and make overloaded processes shed connections."""
        self._redistribute([one for worker in self._workers for one in worker.check()])
        targets = self._targets()
        counts = {target: target.connections for target in (self._listener, *targets)}
        share = math.ceil(sum(counts.values()) / len(targets))
        for target, count in counts.items():
            keep = share if target in targets else 0
            if count > keep * _TOLERANCE:
                target.shed(keep)

    def _targets(self) -> list[Listener | ChannelSender]:
        targets: list[Listener | ChannelSender] = [
            worker for worker in self._workers if not worker.is_stalled
        ]
        if len(targets) + 1 < DEDICATED_MAIN_FROM:
            targets.append(self._listener)
        return targets

    def _redistribute(self, connections: Iterable[socket.socket]) -> None:
        for connection in connections:
            if self._is_closed:
                connection.close()
            else:
                self.dispatch(connection)
