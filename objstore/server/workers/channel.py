"""The channel through which the main process passes accepted connections to one worker.

It consists of a datagram socket pair and two counters in shared memory, so the main process knows a worker's load without a
message. Each datagram holds one number. With a descriptor, that is the worker's connection limit. Without one, it is the number
of connections that the worker should keep.

The main process also holds the receiving socket. It can therefore take back the connections that a dead or stopped worker has not
received.
"""

from __future__ import annotations

import asyncio
import mmap
import os
import socket
from collections.abc import Iterator
from struct import Struct
from typing import Final

from objstore.operating_system import machine
from objstore.server.http.listener import Listener

__all__ = ["ChannelReceiver", "ChannelSender"]

_NUMBER: Final = Struct("=Q")
_KEEP_ALL: Final = 2**32
_RECEIVED, _OPEN = 0, 1
"""The shared counters: datagrams that the worker has handled, and its open connections."""
_COUNTERS_BYTES: Final = 16


class ChannelSender:
    """The main process's end."""

    def __init__(self) -> None:
        self._memory = machine.shared_memory(_COUNTERS_BYTES)
        self._counters = _map_counters(self._memory)
        self._sender, self._receiver = socket.socketpair(type=socket.SOCK_DGRAM)
        self._sender.setblocking(False)
        self._receiver.setblocking(False)
        self._sent = 0
        self._sent_at_check = 0
        self._probe = 0
        """The position of the datagram that a stalled worker has to reach."""

    @property
    def descriptors(self) -> tuple[int, int]:
        """The arguments of `ChannelReceiver`, for the worker to inherit."""
        return self._receiver.fileno(), self._memory

    @property
    def connections(self) -> int:
        """The worker's connections, including those that it has not received yet."""
        return self._sent - self._counters[_RECEIVED] + self._counters[_OPEN]

    @property
    def is_stalled(self) -> bool:
        return self._counters[_RECEIVED] < self._probe

    def adopt(self, connection: socket.socket, connections_max: int) -> None:
        """Pass a connection to the worker, and close it here. If this raises `OSError`, the caller still owns it."""
        machine.send_descriptors(self._sender, _NUMBER.pack(connections_max), [connection.fileno()])
        self._sent += 1
        connection.close()

    def shed(self, keep: int) -> None:
        """Make the worker call `Listener.shed`, unless the channel is full."""
        try:
            self._sender.send(_NUMBER.pack(keep))
        except OSError:
            return
        self._sent += 1

    def check(self) -> list[socket.socket]:
        """Take back the waiting connections if one has waited since the last check. The worker is then stalled until it reads."""
        reclaimed = []
        if self._counters[_RECEIVED] < self._sent_at_check and not self.is_stalled:
            reclaimed = self.reclaim()
            self.shed(_KEEP_ALL)
            self._probe = self._sent
        self._sent_at_check = self._sent
        return reclaimed

    def reclaim(self) -> list[socket.socket]:
        """Take back the connections that the worker has not received."""
        waiting = [connection for _, connection in _receive(self._receiver)]
        self._sent -= len(waiting)
        reclaimed = [connection for connection in waiting if connection is not None]
        for connection in reclaimed:
            connection.set_inheritable(False)
        return reclaimed

    def close(self) -> None:
        self._sender.close()
        self._receiver.close()
        os.close(self._memory)


class ChannelReceiver:
    """The worker's end. It takes ownership of both descriptors."""

    def __init__(self, receiver: int, memory: int) -> None:
        self._receiver = socket.socket(fileno=receiver)
        self._receiver.setblocking(False)
        self._counters = _map_counters(memory)
        os.close(memory)

    def start(self, listener: Listener) -> None:
        """Pass the arriving connections to a listener, and publish its load."""
        listener.on_count = self._publish
        asyncio.get_running_loop().add_reader(self._receiver, self._read, listener)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._receiver)
        self._receiver.close()

    def _publish(self, connections: int) -> None:
        self._counters[_OPEN] = connections

    def _read(self, listener: Listener) -> None:
        for number, connection in _receive(self._receiver):
            if connection is None:
                listener.shed(number)
            else:
                listener.adopt(connection, number)
            self._counters[_RECEIVED] += 1


def _map_counters(memory: int) -> memoryview:
    return memoryview(mmap.mmap(memory, _COUNTERS_BYTES)).cast("Q")


def _receive(receiver: socket.socket) -> Iterator[tuple[int, socket.socket | None]]:
    """Yield the waiting datagrams. If this process has no free descriptor, the kernel closes the connection."""
    while True:
        try:
            data, descriptors, flags = machine.receive_descriptors(receiver, _NUMBER.size, 1)
        except BlockingIOError:
            return
        number = _KEEP_ALL if flags & socket.MSG_CTRUNC else _NUMBER.unpack(data)[0]
        yield number, socket.socket(fileno=descriptors[0]) if descriptors else None
