"""What the connections of one listener share: their limits, and the memory of their buffers."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Final, Protocol

from objstore.config.settings import ListenSettings
from objstore.model.limits import KIB
from objstore.operating_system.clock import SystemClock
from objstore.scheduling.memory import BUDGET, Use
from objstore.server.http.head import HeadDate
from objstore.server.http.proxies import TrustedProxies

__all__ = [
    "COUNTED_BYTES_MIN",
    "READ_BYTES_MAX",
    "ConnectionLimits",
    "ConnectionMemory",
    "ShortReads",
]

COUNTED_BYTES_MIN: Final = 16 * KIB
"""Fewer buffered bytes count as a part of the connection."""
READ_BYTES_MAX: Final = 256 * KIB
"""What the event loop reads from a socket at once."""
_PLAIN_BYTES: Final = 12 * KIB
_TLS_BYTES: Final = 128 * KIB
_TLS_READ_COPIES: Final = 2.5
_TLS_WRITE_COPIES: Final = 1.5
_HANDSHAKES_MIN: Final = 32
_CROWDED_SHARE: Final = 0.7
_CROWDED_CONNECTIONS_SHARE: Final = 0.95


class ConnectionLimits:
    """The bounds of all connections, the rendered date and the time of the last sweep."""

    __slots__ = (
        "budget",
        "buffer_bytes_max",
        "buffers",
        "connections_max",
        "date",
        "head_s",
        "idle_s",
        "now_s",
        "proxies",
        "read_buffer",
        "stall_s",
        "surplus",
    )  # fmt: skip

    def __init__(self, settings: ListenSettings) -> None:
        self.connections_max = settings.connections_max
        self.budget = BUDGET.get()
        self.buffers = self.budget.hold("connections", Use.CLIENT)
        self.buffer_bytes_max = self.budget.total_bytes // 2
        """The other half of the budget lets the transfers of these connections finish."""
        self.surplus: dict[object, None] = {}
        """The connections that arrived when there was no room, oldest first."""
        self.read_buffer = memoryview(bytearray(READ_BYTES_MAX))
        """For `ShortReads`, which empties it after each read."""
        self.idle_s = settings.idle_timeout_s
        self.head_s = settings.head_timeout_s
        self.stall_s = settings.stall_timeout_s
        self.proxies = TrustedProxies(settings.trusted_proxies)
        self.date = HeadDate(SystemClock())
        self.now_s = monotonic()

    def tick(self) -> float:
        """Take the time for the coming second; deadlines are that exact."""
        self.now_s = monotonic()
        return self.now_s

    @property
    def is_short_of_memory(self) -> bool:
        return (
            self.buffers.size > _CROWDED_SHARE * self.buffer_bytes_max or self.budget.is_exhausted
        )

    @property
    def is_out_of_memory(self) -> bool:
        return self.buffers.size > self.buffer_bytes_max or self.budget.is_exhausted

    @property
    def handshakes_max(self) -> int:
        """TLS handshakes may take a fifth of the connections' memory."""
        return max(_HANDSHAKES_MIN, self.buffer_bytes_max // 5 // (_TLS_BYTES + READ_BYTES_MAX))

    def is_many(self, connections_count: int) -> bool:
        """Return whether one full read on each connection would take a large part of the memory."""
        return 4 * connections_count * READ_BYTES_MAX > self.buffer_bytes_max

    def is_short_of_connections(self, requests_count: int) -> bool:
        return requests_count > _CROWDED_CONNECTIONS_SHARE * self.connections_max


class ConnectionMemory:
    """Estimates the memory of one connection, and counts it in the limits.

    The TLS layer never shrinks its buffers, so a connection keeps what its longest read and its longest write needed.
    """

    __slots__ = ("_base", "_is_tls", "_limits", "_read", "_written", "size")

    def __init__(self, limits: ConnectionLimits, *, is_tls: bool) -> None:
        self._limits = limits
        self._is_tls = is_tls
        self._base = _TLS_BYTES if is_tls else _PLAIN_BYTES
        self._read = self._written = self.size = 0
        self.count()

    @property
    def is_large(self) -> bool:
        """Whether the connection has more than an idle one that has never transferred much."""
        return self.size > self._base + COUNTED_BYTES_MIN

    @property
    def is_needed(self) -> bool:
        """Whether other connections need this one's memory."""
        return self._limits.is_short_of_memory if self.is_large else self._limits.is_out_of_memory

    def count(self, body_bytes: int = 0, *, read_bytes: int = 0, written_bytes: int = 0) -> None:
        """Record the buffered bytes of a request body, and the size of a read or write."""
        if self._is_tls:
            self._read = max(self._read, min(read_bytes, READ_BYTES_MAX))
            self._written = max(self._written, written_bytes)
        kept = int(_TLS_READ_COPIES * self._read + _TLS_WRITE_COPIES * self._written)
        before, self.size = self.size, self._base + kept + body_bytes
        self._limits.buffers.resize(self._limits.buffers.size + self.size - before)

    def release(self) -> None:
        self._limits.buffers.resize(self._limits.buffers.size - self.size)
        self._base = self._read = self._written = self.size = 0
        self._is_tls = False


class _Reader(Protocol):
    @property
    def wanted_bytes(self) -> int: ...

    def pause_if_unread(self) -> None: ...

    def data_received(self, data: bytes) -> None: ...

    def eof_received(self) -> bool: ...

    def connection_lost(self, exc: Exception | None) -> None: ...

    def pause_writing(self) -> None: ...

    def resume_writing(self) -> None: ...


class ShortReads(asyncio.BufferedProtocol):
    """Stands between a socket and its protocol, so that the body of a waiting request stays in the kernel."""

    def __init__(self, reader: _Reader, buffer: memoryview) -> None:
        self._buffer = buffer
        self._reader = reader

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - the signature of asyncio
        return self._buffer[: self._reader.wanted_bytes]

    def buffer_updated(self, nbytes: int) -> None:
        self._reader.data_received(bytes(self._buffer[:nbytes]))
        self._reader.pause_if_unread()

    def eof_received(self) -> bool:
        return self._reader.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._reader.connection_lost(exc)

    def pause_writing(self) -> None:
        self._reader.pause_writing()

    def resume_writing(self) -> None:
        self._reader.resume_writing()
